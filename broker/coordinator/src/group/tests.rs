//! Rebalances of one classic group, tested through its API: which response each request gets, and when.

use super::*;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

const fn at(seconds: u64) -> Monotonic {
    Monotonic(Duration::from_secs(seconds))
}

fn request(waiter: u64, member_id: &str) -> JoinRequest {
    JoinRequest {
        waiter: Waiter(waiter),
        member_id: member_id.to_string(),
        new_member_id: format!("member-{waiter}"),
        instance_id: None,
        client_id: "client".to_string(),
        client_host: "127.0.0.1".to_string(),
        session_timeout: Duration::from_secs(10),
        rebalance_timeout: Duration::from_secs(60),
        protocol_type: "consumer".to_string(),
        assignors: vec![Assignor { name: "range".to_string(), metadata: Bytes::from(format!("m{waiter}")) }],
        requires_member_id: false,
        may_skip_assignment: true,
    }
}

fn static_request(waiter: u64, member_id: &str, instance: &str) -> JoinRequest {
    JoinRequest { instance_id: Some(instance.to_string()), ..request(waiter, member_id) }
}

fn sync(waiter: u64, member_id: &str, generation: i32, assignments: &[(&str, &'static str)]) -> SyncRequest {
    SyncRequest {
        waiter: Waiter(waiter),
        member_id: member_id.to_string(),
        instance_id: None,
        generation,
        protocol_type: None,
        protocol: None,
        assignments: assignments
            .iter()
            .map(|(id, assignment)| ((*id).to_string(), Bytes::from(*assignment)))
            .collect(),
    }
}

fn group() -> Group {
    Group::new(GroupOptions::default())
}

/// The results of join requests among effects, by waiter.
fn joins(effects: &[Effect]) -> BTreeMap<u64, Result<Joined, GroupError>> {
    effects
        .iter()
        .filter_map(|effect| match effect {
            Effect::Joined(waiter, result) => Some((waiter.0, result.clone())),
            _ => None,
        })
        .collect()
}

fn syncs(effects: &[Effect]) -> BTreeMap<u64, Result<Bytes, GroupError>> {
    effects
        .iter()
        .filter_map(|effect| match effect {
            Effect::Synced(waiter, result) => {
                Some((waiter.0, result.clone().map(|synced| synced.assignment)))
            }
            _ => None,
        })
        .collect()
}

/// Completes the write of a static member's new id and returns its join response.
fn complete_replacement(group: &mut Group, waiter: u64, is_durable: bool) -> Result<Joined, GroupError> {
    joins(group.on_replaced(Waiter(waiter), is_durable).as_slice())[&waiter].clone()
}

/// Returns a stable group at generation 1, as of second 6. It has two members, and `member-1` is the leader.
fn stable() -> Group {
    let mut group = group();
    assert!(group.join(request(1, ""), at(0)).is_empty());
    assert!(group.join(request(2, ""), at(1)).is_empty());
    let effects = group.tick(at(3));
    assert!(effects.is_empty(), "a second member extends the initial delay");
    assert_eq!(joins(&group.tick(at(6))).len(), 2);
    assert_eq!(group.sync(sync(10, "member-2", 1, &[]), at(6)), []);
    let effects = group.sync(sync(11, "member-1", 1, &[("member-1", "a"), ("member-2", "b")]), at(6));
    assert_eq!(effects, [Effect::Write(1)], "no response before the write is durable");
    let responses = syncs(&group.on_written(1, true, at(6)));
    assert_eq!(responses, [(10, Ok(Bytes::from("b"))), (11, Ok(Bytes::from("a")))].into());
    assert_eq!(group.describe().state, "Stable");
    group
}

#[test]
fn initial_rebalance_waits_for_more_members_up_to_the_timeout() {
    let mut group = group();
    assert!(group.join(request(1, ""), at(0)).is_empty());
    assert_eq!(group.next_deadline(), Some(at(3)));
    let responses = joins(&group.tick(at(3)));
    let joined = responses[&1].clone().expect("joined");
    assert_eq!((joined.generation, joined.leader.as_str()), (1, "member-1"));
    assert_eq!(joined.members.len(), 1);
    assert_eq!(joined.members[0].metadata, Bytes::from("m1"));
    let mut group = self::group();
    for second in 0..200 {
        group.join(request(second, ""), at(second));
        if group.tick(at(second)).iter().any(|effect| matches!(effect, Effect::Joined(_, Ok(_)))) {
            assert!(
                (55..=63).contains(&second),
                "the rebalance timeout should end the initial rebalance, but it ended at {second} s"
            );
            return;
        }
    }
    panic!("the initial rebalance never ended");
}

#[test]
fn member_without_id_must_rejoin_with_the_issued_id() {
    let mut group = group();
    let effects = group.join(JoinRequest { requires_member_id: true, ..request(1, "") }, at(0));
    assert_eq!(joins(&effects)[&1], Err(GroupError::MemberIdRequired("member-1".into())));
    assert!(!group.is_empty(), "the member is pending");
    assert!(group.join(request(2, "member-1"), at(1)).is_empty());
    assert!(joins(&group.tick(at(4)))[&2].is_ok());
    let effects = group.join(request(3, "never-given"), at(5));
    assert_eq!(joins(&effects)[&3], Err(GroupError::UnknownMember));
    let mut group = self::group();
    group.join(JoinRequest { requires_member_id: true, ..request(1, "") }, at(0));
    group.tick(at(10));
    assert!(group.is_empty(), "the pending member expired");
}

#[test]
fn new_member_triggers_a_rebalance() {
    let mut group = stable();
    assert!(group.join(request(3, ""), at(7)).is_empty());
    let rejected = group.heartbeat("member-1", None, 1, at(7));
    assert_eq!(rejected, Err(GroupError::RebalanceInProgress));
    assert!(group.join(request(4, "member-1"), at(8)).is_empty());
    let responses = joins(&group.join(request(5, "member-2"), at(8)));
    assert_eq!(responses.keys().copied().collect::<Vec<_>>(), [3, 4, 5]);
    assert_eq!(responses[&4].as_ref().expect("joined").members.len(), 3);
    assert!(responses[&5].as_ref().expect("joined").members.is_empty(), "only the leader sees the others");
    assert_eq!(
        group.heartbeat("member-1", None, 1, at(8)),
        Err(GroupError::IllegalGeneration { current: 2 })
    );
    assert_eq!(group.heartbeat("member-1", None, 2, at(8)), Ok(()));
    assert_eq!(group.check_commit("member-1", None, 2, at(8)), Err(GroupError::RebalanceInProgress));
}

#[test]
fn requests_with_wrong_generation_or_member_change_nothing() {
    let mut group = stable();
    let before = group.describe();
    assert_eq!(
        group.check_commit("member-1", None, 0, at(6)),
        Err(GroupError::IllegalGeneration { current: 1 })
    );
    assert_eq!(group.check_commit("member-9", None, 1, at(6)), Err(GroupError::UnknownMember));
    assert_eq!(group.check_commit("", None, -1, at(6)), Err(GroupError::UnknownMember));
    let responses = syncs(&group.sync(sync(20, "member-1", 0, &[("member-2", "stolen")]), at(6)));
    assert_eq!(responses[&20], Err(GroupError::IllegalGeneration { current: 1 }));
    let responses = syncs(&group.sync(sync(21, "member-2", 1, &[("member-2", "stolen")]), at(6)));
    assert_eq!(responses[&21], Ok(Bytes::from("b")), "only the leader assigns, once per generation");
    assert_eq!(group.describe(), before);
    assert_eq!(self::group().check_commit("", None, -1, at(0)), Ok(()), "an empty group accepts any commit");
}

#[test]
fn silent_member_expires_but_member_with_pending_join_does_not() {
    let mut group = stable();
    group.heartbeat("member-1", None, 1, at(14)).expect("alive");
    assert_eq!(group.next_deadline(), Some(at(16)));
    assert_eq!(group.tick(at(16)), [Effect::Write(1)], "the removal is stored");
    assert_eq!(group.describe().state, "PreparingRebalance");
    let responses = joins(&group.join(request(5, "member-1"), at(17)));
    assert_eq!(responses[&5].as_ref().expect("joined").members.len(), 1);
    let mut group = stable();
    group.join(request(5, "member-2"), at(6));
    group.join(request(6, ""), at(7));
    assert_eq!(joins(&group.tick(at(16))).len(), 2, "the rebalance completes without the expired leader");
}

#[test]
fn new_member_expires_before_a_long_rebalance_timeout() {
    let mut group = group();
    let hour = Duration::from_secs(3600);
    let slow_request =
        |waiter| JoinRequest { session_timeout: hour / 2, rebalance_timeout: hour, ..request(waiter, "") };
    group.join(slow_request(1), at(0));
    assert!(joins(&group.tick(at(3)))[&1].is_ok());
    assert!(group.join(slow_request(2), at(10)).is_empty(), "the join waits for the first member");
    assert_eq!(group.next_deadline(), Some(at(910)));
    assert!(group.tick(at(909)).is_empty());
    assert_eq!(joins(&group.tick(at(910))), [(2, Err(GroupError::UnknownMember))].into());
}

#[test]
fn member_that_does_not_rejoin_in_time_is_removed() {
    let mut group = stable();
    group.join(request(3, ""), at(7));
    group.join(request(4, "member-2"), at(7));
    for second in (8..=66).step_by(2) {
        let rejected = group.heartbeat("member-1", None, 1, at(second));
        assert_eq!(rejected, Err(GroupError::RebalanceInProgress), "second {second}");
        assert!(group.tick(at(second)).is_empty(), "second {second}");
    }
    let responses = joins(&group.tick(at(67)));
    assert_eq!(responses.keys().copied().collect::<Vec<_>>(), [3, 4]);
    let leaders: Vec<_> = responses.values().map(|joined| joined.clone().expect("joined").leader).collect();
    assert_eq!(leaders, ["member-2", "member-2"]);
    // The sync phase has the same timeout, but it does not apply once the leader's assignment is being written.
    group.sync(sync(9, "member-2", 2, &[]), at(68));
    for second in (68..128).step_by(2) {
        let _ = group.heartbeat("member-2", None, 2, at(second));
        let _ = group.heartbeat("member-3", None, 2, at(second));
        group.tick(at(second));
    }
    assert_eq!(group.describe().state, "CompletingRebalance", "the leader's assignment is being written");
}

#[test]
fn leave_triggers_a_rebalance_immediately() {
    let mut group = stable();
    let leaving = |id: &str| LeavingMember { member_id: id.to_string(), instance_id: None };
    let (outcomes, effects) = group.leave(&[leaving("member-1"), leaving("nobody")], at(7));
    assert_eq!(outcomes, [Ok(()), Err(GroupError::UnknownMember)]);
    assert!(effects.is_empty());
    assert_eq!(group.heartbeat("member-2", None, 1, at(7)), Err(GroupError::RebalanceInProgress));
    let (outcomes, effects) = group.leave(&[leaving("member-2")], at(8));
    assert_eq!((outcomes, effects), (vec![Ok(())], vec![Effect::Write(2)]));
    assert_eq!(group.describe().state, "Empty");
}

#[test]
fn pending_member_leaves_without_a_rebalance() {
    let mut group = stable();
    let new = JoinRequest { requires_member_id: true, ..request(7, "") };
    assert_eq!(joins(&group.join(new, at(10)))[&7], Err(GroupError::MemberIdRequired("member-7".into())));
    let leaving = LeavingMember { member_id: "member-7".into(), instance_id: None };
    assert_eq!(group.leave(&[leaving], at(11)), (vec![Ok(())], Vec::new()));
    assert_eq!(group.phase, Phase::Stable);
}

#[test]
fn failed_write_fails_its_own_requests_while_an_earlier_write_is_in_flight() {
    let mut group = group();
    group.join(static_request(1, "", "one"), at(0));
    group.tick(at(3));
    group.tick(at(6));
    let assignments = [("member-1", "a")];
    let static_sync = |waiter, member, generation| SyncRequest {
        instance_id: Some("one".into()),
        ..sync(waiter, member, generation, &assignments)
    };
    group.sync(static_sync(2, "member-1", 1), at(6));
    group.on_written(1, true, at(6));
    group.join(static_request(7, "", "one"), at(7));
    group.join(request(8, ""), at(7));
    group.join(static_request(9, "member-7", "one"), at(7));
    assert_eq!(group.generation(), 2);
    assert_eq!(group.sync(static_sync(10, "member-7", 2), at(8)), [Effect::Write(2)]);
    let responses = group.on_written(2, false, at(8));
    assert_eq!(syncs(&responses)[&10], Err(GroupError::NotWritten), "{responses:?}");
    assert!(complete_replacement(&mut group, 7, true).is_ok());
}

#[test]
fn each_replaced_static_member_gets_its_own_write_result() {
    let mut group = group();
    group.join(static_request(1, "", "one"), at(0));
    group.join(static_request(2, "", "two"), at(0));
    group.tick(at(3));
    group.tick(at(6));
    group.sync(SyncRequest { instance_id: Some("one".into()), ..sync(5, "member-1", 1, &[]) }, at(6));
    group.on_written(1, true, at(6));
    assert_eq!(group.join(static_request(7, "", "one"), at(7)), [Effect::WriteReplaced(Waiter(7))]);
    assert_eq!(group.join(static_request(8, "", "two"), at(7)), [Effect::WriteReplaced(Waiter(8))]);
    // The second write is rejected immediately, while the first is still in flight.
    assert_eq!(complete_replacement(&mut group, 8, false), Err(GroupError::NotWritten));
    assert_eq!(complete_replacement(&mut group, 7, true).expect("written").member_id, "member-7");
}

#[test]
fn static_member_rejoins_without_a_rebalance() {
    let mut group = group();
    group.join(static_request(1, "", "one"), at(0));
    group.join(static_request(2, "", "two"), at(0));
    group.tick(at(3));
    group.tick(at(6));
    let assignments = [("member-1", "a"), ("member-2", "b")];
    group
        .sync(SyncRequest { instance_id: Some("one".into()), ..sync(5, "member-1", 1, &assignments) }, at(6));
    group.on_written(1, true, at(6));
    let effects = group.join(static_request(7, "", "two"), at(8));
    assert!(effects.contains(&Effect::WriteReplaced(Waiter(7))), "the new member id is written");
    assert!(joins(&effects).is_empty(), "no response before the write is durable");
    let joined = complete_replacement(&mut group, 7, true).expect("joined");
    assert_eq!(
        (joined.member_id.as_str(), joined.generation),
        ("member-7", 1),
        "the generation is unchanged"
    );
    let responses =
        group.sync(SyncRequest { instance_id: Some("two".into()), ..sync(8, "member-7", 1, &[]) }, at(8));
    assert_eq!(syncs(&responses)[&8], Ok(Bytes::from("b")));
    assert_eq!(group.heartbeat("member-2", Some("two"), 1, at(8)), Err(GroupError::FencedInstance));
    assert_eq!(group.heartbeat("member-2", None, 1, at(8)), Err(GroupError::UnknownMember));
    // A returning leader is instructed to skip the assignment. An older client is given another leader id instead.
    group.join(static_request(9, "", "one"), at(9));
    let joined = complete_replacement(&mut group, 9, true).expect("joined");
    assert!(joined.skip_assignment && joined.leader == "member-9" && joined.members.len() == 2);
    let old = JoinRequest { may_skip_assignment: false, ..static_request(10, "", "one") };
    group.join(old, at(9));
    let joined = complete_replacement(&mut group, 10, true).expect("joined");
    assert!(!joined.skip_assignment && joined.leader == "member-9" && joined.members.is_empty());
    assert_eq!(joined.member_id, "member-10");
    group.join(static_request(11, "", "one"), at(9));
    assert_eq!(complete_replacement(&mut group, 11, false), Err(GroupError::NotWritten));
}

#[test]
fn static_member_with_changed_subscription_triggers_a_rebalance() {
    let with_topics = |topics: &'static [u8], request| {
        let metadata = Bytes::from_static(topics);
        JoinRequest { assignors: vec![Assignor { name: "range".to_string(), metadata }], ..request }
    };
    let mut group = group();
    group.join(with_topics(b"\0\0\0\0\0\x02\0\x01a\0\x01b", static_request(1, "", "one")), at(0));
    group.tick(at(3));
    group.sync(SyncRequest { instance_id: Some("one".into()), ..sync(5, "member-1", 1, &[]) }, at(6));
    group.on_written(1, true, at(6));
    let reordered = with_topics(b"\0\0\0\0\0\x02\0\x01b\0\x01a", static_request(7, "", "one"));
    assert_eq!(group.join(reordered, at(7)), [Effect::WriteReplaced(Waiter(7))]);
    assert_eq!(complete_replacement(&mut group, 7, true).expect("joined").generation, 1);
    let other = with_topics(b"\0\0\0\0\0\x02\0\x01a\0\x01c", static_request(8, "", "one"));
    let joined = joins(&group.join(other, at(8)))[&8].clone().expect("joined");
    assert_eq!((joined.generation, joined.skip_assignment, joined.members.len()), (2, false, 1));
}

#[test]
fn group_size_limit_counts_pending_members() {
    let mut group = Group::new(GroupOptions { members_max: 2, ..GroupOptions::default() });
    group.join(request(1, ""), at(0));
    let effects = group.join(JoinRequest { requires_member_id: true, ..request(2, "") }, at(0));
    assert_eq!(joins(&effects)[&2], Err(GroupError::MemberIdRequired("member-2".into())));
    let effects = group.join(request(3, ""), at(0));
    assert_eq!(joins(&effects)[&3], Err(GroupError::Full { max: 2 }));
    assert!(group.join(request(4, "member-2"), at(0)).is_empty(), "a pending member is admitted");
    assert_eq!(group.describe().members.len(), 2);
}

#[test]
fn total_member_metadata_is_limited() {
    let mut group = stable();
    let with_metadata = |bytes, request| {
        let metadata = Bytes::from(vec![0; bytes]);
        JoinRequest { assignors: vec![Assignor { name: "range".to_string(), metadata }], ..request }
    };
    assert!(
        joins(&group.join(with_metadata(5 << 20, request(20, "")), at(7))).is_empty(),
        "the join waits for the others"
    );
    let responses = joins(&group.join(with_metadata(4 << 20, request(21, "")), at(7)));
    assert!(matches!(responses[&21], Err(GroupError::MetadataTooLarge { .. })), "{responses:?}");
    // A rejoining member's existing metadata is not counted twice.
    let responses = joins(&group.join(with_metadata(5 << 20, request(22, "member-20")), at(7)));
    assert_eq!(responses, [(20, Err(GroupError::RebalanceInProgress))].into());
}

#[test]
fn incompatible_protocol_or_invalid_session_timeout_is_rejected() {
    let mut group = stable();
    let other = vec![Assignor { name: "sticky".into(), metadata: Bytes::new() }];
    let effects = group.join(JoinRequest { assignors: other, ..request(3, "") }, at(7));
    assert_eq!(joins(&effects)[&3], Err(GroupError::InconsistentProtocol));
    let effects = group.join(JoinRequest { protocol_type: "connect".into(), ..request(4, "") }, at(7));
    assert_eq!(joins(&effects)[&4], Err(GroupError::InconsistentProtocol));
    let effects = group.join(JoinRequest { session_timeout: Duration::ZERO, ..request(5, "") }, at(7));
    assert!(matches!(joins(&effects)[&5], Err(GroupError::InvalidSessionTimeout { .. })));
    assert_eq!(group.describe().state, "Stable");
}

#[test]
fn assignment_is_not_sent_if_its_write_fails() {
    let mut group = stable();
    group.join(request(3, "member-1"), at(7));
    group.join(request(4, "member-2"), at(7));
    assert_eq!(group.generation(), 2);
    group.sync(sync(5, "member-1", 2, &[("member-1", "a")]), at(7));
    assert_eq!(syncs(&group.on_written(2, false, at(8)))[&5], Err(GroupError::NotWritten));
    assert_eq!(group.describe().state, "PreparingRebalance");
    assert_eq!(group.on_written(2, true, at(9)), [], "a late write result is ignored");
}

#[test]
fn restored_group_keeps_members_and_assignments() {
    let group = stable();
    let mut restored = Group::restore(GroupOptions::default(), group.describe(), Absences::new());
    restored.begin_sessions(at(100));
    assert_eq!(restored.heartbeat("member-2", None, 1, at(105)), Ok(()));
    assert_eq!(syncs(&restored.sync(sync(1, "member-2", 1, &[]), at(105)))[&1], Ok(Bytes::from("b")));
    restored.tick(at(110));
    assert_eq!(restored.describe().members.len(), 1, "the silent member expired after a full session");
}

/// Members join, leave, crash and respond late at random. Each request must get exactly one response, the generation
/// must never decrease, and the group must end up empty once all members are silent.
#[test]
fn every_request_gets_exactly_one_response() {
    let seed: u64 =
        std::env::var("TEST_SEED").map_or_else(|_| rand::random(), |text| text.parse().expect("a number"));
    println!("rerun with: TEST_SEED={seed}");
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    for _ in 0..200 {
        let mut group = group();
        let mut open = BTreeSet::new();
        let mut generation = 0;
        let mut now = 0;
        let mut ids: Vec<String> = vec![String::new()];
        // Each write completes once. Successful writes complete in order; a rejected one can complete early.
        let mut writes: Vec<Effect> = Vec::new();
        for waiter in 1..150_u64 {
            now += random.random_range(0..4);
            let id = ids[random.random_range(0..ids.len())].clone();
            let present = group.generation() - i32::from(random.random_bool(0.1));
            let effects = match random.random_range(0..8) {
                0 | 1 => {
                    open.insert(waiter);
                    let requires_member_id = random.random_bool(0.5);
                    let instance_id =
                        (id.is_empty() && random.random_bool(0.3)).then(|| "static".to_string());
                    group.join(
                        JoinRequest { requires_member_id, instance_id, ..request(waiter, &id) },
                        at(now),
                    )
                }
                2..=4 => {
                    open.insert(waiter);
                    group.sync(sync(waiter, &id, present, &[]), at(now))
                }
                5 if writes.is_empty() => Vec::new(),
                5 => {
                    let is_durable = random.random_bool(0.9);
                    let index = if is_durable { 0 } else { random.random_range(0..writes.len()) };
                    complete_write(&mut group, &writes.remove(index), is_durable, at(now))
                }
                6 => group.leave(&[LeavingMember { member_id: id, instance_id: None }], at(now)).1,
                _ => {
                    let _ = group.heartbeat(&id, None, present, at(now));
                    group.tick(at(now))
                }
            };
            writes.extend(record_responses(&mut open, &mut ids, effects));
            assert!(group.generation() >= generation, "the generation decreased");
            generation = group.generation();
            assert!(group.next_deadline().is_some() || group.is_empty() || group.describe().state != "Empty");
        }
        for _ in 0..40 {
            now += 400;
            let effects = group.tick(at(now));
            writes.extend(record_responses(&mut open, &mut ids, effects));
            while !writes.is_empty() {
                let effects = complete_write(&mut group, &writes.remove(0), true, at(now));
                writes.extend(record_responses(&mut open, &mut ids, effects));
            }
        }
        assert!(open.is_empty(), "requests without a response: {open:?} in {:?}", group.describe());
        assert!(group.is_empty(), "all members should have expired: {:?}", group.describe());
    }
}

/// Completes a write.
fn complete_write(group: &mut Group, write: &Effect, is_durable: bool, now: Monotonic) -> Vec<Effect> {
    match write {
        Effect::Write(generation) => group.on_written(*generation, is_durable, now),
        Effect::WriteReplaced(waiter) => group.on_replaced(*waiter, is_durable).into_iter().collect(),
        other => panic!("{other:?} is not a write"),
    }
}

/// Records which requests got a response, and returns the requested writes.
fn record_responses(open: &mut BTreeSet<u64>, ids: &mut Vec<String>, effects: Vec<Effect>) -> Vec<Effect> {
    let mut writes = Vec::new();
    for effect in effects {
        let waiter = match effect {
            Effect::Joined(waiter, result) => {
                match result {
                    Ok(joined) => ids.push(joined.member_id),
                    Err(GroupError::MemberIdRequired(id)) => ids.push(id),
                    Err(_) => {}
                }
                waiter
            }
            Effect::Synced(waiter, _) => waiter,
            write @ (Effect::Write(_) | Effect::WriteReplaced(_)) => {
                writes.push(write);
                continue;
            }
        };
        assert!(open.remove(&waiter.0), "{waiter:?} got two responses");
    }
    writes
}

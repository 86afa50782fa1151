//! Tests of `Groups`: offset commits, writes, replay, deletion and expiry.

mod absences;
mod dropped_topics;
mod native_groups;

use super::*;
use crate::{group::Assignor, retention::Retention};
use bytes::Bytes;
use cairn_base::ids::TopicId;
use std::time::Duration;

const fn at(seconds: u64) -> Monotonic {
    Monotonic(Duration::from_secs(seconds))
}

fn join(waiter: u64) -> JoinRequest {
    JoinRequest {
        waiter: Waiter(waiter),
        member_id: String::new(),
        new_member_id: format!("member-{waiter}"),
        instance_id: None,
        client_id: "client".into(),
        client_host: "127.0.0.1".into(),
        session_timeout: Duration::from_secs(10),
        rebalance_timeout: Duration::from_secs(60),
        protocol_type: "consumer".into(),
        assignors: vec![Assignor { name: "range".into(), metadata: Bytes::from("wants") }],
        requires_member_id: false,
        may_skip_assignment: false,
    }
}

fn non_member() -> MemberRef {
    MemberRef { member_id: String::new(), instance_id: None, generation: -1 }
}

fn member(generation: i32) -> MemberRef {
    MemberRef { member_id: "member-1".into(), instance_id: None, generation }
}

fn offsets(offset: i64, committed_ms: i64) -> BTreeMap<PartitionKey, CommittedOffset> {
    let committed = CommittedOffset {
        topic: TopicId(uuid::Uuid::from_u128(1)),
        offset,
        leader_epoch: Some(1),
        metadata: "note".into(),
        committed_ms,
    };
    [(("topic".to_string(), 0), committed.clone()), (("topic".to_string(), 1), committed)].into()
}

/// Returns a function that computes ages at `now_ms`, assuming that the clock never jumped.
fn aged(now_ms: i64) -> impl Fn(i64) -> i64 {
    move |stamp_ms| now_ms - stamp_ms
}

impl Groups {
    fn expired(&self, duration: Duration, age_ms: impl Fn(i64) -> i64) -> Vec<String> {
        let retention = Retention { duration, now_ms: 0, age_ms: &age_ms };
        self.names_from("").filter(|group| self.has_expired(group, &retention)).cloned().collect()
    }
}

/// Creates a group with one member at generation 1. Returns the records that were written.
fn with_member(groups: &mut Groups) -> Vec<Record> {
    with_joined(groups, join(1))
}

fn with_joined(groups: &mut Groups, request: JoinRequest) -> Vec<Record> {
    assert!(groups.join("g", request, at(0)).is_empty());
    let effects = groups.tick(at(3)).classic;
    assert!(matches!(&effects[..], [(_, Effect::Joined(Waiter(1), Ok(_)))]), "{effects:?}");
    let assignment = vec![("member-1".to_string(), Bytes::from("topic 0"))];
    let request = SyncRequest {
        waiter: Waiter(2),
        member_id: "member-1".into(),
        instance_id: None,
        generation: 1,
        protocol_type: None,
        protocol: None,
        assignments: assignment,
    };
    assert_eq!(groups.sync("g", request, at(3)), [Effect::Write(1)]);
    let record = groups.group_record("g", 0).expect("a record");
    let effects = groups.on_written("g", 1, true, at(3), 0);
    assert!(matches!(&effects[..], [Effect::Synced(Waiter(2), Ok(_))]), "{effects:?}");
    vec![record]
}

fn replayed(records: &[Record]) -> Groups {
    let mut groups = Groups::new(GroupOptions::default());
    for record in records {
        groups.replay(&record.key, record.value.as_ref(), 50_000, 50_000).expect("a record");
    }
    groups.finish_replay(at(50));
    groups
}

#[test]
fn offset_is_visible_once_durable_and_survives_replay() {
    let mut groups = Groups::new(GroupOptions::default());
    let mut records = with_member(&mut groups);
    let rejected = groups.commit("g", &non_member(), &offsets(5, 0), at(4));
    assert_eq!(rejected, Err(GroupError::UnknownMember));
    let written = groups.commit("g", &member(1), &offsets(5, 0), at(4)).expect("may commit");
    let partition = ("topic".to_string(), 1);
    assert_eq!(groups.offset("g", &partition), None, "not durable yet");
    groups.on_committed("g", offsets(5, 0), 0);
    assert_eq!(groups.offset("g", &partition).map(|committed| committed.offset), Some(5));
    records.extend(written);
    let mut reloaded = replayed(&records);
    assert_eq!(reloaded.offset("g", &partition), groups.offset("g", &partition));
    assert_eq!(reloaded.describe("g").map(|group| group.members.len()), Some(1));
    assert_eq!(reloaded.heartbeat("g", &member(1), at(55)), Ok(()));
    // The member sends no more heartbeats.
    assert_eq!(reloaded.next_deadline(), Some(at(65)));
    reloaded.tick(at(65));
    assert_eq!(reloaded.describe("g").map(|group| group.state), Some("Empty"));
}

#[test]
fn commit_without_membership_creates_the_group() {
    let mut groups = Groups::new(GroupOptions::default());
    let records = groups.commit("simple", &non_member(), &offsets(9, 0), at(0)).expect("may commit");
    groups.on_committed("simple", offsets(9, 0), 0);
    assert_eq!(groups.offsets("simple").count(), 2);
    let rejected = groups.commit("other", &member(3), &offsets(9, 0), at(0));
    assert_eq!(rejected, Err(GroupError::IllegalGeneration { current: -1 }));
    assert_eq!(replayed(&records).offsets("simple").count(), 2);
}

#[test]
fn deleted_offsets_and_groups_stay_deleted_after_replay() {
    let mut groups = Groups::new(GroupOptions::default());
    let mut records = with_member(&mut groups);
    assert_eq!(groups.delete("g"), Err(DeleteGroupError::NotEmpty));
    assert_eq!(groups.delete("unknown"), Err(DeleteGroupError::NotFound));
    records.extend(groups.commit("g", &member(1), &offsets(5, 0), at(4)).expect("may commit"));
    groups.on_committed("g", offsets(5, 0), 0);
    let leaving = LeavingMember { member_id: "member-1".into(), instance_id: None };
    let (outcomes, effects) = groups.leave("g", &[leaving], at(5));
    assert_eq!((outcomes, effects), (vec![Ok(())], vec![Effect::Write(2)]));
    records.extend(groups.group_record("g", 5_000));
    let partition = ("topic".to_string(), 0);
    records.extend(groups.delete_offsets("g", [&partition].into_iter()));
    groups.on_offsets_deleted("g", [&partition].into_iter());
    assert_eq!(replayed(&records).offsets("g").count(), 1);
    let (all, partitions) = groups.delete("g").expect("empty now");
    assert_eq!((all.len(), partitions.len()), (2, 1));
    records.extend(all);
    groups.on_deleted("g", &partitions);
    assert_eq!(groups.list().count(), 0);
    let reloaded = replayed(&records);
    assert_eq!((reloaded.list().count(), reloaded.next_deadline()), (0, None));
    // Compaction keeps the last record of each key. Replay them in a different order.
    let last: BTreeMap<_, _> = records.iter().map(|record| (record.key.clone(), record.clone())).collect();
    let kept: Vec<Record> = last.into_values().rev().collect();
    assert_eq!(replayed(&kept).list().count(), 0);
}

#[test]
fn unused_groups_expire_and_used_ones_do_not() {
    const DAY_MS: i64 = 86_400_000;
    let week = Duration::from_secs(7 * 86_400);
    let mut groups = Groups::new(GroupOptions::default());
    with_member(&mut groups);
    groups.on_committed("g", offsets(1, 0), 0);
    groups.on_committed("unused", offsets(1, 0), 0);
    groups.on_committed("workers.redrive", offsets(1, 0), 0);
    groups.on_committed("used", offsets(1, 0), 0);
    groups.on_committed("used", offsets(2, 3 * DAY_MS), 3 * DAY_MS);
    assert_eq!(groups.expired(week, aged(6 * DAY_MS)), Vec::<String>::new());
    assert_eq!(groups.expired(week, aged(7 * DAY_MS)), ["unused"]);
    assert_eq!(
        groups.expired(week, aged(10 * DAY_MS)),
        ["unused", "used"],
        "members or a redrive keep a group"
    );
}

#[test]
fn replay_does_not_postpone_expiry() {
    const DAY_MS: i64 = 86_400_000;
    let week = Duration::from_secs(7 * 86_400);
    let mut groups = Groups::new(GroupOptions::default());
    let records = groups.commit("g", &non_member(), &offsets(5, 0), at(4)).expect("the group has no members");
    let mut reloaded = Groups::new(GroupOptions::default());
    for record in &records {
        reloaded.replay(&record.key, record.value.as_ref(), 0, 6 * DAY_MS).expect("a record");
    }
    reloaded.finish_replay(at(50));
    assert_eq!(reloaded.expired(week, aged(7 * DAY_MS)), ["g"]);
}

#[test]
fn undecodable_record_changes_nothing() {
    let mut groups = Groups::new(GroupOptions::default());
    let key = encode_key(&Key::Group("g".into()));
    for (key, value) in [(Bytes::from("x"), None), (key, Some(Bytes::from("\0\x03\0")))] {
        assert!(groups.replay(&key, value.as_ref(), 0, 0).is_err());
    }
    assert_eq!(groups.list().count(), 0);
}

#[test]
fn rejected_join_does_not_create_a_group() {
    let mut groups = Groups::new(GroupOptions::default());
    let rejected = groups.join("g", JoinRequest { session_timeout: Duration::ZERO, ..join(1) }, at(0));
    assert!(matches!(&rejected[..], [Effect::Joined(_, Err(_))]), "{rejected:?}");
    assert_eq!(groups.list().count(), 0);
    groups.join("g", JoinRequest { requires_member_id: true, ..join(2) }, at(0));
    assert_eq!(groups.list().count(), 1, "the member is pending");
    groups.tick(at(10));
    assert_eq!((groups.list().count(), groups.next_deadline()), (0, None), "the pending member expired");
}

#[test]
fn sessions_start_when_replay_finishes() {
    let mut groups = Groups::new(GroupOptions::default());
    let records = with_member(&mut groups);
    let mut reloaded = Groups::new(GroupOptions::default());
    for record in &records {
        reloaded.replay(&record.key, record.value.as_ref(), 50_000, 50_000).expect("a record");
    }
    reloaded.finish_replay(at(90));
    assert_eq!(reloaded.tick(at(99)).classic, [("g".to_string(), Effect::Write(1))], "the silence is stored");
    assert_eq!(reloaded.next_deadline(), Some(at(100)));
    assert_eq!(reloaded.describe("g").map(|group| group.members.len()), Some(1));
}

#[test]
fn retention_of_replayed_group_starts_when_its_last_member_leaves() {
    const DAY_MS: i64 = 86_400_000;
    let mut groups = Groups::new(GroupOptions::default());
    let mut records = with_member(&mut groups);
    records.extend(groups.commit("g", &member(1), &offsets(5, 0), at(4)).expect("may commit"));
    let mut reloaded = replayed(&records);
    let leaving = LeavingMember { member_id: "member-1".into(), instance_id: None };
    assert_eq!(reloaded.leave("g", &[leaving], at(51)).1, [Effect::Write(2)]);
    reloaded.on_written("g", 2, true, at(51), 8 * DAY_MS);
    let week = Duration::from_secs(7 * 86_400);
    assert_eq!(reloaded.expired(week, aged(9 * DAY_MS)), Vec::<String>::new());
    assert_eq!(reloaded.expired(week, aged(15 * DAY_MS)), ["g"]);
}

#[test]
fn topics_in_use_are_the_subscribed_topics() {
    let mut groups = Groups::new(GroupOptions::default());
    assert_eq!(groups.topics_in_use("g"), Err(DeleteGroupError::NotFound));
    groups.on_committed("g", offsets(1, 0), 0);
    assert_eq!(groups.topics_in_use("g"), Ok(BTreeSet::new()));
    let metadata = Bytes::from(&b"\0\0\0\0\0\x01\0\x05topic"[..]);
    let assignors = vec![Assignor { name: "range".into(), metadata }];
    groups.join("g", JoinRequest { assignors, ..join(1) }, at(0));
    assert_eq!(groups.topics_in_use("g"), Ok(["topic".to_string()].into()));
    groups.join("g", join(2), at(0));
    assert_eq!(groups.topics_in_use("g"), Err(DeleteGroupError::NotEmpty), "a subscription cannot be parsed");
}

#[test]
fn join_and_commit_during_group_deletion_are_kept() {
    let mut groups = Groups::new(GroupOptions::default());
    groups.on_committed("g", offsets(1, 0), 0);
    let partition = ("later".to_string(), 0);
    let later: BTreeMap<_, _> =
        offsets(2, 0).into_values().take(1).map(|committed| (partition.clone(), committed)).collect();
    let written = groups.commit("g", &non_member(), &later, at(0)).expect("may commit");
    let (deleted, partitions) = groups.delete("g").expect("the group is empty");
    let records = [written, deleted].concat();
    groups.on_committed("g", later, 0);
    groups.join("g", join(1), at(0));
    groups.on_deleted("g", &partitions);
    assert_eq!(groups.describe("g").map(|group| group.members.len()), Some(1));
    let left: Vec<_> = groups.offsets("g").map(|(partition, _)| partition).collect();
    assert_eq!(left, [partition]);
    let reloaded = replayed(&records);
    assert_eq!(reloaded.offsets("g").map(|(partition, _)| partition).collect::<Vec<_>>(), left);
    assert!(!groups.tick(at(3)).classic.is_empty(), "the rebalance continues");
}

#[test]
fn initial_rebalance_without_delay_ends_immediately() {
    let options = GroupOptions { initial_rebalance_delay: Duration::ZERO, ..GroupOptions::default() };
    let mut groups = Groups::new(options);
    assert!(groups.join("g", join(1), at(0)).is_empty());
    assert!(groups.join("g", join(2), at(0)).is_empty());
    assert_eq!(groups.next_deadline(), Some(at(0)));
    assert_eq!(groups.tick(at(0)).classic.len(), 2, "both members get a response");
}

#[test]
fn static_member_with_zero_rebalance_timeout_does_not_spin_the_timer() {
    let mut groups = Groups::new(GroupOptions::default());
    let static_request = |waiter, instance: &str| JoinRequest {
        instance_id: Some(instance.to_string()),
        rebalance_timeout: Duration::ZERO,
        ..join(waiter)
    };
    groups.join("g", static_request(1, "one"), at(0));
    assert_eq!(groups.tick(at(3)).classic.len(), 1);
    let request = SyncRequest {
        waiter: Waiter(2),
        member_id: "member-1".into(),
        instance_id: Some("one".into()),
        generation: 1,
        protocol_type: None,
        protocol: None,
        assignments: Vec::new(),
    };
    assert_eq!(groups.sync("g", request, at(3)), [Effect::Write(1)]);
    groups.on_written("g", 1, true, at(3), 0);
    // Another member joins and leaves. The static member is silent and stays until its session expires.
    groups.join("g", JoinRequest { rebalance_timeout: Duration::ZERO, ..join(3) }, at(4));
    groups.leave("g", &[LeavingMember { member_id: "member-3".into(), instance_id: None }], at(4));
    // A removal makes one tick due at once.
    groups.tick(at(4));
    let mut now = at(4);
    let mut ticks = 0;
    while let Some(next) = groups.next_deadline() {
        assert!(next > now, "{next:?} is not after {now:?}");
        now = next;
        ticks += 1;
        groups.tick(now);
        assert!(ticks < 1000, "the deadlines never end");
    }
    assert_eq!(groups.describe("g").map(|group| group.state), Some("Empty"));
}

//! Step-by-step tests of KIP-848 members.

use super::*;
use crate::group::GroupError;

/// `a` owns everything and has been told to release partitions 2 and 3 to `b`. Returns the epochs of `a` before and after
/// that, and the epoch of `b`.
fn releasing() -> (Fixture, [i32; 3]) {
    let mut fixture = Fixture::new();
    let (first, owned) = fixture.follow(join("a"));
    assert_eq!(owned, Some(partitions(&[0, 1, 2, 3])));
    let (b, owned) = fixture.follow(join("b"));
    assert_eq!(owned, Some(partitions(&[])));
    let update = fixture.send(echo("a", first)).unwrap();
    assert_eq!(update.assigned, Some(partitions(&[0, 1])));
    (fixture, [first, update.epoch, b])
}

fn report(id: &str, epoch: i32, owned: &[u32]) -> ConsumerHeartbeat {
    ConsumerHeartbeat { owned: Some(partitions(owned)), ..echo(id, epoch) }
}

fn as_instance(instance: &str, heartbeat: ConsumerHeartbeat) -> ConsumerHeartbeat {
    ConsumerHeartbeat { instance_id: Some(instance.into()), ..heartbeat }
}

#[test]
fn only_the_owned_list_in_the_current_epoch_confirms() {
    let (mut fixture, [first, a, b]) = releasing();
    for early in [echo("a", a), report("a", first, &[0, 1]), report("a", a, &[0, 1, 2])] {
        assert_eq!(
            fixture.send(early).unwrap().assigned,
            Some(partitions(&[0, 1])),
            "the assignment is repeated"
        );
        let waiting = fixture.send(echo("b", b)).unwrap();
        assert_eq!((waiting.assigned, waiting.interval), (None, Duration::from_millis(100)));
    }
    let settled = fixture.send(report("a", a, &[0, 1])).unwrap();
    assert_eq!((settled.assigned, settled.interval), (None, Duration::from_secs(1)));
    assert_eq!(fixture.follow(echo("b", b)).1, Some(partitions(&[2, 3])));
    assert_eq!(fixture.group.describe().state, "Stable");
    assert_eq!(fixture.send(echo("a", a + 100)), Err(NativeError::FencedEpoch));
    assert_eq!(fixture.send(echo("a", first - 1)), Err(NativeError::FencedEpoch));
    assert_eq!(fixture.send(echo("c", a)), Err(NativeError::UnknownMember));
}

#[test]
fn confirmation_is_acknowledged_once_durable_and_survives_a_reload() {
    let (mut fixture, [_, a, b]) = releasing();
    let lookup = |name: &str| fixture.topics.get(name).copied();
    let effects =
        fixture.group.consumer_heartbeat(Waiter(1), &report("a", a, &[0, 1]), &cluster(&lookup), at(0));
    let [NativeEffect::Write(version)] = effects[..] else { panic!("{effects:?}") };
    let failed = fixture.group.on_written(version, Err("full".into()));
    assert_eq!(failed, [NativeEffect::Consumer(Waiter(1), Err(NativeError::NotWritten("full".into())))]);
    fixture.send(echo("a", a)).expect("the write is retried");
    fixture.reload();
    assert_eq!(fixture.send(echo("a", a)).unwrap().assigned, None);
    assert_eq!(fixture.follow(echo("b", b)).1, Some(partitions(&[2, 3])));
}

#[test]
fn rejoin_frees_nothing_and_fences_earlier_epochs() {
    let (mut fixture, [_, a, b]) = releasing();
    let rejoined = fixture.send(join("a")).unwrap();
    assert!(rejoined.epoch > a && rejoined.assigned == Some(partitions(&[0, 1])), "{rejoined:?}");
    assert_eq!(fixture.send(echo("b", b)).unwrap().assigned, None);
    assert_eq!(fixture.send(echo("a", a)), Err(NativeError::FencedEpoch));
    assert!(fixture.group.check_kafka_commit(&sender("a", a), partitions(&[0]).into_iter()).is_err());
    fixture.send(report("a", rejoined.epoch, &[0, 1])).unwrap();
    assert_eq!(fixture.follow(echo("b", b)).1, Some(partitions(&[2, 3])));
}

#[test]
fn reused_member_id_gets_higher_epochs_after_a_reload() {
    let mut fixture = Fixture::new();
    let (first, _) = fixture.follow(join("a"));
    assert_eq!(fixture.send(echo("a", ConsumerHeartbeat::LEAVE)).unwrap().epoch, -1);
    fixture.reload();
    assert!(fixture.group.is_empty());
    let (current, _) = fixture.follow(join("a"));
    let old = fixture.group.check_kafka_commit(&sender("a", first), partitions(&[0]).into_iter());
    assert_eq!(old, Err(GroupError::StaleMemberEpoch { current }));
}

#[test]
fn member_that_does_not_release_is_removed_after_its_rebalance_timeout() {
    let (mut fixture, [_, a, b]) = releasing();
    for _ in 0..12 {
        fixture.send(echo("a", a)).expect("still a member");
        assert_eq!(fixture.send(echo("b", b)).unwrap().assigned, None);
        fixture.advance(5);
    }
    assert_eq!(fixture.send(echo("a", a)), Err(NativeError::UnknownMember));
    assert_eq!(fixture.follow(echo("b", b)).1, Some(partitions(&[0, 1, 2, 3])));
    fixture.advance(10);
    assert_eq!((fixture.group.member_count(), fixture.group.next_deadline()), (0, None));
}

#[test]
fn deleted_topic_needs_no_report() {
    let mut fixture = Fixture::new();
    let epoch =
        fixture.send(ConsumerHeartbeat { topics: Some(names(&["t", "u"])), ..join("a") }).unwrap().epoch;
    // The client learns of the deletion first, and reports only once.
    fixture.send(report("a", epoch, &[0, 1, 2, 3])).unwrap();
    fixture.topics.remove("u");
    let update = fixture.send(echo("a", epoch)).unwrap();
    assert_eq!(update.assigned, Some(partitions(&[0, 1, 2, 3])));
    assert_eq!(fixture.send(echo("a", update.epoch)).unwrap().assigned, None);
    assert_eq!(fixture.group.describe().state, "Stable");
}

#[test]
fn static_member_keeps_its_partitions_until_it_returns_or_expires() {
    let mut fixture = Fixture::new();
    let (a, _) = fixture.follow(as_instance("one", join("a")));
    assert_eq!(fixture.send(as_instance("one", join("b"))), Err(NativeError::UnreleasedInstance));
    assert_eq!(fixture.send(as_instance("one", echo("a", -2))).unwrap().epoch, -2);
    fixture.reload();
    let (other, owned) = fixture.follow(join("other"));
    assert_eq!(owned, Some(partitions(&[2, 3])), "an absent member has nothing to release");
    assert_eq!(fixture.follow(as_instance("one", join("b"))).1, Some(partitions(&[0, 1])));
    assert_eq!(fixture.send(as_instance("one", echo("a", a))), Err(NativeError::FencedInstance));
    fixture.send(as_instance("one", echo("b", -2))).unwrap();
    fixture.advance(9);
    assert_eq!(fixture.follow(echo("other", other)).1, None);
    fixture.advance(1);
    assert_eq!(fixture.follow(echo("other", other)).1, Some(partitions(&[0, 1, 2, 3])));
}

#[test]
fn matched_topics_survive_a_reload_and_end_with_the_pattern() {
    let mut fixture = Fixture::new();
    let pattern = Some("t.*".to_string());
    let matched = Some(names(&["t"]));
    let (a, owned) = fixture.follow(ConsumerHeartbeat { topics: None, pattern, matched, ..join("a") });
    assert_eq!(owned, Some(partitions(&[0, 1, 2, 3])));
    fixture.reload();
    fixture.follow(ConsumerHeartbeat { topics: Some(names(&[])), ..join("idle") });
    assert_eq!(fixture.follow(echo("a", a)).1, None);
    assert_eq!(
        fixture.follow(ConsumerHeartbeat { pattern: Some(String::new()), ..echo("a", a) }).1,
        Some(partitions(&[]))
    );
}

#[test]
fn range_assignor_copartitions_topics_and_needs_a_majority() {
    let mut fixture = Fixture::new();
    let wants = |assignor, id| ConsumerHeartbeat { assignor, topics: Some(names(&["t", "u"])), ..join(id) };
    fixture.follow(wants(Some(ServerAssignor::Range), "a"));
    fixture.follow(wants(None, "b"));
    fixture.follow(as_instance("one", wants(None, "c")));
    let described = fixture.group.describe_consumers();
    let indexes =
        |member: &ConsumerDescription| member.target.iter().map(|(_, at)| at.partition.get()).collect();
    let targets: Vec<Vec<u32>> = described.members.iter().map(indexes).collect();
    assert_eq!(targets, [vec![2, 2], vec![3, 3], vec![0, 1, 0, 1]], "the static member comes first");
    fixture.follow(wants(Some(ServerAssignor::Uniform), "d"));
    assert_eq!(fixture.group.describe_consumers().assignor, ServerAssignor::Uniform);
}

#[test]
fn commits_are_checked_per_partition() {
    let (mut fixture, [first, a, b]) = releasing();
    let allows = |fixture: &Fixture, id, epoch, index| {
        let sender = sender(id, epoch);
        let partitions = || partitions(&[index]).into_iter();
        let plain = fixture.group.check_kafka_commit(&sender, partitions());
        (plain.is_ok(), fixture.group.check_transactional_commit(&sender, partitions()).is_ok())
    };
    assert_eq!(allows(&fixture, "a", first, 3), (true, true), "revoked but not released");
    assert_eq!(allows(&fixture, "b", b, 3), (true, false), "another member owns it");
    assert_eq!(allows(&fixture, "a", a, 9), (true, false), "no member owns it");
    assert_eq!(allows(&fixture, "a", first, 9), (false, false));
    assert_eq!(allows(&fixture, "a", a + 100, 0), (false, false));
    assert_eq!(fixture.group.check_offset_fetch(&sender("a", first)), Ok(()));
    fixture.send(report("a", a, &[0, 1])).unwrap();
    assert_eq!(allows(&fixture, "a", a, 3), (true, false));
    assert_eq!(allows(&fixture, "a", first, 3), (false, false));
    assert_eq!(allows(&fixture, "a", first, 0), (true, true), "the partition has not moved");
    assert_eq!(allows(&fixture, "b", b, 3), (false, false), "the epoch predates the assignment");
    assert_eq!(
        fixture.group.check_offset_fetch(&sender("a", first)),
        Err(GroupError::StaleMemberEpoch { current: a })
    );
}

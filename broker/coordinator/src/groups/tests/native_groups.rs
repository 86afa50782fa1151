//! Native and classic groups under one name. They share its offsets, and one converts into the other.

use super::*;
use crate::native::{AssignmentUpdate, NativeError, NativeHeartbeat, Profile, tests::cluster};

const TOPIC_ID: TopicId = TopicId(uuid::Uuid::from_u128(1));

fn lookup(name: &str) -> Option<(TopicId, u32)> {
    (name == "topic").then_some((TOPIC_ID, 2))
}

fn heartbeat(waiter: u64, epoch: i32) -> NativeHeartbeat {
    NativeHeartbeat {
        waiter: Waiter(waiter),
        member_id: "native-1".into(),
        epoch,
        known_epoch: epoch,
        profile: Profile {
            instance_id: None,
            client_id: "client".into(),
            client_host: "/127.0.0.1".into(),
            session_timeout: Duration::from_secs(10),
            rebalance_timeout: Duration::from_secs(60),
            topics: ["topic".to_string()].into(),
        },
        wait: Duration::from_secs(1),
    }
}

fn responses(effects: Vec<NativeEffect>) -> Vec<Result<AssignmentUpdate, NativeError>> {
    let response = |effect| match effect {
        NativeEffect::Respond(_, response) => Some(response),
        _ => None,
    };
    effects.into_iter().filter_map(response).collect()
}

/// Completes the group's writes until it requests no more.
fn write_all(groups: &mut Groups, mut effects: Vec<NativeEffect>, records: &mut Vec<Record>) {
    while let Some(NativeEffect::Write(version)) =
        effects.iter().find(|effect| matches!(effect, NativeEffect::Write(_)))
    {
        let version = *version;
        records.extend(groups.native_records("g", 0));
        effects = groups.on_native_written("g", version, Ok(()), 0);
    }
}

/// Creates a native group whose only member owns both partitions.
fn with_native() -> (Groups, Vec<Record>) {
    let mut groups = Groups::new(GroupOptions::default());
    let mut records = Vec::new();
    for (waiter, epoch) in [(1, 0), (2, 2)] {
        let effects = groups.native_heartbeat("g", heartbeat(waiter, epoch), &cluster(&lookup), at(0));
        write_all(&mut groups, effects, &mut records);
    }
    (groups, records)
}

fn commit(number: u64, offset: i64) -> NativeCommit {
    NativeCommit { member_id: "native-1".into(), epoch: 2, number, offsets: offsets(offset, 0) }
}

#[test]
fn group_keeps_its_offsets_when_classic_members_follow_native_ones() {
    let (mut groups, mut records) = with_native();
    assert_eq!(groups.commit("g", &non_member(), &offsets(5, 0), at(1)), Err(GroupError::UnknownMember));
    assert_eq!(groups.set_offsets("g", &offsets(5, 0)), Err(DeleteGroupError::NotEmpty));
    assert_eq!(groups.delete("g"), Err(DeleteGroupError::NotEmpty));
    let checked = groups.native_commit("g", commit(1, 7)).expect("the member owns the partitions");
    assert!(checked.rejected.is_empty() && checked.records.len() == 2);
    groups.on_committed("g", checked.offsets, 0);
    let effects = groups.native_leave("g", "native-1", at(2)).expect("a member");
    write_all(&mut groups, effects, &mut records);
    assert_eq!(
        groups.describe("g").map(|group| (group.kind, group.state)),
        Some((GroupKind::Native, "Empty"))
    );
    // The group is empty, so classic members can join and resume from its offsets.
    assert!(groups.join("g", join(9), at(3)).is_empty());
    assert_eq!(groups.describe("g").map(|group| group.kind), Some(GroupKind::Classic));
    assert_eq!(groups.offset("g", &("topic".to_string(), 0)).map(|committed| committed.offset), Some(7));
}

#[test]
fn native_group_is_replayed_expired_and_deleted() {
    let (mut groups, mut records) = with_native();
    let checked = groups.native_commit("g", commit(1, 7)).expect("the member owns the partitions");
    records.extend(checked.records);
    groups.on_committed("g", checked.offsets, 0);
    let mut reloaded = replayed(&records);
    assert_eq!(
        reloaded.describe("g").map(|group| (group.kind, group.members.len())),
        Some((GroupKind::Native, 1))
    );
    assert_eq!(reloaded.offsets("g").count(), 2);
    let effects = reloaded.native_heartbeat("g", heartbeat(1, 2), &cluster(&lookup), at(51));
    assert!(matches!(&effects[..], [NativeEffect::Write(_)]), "the assignment is unchanged: {effects:?}");
    write_all(&mut reloaded, effects, &mut records);
    let effects: Vec<_> = reloaded.tick(at(62)).native.into_iter().map(|(_, effect)| effect).collect();
    let [NativeEffect::Respond(_, Err(NativeError::UnknownMember)), NativeEffect::Write(_)] = &effects[..]
    else {
        panic!("{effects:?}")
    };
    write_all(&mut reloaded, effects, &mut records);
    assert_eq!(reloaded.expired(Duration::from_secs(60), aged(10_000_000)), ["g"]);
    let (deleted, keys) = reloaded.delete("g").expect("the group is empty");
    records.extend(deleted);
    reloaded.on_deleted("g", &keys);
    assert_eq!((reloaded.list().count(), reloaded.next_deadline()), (0, None));
    assert_eq!(replayed(&records).list().count(), 0);
}

#[test]
fn deleted_group_is_not_written_again() {
    let (mut groups, mut records) = with_native();
    // The members leave while a write is in flight, so their removal is still unwritten.
    let effects = groups.native_heartbeat(
        "g",
        NativeHeartbeat { member_id: "native-2".into(), ..heartbeat(5, 0) },
        &cluster(&lookup),
        at(1),
    );
    let [NativeEffect::Write(version)] = effects[..] else { panic!("{effects:?}") };
    records.extend(groups.native_records("g", 0));
    for id in ["native-1", "native-2"] {
        groups.native_leave("g", id, at(1)).expect("a member");
    }
    let (deleted, keys) = groups.delete("g").expect("the group is empty");
    records.extend(deleted);
    let more = groups.on_native_written("g", version, Ok(()), 0);
    assert_eq!(more, [], "a write would follow the tombstone");
    groups.on_deleted("g", &keys);
    assert_eq!(replayed(&records).list().count(), 0);
}

#[test]
fn rejected_heartbeat_does_not_create_a_group() {
    let mut groups = Groups::new(GroupOptions::default());
    assert_eq!(
        responses(groups.native_heartbeat("g", heartbeat(1, 3), &cluster(&lookup), at(0))),
        [Err(NativeError::UnknownMember)]
    );
    assert_eq!((groups.list().count(), groups.next_deadline()), (0, None));
}

/// Creates a stable classic group whose only member has no partitions.
fn with_classic() -> (Groups, Vec<Record>) {
    let mut groups = Groups::new(GroupOptions::default());
    let metadata = crate::subscription::encode_subscription(&["topic".to_string()].into());
    let assignors = vec![crate::group::Assignor { name: "range".into(), metadata }];
    groups.join("g", JoinRequest { assignors, ..join(1) }, at(0));
    let early = responses(groups.native_heartbeat("g", heartbeat(2, 0), &cluster(&lookup), at(1)));
    assert_eq!(early, [Err(NativeError::Rebalancing)]);
    groups.tick(at(3));
    let request = SyncRequest {
        waiter: Waiter(3),
        member_id: "member-1".into(),
        instance_id: None,
        generation: 1,
        protocol_type: None,
        protocol: None,
        assignments: Vec::new(),
    };
    assert_eq!(groups.sync("g", request, at(3)), [Effect::Write(1)]);
    let records = groups.group_record("g", 0).into_iter().collect();
    groups.on_written("g", 1, true, at(3), 0);
    (groups, records)
}

#[test]
fn conversion_writes_the_classic_tombstone_until_it_is_durable() {
    let (mut groups, mut records) = with_classic();
    let kind = |groups: &Groups| groups.describe("g").map(|group| (group.kind, group.members.len()));
    let mut invalid = heartbeat(4, 0);
    invalid.profile.session_timeout = std::time::Duration::MAX;
    assert!(responses(groups.native_heartbeat("g", invalid, &cluster(&lookup), at(4)))[0].is_err());
    assert_eq!(kind(&groups), Some((GroupKind::Classic, 1)), "a rejected member converts nothing");

    let effects = groups.native_heartbeat("g", heartbeat(5, 0), &cluster(&lookup), at(4));
    let [NativeEffect::Write(version)] = effects[..] else { panic!("{effects:?}") };
    groups.on_native_written("g", version, Err("full".into()), 0);
    let effects = groups.native_heartbeat("g", heartbeat(6, 0), &cluster(&lookup), at(4));
    write_all(&mut groups, effects, &mut records);
    let [classic, native, tombstone] = &records[..] else { panic!("{records:?}") };
    assert!(tombstone.key == classic.key && tombstone.value.is_none());
    assert_eq!(groups.native_records("g", 0).len(), 1);
    assert_eq!(kind(&replayed(&records)), Some((GroupKind::Native, 2)));
    let both = replayed(&[native.clone(), classic.clone()]);
    assert_eq!(both.summaries().map(|group| group.members).sum::<usize>(), 1, "the later record wins");
}

#[test]
fn group_of_native_members_is_written_in_the_first_format() {
    let (_, records) = with_native();
    assert!(
        records.iter().all(|record| record.value.as_ref().is_some_and(|value| value.starts_with(&[0, 1])))
    );
}

//! Tests of pointers, tiering settings, cleanups and adoption.

use super::*;
use crate::{
    Command, CopyLag, ObjectId, SCHEMAS_TOPIC, TierPolicy, recovery, snapshot,
    testing::{Cluster, map, partition, set, topic_id, uuid},
};
use cairn_base::{
    ids::{DirectoryId, Offset},
    levels::FeatureLevel,
};
use std::ops::Range;

pub(crate) const ON: (&str, &str) = ("remote.storage.enable", "true");
pub(crate) const COMPACT: (&str, &str) = ("cleanup.policy", "compact");
pub(crate) const OFF: &[(&str, &str)] = &[(ON.0, "false"), (REMOTE_DELETE_ON_DISABLE, "true")];

pub(crate) fn at_level(brokers: u32, level: FeatureLevel) -> Cluster {
    let mut cluster = Cluster::with_brokers(brokers);
    let brokers = cluster.state.registrations().collect();
    cluster.apply(Command::RaiseLevel { level, brokers }).unwrap();
    cluster
}

pub(crate) fn set_store(id: u128) -> Command {
    Command::AlterTiering(TieringChange::SetStore(StoreId(uuid(id))))
}

pub(crate) fn with_store(brokers: u32) -> Cluster {
    let mut cluster = at_level(brokers, FeatureLevel::LATEST);
    cluster.apply(set_store(1)).unwrap();
    cluster
}

/// A cluster in which broker 1 leads the tiered topic 1.
pub(crate) fn tiered() -> Cluster {
    let mut cluster = with_store(3);
    cluster.create_on(1, &[ON], &[1, 2, 3]);
    cluster
}

pub(crate) fn named(topic: u128, name: &str, configs: &[(&str, &str)]) -> Command {
    Command::CreateTopic {
        topic: topic_id(topic),
        name: name.into(),
        partitions: 1,
        replication_factor: 0,
        assignment: Vec::new(),
        configs: map(configs),
        internal: name.starts_with("__"),
    }
}

pub(crate) fn alter(values: &[(&str, &str)]) -> Command {
    let assignment = Vec::new();
    let reset = Vec::new();
    Command::AlterTopic { topic: topic_id(1), partitions: None, assignment, set: map(values), reset }
}

/// The entry with which the current leader would commit a manifest of the topic's first partition.
fn entry(cluster: &Cluster, topic: u128, offsets: Range<i64>) -> TierCommit {
    let state = &cluster.state;
    let partition = partition(topic, 0);
    let epoch = cluster.record(topic, 0).leader_epoch;
    let pointer = TierPointer {
        manifest: Some(ObjectId { epoch, sequence: state.index.get(), cluster: state.cluster.unwrap() }),
        start: Offset(offsets.start),
        end: Offset(offsets.end),
        last_epoch: Some(epoch),
        bytes: 100,
        ..TierPointer::empty(state.partition_tier_kind(partition).unwrap_or(TierKind::Tier))
    };
    let base = state.tiering.pointer(partition).map(TierPointer::base);
    TierCommit { partition, leader_epoch: epoch, base, pointer }
}

pub(crate) fn commit(cluster: &Cluster, topic: u128, offsets: Range<i64>) -> Command {
    let broker = cluster.record(topic, 0).leader.unwrap_or_default();
    Command::CommitTiers { broker, commits: vec![entry(cluster, topic, offsets)] }
}

pub(super) fn raise(cluster: &Cluster, start: i64) -> Command {
    let PartitionRecord { leader, leader_epoch, .. } = *cluster.record(1, 0);
    let starts = vec![TierStart { partition: partition(1, 0), leader_epoch, start: Offset(start) }];
    Command::RaiseTierStarts { broker: leader.unwrap_or_default(), starts }
}

pub(crate) fn offsets(cluster: &Cluster, topic: u128) -> Option<Range<i64>> {
    cluster.state.tiering.pointer(partition(topic, 0)).map(|pointer| pointer.start.get()..pointer.end.get())
}

pub(crate) fn assert_survives_snapshot(state: &ClusterState) {
    assert_eq!(&snapshot::decode::<()>(&snapshot::encode::<()>(state, None)).unwrap().0, state);
}

/// Recovers the quorum from broker 1.
pub(crate) fn recover(cluster: &mut Cluster) {
    let survivor = recovery::Survivor {
        broker: BrokerId(1),
        directory: DirectoryId(uuid(1)),
        disk_epoch: Some(cluster.epoch(1)),
        fenced_by: None,
        voters: set(&[1, 2, 3]),
        logs: [].into(),
    };
    cluster.state = recovery::recover(&cluster.state, &survivor, &Default::default()).unwrap().0;
}

fn policy(cluster: &Cluster, topic: u128) -> Option<TierPolicy> {
    cluster.state.tier_policy(cluster.state.topic(topic_id(topic)).unwrap())
}

#[test]
fn level_two_rejects_tiering_and_keeps_its_inert_settings() {
    let mut cluster = at_level(1, FeatureLevel(2));
    cluster.create_on(1, &[("local.retention.ms", "-1"), ("remote.log.copy.disable", "true")], &[1]);
    for command in [alter(&[ON]), set_store(1), commit(&cluster, 1, 0..1), raise(&cluster, 1)] {
        let error = cluster.state.encode_proposal(&command).unwrap_err();
        assert!(error.to_string().contains("needs feature level 3"), "{error}");
    }
    assert!(!String::from_utf8_lossy(&snapshot::encode::<()>(&cluster.state, None)).contains("tiering"));
    let brokers = cluster.state.registrations().collect();
    cluster.apply(Command::RaiseLevel { level: FeatureLevel::LATEST, brokers }).unwrap();
    cluster.apply(set_store(1)).unwrap();
    assert_eq!(policy(&cluster, 1), None);
    assert_survives_snapshot(&cluster.state);
}

#[test]
fn first_store_wins_and_starts_the_backups_of_offsets_and_schemas() {
    let mut cluster = at_level(1, FeatureLevel::LATEST);
    for (topic, name) in (1..).zip([OFFSETS_TOPIC, SCHEMAS_TOPIC, "__transaction_state", "other"]) {
        cluster.apply(named(topic, name, &[COMPACT])).unwrap();
        assert_eq!(policy(&cluster, topic), None);
    }
    let before = cluster.state.tiering.clone();
    assert_eq!([1, 1, 2].map(|id| cluster.apply(set_store(id)).is_ok()), [true, true, false]);
    assert!(cluster.state.tiering.changes_policies_since(&before));
    let kinds = [1, 2, 3, 4].map(|topic| policy(&cluster, topic).map(|policy| policy.kind));
    assert_eq!(kinds, [Some(TierKind::Backup), Some(TierKind::Backup), None, None]);
}

#[test]
fn invalid_entry_is_ignored_and_does_not_fail_the_others() {
    let defects: [fn(&mut TierCommit); 8] = [
        |entry| entry.base = None,
        |entry| entry.partition = partition(1, 9),
        |entry| entry.pointer.end = Offset(9),
        |entry| entry.pointer.start = Offset(21),
        |entry| entry.pointer.kind = TierKind::Backup,
        |entry| entry.pointer.manifest = entry.base.unwrap().manifest,
        |entry| entry.pointer.manifest.as_mut().unwrap().cluster = ClusterId(uuid(99)),
        |entry| entry.pointer.manifest.as_mut().unwrap().epoch = LeaderEpoch(1),
    ];
    for defect in defects {
        let mut cluster = tiered();
        cluster.create_on(2, &[ON], &[1]);
        cluster.apply(commit(&cluster, 1, 0..10)).unwrap();
        let before = cluster.state.clone();
        let mut invalid = entry(&cluster, 1, 0..20);
        defect(&mut invalid);
        let commits = vec![invalid, entry(&cluster, 2, 0..5)];
        cluster.apply(Command::CommitTiers { broker: BrokerId(1), commits }).unwrap();
        let changed: Vec<_> = cluster.state.tiering.changed_since(&before.tiering).collect();
        assert_eq!(changed, [partition(2, 0)], "{invalid:?}");
        assert!(cluster.state.topics.ptr_eq(&before.topics));
    }
}

#[test]
fn upload_in_flight_does_not_bring_deleted_records_back() {
    let mut cluster = tiered();
    for (upload, start, expected) in
        [(0..10, 2, 2..2), (2..10, 2, 2..10), (2..20, 5, 5..20), (5..30, 25, 25..25)]
    {
        let late = commit(&cluster, 1, upload);
        cluster.apply(raise(&cluster, start)).unwrap();
        cluster.apply(late).unwrap();
        assert_eq!(offsets(&cluster, 1), Some(expected));
    }
    let pointer = cluster.state.tiering.pointer(partition(1, 0)).unwrap();
    assert_eq!((pointer.bytes, pointer.last_epoch), (0, None));
}

#[test]
fn backup_can_be_replaced_by_a_shorter_one() {
    let mut cluster = tiered();
    cluster.apply(alter(&[COMPACT])).unwrap();
    for range in [5..10, 0..3] {
        cluster.apply(commit(&cluster, 1, range.clone())).unwrap();
        assert_eq!(offsets(&cluster, 1), Some(range));
    }
}

#[test]
fn turning_off_needs_consent_and_its_cleanup_spares_later_objects() {
    let mut cluster = tiered();
    let first = commit(&cluster, 1, 0..10);
    cluster.apply(first.clone()).unwrap();
    assert_eq!(cluster.apply(alter(&OFF[..1])), Err(ConfigError::DisablesTiering.into()));
    let topic = topic_id(1);
    let assignment = Vec::new();
    let reset = Vec::new();
    let grow = Command::AlterTopic { topic, partitions: Some(3), assignment, set: map(&[ON]), reset };
    for command in [alter(OFF), grow, first] {
        cluster.apply(command).unwrap();
        assert_eq!(offsets(&cluster, 1), None);
    }
    let cleanup = cluster.state.tiering.cleanups[&topic];
    assert!(cleanup.covers(LeaderEpoch(0)));
    assert!((0..3).all(|index| !cleanup.covers(cluster.record(1, index).leader_epoch)));

    cluster.apply(Command::DeleteTopic { topic }).unwrap();
    for (cleanup, remaining) in [(cleanup, 1), (TierCleanup { below_epoch: None }, 0)] {
        cluster.apply(Command::AlterTiering(TieringChange::FinishCleanup { topic, cleanup })).unwrap();
        assert_eq!(cluster.state.tiering.cleanups.len(), remaining);
    }
}

#[test]
fn conflicts_are_rejected_from_the_topic_and_from_defaults() {
    let mut cluster = tiered();
    cluster.apply(commit(&cluster, 1, 0..10)).unwrap();
    for values in [
        &[COMPACT][..],
        &[("local.retention.ms", "-1")],
        &[("local.retention.bytes", "6"), ("retention.bytes", "5")],
        &[("remote.copy.lag.ms", "6"), ("retention.ms", "5")],
        &[("remote.copy.lag.bytes", "6"), ("local.retention.bytes", "5")],
    ] {
        let Err(Rejection::Config(conflict)) = cluster.apply(alter(values)) else { panic!("{values:?}") };
        let expected = ConfigError::InTopic { topic: "topic-1".into(), conflict: conflict.into() };
        let defaults = Command::AlterTopicDefaults { set: map(values), reset: Vec::new() };
        assert_eq!(cluster.apply(defaults), Err(expected.into()));
    }
    let paused = ("remote.log.copy.disable", "true");
    cluster.apply(alter(&[paused, ("local.retention.ms", "5")])).unwrap_err();
    cluster.apply(alter(&[paused])).unwrap();
    assert!(policy(&cluster, 1).is_some_and(|policy| !policy.uploads && !policy.deletes_locally));
}

#[test]
fn policy_resolves_the_special_values() {
    let mut cluster = tiered();
    let mut with = |values: &[(&str, &str)]| {
        cluster.apply(alter(values)).unwrap();
        policy(&cluster, 1).unwrap()
    };
    let plain = with(&[("retention.ms", "9"), ("local.retention.bytes", "7")]);
    assert_eq!((plain.local_retention_ms, plain.local_retention_bytes), (Some(9), Some(7)));
    assert_eq!((plain.retention_bytes, plain.copy_lag, plain.deletes_locally), (None, None, true));
    let lag = with(&[("remote.copy.lag.ms", "-1")]).copy_lag.unwrap();
    assert_eq!(lag, CopyLag { ms: Some(9), bytes: Some(7) });
    assert_eq!([(8, 6), (9, 0), (0, 7)].map(|(ms, bytes)| lag.has_passed(ms, bytes)), [false, true, true]);
    let keeps_all = with(&[("cleanup.policy", "")]);
    assert_eq!((keeps_all.retention_ms, keeps_all.local_retention_ms), (None, Some(9)));
    let backup = with(&[COMPACT]);
    assert_eq!((backup.local_retention_bytes, backup.copy_lag, backup.deletes_locally), (None, None, false));
    let unlimited = [("cleanup.policy", "delete"), ("retention.ms", "-1"), ("local.retention.bytes", "-1")];
    assert_eq!(with(&unlimited).copy_lag, None);
}

#[test]
fn recovered_cluster_leaves_the_store_alone_until_adoption() {
    let mut cluster = tiered();
    let lost = entry(&cluster, 1, 0..10);
    let own = cluster.state.cluster.unwrap();
    recover(&mut cluster);
    assert_survives_snapshot(&cluster.state);
    let level_max = Some(FeatureLevel::LATEST);
    let registration = crate::Registration { level_max, ..cluster.registration(1) };
    cluster.start(registration);
    let partition = lost.partition;
    let partition_epoch = cluster.record(1, 0).partition_epoch;
    let replica = BrokerId(1);
    cluster
        .apply(Command::ElectUnclean { partition, partition_epoch, replica, accept_data_loss: true })
        .unwrap();
    cluster.apply(commit(&cluster, 1, 0..5)).unwrap();
    assert_eq!(offsets(&cluster, 1), None);
    assert!(!cluster.state.may_delete_objects_of(own) && !policy(&cluster, 1).unwrap().uploads);
    assert_eq!(cluster.apply(alter(&[COMPACT])), Err(ConfigError::HasRemoteRecords.into()));

    let leader_epoch = cluster.record(1, 0).leader_epoch;
    let adopted = AdoptedPointer { commit: TierCommit { leader_epoch, ..lost }, replaces_log: true };
    for change in [TieringChange::AdoptPointers(vec![adopted; 2]), TieringChange::Adopt] {
        cluster.apply(Command::AlterTiering(change)).unwrap();
    }
    assert_eq!(offsets(&cluster, 1), Some(0..10));
    assert_eq!(cluster.record(1, 0).loss_events.last().unwrap().leader_epoch, leader_epoch.next());
    assert!(cluster.state.may_delete_objects_of(own) && policy(&cluster, 1).unwrap().uploads);
}

#[test]
fn setting_cannot_delete_the_backup_of_a_partition_whose_brokers_are_down() {
    let mut cluster = with_store(3);
    cluster.create_on(1, &[("remote.backup.enable", "true")], &[1]);
    let commits = vec![entry(&cluster, 1, 0..10)];
    cluster.apply(Command::CommitTiers { broker: cairn_base::ids::BrokerId(1), commits }).unwrap();
    cluster.fence(1);
    assert_eq!(cluster.apply(alter(&[ON])), Err(ConfigError::NeedsBackup.into()));
    cluster.unfence(1);
    cluster.apply(alter(&[ON])).unwrap();
}

//! Uploads, retention and deletion on one broker. The simulator covers several brokers and crashes.

mod catch_up;
mod fixture;
mod lost_objects;
mod ownership;
mod policies;
mod repair;
mod unmounting;

use crate::{
    Host, MarkerState,
    format::{Kind, ObjectId, topic_prefix},
};
use cairn_base::ids::{BrokerId, ClusterId, LeaderEpoch};
use cairn_metadata::{
    Command, DiskCondition, TieringChange,
    testing::{partition, topic_id, uuid},
};
use cairn_objects::{ErrorKind, Store};
use fixture::{Node, SECOND, ready};
use std::sync::Arc;

const NO_LOCAL: (&str, &str) = ("local.retention.ms", "1");
const COMPACT: (&str, &str) = ("cleanup.policy", "compact");

#[test]
fn one_commit_covers_many_objects_and_superseded_manifests_are_deleted_later() {
    let mut node = Node::start(&[]);
    node.produce(60);
    node.run_until(|node| node.pointer().is_some());
    assert!(node.range().end > 32, "{:?}", node.range());
    node.upload(0);
    node.run(10);
    assert!(!node.has_no_garbage() && node.tier.status().pending.is_empty());
    node.run_until(Node::has_no_garbage);
    assert_eq!(node.committed().1, Vec::from_iter(0..60));
}

#[test]
fn replica_reported_as_full_hastens_uploads_and_commits() {
    let mut node = Node::with_options(&[], |options| {
        options.upload_interval = 3600 * SECOND;
        options.commit_interval = 10 * SECOND;
    });
    node.produce(1);
    node.run(30);
    assert_eq!(node.range(), 0..0);
    // The leader's own disk has space, so only the metadata shows the condition.
    let epoch = node.world.cluster.lock().epoch(1);
    node.apply(Command::ReportDisk { broker: BrokerId(1), epoch, disk: DiskCondition::Full });
    node.run(3);
    assert_eq!(node.range(), 0..1);
    node.produce(6);
    node.run(4);
    assert!(node.range().end > 1, "a full object does not wait for the commit interval");
}

#[test]
fn truncated_upload_is_not_committed_and_frees_no_local_data() {
    let mut node = Node::start(&[NO_LOCAL]);
    node.produce(20);
    for suffix in [".log", ".index", ".page", ".manifest", ".spare"] {
        *node.store.truncates.lock() = Some(suffix);
        node.run(10);
        assert!(node.error().contains(&format!("{suffix} but does not return")), "{}", node.error());
        assert_eq!((node.pointer(), node.local_start()), (None, 0));
    }
    *node.store.truncates.lock() = None;
    node.run_until(|node| node.local_start() == 20 && node.has_no_garbage());
    assert_eq!(node.committed().1, Vec::from_iter(0..20));
}

#[test]
fn emptied_store_gets_no_uploads_until_its_marker_is_back() {
    let mut node = Node::start(&[NO_LOCAL]);
    let objects = node.store.memory.objects();
    objects.keys().for_each(|name| ready(node.store.delete(name)));
    node.produce(10);
    node.run(30);
    let status = node.tier.status();
    assert_eq!(
        (status.marker, node.store.memory.objects().len(), node.local_start()),
        (MarkerState::Mismatch, 0, 0)
    );
    assert!(status.pending[0].due_for > 25 * SECOND && node.error().contains("lacks the marker"));
    objects.into_iter().for_each(|(name, bytes)| ready(node.store.put(&name, vec![bytes])));
    node.upload(0);
}

#[test]
fn local_retention_waits_while_the_marker_is_missing() {
    let mut node = Node::start(&[("local.retention.ms", "30000")]);
    node.upload(10);
    let objects = node.store.memory.objects();
    objects.keys().for_each(|name| ready(node.store.delete(name)));
    node.run(60);
    assert_eq!(node.local_start(), 0);
    objects.into_iter().for_each(|(name, bytes)| ready(node.store.put(&name, vec![bytes])));
    node.run_until(|node| node.local_start() == 10);
}

#[test]
fn spare_copies_replace_lost_manifests_and_pages() {
    let mut node = Node::start(&[]);
    node.upload(30);
    for suffix in [".manifest", ".page"] {
        let lost = node.stored().into_iter().filter(|name| name.ends_with(suffix));
        assert!(lost.inspect(|name| ready(node.store.delete(name))).count() > 0);
    }
    assert_eq!(node.committed().1, Vec::from_iter(0..30));
}

#[test]
fn commits_with_unknown_outcomes_survive_sweeps_and_may_apply_late() {
    let mut node = Node::with_options(&[], |options| options.sweep_interval = SECOND);
    node.upload(3);
    *node.world.delayed.lock() = Some(Vec::new());
    for _ in 0..2 {
        node.produce(3);
        node.run(30);
    }
    assert!(node.error().contains("cannot commit"));
    assert_eq!(node.committed().1, [0, 1, 2]);
    let delayed = node.world.delayed.lock().take().unwrap();
    delayed.into_iter().for_each(|command| node.apply(command));
    assert_eq!(node.committed().1, Vec::from_iter(0..6));
    node.run_until(Node::has_no_garbage);
    assert_eq!(node.committed().1, Vec::from_iter(0..9));
}

#[test]
fn rate_is_limited_and_a_long_backlog_does_not_starve_other_partitions() {
    let mut node = Node::with_options(&[], |options| {
        options.uploads_max = 1;
        options.upload_bytes_per_second = Some(40_000);
    });
    node.produce(100);
    node.produce_to(partition(1, 1), 1);
    node.run(15);
    assert!((32..=64).contains(&node.range().end), "{:?}", node.range());
    assert!(node.world.image().tiering.pointer(partition(1, 1)).is_some());
    node.upload(0);
}

#[test]
fn copy_lag_and_copy_disable_hold_back_uploads_without_reporting_lag() {
    let mut node = Node::start(&[("remote.copy.lag.ms", "30000"), ("remote.copy.lag.bytes", "-1")]);
    node.produce(10);
    node.run(28);
    assert!(node.stored().is_empty() && node.tier.status().pending.is_empty());
    node.upload(0);
    node.alter(&[("remote.log.copy.disable", "true")]);
    node.produce(10);
    node.run(60);
    assert_eq!((node.range(), node.tier.status().pending), (0..10, vec![]));
}

#[test]
fn retention_by_size_deletes_objects_and_pages() {
    let mut node = Node::start(&[NO_LOCAL]);
    node.upload(60);
    node.run_until(|node| node.local_start() == 60);
    node.alter(&[("retention.bytes", "300000")]);
    node.run_until(|node| node.committed().1 == Vec::from_iter(28..60) && node.has_no_garbage());
    assert_eq!(node.range(), 28..60);
}

#[test]
fn retention_passes_the_uploaded_end_while_the_store_is_down() {
    let mut node = Node::start(&[NO_LOCAL, ("retention.ms", "60000")]);
    node.upload(20);
    node.store.memory.fail(Some(ErrorKind::Unavailable));
    node.produce(10);
    node.run_until(|node| node.range() == (30..30) && node.local_start() == 30);
    node.store.memory.fail(None);
    node.upload(2);
    node.run_until(Node::has_no_garbage);
    assert_eq!(node.committed().1, [30, 31]);
}

#[test]
fn clock_jump_expires_nothing() {
    let mut node = Node::start(&[NO_LOCAL]);
    node.upload(10);
    node.run_until(|node| node.local_start() == 10);
    node.world.clock.jump_wall(365 * 86_400_000);
    node.run(3700);
    assert_eq!(node.range(), 0..10);
}

#[test]
fn backup_is_rewritten_after_compaction() {
    let mut node = Node::start(&[COMPACT, ("min.compaction.lag.ms", "30000")]);
    node.upload(40);
    assert_eq!(node.committed().1.len(), 40);
    node.run_until(|node| node.committed().1.len() < 20 && node.has_no_garbage());
    assert_eq!((node.range(), node.committed().1.pop()), (0..40, Some(39)));
}

#[test]
fn small_backup_drops_compacted_records_at_the_maximum_lag() {
    let mut node = Node::start(&[COMPACT, ("max.compaction.lag.ms", "30000")]);
    node.upload(2);
    assert_eq!(node.committed().1, [0, 1]);
    node.run_until(|node| node.committed().1 == [1] && node.has_no_garbage());
    let rewritten = node.pointer();
    node.run(100);
    assert_eq!(node.pointer(), rewritten, "an unchanged log was uploaded again");
}

#[test]
fn turning_tiering_off_and_on_deletes_only_the_old_objects() {
    let mut node = Node::start(&[]);
    node.upload(10);
    let old = node.stored();
    node.alter(&[("remote.storage.enable", "false"), ("remote.log.delete.on.disable", "true")]);
    node.alter(&[("remote.storage.enable", "true")]);
    node.run_until(|node| node.world.image().tiering.cleanups.is_empty());
    assert!(node.stored().is_disjoint(&old));
    assert_eq!(node.committed().1, Vec::from_iter(0..10));
}

#[test]
fn deleted_topic_loses_late_uploads_too_and_unknown_prefix_stays() {
    let mut node = Node::start(&[]);
    node.upload(10);
    let id = node.pointer().unwrap().manifest.unwrap();
    node.apply(Command::DeleteTopic { topic: topic_id(1) });
    node.run_until(|node| node.stored().is_empty());
    node.run(10);
    let [late, unknown] = [1, 2].map(|topic| Kind::Log.name(partition(topic, 0), id));
    [&late, &unknown].into_iter().for_each(|name| ready(node.store.put(name, vec![])));
    node.run_until(|node| node.world.image().tiering.cleanups.is_empty());
    assert_eq!(Vec::from_iter(node.stored()), [unknown]);
    assert_eq!(node.tier.status().unknown_prefixes, [topic_prefix(id.cluster, topic_id(2))]);
}

#[test]
fn unused_objects_of_a_source_are_deleted_only_after_adoption() {
    let mut node = Node::with_options(&[], |options| options.sweep_interval = SECOND);
    let source = ClusterId(uuid(50));
    Arc::make_mut(&mut node.world.cluster.lock().state.tiering).borrowed.insert(source);
    let unused =
        Kind::Log.name(node.partition, ObjectId { cluster: source, epoch: LeaderEpoch(9), sequence: 0 });
    ready(node.store.put(&unused, vec![]));
    node.upload(3);
    node.run(60);
    assert!(node.stored().contains(&unused));
    node.apply(Command::AlterTiering(TieringChange::Adopt));
    node.run_until(Node::has_no_garbage);
}

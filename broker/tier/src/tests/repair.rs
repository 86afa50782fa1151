//! Repairs of a sole replica from the store.

use super::{COMPACT, fixture::Node};
use crate::format::{Kind, ObjectName};
use bytes::Bytes;
use cairn_base::ids::{BrokerId, LeaderEpoch, Offset};
use cairn_metadata::{Command, LossCause, LossEvent, TierStart, testing::topic_id};
use cairn_objects::{ErrorKind, Store};
use cairn_record::{Batch, BatchBuilder, BatchOptions};
use cairn_replication::{
    Acks, FetchError, Isolation, ProduceRequest, Range, RangeRequest, RangeSource, ReadRequest,
    RemoteCopyError, Residency,
};
use cairn_storage::Log;
use futures_util::FutureExt;
use std::sync::Arc;

const PAUSE_UPLOADS: (&str, &str) = ("remote.log.copy.disable", "true");

struct NoPeers;

impl RangeSource for NoPeers {
    fn range(&self, _: BrokerId, _: RangeRequest) -> Result<Range, String> {
        unreachable!("the cluster has one broker")
    }
}

impl Node {
    fn log(&self) -> Log {
        self.tier.context().replicas.log(self.partition).unwrap()
    }

    /// Appends a record whose value repeats its key, or a tombstone.
    fn write(&self, key: &str, is_tombstone: bool) {
        let value = format!("<{key}>").repeat(10_000 / (key.len() + 2));
        let value = (!is_tombstone).then_some(value.as_bytes());
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.append(self.tier.context().clock.wall_ms(), Some(key.as_bytes()), value, &[]).unwrap();
        let batch = builder.finish().unwrap();
        let request =
            ProduceRequest { partition: self.partition, leader_epoch: None, acks: Acks::All, batch };
        self.tier
            .context()
            .replicas
            .produce(request, Box::new(|result| assert!(result.is_ok(), "{result:?}")));
    }

    fn write_keys(&self, keys: std::ops::Range<u32>) {
        keys.for_each(|key| self.write(&key.to_string(), false));
    }

    /// Returns all local batches that have records, or `None` if one is corrupt.
    pub(super) fn batches(&self) -> Option<Vec<(i64, Bytes)>> {
        let log = self.log();
        let mut offset = log.start();
        let mut batches = Vec::new();
        while offset < log.end() {
            let mut run = log.read(offset, log.end(), 1 << 20, Residency::MayBlock).ok()?;
            while let Some(batch) = Batch::split_first(&mut run.bytes).unwrap() {
                let header = batch.header();
                batches
                    .extend((header.record_count > 0).then(|| (header.base_offset, batch.bytes().clone())));
            }
            offset = run.next_offset;
        }
        // The bytes must outlive the corruption of the mapped files.
        Some(batches.into_iter().map(|(offset, bytes)| (offset, Bytes::copy_from_slice(&bytes))).collect())
    }

    /// Restarts the broker with a flipped bit in the value of `key`, and lets it find the corruption.
    #[expect(clippy::disallowed_methods, reason = "the test corrupts a file")]
    fn corrupt(&mut self, key: &str) {
        let folder = format!("logs/{}", self.log().id());
        let text = format!("<{key}>").repeat(4);
        self.restart(|data| {
            for file in std::fs::read_dir(data.join(folder)).unwrap() {
                let path = file.unwrap().path();
                let mut bytes = std::fs::read(&path).unwrap();
                if let Some(position) = bytes.windows(text.len()).position(|found| found == text.as_bytes()) {
                    bytes[position] ^= 1;
                    std::fs::write(path, bytes).unwrap();
                }
            }
        });
        self.tier.supply_repairs(|download| download.now_or_never().unwrap());
        self.run(1);
        assert!(self.batches().is_none());
    }

    /// Runs a round of repairs, and returns whether the log is intact.
    fn repair(&self) -> bool {
        let context = self.tier.context();
        !context.replicas.repair(&context.host.image(), &NoPeers)
    }

    /// Whether a consumer of the corrupt `offset` retries. Otherwise it learns that the record is lost.
    fn is_retried(&self, offset: i64) -> bool {
        let request = ReadRequest {
            partition: self.partition,
            offset: Offset(offset),
            leader_epoch: None,
            last_epoch: None,
            bytes_max: 1,
            from_follower: false,
            isolation: Isolation::ReadUncommitted,
        };
        match self.tier.context().replicas.read(&request, Residency::MayBlock) {
            Err(FetchError::Repairing { .. }) => true,
            Err(FetchError::Damaged { .. }) => false,
            other => panic!("{other:?}"),
        }
    }

    /// The error of reading the store's copy from `offset` on.
    fn read_error(&self, offset: i64) -> RemoteCopyError {
        let context = self.tier.context();
        let epoch = context.host.image().partition(self.partition).unwrap().leader_epoch;
        let copy = context.replicas.remote_copy(self.partition, epoch);
        copy.and_then(|copy| copy.read(Offset(offset)..copy.end())).unwrap_err()
    }
}

#[test]
fn tiered_batch_is_repaired_once_the_store_responds() {
    let mut node = Node::start(&[]);
    node.write_keys(0..20);
    node.upload(0);
    let before = node.batches();
    node.corrupt("2");
    assert!(node.is_retried(2));
    node.store.memory.fail(Some(ErrorKind::Unavailable));
    assert!(!node.repair() && node.is_retried(2));
    node.store.memory.fail(None);
    assert!(node.repair());
    assert_eq!(node.batches(), before);
}

#[test]
fn new_store_wakes_the_repair_task_and_counts_no_corruption() {
    let node = Node::start(&[]);
    let events = node.tier.context().replicas.damage_events();
    node.tier.supply_repairs(drop);
    assert_eq!((events.has_changed().unwrap(), *events.borrow()), (true, 0));
}

#[test]
fn batch_that_is_not_uploaded_stays_corrupt() {
    let mut node = Node::start(&[COMPACT]);
    node.write_keys(0..2);
    node.upload(0);
    node.alter(&[PAUSE_UPLOADS]);
    node.write_keys(2..4);
    node.run(2);
    node.corrupt("2");
    assert!(!node.is_retried(2));
    assert!(!node.repair() && node.batches().is_none());
}

#[test]
fn backup_and_later_local_batches_repair_a_compacted_log_without_reviving_a_key() {
    let mut node =
        Node::start(&[COMPACT, ("delete.retention.ms", "1"), ("min.cleanable.dirty.ratio", "0.01")]);
    node.write_keys(0..8);
    node.write("3", true);
    node.upload(0);
    node.alter(&[PAUSE_UPLOADS]);
    node.write("4", true);
    node.write_keys(8..24);
    let offsets = |node: &Node| Vec::from_iter(node.batches().unwrap().into_iter().map(|(offset, _)| offset));
    // Compaction removes both values, but only the tombstone that the backup has.
    let compacted = Vec::from_iter((0..26).filter(|offset| ![3, 4, 8].contains(offset)));
    node.run_until(|node| offsets(node) == compacted && node.log().compacted_to() > Offset(10));
    node.corrupt("1");
    assert!(node.repair());
    let repaired = offsets(&node);
    assert!(compacted.iter().all(|offset| repaired.contains(offset)), "{repaired:?}");
    assert!(repaired.contains(&8) || !repaired.contains(&3), "{repaired:?}");
    node.run_until(|node| offsets(node) == compacted);
}

#[test]
fn last_batch_of_a_backup_is_repaired_although_a_gap_follows_it() {
    let mut node = Node::start(&[COMPACT, ("min.cleanable.dirty.ratio", "0.01")]);
    node.write_keys(0..2);
    node.upload(0);
    node.alter(&[PAUSE_UPLOADS]);
    node.write("2", false);
    node.write_keys(2..20);
    node.run_until(|node| node.batches().unwrap().iter().all(|(offset, _)| *offset != 2));
    let before = node.batches();
    node.corrupt("1");
    assert_eq!(node.log().damaged_ranges()[0].to, Offset(3));
    assert!(node.repair());
    assert_eq!(node.batches(), before);
}

#[test]
fn backup_is_not_rewritten_without_a_batch_that_only_it_has() {
    let mut node = Node::start(&[COMPACT]);
    node.write_keys(0..2);
    node.upload(0);
    node.corrupt("0");
    // A backup of this size is due for a rewrite.
    Arc::make_mut(&mut node.world.cluster.lock().state.tiering).pointers[&node.partition].bytes = 1 << 30;
    node.run(60);
    assert_eq!(node.committed().1, [0, 1]);
    assert!(node.repair());
    node.run_until(|node| node.pointer().unwrap().bytes < 1 << 30);
    assert_eq!(node.committed().1, [0, 1]);
}

#[test]
fn missing_object_is_absent_only_if_the_store_has_its_marker() {
    let mut node = Node::start(&[]);
    node.write_keys(0..2);
    node.upload(0);
    node.corrupt("0");
    let delete = |is_deleted: &dyn Fn(&str) -> bool| {
        for name in node.store.memory.objects().keys().filter(|name| is_deleted(name)) {
            node.store.delete(name).now_or_never().unwrap().unwrap();
        }
    };
    delete(&|name| ObjectName::parse(name).is_some_and(|name| name.kind == Kind::Log));
    assert!(matches!(node.read_error(0), RemoteCopyError::Absent { end: Offset(2), .. }));
    assert!(!node.repair() && !node.is_retried(0));
    delete(&|name| name.contains("marker"));
    assert!(matches!(node.read_error(0), RemoteCopyError::Unreadable(_)));
}

#[test]
fn deleted_unrepairable_batch_does_not_make_readers_skip_a_later_one() {
    let mut node = Node::start(&[]);
    node.write_keys(0..2);
    node.upload(0);
    let lost = node.store.memory.objects().into_keys().filter(|name| name.contains(".log"));
    node.write_keys(2..5);
    node.upload(0);
    lost.for_each(|name| node.store.delete(&name).now_or_never().unwrap().unwrap());
    node.corrupt("0");
    node.corrupt("3");
    assert!(!node.repair() && !node.is_retried(0));
    let leader_epoch = node.tier.context().host.image().partition(node.partition).unwrap().leader_epoch;
    let starts = vec![TierStart { partition: node.partition, leader_epoch, start: Offset(2) }];
    node.apply(Command::RaiseTierStarts { broker: BrokerId(1), starts });
    node.run_until(|node| node.local_start() == 2);
    assert!(node.is_retried(3));
    assert!(node.repair());
}

#[test]
fn backup_of_other_records_is_no_source() {
    let mut node = Node::start(&[COMPACT]);
    node.write_keys(0..2);
    node.upload(0);
    node.corrupt("0");
    {
        let state = &mut node.world.cluster.lock().state;
        Arc::make_mut(&mut state.tiering).pointers[&node.partition].last_epoch = Some(LeaderEpoch(99));
        let record = Arc::make_mut(&mut Arc::make_mut(&mut state.topics[&topic_id(1)]).partitions[0]);
        record.loss_events.push(LossEvent {
            leader_epoch: record.leader_epoch,
            index: state.index,
            replica: BrokerId(1),
            cause: LossCause::Accepted,
            log_end: None,
        });
    }
    assert!(!node.repair());
}

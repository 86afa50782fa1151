//! Leaders whose logs are behind their backups.

use super::{
    COMPACT,
    fixture::{Node, ready},
};
use crate::Host;
use cairn_base::ids::Offset;
use cairn_metadata::{
    Command, LossCause, LossEvent, Reason, explain,
    testing::{map, topic_id},
};
use cairn_objects::{ErrorKind, Store};
use cairn_record::{Batch, BatchBuilder, BatchOptions, Marker};
use cairn_storage::{Log, Residency, Urgency};
use std::sync::Arc;

const BACKED_UP: &[(&str, &str)] = &[
    ("remote.storage.enable", "false"),
    ("remote.log.delete.on.disable", "true"),
    ("remote.backup.enable", "true"),
];

impl Node {
    fn backed_up(settings: &[(&str, &str)]) -> Self {
        let mut node = Self::start(&[]);
        node.alter(&[BACKED_UP, settings].concat());
        node.run(30);
        node
    }

    fn own_log(&self) -> Log {
        self.tier.context().replicas.log(self.partition).unwrap()
    }

    /// Passes the log to `change` while it has no leader, and elects it with a loss event.
    fn elect_after(&mut self, change: impl FnOnce(&Log)) {
        self.world.cluster.lock().fence(1);
        self.run(1);
        change(&self.own_log());
        self.restart(|_| {});
        let state = &mut self.world.cluster.lock().state;
        let record = Arc::make_mut(&mut Arc::make_mut(&mut state.topics[&topic_id(1)]).partitions[0]);
        record.loss_events.push(LossEvent {
            leader_epoch: record.leader_epoch,
            index: state.index,
            replica: record.leader.unwrap(),
            cause: LossCause::Accepted,
            log_end: None,
        });
    }

    fn lose_from(&mut self, offset: i64) {
        self.elect_after(|log| log.truncate(Offset(offset)).unwrap());
    }

    fn local_batches(&self) -> Vec<Batch> {
        let log = self.own_log();
        let mut batches = Vec::new();
        let mut offset = log.start();
        while offset < log.end() {
            let mut run = log.read(offset, log.end(), 1 << 20, Residency::MayBlock).unwrap();
            batches.extend(std::iter::from_fn(|| Batch::split_first(&mut run.bytes).unwrap()));
            offset = run.next_offset;
        }
        batches
    }

    fn local_offsets(&self) -> Vec<i64> {
        let batches = self.local_batches().into_iter().filter(|batch| batch.header().record_count > 0);
        batches.map(|batch| batch.header().base_offset).collect()
    }

    fn reasons(&self) -> Vec<Reason> {
        explain(&self.world.image(), self.partition)
    }

    fn serves(&self) -> bool {
        self.tier.context().replicas.describe(self.partition).is_some_and(|status| status.leading)
    }

    fn abandon(&self) {
        let record = self.world.image().partition(self.partition).unwrap().clone();
        self.apply(Command::ElectUnclean {
            partition: self.partition,
            partition_epoch: record.partition_epoch,
            replica: record.leader.unwrap(),
            accept_data_loss: true,
        });
    }

    fn has_no_report(&self) -> bool {
        self.world.image().tiering.logs.is_empty()
    }
}

/// Appends a batch at the log end, in the epoch of the last record.
fn append(log: &Log, batch: &Batch) {
    let epoch = log.trim_epochs().unwrap();
    let stamped = Batch::parse(batch.stamp(log.end().get(), epoch.get(), None).to_bytes()).unwrap();
    log.append_all_as_follower(&[stamped], Urgency::Backlog).unwrap();
}

#[test]
fn short_or_diverged_log_gets_the_same_batches_back() {
    let mut node = Node::backed_up(&[]);
    node.upload(5);
    node.restart(|_| {});
    node.run_until(Node::serves);
    node.upload(5);
    let batches = node.local_batches();
    let backup = node.pointer();
    for (kept, stale) in [(0, 0), (7, 0), (5, 2), (5, 8)] {
        node.elect_after(|log| {
            log.truncate(Offset(kept)).unwrap();
            (0..stale).for_each(|_| append(log, &batches[0]));
        });
        node.run_until(Node::serves);
        node.run(10);
        assert!(
            node.local_batches().iter().map(Batch::bytes).eq(batches.iter().map(Batch::bytes)),
            "{kept} {stale}"
        );
        assert!(node.pointer() == backup && node.has_no_report());
    }
    node.upload(1);
    assert_eq!(node.committed().1, Vec::from_iter(0..11));
}

#[test]
fn download_resumes_after_a_failure_at_any_request_and_a_restart() {
    let mut node = Node::backed_up(&[]);
    node.upload(12);
    let mut was_partial = false;
    for requests in (0..45).step_by(3) {
        node.lose_from(0);
        *node.store.requests_until_unmount.lock() = Some(requests);
        node.run(4);
        let end = node.own_log().end().get();
        assert!(end == 12 || node.reasons() == [Reason::WaitingForStore]);
        was_partial |= (1..12).contains(&end);
        *node.store.requests_until_unmount.lock() = None;
        node.restart(|_| {});
        node.run_until(|node| node.serves() && node.has_no_report());
        assert_eq!(node.local_offsets(), Vec::from_iter(0..12));
    }
    assert!(was_partial);
}

#[test]
fn compacted_log_keeps_no_value_that_its_backup_has_dropped() {
    let mut node = Node::backed_up(&[COMPACT, ("min.compaction.lag.ms", "30000")]);
    node.upload(40);
    let old = node.local_batches();
    node.run_until(|node| node.committed().1.len() < 20);
    node.alter(&[("min.compaction.lag.ms", "3000000")]);
    node.elect_after(|log| {
        log.truncate(Offset::ZERO).unwrap();
        log.append_all_as_follower(&old[..3], Urgency::Backlog).unwrap();
    });
    node.run_until(Node::serves);
    assert_eq!(node.local_offsets(), node.committed().1);
    assert_eq!(
        node.own_log().cleaning().dropped_below,
        Offset(40),
        "followers must not keep such values either"
    );
}

#[test]
fn transaction_whose_marker_was_not_uploaded_keeps_its_outcome() {
    let begin = |producer| {
        let mut builder = BatchBuilder::new(BatchOptions { transactional: true, ..BatchOptions::default() });
        builder.set_producer(producer, 0, 0);
        builder.append(1_700_000_000_000, None, Some(b"value"), &[]).unwrap();
        Batch::parse(builder.finish().unwrap()).unwrap()
    };
    let [decided, open] = [1, 2].map(|number| (1 << 48) + number);
    for (commits, kept) in [(true, 0), (false, 0), (true, 2)] {
        let mut node = Node::backed_up(&[]);
        node.upload(1);
        let marker =
            Marker { commits, coordinator_epoch: 0, number: 1 }.to_batch(decided, 0, 1_700_000_000_000);
        node.elect_after(|log| {
            [begin(decided), begin(open), marker].iter().for_each(|batch| append(log, batch))
        });
        node.run_until(|node| node.range().end == 2);
        node.lose_from(kept);
        node.run_until(Node::serves);
        let outcomes =
            node.local_batches().into_iter().map(|batch| batch.marker().map(|marker| marker.commits));
        assert_eq!(outcomes.collect::<Vec<_>>(), [None, None, Some(commits)]);
    }
}

#[test]
fn leader_skips_a_lost_object_only_with_consent() {
    let mut node = Node::backed_up(&[COMPACT, ("min.compaction.lag.ms", "3000000")]);
    node.upload(12);
    let second = node.committed().0.into_iter().filter(|name| name.contains(".log")).nth(1).unwrap();
    node.lose_from(2);
    ready(node.store.delete(&second));
    node.run(60);
    assert_eq!((node.reasons(), node.local_offsets()), (vec![Reason::WaitingForStore], vec![0, 1]));
    assert!(node.tier.status().resets[0].error.as_ref().unwrap().contains(&second));
    // One failed request must not cost the intact objects.
    *node.store.fails_once.lock() = Some(".index");
    node.abandon();
    node.run_until(Node::has_no_report);
    assert_eq!(node.committed().1, [0, 1, 2, 3, 8, 9, 10, 11]);
}

#[test]
fn leader_continues_without_the_store_only_with_consent_and_reuses_no_offset() {
    let tiered = Node::start(&[]);
    for (mut node, stored) in [(Node::backed_up(&[]), vec![0, 4]), (tiered, vec![0, 1, 2, 3, 4])] {
        node.upload(4);
        node.store.memory.fail(Some(ErrorKind::Unavailable));
        node.lose_from(1);
        node.run(60);
        assert!(!node.serves());
        node.abandon();
        node.run_until(Node::serves);
        node.store.memory.fail(None);
        node.upload(1);
        node.run_until(Node::has_no_report);
        assert_eq!(node.committed().1, stored);
    }
}

#[test]
fn setting_cannot_delete_a_backup_that_the_leader_waits_for() {
    let mut node = Node::backed_up(&[]);
    node.upload(4);
    node.store.memory.fail(Some(ErrorKind::Unavailable));
    node.lose_from(1);
    node.run_until(|node| node.reasons() == [Reason::WaitingForStore]);
    let off = ("remote.backup.enable", "false");
    for setting in [off, ("remote.storage.enable", "true")] {
        let result = node.world.cluster.lock().apply(Command::AlterTopic {
            topic: topic_id(1),
            set: map(&[setting]),
            assignment: Vec::new(),
            partitions: None,
            reset: Vec::new(),
        });
        assert!(result.unwrap_err().to_string().contains("cairn tier abandon"));
    }
    node.abandon();
    node.run_until(Node::serves);
    node.run(10);
    node.alter(&[off]);
}

#[test]
fn backup_and_later_records_both_stay_until_an_operator_decides() {
    let mut node = Node::backed_up(&[]);
    node.upload(4);
    let backup = node.pointer();
    // Below level 5, a leader that had lost records accepted new ones. One that knows of no backup does the same.
    node.store.memory.fail(Some(cairn_objects::ErrorKind::Unavailable));
    let tiering = Arc::clone(&node.world.image().tiering);
    Arc::make_mut(&mut node.world.cluster.lock().state.tiering).pointers.remove(&node.partition);
    node.lose_from(1);
    node.run_until(Node::serves);
    node.produce(2);
    node.run(2);
    node.world.cluster.lock().state.tiering = tiering;
    node.store.memory.fail(None);
    node.restart(|_| {});
    node.run(20);
    node.world.clock.advance(super::SECOND * 2 * 86_400);
    node.run(20);
    assert_eq!((node.pointer(), node.local_offsets()), (backup, vec![0, 1, 2]));
    assert!(node.reasons() == [Reason::BackupDiverged] && node.tier.has_diverged_backup(node.partition));
    node.abandon();
    node.run_until(Node::has_no_report);
    assert_eq!(node.committed().1, [0, 1, 2]);
}

#[test]
fn downloaded_records_keep_their_age() {
    let mut node = Node::backed_up(&[]);
    node.upload(5);
    let arrival_ms = |node: &Node| {
        let run = node.own_log().read(Offset(4), Offset(5), 1, Residency::MayBlock).unwrap();
        run.arrival.unwrap().last_ms
    };
    let before_ms = arrival_ms(&node);
    node.run(100);
    node.lose_from(0);
    node.run_until(Node::serves);
    node.run(10);
    assert_eq!(arrival_ms(&node), before_ms);
}

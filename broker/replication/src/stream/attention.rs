//! The queue of partitions that need attention, each with its reasons. Every reason has one consumer.
//!
//! Invariants:
//! * Each reason has its own list and lock, so a consumer neither visits the entries of another reason nor delays their
//!   producers. No other lock is taken while one of these is held.
//! * An entry is a log id. It keeps no partition alive, and is dropped if the log has no partition when it is taken.
//! * A consumer gets each partition once, in the order of the log ids, whichever thread queued it first.
//! * A list keeps its capacity, so that queuing allocates nothing under a steady load.

use super::handles::PartitionHandle;
use cairn_base::ids::LogId;
use parking_lot::{Mutex, MutexGuard};
use std::sync::atomic::{AtomicU8, Ordering};
use tokio::sync::watch;

/// Why a partition needs attention.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reason {
    /// A follower may lag, join the ISR or lack an offset update. The tick checks that.
    Tick,
    /// Requests wait for a leadership proof. The tick expires them, or requests the proof from the quorum.
    Proofs,
    /// The high watermark advanced. Maintenance passes it to the log.
    HighWatermark,
    /// The leader has timed its followers. The load report collects their delays.
    Delays,
    /// The leader has an ISR change or a resignation to propose.
    IsrChange,
    /// Corruption was found or repaired, or the log's directory failed. The reconciler reports the replica's fitness.
    Fitness,
    /// The log cannot continue its leader's. The reconciler recreates it.
    Diverged,
    /// The leader lacks committed records that this follower has. The reconciler reports that.
    Disputed,
}

impl Reason {
    const COUNT: usize = Self::Disputed as usize + 1;

    fn bit(self) -> u8 {
        1 << self as u8
    }
}

/// The reasons for which a partition is queued already, so that queuing it again takes no lock.
#[derive(Default)]
pub(crate) struct QueuedReasons(AtomicU8);

impl QueuedReasons {
    /// Returns whether the reason is new.
    fn insert(&self, reason: Reason) -> bool {
        let bit = reason.bit();
        self.0.load(Ordering::Relaxed) & bit == 0 && self.0.fetch_or(bit, Ordering::AcqRel) & bit == 0
    }

    fn remove(&self, reason: Reason) {
        self.0.fetch_and(!reason.bit(), Ordering::AcqRel);
    }
}

/// One broker's queue.
#[derive(Default)]
pub(crate) struct AttentionQueue {
    lists: [Mutex<Vec<LogId>>; Reason::COUNT],
    /// A counter that wakes the task that proposes ISR changes.
    pub(crate) isr_events: watch::Sender<u64>,
    /// A counter that wakes the reconciler without a new image.
    pub(crate) report_events: watch::Sender<u64>,
}

impl AttentionQueue {
    /// Queues a partition and wakes the consumer. Costs one atomic load if it is queued for this reason already. The
    /// caller holds the partition's state lock, so that the consumer sees the change in either case.
    pub(crate) fn push(&self, partition: &impl PartitionHandle, reason: Reason) {
        if partition.queued_reasons().insert(reason) {
            self.push_log(partition.log_id(), reason);
        }
    }

    /// Queues a log, whose partition may not exist yet, and wakes the consumer. Needs no partition lock.
    pub(crate) fn push_log(&self, log: LogId, reason: Reason) {
        self.list(reason).push(log);
        self.wake(reason);
    }

    /// Keeps a taken partition for the consumer's next round. Does not wake the consumer, which would then spin.
    pub(crate) fn put_back(&self, partition: &impl PartitionHandle, reason: Reason) {
        if partition.queued_reasons().insert(reason) {
            self.list(reason).push(partition.log_id());
        }
    }

    /// Removes the entries for `reason`, and returns the partitions that `find` has for them. A later change queues them again.
    pub(crate) fn take<P: PartitionHandle>(
        &self,
        reason: Reason,
        find: impl Fn(LogId) -> Option<P>,
    ) -> Vec<P> {
        let mut list = self.list(reason);
        let mut logs = list.clone();
        list.clear();
        drop(list);
        logs.sort_unstable();
        logs.dedup();
        let partitions: Vec<P> = logs.into_iter().filter_map(find).collect();
        for partition in &partitions {
            partition.queued_reasons().remove(reason);
        }
        partitions
    }

    pub(crate) fn has_any(&self, reason: Reason) -> bool {
        !self.list(reason).is_empty()
    }

    /// Wakes the consumer of `reason`, unless it runs periodically.
    pub(crate) fn wake(&self, reason: Reason) {
        let events = match reason {
            Reason::Tick | Reason::Proofs | Reason::HighWatermark | Reason::Delays => return,
            Reason::IsrChange => &self.isr_events,
            Reason::Fitness | Reason::Diverged | Reason::Disputed => &self.report_events,
        };
        events.send_modify(|count| *count += 1);
    }

    #[expect(clippy::indexing_slicing, reason = "there is a list for each reason")]
    fn list(&self, reason: Reason) -> MutexGuard<'_, Vec<LogId>> {
        self.lists[reason as usize].lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_base::ids::TopicPartition;

    struct Replica {
        log: LogId,
        reasons: QueuedReasons,
    }

    impl PartitionHandle for &Replica {
        fn id(&self) -> TopicPartition {
            unreachable!("the queue uses only log ids")
        }

        fn log_id(&self) -> LogId {
            self.log
        }

        fn queued_reasons(&self) -> &QueuedReasons {
            &self.reasons
        }
    }

    fn replicas() -> [Replica; 3] {
        [0, 1, 2].map(|log| Replica { log: LogId(log), reasons: QueuedReasons::default() })
    }

    fn take(queue: &AttentionQueue, replicas: &[Replica], reason: Reason) -> Vec<u64> {
        let taken = queue.take(reason, |log| replicas.iter().find(|replica| replica.log == log));
        taken.iter().map(|replica| replica.log.0).collect()
    }

    #[test]
    fn take_returns_each_existing_partition_once_in_log_order() {
        let queue = AttentionQueue::default();
        for log in [2, 7, 0, 2] {
            queue.push_log(LogId(log), Reason::Diverged);
        }
        assert_eq!(take(&queue, &replicas(), Reason::Diverged), [0, 2]);
        assert!(!queue.has_any(Reason::Diverged));
    }

    #[test]
    fn taken_partition_keeps_its_other_reasons_and_can_be_queued_again() {
        let queue = AttentionQueue::default();
        let replicas = replicas();
        let replica = &replicas[1];
        queue.push(&replica, Reason::Tick);
        queue.push(&replica, Reason::HighWatermark);
        assert_eq!(take(&queue, &replicas, Reason::Tick), [1]);
        assert!(!queue.has_any(Reason::Tick));
        assert_eq!(take(&queue, &replicas, Reason::HighWatermark), [1]);
        queue.push(&replica, Reason::Tick);
        assert_eq!(take(&queue, &replicas, Reason::Tick), [1]);
    }

    #[test]
    fn only_a_new_entry_wakes_its_consumer() {
        let queue = AttentionQueue::default();
        let replicas = replicas();
        let replica = &replicas[0];
        let wakes = || [*queue.isr_events.borrow(), *queue.report_events.borrow()];
        queue.push(&replica, Reason::Tick);
        assert_eq!(wakes(), [0, 0]);
        queue.push(&replica, Reason::IsrChange);
        queue.push(&replica, Reason::IsrChange);
        assert_eq!(wakes(), [1, 0]);
        assert_eq!(take(&queue, &replicas, Reason::IsrChange), [0]);
        queue.put_back(&replica, Reason::IsrChange);
        assert!(queue.has_any(Reason::IsrChange));
        queue.push_log(replica.log, Reason::Fitness);
        assert_eq!(wakes(), [1, 1]);
    }
}

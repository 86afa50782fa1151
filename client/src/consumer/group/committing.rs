//! Manual and automatic commits of a group consumer's positions.
//!
//! A commit covers only the partitions that moved since the last successful one. An automatic commit stops before each
//! partition's first unfinished record.

use super::{
    GroupConsumer, GroupPartition,
    commit_task::{Commit, Offsets},
    membership::{AssignmentId, PartitionKey},
};
use crate::{
    ConsumeError, ConsumedRecord, GroupError, clock,
    consumer::{
        position::Position,
        unfinished::{Doubt, Tracker, Unfinished},
    },
};
use bytes::Bytes;
use parking_lot::Mutex;
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

/// How long `close` waits for the coordinator to acknowledge that the member left.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// What a group consumer has yet to commit, apart from the partitions that moved.
#[derive(Debug, Default)]
pub(super) struct Commits {
    /// Empty if commits are manual.
    pub(super) unfinished: Tracker,
    /// The partitions of the latest commit, and whether it has succeeded. Until it has, the next commit covers them too.
    latest: Mutex<Option<(Vec<usize>, Arc<AtomicBool>)>>,
    /// Held while a manual commit chooses its offsets and queues them, because several threads may share the consumer.
    order: Mutex<()>,
    /// The automatic commit in flight.
    automatic: Option<Commit>,
    /// No overdue record is reported before this time.
    quiet_until: Option<Instant>,
    /// A processor holds the records, and drops each when its handler has succeeded. None is overdue: a record may wait long
    /// for its turn, so the processor limits each call of its handler instead.
    pub(super) has_processor: bool,
}

impl GroupConsumer {
    /// Makes automatic commits wait for the record that the inner consumer has just returned.
    pub(super) fn track(&self, record: &mut ConsumedRecord, now: Instant) {
        if self.shared.options.auto_commit.is_some()
            && let Some(run) = &self.consumer.current
        {
            record.token = self.commits.unfinished.track(Unfinished {
                index: run.index,
                offset: record.offset,
                position: run.previous_position,
                returned_at: now,
            });
            if !self.commits.has_processor {
                record.value = record.value.take().map(|value| record.token.attach_to(value));
            }
        }
    }

    /// Finishes the dropped records, and starts an automatic commit if one is due. Fails with a record that blocks commits.
    pub(super) fn commit_if_due(&mut self, now: Instant) -> Result<(), ConsumeError> {
        if self.shared.options.auto_commit.is_none() {
            return Ok(());
        }
        if let Some((record, doubt)) = self.commits.unfinished.on_poll() {
            let (topic, partition) = self.name_of(record);
            let offset = record.offset;
            return Err(match doubt {
                Doubt::Panicked => ConsumeError::RecordPanicked { topic, partition, offset },
                Doubt::DroppedElsewhere => ConsumeError::RecordDroppedElsewhere { topic, partition, offset },
            });
        }
        if let Some(outcome) = self.commits.automatic.as_mut().and_then(Commit::outcome) {
            self.commits.automatic = None;
            if let Err(error) = outcome {
                let group = &self.shared.coordinator.name;
                tracing::warn!(group, "automatic commit failed: {error}");
            }
        }
        // Do not start a commit while one is in flight. The next one covers the additional records.
        if !self.shared.commit_is_due.load(Ordering::Relaxed) || self.commits.automatic.is_some() {
            return Ok(());
        }
        self.shared.commit_is_due.store(false, Ordering::Relaxed);
        let (offsets, succeeded) = self.take_moved();
        if !offsets.is_empty() {
            self.commits.automatic = Some(Commit::observed(&self.commit_queue, offsets, succeeded));
        }
        self.check_overdue(now)
    }

    /// Fails, at most once per `processing_timeout`, if the application has kept a record for that long.
    fn check_overdue(&mut self, now: Instant) -> Result<(), ConsumeError> {
        let timeout = self.shared.options.processing_timeout;
        if !self.commits.has_processor
            && self.commits.quiet_until.is_none_or(|until| now >= until)
            && let Some(record) = self.commits.unfinished.overdue(now, timeout)
        {
            self.commits.quiet_until = Some(clock::after(timeout));
            let (topic, partition) = self.name_of(record);
            return Err(ConsumeError::RecordUnfinished { topic, partition, offset: record.offset, timeout });
        }
        Ok(())
    }

    fn name_of(&self, record: Unfinished) -> (String, u32) {
        let name = |name: GroupPartition| (name.topic.to_string(), name.partition);
        self.partition_at(record.index).map(name).unwrap_or_default()
    }

    fn partition_at(&self, index: usize) -> Option<GroupPartition> {
        let state = self.consumer.shared.state.lock();
        let entry = state.partitions.get(index).filter(|entry| !entry.removed)?;
        Some(GroupPartition { topic: Arc::clone(&entry.topic), partition: entry.partition })
    }

    fn find_installed(&self, partition: &GroupPartition) -> Option<(&PartitionKey, &AssignmentId)> {
        let first = PartitionKey { partition: partition.clone(), topic_id: Bytes::new() };
        self.installed.range(first..).next().filter(|(key, _)| key.partition == *partition)
    }

    /// Counts the partitions of the latest commit as moved, unless that commit has succeeded.
    fn restore_unconfirmed(&self) {
        if let Some((indexes, succeeded)) = self.commits.latest.lock().take()
            && !succeeded.load(Ordering::Acquire)
        {
            let mut moved = self.consumer.moved.lock();
            indexes.into_iter().for_each(|index| moved.insert(index));
        }
    }

    /// Returns the position before a partition's first unfinished record, and whether there is such a record.
    fn finished_position(&self, index: usize) -> Option<(Position, bool)> {
        let progress = self.consumer.positions.get(index)?;
        let position = progress.position()?;
        Some(match self.commits.unfinished.limit(index) {
            Some(limit) => (progress.at(limit.min(position.offset)), true),
            None => (position, false),
        })
    }

    /// Returns the finished positions of the partitions that moved, and a flag to set once they are committed.
    fn take_moved(&self) -> (Offsets, Arc<AtomicBool>) {
        self.restore_unconfirmed();
        let moved = self.consumer.moved.lock().take();
        let mut offsets = Offsets::new();
        for index in moved.iter().copied() {
            if let Some(partition) = self.partition_at(index)
                && let Some((key, assignment)) = self.find_installed(&partition)
                && let Some((position, has_unfinished)) = self.finished_position(index)
            {
                offsets.insert(key.clone(), (*assignment, position));
                if has_unfinished {
                    self.consumer.moved.lock().insert(index);
                }
            }
        }
        let succeeded = Arc::new(AtomicBool::new(false));
        *self.commits.latest.lock() = Some((moved.into_iter().collect(), Arc::clone(&succeeded)));
        (offsets, succeeded)
    }

    /// Stops tracking a partition that is about to be removed. Returns its finished position if that may be uncommitted.
    pub(super) fn take_final_position(&self, key: &PartitionKey) -> Option<Position> {
        let index = self.consumer.find(&key.partition.topic, key.partition.partition)?;
        self.restore_unconfirmed();
        let has_moved = self.consumer.moved.lock().remove(index);
        let finished = self.finished_position(index).filter(|_| has_moved);
        self.commits.unfinished.forget(index, |_| true);
        finished.map(|(position, _)| position)
    }

    /// Commits the positions after all records returned so far. This declares those records finished, even if the
    /// application still holds them.
    ///
    /// The commit starts immediately and continues even if the result is not awaited. The offsets are durable once it
    /// resolves successfully. Partitions that have not moved since the last successful commit are left out.
    ///
    /// If the member was removed from the group in the meantime, the commit fails with [`GroupError::NotAssigned`].
    /// This applies even if it has regained its partitions, because other members may have read further. The next event
    /// reports the loss. After any other error, some offsets may have been committed, and the commit can be retried.
    ///
    /// With manual commits, it fails with [`GroupError::RewindRequired`] if a transaction has ended without a commit while
    /// the consumer had uncommitted records. This counts the producers that were given this consumer, and all others of
    /// its [`Client`](crate::Client). Give unrelated transactions a client of their own.
    pub fn commit(&self) -> Commit {
        if !self.shared.reads.lock().aborts.admit_plain_commit(&self.shared.core().aborts) {
            return Commit::failed(GroupError::RewindRequired);
        }
        let _order = self.commits.order.lock();
        self.commits.unfinished.forget_all();
        let is_removed =
            |assignment: &AssignmentId| !self.shared.state.lock().membership.is_current(*assignment);
        if self.installed.values().next().is_some_and(is_removed) {
            // Cover every partition, so that the commit fails even if none has moved.
            let mut moved = self.consumer.moved.lock();
            (0..self.consumer.positions.len()).for_each(|index| moved.insert(index));
        }
        let (offsets, succeeded) = self.take_moved();
        Commit::observed(&self.commit_queue, offsets, succeeded)
    }

    /// Commits the given offsets. Each entry is a topic, an assigned partition and the next offset to read. This declares
    /// the records before those offsets finished.
    ///
    /// # Errors
    /// Fails without committing anything if one of the partitions is not assigned.
    pub fn commit_offsets<'a>(
        &self,
        offsets: impl IntoIterator<Item = (&'a str, u32, i64)>,
    ) -> Result<Commit, GroupError> {
        let mut given = Offsets::new();
        let mut indexes = Vec::new();
        for (topic, partition, offset) in offsets {
            let name = GroupPartition { topic: topic.into(), partition };
            let Some(((key, assignment), index)) =
                self.find_installed(&name).zip(self.consumer.find(topic, partition))
            else {
                return Err(GroupError::NotAssigned { partitions: vec![name.to_string()] });
            };
            let unknown = Position { offset, last_epoch: -1 };
            let position = self.consumer.positions.get(index).map_or(unknown, |progress| progress.at(offset));
            given.insert(key.clone(), (*assignment, position));
            indexes.push((index, offset));
        }
        let _order = self.commits.order.lock();
        for (index, committed) in indexes {
            self.commits.unfinished.forget(index, |offset| offset < committed);
            // The committed offset may now differ from the position, so the next `commit` must cover the partition.
            self.consumer.moved.lock().insert(index);
        }
        Ok(Commit::new(&self.commit_queue, given))
    }

    /// Leaves the group cleanly.
    ///
    /// Commits the [finished](Self#when-a-record-is-finished) records (unless commits are manual), waits for commits in
    /// flight, and leaves the group so that the other members take over immediately. A static member keeps its assignment
    /// until the session timeout.
    ///
    /// The record returned last is not finished, because its handler may have failed or been cancelled. If you know that
    /// it succeeded, call [`commit`](Self::commit) first. Otherwise the next owner receives it again.
    ///
    /// # Errors
    /// Fails if the commit fails. The membership ends regardless.
    pub async fn close(self) -> Result<(), GroupError> {
        let offsets = match self.shared.options.auto_commit {
            Some(_) if !self.failed => self.take_moved().0,
            _ => Offsets::new(),
        };
        let has_offsets = !offsets.is_empty();
        // Queue the commit even if it is empty: commits complete in order, so this waits for the application's own.
        let outcome = Commit::new(&self.commit_queue, offsets).await;
        let committed = if has_offsets { outcome } else { Ok(()) };
        let shared = Arc::clone(&self.shared);
        // Keep the connections open until the coordinator has received the leave request.
        let _client = Arc::clone(&self.consumer._client);
        let leaves = shared.options.instance_id.is_none() && !self.failed;
        drop(self);
        if leaves {
            // If the coordinator is unreachable or too slow, the session expires instead.
            let _ = tokio::time::timeout(LEAVE_TIMEOUT, shared.left.notified()).await;
        }
        committed
    }
}

//! Seek, pause and resume, and assignment changes from a group.

use super::{AssignedPartition, Event, KEPT_BUFFERS_MAX, State};
use crate::{
    RecordRun,
    consumer::{
        position::{EpochHistory, LogEnd, Position},
        truncation::Truncation,
    },
    routing::TopicRoute,
};
use std::time::Instant;

impl State {
    /// Adds a partition and returns its index.
    pub(in crate::consumer) fn install(&mut self, assigned: AssignedPartition) -> usize {
        let index = self.free_indexes.pop().unwrap_or(self.partitions.len());
        match self.partitions.get_mut(index) {
            Some(slot) => *slot = assigned,
            None => self.partitions.push(assigned),
        }
        self.mark_stale(index);
        index
    }

    /// Removes a partition and drops its buffered events.
    pub(in crate::consumer) fn remove(&mut self, index: usize) {
        self.buffer.discard(index, true);
        self.buffer.resume(index);
        self.mark_stale(index);
        if let Some(entry) = self.partitions.get_mut(index).filter(|entry| !entry.removed) {
            self.free_indexes.push(index);
            entry.removed = true;
            entry.stopped = true;
            entry.diverged = false;
            entry.subscription = 0;
            entry.retry_at = None;
            entry.route.leader = None;
            entry.source = None;
        }
    }

    /// Drops a partition's buffered events and continues at `position`.
    pub(in crate::consumer) fn seek(&mut self, index: usize, position: Position) {
        self.buffer.discard(index, true);
        if let Some(entry) = self.partitions.get_mut(index) {
            entry.fetch_offset = position.offset;
            entry.epochs = EpochHistory::from_position(position);
            entry.stopped = false;
            entry.diverged = false;
            entry.retry_at = None;
            entry.subscription = 0;
        }
        self.mark_stale(index);
    }

    /// Like [`seek`](Self::seek), but subscribes only after a backoff.
    pub(in crate::consumer) fn retry_later(&mut self, index: usize, position: Position, now: Instant) {
        self.seek(index, position);
        if let Some(entry) = self.partitions.get_mut(index) {
            entry.retry_at = Some(now + entry.backoff.next_jittered(rand::random()));
            self.retrying.insert(index);
        }
    }

    /// Switches to the recreated topic if the topic id has changed, and returns whether it has. The partition stays
    /// stopped until the next seek.
    pub(in crate::consumer) fn adopt(&mut self, index: usize, topic: &TopicRoute) -> bool {
        let Some(entry) = self.partitions.get_mut(index).filter(|entry| entry.topic_id != topic.topic_id)
        else {
            return false;
        };
        *entry = AssignedPartition::new(topic, entry.partition, Position::UNSET.offset, LogEnd::UNKNOWN);
        true
    }

    /// Pauses a partition at the application's `position`. Keeps its buffered records, which continue after `rest`.
    pub(in crate::consumer) fn pause(
        &mut self,
        index: usize,
        position: Position,
        mut rest: Option<RecordRun>,
    ) {
        let Some(entry) = self.partitions.get_mut(index) else { return };
        // The records lead to an error or to another offset, so start again at the position.
        if entry.stopped || entry.diverged || self.buffer.has_reset(index) {
            self.buffer.discard(index, false);
            rest = None;
            if entry.fetch_offset != position.offset {
                entry.fetch_offset = position.offset;
                entry.epochs = EpochHistory::from_position(position);
            }
            entry.diverged = false;
            entry.subscription = 0;
        }
        entry.retry_at = None;
        self.buffer.pause(index, rest);
        self.mark_stale(index);
        self.evict_excess();
    }

    /// Resumes a paused partition.
    pub(in crate::consumer) fn resume(&mut self, index: usize) {
        self.buffer.resume(index);
        self.mark_stale(index);
    }

    /// Drops kept records until they fit their limit. Returns whether it dropped any.
    pub(super) fn evict_excess(&mut self) -> bool {
        let mut has_evicted = false;
        while let Some((index, offset)) =
            self.buffer.evict(self.buffer_bytes.saturating_mul(KEPT_BUFFERS_MAX))
        {
            if let Some(entry) = self.partitions.get_mut(index) {
                entry.fetch_offset = offset;
                entry.epochs = entry.epochs.before(offset);
                entry.subscription = 0;
            }
            self.mark_stale(index);
            has_evicted = true;
        }
        has_evicted
    }

    /// Stops a partition after a malformed record was found in one of its runs.
    pub(in crate::consumer) fn stop(&mut self, index: usize) {
        self.buffer.discard(index, false);
        if let Some(entry) = self.partitions.get_mut(index) {
            entry.stopped = true;
            entry.diverged = false;
            entry.subscription = 0;
            entry.retry_at = None;
        }
        self.mark_stale(index);
    }

    /// Applies the result of a divergence lookup. Schedules a retry if the lookup failed.
    pub(in crate::consumer) fn resolve_divergence(
        &mut self,
        truncation: &Truncation,
        found: Option<(i64, EpochHistory)>,
        now: Instant,
    ) {
        let Some(entry) = self.partitions.get_mut(truncation.index).filter(|entry| entry.diverged) else {
            return;
        };
        entry.diverged = false;
        let is_unchanged = (entry.fetch_offset, &entry.epochs) == (truncation.offset, &truncation.epochs);
        match found {
            Some((offset, epochs)) if is_unchanged => {
                entry.fetch_offset = offset;
                entry.epochs = epochs;
                self.push(truncation.index, Event::Reset(offset));
            }
            Some(_) => {}
            None => {
                entry.retry_at = Some(now + entry.backoff.next_jittered(rand::random()));
                self.retrying.insert(truncation.index);
            }
        }
        self.mark_stale(truncation.index);
    }

    pub(super) fn mark_stale(&mut self, index: usize) {
        for (broker, stream) in &mut self.streams {
            let serves = self.partitions.get(index).is_some_and(|entry| entry.source == Some(*broker));
            if serves || stream.by_partition.contains_key(&index) {
                stream.stale.insert(index);
            }
        }
    }
}

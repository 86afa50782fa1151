//! Seek, pause and resume, and assignment changes from a group. Each drops the batches buffered for the old position.

use super::{AssignedPartition, Event, State};
use crate::{
    consumer::{
        position::{EpochHistory, LogEnd, Position},
        truncation::Truncation,
    },
    routing::TopicRoute,
};
use cairn_proto::record::Batch;
use std::time::Instant;

impl State {
    /// Adds a partition and returns its index.
    pub(in crate::consumer) fn install(&mut self, assigned: AssignedPartition) -> usize {
        let index = match self.partitions.iter_mut().enumerate().find(|(_, entry)| entry.removed) {
            Some((index, slot)) => {
                *slot = assigned;
                index
            }
            None => {
                self.partitions.push(assigned);
                self.partitions.len() - 1
            }
        };
        self.mark_stale(index);
        index
    }

    /// Removes a partition and drops its buffered events.
    pub(in crate::consumer) fn remove(&mut self, index: usize) {
        self.discard(index, true);
        self.mark_stale(index);
        if let Some(entry) = self.partitions.get_mut(index) {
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
        self.discard(index, true);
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

    /// Switches to the recreated topic if the topic id has changed. The partition stays stopped until the next seek.
    pub(in crate::consumer) fn adopt(&mut self, index: usize, topic: &TopicRoute) {
        if let Some(entry) = self.partitions.get_mut(index).filter(|entry| entry.topic_id != topic.topic_id) {
            let mut recreated =
                AssignedPartition::new(topic, entry.partition, Position::UNSET.offset, LogEnd::UNKNOWN);
            recreated.paused = entry.paused;
            *entry = recreated;
        }
    }

    /// Pauses a partition. Its buffered records are dropped and fetched again on resume.
    pub(in crate::consumer) fn pause(&mut self, index: usize, position: Position) {
        self.discard(index, false);
        if let Some(entry) = self.partitions.get_mut(index) {
            if entry.fetch_offset != position.offset {
                entry.fetch_offset = position.offset;
                entry.epochs = EpochHistory::from_position(position);
            }
            entry.paused = true;
            entry.diverged = false;
            entry.subscription = 0;
            entry.retry_at = None;
        }
        self.mark_stale(index);
    }

    /// Resumes a paused partition.
    pub(in crate::consumer) fn resume(&mut self, index: usize) {
        if let Some(entry) = self.partitions.get_mut(index) {
            entry.paused = false;
        }
        self.mark_stale(index);
    }

    /// Stops a partition after a malformed record was found in one of its runs.
    pub(in crate::consumer) fn stop(&mut self, index: usize) {
        self.discard(index, false);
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
                self.push(Event::Reset { index: truncation.index, offset });
            }
            Some(_) => {}
            None => {
                entry.retry_at = Some(now + entry.backoff.next_jittered(rand::random()));
                self.retrying = true;
            }
        }
        self.mark_stale(truncation.index);
    }

    /// Drops a partition's buffered events. Queued errors are dropped only if `errors` is set.
    fn discard(&mut self, index: usize, errors: bool) {
        let mut freed = Vec::new();
        self.events.retain(|event| {
            if event.index() != index || (!errors && matches!(event, Event::Failed { .. })) {
                return true;
            }
            if let Event::Records { batches, broker, .. } = event {
                freed.push((*broker, batches.iter().map(Batch::total_bytes).sum()));
            }
            false
        });
        freed.into_iter().for_each(|(broker, bytes)| self.release_buffer(broker, bytes));
    }

    pub(super) fn mark_stale(&mut self, index: usize) {
        for (broker, stream) in &mut self.streams {
            let serves = self.partitions.get(index).is_some_and(|entry| entry.source == Some(*broker));
            stream.stale |= serves || stream.subscriptions.values().any(|served| *served == index);
        }
    }
}

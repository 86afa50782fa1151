//! Seek, pause and resume, and assignment changes from a group. Each drops the batches buffered for the old position.

use super::{Assigned, Event, State};
use crate::{
    consumer::{
        cut::Cut,
        position::{Epochs, Position},
    },
    routing::TopicRoute,
};
use cairn_proto::record::Batch;
use std::time::Instant;

impl State {
    /// Adds a partition and returns its index.
    pub(in crate::consumer) fn install(&mut self, assigned: Assigned) -> usize {
        let index = match self.partitions.iter_mut().enumerate().find(|(_, one)| one.removed) {
            Some((index, place)) => {
                *place = assigned;
                index
            }
            None => {
                self.partitions.push(assigned);
                self.partitions.len() - 1
            }
        };
        self.touch(index);
        index
    }

    /// Removes a partition and drops its buffered events.
    pub(in crate::consumer) fn remove(&mut self, index: usize) {
        self.discard(index, true);
        self.touch(index);
        if let Some(one) = self.partitions.get_mut(index) {
            (one.removed, one.stopped, one.parting) = (true, true, false);
            one.subscription = 0;
            one.retry_at = None;
            (one.route.leader, one.reader) = (None, None);
        }
    }

    /// Drops a partition's buffered events and continues at `offset`.
    pub(in crate::consumer) fn seek(&mut self, index: usize, offset: i64) {
        self.discard(index, true);
        if let Some(one) = self.partitions.get_mut(index) {
            one.fetch_offset = offset;
            one.epochs = Epochs::default();
            one.stopped = false;
            one.parting = false;
            one.retry_at = None;
            one.subscription = 0;
        }
        self.touch(index);
    }

    /// Switches to the recreated topic if the topic id has changed. The partition stays stopped until the next seek.
    pub(in crate::consumer) fn adopt(&mut self, index: usize, topic: &TopicRoute) {
        if let Some(one) = self.partitions.get_mut(index).filter(|one| one.topic_id != topic.topic_id) {
            let mut anew = Assigned::new(topic, one.partition, Position::NOWHERE.offset, -1);
            anew.paused = one.paused;
            *one = anew;
        }
    }

    /// Pauses a partition. Its buffered records are dropped and fetched again on resume.
    pub(in crate::consumer) fn pause(&mut self, index: usize, position: Position) {
        self.discard(index, false);
        if let Some(one) = self.partitions.get_mut(index) {
            if one.fetch_offset != position.offset {
                (one.fetch_offset, one.epochs) = (position.offset, Epochs::behind(position));
            }
            (one.paused, one.parting) = (true, false);
            one.subscription = 0;
            one.retry_at = None;
        }
        self.touch(index);
    }

    /// Resumes a paused partition.
    pub(in crate::consumer) fn resume(&mut self, index: usize) {
        if let Some(one) = self.partitions.get_mut(index) {
            one.paused = false;
        }
        self.touch(index);
    }

    /// Stops a partition after a malformed record was found in one of its runs.
    pub(in crate::consumer) fn stop(&mut self, index: usize) {
        self.discard(index, false);
        if let Some(one) = self.partitions.get_mut(index) {
            (one.stopped, one.parting) = (true, false);
            one.subscription = 0;
            one.retry_at = None;
        }
        self.touch(index);
    }

    /// Applies the result of a divergence lookup. Schedules a retry if the lookup failed.
    pub(in crate::consumer) fn parted(&mut self, cut: &Cut, found: Option<(i64, Epochs)>, now: Instant) {
        let Some(one) = self.partitions.get_mut(cut.index).filter(|one| one.parting) else { return };
        one.parting = false;
        let is_there = (one.fetch_offset, &one.epochs) == (cut.offset, &cut.epochs);
        match found {
            Some((offset, epochs)) if is_there => {
                (one.fetch_offset, one.epochs) = (offset, epochs);
                self.push(Event::Moved { index: cut.index, offset });
            }
            Some(_) => {}
            None => {
                one.retry_at = Some(now + one.backoff.wait(rand::random()));
                self.retrying = true;
            }
        }
        self.touch(cut.index);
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
        freed.into_iter().for_each(|(broker, bytes)| self.give_back(broker, bytes));
    }

    pub(super) fn touch(&mut self, index: usize) {
        for (broker, lane) in &mut self.lanes {
            let serves = self.partitions.get(index).is_some_and(|one| one.reader == Some(*broker));
            lane.stale |= serves || lane.subscriptions.values().any(|served| *served == index);
        }
    }
}

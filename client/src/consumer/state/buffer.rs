//! The events that wait for the application: one queue per partition, served in turn. Does no I/O.
//!
//! Buffered records count against the credit of the broker that pushed them. Those of a paused partition are *kept*
//! instead: they count against a separate total, so that they do not block the broker's other partitions.
//!
//! Invariant: either all records of a queue are kept, or none is.

use crate::{ConsumeError, RecordRun};
use cairn_proto::{record::Batch, v1::AbortedTransaction};
use std::collections::{BTreeSet, HashMap, VecDeque};

/// An entry in a partition's queue.
#[derive(Debug)]
pub(in crate::consumer) enum Event {
    /// Batches, with the first wanted offset, the offset after the last record, and the broker that pushed them.
    Records {
        batches: Vec<Batch>,
        /// The aborted transactions that overlap the batches.
        aborted: Vec<AbortedTransaction>,
        offsets: (i64, i64),
        broker: u32,
        subscription: u32,
    },
    /// The rest of the run that the application was reading when it paused the partition.
    Rest(Box<RecordRun>),
    /// The out-of-range policy moved the partition to this offset.
    Reset(i64),
    Failed(ConsumeError),
}

impl Event {
    fn bytes(&self) -> usize {
        match self {
            Self::Records { batches, .. } => batches.iter().map(Batch::total_bytes).sum(),
            Self::Rest(run) => run.batch_bytes(),
            Self::Reset(_) | Self::Failed(_) => 0,
        }
    }

    /// Returns the offset from which the event's records can be fetched again, if it has records.
    fn first_offset(&self) -> Option<i64> {
        match self {
            Self::Records { offsets: (first, _), .. } => Some(*first),
            Self::Rest(run) => Some(run.next_position()),
            Self::Reset(_) | Self::Failed(_) => None,
        }
    }
}

#[derive(Debug, Default)]
struct Queue {
    events: VecDeque<Event>,
    kept_bytes: usize,
    is_paused: bool,
    /// The queue's index is in [`Buffer::scheduled`].
    is_scheduled: bool,
}

/// The queues of all partitions, by partition index.
#[derive(Debug, Default)]
pub(super) struct Buffer {
    queues: Vec<Queue>,
    /// The queues that may have an event for the application, in the order in which they are served.
    scheduled: VecDeque<usize>,
    /// The bytes that count against each broker's credit.
    pushed_bytes: HashMap<u32, usize>,
    kept_bytes: usize,
    /// The kept bytes and the index of each queue that has any.
    keeping: BTreeSet<(usize, usize)>,
}

impl Buffer {
    pub(super) fn pushed_bytes(&self, broker: u32) -> usize {
        self.pushed_bytes.get(&broker).copied().unwrap_or(0)
    }

    pub(super) fn kept_bytes(&self) -> usize {
        self.kept_bytes
    }

    pub(super) fn total_bytes(&self) -> usize {
        self.kept_bytes + self.pushed_bytes.values().sum::<usize>()
    }

    pub(super) fn is_paused(&self, index: usize) -> bool {
        self.queues.get(index).is_some_and(|queue| queue.is_paused)
    }

    pub(super) fn is_empty(&self, index: usize) -> bool {
        self.queues.get(index).is_none_or(|queue| queue.events.is_empty())
    }

    /// Whether the partition is paused, or still has records from a pause.
    pub(super) fn is_keeping(&self, index: usize) -> bool {
        self.queues.get(index).is_some_and(|queue| queue.is_paused || queue.kept_bytes > 0)
    }

    pub(super) fn has_reset(&self, index: usize) -> bool {
        // A partition that keeps records is not reset.
        let queue = self.queues.get(index).filter(|queue| queue.kept_bytes == 0);
        queue.is_some_and(|queue| queue.events.iter().any(|event| matches!(event, Event::Reset(_))))
    }

    pub(super) fn push(&mut self, index: usize, event: Event) {
        if self.is_keeping(index) {
            self.change_kept(index, |kept| kept + event.bytes());
        } else if let Event::Records { broker, .. } = &event {
            *self.pushed_bytes.entry(*broker).or_default() += event.bytes();
        }
        if let Some(queue) = self.queue(index) {
            queue.events.push_back(event);
        }
        self.schedule(index);
    }

    /// Removes the next event and returns it with its partition's index. A paused partition returns only errors.
    pub(super) fn pop(&mut self) -> Option<(usize, Event)> {
        loop {
            let index = self.scheduled.pop_front()?;
            let Some(queue) = self.queues.get_mut(index) else { continue };
            queue.is_scheduled = false;
            let is_paused = queue.is_paused;
            let event = queue.events.pop_front_if(|event| !is_paused || matches!(event, Event::Failed(_)));
            if let Some(event) = event {
                self.release(index, &event);
                self.schedule(index);
                return Some((index, event));
            }
        }
    }

    /// Keeps the partition's records, preceded by `rest`, until it is resumed.
    pub(super) fn pause(&mut self, index: usize, rest: Option<RecordRun>) {
        let Some(queue) = self.queue(index) else { return };
        queue.is_paused = true;
        let mut events = std::mem::take(&mut queue.events);
        let mut added_bytes = 0;
        if queue.kept_bytes == 0 {
            for event in &events {
                self.release(index, event);
                added_bytes += event.bytes();
            }
        }
        if let Some(rest) = rest {
            added_bytes += rest.batch_bytes();
            events.push_front(Event::Rest(Box::new(rest)));
        }
        self.change_kept(index, |kept| kept + added_bytes);
        if let Some(queue) = self.queue(index) {
            queue.events = events;
        }
    }

    pub(super) fn resume(&mut self, index: usize) {
        if let Some(queue) = self.queue(index) {
            queue.is_paused = false;
        }
        self.schedule(index);
    }

    /// Drops a partition's events. Errors are dropped only if `errors` is set.
    pub(super) fn discard(&mut self, index: usize, errors: bool) {
        let Some(queue) = self.queues.get_mut(index) else { return };
        for event in std::mem::take(&mut queue.events) {
            self.release(index, &event);
            if !errors && matches!(event, Event::Failed(_)) {
                self.push(index, event);
            }
        }
    }

    /// Drops the newest records of the partition that keeps the most, if more than `limit_bytes` are kept in total.
    /// Returns that partition's index, and the offset from which it must fetch again.
    pub(super) fn evict(&mut self, limit_bytes: usize) -> Option<(usize, i64)> {
        let (_, index) = *self.keeping.last().filter(|_| self.kept_bytes > limit_bytes)?;
        let events = &mut self.queues.get_mut(index)?.events;
        let newest = events.iter().rposition(|event| event.first_offset().is_some())?;
        let event = events.remove(newest)?;
        self.release(index, &event);
        Some((index, event.first_offset()?))
    }

    fn queue(&mut self, index: usize) -> Option<&mut Queue> {
        if self.queues.len() <= index {
            self.queues.resize_with(index + 1, Queue::default);
        }
        self.queues.get_mut(index)
    }

    fn schedule(&mut self, index: usize) {
        if let Some(queue) = self.queues.get_mut(index)
            && !queue.is_scheduled
            && !queue.events.is_empty()
        {
            queue.is_scheduled = true;
            self.scheduled.push_back(index);
        }
    }

    /// Stops counting an event that has left its queue.
    fn release(&mut self, index: usize, event: &Event) {
        if self.queues.get(index).is_some_and(|queue| queue.kept_bytes > 0) {
            self.change_kept(index, |kept| kept.saturating_sub(event.bytes()));
        } else if let Event::Records { broker, .. } = event {
            let pushed = self.pushed_bytes.entry(*broker).or_default();
            *pushed = pushed.saturating_sub(event.bytes());
        }
    }

    fn change_kept(&mut self, index: usize, change: impl FnOnce(usize) -> usize) {
        let Some(queue) = self.queue(index) else { return };
        let before = queue.kept_bytes;
        let after = change(before);
        queue.kept_bytes = after;
        self.kept_bytes = self.kept_bytes - before + after;
        self.keeping.remove(&(before, index));
        if after > 0 {
            self.keeping.insert((after, index));
        }
    }
}

//! Requests that wait on a partition: acknowledgements by their batch's end offset, and fetches by their offset. Each
//! parked request is removed exactly once. The thread that removes it completes it outside the partition's lock.

use crate::{Acks, FetchWaker, Isolation, OnProduced, ProduceError, ProduceObserver, Produced};
use cairn_base::ids::Offset;
use parking_lot::Mutex;
use std::{
    collections::VecDeque,
    sync::{Arc, Weak},
};

/// A response that is ready to deliver.
pub(crate) struct Completion {
    pub(crate) done: OnProduced,
    pub(crate) result: Result<Produced, ProduceError>,
}

impl Completion {
    pub(crate) fn complete(self) {
        (self.done)(self.result);
    }
}

/// A callback that several threads may try to call.
pub(crate) type SharedCallback = Mutex<Option<OnProduced>>;

/// Returns a callback that calls `shared`, unless another one already has.
pub(crate) fn respond_once(shared: Arc<SharedCallback>) -> OnProduced {
    Box::new(move |result| {
        let done = shared.lock().take();
        if let Some(done) = done {
            done(result);
        }
    })
}

/// Called under the partition's lock when a proof succeeds, and dropped if it fails. It must not block or call back.
pub type OnProved = Box<dyn FnOnce() + Send>;

/// What waits for a proof.
pub(crate) enum ProofWaiter {
    Request(OnProved),
    /// The rejection of a batch that a successor might accept.
    Rejection(Completion),
}

/// Delivers a partition's responses in decision order, whichever threads decided them. One thread at a time drains it,
/// including the responses that others add in the meantime.
#[derive(Default)]
pub(crate) struct Outbox {
    queue: Mutex<VecDeque<Completion>>,
    flushing: Mutex<()>,
}

impl Outbox {
    /// Adds a response. The caller still holds the lock under which it was decided.
    pub(crate) fn push(&self, completion: Completion) {
        self.queue.lock().push_back(completion);
    }

    /// Delivers all queued responses. The caller holds no partition lock. Returns immediately if another flush is
    /// running, on another thread or further up this thread's stack.
    pub(crate) fn flush(&self) {
        while let Some(flushing) = self.flushing.try_lock() {
            while let Some(completion) = self.take() {
                completion.complete();
            }
            drop(flushing);
            // Another thread may have added a response after the last check, and left it because this flush was still
            // running.
            if self.queue.lock().is_empty() {
                return;
            }
        }
    }

    fn take(&self) -> Option<Completion> {
        self.queue.lock().pop_front()
    }
}

/// A batch that is appended but not yet acknowledged.
pub(crate) struct Parked {
    pub(crate) produced: Produced,
    pub(crate) done: OnProduced,
}

/// Acknowledgements of one `acks` level, in ascending order of end offset.
#[derive(Default)]
struct Queue(VecDeque<Parked>);

impl Queue {
    fn push(&mut self, parked: Parked) {
        // Almost always the back: only a duplicate ends before the log end, where its original did.
        let end = parked.produced.end_offset;
        let at = match self.0.back() {
            Some(last) if last.produced.end_offset > end => {
                self.0.partition_point(|other| other.produced.end_offset <= end)
            }
            _ => self.0.len(),
        };
        self.0.insert(at, parked);
    }

    fn pop_covered(&mut self, covered: Offset) -> Option<Parked> {
        self.0.pop_front_if(|first| first.produced.end_offset <= covered)
    }
}

/// All acknowledgements that wait on one partition.
#[derive(Default)]
pub(crate) struct AckWaiters {
    all: Queue,
    leader: Queue,
    /// The traced batches that the leader has not synced yet, with their end offsets.
    observed: Vec<(Offset, Arc<dyn ProduceObserver>)>,
    /// The callbacks of the batches that have waited for a grant, oldest first.
    watched: VecDeque<Weak<SharedCallback>>,
}

impl AckWaiters {
    /// Parks a batch that is not covered yet.
    pub(crate) fn push(&mut self, acks: Acks, parked: Parked) {
        match acks {
            Acks::All => self.all.push(parked),
            Acks::Leader | Acks::None => self.leader.push(parked),
        }
    }

    /// Lets [`Self::drain`] respond to a batch that is stored elsewhere. Returns the callback that replaces `done`.
    pub(crate) fn watch(&mut self, done: OnProduced) -> OnProduced {
        while self.watched.pop_front_if(|first| first.strong_count() == 0).is_some() {}
        let shared = Arc::new(Mutex::new(Some(done)));
        self.watched.push_back(Arc::downgrade(&shared));
        respond_once(shared)
    }

    /// Keeps the observer of a batch until the leader has synced it.
    pub(crate) fn observe(&mut self, end: Offset, observer: Arc<dyn ProduceObserver>) {
        self.observed.push((end, observer));
    }

    /// Notifies the observers of the batches that end at or below the leader's own offset.
    pub(crate) fn report_synced(&mut self, own: Offset) {
        self.observed.extract_if(.., |(end, _)| *end <= own).for_each(|(_, observer)| observer.synced());
    }

    /// The next acks=all batch that ends at or below the high watermark.
    pub(crate) fn pop_committed(&mut self, high_watermark: Offset) -> Option<Parked> {
        self.all.pop_covered(high_watermark)
    }

    /// The next acks=leader batch that ends at or below the leader's own offset.
    pub(crate) fn pop_own(&mut self, own: Offset) -> Option<Parked> {
        self.leader.pop_covered(own)
    }

    /// Removes all waiters, and returns their callbacks in order.
    pub(crate) fn drain(&mut self) -> impl Iterator<Item = OnProduced> + '_ {
        self.observed.clear();
        let parked = self.all.0.drain(..).chain(self.leader.0.drain(..)).map(|parked| parked.done);
        parked.chain(self.watched.drain(..).filter_map(|shared| shared.upgrade()).map(respond_once))
    }

    /// Number of waiters.
    pub(crate) fn len(&self) -> usize {
        self.all.0.len() + self.leader.0.len()
    }
}

struct ParkedFetch {
    offset: Offset,
    isolation: Isolation,
    waker: Arc<dyn FetchWaker>,
    token: u64,
}

/// Fetches that wait at the end of one partition.
#[derive(Default)]
pub(crate) struct FetchWaiters(Vec<ParkedFetch>);

/// A fetch to be woken.
pub(crate) struct Wake {
    waker: Arc<dyn FetchWaker>,
    token: u64,
}

impl Wake {
    pub(crate) fn wake(self) {
        self.waker.wake(self.token);
    }
}

impl FetchWaiters {
    /// Parks a fetch, replacing any with the same waker and token.
    pub(crate) fn push(
        &mut self,
        offset: Offset,
        isolation: Isolation,
        waker: &Arc<dyn FetchWaker>,
        token: u64,
    ) {
        self.remove(waker, token);
        self.0.push(ParkedFetch { offset, isolation, waker: Arc::clone(waker), token });
    }

    pub(crate) fn remove(&mut self, waker: &Arc<dyn FetchWaker>, token: u64) {
        self.0.retain(|parked| parked.token != token || !Arc::ptr_eq(&parked.waker, waker));
    }

    /// Removes the fetches that have records to read, in the order in which they were parked.
    pub(crate) fn take_readable(&mut self, high_watermark: Offset, stable: Offset, into: &mut Vec<Wake>) {
        let ready = self.0.extract_if(.., |parked| match parked.isolation {
            Isolation::ReadUncommitted => parked.offset < high_watermark,
            Isolation::ReadCommitted => parked.offset < stable,
        });
        into.extend(ready.map(|ParkedFetch { waker, token, .. }| Wake { waker, token }));
    }

    /// Removes all fetches, because leadership changed or the partition was deleted.
    pub(crate) fn take_all(&mut self, into: &mut Vec<Wake>) {
        into.extend(self.0.drain(..).map(|ParkedFetch { waker, token, .. }| Wake { waker, token }));
    }
}

#[cfg(test)]
mod tests;

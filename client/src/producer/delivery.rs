//! The result of sending one record. All records of a batch share one outcome, so a record needs no allocation of its
//! own.
//!
//! Invariants: an outcome is set once, and setting it wakes all waiters. If some records of a batch are rejected and
//! the rest are resent, the rejections are recorded before the outcome of the rest.

use super::failures::Failure;
use crate::ProduceError;
use parking_lot::Mutex;
use std::{
    mem,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker, ready},
};

/// The location and timestamp of a delivered record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delivered {
    /// The topic name.
    pub topic: Arc<str>,
    /// The partition number.
    pub partition: u32,
    /// The record's offset, or -1 with [`Acks::None`](crate::Acks::None), where the broker does not report it.
    pub offset: i64,
    /// The record's timestamp in the log, in milliseconds since the Unix epoch. This is the broker's time if the topic
    /// uses `LogAppendTime`.
    pub timestamp_ms: i64,
}

/// The broker's acknowledgement of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Appended {
    /// The offset of the first record, or -1 without acknowledgements.
    pub(crate) base_offset: i64,
    /// The broker's timestamp, if the topic uses log append time.
    pub(crate) append_time_ms: Option<i64>,
}

/// The outcome of one batch, shared by its records' deliveries and by `flush` calls.
#[derive(Debug)]
pub(crate) struct BatchOutcome {
    pub(super) topic: Arc<str>,
    partition: u32,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// One entry per partial rejection, with the indexes of the rejected records in the batch as it was sent that time.
    rejected: Vec<(Vec<i32>, ProduceError, Failure)>,
    outcome: Option<Result<Appended, ProduceError>>,
    /// Registers a failed `outcome` as unseen. `None` in a transaction, whose commit reports the error.
    failure: Option<Failure>,
    waiters: Vec<Waiter>,
}

impl State {
    /// Returns the result for the record originally at `index`, with its index among the appended records. An error then
    /// counts as seen.
    fn read(&self, mut index: i32) -> Option<Result<(Appended, i32), ProduceError>> {
        for (rejected, error, failure) in &self.rejected {
            match rejected.binary_search(&index) {
                Ok(_) => {
                    failure.on_read();
                    return Some(Err(error.clone()));
                }
                Err(before) => index = index.saturating_sub(i32::try_from(before).unwrap_or(i32::MAX)),
            }
        }
        let outcome = self.outcome.clone()?;
        self.failure.iter().for_each(Failure::on_read);
        Some(outcome.map(|appended| (appended, index)))
    }
}

/// A task waiting for the outcome.
#[derive(Debug)]
struct Waiter {
    waker: Waker,
    /// Several deliveries rely on this waker, so none of them may replace it.
    shared: bool,
}

impl BatchOutcome {
    pub(crate) fn new(topic: Arc<str>, partition: u32) -> Self {
        Self { topic, partition, state: Mutex::new(State::default()) }
    }

    /// Attaches the registration of the error that [`resolve`](Self::resolve) is about to set.
    pub(super) fn set_failure(&self, failure: Failure) {
        self.state.lock().failure = Some(failure);
    }

    /// Sets the outcome and wakes all waiters. Later calls are ignored.
    pub(crate) fn resolve(&self, result: Result<Appended, ProduceError>) {
        let waiters = {
            let mut state = self.state.lock();
            if state.outcome.is_some() {
                return;
            }
            state.outcome = Some(result);
            mem::take(&mut state.waiters)
        };
        waiters.into_iter().for_each(|waiter| waiter.waker.wake());
    }

    /// Fails the records at these indexes of the last sent batch; the others are resent. Returns the wakers to wake.
    pub(super) fn reject(&self, records: Vec<i32>, error: ProduceError, failure: Failure) -> Vec<Waker> {
        let mut state = self.state.lock();
        state.rejected.push((records, error, failure));
        // Keep all waiters, because each delivery refers to its waker by index.
        state.waiters.iter().map(|waiter| waiter.waker.clone()).collect()
    }

    /// Polls with `check`. `slot` holds the index of the caller's waker, so that the next poll can replace it.
    fn poll<T>(
        &self,
        slot: &mut Option<usize>,
        context: &Context<'_>,
        check: impl FnOnce(&State) -> Option<T>,
    ) -> Poll<T> {
        let mut state = self.state.lock();
        if let Some(result) = check(&state) {
            return Poll::Ready(result);
        }
        let waiters = &mut state.waiters;
        let waker = context.waker();
        match slot.and_then(|slot| waiters.get_mut(slot)) {
            Some(waiter) if waiter.waker.will_wake(waker) => return Poll::Pending,
            Some(waiter) if !waiter.shared => {
                waiter.waker.clone_from(waker);
                return Poll::Pending;
            }
            _ => {}
        }
        match waiters.last_mut() {
            // Register a task only once, even if it waits for many records of the batch.
            Some(last) if last.waker.will_wake(waker) => last.shared = true,
            _ => {
                *slot = Some(waiters.len());
                waiters.push(Waiter { waker: waker.clone(), shared: false });
            }
        }
        Poll::Pending
    }

    /// Waits until the outcome is set, whether success or failure.
    pub(crate) async fn wait(&self) {
        let mut slot = None;
        std::future::poll_fn(|context| {
            self.poll(&mut slot, context, |state| state.outcome.is_some().then_some(()))
        })
        .await;
    }
}

/// A future for the result of one record.
///
/// It resolves when the record is acknowledged, has definitely failed, or has an unknown outcome, and at the latest
/// when the delivery timeout expires. Dropping it does not cancel the send. If the record then fails, the producer logs a
/// warning, and the next [`flush`](crate::Producer::flush) or [`close`](crate::Producer::close) fails.
#[derive(Debug)]
#[must_use = "await this to get the record's result, or drop it explicitly"]
pub struct Delivery {
    outcome: Arc<BatchOutcome>,
    /// The record's index in its batch.
    index: i32,
    timestamp_ms: i64,
    waker_slot: Option<usize>,
}

impl Delivery {
    pub(crate) fn new(outcome: Arc<BatchOutcome>, index: i32, timestamp_ms: i64) -> Self {
        Self { outcome, index, timestamp_ms, waker_slot: None }
    }

    /// Returns whether both records are in the same batch. In a transaction, the records of a batch succeed or fail together,
    /// and get consecutive offsets.
    #[must_use]
    pub fn shares_batch_with(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.outcome, &other.outcome)
    }
}

impl Future for Delivery {
    type Output = Result<Delivered, ProduceError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let this = &mut *self;
        let outcome = &this.outcome;
        let index = this.index;
        let result = ready!(outcome.poll(&mut this.waker_slot, context, |state| state.read(index)));
        Poll::Ready(result.map(|(appended, position)| Delivered {
            topic: Arc::clone(&outcome.topic),
            partition: outcome.partition,
            offset: match appended.base_offset {
                -1 => -1,
                base => base.saturating_add(i64::from(position)),
            },
            timestamp_ms: appended.append_time_ms.unwrap_or(this.timestamp_ms),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::producer::failures::Failures;

    fn outcome() -> Arc<BatchOutcome> {
        Arc::new(BatchOutcome::new("t".into(), 3))
    }

    #[tokio::test]
    async fn each_record_of_a_batch_gets_its_own_offset() {
        let outcome = outcome();
        let deliveries: Vec<_> =
            (0..3).map(|index| Delivery::new(Arc::clone(&outcome), index, 100 + i64::from(index))).collect();
        let mut tasks = tokio::task::JoinSet::new();
        tasks.spawn(async move {
            let mut offsets = Vec::new();
            for delivery in deliveries {
                let delivered = delivery.await.unwrap();
                offsets.push((delivered.partition, delivered.offset, delivered.timestamp_ms));
            }
            offsets
        });
        tokio::task::yield_now().await;
        outcome.resolve(Ok(Appended { base_offset: 40, append_time_ms: None }));
        outcome.resolve(Err(ProduceError::Closed));
        assert_eq!(tasks.join_next().await.unwrap().unwrap(), [(3, 40, 100), (3, 41, 101), (3, 42, 102)]);
    }

    #[tokio::test]
    async fn partial_rejection_fails_only_the_rejected_records() {
        let outcome = outcome();
        let deliveries: Vec<_> = (0..6).map(|index| Delivery::new(Arc::clone(&outcome), index, 0)).collect();
        let failures = Arc::new(Failures::default());
        let reject = |records: Vec<i32>| {
            let error = ProduceError::InvalidRecord { reason: "rejected".to_owned() };
            let failure = failures.add(records.len() as u64, error.clone());
            assert!(outcome.reject(records, error, failure).is_empty(), "there are no waiters yet");
        };
        reject(vec![1, 4]);
        // Index 2 of the remaining records 0, 2, 3 and 5.
        reject(vec![2]);
        outcome.resolve(Ok(Appended { base_offset: 40, append_time_ms: None }));
        let mut offsets = Vec::new();
        for delivery in deliveries {
            offsets.push(delivery.await.ok().map(|delivered| delivered.offset));
        }
        assert_eq!(offsets, [Some(40), None, Some(41), None, None, Some(42)]);
        assert_eq!(failures.report(&failures.cursor()), Ok(()), "all errors were read");
    }

    #[test]
    fn moved_delivery_does_not_replace_a_shared_waker() {
        struct Count(std::sync::atomic::AtomicUsize);
        impl std::task::Wake for Count {
            fn wake(self: Arc<Self>) {
                self.0.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
            }
        }
        let counts = [0, 1].map(|_| Arc::new(Count(std::sync::atomic::AtomicUsize::new(0))));
        let wakers = counts.clone().map(Waker::from);
        let outcome = outcome();
        let mut deliveries = [0, 1].map(|index| Delivery::new(Arc::clone(&outcome), index, 0));
        let mut poll = |delivery: usize, task: usize| {
            Pin::new(&mut deliveries[delivery]).poll(&mut Context::from_waker(&wakers[task])).is_ready()
        };
        // Both wait in task 0, then the first moves to task 1.
        assert!(!poll(0, 0) && !poll(1, 0) && !poll(0, 1));
        outcome.resolve(Err(ProduceError::Closed));
        assert!(counts.iter().all(|count| count.0.load(std::sync::atomic::Ordering::Relaxed) == 1));
    }

    #[tokio::test]
    async fn moved_delivery_wakes_its_new_task() {
        let outcome = outcome();
        let mut delivery = Delivery::new(Arc::clone(&outcome), 0, 1);
        let first = tokio::time::timeout(std::time::Duration::from_millis(5), &mut delivery).await;
        assert!(first.is_err());
        let mut tasks = tokio::task::JoinSet::new();
        tasks.spawn(delivery);
        tokio::task::yield_now().await;
        outcome.resolve(Ok(Appended { base_offset: -1, append_time_ms: Some(9) }));
        let delivered = tasks.join_next().await.unwrap().unwrap().unwrap();
        assert_eq!((delivered.offset, delivered.timestamp_ms), (-1, 9));
    }
}

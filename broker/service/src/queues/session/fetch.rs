//! A session's fetches: waits for records, locks them, and returns those that it never sent.
//!
//! Invariant: records leave a fetch only after this broker has shown that it led their partition when the fetch arrived.
//! A deposed leader would otherwise deliver records whose accept its successor has confirmed (Q2).

use super::{Pending, QueueSession};
use crate::{
    Context,
    queues::{
        Delivered, FetchLimits, Fetched,
        error::QueueError,
        subscription::{Status, Subscription, Taken, UNKNOWN_END},
        waiter::Waiter,
    },
};
use cairn_access::Operation;
use cairn_coordinator::share::delivery::{Ack, AckKind};
use cairn_replication::FetchError;
use std::{ops::Bound, time::Duration};

/// The longest that one slow partition delays the others in [`QueueSession::begin_at`].
const BEGIN_WAIT: Duration = Duration::from_millis(250);
/// How long a fetch waits while its session holds an exclusive record. The acknowledgement may be queued behind the fetch.
const EXCLUSIVE_WAIT: Duration = Duration::from_millis(100);

impl QueueSession {
    /// Waits briefly until all partitions are open and checked, and makes the next fetch begin at the one with this index,
    /// modulo their number. A session that fetches only once would otherwise always favor the same partition.
    pub async fn begin_at(&mut self, index: usize) {
        let prepared =
            self.subscriptions.values_mut().map(|subscription| subscription.wait(&self.queues, true));
        self.queues.base.with_timeout(BEGIN_WAIT, futures_util::future::join_all(prepared)).await;
        let first =
            index.checked_rem(self.subscriptions.len()).and_then(|index| self.partitions().nth(index));
        self.cursor = first.map_or(Bound::Unbounded, Bound::Included);
    }

    /// Locks and returns records. If there are none, waits up to `wait` for some. A partition without records or an error has
    /// no entry in the result. A shutdown or a change of users or ACLs ends the wait. While the session holds a record that may
    /// crash its worker, the result is empty and comes early.
    ///
    /// Cancel-safe: the next call returns what a cancelled one has acquired, if it is within that call's limit.
    ///
    /// # Errors
    /// The broker is shutting down, or the caller may no longer read the group.
    pub async fn fetch(
        &mut self,
        context: &Context,
        limits: FetchLimits,
        wait: Duration,
    ) -> Result<Vec<Fetched>, QueueError> {
        let queues = self.queues.clone();
        let mut waiter = Waiter::admit(&queues, context, &self.group, wait)?;
        self.return_stale(limits);
        self.dormant.return_woken(&mut self.subscriptions);
        if limits.records_max == 0 {
            waiter.within(wait, std::future::pending::<()>()).await;
            return Ok(Vec::new());
        }
        if self.pending.is_empty() && self.subscriptions.values().any(Subscription::holds_exclusive) {
            waiter.within(wait.min(EXCLUSIVE_WAIT), std::future::pending::<()>()).await;
            return Ok(Vec::new());
        }
        let bytes_max = self
            .queues
            .base
            .limits()
            .fetch_response_bytes_max
            .min(self.queues.base.security().fetch_bytes_max(context));
        let limits = FetchLimits { bytes_max: limits.bytes_max.min(bytes_max), ..limits };
        if self.pending.is_empty() {
            self.subscriptions.values_mut().for_each(|subscription| subscription.log_end = UNKNOWN_END);
            self.acquire(context, limits);
        }
        if self.pending.is_empty() {
            for (partition, subscription) in &mut self.subscriptions {
                subscription.log_end = self.queues.replicas.log_end(*partition).unwrap_or(UNKNOWN_END);
            }
        }
        while self.pending.is_empty() {
            // A long run of aborted records is ready again and again.
            tokio::task::coop::consume_budget().await;
            let Some(partition) = waiter.next_ready(&mut self.subscriptions, &mut self.dormant).await else {
                break;
            };
            self.cursor = Bound::Included(partition);
            self.acquire(context, limits);
        }
        self.await_proofs().await;
        for Pending { fetched, .. } in &self.pending {
            if let Ok(delivered) = &fetched.outcome {
                context.tracker.count_consumed(fetched.partition.topic, delivered.batches.len());
            }
        }
        Ok(self.pending.drain(..).map(|pending| pending.fetched).collect())
    }

    /// Waits as [`Self::fetch`] does, but acquires nothing. Returns whether a fetch may return records or an error.
    /// Cancel-safe.
    ///
    /// # Errors
    /// The same as for [`Self::fetch`].
    pub async fn ready(&mut self, context: &Context, wait: Duration) -> Result<bool, QueueError> {
        let mut waiter = Waiter::admit(&self.queues, context, &self.group, wait)?;
        let ready = waiter
            .next_ready(&mut self.subscriptions, &mut self.dormant)
            .await
            .and_then(|partition| self.subscriptions.get(&partition));
        Ok(ready.map(Subscription::pass_on).is_some())
    }

    /// Fails if a partition still waits for the coordinator, the disk or the remote store. An empty fetch then says nothing
    /// about its records.
    ///
    /// # Errors
    /// [`QueueError::Unavailable`].
    pub fn check_prepared(&mut self) -> Result<(), QueueError> {
        let queues = &self.queues;
        if self
            .subscriptions
            .values_mut()
            .any(|subscription| subscription.status(queues) == Status::Preparing)
        {
            return Err(QueueError::Unavailable(
                "a partition waits for the coordinator or for a read".into(),
            ));
        }
        Ok(())
    }

    /// Visits each active partition once, from the cursor on, until the limits are used up.
    fn acquire(&mut self, context: &Context, mut limits: FetchLimits) {
        let queues = &self.queues;
        let mut is_first = true;
        for _ in 0..self.subscriptions.len() {
            if self.subscriptions.range((self.cursor, Bound::Unbounded)).next().is_none() {
                self.cursor = Bound::Unbounded;
            }
            let Some((&partition, subscription)) =
                self.subscriptions.range_mut((self.cursor, Bound::Unbounded)).next()
            else {
                return;
            };
            let taken = match queues.base.authorize_topic(context, Operation::Read, partition.topic) {
                Ok(()) => subscription.acquire(queues, self.owner, limits, is_first),
                Err(denial) => {
                    if subscription.status(queues) == Status::Ready {
                        subscription.pass_on();
                    }
                    Err(denial.into())
                }
            };
            let (outcome, proof) = match taken {
                Ok(Taken::NoRoom) => return,
                Ok(Taken::Nothing) => {
                    self.dormant.take_if_empty(queues, &mut self.subscriptions, partition);
                    self.cursor = Bound::Excluded(partition);
                    continue;
                }
                Ok(Taken::Records { delivered, records, needs_proof }) => {
                    limits.records_max = limits.records_max.saturating_sub(records);
                    limits.bytes_max = limits.bytes_max.saturating_sub(delivered.batches.len());
                    is_first = false;
                    let proof = needs_proof.then(|| queues.start_proof(partition, delivered.leader_epoch));
                    (Ok(delivered), proof)
                }
                Err(error) => (Err(error), None),
            };
            self.cursor = Bound::Excluded(partition);
            self.pending.push(Pending {
                fetched: Fetched { partition, outcome },
                acquired_at: queues.base.clock.now(),
                proof,
            });
            if limits.records_max == 0 || (limits.bytes_max == 0 && !is_first) {
                return;
            }
        }
    }

    /// Replaces the records of a failed proof by an error.
    async fn await_proofs(&mut self) {
        for index in 0..self.pending.len() {
            let Some(pending) = self.pending.get_mut(index) else { return };
            let Some(proof) = &mut pending.proof else { continue };
            let is_proved = proof.await.is_ok();
            pending.proof = None;
            if !is_proved {
                let Fetched { partition, outcome } = &mut pending.fetched;
                let partition = *partition;
                let outcome = std::mem::replace(outcome, Err(FetchError::NotLeader.into()));
                self.undo(Fetched { partition, outcome });
            }
        }
    }

    /// Gives up the records of a cancelled fetch if they exceed the new limit, or if half their lock time has passed.
    fn return_stale(&mut self, limits: FetchLimits) {
        let now = self.queues.base.clock.now();
        let mut records = 0;
        self.return_pending(|pending| {
            pending.fetched.outcome.as_ref().is_ok_and(|delivered| {
                records += delivered
                    .ranges
                    .iter()
                    .map(|range| range.last.get() - range.first.get() + 1)
                    .sum::<i64>();
                usize::try_from(records).is_ok_and(|records| records > limits.records_max)
                    || now.since(pending.acquired_at) > delivered.lock_duration / 2
            })
        });
    }

    pub(super) fn return_pending(&mut self, mut is_returned: impl FnMut(&Pending) -> bool) {
        let returned: Vec<_> = self.pending.extract_if(.., |pending| is_returned(pending)).collect();
        returned.into_iter().for_each(|pending| self.undo(pending.fetched));
    }

    /// Undoes an acquisition whose records were never sent.
    fn undo(&self, fetched: Fetched) {
        let Ok(Delivered { ranges, lock_set, .. }) = fetched.outcome else { return };
        for range in ranges {
            let delivery_count = Some(range.delivery_count);
            let ack = Ack { first: range.first, last: range.last, kind: AckKind::Return, delivery_count };
            // This fails if the locks have already ended.
            let _ = self.apply(fetched.partition, Some(lock_set), &[ack]);
        }
    }
}

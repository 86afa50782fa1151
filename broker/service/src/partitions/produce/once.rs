//! Appends the batches of one request, whose memory is already reserved. The request completes with its last batch. The
//! batches are queued on their append workers when the call returns, so consecutive calls keep their order.
//!
//! Invariant: each batch completes exactly once, even if the caller has stopped waiting.

use crate::{Access, AdmissionError, Context, Host, Partitions, wake_relay};
use cairn_replication::{ProduceError, ProduceRequest, Produced, TransactionalWriter};
use parking_lot::Mutex;
use std::{
    fmt,
    future::poll_fn,
    sync::Arc,
    task::{Poll, Waker},
    time::Duration,
};

type Outcome = Result<Produced, ProduceError>;

/// The in-flight batches of one request.
pub struct PendingBatches {
    host: Arc<dyn Host>,
    shared: Arc<Mutex<Shared>>,
}

#[derive(Debug)]
struct Shared {
    outcomes: Vec<Option<Outcome>>,
    missing: usize,
    /// Taken when the last batch completes.
    on_complete: Option<Waker>,
}

impl Partitions {
    /// Passes the batches to their partitions in order. Their buffers already hold the memory permits.
    ///
    /// # Errors
    /// The broker is shutting down; nothing was appended.
    pub fn produce_batches(
        &self,
        context: &Context,
        requests: Vec<ProduceRequest>,
    ) -> Result<PendingBatches, AdmissionError> {
        self.produce_batches_as(context, requests, None)
    }

    /// Like [`Partitions::produce_batches`], for a caller that has checked the permission for the writer's transactional id.
    pub fn produce_batches_as(
        &self,
        context: &Context,
        requests: Vec<ProduceRequest>,
        writer: Option<&TransactionalWriter>,
    ) -> Result<PendingBatches, AdmissionError> {
        self.base.admission.admit(context, Access::Authenticated)?;
        let admitted = self.base.clock.now();
        let missing = requests.len();
        let outcomes = (0..missing).map(|_| None).collect();
        let shared = Arc::new(Mutex::new(Shared { outcomes, missing, on_complete: None }));
        for (index, request) in requests.into_iter().enumerate() {
            let shared = Arc::clone(&shared);
            self.append(context, request, None, writer.cloned(), admitted, move |outcome| {
                record_outcome(&shared, index, outcome)
            });
        }
        Ok(PendingBatches { host: Arc::clone(&self.base.host), shared })
    }

    /// Records that a listener rejected a batch, so that no later batch of its producer is appended before it.
    pub fn record_rejection(&self, batch: &[u8]) {
        self.replicas.record_rejection(batch);
    }
}

fn record_outcome(shared: &Mutex<Shared>, index: usize, outcome: Outcome) {
    let mut shared = shared.lock();
    if let Some(slot) = shared.outcomes.get_mut(index) {
        *slot = Some(outcome);
    }
    shared.missing = shared.missing.saturating_sub(1);
    let finished = if shared.missing == 0 { shared.on_complete.take() } else { None };
    drop(shared);
    if let Some(waker) = finished {
        wake_relay::wake(waker);
    }
}

impl fmt::Debug for PendingBatches {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PendingBatches").field("shared", &self.shared).finish_non_exhaustive()
    }
}

impl PendingBatches {
    /// Waits until every batch has completed, or for at most `timeout`. Cancel-safe.
    pub async fn wait(&mut self, timeout: Duration) {
        let host = Arc::clone(&self.host);
        host.with_timeout(timeout, self.completed()).await;
    }

    /// Waits until every batch has completed. Cancel-safe.
    pub async fn completed(&mut self) {
        poll_fn(|context| {
            let mut shared = self.shared.lock();
            if shared.missing == 0 {
                return Poll::Ready(());
            }
            shared.on_complete.get_or_insert_with(|| context.waker().clone()).clone_from(context.waker());
            Poll::Pending
        })
        .await;
    }

    /// Whether every batch has completed.
    pub fn is_complete(&self) -> bool {
        self.shared.lock().missing == 0
    }

    /// Returns the results in batch order, with `None` for batches that have not completed.
    pub fn take(self) -> Vec<Option<Outcome>> {
        std::mem::take(&mut self.shared.lock().outcomes)
    }
}

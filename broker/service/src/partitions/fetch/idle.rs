//! The partitions that a consumer has read to their end. Those of a Kafka consumer keep waiting on their replicas between its
//! fetches, so a fetch visits only those that have woken.
//!
//! Neither a new log start nor a high watermark beyond the last stable offset wakes a reader, so a wide session reports
//! those late.

use super::ready_queue::ReadyQueue;
use crate::{
    Context, Partitions,
    security::clients::{ClientTracker, Reading},
};
use cairn_replication::{FetchWaker, ReadRequest, Replicas};
use std::{collections::HashMap, fmt, sync::Arc};

/// Reads that wait for records or for a change of leadership. The caller identifies each by a token.
pub struct IdleReads {
    replicas: Replicas,
    pub(super) ready: Arc<ReadyQueue>,
    waker: Arc<dyn FetchWaker>,
    client: ClientTracker,
    requests: HashMap<u64, (ReadRequest, Reading)>,
}

impl IdleReads {
    /// Creates an empty set for the caller's reads.
    pub fn new(partitions: &Partitions, context: &Context) -> Self {
        let ready = Arc::new(ReadyQueue::default());
        let client = context.tracker.clone();
        Self {
            replicas: partitions.replicas.clone(),
            waker: ready.clone(),
            ready,
            client,
            requests: HashMap::new(),
        }
    }

    /// Adds a read under an unused token. Returns `false`, and adds nothing, if the read would already return something.
    pub fn park(&mut self, token: u64, request: ReadRequest) -> bool {
        let ReadRequest { partition, offset, isolation, .. } = request;
        let is_parked = self.replicas.wait_readable(partition, offset, isolation, &self.waker, token);
        if is_parked {
            self.requests.insert(token, (request, self.client.start_reading(partition.topic)));
        }
        is_parked
    }

    /// Removes a read, if the token has one.
    pub fn remove(&mut self, token: u64) -> Option<ReadRequest> {
        let (request, _) = self.requests.remove(&token)?;
        self.replicas.cancel_wait(request.partition, &self.waker, token);
        Some(request)
    }

    /// Removes the read that has woken first.
    pub fn pop_woken(&mut self) -> Option<(u64, ReadRequest)> {
        loop {
            let token = self.ready.pop()?;
            if let Some(request) = self.remove(token) {
                return Some((token, request));
            }
        }
    }

    /// Waits until a read has woken. Cancel-safe.
    pub(crate) async fn woken(&self) {
        self.ready.pushed().await;
    }

    pub(super) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }
}

impl Drop for IdleReads {
    fn drop(&mut self) {
        for (token, (request, _)) in &self.requests {
            self.replicas.cancel_wait(request.partition, &self.waker, *token);
        }
    }
}

impl fmt::Debug for IdleReads {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IdleReads").field("reads", &self.requests.len()).finish_non_exhaustive()
    }
}

//! Schedules reads from disk. A long one yields to commits and may take a second, so it must not keep a read permit or a
//! session's credit from reads near the log end.

use super::FetchSession;
use crate::{Partitions, security::ClientTracker};
use cairn_replication::{FetchError, Read, ReadRequest, Residency};
use std::time::Duration;

/// How often a read that waits for the disk checks whether this broker still serves its partition.
const ROLE_CHECK_INTERVAL: Duration = Duration::from_millis(500);

impl FetchSession {
    /// Starts a read that is probably short, and queues any other for [`Self::start_queued_read`].
    pub(super) fn start_or_queue_read(&mut self, token: u64, request: ReadRequest) {
        let replicas = &self.partitions.replicas;
        if replicas.is_blocked(request.partition) || replicas.is_tail(request.partition, request.offset) {
            return self.read_cold(token, request);
        }
        if self.queued_reads.len() > 2 * self.subscriptions.len() {
            self.queued_reads.retain(|token| self.subscriptions.contains_key(token));
        }
        self.queued_reads.push_back(token);
    }

    /// Starts the first queued read, unless the reads in flight would then hold more than about half of the credit. Returns
    /// whether it has left the queue.
    pub(super) fn start_queued_read(&mut self) -> bool {
        let Some(&token) = self.queued_reads.front() else { return false };
        let bytes_max = self.bytes_max(token).unwrap_or(0);
        let credit_bytes = usize::try_from(self.credit_bytes).unwrap_or(0);
        if !self.cold.is_empty() && credit_bytes < bytes_max.saturating_mul(self.cold.len() + 2) {
            return false;
        }
        self.queued_reads.pop_front();
        if let Some(active) = self.subscriptions.get(&token) {
            let request = ReadRequest { bytes_max, ..active.subscription.request };
            self.read_cold(token, request);
        }
        true
    }
}

impl Partitions {
    /// Like [`Self::read_blocking`], and counts the read towards the client's load on the disks.
    pub(super) async fn read_blocking_for(
        &self,
        client: &ClientTracker,
        request: ReadRequest,
    ) -> Result<Read, FetchError> {
        let read = self.read_blocking(request).await?;
        if !read.batches.is_empty() {
            client.count_cold_read(read.batches.len());
        }
        Ok(read)
    }

    /// Reads on a blocking thread. Read permits are scarce, so do not call this for a log that is blocked on disk I/O.
    /// Stops waiting once the client must read from another broker, because the disk may hang.
    pub(crate) async fn read_blocking(&self, request: ReadRequest) -> Result<Read, FetchError> {
        let mut read = std::pin::pin!(self.read_with_permit(request));
        loop {
            tokio::select! {
                biased;
                outcome = &mut read => return outcome,
                () = self.base.sleep(ROLE_CHECK_INTERVAL) => self.check_still_served(request)?,
            }
        }
    }

    /// Fails if this broker has stalled, or no longer has the role that the read needs. Does not wait for a disk.
    pub(super) fn check_still_served(&self, request: ReadRequest) -> Result<(), FetchError> {
        let offsets_only = ReadRequest { bytes_max: 0, last_epoch: None, ..request };
        match self.replicas.read(&offsets_only, Residency::Required) {
            Err(error @ (FetchError::NotLeader | FetchError::FencedLeaderEpoch { .. })) => Err(error),
            _ if self.is_stalled() => Err(FetchError::NotLeader),
            _ => Ok(()),
        }
    }

    async fn read_with_permit(&self, request: ReadRequest) -> Result<Read, FetchError> {
        let admission = &self.base.admission;
        let permit = match self.replicas.is_tail(request.partition, request.offset) {
            true => admission.acquire_short_read().await,
            false => admission.acquire_cold_read().await,
        };
        self.metrics.cold_reads.inc();
        let replicas = self.replicas.clone();
        let read = self.base.host.run_blocking(move || {
            let _permit = permit;
            replicas.read(&request, Residency::MayBlock)
        });
        read.await.unwrap_or_else(|_cancelled| Err(FetchError::Storage("the broker is shutting down".into())))
    }
}

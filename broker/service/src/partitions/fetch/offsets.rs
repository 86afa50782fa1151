//! Offset lookups by position or timestamp. A timestamp lookup may read an index or a batch from disk, so all lookups
//! of such a request run on one blocking thread, under one read permit. Searches of the remote store follow, without a permit.

use super::remote::still_loading;
use crate::{Access, AdmissionError, Context, ListenerKind, Partitions, ServiceBug};
use cairn_base::ids::{LeaderEpoch, Offset, TopicPartition};
use cairn_replication::{FetchError, Isolation, OffsetLookup, OffsetQuery, Residency};
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use std::time::Duration;

/// How long a request waits for the remote store. It then returns the other partitions' results, before the client gives up.
const REMOTE_WAIT_MAX: Duration = Duration::from_secs(10);
/// Up to this many lookups in memory run on the caller's thread. More would delay its other tasks.
const INLINE_LOOKUPS_MAX: usize = 1000;

/// One offset lookup.
#[derive(Clone, Debug)]
pub struct OffsetRequest {
    /// The partition to query.
    pub partition: TopicPartition,
    /// The current leader epoch, as the client knows it.
    pub leader_epoch: Option<LeaderEpoch>,
    /// The offset to look up.
    pub query: OffsetQuery,
    /// Whether only the records below the last stable offset count.
    pub isolation: Isolation,
}

impl OffsetRequest {
    fn reads_disk(&self) -> bool {
        matches!(self.query, OffsetQuery::Timestamp(_) | OffsetQuery::MaxTimestamp)
    }

    /// Whether the lookup takes no lock that is held during disk I/O.
    fn never_blocks(&self) -> bool {
        matches!(self.query, OffsetQuery::Earliest | OffsetQuery::Latest)
    }
}

/// Why a whole offset request failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ListOffsetsError {
    /// Admission control rejected the call.
    #[error(transparent)]
    Rejected(#[from] AdmissionError),
    /// The deadline passed; nothing was changed.
    #[error("the offset lookup timed out: request fewer partitions, or retry")]
    TimedOut,
}

impl ListOffsetsError {
    /// Whether the same request may succeed later.
    pub fn retryable(&self) -> bool {
        match self {
            Self::Rejected(rejection) => rejection.retryable(),
            Self::TimedOut => true,
        }
    }
}

/// A request for the end offset of a leader epoch.
#[derive(Clone, Copy, Debug)]
pub struct EpochRequest {
    /// The partition to query.
    pub partition: TopicPartition,
    /// The current epoch, as the client knows it.
    pub leader_epoch: Option<LeaderEpoch>,
    /// The epoch whose end offset is requested.
    pub epoch: LeaderEpoch,
}

/// The requested epoch, or the largest one below it, and the offset after its last record. `None` for an epoch that had
/// no leader.
pub type EpochEnd = Option<(LeaderEpoch, Offset)>;

impl Partitions {
    /// Returns the end offset of a leader epoch.
    ///
    /// # Errors
    /// The partition cannot be read on this broker.
    pub async fn epoch_end(&self, request: EpochRequest) -> Result<EpochEnd, FetchError> {
        let EpochRequest { partition, leader_epoch, epoch } = request;
        let proved = self.replicas.prove_leadership(partition, leader_epoch).await;
        proved.map_err(|error| self.map_not_leader(partition, error))?;
        let replicas = self.replicas.clone();
        let lookup = move |residency| replicas.epoch_end(partition, epoch, leader_epoch, residency);
        let end = match lookup(Residency::Required) {
            // The log is blocked on disk I/O.
            Err(FetchError::WouldBlock) => {
                self.base.host.run_blocking(move || lookup(Residency::MayBlock)).await.unwrap_or_else(
                    |_cancelled| Err(FetchError::Storage("the broker is shutting down".into())),
                )
            }
            end => end,
        };
        match end.map_err(|error| self.map_not_leader(partition, error))? {
            Some(local) => self.remote_epoch_end(partition, epoch, local).await.map(Some),
            None => Ok(None),
        }
    }

    /// Returns one result per lookup, in request order.
    ///
    /// # Errors
    /// Too many lookups, a timeout, or the broker is shutting down. A partition's error is returned in its own result.
    pub async fn list_offsets(
        &self,
        context: &Context,
        requests: Vec<OffsetRequest>,
    ) -> Result<Vec<Result<OffsetLookup, FetchError>>, ListOffsetsError> {
        let timeout = self.base.admission.admit(context, Access::Authenticated)?;
        match context.listener {
            // A consumer looks up all its partitions at once, and retries indefinitely if rejected. The lower limit
            // therefore applies only to lookups that read the log.
            ListenerKind::Kafka => {
                let searches = requests.iter().filter(|request| request.reads_disk()).count();
                self.base.admission.check_item_count(searches)?;
                self.base.admission.check_subscription_count(requests.len())?;
            }
            ListenerKind::Grpc | ListenerKind::Http => {
                self.base.admission.check_item_count(requests.len())?
            }
        }
        let started = self.base.clock.now();
        let mut results = self
            .base
            .with_timeout(timeout, self.list_proved(requests.clone()))
            .await
            .ok_or(ListOffsetsError::TimedOut)?;
        let left = (timeout - timeout / 10).saturating_sub(self.base.clock.now().since(started));
        self.base.with_timeout(left.min(REMOTE_WAIT_MAX), self.list_remote(requests, &mut results)).await;
        Ok(results)
    }

    /// Runs lookups that the broker needs itself, without a time limit.
    pub(crate) async fn look_up_offsets(
        &self,
        requests: Vec<OffsetRequest>,
    ) -> Vec<Result<OffsetLookup, FetchError>> {
        let mut results = self.list_blocking(requests.clone()).await;
        self.list_remote(requests, &mut results).await;
        results
    }

    /// Extends the local results to the tiered records. If cancelled, it leaves an error for each unfinished lookup.
    async fn list_remote(
        &self,
        requests: Vec<OffsetRequest>,
        results: &mut [Result<OffsetLookup, FetchError>],
    ) {
        let mut searches = Vec::new();
        for (OffsetRequest { partition, query, .. }, result) in requests.into_iter().zip(results) {
            if let Ok(local) = *result
                && matches!(
                    query,
                    OffsetQuery::Timestamp(_) | OffsetQuery::MaxTimestamp | OffsetQuery::EpochEnd(_)
                )
                && self.has_remote_records(partition)
            {
                *result = Err(still_loading());
                searches.push(async move {
                    *result =
                        async { self.remote_reader()?.list_offset(partition, query, local).await }.await;
                });
            }
        }
        let mut running = FuturesUnordered::new();
        for search in searches {
            if running.len() >= self.remote_loads_max() {
                running.next().await;
            }
            running.push(search);
        }
        while running.next().await.is_some() {}
    }

    async fn list_proved(&self, requests: Vec<OffsetRequest>) -> Vec<Result<OffsetLookup, FetchError>> {
        // An outdated log start is harmless: it is too low, and a fetch from there is out of range.
        let prove = |request: &OffsetRequest| {
            let needs_proof = !matches!(request.query, OffsetQuery::Earliest | OffsetQuery::EarliestLocal)
                && !self.base.planted.is(ServiceBug::LookupWithoutProof);
            needs_proof.then(|| self.replicas.prove_leadership(request.partition, request.leader_epoch))
        };
        let proofs: Vec<_> = requests.iter().map(prove).collect();
        let mut results = self.list_blocking(requests).await;
        for (result, proof) in results.iter_mut().zip(proofs) {
            if let Some(proof) = proof.filter(|_| result.is_ok())
                && proof.await.is_err()
            {
                *result = Err(FetchError::NotLeader);
            }
        }
        results
    }

    fn list_local(&self, requests: Vec<OffsetRequest>) -> Vec<Result<OffsetLookup, FetchError>> {
        let look_up = |request: OffsetRequest| {
            let OffsetRequest { partition, leader_epoch, query, isolation } = request;
            let result = self.replicas.list_offset_in(partition, query, isolation, leader_epoch);
            result.map_err(|error| self.map_not_leader(partition, error))
        };
        requests.into_iter().map(look_up).collect()
    }

    async fn list_blocking(&self, requests: Vec<OffsetRequest>) -> Vec<Result<OffsetLookup, FetchError>> {
        if requests.len() <= INLINE_LOOKUPS_MAX && requests.iter().all(OffsetRequest::never_blocks) {
            return self.list_local(requests);
        }
        let permit = match requests.iter().any(OffsetRequest::reads_disk) {
            true => self.base.admission.acquire_cold_read().await,
            false => self.base.admission.acquire_short_read().await,
        };
        let partitions = self.clone();
        let count = requests.len();
        let results = self.base.host.run_blocking(move || {
            let _permit = permit;
            partitions.list_local(requests)
        });
        // The task is cancelled only when the process exits.
        results
            .await
            .unwrap_or_else(|_| vec![Err(FetchError::Storage("the broker is shutting down".into())); count])
    }
}

//! Connects both fetch paths to the tier's reader. A cache miss parks only its own partition, and takes no read permit.

use crate::Partitions;
use cairn_base::ids::{LeaderEpoch, Offset, TopicPartition};
use cairn_replication::{FetchError, Read, ReadRequest};
use cairn_tier::read::{Reader, Waiter};
use std::time::Duration;

/// How long a request waits for a manifest's leader epochs. The download continues, for the client's retry.
const EPOCHS_TIMEOUT: Duration = Duration::from_secs(2);

/// The error of a request that cannot wait any longer for a download.
pub(super) fn still_loading() -> FetchError {
    FetchError::Remote("the remote store has not responded yet: retry, and check `cairn tier status`".into())
}

impl Partitions {
    /// Whether a read would need the remote store.
    pub fn is_remote(&self, request: &ReadRequest) -> bool {
        self.is_remote_at(request.partition, request.offset)
    }

    /// Whether this offset is only in the remote store.
    pub fn is_remote_at(&self, partition: TopicPartition, offset: Offset) -> bool {
        let starts = self.tier.get().and_then(|_| self.replicas.starts(partition));
        starts.is_some_and(|(_, local_start)| offset < local_start)
    }

    /// Whether some of the partition's records are only in the remote store.
    pub(super) fn has_remote_records(&self, partition: TopicPartition) -> bool {
        self.replicas.starts(partition).is_some_and(|(log_start, local_start)| log_start < local_start)
    }

    pub(crate) fn remote_reader(&self) -> Result<&Reader, FetchError> {
        self.tier.get().map(|tier| tier.reader()).ok_or_else(|| {
            FetchError::Remote(format!(
                "the records are tiered, and broker {} has no store: set its remote-store",
                self.base.id
            ))
        })
    }

    /// See [`Reader::loads_per_consumer`].
    pub(crate) fn remote_loads_max(&self) -> usize {
        self.tier.get().map_or(1, |tier| tier.reader().loads_per_consumer())
    }

    /// See [`Reader::try_read`].
    pub(crate) fn read_remote(
        &self,
        request: &ReadRequest,
        waiter: Option<Waiter<'_>>,
    ) -> Result<Read, FetchError> {
        self.remote_reader()?.try_read(request, waiter)
    }

    /// Corrects the end of an epoch that the local log may have forgotten.
    pub(super) async fn remote_epoch_end(
        &self,
        partition: TopicPartition,
        epoch: LeaderEpoch,
        local: (LeaderEpoch, Offset),
    ) -> Result<(LeaderEpoch, Offset), FetchError> {
        let starts = self.replicas.starts(partition);
        if starts.is_none_or(|(log_start, local_start)| log_start >= local_start || local.1 > local_start) {
            return Ok(local);
        }
        let lookup = Box::pin(self.remote_reader()?.epoch_end(partition, epoch, Some(local)));
        Ok(self.base.with_timeout(EPOCHS_TIMEOUT, lookup).await.ok_or_else(still_loading)??.unwrap_or(local))
    }
}

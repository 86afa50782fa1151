//! Stores and fetches the offsets of a group without members. Only the transactional id keeps two writers of such a group apart.

use super::{Transaction, TransactionError, TransactionalProducer};
use crate::{
    GroupOffset, admin::group_offset, clock, connection::transactions_client,
    consumer::group::OFFSETS_PER_REQUEST_MAX, coordinator::Coordinator,
};
use cairn_proto::v1::{CommitTransactionOffsetsRequest, FetchOffsetsRequest, OffsetToCommit};

impl Transaction<'_> {
    /// Adds offsets for a group without members. Each entry is a topic, a partition, the next offset to read and a metadata string.
    /// Cancelling the call aborts the transaction.
    ///
    /// The coordinator checks no membership, so all writers of the group must share one transactional id.
    ///
    /// # Errors
    /// See [`TransactionError`].
    pub async fn set_group_offsets(
        &mut self,
        group: &str,
        offsets: Vec<(String, u32, i64, String)>,
    ) -> Result<(), TransactionError> {
        let coordinator = self.owner.group_coordinator(group);
        self.set_offsets_at(&coordinator, offsets).await
    }

    async fn set_offsets_at(
        &mut self,
        coordinator: &Coordinator,
        offsets: Vec<(String, u32, i64, String)>,
    ) -> Result<(), TransactionError> {
        let to_commit = |(topic, partition, offset, metadata)| OffsetToCommit {
            topic,
            partition,
            offset,
            metadata,
            leader_epoch: -1,
            ..OffsetToCommit::default()
        };
        let offsets: Vec<OffsetToCommit> = offsets.into_iter().map(to_commit).collect();
        let mut requests = Vec::new();
        for chunk in offsets.chunks(OFFSETS_PER_REQUEST_MAX) {
            requests.push(CommitTransactionOffsetsRequest {
                group: coordinator.name.clone(),
                offsets: chunk.to_vec(),
                ..CommitTransactionOffsetsRequest::default()
            });
        }
        self.check().await?;
        self.failure =
            Some(TransactionError::Aborted { reason: "`set_group_offsets` was cancelled".to_owned() });
        match self.send_offsets(coordinator, requests).await {
            Ok(()) => {
                self.failure = None;
                Ok(())
            }
            Err(error) => Err(self.fail(error).await),
        }
    }
}

impl TransactionalProducer {
    /// Returns the offsets in `topic` that this producer and its predecessors have committed with
    /// [`set_group_offsets`](Transaction::set_group_offsets).
    ///
    /// # Errors
    /// See [`TransactionError`]. The topic must exist.
    pub async fn fetch_group_offsets(
        &mut self,
        group: &str,
        topic: &str,
    ) -> Result<Vec<GroupOffset>, TransactionError> {
        // A deposed coordinator may report old offsets, but cannot acknowledge a write. The fetch therefore goes to a coordinator
        // that has just accepted an offset, which the abort discards.
        let coordinator = self.group_coordinator(group);
        let mut transaction = self.begin();
        transaction.owner.aborts.exempt();
        transaction.set_offsets_at(&coordinator, vec![(topic.to_owned(), 0, 0, String::new())]).await?;
        transaction.abort().await?;
        let request = FetchOffsetsRequest { group: group.to_owned(), topics: Vec::new() };
        let deadline = clock::after(coordinator.core.options.request_timeout);
        let response = coordinator.call(deadline, |channel| {
            let request = request.clone();
            async move { transactions_client(channel).fetch_stable_offsets(request).await }
        });
        let response = response.await.map_err(TransactionError::of_request)?;
        Ok(response.offsets.into_iter().filter(|entry| entry.topic == topic).map(group_offset).collect())
    }
}

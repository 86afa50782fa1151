//! Transactions. A [`TransactionalProducer`] wraps an ordinary producer whose batches are transactional, and a
//! [`Transaction`] borrows it from `begin` to the commit or the abort.
//!
//! Invariant: a commit is requested only if every call on the transaction succeeded and every record was acknowledged.

mod builder;
mod error;
mod group_offsets;
mod producer;
mod responses;

pub use builder::TransactionalProducerBuilder;
pub use error::TransactionError;
pub use producer::TransactionalProducer;

use crate::{
    ConsumedRecord, Delivery, GroupConsumer, GroupError, Record, clock, connection::transactions_client,
    consumer::group::ConsumedOffsets, coordinator::Coordinator,
};
use cairn_proto::v1::CommitTransactionOffsetsRequest;

/// Records and consumer offsets that take effect together or not at all. Dropping it aborts it in the background.
///
/// The first error aborts the transaction, and all later calls on it fail too. After any end without a commit, a consumer that
/// had uncommitted records must [`rewind`](GroupConsumer::rewind) before its positions can be committed.
#[derive(Debug)]
#[must_use = "a transaction is aborted unless `commit` is called"]
pub struct Transaction<'a> {
    owner: &'a mut TransactionalProducer,
    /// Why the transaction cannot commit.
    failure: Option<TransactionError>,
    /// An attempt to add offsets got no response, so it may still arrive and overwrite offsets that are added later.
    has_stray_offsets: bool,
}

impl Drop for Transaction<'_> {
    fn drop(&mut self) {
        self.owner.on_drop();
    }
}

impl<'a> Transaction<'a> {
    fn new(owner: &'a mut TransactionalProducer) -> Self {
        Self { owner, failure: None, has_stray_offsets: false }
    }

    /// Queues a record, as [`Producer::send`](crate::Producer::send) does. If the record fails later, the commit fails.
    /// Cancel-safe.
    ///
    /// # Errors
    /// Fails if the record cannot be queued or an earlier one has failed.
    pub async fn send(&mut self, record: Record) -> Result<(), TransactionError> {
        self.send_with_delivery(record).await.map(drop)
    }

    /// Like [`send`](Self::send), but also returns the [`Delivery`] that resolves to the record's offset. A delivered
    /// record is still invisible until the transaction commits.
    ///
    /// # Errors
    /// The same as for `send`.
    pub async fn send_with_delivery(&mut self, record: Record) -> Result<Delivery, TransactionError> {
        self.check().await?;
        match self.owner.producer.send(record).await {
            Ok(delivery) => {
                self.owner.mark_open();
                Ok(delivery)
            }
            Err(error) => Err(self.fail(TransactionError::of_record(error)).await),
        }
    }

    /// Sends all queued records immediately, and waits until they are acknowledged. Cancel-safe.
    ///
    /// # Errors
    /// Fails if one of the transaction's records failed.
    pub async fn flush(&mut self) -> Result<(), TransactionError> {
        self.check().await?;
        self.owner.producer.wait_for_pending().await;
        match self.owner.producer.transaction_failure() {
            None => Ok(()),
            Some(error) => Err(self.fail(TransactionError::of_record(error)).await),
        }
    }

    /// Adds the consumer's positions after all records that it has returned. They become the group's committed offsets if
    /// the transaction commits. Cancelling the call aborts the transaction.
    ///
    /// Commit before the next call to the consumer after [`GroupEvent::Revoked`](crate::GroupEvent::Revoked), because
    /// that call releases the partitions.
    ///
    /// # Errors
    /// Fails with [`Aborted`](TransactionError::Aborted) if one of these happened since the consumer's last
    /// [`rewind`](GroupConsumer::rewind), while it had uncommitted records:
    ///
    /// * It gave up their partition, even if it has regained it.
    /// * A transaction ended without a commit. This counts the transactions of this producer, of others that were given this
    ///   consumer, and those of this client that ended before this producer was built.
    ///
    /// Fails with [`InvalidOptions`](TransactionError::InvalidOptions) if the consumer commits automatically.
    ///
    /// # Examples
    /// ```no_run
    /// use cairn_client::Record;
    ///
    /// # async fn example(client: cairn_client::Client) -> Result<(), cairn_client::Error> {
    /// let mut producer = client.producer().transactional("archiver-1").build().await?;
    /// let mut consumer = client.consumer().group("archiver").topics(["orders"]).manual_commit().build().await?;
    /// while let Some(order) = consumer.next_record().await {
    ///     // The copy and the order's offset commit together, so each order is archived exactly once.
    ///     let mut transaction = producer.begin();
    ///     transaction.send(Record::to("archive").value(order?.value.unwrap_or_default())).await?;
    ///     transaction.commit_offsets(&consumer).await?;
    ///     transaction.commit().await?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub async fn commit_offsets(&mut self, consumer: &GroupConsumer) -> Result<(), TransactionError> {
        self.commit_offsets_before(consumer, &[]).await
    }

    /// Like [`commit_offsets`](Self::commit_offsets), for an application that reads ahead of its transactions.
    ///
    /// `unprocessed` holds records that the consumer has returned and that belong to a later transaction. It must include
    /// the first such record of each partition, whose offset is then committed instead of the consumer's position.
    ///
    /// # Errors
    /// The same as for `commit_offsets`.
    pub async fn commit_offsets_before(
        &mut self,
        consumer: &GroupConsumer,
        unprocessed: &[&ConsumedRecord],
    ) -> Result<(), TransactionError> {
        self.commit_offsets_with_metadata(consumer, unprocessed, |_, _| String::new()).await
    }

    /// Like [`commit_offsets_before`](Self::commit_offsets_before). `metadata` returns the string to store with the offset of a topic's
    /// partition, of at most 4,096 bytes.
    ///
    /// # Errors
    /// The same as for `commit_offsets`.
    pub async fn commit_offsets_with_metadata(
        &mut self,
        consumer: &GroupConsumer,
        unprocessed: &[&ConsumedRecord],
        metadata: impl Fn(&str, u32) -> String,
    ) -> Result<(), TransactionError> {
        self.check().await?;
        self.failure =
            Some(TransactionError::Aborted { reason: "`commit_offsets` was cancelled".to_owned() });
        match self.add_offsets(consumer, unprocessed, metadata).await {
            Ok(()) => {
                self.failure = None;
                Ok(())
            }
            Err(error) => Err(self.fail(error).await),
        }
    }

    /// Flushes and commits. When this succeeds, the outcome is durable, and consumers see the records shortly after.
    ///
    /// If the future is cancelled, the transaction may or may not commit:
    /// [`retry_commit`](TransactionalProducer::retry_commit) returns the outcome.
    ///
    /// # Errors
    /// See [`TransactionError`].
    pub async fn commit(mut self) -> Result<(), TransactionError> {
        self.flush().await?;
        self.owner.commit().await
    }

    /// Aborts, and waits for the coordinator's confirmation. Records that were not sent yet are discarded.
    ///
    /// # Errors
    /// Fails if the producer is fenced or the abort is not confirmed. This transaction never commits either way.
    pub async fn abort(self) -> Result<(), TransactionError> {
        self.owner.start_abort();
        self.owner.prepare().await
    }

    /// Fails unless the transaction can still commit. Waits for the abort of the previous transaction.
    async fn check(&mut self) -> Result<(), TransactionError> {
        if let Some(failure) = &self.failure {
            self.owner.start_abort();
            return Err(failure.clone());
        }
        let failure = match self.owner.prepare().await {
            Ok(()) => return Ok(()),
            Err(TransactionError::Unreachable(reason)) => TransactionError::Aborted {
                reason: format!("the coordinator has not confirmed the previous abort: {reason}"),
            },
            Err(error) => error,
        };
        Err(self.failure.insert(failure).clone())
    }

    /// Aborts because of `cause`, and returns the error to report.
    async fn fail(&mut self, cause: TransactionError) -> TransactionError {
        tracing::debug!(parent: &self.owner.span, %cause, "aborting a transaction");
        // Set first, in case the caller cancels the abort.
        self.failure = Some(cause.clone());
        let failure = self.owner.abort_after(cause).await;
        self.failure.insert(failure).clone()
    }

    async fn add_offsets(
        &mut self,
        consumer: &GroupConsumer,
        unprocessed: &[&ConsumedRecord],
        metadata: impl Fn(&str, u32) -> String,
    ) -> Result<(), TransactionError> {
        if consumer.watch_aborts(&self.owner.aborts) {
            // If this abort counted for all consumers of the producer, two of them could force each other to rewind indefinitely.
            self.owner.aborts.exempt();
            self.owner.offsets.iter().for_each(ConsumedOffsets::on_abort);
            return Err(TransactionError::Aborted { reason: GroupError::RewindRequired.to_string() });
        }
        let offsets = consumer.consumed_offsets(unprocessed)?;
        let mut requests = offsets.requests();
        for offset in requests.iter_mut().flat_map(|request| &mut request.offsets) {
            offset.metadata = metadata(&offset.topic, offset.partition);
        }
        self.send_offsets(offsets.coordinator(), requests).await?;
        self.owner.offsets.push(offsets);
        Ok(())
    }

    /// Fills in the producer's fields, and sends the requests to their group's coordinator.
    async fn send_offsets(
        &mut self,
        coordinator: &Coordinator,
        requests: Vec<CommitTransactionOffsetsRequest>,
    ) -> Result<(), TransactionError> {
        if self.has_stray_offsets {
            let reason = "a delayed request from an earlier `commit_offsets` could overwrite the offsets";
            return Err(TransactionError::Aborted { reason: reason.to_owned() });
        }
        let deadline = clock::after(coordinator.core.options.request_timeout);
        for request in requests {
            let request = CommitTransactionOffsetsRequest {
                transactional_id: self.owner.transactional_id().to_owned(),
                producer: Some(self.owner.identity()),
                ..request
            };
            self.owner.mark_open();
            let mut attempts = 0;
            let response = coordinator.call(deadline, |channel| {
                attempts += 1;
                let request = request.clone();
                async move { transactions_client(channel).commit_offsets(request).await }
            });
            responses::of_offsets(response.await)?;
            self.has_stray_offsets |= attempts > 1;
        }
        Ok(())
    }
}

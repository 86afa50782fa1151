//! Transaction administration: listing, describing and aborting transactions, and finding the ones that hold back a
//! partition's last stable offset.

use super::{Admin, cluster::no_grpc_message, rejection};
use crate::{
    AdminError, BrokerChannel, clock,
    connection::transactions_client,
    coordinator::{Coordinator, RequestError, Subject},
    response::Answer,
};
use cairn_proto::v1::{
    self, ListOpenTransactionsRequest, ListTransactionsRequest, TransactionalIdRequest,
    transactions_client::TransactionsClient,
};
use futures_util::future::try_join_all;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tonic::{Response, Status};

/// The state of a transactional id, as its coordinator reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TransactionDescription {
    /// The transactional id.
    pub transactional_id: String,
    /// `Empty`, `Ongoing`, `PrepareCommit`, `PrepareAbort`, `CompleteCommit` or `CompleteAbort`.
    pub state: String,
    /// The producer id.
    pub producer_id: i64,
    /// The current producer epoch.
    pub producer_epoch: i32,
    /// How long a transaction may stay open before the coordinator aborts it.
    pub timeout: Duration,
    /// When the open transaction began, in milliseconds since the Unix epoch. `None` if no transaction is open.
    pub started_ms: Option<i64>,
    /// How long the open transaction has been open. `None` if no transaction is open.
    pub open_for: Option<Duration>,
    /// The topics and partitions of the open transaction, and those that wait for a marker.
    pub partitions: Vec<(String, u32)>,
    /// The id of the broker that coordinates the transactional id.
    pub coordinator: u32,
}

/// A transaction that has records but no marker in one partition, as the partition's leader reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct OpenTransaction {
    /// The topic name.
    pub topic: String,
    /// The partition number.
    pub partition: u32,
    /// The producer id. [`Admin::list_transactions`] maps it to a transactional id.
    pub producer_id: i64,
    /// The producer epoch of the transaction's records.
    pub producer_epoch: i32,
    /// The offset of the transaction's first record in this partition.
    pub first_offset: i64,
    /// How long the transaction has been open in this partition.
    pub open_for: Duration,
    /// The partition's last stable offset. The oldest open transaction holds it back.
    pub last_stable_offset: i64,
    /// The partition's high watermark.
    pub high_watermark: i64,
}

/// The result of [`Admin::abort_transaction`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AbortOutcome {
    /// A transaction was open. It is aborted, and its producer is fenced.
    Aborted,
    /// No transaction was open. This is also the result if an earlier attempt aborted it and its response was lost.
    NotOpen,
    /// The transactional id does not exist.
    UnknownId,
}

impl Admin {
    /// Lists all transactional ids, sorted.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn list_transactions(&self) -> Result<Vec<TransactionDescription>, AdminError> {
        let responses =
            self.call_brokers(|mut client| async move { client.list(ListTransactionsRequest {}).await });
        let all = responses.await?.into_iter().flat_map(|response| response.transactions);
        // Two brokers may report an id while its coordinator moves.
        let by_id: BTreeMap<_, _> =
            all.map(|found| (found.transactional_id.clone(), description(found))).collect();
        Ok(by_id.into_values().collect())
    }

    /// Lists the open transactions of every partition that has a leader, sorted by topic, partition and first offset.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn open_transactions(&self) -> Result<Vec<OpenTransaction>, AdminError> {
        let responses = self
            .call_brokers(|mut client| async move { client.list_open(ListOpenTransactionsRequest {}).await });
        let all =
            responses.await?.into_iter().flat_map(|response| response.transactions).map(open_transaction);
        let sorted: BTreeMap<_, _> =
            all.map(|open| ((open.topic.clone(), open.partition, open.first_offset), open)).collect();
        Ok(sorted.into_values().collect())
    }

    /// Returns the state of a transactional id, or `None` if it does not exist.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn describe_transaction(
        &self,
        transactional_id: &str,
    ) -> Result<Option<TransactionDescription>, AdminError> {
        let response = self.call(Subject::TransactionalId, transactional_id, |mut client| {
            let request = TransactionalIdRequest { transactional_id: transactional_id.to_owned() };
            async move { client.describe(request).await }
        });
        Ok(response.await.map_err(admin_error)?.transaction.map(description))
    }

    /// Aborts the open transaction of a transactional id and fences its producer.
    ///
    /// # Errors
    /// See [`AdminError`].
    ///
    /// # Examples
    /// ```no_run
    /// use std::time::Duration;
    ///
    /// # async fn example(admin: cairn_client::Admin) -> Result<(), cairn_client::Error> {
    /// // Abort the transactions that have been open for more than ten minutes.
    /// for transaction in admin.list_transactions().await? {
    ///     if transaction.open_for.is_some_and(|age| age > Duration::from_secs(600)) {
    ///         admin.abort_transaction(&transaction.transactional_id).await?;
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub async fn abort_transaction(&self, transactional_id: &str) -> Result<AbortOutcome, AdminError> {
        let mut was_sent = false;
        let response = self.call(Subject::TransactionalId, transactional_id, |mut client| {
            was_sent = true;
            let request = TransactionalIdRequest { transactional_id: transactional_id.to_owned() };
            async move { client.abort(request).await }
        });
        match response.await {
            Ok(response) if response.aborted => Ok(AbortOutcome::Aborted),
            Ok(response) if response.is_known => Ok(AbortOutcome::NotOpen),
            Ok(_) => Ok(AbortOutcome::UnknownId),
            Err(RequestError::Unreachable(reason)) if was_sent => Err(AdminError::OutcomeUnknown { reason }),
            Err(error) => Err(admin_error(error)),
        }
    }

    async fn call<T: Answer, F>(
        &self,
        subject: Subject,
        name: &str,
        mut request: impl FnMut(TransactionsClient<BrokerChannel>) -> F,
    ) -> Result<T, RequestError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let core = &self.handle.core;
        let coordinator = Coordinator::of(Arc::clone(core), subject, name.to_owned());
        let deadline = clock::after(core.options.request_timeout);
        coordinator.call(deadline, |channel| request(transactions_client(channel))).await
    }

    /// Sends a request to all running brokers concurrently.
    async fn call_brokers<T: Answer, F>(
        &self,
        request: fn(TransactionsClient<BrokerChannel>) -> F,
    ) -> Result<Vec<T>, AdminError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let brokers = self.merged_status().await?.brokers;
        let mut calls = Vec::new();
        for broker in brokers.iter().filter(|broker| !broker.fenced) {
            if broker.grpc_address.is_empty() {
                let subject = format!("broker {} may have transactions", broker.broker_id);
                return Err(AdminError::Unreachable(no_grpc_message(&subject)));
            }
            let address = self.handle.core.broker_address(&broker.grpc_address);
            calls.push(async move { self.call(Subject::Broker(broker.broker_id), &address, request).await });
        }
        try_join_all(calls).await.map_err(admin_error)
    }
}

fn admin_error(error: RequestError) -> AdminError {
    match error {
        RequestError::Unreachable(reason) => AdminError::Unreachable(reason),
        RequestError::Rejected(code, reason) => rejection("", code, reason),
        RequestError::Closed => AdminError::Closed,
    }
}

fn description(found: v1::TransactionDescription) -> TransactionDescription {
    let producer = found.producer.unwrap_or_default();
    TransactionDescription {
        transactional_id: found.transactional_id,
        state: found.state,
        producer_id: producer.producer_id,
        producer_epoch: producer.producer_epoch,
        timeout: Duration::from_millis(found.timeout_ms.into()),
        started_ms: found.started_ms,
        open_for: found.started_ms.map(|_| Duration::from_millis(found.open_ms)),
        partitions: super::groups::flatten(found.partitions).collect(),
        coordinator: found.coordinator,
    }
}

fn open_transaction(found: v1::OpenTransaction) -> OpenTransaction {
    let producer = found.producer.unwrap_or_default();
    OpenTransaction {
        topic: found.topic,
        partition: found.partition,
        producer_id: producer.producer_id,
        producer_epoch: producer.producer_epoch,
        first_offset: found.first_offset,
        open_for: Duration::from_millis(found.open_ms),
        last_stable_offset: found.last_stable_offset,
        high_watermark: found.high_watermark,
    }
}

//! Transactions: requests to the coordinator, offsets in transactions, and what operators see. The internal transaction
//! topic is created when the first transactional id needs it.

mod calls;
mod offsets;

pub use calls::{Exchanged, TransactionPeers};
pub use offsets::TransactionRef;

use crate::{
    Access, AdmissionError, Base, Context, Groups, Partitions, TopicError, Topics,
    audit::{Audit, WriteAudit},
    offsets_topic,
    part::part,
};
use cairn_access::Operation;
use cairn_base::ids::{BrokerId, ProducerId};
use cairn_coordinator::transaction::{
    Allocation, Identity, Request, TRANSACTION_TOPIC, TransactionCoordinator, TransactionDescription,
    TransactionError,
};
use cairn_replication::OpenTransactions;
use std::time::Duration;

/// How long a call waits for the coordinator to load the id's partition. Clients retry afterwards.
const READY_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a transaction operation failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum TransactionCallError {
    /// Admission control rejected the call.
    #[error(transparent)]
    Rejected(#[from] AdmissionError),
    /// The cluster cannot use transactions until an operator acts.
    #[error("{0}")]
    Unsupported(String),
    /// The coordinator cannot serve the call now. The call may have taken effect.
    #[error("the transaction coordinator is not available ({0}): retry")]
    NotAvailable(String),
    /// The coordinator returned an error.
    #[error(transparent)]
    Coordinator(#[from] TransactionError),
}

impl From<TopicError> for TransactionCallError {
    fn from(error: TopicError) -> Self {
        Self::NotAvailable(format!("cannot create its topic: {error}"))
    }
}

part! {
    /// Transactions, with the offsets that they commit for groups.
    pub struct Transactions(Fields);
}

/// The state that the clones of [`Transactions`] share.
pub struct Fields {
    base: Base,
    topics: Topics,
    partitions: Partitions,
    groups: Groups,
    coordinator: TransactionCoordinator,
}

impl Transactions {
    /// Creates the part for this broker's transaction coordinator.
    pub fn new(
        topics: Topics,
        partitions: Partitions,
        groups: Groups,
        coordinator: TransactionCoordinator,
    ) -> Self {
        Self::from(Fields { base: topics.base.clone(), topics, partitions, groups, coordinator })
    }

    /// The broker that coordinates a transactional id.
    ///
    /// # Errors
    /// See [`TransactionCallError`].
    pub async fn find_transaction_coordinator(
        &self,
        context: &Context,
        id: &str,
    ) -> Result<BrokerId, TransactionCallError> {
        self.prepare_transactions(context, id, Operation::Describe).await?;
        let partition = self.coordinator.partition_of(id)?;
        let image = self.base.image();
        let record =
            partition.and_then(|partition| image.topic_by_name(TRANSACTION_TOPIC)?.partition(partition));
        let leader = record.and_then(|record| record.leader);
        leader.ok_or_else(|| TransactionCallError::NotAvailable("its partition has no leader".into()))
    }

    /// Passes a request to the coordinator. Its effect is durable when this returns. The caller must have checked the
    /// permissions for any partitions in it.
    ///
    /// # Errors
    /// See [`TransactionCallError`].
    pub async fn transaction_request(
        &self,
        context: &Context,
        id: &str,
        request: Request,
    ) -> Result<Identity, TransactionCallError> {
        let timeout = self.prepare_transactions(context, id, Operation::Write).await?;
        let max = self.base.limits().transaction_timeout_max;
        if matches!(request, Request::Init { timeout, .. } if timeout.is_zero() || timeout > max) {
            return Err(TransactionError::InvalidTimeout { max }.into());
        }
        let audit = match request {
            Request::End { commits: true, .. } => WriteAudit::of_transaction(&self.base, context, id),
            _ => None,
        };
        let result = self.base.with_timeout(timeout, async {
            match self.coordinator.request(id, request.clone(), None).await {
                Err(TransactionError::NeedsProducerId) => {}
                result => return Ok(result?),
            }
            let allocated = self.partitions.next_producer_id().await;
            let producer_id =
                allocated.map_err(|error| TransactionCallError::NotAvailable(error.to_string()))?;
            let allocated = Allocation { producer_id, client: context.client() };
            Ok(self.coordinator.request(id, request, Some(allocated)).await?)
        });
        let result = result
            .await
            .unwrap_or_else(|| Err(TransactionCallError::NotAvailable("its write timed out".into())));
        // A deposed coordinator may have stored the commit before it failed.
        WriteAudit::finish(audit, &result, |_| false);
        result
    }

    /// Aborts an id's open transaction and fences its producer. Returns whether one was open, or `None` for an unknown id.
    ///
    /// # Errors
    /// See [`TransactionCallError`].
    pub async fn abort_transaction(
        &self,
        context: &Context,
        id: &str,
    ) -> Result<Option<bool>, TransactionCallError> {
        self.base.admission.admit(context, Access::transactional_id(Operation::Write, id))?;
        let abort = async {
            match self.transaction_request(context, id, Request::Abort).await {
                Ok(_) => {
                    tracing::info!(
                        event = "transaction_aborted_by_operator",
                        transactional_id = id,
                        "an operator aborted a transaction"
                    );
                    Ok(Some(true))
                }
                Err(TransactionCallError::Coordinator(TransactionError::NothingOpen)) => Ok(Some(false)),
                Err(TransactionCallError::Coordinator(TransactionError::UnknownProducer)) => Ok(None),
                Err(error) => Err(error),
            }
        };
        Audit::begin("abort_transaction").items([id.to_string()].into_iter()).run(abort).await
    }

    /// Describes a transactional id, with the partitions of the topics that the caller may describe. Returns `None` if it is
    /// unknown.
    ///
    /// # Errors
    /// See [`TransactionCallError`].
    pub async fn describe_transaction(
        &self,
        context: &Context,
        id: &str,
    ) -> Result<Option<TransactionDescription>, TransactionCallError> {
        self.prepare_transactions(context, id, Operation::Describe).await?;
        let view = self.base.view(context)?;
        Ok(self.coordinator.describe(id).await?.map(|mut description| {
            description.partitions.retain(|partition| view.visible_topic_by_id(partition.topic).is_some());
            description
        }))
    }

    /// The transactional ids that this broker coordinates and the caller may describe, in order.
    ///
    /// # Errors
    /// See [`TransactionCallError`].
    pub fn list_transactions(
        &self,
        context: &Context,
    ) -> Result<Vec<TransactionDescription>, TransactionCallError> {
        let view = self.base.view(context)?;
        let mut all = self.coordinator.list()?;
        all.retain_mut(|description| {
            description.partitions.retain(|partition| view.visible_topic_by_id(partition.topic).is_some());
            view.permissions
                .allows(Access::transactional_id(Operation::Describe, &description.transactional_id))
        });
        Ok(all)
    }

    /// The open transactions of the partitions that this broker leads, each with its topic's name, for the topics that the
    /// caller may describe.
    ///
    /// # Errors
    /// The broker is shutting down.
    pub fn open_transactions(
        &self,
        context: &Context,
    ) -> Result<Vec<(String, OpenTransactions)>, AdmissionError> {
        let view = self.base.view(context)?;
        let named = |open: OpenTransactions| {
            Some((view.visible_topic_by_id(open.partition.topic)?.name.clone(), open))
        };
        Ok(self.partitions.replicas.open_transactions().into_iter().filter_map(named).collect())
    }

    /// Ensures that the id has a coordinator and waits for it to load. Returns the timeout of the whole call.
    async fn prepare_transactions(
        &self,
        context: &Context,
        id: &str,
        operation: Operation,
    ) -> Result<Duration, TransactionCallError> {
        let timeout = self.base.admission.admit(context, Access::transactional_id(operation, id))?;
        if self.coordinator.partition_of(id)?.is_none() {
            self.ensure_transaction_topic(timeout).await?;
        }
        // If the wait times out, the caller's next coordinator call reports that it is not ready.
        self.base.with_timeout(timeout.min(READY_TIMEOUT), self.coordinator.ready(id)).await;
        Ok(timeout)
    }

    async fn ensure_transaction_topic(&self, timeout: Duration) -> Result<(), TransactionCallError> {
        let image = self.base.image();
        if image.topic_by_name(TRANSACTION_TOPIC).is_some_and(|topic| !topic.internal) {
            return Err(TransactionCallError::Unsupported(format!(
                "transactions need the name {TRANSACTION_TOPIC} for their internal topic: delete the topic of that name"
            )));
        }
        let partitions = self.base.limits().offsets_topic_partitions.min(ProducerId::SHARDS_MAX);
        let configs = offsets_topic::configs();
        Ok(self.topics.ensure_internal_topic(TRANSACTION_TOPIC, partitions, configs, timeout).await?)
    }

    /// Returns the values for metrics. Takes each shard's lock briefly.
    pub(super) fn transaction_values(&self) -> cairn_telemetry::metrics::TransactionValues {
        let partitions = self.partitions.replicas.open_transactions();
        let now_ms = self.base.clock.wall_ms();
        let oldest_ms =
            partitions.iter().flat_map(|partition| partition.open.first()).map(|open| open.started_ms).min();
        let lag =
            |partition: &OpenTransactions| partition.high_watermark.get() - partition.stable_offset.get();
        cairn_telemetry::metrics::TransactionValues {
            counts: self.coordinator.counts(),
            oldest_open: Duration::from_millis(
                oldest_ms.and_then(|ms| (now_ms - ms).try_into().ok()).unwrap_or(0),
            ),
            unstable_records: partitions.iter().map(lag).sum(),
        }
    }
}

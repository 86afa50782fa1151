//! Administers topics, groups, offsets and the cluster through unary calls, each with a timeout. A call that changes
//! state is sent only once; if its response is lost, it fails with `AdminError::OutcomeUnknown`.

mod backups;
mod balancer;
mod batches;
mod clients;
mod cluster;
mod configuration;
pub(crate) mod convert;
mod dead_jobs;
mod descriptions;
mod erasures;
mod feature_level;
mod find;
mod group_settings;
mod groups;
mod lag;
mod leaders;
mod lineage;
mod offsets;
mod private_texts;
mod queues;
mod reachability;
mod reassignments;
mod routes;
mod schemas;
mod security;
mod settings;
mod telemetry;
mod tiering;
mod time;
mod topic_defaults;
mod transactions;
mod types;
mod writers;

pub use backups::{
    AdoptOptions, AdoptReport, BackupProgress, BackupSummary, DamagedObject, ExpiredTopic, ReplacedLog,
    RestoreOptions, RestoreReport, RestoredPartition, VerifyOptions, VerifyReport,
};
pub use balancer::{BalancerStatus, BrokerUsage, PlannedBroker, PlannedMove, RebalancePlan};
pub use clients::{ClientList, ClientUsage, TopicUsage};
pub use configuration::{Change, ThrottleRates, Validation};
pub use dead_jobs::{DeadJob, DeadJobPage, DeadJobSelection, DeadJobsResult};
pub use feature_level::{FeatureLevelStatus, LevelHold};
pub use find::{KeySearch, SearchKey, UndecodedKeys};
pub use group_settings::GroupSettingsList;
pub(crate) use groups::group_offset;
pub use groups::{GroupDescription, GroupKind, GroupMember, GroupOffset, GroupSummary};
pub use lag::GroupLag;
pub use lineage::Lineage;
pub use queues::{QueueDescription, QueuePartition, QueueSetting, QueueSummary};
pub use reassignments::{
    DrainProgress, LossyElection, OngoingReassignment, PartitionOutcome, Placement, PlacementLimits,
    Reassignment,
};
pub use schemas::{
    RegisterOptions, Registration, ResolvedSchema, Schema, SchemaError, SchemaReference, SchemaRegistry,
    SchemaSetting, SchemaSettings, SchemaVersion, StoredSchemaSettings, SubjectSummary,
};
pub use security::{AccessChange, AccessOutcome, AclList, Quota, User};
pub use settings::{RecordDeletion, SettingsChange};
pub use telemetry::{ClusterEvent, EventBatch, EventReader, LogLevel, LogLevels};
pub use topic_defaults::{TopicDefault, TopicDefaultSource, TopicDefaults};
pub use transactions::{AbortOutcome, OpenTransaction, TransactionDescription};
pub use types::{
    BrokerStatus, ClusterStatus, ConfigEntry, ConfigSource, CreatedTopic, DegradedPartition, Demotion,
    DirectoryStatus, LossEvent, NewTopic, OffsetAt, PartitionDescription, PartitionOffset, QuorumDescription,
    QuorumLoss, TopicAlteration, TopicDescription, TopicSummary, Voter,
};

use crate::{
    AdminError, BrokerChannel,
    client_core::Handle,
    connection::{CallError, admin_client},
    response::Answer,
    retry::{code_of, is_retryable},
    routing::RouteError,
};
use cairn_proto::v1::{
    AlterTopicRequest, CreateTopicRequest, DeleteRecordsRequest, DeleteTopicRequest, ErrorCode,
    ListTopicsRequest, admin_client::AdminClient,
};
use std::sync::{Arc, OnceLock};
use tonic::{Response, Status};

pub(crate) use offsets::{Lookup, OffsetsError, leader_offsets, offsets_with_timeout, query_topics};

/// The admin client. Cheap to clone.
///
/// ```no_run
/// # async fn example(client: cairn_client::Client) -> Result<(), cairn_client::Error> {
/// for partition in client.admin().describe_topic("orders").await?.partitions {
///     println!("{}: leader {:?}, in sync {:?}", partition.partition, partition.leader, partition.isr);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Admin {
    handle: Arc<Handle>,
}

impl Admin {
    pub(crate) fn new(handle: Arc<Handle>) -> Self {
        Self { handle }
    }

    async fn request<T, F>(
        &self,
        idempotent: bool,
        mut request: impl FnMut(AdminClient<BrokerChannel>) -> F,
    ) -> Result<T, AdminError>
    where
        T: Answer,
        F: Future<Output = Result<Response<T>, Status>>,
    {
        self.request_with_quorum(idempotent, |channel| request(admin_client(channel))).await
    }

    /// Sends a request to any broker, and skips those that have changed nothing because they cannot reach the quorum.
    pub(crate) async fn request_with_quorum<T, F>(
        &self,
        idempotent: bool,
        mut request: impl FnMut(BrokerChannel) -> F,
    ) -> Result<T, AdminError>
    where
        T: Answer,
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let core = &self.handle.core;
        let no_quorum = &OnceLock::new();
        let call = core.request_any(idempotent, |channel| {
            let response = request(channel);
            async move {
                let response = response.await?;
                if let (ErrorCode::NotLeader, reason) = response.get_ref().error() {
                    // This status marks a request as not sent.
                    return Err(Status::resource_exhausted(no_quorum.get_or_init(|| reason.to_owned())));
                }
                Ok(response)
            }
        });
        let reply = core.stop.run_until_cancelled(Box::pin(call)).await.ok_or(AdminError::Closed)?;
        reply.map_err(|error| match (&error, no_quorum.get()) {
            (CallError::NotSent(_), Some(reason)) => rejection("", ErrorCode::NotLeader, reason.clone()),
            _ => call_error(&error),
        })
    }

    /// Creates a topic. The topic is ready for use when this returns.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn create_topic(&self, topic: NewTopic) -> Result<CreatedTopic, AdminError> {
        let name = topic.name.clone();
        let request = creation_request(topic)?;
        let reply = self
            .request(false, |mut client| {
                let request = request.clone();
                async move { client.create_topic(request).await }
            })
            .await?;
        check_code(&name, reply.error, reply.message)?;
        self.refresh_route(&name, reply.metadata_index).await;
        Ok(CreatedTopic {
            topic_id: convert::topic_id(&reply.topic_id),
            partitions: reply.partitions,
            replication_factor: reply.replication_factor,
        })
    }

    /// Permanently deletes a topic and its records.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn delete_topic(&self, name: &str) -> Result<(), AdminError> {
        let reply = self
            .request(false, |mut client| {
                let request = DeleteTopicRequest { name: name.to_owned() };
                async move { client.delete_topic(request).await }
            })
            .await?;
        check_code(name, reply.error, reply.message)
    }

    /// Alters a topic atomically. New partitions are ready for use when this returns.
    ///
    /// # Errors
    /// The change would delete records, which only [`Admin::change_settings`] can allow, or see [`AdminError`].
    pub async fn alter_topic(&self, alteration: TopicAlteration) -> Result<(), AdminError> {
        let name = alteration.name.clone();
        let request = alteration_request(alteration)?;
        let reply = self
            .request(false, |mut client| {
                let request = request.clone();
                async move { client.alter_topic(request).await }
            })
            .await?;
        check_code(&name, reply.error, reply.message)?;
        self.refresh_route(&name, reply.metadata_index).await;
        Ok(())
    }

    pub(crate) async fn refresh_route(&self, topic: &str, metadata_index: u64) {
        let core = &self.handle.core;
        tokio::select! {
            () = core.stop.cancelled() => {}
            () = core.routing.refresh_topic(topic, metadata_index, core.options.request_timeout) => {}
        }
    }

    /// Lists all topics, sorted by name.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn list_topics(&self) -> Result<Vec<TopicSummary>, AdminError> {
        let mut topics: Vec<TopicSummary> = Vec::new();
        loop {
            let after = topics.last().map(|topic| topic.name.clone()).unwrap_or_default();
            let page = self
                .request(true, |mut client| {
                    let request = ListTopicsRequest { after: after.clone(), limit: 0 };
                    async move { client.list_topics(request).await }
                })
                .await?;
            // Stop at a page that makes no progress, or the loop would never end.
            let has_advanced = page.topics.last().is_some_and(|last| last.name > after);
            topics.extend(page.topics.into_iter().map(convert::summary));
            if !page.more || !has_advanced {
                return Ok(topics);
            }
        }
    }

    /// Permanently deletes the records before the offset `before`, or all records if it is `None`. Returns the new log
    /// start offset once it is durable on all in-sync replicas. The request is rejected while too few replicas are in
    /// sync, because the records could reappear.
    ///
    /// # Errors
    /// See [`AdminError`].
    ///
    /// # Examples
    /// ```no_run
    /// # async fn example(admin: cairn_client::Admin) -> Result<(), cairn_client::Error> {
    /// let start = admin.delete_records("orders", 0, Some(1000)).await?;
    /// println!("orders/0 now starts at offset {start}");
    /// # Ok(())
    /// # }
    /// ```
    pub async fn delete_records(
        &self,
        name: &str,
        partition: u32,
        before: Option<i64>,
    ) -> Result<i64, AdminError> {
        if let Some(before) = before
            && before < 0
        {
            return Err(invalid(format!(
                "offset {before} is below 0: specify 0 or more, or omit it to delete all records"
            )));
        }
        let request =
            DeleteRecordsRequest { name: name.to_owned(), partition, before_offset: before.unwrap_or(-1) };
        let reply = self.delete_at_leader(&request).await?;
        if code_of(reply.error) == ErrorCode::UnknownTopicOrPartition
            && let Ok(route) = self.handle.core.route(name).await
            && route.partition(partition).is_none()
        {
            let topic = name.to_owned();
            let partitions = route.partition_count();
            return Err(AdminError::UnknownPartition { topic, partition, partitions });
        }
        check_code(name, reply.error, reply.message)?;
        Ok(reply.log_start_offset)
    }

    /// Looks up the offset `at` in several partitions. Results are in the order of `partitions`.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn list_offsets(
        &self,
        name: &str,
        partitions: &[u32],
        at: OffsetAt,
    ) -> Result<Vec<PartitionOffset>, AdminError> {
        self.look_up_offsets(name, partitions, at.into()).await
    }

    /// Looks up the last stable offset of several partitions: the offset up to which a consumer with
    /// [`Isolation::ReadCommitted`](crate::Isolation::ReadCommitted) can read. Results are in the order of `partitions`.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn last_stable_offsets(
        &self,
        name: &str,
        partitions: &[u32],
    ) -> Result<Vec<PartitionOffset>, AdminError> {
        self.look_up_offsets(name, partitions, Lookup::LastStable).await
    }

    async fn look_up_offsets(
        &self,
        name: &str,
        partitions: &[u32],
        lookup: Lookup,
    ) -> Result<Vec<PartitionOffset>, AdminError> {
        let queries: Vec<_> = partitions.iter().map(|partition| (*partition, lookup)).collect();
        leader_offsets(&self.handle.core, name, &queries).await.map_err(|error| match error {
            OffsetsError::Route(error) => route_error(name, error),
            OffsetsError::UnknownPartition { partition, partitions } => {
                AdminError::UnknownPartition { topic: name.to_owned(), partition, partitions }
            }
            OffsetsError::Rejected { code, reason } => rejection(name, code, reason),
            OffsetsError::Unreachable(reason) => AdminError::Unreachable(reason),
        })
    }
}

pub(crate) fn creation_request(topic: NewTopic) -> Result<CreateTopicRequest, AdminError> {
    Ok(CreateTopicRequest {
        name: topic.name,
        partitions: count(topic.partitions)?,
        replication_factor: count(topic.replication_factor)?,
        configs: topic.configs.into_iter().collect(),
        validate_only: topic.validate_only,
    })
}

fn alteration_request(alteration: TopicAlteration) -> Result<AlterTopicRequest, AdminError> {
    Ok(AlterTopicRequest {
        name: alteration.name,
        partitions: count(alteration.partitions)?,
        set: alteration.set.into_iter().collect(),
        reset: alteration.reset,
    })
}

/// Encodes a count for the wire. There 0 selects the broker's default, so an explicit 0 is rejected here.
fn count(count: Option<u32>) -> Result<i32, AdminError> {
    match count.map(i32::try_from) {
        None => Ok(0),
        Some(Ok(count)) if count > 0 => Ok(count),
        Some(Ok(_)) => Err(invalid("invalid count 0: specify 1 or more".into())),
        Some(Err(_)) => {
            Err(invalid(format!("invalid count {}: it exceeds every broker's limit", count.unwrap_or(0))))
        }
    }
}

pub(crate) fn invalid(reason: String) -> AdminError {
    AdminError::Rejected { code: ErrorCode::InvalidRequest, reason, retryable: false }
}

fn denied(reason: String) -> AdminError {
    rejection("", ErrorCode::NotAuthorized, reason)
}

/// Whether the broker rejected a batch as a whole, because it exceeds a limit, has an invalid item, or is unknown to the broker's
/// version. Requests for single items then get each item's own result.
fn is_batch_rejection(error: &AdminError) -> bool {
    matches!(error, AdminError::Rejected { code, retryable: false, .. } if *code != ErrorCode::Unauthenticated)
}

fn route_error(topic: &str, error: RouteError) -> AdminError {
    match error {
        RouteError::Closed => AdminError::Closed,
        RouteError::Unreachable(reason) => AdminError::Unreachable(reason),
        RouteError::Denied(reason) => denied(reason),
        RouteError::Missing => {
            AdminError::UnknownTopic { topic: topic.to_owned(), reason: "create it first".to_owned() }
        }
    }
}

fn call_error(error: &CallError) -> AdminError {
    match error {
        CallError::NotSent(reason) => AdminError::Unreachable(reason.clone()),
        CallError::Rejected(code, reason) => rejection("", *code, reason.clone()),
        CallError::OutcomeUnknown(reason) => AdminError::OutcomeUnknown { reason: reason.clone() },
    }
}

pub(crate) fn check_code(topic: &str, error: i32, reason: String) -> Result<(), AdminError> {
    match code_of(error) {
        ErrorCode::None => Ok(()),
        code => Err(rejection(topic, code, reason)),
    }
}

fn rejection(topic: &str, code: ErrorCode, reason: String) -> AdminError {
    let topic = topic.to_owned();
    match code {
        ErrorCode::UnknownTopicOrPartition => AdminError::UnknownTopic { topic, reason },
        ErrorCode::TopicExists => AdminError::TopicExists { topic },
        ErrorCode::OutcomeUnknown | ErrorCode::TimedOut => AdminError::OutcomeUnknown { reason },
        code => AdminError::Rejected { code, reason, retryable: is_retryable(code) },
    }
}

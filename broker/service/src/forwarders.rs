//! The methods that a released program can call through `Node::broker`. Each passes its call to a part. Cairn's own code calls
//! the parts, and a new method gets no forwarder.

use crate::{
    queues::{DeadLetterPeers, Locks, QueueError, QueueSession},
    *,
};
use bytes::Bytes;
use cairn_base::ids::{BrokerId, MetadataIndex, Offset, PartitionIndex, TopicId, TopicPartition};
use cairn_coordinator::{
    CommittedOffsets, DeletedOffsets, StableOffsets,
    group::{Description, GroupError, JoinRequest, Joined, LeavingMember, SyncRequest, Synced},
    groups::{MemberRef, NativeCommit, PartitionKey},
    native::{
        AssignmentUpdate, ConsumerGroupDescription, ConsumerHeartbeat, ConsumerUpdate, NativeHeartbeat,
    },
    schemas::RegistryError,
    share::{ShareGroupDescription, ShareHeartbeat, ShareUpdate},
    transaction::{Identity, Outgoing, Request, TransactionDescription},
};
use cairn_metadata::{BrokerSet, ClusterState, PartitionRecord, Topic, topic_config::Values};
use cairn_proto::v1;
use cairn_quorum::QuorumView;
use cairn_replication::{
    FetchError, OffsetLookup, OpenTransactions, ProduceError, ProduceRequest, Produced, ProducerInfo, Read,
    ReadRequest, UnreadQuery,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
};
use tokio::sync::{OwnedSemaphorePermit, mpsc::UnboundedReceiver};
use tokio_util::sync::CancellationToken;

/// Defines each method on `Broker` as a call of the part's method with the same name.
macro_rules! forward {
    ($part:ident() -> $type:ident: $($($word:ident)+($($name:ident: $parameter:ty),*) $(-> $result:ty)?;)*) => {
        impl Broker {
            $(forward!(@one $part $type, $($word)+($($name: $parameter),*) $(-> $result)?);)*
        }
    };
    (@one $part:ident $type:ident, fn $method:ident($($name:ident: $parameter:ty),*) $(-> $result:ty)?) => {
        #[doc = concat!("See [`", stringify!($type), "::", stringify!($method), "`].")]
        pub fn $method(&self, $($name: $parameter),*) $(-> $result)? {
            self.$part().$method($($name),*)
        }
    };
    (@one $part:ident $type:ident, async fn $method:ident($($name:ident: $parameter:ty),*) $(-> $result:ty)?) => {
        #[doc = concat!("See [`", stringify!($type), "::", stringify!($method), "`].")]
        pub async fn $method(&self, $($name: $parameter),*) $(-> $result)? {
            self.$part().$method($($name),*).await
        }
    };
}

forward! {
    partitions() -> Partitions:
    async fn allows_conditional_appends() -> bool;
    async fn await_failover();
    async fn delete_records(context: &Context, deletions: Vec<Deletion>) -> Result<Vec<Result<Offset, DeleteError>>, AdmissionError>;
    async fn epoch_end(request: EpochRequest) -> Result<EpochEnd, FetchError>;
    fn fetch(context: &Context) -> Result<FetchSession, AdmissionError>;
    async fn fetch_once(context: &Context, params: FetchOnce) -> Result<Vec<Result<Read, FetchError>>, AdmissionError>;
    async fn init_producer_id(context: &Context, producer: i64, epoch: i32) -> Result<ProducerIdentity, InitProducerError>;
    fn is_remote(request: &ReadRequest) -> bool;
    fn is_remote_at(partition: TopicPartition, offset: Offset) -> bool;
    fn leader_hint(partition: TopicPartition) -> Option<CurrentLeader>;
    async fn list_offsets(context: &Context, requests: Vec<OffsetRequest>) -> Result<Vec<Result<OffsetLookup, FetchError>>, ListOffsetsError>;
    fn produce(context: &Context) -> Result<ProduceSession, AdmissionError>;
    async fn produce_at(context: &Context, partition: TopicPartition, expected: Offset, batch: Bytes) -> Result<Result<Produced, ProduceError>, AdmissionError>;
    fn produce_batches(context: &Context, requests: Vec<ProduceRequest>) -> Result<PendingBatches, AdmissionError>;
    fn produce_in_transactions(context: &Context, id: &str) -> Result<ProduceSession, AdmissionError>;
    fn recently_lost_leaders() -> Vec<BrokerId>;
    fn record_rejection(batch: &[u8]);
    fn replica_in_rack(image: &ClusterState, partition: TopicPartition, offset: Offset, rack: &str) -> Option<BrokerId>;
}

forward! {
    queues() -> Queues:
    async fn delete_share_offsets(context: &Context, group: &str, topics: BTreeSet<TopicId>) -> Result<BTreeSet<TopicId>, GroupCallError>;
    async fn describe_share_group(context: &Context, group: &str) -> Result<Option<ShareGroupDescription>, GroupCallError>;
    async fn is_share_group(context: &Context, group: &str) -> Result<bool, GroupCallError>;
    fn queue_session(context: &Context, group: &str, locks: Locks) -> Result<QueueSession, QueueError>;
    async fn reset_share_offsets(context: &Context, group: &str, offsets: BTreeMap<TopicPartition, Offset>) -> Result<(), GroupCallError>;
    async fn share_heartbeat(context: &Context, group: &str, heartbeat: ShareHeartbeat) -> Result<ShareUpdate, GroupCallError>;
}

forward! {
    transactions() -> Transactions:
    async fn abort_transaction(context: &Context, id: &str) -> Result<Option<bool>, TransactionCallError>;
    async fn commit_offsets_in_transaction(context: &Context, group: &str, member: &MemberRef, transaction: TransactionRef<'_>, offsets: CommittedOffsets) -> Result<(), GroupCallError>;
    async fn describe_transaction(context: &Context, id: &str) -> Result<Option<TransactionDescription>, TransactionCallError>;
    async fn find_transaction_coordinator(context: &Context, id: &str) -> Result<BrokerId, TransactionCallError>;
    fn list_transactions(context: &Context) -> Result<Vec<TransactionDescription>, TransactionCallError>;
    async fn offsets_partition(context: &Context, group: &str) -> Result<TopicPartition, GroupCallError>;
    fn open_transactions(context: &Context) -> Result<Vec<(String, OpenTransactions)>, AdmissionError>;
    async fn transaction_request(context: &Context, id: &str, request: Request) -> Result<Identity, TransactionCallError>;
}

forward! {
    groups() -> Groups:
    fn check_offset_fetch(context: &Context, group: &str, member: &MemberRef) -> Result<(), GroupCallError>;
    async fn commit_offsets(context: &Context, group: &str, member: &MemberRef, offsets: CommittedOffsets) -> Result<(), GroupCallError>;
    fn committed_offsets(context: &Context, group: &str, partitions: Option<&[PartitionKey]>) -> Result<CommittedOffsets, GroupCallError>;
    async fn consumer_heartbeat(context: &Context, group: &str, heartbeat: ConsumerHeartbeat) -> Result<ConsumerUpdate, GroupCallError>;
    async fn delete_group(context: &Context, group: &str) -> Result<(), GroupCallError>;
    async fn delete_offsets(context: &Context, group: &str, partitions: Vec<PartitionKey>) -> Result<DeletedOffsets, GroupCallError>;
    fn describe_consumers(context: &Context, group: &str) -> Result<Option<ConsumerGroupDescription>, GroupCallError>;
    fn describe_group(context: &Context, group: &str) -> Result<Option<Description>, GroupCallError>;
    async fn find_coordinator(context: &Context, group: &str) -> Result<BrokerId, GroupCallError>;
    async fn heartbeat(context: &Context, group: &str, member: &MemberRef) -> Result<(), GroupCallError>;
    async fn join_group(context: &Context, group: &str, request: JoinRequest, memory: Option<MemoryPermit>) -> Result<Joined, GroupCallError>;
    fn leave_group(context: &Context, group: &str, members: &[LeavingMember]) -> Result<Vec<Result<(), GroupError>>, GroupCallError>;
    fn list_groups(context: &Context) -> Result<BTreeMap<String, Description>, GroupCallError>;
    async fn native_commit(context: &Context, group: &str, commit: NativeCommit) -> Result<BTreeSet<PartitionKey>, GroupCallError>;
    async fn native_heartbeat(context: &Context, group: &str, heartbeat: NativeHeartbeat) -> Result<AssignmentUpdate, GroupCallError>;
    fn native_leave(context: &Context, group: &str, member_id: &str) -> Result<(), GroupCallError>;
    async fn set_offsets(context: &Context, group: &str, offsets: CommittedOffsets) -> Result<(), GroupCallError>;
    async fn stable_offsets(context: &Context, group: &str, partitions: Option<&[PartitionKey]>) -> Result<StableOffsets, GroupCallError>;
    async fn sync_group(context: &Context, group: &str, request: SyncRequest, memory: Option<MemoryPermit>) -> Result<Synced, GroupCallError>;
    async fn wait_for_group(context: &Context, group: &str) -> Result<(), GroupCallError>;
}

forward! {
    schemas() -> Schemas:
    async fn adopt_schemas(context: &Context, request: v1::AdoptSchemasRequest) -> Result<v1::AdoptSchemasResponse, RegistryError>;
    async fn alter_schema_settings(context: &Context, request: v1::AlterSchemaSettingsRequest) -> Result<v1::SchemaSettingsResponse, RegistryError>;
    async fn check_schema(context: &Context, request: v1::CheckSchemaRequest) -> Result<v1::CheckSchemaResponse, RegistryError>;
    async fn delete_schema_versions(context: &Context, request: v1::DeleteSchemaVersionsRequest) -> Result<v1::DeleteSchemaVersionsResponse, RegistryError>;
    async fn find_schema(context: &Context, request: v1::FindSchemaRequest) -> Result<v1::SchemaVersionResponse, RegistryError>;
    async fn get_schema(context: &Context, request: v1::GetSchemaRequest) -> Result<v1::GetSchemaResponse, RegistryError>;
    async fn get_schema_settings(context: &Context, request: v1::GetSchemaSettingsRequest) -> Result<v1::SchemaSettingsResponse, RegistryError>;
    async fn get_schema_version(context: &Context, request: v1::GetSchemaVersionRequest) -> Result<v1::SchemaVersionResponse, RegistryError>;
    async fn list_schema_versions(context: &Context, request: v1::ListSchemaVersionsRequest) -> Result<v1::ListSchemaVersionsResponse, RegistryError>;
    async fn list_subjects(context: &Context, request: v1::ListSubjectsRequest) -> Result<v1::ListSubjectsResponse, RegistryError>;
    async fn register_schema(context: &Context, request: v1::RegisterSchemaRequest) -> Result<v1::RegisterSchemaResponse, RegistryError>;
    async fn repair_schemas(context: &Context, request: v1::RepairSchemasRequest) -> Result<v1::RepairSchemasResponse, RegistryError>;
}

forward! {
    admin() -> Admin:
    async fn add_partitions(context: &Context, request: NewPartitions) -> Result<(), TopicError>;
    async fn alter_broker_configs(context: &Context, changes: ConfigChanges, validate_only: bool) -> Result<(), BrokerConfigError>;
    async fn alter_cluster_configs(context: &Context, changes: ConfigChanges, validate_only: bool) -> Result<(), BrokerConfigError>;
    async fn alter_group_configs(context: &Context, group: &str, changes: ConfigChanges, validate_only: bool) -> Result<(), TopicError>;
    async fn alter_topic(context: &Context, change: TopicChange) -> Result<Vec<RecordDeletion>, TopicError>;
    async fn alter_topic_configs(context: &Context, name: &str, changes: ConfigChanges, validate_only: bool) -> Result<(), TopicError>;
    async fn alter_topic_defaults(context: &Context, changes: ConfigChanges, consent: Consent, validate_only: bool) -> Result<Vec<RecordDeletion>, TopicError>;
    async fn change_voters(context: &Context, broker: BrokerId, add: bool) -> Result<QuorumView, VoterError>;
    fn cluster(context: &Context) -> Result<Arc<ClusterState>, AdmissionError>;
    fn controller() -> Option<BrokerId>;
    async fn create_topic(context: &Context, new: NewTopic) -> Result<CreatedTopic, TopicError>;
    async fn delete_topic(context: &Context, name: &str) -> Result<(), TopicError>;
    async fn delete_topic_by_id(context: &Context, topic: TopicId) -> Result<(), TopicError>;
    fn describe_broker_configs(context: &Context) -> Result<Vec<DescribedConfig>, AdmissionError>;
    fn describe_cluster_configs(context: &Context) -> Result<Vec<DescribedConfig>, AdmissionError>;
    fn describe_group_configs(context: &Context, group: &str) -> Result<Vec<DescribedConfig>, AdmissionError>;
    async fn describe_producers(context: &Context, partitions: Vec<TopicPartition>) -> Result<Vec<Result<Vec<ProducerInfo>, FetchError>>, AdmissionError>;
    async fn describe_topic(context: &Context, name: &str) -> Result<DescribedTopic, TopicError>;
    fn describe_topic_configs(context: &Context, name: &str) -> Result<Vec<DescribedConfig>, TopicError>;
    fn describe_topic_defaults(context: &Context) -> Result<DescribedDefaults, AdmissionError>;
    async fn directory_size(context: &Context, filter: impl Fn(&str, PartitionIndex) -> bool + Send + 'static) -> Result<DirectorySize, AdmissionError>;
    async fn directory_sizes(context: &Context, filter: impl Fn(&str, PartitionIndex) -> bool + Send + 'static) -> Result<Vec<DirectorySize>, AdmissionError>;
    async fn drain(context: &Context, broker: BrokerId, draining: bool) -> Result<DrainProgress, TopicError>;
    async fn elect_preferred(context: &Context, partitions: Vec<NamedPartition>) -> Result<Vec<(NamedPartition, Result<BrokerId, ElectionError>)>, AdmissionError>;
    async fn elect_unclean(context: &Context, election: &UncleanElection) -> Result<BrokerId, ElectionError>;
    async fn find_or_create_topic(context: &Context, name: &str) -> Result<Arc<Topic>, TopicError>;
    fn list_topics(context: &Context, after: &str, limit: u32) -> Result<(Vec<Arc<Topic>>, bool), TopicError>;
    fn new_topic_configs(own: Values, replicas: u32) -> Vec<DescribedConfig>;
    fn quorum(context: &Context) -> Result<QuorumDescription, AdmissionError>;
    async fn reassign(context: &Context, reassignments: Vec<Reassignment>) -> Result<Vec<Result<BrokerSet, TopicError>>, AdmissionError>;
    fn reassignments(context: &Context, topic: &str) -> Result<Vec<(String, PartitionIndex, PartitionRecord)>, TopicError>;
    async fn remove_broker(context: &Context, broker: BrokerId) -> Result<(), TopicError>;
    fn topic_configs(topic: &Topic) -> Vec<DescribedConfig>;
}

forward! {
    reports() -> Status:
    async fn checked_status(context: &Context) -> Result<ClusterStatus, AdmissionError>;
    async fn group_stats() -> Vec<GroupStats>;
    async fn not_ready_reason() -> Option<String>;
    async fn reasons_not_to_stop(allow_downtime: bool) -> Vec<String>;
    async fn scrape() -> Result<String, fmt::Error>;
    async fn share_offsets(context: &Context, group: &str) -> Result<Option<Vec<ShareOffset>>, GroupCallError>;
    async fn status(context: &Context) -> Result<ClusterStatus, AdmissionError>;
    fn totals() -> Totals;
    fn unread(queries: Vec<UnreadQuery>) -> UnreadResults;
    fn watch(context: &Context, names: Vec<String>, seen: MetadataIndex) -> Result<WatchSession, AdmissionError>;
}

forward! {
    admission() -> Admission:
    fn check_item_count(count: usize) -> Result<(), AdmissionError>;
    fn check_subscription_count(count: usize) -> Result<(), AdmissionError>;
}

impl Broker {
    /// See [`Queues::run_queues`].
    pub async fn run_queues(self, peers: Box<dyn DeadLetterPeers>, stop: CancellationToken) {
        self.queues().clone().run_queues(peers, stop).await;
    }

    /// See [`Queues::send_share_calls`].
    pub async fn send_share_calls(self, peers: impl SharePeers, stop: CancellationToken) {
        self.queues().clone().send_share_calls(peers, stop).await;
    }

    /// See [`Transactions::send_transaction_calls`].
    pub async fn send_transaction_calls(
        self,
        queue: UnboundedReceiver<Outgoing>,
        peers: impl TransactionPeers,
        stop: CancellationToken,
    ) {
        self.transactions().clone().send_transaction_calls(queue, peers, stop).await;
    }

    /// See [`Status::watch_catch_up`].
    pub async fn watch_catch_up(self, stop: CancellationToken) {
        self.reports().clone().watch_catch_up(stop).await;
    }
}

// Former names.

#[doc(hidden)]
impl Broker {
    #[deprecated = "renamed to `not_ready_reason`"]
    pub async fn obstacle(&self) -> Option<String> {
        self.not_ready_reason().await
    }

    #[deprecated = "renamed to `await_failover`"]
    pub async fn await_successors(&self) {
        self.await_failover().await;
    }

    #[deprecated = "renamed to `leader_hint`"]
    pub fn leader_elsewhere(&self, partition: TopicPartition) -> Option<CurrentLeader> {
        self.leader_hint(partition)
    }

    #[deprecated = "renamed to `recently_lost_leaders`"]
    pub fn lately_lost(&self) -> Vec<BrokerId> {
        self.recently_lost_leaders()
    }

    #[deprecated = "renamed to `check_subscription_count`"]
    pub fn check_consumed(&self, count: usize) -> Result<(), AdmissionError> {
        self.check_subscription_count(count)
    }

    #[deprecated = "renamed to `check_item_count`"]
    pub fn check_places(&self, count: usize) -> Result<(), AdmissionError> {
        self.check_item_count(count)
    }

    #[deprecated = "renamed to `elect_unclean`"]
    pub async fn elect_lossy(
        &self,
        context: &Context,
        election: &UncleanElection,
    ) -> Result<BrokerId, ElectionError> {
        self.elect_unclean(context, election).await
    }
}

#[doc(hidden)]
impl Readiness {
    #[deprecated = "renamed to `not_ready_reason`"]
    pub fn obstacle(&self) -> Option<String> {
        self.not_ready_reason()
    }
}

#[doc(hidden)]
impl Admission {
    #[deprecated = "renamed to `acquire_cold_read`"]
    pub async fn cold_read(&self) -> Option<OwnedSemaphorePermit> {
        self.acquire_cold_read().await
    }
}

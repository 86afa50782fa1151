//! The service layer, which all protocols share. A listener gets its parts from [`Broker`]: [`Partitions`], [`Queues`],
//! [`Transactions`], [`Groups`], [`leaders::Leaders`], [`Schemas`], [`Admin`] and [`Status`]. Every call takes a [`Context`] and
//! passes [`Admission`] first. Forwarded calls and some reports use protobuf messages; nothing here knows Kafka's wire format.
//!
//! The simulator runs the first four parts. They and `Leaders` take timers, threads and random ids from their `Host`, use only
//! `biased` selects, and never depend on the order of a hash map, so that a seed gives one trace.
//!
//! A change that depends on the current value, such as appending to a list, blocks other topic changes until this broker
//! has applied it.
//!
//! A response can be a thousand times larger than its request. The broker limits how many items a request names before it
//! looks them up, and describes a repeated item once.
//!
//! A call that takes a name checks its own permission. One that takes a partition id, such as a produce or a fetch, trusts
//! that the listener got the id from `Broker::view` or checked it with `Broker::authorize_topic`.
//!
//! Permissions come from the newest metadata image, not the applied one, so a blocked disk does not delay a revocation.
//!
//! Reports on the disks' load take no log's lock, whose holder may be waiting for a saturated disk.
//!
//! TLS may hold decrypted bytes while the socket is silent, and needs a flush after a write.

pub mod accept;
pub mod admin;
pub mod admin_threads;
mod admission;
pub mod audit;
mod balancer;
mod base;
mod broker;
pub mod connection_memory;
pub mod diagnostics;
mod directories;
#[cfg(test)]
mod fixture;
mod groups;
mod host;
mod image_cache;
pub mod leaders;
mod maintenance;
mod offsets_topic;
mod part;
mod partitions;
mod planted;
pub mod queues;
pub mod re2;
pub mod response_memory;
mod retry;
mod routing;
mod schemas;
pub mod security;
pub mod socket;
mod status;
mod tasks;
#[cfg(test)]
mod tests;
mod tiering;
mod topic_patterns;
mod topics;
mod transactions;
mod view;
pub mod wake_relay;

pub use admin::Admin;
pub use admin::broker_configs::{BrokerConfigError, KAFKA_NAMES};
pub use admin::config_changes::{ConfigChange, ConfigChanges};
pub use admin::configs::{BrokerSetting, ConfigSource, ConfigSynonym, ConfigType, DescribedConfig};
pub use admin::elections::{ElectionError, NamedPartition, UncleanElection};
pub use admin::links::LinkChange;
pub use admin::log_dirs::LogDirError;
pub use admin::partitions::{DirectorySize, NewPartitions};
pub use admin::quorum::{QuorumDescription, VoterError};
pub use admin::reassignments::{DrainProgress, Placement, Reassignment};
pub use admin::topic_defaults::DescribedDefaults;
pub use admin::topics::consent::{Consent, RecordDeletion};
pub use admin::topics::{DescribedTopic, TopicChange};
pub use admission::{Admission, AdmissionError, Limits, MemoryPermit, MemoryPool};
pub use balancer::Balancer;
pub use balancer::{BalancerPeers, BalancerProgress, LoadReport};
pub use base::{AppliedImages, Base, TierSlot};
pub use broker::Broker;
pub use directories::{Directories, DirectoryInfo, DirectoryUsage};
pub use groups::{GroupCallError, Groups};
pub use host::Host;
pub use maintenance::{Maintenance, MaintenanceThreads};
pub use partitions::Partitions;
pub use partitions::deletions::{DeleteError, Deletion};
pub use partitions::fetch::idle::IdleReads;
pub use partitions::fetch::offsets::{EpochEnd, EpochRequest, ListOffsetsError, OffsetRequest};
pub use partitions::fetch::once::FetchOnce;
pub use partitions::fetch::{FetchSession, Push, Subscription};
pub use partitions::import::{ImportError, PendingImport};
pub use partitions::leadership::{CurrentLeader, NotLeader};
pub use partitions::produce::BatchPermits;
pub use partitions::produce::once::PendingBatches;
pub use partitions::produce::producer_ids::{InitProducerError, ProducerIdentity};
pub use partitions::produce::{ProduceSession, ReplySlot};
pub use planted::{Planted, ServiceBug};
pub use queues::{Queues, SharePeers, ShareResults};
pub use routing::{PeerRoute, PeerRouter};
pub use schemas::{SCHEMA_RESPONSE_BYTES_MAX, SchemaPeers, Schemas};
pub use security::{
    Access, AuthMethods, Certificates, Context, Denial, ListenerKind, ListenerPolicy, Principal, Security,
    Session,
};
pub use status::availability::{Availability, TopicAvailability};
pub use status::group_lag::{GroupStats, LagSource, PartitionLag, UnreadResults};
pub use status::readiness::{Phase, Readiness};
pub use status::scrape::Totals;
pub use status::share_offsets::ShareOffset;
pub use status::waiting::WaitingBroker;
pub use status::watch::{MetadataUpdate, WatchSession};
pub use status::{ClusterStatus, Status, summary::PartitionSummary};
pub use tasks::applier::{Applier, ApplyRound, ApplyState};
pub use tasks::disk_reports::DiskReporter;
pub use tasks::erasures::run_erasures;
pub use tasks::feature_level::LevelRecorder;
pub use tasks::isr_changes::IsrProposer;
pub use tasks::repair::Repair;
pub use tasks::self_fencing::{SelfFencing, StallDetector};
pub use tasks::topic_defaults::DefaultsReporter;
pub use tiering::restore;
pub use topics::{ConfigChangeError, CreatedTopic, NewTopic, PendingPartitions, TopicError, Topics};
pub use transactions::{Exchanged, TransactionCallError, TransactionPeers};
pub use transactions::{TransactionRef, Transactions};
pub use view::{ClusterView, TopicAccessError};

use cairn_base::{clock::SharedClock, ids::BrokerId};
use cairn_coordinator::{Coordinator, schemas::SchemaRegistry, transaction::TransactionCoordinator};
use cairn_quorum::{Handle, Heartbeats};
use cairn_replication::Replicas;
use cairn_telemetry::{metrics::Metrics, spans::Tracer};
use std::{sync::Arc, time::Duration};

/// The components of a broker.
pub struct BrokerParts {
    /// The broker id.
    pub id: BrokerId,
    /// The source of monotonic and wall-clock time.
    pub clock: SharedClock,
    /// The handle to the cluster metadata.
    pub metadata: Handle,
    /// The images that this broker has applied.
    pub images: AppliedImages,
    /// Reports how much of the metadata the other brokers have applied.
    pub heartbeats: Heartbeats,
    /// The group coordinator.
    pub coordinator: Coordinator,
    /// The transaction coordinator.
    pub transactions: TransactionCoordinator,
    /// The schema registry, which this broker serves while it leads `_schemas`.
    pub schema_registry: SchemaRegistry,
    /// Forwards requests to the schema registry's leader.
    pub schema_peers: Box<dyn SchemaPeers>,
    /// Forwards clients' calls to the leaders of partitions.
    pub leader_peers: Box<dyn leaders::LeaderPeers>,
    /// Chooses the routes of this broker's calls to other brokers.
    pub router: PeerRouter,
    /// This broker's partition replicas.
    pub replicas: Replicas,
    /// Admission control and its limits.
    pub admission: Admission,
    /// Wakes the maintenance thread after a write.
    pub maintenance: Maintenance,
    /// The broker's lifecycle state.
    pub readiness: Readiness,
    /// The broker's metrics.
    pub metrics: Metrics,
    /// Records spans for produced batches, if tracing is on.
    pub tracer: Option<Tracer>,
    /// Queries other brokers for the lag of this broker's groups.
    pub lag_source: Box<dyn LagSource>,
    /// Queries other brokers for the balancer.
    pub balancer_peers: Arc<dyn BalancerPeers>,
    /// The controller's delay before it elects a broker as a preferred leader. A rebalance waits for those elections.
    pub preferred_leader_delay: Duration,
    /// The data directories, for status reports.
    pub directories: Directories,
    /// The effective configuration, for describing it to clients.
    pub settings: Vec<BrokerSetting>,
}

/// Returns the future's output, or `None` on timeout. Only for code that the simulator does not run.
async fn with_timeout<T>(timeout: Duration, future: impl Future<Output = T>) -> Option<T> {
    tokio::time::timeout(timeout, future).await.ok()
}

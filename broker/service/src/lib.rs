//! The protocol-independent service layer. Listeners call a single type, `Broker`. Every call takes a [`Context`] and
//! passes [`Admission`] first. Nothing here depends on a wire format.

pub mod accept;
#[doc(hidden)]
pub mod admin;
mod admission;
mod balancer;
pub mod connection_memory;
mod consumer_groups;
#[doc(hidden)]
pub mod diagnostics;
mod fetch;
#[cfg(test)]
mod fixture;
mod former_names;
mod groups;
mod image_cache;
mod offsets_topic;
mod produce;
#[doc(hidden)]
pub mod queues;
#[doc(hidden)]
pub mod re2;
#[doc(hidden)]
pub mod response_memory;
mod schemas;
#[doc(hidden)]
pub mod security;
mod share_groups;
pub mod socket;
mod status;
mod tasks;
mod tiering;
mod topic_patterns;
mod transactions;
mod view;

pub use admin::broker_configs::{BrokerConfigError, KAFKA_NAMES};
pub use admin::config_changes::{ConfigChange, ConfigChanges};
pub use admin::configs::{BrokerSetting, ConfigSource, ConfigSynonym, ConfigType, DescribedConfig};
pub use admin::elections::{ElectionError, NamedPartition, UncleanElection};
pub use admin::log_dirs::LogDirError;
pub use admin::partitions::{DeleteError, Deletion, DirectorySize, NewPartitions};
pub use admin::quorum::{QuorumDescription, VoterError};
pub use admin::reassignments::{DrainProgress, Placement, Reassignment};
pub use admin::topic_defaults::DescribedDefaults;
pub use admin::topics::consent::{Consent, RecordDeletion};
pub use admin::topics::{ConfigChangeError, CreatedTopic, DescribedTopic, NewTopic, TopicChange, TopicError};
pub use admission::{Admission, AdmissionError, Limits, MemoryPermit, MemoryPool};
pub use balancer::Balancer;
pub use balancer::{BalancerPeers, BalancerProgress, LoadReport};
pub use fetch::offsets::{EpochEnd, EpochRequest, ListOffsetsError, OffsetRequest};
pub use fetch::once::FetchOnce;
pub use fetch::{FetchSession, Push, Subscription};
pub use groups::GroupCallError;
pub use produce::BatchPermits;
pub use produce::once::PendingBatches;
pub use produce::producer_ids::{InitProducerError, ProducerIdentity};
pub use produce::{ProduceSession, ReplySlot};
pub use schemas::{SCHEMA_RESPONSE_BYTES_MAX, SchemaPeers};
pub use security::{
    Access, AuthMethods, Certificates, Context, Denial, ListenerKind, ListenerPolicy, Principal, Security,
    Session,
};
pub use share_groups::{ShareOffset, SharePeers, ShareResults};
pub use status::availability::{Availability, TopicAvailability};
pub use status::directories::{Directories, DirectoryInfo, DirectoryUsage};
pub use status::group_lag::{GroupStats, LagSource, PartitionLag, UnreadResults};
pub use status::leadership::{CurrentLeader, NotLeader};
pub use status::readiness::{Phase, Readiness};
pub use status::scrape::Totals;
pub use status::waiting::WaitingBroker;
pub use status::watch::{MetadataUpdate, WatchSession};
pub use status::{ClusterStatus, summary::PartitionSummary};
pub use tasks::applier::{AppliedImages, Applier};
pub use tasks::disk_reports::DiskReporter;
pub use tasks::feature_level::LevelRecorder;
pub use tasks::isr_changes::IsrProposer;
pub use tasks::maintenance::{Maintenance, MaintenanceThread};
pub use tasks::repair::Repair;
pub use tasks::topic_defaults::DefaultsReporter;
pub use tiering::restore;
pub use transactions::{Exchanged, TransactionCallError, TransactionPeers};
pub use transactions::{TransactionRef, serve_calls};
pub use view::{ClusterView, TopicAccessError};

use cairn_base::{
    clock::{Monotonic, SharedClock},
    ids::BrokerId,
};
use cairn_coordinator::{Coordinator, schemas::SchemaRegistry, transaction::TransactionCoordinator};
use cairn_quorum::{Handle, Heartbeats};
use cairn_replication::Replicas;
use cairn_telemetry::{
    metrics::{Metrics, PartitionChanges, RequestMeters},
    spans::Tracer,
};
use image_cache::ImageCache;
use produce::producer_ids::ProducerIds;
use status::group_lag::LagTracker;
use std::{
    borrow::Borrow,
    fmt,
    future::Future,
    ops::Deref,
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::sync::{RwLock, Semaphore};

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
    /// The data directories, for status reports.
    pub directories: Directories,
    /// The effective configuration, for describing it to clients.
    pub settings: Vec<BrokerSetting>,
}

/// The broker. Cheap to clone.
#[derive(Clone)]
pub struct Broker {
    inner: SharedInner,
}

/// [`Inner`] behind a trait object, which shortens the build. With a plain `Arc<Inner>`, the compiler proves again in each
/// listener that every component of the broker is `Send` and `Sync`.
#[derive(Clone)]
struct SharedInner(Arc<dyn Borrow<Inner> + Send + Sync>);

impl Deref for SharedInner {
    type Target = Inner;

    fn deref(&self) -> &Inner {
        (*self.0).borrow()
    }
}

struct Inner {
    parts: BrokerParts,
    started: Monotonic,
    /// Time from the Unix epoch to the origin of the monotonic clock, which the node creates at startup.
    start_time: Duration,
    requests: Arc<RequestMeters>,
    partition_changes: parking_lot::Mutex<PartitionChanges>,
    lag: LagTracker,
    balancer: Arc<Balancer>,
    partition_summary: ImageCache<PartitionSummary>,
    producer_ids: ProducerIds,
    queues: queues::Queues,
    schemas: schemas::Schemas,
    share_calls: share_groups::ShareCalls,
    topic_patterns: topic_patterns::TopicPatterns,
    /// Topic changes take the read lock. A change that depends on the current settings takes the write lock.
    config_changes: RwLock<()>,
    /// Has one permit, so that two changes cannot each remove one of the last two administrators.
    revocations: Semaphore,
    tiering: OnceLock<tiering::Tiering>,
}

impl fmt::Debug for Broker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Broker").field("id", &self.inner.parts.id).finish_non_exhaustive()
    }
}

impl Broker {
    /// Creates a broker from its components.
    pub fn new(parts: BrokerParts) -> Self {
        let started = parts.clock.now();
        let wall_time = Duration::from_millis(u64::try_from(parts.clock.wall_ms()).unwrap_or(0));
        let producer_ids = ProducerIds::default();
        let config_changes = RwLock::new(());
        Self {
            inner: SharedInner(Arc::new(Inner {
                start_time: wall_time.saturating_sub(started.0),
                requests: Arc::default(),
                partition_changes: parking_lot::Mutex::default(),
                lag: LagTracker::default(),
                revocations: Semaphore::new(1),
                tiering: OnceLock::new(),
                queues: queues::Queues::default(),
                schemas: schemas::Schemas::default(),
                share_calls: share_groups::ShareCalls::default(),
                balancer: Arc::new(Balancer::new(&parts, started)),
                partition_summary: ImageCache::default(),
                topic_patterns: topic_patterns::TopicPatterns::default(),
                parts,
                started,
                producer_ids,
                config_changes,
            })),
        }
    }

    /// The broker id.
    pub fn id(&self) -> BrokerId {
        self.inner.parts.id
    }

    /// The source of monotonic and wall-clock time.
    pub fn clock(&self) -> &SharedClock {
        &self.inner.parts.clock
    }

    /// Admission control and its limits.
    pub fn admission(&self) -> &Admission {
        &self.inner.parts.admission
    }

    /// The configured limits.
    pub fn limits(&self) -> &Limits {
        self.admission().limits()
    }

    /// The broker's lifecycle state.
    pub fn readiness(&self) -> &Readiness {
        &self.inner.parts.readiness
    }

    /// The broker's metrics.
    pub fn metrics(&self) -> &Metrics {
        &self.inner.parts.metrics
    }

    #[doc(hidden)]
    pub fn security(&self) -> &Security {
        self.admission().security()
    }

    #[doc(hidden)]
    pub fn balancer(&self) -> &Arc<Balancer> {
        &self.inner.balancer
    }

    #[doc(hidden)]
    pub fn tracer(&self) -> Option<&Tracer> {
        self.inner.parts.tracer.as_ref()
    }

    /// The id of the cluster that this broker has joined.
    #[doc(hidden)]
    pub fn cluster_id(&self) -> Option<cairn_base::ids::ClusterId> {
        self.metadata().image().cluster
    }

    fn metadata(&self) -> &Handle {
        &self.inner.parts.metadata
    }

    fn images(&self) -> AppliedImages {
        self.inner.parts.images.clone()
    }

    fn replicas(&self) -> &Replicas {
        &self.inner.parts.replicas
    }

    fn coordinator(&self) -> &Coordinator {
        &self.inner.parts.coordinator
    }

    fn maintenance(&self) -> &Maintenance {
        &self.inner.parts.maintenance
    }

    fn directories(&self) -> &Directories {
        &self.inner.parts.directories
    }

    fn settings(&self) -> &[BrokerSetting] {
        &self.inner.parts.settings
    }

    fn config_changes(&self) -> &RwLock<()> {
        &self.inner.config_changes
    }

    fn producer_ids(&self) -> &ProducerIds {
        &self.inner.producer_ids
    }
}

/// Returns the future's output, or `None` on timeout.
async fn with_timeout<T>(timeout: Duration, future: impl Future<Output = T>) -> Option<T> {
    tokio::time::timeout(timeout, future).await.ok()
}

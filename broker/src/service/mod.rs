//! The protocol-independent service layer. Listeners call a single type, `Broker`. Every call takes a [`Context`] and
//! passes [`Admission`] first. Nothing here depends on a wire format.

mod admission;
mod applier;
mod broker_configs;
mod config_changes;
mod configs;
mod disk_reports;
mod elections;
mod feature_level;
mod fetch;
mod fetch_once;
mod groups;
mod healing;
mod isr_changes;
mod leadership;
mod maintenance;
mod moves;
mod offsets;
mod offsets_topic;
mod partitions;
mod produce;
mod produce_once;
mod producer_ids;
mod quorum;
mod readiness;
mod ready_queue;
#[cfg(test)]
mod scene;
mod status;
mod topics;
mod waiting;
mod watch;

pub use admission::{Admission, Context, Limits, ListenerKind, MemoryFor, MemoryPermit, Principal, Refusal};
pub use applier::{AppliedImages, Applier};
pub use broker_configs::{BrokerConfigError, BrokerSetting, KAFKA_NAMES};
pub use config_changes::{ConfigChange, ConfigChangeError, ConfigChanges};
pub use configs::{
    ConfigSource, ConfigSynonym, ConfigType, DescribedConfig, is_topic_setting, topic_configs,
};
pub use disk_reports::DiskReports;
pub use elections::{ElectionError, LossyElection, NamedPartition};
pub use feature_level::{LevelFollower, record_level};
pub use fetch::{FetchSession, Push, Subscription};
pub use fetch_once::FetchOnce;
pub use groups::GroupCallError;
pub use healing::Healing;
pub use isr_changes::IsrChanges;
pub use leadership::{CurrentLeader, Misdirected};
pub use maintenance::{Maintenance, MaintenanceThread};
pub use moves::{DrainProgress, Move, Placement};
pub use offsets::{EpochEnd, EpochRequest, ListOffsetsError, OffsetRequest};
pub use partitions::{DeleteError, Deletion, DirectorySize, MorePartitions};
pub use produce::{ProduceSession, ReplyPlace};
pub use produce_once::PendingBatches;
pub use producer_ids::{InitProducerError, ProducerIdentity};
pub use quorum::{QuorumDescription, VoterError};
pub use readiness::{Phase, Readiness};
pub use status::{ClusterStatus, Degraded, DirectoryFacts};
pub use topics::{CreatedTopic, DescribedTopic, NewTopic, TopicChange, TopicError};
pub use waiting::WaitingBroker;
pub use watch::{News, WatchSession};

use crate::{
    clock::{Monotonic, SharedClock},
    coordinator::Coordinator,
    ids::BrokerId,
    metadata::Handle,
    replication::Replicas,
    telemetry::metrics::Metrics,
};
use producer_ids::ProducerIds;
use std::{fmt, future::Future, sync::Arc, time::Duration};
use tokio::sync::RwLock;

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
    /// The group coordinator.
    pub coordinator: Coordinator,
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
    /// The data directory, for status reports.
    pub directory: DirectoryFacts,
    /// The effective configuration, for describing it to clients.
    pub settings: Vec<BrokerSetting>,
}

/// The broker. Cheap to clone.
#[derive(Clone)]
pub struct Broker {
    inner: Arc<Inner>,
}

struct Inner {
    parts: BrokerParts,
    started: Monotonic,
    producer_ids: ProducerIds,
    /// Topic changes take the read lock. A change that depends on the current settings takes the write lock.
    config_changes: RwLock<()>,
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
        let (producer_ids, config_changes) = (ProducerIds::default(), RwLock::new(()));
        Self { inner: Arc::new(Inner { parts, started, producer_ids, config_changes }) }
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

    fn directory(&self) -> &DirectoryFacts {
        &self.inner.parts.directory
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
async fn within<T>(patience: Duration, future: impl Future<Output = T>) -> Option<T> {
    tokio::time::timeout(patience, future).await.ok()
}

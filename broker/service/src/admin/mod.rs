//! Administrative operations on topics, partitions, settings and the quorum.

mod acl_review;
pub mod balancer;
pub mod batches;
pub(super) mod broker_configs;
pub(super) mod config_changes;
pub(super) mod configs;
mod deletion_counts;
mod demotion;
pub(super) mod elections;
mod erasures;
mod group_configs;
mod group_deletion;
mod kafka_broker_configs;
pub(super) mod links;
pub(super) mod log_dirs;
pub mod mutation_quota;
pub(super) mod partitions;
mod private_texts;
pub(super) mod quorum;
pub(super) mod reassignments;
pub mod security;
mod throttles;
pub(super) mod topic_defaults;
pub(super) mod topics;
pub mod validation;
mod writers;

pub use crate::audit;

use crate::{
    Balancer, BrokerSetting, Directories, Groups, LagSource, Partitions, Readiness, Status, Topics,
    base::{Base, TierSlot},
    part::part,
};
use cairn_quorum::{Handle, Heartbeats};
use cairn_replication::Replicas;
use std::sync::{Arc, OnceLock};
use tokio::{
    runtime,
    sync::{RwLock, Semaphore},
};

part! {
    /// Changes and describes topics, settings, users, replica placement and the quorum, and restores the cluster.
    pub struct Admin(Fields);
}

/// The state that the clones of [`Admin`] share.
pub struct Fields {
    pub(crate) base: Base,
    pub(crate) topics: Topics,
    pub(crate) partitions: Partitions,
    pub(crate) groups: Groups,
    pub(crate) status: Status,
    pub(crate) metadata: Handle,
    pub(crate) heartbeats: Heartbeats,
    pub(crate) replicas: Replicas,
    pub(crate) balancer: Arc<Balancer>,
    pub(crate) directories: Directories,
    pub(crate) settings: Arc<[BrokerSetting]>,
    pub(crate) readiness: Readiness,
    pub(crate) lag_source: Arc<dyn LagSource>,
    pub(crate) tier: TierSlot,
    /// The runtime that must poll every request to the store.
    pub(crate) tier_runtime: OnceLock<runtime::Handle>,
    /// Topic changes take the read lock. A change that depends on the current settings takes the write lock.
    pub(crate) config_changes: RwLock<()>,
    /// Has one permit, so that two changes cannot each remove one of the last two administrators.
    pub(crate) revocations: Semaphore,
}

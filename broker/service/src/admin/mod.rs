//! Administrative operations on topics, partitions, settings and the quorum.

pub mod acl_review;
pub mod audit;
pub mod balancer;
pub(super) mod broker_configs;
pub(super) mod config_changes;
pub(super) mod configs;
pub(super) mod elections;
mod group_configs;
mod kafka_broker_configs;
pub(super) mod log_dirs;
#[doc(hidden)]
pub mod mutation_quota;
pub(super) mod partitions;
pub(super) mod quorum;
pub(super) mod reassignments;
pub mod security;
mod throttles;
pub(super) mod topic_defaults;
pub(super) mod topics;
#[doc(hidden)]
pub mod validation;

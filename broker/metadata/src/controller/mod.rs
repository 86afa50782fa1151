//! The controller's decisions: failure detection, planning, and explanations for operators.

pub(crate) mod explain;
mod feature_level;
pub(crate) mod fence_gate;
pub(crate) mod liveness;
pub mod plan;
pub(crate) mod reachability;
mod rebuild;
pub mod recovery;
pub(crate) mod slow_brokers;
pub(crate) mod timeouts;
mod unclean_election;

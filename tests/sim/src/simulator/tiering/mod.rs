//! Tiered storage. Each broker runs the real `cairn-tier` against one faulty store, whose faults come on top of the
//! scenario's. `pointers` and `objects` check safety after each event, and `liveness` checks the end of the run.
//!
//! A run without tiering executes none of this code, and draws no random number for it.

mod coverage;
mod data_loss;
mod faults;
mod liveness;
mod lost_objects;
mod objects;
mod operator;
mod outsider;
mod ownership;
mod pointers;
mod settings;
mod store;
mod store_client;
mod switches;

pub use coverage::{Coverage, Path};
pub(super) use data_loss::{DataLoss, apply_loss};
pub(super) use lost_objects::Losses;
pub(super) use operator::configure_topic;
pub(super) use ownership::Copies;
pub(super) use pointers::TierOracle;
pub(super) use store::{Operation, Responder, StoreRequest, send};
pub(super) use store_client::create_tier;
pub(super) use switches::check_kept_start;

use cairn_base::ids::BrokerId;
use cairn_metadata::{ClusterState, Command};
use std::{sync::Arc, time::Duration};

/// The store, and the state of its checks.
#[derive(Default)]
pub(super) struct Tiering {
    pub(super) coverage: Coverage,
    /// The command that the last event committed, and its proposer.
    pub(super) last_command: Option<(BrokerId, Command)>,
    /// Whether a wall clock has been wrong, so that retention may misjudge ages.
    pub(super) has_clock_fault: bool,
    /// When the store became healthy permanently.
    pub(super) healed_at: Option<Duration>,
    /// Set in a run whose store loses objects.
    pub(super) losses: Option<Losses>,
    bucket: store::Bucket,
    copies: Copies,
    /// The image whose pointers were checked last.
    checked: Arc<ClusterState>,
    /// When the rest of the cluster had recovered, and the clients had finished.
    pub(super) idle_since: Option<Duration>,
}

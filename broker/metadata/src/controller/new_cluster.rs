//! Decides when a new cluster's brokers may serve clients (decision 023). Pure.
//!
//! Every cluster forms at feature level 1. A broker serves once it has applied a higher level, or the controller has
//! reported that it expects none. The broker has no timeout of its own, so a stall or an election only prolongs the wait.

use super::feature_level::plan_level;
use crate::{ClusterState, Liveness};
use cairn_base::{clock::Monotonic, ids::BrokerId, levels::FeatureLevel};
use std::time::Duration;

/// How long a controller runs before it stops expecting a missing broker. Its own pauses do not count.
const ABSENCE_TIMEOUT: Duration = Duration::from_secs(15);

/// Whether a broker that starts must keep its clients waiting. `applied` is the image that it has applied,
/// and `limit` its configured limit. `is_expected` is the controller's latest [`expects_higher_level`], or `true` before the
/// first report.
pub fn must_wait_for_level(applied: &ClusterState, limit: FeatureLevel, is_expected: bool) -> bool {
    // A cluster that has topics has already served clients.
    let is_new = applied.feature_level == FeatureLevel::FIRST && applied.topics.is_empty();
    // A lone broker has no controller to report that its own limit holds the level.
    is_new && limit > FeatureLevel::FIRST && is_expected
}

/// Whether the controller expects the cluster to leave level 1. That stays `true` after the raise, for the brokers that have
/// not applied it yet.
pub fn expects_higher_level(
    state: &ClusterState,
    voters: &[BrokerId],
    liveness: &Liveness,
    now: Monotonic,
) -> bool {
    if state.feature_level > FeatureLevel::FIRST || plan_level(state, voters, liveness, now).is_some() {
        return true;
    }
    let is_held = state.registrations().any(|(broker, epoch)| {
        liveness.last_heartbeat(broker, epoch).is_some_and(|last| last.level_max == FeatureLevel::FIRST)
    });
    !is_held && liveness.active_time() < ABSENCE_TIMEOUT
}

#[cfg(test)]
mod tests;

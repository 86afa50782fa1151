//! Decides when to propose a higher feature level: once every registered broker has reported that it supports it.

use crate::{BrokerSet, ClusterState, Command, Liveness, SessionStatus};
use cairn_base::{
    clock::Monotonic,
    ids::{BrokerEpoch, BrokerId},
    levels::FeatureLevel,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The command that raises the level, if every broker is connected to the controller and has reported a higher one.
///
/// A broker that reported and then stopped holds the level too: its operator may be about to roll it back.
pub fn plan_level(
    state: &ClusterState,
    voters: &[BrokerId],
    liveness: &Liveness,
    now: Monotonic,
) -> Option<Command> {
    plan_raise(state, voters, |broker, _| reported_level(state, liveness, broker, now))
}

/// The highest level that a broker accepts. `None` unless it is registered, connected and not shutting down.
fn reported_level(
    state: &ClusterState,
    liveness: &Liveness,
    broker: BrokerId,
    now: Monotonic,
) -> Option<FeatureLevel> {
    let record = state.broker(broker).filter(|record| !record.shutting_down)?;
    let is_connected = liveness.status(broker, record.epoch, now) == SessionStatus::Alive;
    liveness.last_heartbeat(broker, record.epoch).filter(|_| is_connected).map(|last| last.level_max)
}

/// The brokers that keep a cluster below [`FeatureLevel::LOWEST_SERVING`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LevelHolders {
    /// Voters and registered brokers that are not connected to the controller.
    pub missing: BrokerSet,
    /// Brokers that run an older version.
    pub outdated: BrokerSet,
}

impl LevelHolders {
    /// Finds the brokers for which [`plan_level`] waits. There are none once the cluster may serve.
    pub fn find(state: &ClusterState, voters: &[BrokerId], liveness: &Liveness, now: Monotonic) -> Self {
        if state.feature_level >= FeatureLevel::LOWEST_SERVING {
            return Self::default();
        }
        let all: BTreeSet<_> = state.brokers.keys().chain(voters).copied().collect();
        let all: BrokerSet = all.into_iter().collect();
        let reported = |broker| reported_level(state, liveness, broker, now);
        Self {
            missing: all.filter(|broker| reported(broker).is_none()),
            outdated: all
                .filter(|broker| reported(broker).is_some_and(|level| level < FeatureLevel::LOWEST_SERVING)),
        }
    }

    /// Names each broker with its remedy. No remedy needs a client listener, because none serves.
    pub fn advice(&self) -> String {
        let missing = self.missing.iter().map(|broker| {
            format!(
                "broker {broker} is not connected: start it, or if its data is lost permanently, start a broker with \
                 its id on an empty data directory"
            )
        });
        let outdated = self
            .outdated
            .iter()
            .map(|broker| format!("broker {broker} runs an older version: restart it with this one"));
        let advice: Vec<_> = missing.chain(outdated).collect();
        if advice.is_empty() {
            "it rises once every broker runs this version".into()
        } else {
            advice.join("; ")
        }
    }
}

/// The equivalent of [`plan_level`] for a single broker. It sends no heartbeats, so it proposes the command itself.
pub fn plan_level_alone(
    state: &ClusterState,
    voters: &[BrokerId],
    own_id: BrokerId,
    own_epoch: BrokerEpoch,
    level_max: FeatureLevel,
) -> Option<Command> {
    plan_raise(state, voters, |broker, epoch| (broker == own_id && epoch == own_epoch).then_some(level_max))
}

fn plan_raise(
    state: &ClusterState,
    voters: &[BrokerId],
    reported: impl Fn(BrokerId, BrokerEpoch) -> Option<FeatureLevel>,
) -> Option<Command> {
    // A voter that has not registered yet applies every command, but has reported no level.
    if voters.is_empty() || voters.iter().any(|voter| state.broker(*voter).is_none()) {
        return None;
    }
    let levels = state.registrations().map(|(broker, epoch)| reported(broker, epoch));
    // `None` is the smallest `Option`, so one missing report is enough.
    let level = levels.min()??.min(FeatureLevel::LATEST);
    (level > state.feature_level)
        .then(|| Command::RaiseLevel { level, brokers: state.registrations().collect() })
}

#[cfg(test)]
mod tests;

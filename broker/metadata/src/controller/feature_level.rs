//! Decides when to propose a higher feature level: once every registered broker has reported that it supports it.

use crate::{ClusterState, Command, Liveness, SessionStatus};
use cairn_base::{
    clock::Monotonic,
    ids::{BrokerEpoch, BrokerId},
    levels::FeatureLevel,
};

/// The command that raises the level, if every broker is connected to the controller and has reported a higher one.
///
/// A broker that reported and then stopped holds the level too: its operator may be about to roll it back.
pub fn plan_level(
    state: &ClusterState,
    voters: &[BrokerId],
    liveness: &Liveness,
    now: Monotonic,
) -> Option<Command> {
    plan_raise(state, voters, |broker, epoch| {
        let is_shutting_down = state.broker(broker)?.shutting_down;
        let is_running = !is_shutting_down && liveness.status(broker, epoch, now) == SessionStatus::Alive;
        liveness.last_heartbeat(broker, epoch).filter(|_| is_running).map(|last| last.level_max)
    })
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

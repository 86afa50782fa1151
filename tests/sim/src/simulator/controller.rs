//! The controller, which runs on the quorum leader. It uses the broker's real liveness tracking and planning, and
//! proposes each plan in the term in which it was made.

use super::settings::Settings;
use cairn_base::{clock::Monotonic, ids::BrokerId};
use cairn_metadata::{
    CallBacks, ClusterState, Command, Delays, FenceDecision, FenceGate, Heartbeat, InboundLinks, Liveness,
    LivenessOptions,
    plan::{plan_brokers, plan_level, plan_partitions},
};
use std::time::Duration;

/// Interval between reviews of partitions. Brokers are reviewed on every tick.
const REVIEW_INTERVAL: Duration = Duration::from_secs(1);

/// The controller's state for one term.
pub(super) struct Controller {
    term: u64,
    liveness: Liveness,
    reviewed: Monotonic,
    gate: FenceGate,
}

impl Controller {
    pub(super) fn new(term: u64, settings: &Settings, now: Monotonic) -> Self {
        let options = LivenessOptions {
            slow_timeout: settings.slow_timeout,
            rebuild_after: settings.rebuild_after,
            ..LivenessOptions::default()
        };
        let mut liveness = Liveness::new(options, now);
        if !settings.has_unrelated_timeouts {
            liveness = liveness.with_voters(settings.voters());
        }
        Self { term, liveness, reviewed: now, gate: FenceGate::default() }
    }

    /// Returns the term in which this controller started.
    pub(super) fn term(&self) -> u64 {
        self.term
    }

    /// Handles a heartbeat.
    pub(super) fn on_heartbeat(
        &mut self,
        connection: u64,
        heartbeat: Heartbeat,
        links: InboundLinks,
        delays: Delays,
        now: Monotonic,
    ) {
        self.liveness.record_heartbeat(connection, heartbeat, now);
        self.liveness.record_links(&heartbeat, links, now);
        self.liveness.record_delays(&heartbeat, delays);
    }

    /// Decides whether the controller on broker `local` may fence a broker now.
    pub(super) fn check_fence(
        &mut self,
        has_planted_bug: bool,
        local: BrokerId,
        voters: &[BrokerId],
        call_backs: CallBacks,
        now: Monotonic,
    ) -> FenceDecision {
        if has_planted_bug && call_backs != CallBacks::Failed {
            return FenceDecision::Fence;
        }
        self.gate.decide(call_backs, self.liveness.hears_majority(local, voters, now), now)
    }

    /// Handles the loss of a broker's connection.
    pub(super) fn on_disconnect(&mut self, connection: u64, broker: BrokerId, now: Monotonic) {
        self.liveness.record_disconnect(connection, broker, now);
    }

    /// Returns the commands to propose now. Probes suspect brokers with `is_closed`, which returns whether a broker's
    /// port refuses connections.
    pub(super) fn plan(
        &mut self,
        image: &ClusterState,
        voters: &[BrokerId],
        now: Monotonic,
        is_closed: impl Fn(BrokerId) -> bool,
    ) -> Vec<Command> {
        self.liveness.poll(image, now);
        for (broker, epoch) in self.liveness.suspects(image, now) {
            if is_closed(broker) {
                self.liveness.record_port_closed(broker, epoch);
            }
        }
        let demotions = self.liveness.plan_demotions(image, now);
        let mut commands = plan_brokers(image, &self.liveness, now);
        if commands.is_empty() {
            commands = demotions;
        }
        if commands.is_empty() && now.since(self.reviewed) >= REVIEW_INTERVAL {
            self.reviewed = now;
            commands = plan_partitions(image, &self.liveness, now);
        }
        plan_level(image, voters, &self.liveness, now).into_iter().chain(commands).collect()
    }
}

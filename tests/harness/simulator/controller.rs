//! The controller's seat: the broker's own memory of who is alive and its own plans, proposed in the term that they were made
//! in. It runs where the quorum's leader is.

use cairn_broker::{
    clock::Monotonic,
    ids::BrokerId,
    metadata::{
        ClusterState, Command, Heartbeat, Liveness, LivenessOptions,
        plan::{plan_brokers, plan_level, plan_partitions},
    },
};
use std::time::Duration;

/// How often partitions are looked at, and not only brokers.
const REVIEW_EVERY: Duration = Duration::from_secs(1);

/// The memory of one term.
pub(super) struct Controller {
    term: u64,
    liveness: Liveness,
    reviewed: Monotonic,
}

impl Controller {
    pub(super) fn new(term: u64, now: Monotonic) -> Self {
        Self { term, liveness: Liveness::new(LivenessOptions::default(), now), reviewed: now }
    }

    /// In which term it was made.
    pub(super) fn term(&self) -> u64 {
        self.term
    }

    /// A broker lives.
    pub(super) fn heard(&mut self, link: u64, heartbeat: Heartbeat, now: Monotonic) {
        self.liveness.heard(link, heartbeat, now);
    }

    /// A broker's connection is gone.
    pub(super) fn dropped(&mut self, link: u64, broker: BrokerId, now: Monotonic) {
        self.liveness.dropped(link, broker, now);
    }

    /// What is to be proposed now. Whoever is in doubt is knocked at: `is_closed` says whether nobody listens there.
    pub(super) fn decide(
        &mut self,
        image: &ClusterState,
        voters: &[BrokerId],
        now: Monotonic,
        is_closed: impl Fn(BrokerId) -> bool,
    ) -> Vec<Command> {
        self.liveness.look(image, now);
        for (broker, epoch) in self.liveness.doubtful(image, now) {
            if is_closed(broker) {
                self.liveness.closed(broker, epoch);
            }
        }
        let mut commands = plan_brokers(image, &self.liveness, now);
        if commands.is_empty() && now.since(self.reviewed) >= REVIEW_EVERY {
            self.reviewed = now;
            commands = plan_partitions(image, &self.liveness, now);
        }
        plan_level(image, voters, &self.liveness, now).into_iter().chain(commands).collect()
    }
}

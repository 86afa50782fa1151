//! Tests when a new cluster of three voters serves, with simulated time.

use super::*;
use crate::{DiskCondition, DiskLoad, Heartbeat, LivenessOptions, testing::Cluster};
use cairn_base::ids::MetadataIndex;

const VOTERS: [BrokerId; 3] = [BrokerId(1), BrokerId(2), BrokerId(3)];
const FIRST: FeatureLevel = FeatureLevel::FIRST;
const LATEST: FeatureLevel = FeatureLevel::LATEST;

/// A controller in its first term.
struct Controller {
    cluster: Cluster,
    liveness: Liveness,
    now: Monotonic,
}

impl Controller {
    fn new(registered: u32) -> Self {
        let now = Monotonic::default();
        let liveness = Liveness::new(LivenessOptions::default(), now);
        Self { cluster: Cluster::with_brokers(registered), liveness, now }
    }

    /// Polls once, after `gap`.
    fn poll_after(&mut self, gap: Duration) {
        self.now = Monotonic(self.now.0 + gap);
        self.liveness.poll(&self.cluster.state, self.now);
    }

    /// Polls regularly for `time`.
    fn run_for(&mut self, time: Duration) {
        let end = self.now.0 + time;
        while self.now.0 < end {
            self.poll_after(self.liveness.poll_interval());
        }
    }

    /// Records that broker N reports the N-th level, and returns what the controller responds to the last one.
    fn report(&mut self, levels: &[FeatureLevel]) -> bool {
        for (broker, level) in (1_u32..).zip(levels) {
            let heartbeat = Heartbeat {
                broker: BrokerId(broker),
                epoch: self.cluster.epoch(broker),
                applied: MetadataIndex(0),
                disk: DiskCondition::Healthy,
                level_max: *level,
                load: DiskLoad::default(),
            };
            self.liveness.record_heartbeat(u64::from(broker), heartbeat, self.now);
        }
        expects_higher_level(&self.cluster.state, &VOTERS, &self.liveness, self.now)
    }
}

#[test]
fn broker_waits_until_it_has_applied_the_raise() {
    let mut controller = Controller::new(3);
    let lagging = controller.cluster.state.clone();
    controller.run_for(ABSENCE_TIMEOUT * 2);
    let is_expected = controller.report(&[LATEST; 3]);
    assert!(must_wait_for_level(&lagging, LATEST, is_expected), "a raise that is due has no timeout");

    let raise = plan_level(&lagging, &VOTERS, &controller.liveness, controller.now).expect("all reported");
    controller.cluster.apply(raise).expect("the same registrations");
    let is_expected = controller.report(&[LATEST; 3]);
    assert!(must_wait_for_level(&lagging, LATEST, is_expected));
    assert!(!must_wait_for_level(&controller.cluster.state, LATEST, is_expected));
}

#[test]
fn unregistered_or_silent_voter_is_expected_until_the_timeout() {
    for registered in [2, 3] {
        let mut controller = Controller::new(registered);
        controller.run_for(ABSENCE_TIMEOUT - Duration::from_secs(1));
        assert!(controller.report(&[LATEST; 2]));
        controller.run_for(Duration::from_secs(1));
        assert!(!controller.report(&[LATEST; 2]));
    }
}

#[test]
fn controller_pause_does_not_count_towards_the_timeout() {
    let mut controller = Controller::new(2);
    controller.run_for(ABSENCE_TIMEOUT - Duration::from_secs(1));
    controller.poll_after(ABSENCE_TIMEOUT * 10);
    assert!(controller.report(&[LATEST; 2]));
    controller.run_for(Duration::from_secs(1));
    assert!(!controller.report(&[LATEST; 2]), "the time before the pause counts");
}

#[test]
fn broker_that_reports_level_1_ends_the_wait_at_once() {
    let mut controller = Controller::new(2);
    assert!(controller.report(&[LATEST, FeatureLevel(2)]), "the level may still rise to 2");
    let is_expected = controller.report(&[LATEST, FIRST]);
    assert!(!must_wait_for_level(&controller.cluster.state, LATEST, is_expected));
}

#[test]
fn own_limit_or_existing_topic_needs_no_report() {
    let mut cluster = Cluster::with_brokers(1);
    assert!(must_wait_for_level(&cluster.state, LATEST, true));
    assert!(!must_wait_for_level(&cluster.state, FIRST, true));
    cluster.create(1, &[], 1).expect("valid");
    assert!(!must_wait_for_level(&cluster.state, LATEST, true));
}

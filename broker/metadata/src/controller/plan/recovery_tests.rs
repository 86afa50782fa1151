//! Tests of the plans for slow and for dead brokers, with simulated time.

use super::*;
use crate::{
    Delays, DiskCondition, DiskLoad, Heartbeat, LivenessOptions,
    testing::{Cluster, set},
};
use cairn_base::{ids::MetadataIndex, levels::FeatureLevel};
use std::time::Duration;

const NORMAL: DiskLoad = DiskLoad { free_bytes: 100 << 30, log_bytes: 10 << 30 };

struct Fixture {
    cluster: Cluster,
    liveness: Liveness,
    second: u64,
    /// The broker whose disk is slow.
    slow: Option<u32>,
    /// The broker whose outgoing link is slow while it leads.
    slow_leader: Option<u32>,
}

impl Fixture {
    /// Two partitions on brokers 1, 2 and 3.
    fn new(brokers: u32) -> Self {
        let mut cluster = Cluster::with_brokers(brokers);
        cluster.create_on(1, &[], &[1, 2, 3]);
        Self { cluster, liveness: Self::new_term(0), second: 0, slow: None, slow_leader: None }
    }

    fn new_term(second: u64) -> Liveness {
        let options = LivenessOptions {
            slow_timeout: Some(Duration::from_secs(3)),
            rebuild_after: Some(Duration::from_secs(600)),
            ..LivenessOptions::default()
        };
        Liveness::new(options, Monotonic(Duration::from_secs(second)))
    }

    /// Runs the controller while these brokers send heartbeats.
    fn run(&mut self, seconds: u64, loads: &[(u32, DiskLoad)]) {
        for _ in 0..seconds {
            self.second += 1;
            let now = Monotonic(Duration::from_secs(self.second));
            for &(broker, load) in loads {
                let heartbeat = Heartbeat {
                    broker: BrokerId(broker),
                    epoch: self.cluster.epoch(broker),
                    applied: MetadataIndex(u64::MAX),
                    disk: DiskCondition::Healthy,
                    level_max: FeatureLevel::FIRST,
                    load,
                };
                self.liveness.record_heartbeat(broker.into(), heartbeat, now);
                let disk_us = Some(if self.slow == Some(broker) { 300_000 } else { 2_000 });
                let is_late = self.slow_leader == Some(broker) && self.leader() == Some(broker);
                let others = loads.iter().filter(|(other, _)| *other != broker);
                let followers_us = others
                    .map(|(other, _)| (BrokerId(*other), if is_late { 900_000 } else { 3_000 }))
                    .collect();
                self.liveness.record_delays(&heartbeat, Delays { disk_us, followers_us });
            }
            self.liveness.poll(&self.cluster.state, now);
            for command in self.liveness.plan_demotions(&self.cluster.state, now) {
                self.cluster.apply(command).expect("accepted");
            }
            for command in plan(&self.cluster.state, &self.liveness, now) {
                self.cluster.apply(command).expect("accepted");
            }
        }
    }

    fn demote(&mut self, broker: u32) {
        self.cluster.state.feature_level = FeatureLevel::LATEST;
        let to = Some(crate::Demotion::Operator);
        self.cluster
            .apply(Command::SetDemotion { broker: BrokerId(broker), from: None, to })
            .expect("accepted");
    }

    fn leader(&self) -> Option<u32> {
        self.cluster.record(1, 0).leader.map(BrokerId::get)
    }
}

#[test]
fn new_controller_keeps_a_demotion_until_the_probation_has_passed() {
    let mut fixture = Fixture::new(3);
    fixture.cluster.state.feature_level = FeatureLevel::LATEST;
    fixture.cluster.create_on(2, &[("min.insync.replicas", "3")], &[1, 2, 3]);
    let needed_leader = |fixture: &Fixture| fixture.cluster.record(2, 0).leader.map(BrokerId::get);
    let all = [(1, NORMAL), (2, NORMAL), (3, NORMAL)];
    fixture.slow = Some(1);
    fixture.run(3, &all);
    assert_eq!(fixture.leader(), Some(1));
    fixture.run(1, &all);
    assert_eq!(fixture.leader(), Some(2));
    fixture.liveness = Fixture::new_term(fixture.second);
    for _ in 0..100 {
        fixture.run(1, &all);
        assert_eq!(
            needed_leader(&fixture),
            Some(2),
            "an ISR that needs the broker does not make it the leader"
        );
    }
    fixture.slow = None;
    fixture.run(29, &all);
    assert_eq!(fixture.cluster.record(1, 0).standby, set(&[1]));
    fixture.run(1, &all);
    assert!(fixture.cluster.record(1, 0).standby.is_empty());
    assert_eq!(needed_leader(&fixture), Some(1));
}

#[test]
fn broker_that_was_slow_as_a_leader_rejoins_long_before_it_leads_again() {
    let mut fixture = Fixture::new(3);
    fixture.cluster.state.feature_level = FeatureLevel::LATEST;
    fixture.cluster.create_on(2, &[("min.insync.replicas", "3")], &[1, 2, 3]);
    let needed_leader = |fixture: &Fixture| fixture.cluster.record(2, 0).leader.map(BrokerId::get);
    let all = [(1, NORMAL), (2, NORMAL), (3, NORMAL)];
    fixture.slow_leader = Some(1);
    fixture.run(4, &all);
    assert_eq!(fixture.cluster.record(1, 0).standby, set(&[1]));
    fixture.run(600, &all);
    assert!(fixture.cluster.record(1, 0).standby.is_empty());
    assert_eq!(needed_leader(&fixture), Some(2));
    fixture.run(40, &all);
    assert_eq!(needed_leader(&fixture), Some(1));
}

#[test]
fn dead_brokers_replica_is_rebuilt_after_the_timeout_where_there_is_room() {
    let mut fixture = Fixture::new(5);
    let cramped = DiskLoad { free_bytes: 6 << 30, ..NORMAL };
    fixture.run(599, &[(1, NORMAL), (2, NORMAL), (4, NORMAL), (5, NORMAL)]);
    fixture.run(100, &[(1, NORMAL), (2, NORMAL), (4, cramped), (5, DiskLoad::default())]);
    assert!(fixture.cluster.record(1, 0).target.is_empty());
    fixture.run(1, &[(1, NORMAL), (2, NORMAL), (4, cramped), (5, NORMAL)]);
    assert_eq!(fixture.cluster.record(1, 0).target, set(&[1, 2, 5]));
}

#[test]
fn nothing_is_rebuilt_while_half_of_the_brokers_are_down() {
    let mut fixture = Fixture::new(6);
    fixture.run(1000, &[(1, NORMAL), (2, NORMAL), (4, NORMAL)]);
    assert!(fixture.cluster.record(1, 0).target.is_empty());
    fixture.run(2, &[(1, NORMAL), (2, NORMAL), (4, NORMAL), (5, DiskLoad::default())]);
    assert_eq!(fixture.cluster.record(1, 0).target, set(&[1, 2, 4]));
}

#[test]
fn demoted_broker_is_the_last_choice_for_a_rebuild() {
    let full = DiskLoad::default();
    for (fourth, fifth, expected) in
        [(NORMAL, NORMAL, &[1, 2, 5][..]), (NORMAL, full, &[1, 2, 4]), (full, full, &[])]
    {
        let mut fixture = Fixture::new(5);
        fixture.demote(4);
        fixture.run(700, &[(1, NORMAL), (2, NORMAL), (4, fourth), (5, fifth)]);
        assert_eq!(fixture.cluster.record(1, 0).target, set(expected));
    }
}

#[test]
fn drain_moves_replicas_to_a_demoted_broker_if_there_is_no_other() {
    let mut fixture = Fixture::new(4);
    fixture.demote(4);
    fixture.cluster.apply(Command::RetireBroker { broker: BrokerId(3), retiring: true }).expect("accepted");
    fixture.run(1, &[(1, NORMAL), (2, NORMAL), (3, NORMAL), (4, NORMAL)]);
    assert_eq!(fixture.cluster.record(1, 0).target, set(&[1, 2, 4]));
}

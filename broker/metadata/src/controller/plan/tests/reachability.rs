//! Tests of leadership while links between brokers are down.

use super::*;
use crate::InboundLinks;

impl Fixture {
    /// Reports the peers that do not reach brokers 1, 2 and 3, and returns the first partition's leader after planning.
    fn leader_with(&mut self, down: [&[u32]; 3], ms: u64) -> u32 {
        self.heartbeat_from(&[1, 2, 3], ms);
        for (broker, down) in (1..).zip(down) {
            let links = InboundLinks { unproven: set(down), down: set(down) };
            self.liveness.reachability.record(BrokerId(broker), self.cluster.epoch(broker), links, at(ms));
        }
        self.converge(ms);
        self.cluster.record(1, 0).leader.expect("led").get()
    }
}

const HEALTHY: [&[u32]; 3] = [&[], &[], &[]];
const FIRST_UNREACHABLE: [&[u32]; 3] = [&[2, 3], &[], &[]];

fn replicated() -> Fixture {
    let mut fixture = Fixture::new(3);
    fixture.cluster.create_on(1, &[], &[1, 2, 3]);
    fixture
}

#[test]
fn unreachable_leader_is_replaced_and_returns_after_a_probation_that_doubles() {
    let mut fixture = replicated();
    assert_eq!(fixture.leader_with(FIRST_UNREACHABLE, 0), 2);
    assert_eq!(fixture.leader_with(FIRST_UNREACHABLE, 60_000), 2);
    assert_eq!(fixture.leader_with(HEALTHY, 69_999), 2);
    assert_eq!(fixture.leader_with(HEALTHY, 70_000), 1);
    assert_eq!(fixture.leader_with(FIRST_UNREACHABLE, 71_000), 2);
    assert_eq!(fixture.leader_with(HEALTHY, 72_000), 2);
    assert_eq!(fixture.leader_with(FIRST_UNREACHABLE, 73_000), 2, "no relapse during the probation");
    assert_eq!(fixture.leader_with(HEALTHY, 92_999), 2);
    assert_eq!(fixture.leader_with(HEALTHY, 93_000), 1);
    assert_eq!(fixture.leader_with(FIRST_UNREACHABLE, 4_000_000), 2);
    assert_eq!(fixture.leader_with(HEALTHY, 4_010_000), 1, "relapses are forgotten after an hour");
}

#[test]
fn leadership_moves_only_to_a_broker_that_enough_replicas_reach() {
    assert_eq!(replicated().leader_with([&[2], &[1], &[]], 0), 1, "one follower is enough");
    assert_eq!(replicated().leader_with([&[2, 3], &[1, 3], &[1, 2]], 0), 1, "no broker is better");
    assert_eq!(replicated().leader_with([&[2, 3], &[1], &[]], 0), 3);
}

#[test]
fn unreachable_last_isr_member_yields_to_the_elr() {
    let mut fixture = replicated();
    fixture.cluster.change_isr(1, &[1]).expect("current");
    assert_eq!(fixture.leader_with(FIRST_UNREACHABLE, 0), 2);
}

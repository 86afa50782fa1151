//! Leadership proofs, and leaders that are cut off.

use super::*;
use std::{
    pin::Pin,
    task::{Context, Poll, Waker},
};

struct Proof(Pin<Box<dyn Future<Output = Result<(), FetchError>>>>);

impl Proof {
    /// Returns whether the proof succeeded, or `None` while it is pending.
    fn result(&mut self) -> Option<bool> {
        match self.0.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(result) => Some(result.is_ok()),
            Poll::Pending => None,
        }
    }
}

/// Three replicas with one committed batch of producer 7.
struct Fixture {
    cluster: Cluster,
    partition: TopicPartition,
    leader: u32,
    followers: Vec<u32>,
}

impl Fixture {
    fn new() -> Self {
        let mut cluster = Cluster::start(3);
        let partition = cluster.create(5, 3, &[("min.insync.replicas", "2")]);
        let leader = cluster.leader(partition);
        let followers = cluster.followers(partition);
        let mut fixture = Self { cluster, partition, leader, followers };
        fixture.produce(0);
        fixture.cluster.run_until_idle();
        fixture
    }

    fn produce(&self, sequence: i32) -> Responses {
        let batch = sequenced(&["a"], Some((7, 0, sequence)));
        self.cluster.produce_to(self.leader, self.partition, Acks::All, batch)
    }

    fn prove(&self) -> Proof {
        Proof(Box::pin(self.cluster.member(self.leader).replicas.prove_leadership(self.partition, None)))
    }

    fn disconnect_a_follower(&mut self) {
        self.cluster.disconnected.insert((self.leader, self.followers[0]));
    }

    /// Fences the leader in the metadata. No broker applies that image.
    fn depose(&mut self) {
        let broker = BrokerId(self.leader);
        let epoch = self.cluster.state.broker(broker).expect("registered").epoch;
        self.cluster.propose(Command::FenceBroker { broker, epoch }).expect("fenced");
    }

    fn run(&mut self, ms: u64, has_quorum_contact: bool) {
        let replicas = self.cluster.member(self.leader).replicas.clone();
        for _ in 0..ms / 50 {
            self.cluster.advance_time(Duration::from_millis(50));
            if let Some(proof) = replicas.tick_proofs(has_quorum_contact) {
                replicas.on_quorum_proof(&proof, Some(&self.cluster.state));
            }
        }
    }
}

#[test]
fn concurrent_requests_share_one_round_that_does_not_cover_later_ones() {
    let fixture = Fixture::new();
    let mut early = [fixture.prove(), fixture.prove()];
    fixture.cluster.exchange();
    assert_eq!(early.each_mut().map(Proof::result), [None; 2]);
    let mut late = fixture.prove();
    fixture.cluster.exchange();
    assert_eq!((early.each_mut().map(Proof::result), late.result()), ([Some(true); 2], None));
}

#[test]
fn quorum_replaces_a_silent_follower_only_for_the_current_leader() {
    let mut fixture = Fixture::new();
    fixture.disconnect_a_follower();
    let mut proof = fixture.prove();
    fixture.run(300, true);
    assert_eq!(proof.result(), Some(true));
    fixture.depose();
    let mut proof = fixture.prove();
    let gap = fixture.produce(5);
    fixture.run(3_000, true);
    assert_eq!(proof.result(), Some(false));
    assert!(
        matches!(gap.lock()[..], [Err(ProduceError::NotLeader)]),
        "a successor may have sequences 1 to 4"
    );
}

#[test]
fn one_quorum_round_proves_all_partitions_but_no_later_request() {
    let mut fixture = Fixture::new();
    let mut led: Vec<_> = (6..15).map(|topic| fixture.cluster.create(topic, 3, &[])).collect();
    led.retain(|partition| fixture.cluster.leader(*partition) == fixture.leader);
    assert!(led.len() > 1);
    fixture.disconnect_a_follower();
    let replicas = fixture.cluster.member(fixture.leader).replicas.clone();
    let prove = |partition: &TopicPartition| Proof(Box::pin(replicas.prove_leadership(*partition, None)));
    let mut early: Vec<_> = led.iter().map(prove).collect();
    fixture.cluster.advance_time(Duration::from_millis(300));
    replicas.on_quorum_proof(&replicas.tick_proofs(true).expect("a round"), None);
    let round = replicas.tick_proofs(true).expect("a failed round is repeated");
    let mut late = prove(&led[0]);
    assert_eq!(replicas.tick_proofs(true), None, "a round is in flight");
    replicas.on_quorum_proof(&round, Some(&fixture.cluster.state));
    assert!(early.iter_mut().all(|proof| proof.result() == Some(true)));
    assert_eq!(late.result(), None);
}

#[test]
fn only_isr_member_below_the_minimum_needs_the_quorum() {
    let mut fixture = Fixture::new();
    for follower in fixture.followers.clone() {
        fixture.cluster.kill(follower);
        fixture.cluster.fence(follower);
    }
    let mut proof = fixture.prove();
    fixture.run(500, false);
    assert_eq!(proof.result(), None, "an ELR member may lead");
    fixture.run(50, true);
    assert_eq!(proof.result(), Some(true));
}

#[test]
fn follower_that_does_not_echo_is_replaced_by_the_quorum_at_once() {
    let mut fixture = Fixture::new();
    let mut proof = fixture.prove();
    let cluster = &fixture.cluster;
    let follower = fixture.followers[0];
    cluster.exchange();
    let mut report = cluster.member(follower).receivers[&fixture.leader].report().expect("an echo");
    report.positions[0].probe = None;
    cluster.member(fixture.leader).senders[&follower].receive(report);
    cluster.exchange();
    assert_eq!(proof.result(), None);
    fixture.run(50, true);
    assert_eq!(proof.result(), Some(true));
}

#[test]
fn leader_without_the_quorum_serves_exactly_while_it_reaches_its_followers() {
    let mut fixture = Fixture::new();
    fixture.run(4_000, false);
    let mut proof = fixture.prove();
    let served = fixture.produce(1);
    fixture.run(50, false);
    assert_eq!((proof.result(), base_offset(&served)), (Some(true), 1));

    fixture.disconnect_a_follower();
    let parked = fixture.produce(2);
    fixture.run(2_000, false);
    assert!(matches!(parked.lock()[..], [Err(ProduceError::OutcomeUnknown(_))]));
    assert!(matches!(fixture.produce(2).lock()[..], [Err(ProduceError::NotLeader)]));
    assert_eq!(fixture.prove().result(), Some(false));
    let read = |offset| fixture.cluster.read(fixture.leader, fixture.partition, offset);
    assert!(matches!((read(1), read(2)), (Ok(_), Err(FetchError::NotLeader))));

    fixture.cluster.disconnected.clear();
    fixture.run(50, false);
    assert_eq!(base_offset(&fixture.produce(2)), 2);
}

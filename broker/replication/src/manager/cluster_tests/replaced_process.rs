//! A broker process was paused or isolated while another process replaced it. The old process leads nothing and does
//! not disrupt the new one.

use super::*;
use std::sync::atomic::{AtomicBool, Ordering};

#[test]
fn replaced_process_does_not_lead_its_successors_partitions() {
    let mut cluster = Cluster::start(3);
    let partition = cluster.create(5, 1, &[]);
    let broker = cluster.leader(partition);
    let epoch = cluster.register(broker, false);
    cluster.propose(Command::UnfenceBroker { broker: BrokerId(broker), epoch }).expect("unfenced");
    assert_eq!(cluster.leader(partition), broker, "the other process");
    assert_eq!(cluster.member(broker).replicas.apply_image(&cluster.state), Vec::new());
    let rejected = cluster.produce(partition, Acks::All, batch(&["a"]));
    assert!(matches!(rejected.lock()[..], [Err(ProduceError::NotLeader)]), "{:?}", rejected.lock());
}

#[test]
fn broker_removed_while_isolated_leads_nothing_on_return() {
    let mut cluster = Cluster::start(3);
    let partition = cluster.create(5, 3, &[]);
    let broker = cluster.leader(partition);
    let others = cluster.followers(partition).into_iter().map(BrokerId).collect();
    let epoch = cluster.state.broker(BrokerId(broker)).expect("registered").epoch;
    cluster.propose(Command::FenceBroker { broker: BrokerId(broker), epoch }).expect("it is silent");
    let partition_epoch = cluster.record(partition).partition_epoch;
    let drained = Command::ReassignPartition { partition, partition_epoch, replicas: others };
    cluster.propose(drained).expect("both have everything");
    cluster.propose(Command::RemoveBroker { broker: BrokerId(broker) }).expect("it holds nothing");
    assert_eq!(cluster.member(broker).replicas.apply_image(&cluster.state), Vec::new());
    let rejected = cluster.produce_to(broker, partition, Acks::Leader, batch(&["a"]));
    assert!(matches!(rejected.lock()[..], [Err(ProduceError::NotLeader)]), "{:?}", rejected.lock());
}

#[test]
fn replaced_follower_does_not_end_its_successors_link() {
    let cluster = Cluster::start(2);
    let Member { replicas, senders, .. } = cluster.member(1);
    let BrokerEpoch(known) = cluster.state.broker(BrokerId(2)).expect("registered").epoch;
    let sender = |epoch| replicas.open_sender(BrokerId(2), BrokerEpoch(epoch), Arc::new(NoopWaker));
    assert!(sender(known - 1).is_none(), "the image has a later one");
    assert!(!senders[&2].has_ended());
    let successor = sender(known + 1).expect("the leader's image may be behind");
    assert!(senders[&2].has_ended());
    assert!(sender(known).is_none());
    assert!(!successor.has_ended());
}

#[test]
fn lost_leader_is_the_replaced_process_until_its_successor_is_connected() {
    let mut cluster = Cluster::start(2);
    let lost = |cluster: &Cluster| cluster.member(1).replicas.lost_leaders(Duration::from_secs(2));
    let replaced = cluster.state.broker(BrokerId(2)).expect("registered").epoch;
    cluster.register(2, false);
    cluster.member(1).replicas.apply_image(&cluster.state);
    cluster.members.get_mut(&1).expect("it runs").receivers.remove(&2);
    assert_eq!(lost(&cluster), [(BrokerId(2), replaced)]);
    cluster.connect(2, 1);
    assert_eq!(lost(&cluster), []);
}

#[test]
fn receiver_that_a_late_one_replaces_is_woken_and_has_ended() {
    struct Woken(AtomicBool);
    impl StreamWaker for Woken {
        fn wake(&self) {
            self.0.store(true, Ordering::Relaxed);
        }
        fn wake_cold(&self) {}
    }
    let cluster = Cluster::start(2);
    let replicas = &cluster.member(1).replicas;
    let epoch = cluster.state.broker(BrokerId(2)).expect("registered").epoch;
    let woken = Arc::new(Woken(false.into()));
    let current = replicas.open_receiver(BrokerId(2), epoch, Arc::clone(&woken) as Arc<dyn StreamWaker>);
    assert!(!current.has_ended());
    woken.0.store(false, Ordering::Relaxed);
    drop(replicas.open_receiver(BrokerId(2), epoch, Arc::new(NoopWaker)));
    assert!(current.has_ended());
    assert!(woken.0.load(Ordering::Relaxed));
}

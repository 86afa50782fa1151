//! When a leader's disk stalls, the threads that move its connection messages and apply metadata do not block.

use super::*;
use cairn_disk::testing::{DiskOp, Stall};
use std::thread::{self, JoinHandle};

/// Makes the leader append more than its segment has space for, on a thread that blocks in the allocation.
fn hang(cluster: &Cluster, stall: &Stall, partition: TopicPartition) -> JoinHandle<()> {
    let leader = cluster.leader(partition);
    stall.begin(DiskOp::Allocate, &cluster.directory.path().join(format!("{leader}/logs")));
    let replicas = cluster.member(leader).replicas.clone();
    let batch = batch(&["b".repeat(100_000).as_str()]);
    let request = ProduceRequest { partition, leader_epoch: None, acks: Acks::All, batch };
    let writer = thread::spawn(move || replicas.produce(request, Box::new(|_| {})));
    stall.wait_until_stalled();
    writer
}

fn two_brokers() -> (Cluster, Arc<Stall>) {
    let mut cluster = Cluster::start(0);
    let stall = Arc::new(Stall::default());
    cluster.disk = stall.disk(OsDisk::shared());
    (1..=2).for_each(|broker| cluster.boot(broker));
    (cluster, stall)
}

fn is_not_leader(responses: &Responses) -> bool {
    matches!(responses.lock()[..], [Err(ProduceError::NotLeader)])
}

fn has_unknown_outcome(responses: &Responses) -> bool {
    matches!(responses.lock()[..], [Err(ProduceError::OutcomeUnknown(_))])
}

#[test]
fn deposed_leader_blocked_on_disk_fails_its_requests_and_follows_later() {
    let (mut cluster, stall) = two_brokers();
    let partitions: Vec<_> =
        (5..9).map(|topic| cluster.create(topic, 2, &[("min.insync.replicas", "1")])).collect();
    let hung = partitions[0];
    let deposed = cluster.leader(hung);
    let replicas = cluster.member(deposed).replicas.clone();
    let parked = cluster.produce(hung, Acks::Leader, batch(&["a"]));
    let writer = hang(&cluster, &stall, hung);

    cluster.fence(deposed);
    assert_eq!(replicas.deferred_partitions(), 1);
    assert!(has_unknown_outcome(&parked));
    for partition in &partitions {
        assert!(is_not_leader(&cluster.produce_to(deposed, *partition, Acks::Leader, batch(&["b"]))));
    }
    assert!(*replicas.applied().borrow() < cluster.state.index);
    assert!(stall.end(), "the reconciler or a producer waited for the disk");
    writer.join().expect("it ends");

    cluster.apply_images();
    assert_eq!(replicas.deferred_partitions(), 0);
    assert_eq!(*replicas.applied().borrow(), cluster.state.index);
    cluster.unfence(deposed);
    cluster.produce(hung, Acks::All, batch(&["c"]));
    cluster.advance_time(Duration::from_secs(1));
    assert_eq!(cluster.ends(deposed, hung)[0], 1, "it dropped the records of its own epoch");
    assert_eq!(cluster.bytes(deposed, hung), cluster.bytes(cluster.leader(hung), hung));
}

#[test]
fn blocked_follower_delays_neither_a_new_connection_nor_the_tick() {
    let (mut cluster, _) = two_brokers();
    let partition = cluster.create(5, 2, &[]);
    let leader = cluster.leader(partition);
    let follower = cluster.followers(partition)[0];
    let replica = cluster.member(follower).replicas.inner.table.get(partition).expect("there");
    let appending = replica.lock_appends();
    cluster.connect(leader, follower);
    cluster.clock.advance(Duration::from_millis(500));
    cluster.member(follower).replicas.tick();
    drop(appending);
    let responses = cluster.produce(partition, Acks::All, batch(&["a"]));
    cluster.advance_time(Duration::from_secs(1));
    assert_eq!(base_offset(&responses), 0);
    assert_eq!(cluster.ends(follower, partition)[0], 1);
}

#[test]
fn stalled_broker_is_cut_off_until_it_resumes() {
    let (mut cluster, _) = two_brokers();
    let partition = cluster.create(5, 2, &[]);
    let replicas = cluster.member(cluster.leader(partition)).replicas.clone();
    let parked = cluster.produce(partition, Acks::Leader, batch(&["a"]));
    replicas.set_stalled(true);
    assert!(has_unknown_outcome(&parked));
    assert!(is_not_leader(&cluster.produce(partition, Acks::Leader, batch(&["b"]))));
    assert!(replicas.is_broker_cut_off() && replicas.is_cut_off(partition));

    replicas.set_stalled(false);
    assert!(!replicas.is_broker_cut_off() && !replicas.is_cut_off(partition));
    let responses = cluster.produce(partition, Acks::Leader, batch(&["c"]));
    cluster.run_until_idle();
    assert_eq!(base_offset(&responses), 1);
}

#[test]
fn log_blocked_on_disk_does_not_block_its_link() {
    let (mut cluster, stall) = two_brokers();
    let partition = cluster.create(5, 2, &[]);
    let leader = cluster.leader(partition);
    let follower = cluster.followers(partition)[0];

    // The first record is queued for a send slot.
    cluster.produce(partition, Acks::All, batch(&["a"]));
    let writer = hang(&cluster, &stall, partition);
    let sender = &cluster.member(leader).senders[&follower];
    assert!(sender.next(1 << 20).is_empty() && sender.is_blocked());
    assert!(stall.end(), "the connection waited for the disk");
    writer.join().expect("it ends");
    cluster.run_until_idle();
    assert_eq!(cluster.ends(follower, partition)[..2], [2, 2]);

    // The point of divergence cannot be looked up while the log is blocked.
    let writer = hang(&cluster, &stall, partition);
    cluster.connect(leader, follower);
    let sender = &cluster.member(leader).senders[&follower];
    let receiver = &cluster.member(follower).receivers[&leader];
    sender.receive(receiver.report().expect("the stream restarts"));
    assert!(sender.next(1 << 20).is_empty() && sender.is_blocked());
    assert!(stall.end(), "the connection waited for the disk");
    writer.join().expect("it ends");
    cluster.run_until_idle();
    assert_eq!(cluster.ends(follower, partition)[..2], [3, 3]);
}

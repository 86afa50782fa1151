//! When a leader's disk stalls, the threads that move its connection messages do not block.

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

#[test]
fn log_blocked_on_disk_does_not_block_its_link() {
    let mut cluster = Cluster::start(0);
    let stall = Arc::new(Stall::default());
    cluster.disk = stall.disk(OsDisk::shared());
    (1..=2).for_each(|broker| cluster.boot(broker));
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

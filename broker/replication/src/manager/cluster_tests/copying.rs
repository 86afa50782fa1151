//! Followers replicate the leader's log, and a record commits only once every ISR member has synced it.

use super::*;
use crate::partition::{Effects, Turn};
use cairn_storage::StoreOptions;

#[test]
fn batch_is_acknowledged_once_every_isr_member_has_synced_it() {
    let mut cluster = Cluster::start(3);
    let partition = cluster.create(5, 3, &[("min.insync.replicas", "2")]);
    let (leader, followers) = (cluster.leader(partition), cluster.followers(partition));
    let answer = cluster.produce(partition, Acks::All, batch(&["a", "b"]));
    // The followers receive the batch before the leader has synced it.
    assert!(cluster.exchange());
    assert_eq!(cluster.ends(leader, partition), [2, 0, 0]);
    for follower in &followers {
        assert_eq!(cluster.ends(*follower, partition), [2, 0, 0], "broker {follower}");
    }
    cluster.hung.insert(followers[0]);
    while cluster.sync() || cluster.exchange() {}
    assert_eq!(cluster.ends(leader, partition), [2, 2, 0]);
    assert!(answer.lock().is_empty(), "one ISR member has not synced it");
    cluster.hung.clear();
    cluster.settle();
    assert_eq!(base(&answer), 0);
    assert_eq!(cluster.ends(leader, partition), [2, 2, 2]);
    // No records carry the new high watermark, so the next tick sends it.
    cluster.pass_time(Duration::from_millis(100));
    for follower in followers {
        assert_eq!(cluster.ends(follower, partition), [2, 2, 2], "broker {follower}");
        assert_eq!(cluster.bytes(follower, partition), cluster.bytes(leader, partition));
    }
}

#[test]
fn restarted_stream_sends_nothing_for_its_old_queue_entry() {
    let mut cluster = Cluster::start(2);
    let partition = cluster.create(5, 2, &[]);
    let (leader, follower) = (cluster.leader(partition), cluster.followers(partition)[0]);
    // The partition is queued for a send slot.
    cluster.produce(partition, Acks::All, batch(&["a"]));
    let (feed, following) =
        (&cluster.member(leader).feeds[&follower], &cluster.member(follower).followings[&leader]);
    let replica = |broker| cluster.member(broker).replicas.inner.table.get(partition).expect("there");
    let number = || replica(follower).position(&following.queue).expect("it follows").stretch.number;
    let former = number();
    replica(follower).retry(&mut Effects::default());
    feed.receive(following.report().expect("the stream restarts"));
    let turn = |number| replica(leader).turn((&feed.queue, number), 1 << 20, Residency::MayBlock);
    assert!(matches!(turn(former), Turn::Nothing));
    assert!(matches!(turn(number()), Turn::Push { .. }));
}

#[test]
fn pushes_from_disk_and_memory_stay_in_order() {
    let store = StoreOptions { open_segments_max: 1, ..StoreOptions::default() };
    let mut cluster = Cluster::start_with(2, ReplicasOptions { store, ..ReplicasOptions::default() });
    let partition = cluster.create(5, 2, &[("segment.ms", "1")]);
    let (leader, follower) = (cluster.leader(partition), cluster.followers(partition)[0]);
    cluster.cut.insert((leader, follower));
    for value in ["a", "b"] {
        cluster.produce(partition, Acks::All, batch(&[value]));
        cluster.pass_time(Duration::from_millis(50));
    }
    // Each record has its own segment. This read opens the first segment's file, which closes the second's.
    let log = cluster.member(leader).replicas.log(partition).expect("a replica");
    log.read(Offset(0), Offset(1), 1 << 20, Residency::MayBlock).expect("readable");
    let (feed, following) =
        (&cluster.member(leader).feeds[&follower], &cluster.member(follower).followings[&leader]);
    let from_memory = feed.next(1 << 20);
    assert_eq!(from_memory.len(), 1);
    assert!(feed.next_cold(1 << 20).is_empty(), "the first record has not been sent yet");
    following.receive(from_memory);
    assert!(feed.next(1 << 20).is_empty());
    let from_disk = feed.next_cold(1 << 20);
    assert_eq!(from_disk.len(), 1);
    cluster.produce(partition, Acks::All, batch(&["c"]));
    assert!(feed.next(1 << 20).is_empty(), "the second record has not been sent yet");
    following.receive(from_disk);
    assert!(feed.next_cold(1 << 20).is_empty());
    following.receive(feed.next(1 << 20));
    assert_eq!(cluster.ends(follower, partition)[0], 3);
}

//! Followers replicate the leader's log, and a record commits only once every ISR member has synced it.

use super::*;
use crate::partition::{Effects, SendOutcome};
use cairn_storage::StoreOptions;

#[test]
fn batch_is_acknowledged_once_every_isr_member_has_synced_it() {
    let mut cluster = Cluster::start(3);
    let partition = cluster.create(5, 3, &[("min.insync.replicas", "2")]);
    let leader = cluster.leader(partition);
    let followers = cluster.followers(partition);
    let response = cluster.produce(partition, Acks::All, batch(&["a", "b"]));
    // The followers receive the batch before the leader has synced it.
    assert!(cluster.exchange());
    assert_eq!(cluster.ends(leader, partition), [2, 0, 0]);
    for follower in &followers {
        assert_eq!(cluster.ends(*follower, partition), [2, 0, 0], "broker {follower}");
    }
    cluster.hung.insert(followers[0]);
    while cluster.sync() || cluster.exchange() {}
    assert_eq!(cluster.ends(leader, partition), [2, 2, 0]);
    assert!(response.lock().is_empty(), "one ISR member has not synced it");
    cluster.hung.clear();
    cluster.run_until_idle();
    assert_eq!(base_offset(&response), 0);
    assert_eq!(cluster.ends(leader, partition), [2, 2, 2]);
    // No records carry the new high watermark, so the next tick sends it.
    cluster.advance_time(Duration::from_millis(100));
    for follower in followers {
        assert_eq!(cluster.ends(follower, partition), [2, 2, 2], "broker {follower}");
        assert_eq!(cluster.bytes(follower, partition), cluster.bytes(leader, partition));
    }
}

#[test]
fn slow_follower_holds_back_its_busy_partitions_until_it_catches_up_or_stalls() {
    let options = ReplicasOptions { window_bytes: 1 << 20, ..ReplicasOptions::default() };
    let mut cluster = Cluster::start_with(2, options);
    let partition = cluster.create(5, 2, &[]);
    let leader = cluster.leader(partition);
    let follower = cluster.followers(partition)[0];
    let replica = cluster.member(leader).replicas.inner.table.get(partition).expect("there");
    cluster.produce(partition, Acks::All, batch(&["a"]));
    cluster.run_until_idle();
    cluster.disconnected.insert((leader, follower));
    let large = batch(&[&"x".repeat(900_000)]);
    for _ in 0..19 {
        assert!(!replica.is_follower_behind());
        cluster.produce(partition, Acks::Leader, large.clone());
        cluster.run_until_idle();
    }
    assert!(replica.is_follower_behind(), "more than 16 MiB are unsent");
    cluster.advance_time(Duration::from_secs(1));
    assert!(!replica.is_follower_behind(), "the follower has stalled");

    for _ in 0..4 {
        cluster.produce(partition, Acks::Leader, large.clone());
        cluster.run_until_idle();
    }
    cluster.disconnected.clear();
    cluster.exchange();
    // The second tick reports the consumed bytes, even without a sync.
    (0..2).for_each(|_| cluster.member(follower).replicas.tick());
    let report = cluster.member(follower).receivers[&leader].report().expect("a report");
    cluster.member(leader).senders[&follower].receive(report);
    assert!(replica.is_follower_behind(), "the follower makes progress again");
    cluster.advance_time(Duration::from_secs(3));
    assert!(!replica.is_follower_behind());
    assert_eq!(cluster.ends(follower, partition)[0], 24);
}

#[test]
fn follower_catches_up_although_each_round_trip_adds_more_than_the_catch_up_window() {
    let mut cluster = Cluster::start(2);
    let partition = cluster.create(5, 2, &[("min.insync.replicas", "1")]);
    let leader = cluster.leader(partition);
    let follower = cluster.followers(partition)[0];
    let large = batch(&[&"x".repeat(50_000)]);
    let produce = |cluster: &Cluster, batches: usize| {
        for _ in 0..batches {
            cluster.produce(partition, Acks::Leader, large.clone());
        }
        while cluster.sync() {}
    };
    cluster.kill(follower);
    cluster.fence(follower);
    // Each round trip carries two batches more than the log grows by.
    produce(&cluster, 60);
    // A follower that has only just fallen behind is joining the ISR, and no catch-up window applies to it.
    cluster.advance_time(Duration::from_secs(5));
    cluster.member(leader).replicas.set_catch_up_window(2 * large.len() as u64);
    cluster.boot(follower);

    let round_trips = (0..60).position(|_| {
        cluster.clock.advance(Duration::from_millis(50));
        cluster.members.values().for_each(|member| member.replicas.tick());
        produce(&cluster, 8);
        cluster.exchange();
        cluster.ends(follower, partition)[0] == cluster.ends(leader, partition)[0]
    });
    assert!(round_trips.expect("the follower catches up") >= 10, "the window did not limit the backlog");
}

#[test]
fn late_retry_keeps_the_empty_epoch_of_a_leader() {
    let mut cluster = Cluster::start(2);
    let partition = cluster.create(5, 2, &[]);
    let replicas = &cluster.member(cluster.leader(partition)).replicas;
    replicas.inner.table.get(partition).expect("there").retry(&mut Effects::default());
    assert!(replicas.log(partition).expect("there").latest_epoch().is_some());
}

#[test]
fn restarted_stream_sends_nothing_for_its_old_queue_entry() {
    let mut cluster = Cluster::start(2);
    let partition = cluster.create(5, 2, &[]);
    let leader = cluster.leader(partition);
    let follower = cluster.followers(partition)[0];
    // The partition is queued for a send slot.
    cluster.produce(partition, Acks::All, batch(&["a"]));
    let sender = &cluster.member(leader).senders[&follower];
    let receiver = &cluster.member(follower).receivers[&leader];
    let replica = |broker| cluster.member(broker).replicas.inner.table.get(partition).expect("there");
    let number = || replica(follower).position(&receiver.queue).expect("it follows").stream_id.number;
    let former = number();
    replica(follower).retry(&mut Effects::default());
    sender.receive(receiver.report().expect("the stream restarts"));
    let next_push = |number| replica(leader).next_push(&sender.queue, number, 1 << 20, Residency::MayBlock);
    assert!(matches!(next_push(former), SendOutcome::Nothing));
    assert!(matches!(next_push(number()), SendOutcome::Push { .. }));
}

#[test]
fn pushes_from_disk_and_memory_stay_in_order() {
    let store = StoreOptions { open_segments_max: 1, ..StoreOptions::default() };
    let mut cluster = Cluster::start_with(2, ReplicasOptions { store, ..ReplicasOptions::default() });
    let partition = cluster.create(5, 2, &[("segment.ms", "1")]);
    let leader = cluster.leader(partition);
    let follower = cluster.followers(partition)[0];
    cluster.disconnected.insert((leader, follower));
    for value in ["a", "b"] {
        cluster.produce(partition, Acks::All, batch(&[value]));
        cluster.advance_time(Duration::from_millis(50));
    }
    // Each record has its own segment. This read opens the first segment's file, which closes the second's.
    // With room for the rest of the segment, it would only copy from the file.
    let log = cluster.member(leader).replicas.log(partition).expect("a replica");
    log.read(Offset(0), Offset(1), 1, Residency::MayBlock).expect("readable");
    let sender = &cluster.member(leader).senders[&follower];
    let receiver = &cluster.member(follower).receivers[&leader];
    let from_memory = sender.next(1 << 20);
    assert_eq!(from_memory.len(), 1);
    assert!(sender.next_cold(1 << 20).is_empty(), "the first record has not been sent yet");
    receiver.receive(from_memory);
    assert!(sender.next(1 << 20).is_empty());
    let from_disk = sender.next_cold(1 << 20);
    assert_eq!(from_disk.len(), 1);
    cluster.produce(partition, Acks::All, batch(&["c"]));
    assert!(sender.next(1 << 20).is_empty(), "the second record has not been sent yet");
    receiver.receive(from_disk);
    assert!(sender.next_cold(1 << 20).is_empty());
    receiver.receive(sender.next(1 << 20));
    assert_eq!(cluster.ends(follower, partition)[0], 3);
}

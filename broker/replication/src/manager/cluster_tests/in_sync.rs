//! ISR membership, its effect on producers, and other operations that wait for followers.

use super::*;
use crate::stream::Report;
use crate::stream::attention::Reason;
use cairn_metadata::{DiskCondition, ReplicaHealth};

#[test]
fn lagging_follower_leaves_the_isr_and_rejoins() {
    let mut cluster = Cluster::start(3);
    let partition = cluster.create(5, 3, &[("min.insync.replicas", "2")]);
    let leader = cluster.leader(partition);
    let slow = cluster.followers(partition)[0];
    cluster.advance_time(Duration::from_secs(60));
    cluster.disconnected.insert((leader, slow));
    let response = cluster.produce(partition, Acks::All, batch(&["a"]));
    cluster.advance_time(Duration::from_secs(9));
    assert!(response.lock().is_empty(), "the follower is still in the ISR");
    assert_eq!(cluster.record(partition).isr.len(), 3, "idle time does not count as lag");
    cluster.advance_time(Duration::from_secs(2));
    assert_eq!(base_offset(&response), 0);
    assert_eq!(cluster.record(partition).isr.len(), 2);
    cluster.disconnected.clear();
    cluster.advance_time(Duration::from_millis(100));
    assert_eq!(cluster.record(partition).isr.len(), 3);
    assert_eq!(cluster.ends(slow, partition), [1, 1, 1]);
}

/// Only two replicas have this record, so a later election may need the leader's high watermark as evidence.
#[test]
fn high_watermark_that_a_smaller_isr_raises_is_stored() {
    let mut cluster = Cluster::start(3);
    let partition = cluster.create(5, 3, &[("min.insync.replicas", "2")]);
    let leader = cluster.leader(partition);
    let slow = cluster.followers(partition)[0];
    let is_queued = |cluster: &Cluster| {
        cluster.member(leader).replicas.inner.shared.attention.has_any(Reason::HighWatermark)
    };
    cluster.advance_time(Duration::from_secs(1));
    cluster.disconnected.insert((leader, slow));
    let response = cluster.produce(partition, Acks::All, batch(&["a"]));
    cluster.run_until_idle();
    assert!(!is_queued(&cluster));
    cluster.advance_time(Duration::from_secs(11));
    assert_eq!(base_offset(&response), 0);
    assert!(is_queued(&cluster));
}

#[test]
fn follower_stores_its_high_watermark_again_when_the_isr_shrinks() {
    let mut cluster = Cluster::start(3);
    let partition = cluster.create(5, 3, &[("min.insync.replicas", "2")]);
    let followers = cluster.followers(partition);
    let take_queued = |cluster: &Cluster| {
        cluster.member(followers[0]).replicas.inner.table.take_queued(Reason::HighWatermark).len()
    };
    cluster.produce(partition, Acks::All, batch(&["a"]));
    cluster.advance_time(Duration::from_secs(1));
    take_queued(&cluster);
    cluster.fence(followers[1]);
    assert_eq!(take_queued(&cluster), 1);
}

/// No append may follow, and the log erases nothing above the stored high watermark.
#[test]
fn high_watermark_that_an_election_raises_is_stored() {
    let mut cluster = Cluster::start(1);
    let partition = cluster.create(5, 1, &[]);
    cluster.produce(partition, Acks::All, batch(&["a"]));
    cluster.run_until_idle();
    cluster.kill(1);
    cluster.boot(1);
    assert_eq!(cluster.leader(partition), 1);
    assert!(cluster.member(1).replicas.inner.shared.attention.has_any(Reason::HighWatermark));
}

/// A hung sync reports no error, so only the leader itself can detect that its disk is stalled.
#[test]
fn leader_with_a_hung_disk_resigns_without_acknowledging() {
    let mut cluster = Cluster::start(3);
    let partition = cluster.create(5, 3, &[("min.insync.replicas", "2")]);
    let former = cluster.leader(partition);
    let sent = sequenced(&["a"], Some((7, 0, 0)));
    cluster.hung.insert(former);
    let response = cluster.produce(partition, Acks::All, sent.clone());
    cluster.advance_time(Duration::from_secs(25));
    assert_ne!(cluster.leader(partition), former);
    assert!(matches!(response.lock()[..], [Err(_)]), "{:?}", response.lock());
    let retry = cluster.produce(partition, Acks::All, sent);
    cluster.run_until_idle();
    assert_eq!(
        (base_offset(&retry), cluster.record(partition).isr.len()),
        (0, 2),
        "the others continue without it"
    );
    cluster.hung.clear();
    cluster.advance_time(Duration::from_millis(200));
    assert_eq!(cluster.record(partition).isr.len(), 3);
    for broker in 1..=3 {
        assert_eq!(cluster.ends(broker, partition), [1, 1, 1], "broker {broker}");
    }
}

/// The leader cannot reach any follower. It can reach the controller, which therefore has no reason to fence it.
#[test]
fn leader_cut_off_from_all_followers_resigns() {
    let mut cluster = Cluster::start(3);
    let partition = cluster.create(5, 3, &[("min.insync.replicas", "2")]);
    let former = cluster.leader(partition);
    let followers = cluster.followers(partition);
    cluster.disconnected.extend(followers.into_iter().map(|follower| (former, follower)));
    let response = cluster.produce(partition, Acks::All, batch(&["a"]));
    cluster.advance_time(Duration::from_secs(35));
    let leader = cluster.leader(partition);
    assert_ne!(leader, former);
    assert!(matches!(response.lock()[..], [Err(_)]), "{:?}", response.lock());
    let other = cluster.produce(partition, Acks::All, batch(&["b"]));
    cluster.advance_time(Duration::from_millis(200));
    assert_eq!(
        (base_offset(&other), cluster.record(partition).isr.len()),
        (0, 3),
        "it can follow in the working direction"
    );
    assert_eq!(cluster.bytes(former, partition), cluster.bytes(leader, partition));
}

/// The follower reports its position as soon as it knows that it is fit again. The leader may learn that later, and no
/// further report follows.
#[test]
fn caught_up_follower_joins_once_the_leader_learns_it_is_fit() {
    let mut cluster = Cluster::start(3);
    let partition = cluster.create(5, 3, &[]);
    let leader = cluster.leader(partition);
    let follower = cluster.followers(partition)[0];
    cluster.produce(partition, Acks::All, batch(&["a"]));
    for fitness in [ReplicaHealth::Damaged, ReplicaHealth::Fit] {
        cluster.advance_time(Duration::from_millis(100));
        let broker = BrokerId(follower);
        let partition_epoch = cluster.record(partition).partition_epoch;
        let broker_epoch = cluster.state.broker(broker).expect("registered").epoch;
        let command = Command::ReportFitness { partition, broker, broker_epoch, partition_epoch, fitness };
        cluster.propose(command).expect("accepted");
        for node in [follower, leader] {
            cluster.member(node).replicas.apply_image(&cluster.state);
            cluster.run_until_idle();
        }
    }
    assert_eq!(cluster.record(partition).isr.len(), 2);
    cluster.advance_time(Duration::from_millis(100));
    assert_eq!(cluster.record(partition).isr.len(), 3);
}

#[test]
fn proposed_isr_change_is_no_longer_polled() {
    let mut cluster = Cluster::start(3);
    let partition = cluster.create(5, 3, &[]);
    let leader = cluster.leader(partition);
    let follower = cluster.followers(partition)[0];
    cluster.fence(follower);
    cluster.unfence(follower);
    let wanted = (0..100).find_map(|_| {
        let replicas = &cluster.member(leader).replicas;
        replicas.tick();
        cluster.exchange();
        cluster.sync();
        replicas.isr_changes().pop()
    });
    let change = wanted.expect("the leader proposes the follower again");
    let response = cluster.propose(change.command());
    assert_eq!(cluster.record(partition).isr.len(), 3);
    let replicas = &cluster.member(leader).replicas;
    assert!(!replicas.inner.shared.attention.has_any(Reason::IsrChange));
    replicas.on_isr_response(&change, response);
    assert!(!replicas.inner.shared.attention.has_any(Reason::IsrChange));
}

fn fail_disk(cluster: &mut Cluster, broker: u32) {
    let epoch = cluster.state.broker(BrokerId(broker)).expect("registered").epoch;
    let broker = BrokerId(broker);
    let disk = DiskCondition::Failed;
    cluster.propose(Command::ReportDisk { broker, epoch, disk }).expect("accepted");
    cluster.apply_images();
}

#[test]
fn follower_with_a_failed_disk_is_not_proposed_repeatedly() {
    let mut cluster = Cluster::start(3);
    let partition = cluster.create(5, 3, &[]);
    let follower = cluster.followers(partition)[0];
    cluster.produce(partition, Acks::All, batch(&["a"]));
    cluster.run_until_idle();
    fail_disk(&mut cluster, follower);
    let record = cluster.record(partition).clone();
    assert_eq!(record.isr.len(), 2);
    cluster.advance_time(Duration::from_secs(1));
    assert_eq!(*cluster.record(partition), record);
}

#[test]
fn sole_leader_with_a_failed_disk_admits_its_successor() {
    let mut cluster = Cluster::start(3);
    let partition = cluster.create(5, 3, &[]);
    let leader = cluster.leader(partition);
    let others = cluster.followers(partition);
    cluster.produce(partition, Acks::All, batch(&["a"]));
    cluster.run_until_idle();
    others.iter().for_each(|other| cluster.fence(*other));
    fail_disk(&mut cluster, leader);
    assert_eq!(cluster.leader(partition), leader);
    cluster.unfence(others[0]);
    cluster.advance_time(Duration::from_millis(100));
    assert_eq!(cluster.leader(partition), others[0]);
}

/// The position arrived before the broker knew that it was the leader, and stayed queued while newer ones arrived.
#[test]
fn early_position_does_not_override_a_newer_one() {
    let mut cluster = Cluster::start(3);
    let partition = cluster.create(5, 3, &[("min.insync.replicas", "2")]);
    let leader = cluster.leader(partition);
    let followers = cluster.followers(partition);
    let position = |cluster: &Cluster| {
        let member = cluster.member(followers[0]);
        let replica = member.replicas.inner.table.get(partition).expect("there");
        replica.position(&member.receivers[&leader].queue).expect("it follows")
    };
    let mut positions = Vec::new();
    for value in ["a", "b"] {
        cluster.produce(partition, Acks::All, batch(&[value]));
        cluster.run_until_idle();
        positions.push(position(&cluster));
    }
    let sender = &cluster.member(leader).senders[&followers[0]];
    sender.queue.defer_position(&positions[0]);
    sender.receive(Report { bytes_consumed: 0, positions: vec![positions[1]] });
    // The leader learns of new partition metadata.
    cluster.fence(followers[1]);
    let Member { replicas, senders, .. } = cluster.member(leader);
    senders[&followers[0]].next(1 << 20);
    assert!(replicas.follower_has(partition, BrokerId(followers[0]), Offset(2)));
}

#[test]
fn nothing_commits_below_min_isr() {
    let mut cluster = Cluster::start(3);
    let partition = cluster.create(5, 3, &[("min.insync.replicas", "2")]);
    let leader = cluster.leader(partition);
    cluster.produce(partition, Acks::All, batch(&["a"]));
    cluster.run_until_idle();
    let others = cluster.followers(partition);
    for other in &others {
        cluster.disconnected.insert((leader, *other));
        cluster.fence(*other);
    }
    let rejected = cluster.produce(partition, Acks::All, batch(&["b"]));
    assert!(matches!(rejected.lock()[..], [Err(ProduceError::NotEnoughReplicas { in_sync: 1, min_isr: 2 })]));
    let own = cluster.produce(partition, Acks::Leader, batch(&["c"]));
    cluster.run_until_idle();
    assert_eq!(base_offset(&own), 1, "acknowledged by the leader alone");
    assert_eq!(cluster.ends(leader, partition), [2, 2, 1], "not visible");
    cluster.disconnected.clear();
    cluster.unfence(others[0]);
    cluster.run_until_idle();
    assert_eq!(cluster.ends(leader, partition), [2, 2, 2]);
    assert_eq!(cluster.record(partition).isr.len(), 2);
}

#[test]
fn async_durability_counts_written_records() {
    let mut cluster = Cluster::start(3);
    let partition = cluster.create(5, 3, &[("min.insync.replicas", "2"), ("durability", "async")]);
    let response = cluster.produce(partition, Acks::All, batch(&["a"]));
    cluster.run_until_idle();
    assert_eq!(base_offset(&response), 0);
}

#[test]
fn in_sync_follower_serves_reads_that_allow_it() {
    let mut cluster = Cluster::start(3);
    let partition = cluster.create(5, 3, &[("min.insync.replicas", "2")]);
    let leader = cluster.leader(partition);
    let follower = cluster.followers(partition)[0];
    cluster.produce(partition, Acks::All, batch(&["a"]));
    cluster.run_until_idle();
    cluster.advance_time(Duration::from_millis(100));
    let read = cluster.read(follower, partition, 0).expect("in sync");
    assert_eq!((read.next_offset, read.high_watermark), (Offset(1), Offset(1)));
    assert_eq!(read.batches, cluster.read(leader, partition, 0).expect("it leads").batches);
    assert!(
        matches!(cluster.read(follower, partition, 2), Err(FetchError::NotAvailable)),
        "a follower may be lagging"
    );
    assert!(matches!(cluster.read(leader, partition, 2), Err(FetchError::OutOfRange { .. })));
    let latest = cluster.member(follower).replicas.list_offset(partition, OffsetQuery::Latest, None);
    assert!(matches!(latest, Err(FetchError::NotLeader)));
    cluster.fence(follower);
    assert!(matches!(cluster.read(follower, partition, 0), Err(FetchError::NotLeader)));
}

/// Deletes everything that is committed.
pub(super) fn delete(
    cluster: &Cluster,
    partition: TopicPartition,
) -> Arc<Mutex<Option<Result<Offset, DeleteRecordsError>>>> {
    let response = Arc::new(Mutex::new(None));
    let sink = Arc::clone(&response);
    let done = Box::new(move |result| *sink.lock() = Some(result));
    cluster.member(cluster.leader(partition)).replicas.delete_records(partition, None, done);
    response
}

#[test]
fn deletion_completes_once_every_isr_member_has_applied_it() {
    let mut cluster = Cluster::start(3);
    let partition = cluster.create(5, 3, &[("min.insync.replicas", "2")]);
    cluster.produce(partition, Acks::All, batch(&["a", "b"]));
    cluster.run_until_idle();
    let response = delete(&cluster, partition);
    assert!(response.lock().is_none(), "the followers have not deleted yet");
    cluster.run_until_idle();
    assert_eq!(response.lock().take().expect("answered").expect("deleted"), Offset(2));
    for broker in 1..=3 {
        assert_eq!(cluster.status(broker, partition).log_start, Offset(2), "broker {broker}");
    }
}

#[test]
fn follower_below_the_leaders_log_start_resets_its_log() {
    let mut cluster = Cluster::start(3);
    let partition = cluster.create(5, 3, &[("min.insync.replicas", "2")]);
    let absent = cluster.followers(partition)[0];
    cluster.produce(partition, Acks::All, batch(&["a"]));
    cluster.run_until_idle();
    cluster.kill(absent);
    cluster.fence(absent);
    for _ in 0..3 {
        cluster.produce(partition, Acks::All, sequenced(&["b"], Some((7, 0, 0))));
    }
    cluster.run_until_idle();
    let response = delete(&cluster, partition);
    cluster.run_until_idle();
    assert_eq!(response.lock().take().expect("answered").expect("deleted"), Offset(2));
    cluster.produce(partition, Acks::All, sequenced(&["c"], Some((7, 0, 1))));
    cluster.boot(absent);
    cluster.run_until_idle();
    cluster.advance_time(Duration::from_millis(100));
    let status = cluster.status(absent, partition);
    assert_eq!((status.log_start, status.log_end, status.durable_end), (Offset(2), Offset(3), Offset(3)));
    assert_eq!(cluster.record(partition).isr.len(), 3);
    // The new log start survives a restart.
    cluster.kill(absent);
    cluster.fence(absent);
    cluster.boot(absent);
    cluster.run_until_idle();
    assert_eq!(cluster.status(absent, partition).log_start, Offset(2));
    assert_eq!(cluster.bytes(absent, partition), cluster.bytes(cluster.leader(partition), partition));
}

#[test]
fn reset_replica_detects_a_retry_of_a_deleted_batch() {
    let mut cluster = Cluster::start(3);
    let partition = cluster.create(5, 3, &[("min.insync.replicas", "2")]);
    let absent = cluster.followers(partition)[0];
    cluster.kill(absent);
    cluster.fence(absent);
    cluster.produce(partition, Acks::All, batch(&["a"]));
    let first = cluster.produce(partition, Acks::All, sequenced(&["b"], Some((7, 0, 0))));
    cluster.run_until_idle();
    assert_eq!(base_offset(&first), 1);
    delete(&cluster, partition);
    cluster.run_until_idle();
    cluster.boot(absent);
    cluster.run_until_idle();
    cluster.advance_time(Duration::from_millis(100));
    // The producer state is in the journal, not only in memory.
    cluster.kill(absent);
    cluster.fence(absent);
    cluster.boot(absent);
    cluster.run_until_idle();
    cluster.advance_time(Duration::from_millis(100));
    assert_eq!(cluster.record(partition).isr.len(), 3);
    let partition_epoch = cluster.record(partition).partition_epoch;
    let to = Some(BrokerId(absent));
    cluster.propose(Command::MoveLeader { partition, partition_epoch, to }).expect("in sync");
    cluster.apply_images();
    cluster.run_until_idle();
    assert_eq!(cluster.leader(partition), absent);
    let retry = cluster.produce(partition, Acks::All, sequenced(&["b"], Some((7, 0, 0))));
    cluster.run_until_idle();
    assert_eq!((base_offset(&retry), cluster.ends(absent, partition)), (1, [2, 2, 2]), "nothing is appended");
}

#[test]
fn follower_can_reset_to_a_log_start_inside_a_batch() {
    let mut cluster = Cluster::start(3);
    let partition = cluster.create(5, 3, &[("min.insync.replicas", "2")]);
    let absent = cluster.followers(partition)[0];
    cluster.kill(absent);
    cluster.fence(absent);
    cluster.produce(partition, Acks::All, batch(&["a", "b", "c"]));
    cluster.run_until_idle();
    let leader = cluster.member(cluster.leader(partition)).replicas.clone();
    leader.delete_records(partition, Some(Offset(1)), Box::new(|_| {}));
    cluster.run_until_idle();
    cluster.boot(absent);
    cluster.run_until_idle();
    assert_eq!(cluster.record(partition).isr.len(), 3);
    cluster.kill(absent);
    cluster.boot(absent);
    let status = cluster.status(absent, partition);
    assert_eq!((status.log_start, status.log_end), (Offset(1), Offset(3)));
    assert_eq!(cluster.bytes(absent, partition), cluster.bytes(cluster.leader(partition), partition));
}

#[test]
fn former_leader_reports_its_log_start_only_once_durable() {
    let mut cluster = Cluster::start(3);
    let partition = cluster.create(5, 3, &[("min.insync.replicas", "2")]);
    let former = cluster.leader(partition);
    let next = cluster.followers(partition)[0];
    cluster.produce(partition, Acks::All, batch(&["a", "b"]));
    cluster.run_until_idle();
    let log = cluster.member(former).replicas.log(partition).expect("a replica");
    log.advance_start(Offset(1), cairn_storage::DeletionCause::Retention).expect("it moves");
    let partition_epoch = cluster.record(partition).partition_epoch;
    let to = Some(BrokerId(next));
    cluster.propose(Command::MoveLeader { partition, partition_epoch, to }).expect("another one leads");
    cluster.apply_images();
    let sender = cluster.member(next).senders.get(&former).expect("joined");
    let receiver = cluster.member(former).receivers.get(&next).expect("joined");
    let first = receiver.report().expect("it begins");
    assert_eq!(first.positions[0].log_start, Offset::ZERO, "a power failure could still undo it");
    sender.receive(first);
    receiver.receive(sender.next(1 << 20));
    let second = receiver.report().expect("there is a new position");
    assert_eq!(second.positions[0].log_start, Offset(1));
}

#[test]
fn retention_on_an_idle_partition_reaches_the_followers() {
    let mut cluster = Cluster::start(3);
    let partition = cluster.create(5, 3, &[("retention.ms", "1000")]);
    cluster.produce(partition, Acks::All, batch(&["a", "b"]));
    cluster.advance_time(Duration::from_secs(2));
    let leader = cluster.leader(partition);
    let follower = cluster.followers(partition)[0];
    cluster.member(leader).replicas.maintain();
    assert_eq!(cluster.status(leader, partition).log_start, Offset(2));
    cluster.advance_time(Duration::from_millis(200));
    assert_eq!(
        cluster.status(follower, partition).log_start,
        Offset(2),
        "no append carries the new log start"
    );
}

#[test]
fn producer_is_unknown_only_if_no_earlier_batch_was_rejected() {
    let mut cluster = Cluster::start(3);
    let [short, other] = [5, 6].map(|number| cluster.create(number, 3, &[("min.insync.replicas", "2")]));
    let followers = cluster.followers(short);
    for follower in &followers {
        cluster.kill(*follower);
        cluster.fence(*follower);
    }
    cluster.run_until_idle();
    let first = cluster.produce(short, Acks::All, sequenced(&["a"], Some((7, 0, 0))));
    assert!(matches!(first.lock()[..], [Err(ProduceError::NotEnoughReplicas { .. })]), "{:?}", first.lock());
    followers.iter().for_each(|follower| cluster.boot(*follower));
    cluster.advance_time(Duration::from_secs(1));
    for (partition, expected) in [(short, true), (other, false)] {
        let second = cluster.produce(partition, Acks::All, sequenced(&["b"], Some((7, 0, 1))));
        cluster.run_until_idle();
        let is_expected = matches!(
            second.lock()[..],
            [Err(ProduceError::OutOfOrderSequence { is_known, .. })] if is_known == expected
        );
        assert!(is_expected, "{:?}", second.lock());
    }
}

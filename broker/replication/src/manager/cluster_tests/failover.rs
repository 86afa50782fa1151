//! After a failover, committed records stay, uncommitted ones are truncated, and no client is told otherwise.

use super::*;
use crate::stream::attention::Reason;
use std::sync::atomic::AtomicU64;

/// Three replicas with one committed record. The leader is isolated with two more records that only it has, and is then
/// fenced.
fn deposed() -> (Cluster, TopicPartition, u32) {
    let mut cluster = Cluster::start(3);
    let partition = cluster.create(5, 3, &[("min.insync.replicas", "2")]);
    let old = cluster.leader(partition);
    let committed = cluster.produce(partition, Acks::All, batch(&["committed"]));
    cluster.run_until_idle();
    assert_eq!(base_offset(&committed), 0);
    for other in cluster.followers(partition) {
        cluster.disconnected.extend([(old, other), (other, old)]);
    }
    let pending = cluster.produce(partition, Acks::All, batch(&["only here", "and this"]));
    cluster.run_until_idle();
    assert_eq!(cluster.ends(old, partition), [3, 3, 1]);
    assert!(pending.lock().is_empty());
    cluster.fence(old);
    let response = pending.lock().pop().expect("answered");
    assert!(matches!(response, Err(ProduceError::OutcomeUnknown(_))), "{response:?}");
    assert_ne!(cluster.leader(partition), old);
    (cluster, partition, old)
}

#[test]
fn deposed_leader_truncates_at_the_divergence_and_rejoins() {
    let (mut cluster, partition, old) = deposed();
    let new = cluster.leader(partition);
    let response = cluster.produce(partition, Acks::All, batch(&["behind"]));
    cluster.run_until_idle();
    assert_eq!(base_offset(&response), 1, "two are in sync");
    cluster.disconnected.clear();
    cluster.unfence(old);
    cluster.run_until_idle();
    assert_eq!(cluster.bytes(old, partition), cluster.bytes(new, partition));
    assert_eq!(cluster.record(partition).isr.len(), 3);
    cluster.advance_time(Duration::from_millis(100));
    assert_eq!(cluster.ends(old, partition), [2, 2, 2]);
}

#[test]
fn deposed_leader_truncates_even_if_the_new_leader_has_no_new_records() {
    let (mut cluster, partition, old) = deposed();
    cluster.disconnected.clear();
    cluster.unfence(old);
    cluster.run_until_idle();
    assert_eq!(cluster.ends(old, partition)[..2], [1, 1]);
    // Depose the new leader too. Epochs without records cause no divergence.
    let new = cluster.leader(partition);
    cluster.fence(new);
    cluster.run_until_idle();
    cluster.unfence(new);
    cluster.run_until_idle();
    let response = cluster.produce(partition, Acks::All, batch(&["next"]));
    cluster.run_until_idle();
    assert_eq!(base_offset(&response), 1);
    let leader = cluster.leader(partition);
    for follower in cluster.followers(partition) {
        assert_eq!(cluster.bytes(follower, partition), cluster.bytes(leader, partition));
    }
}

#[test]
fn new_leader_hides_the_latest_offset_until_it_knows_what_is_committed() {
    let mut cluster = Cluster::start(3);
    let partition = cluster.create(5, 3, &[("min.insync.replicas", "2")]);
    let old = cluster.leader(partition);
    let response = cluster.produce(partition, Acks::All, batch(&["a", "b"]));
    // All replicas have the batch, but only the leader knows that it is committed.
    while cluster.exchange() || cluster.sync() {}
    assert_eq!(base_offset(&response), 0);
    let others = cluster.followers(partition);
    others.iter().for_each(|other| assert_eq!(cluster.ends(*other, partition)[2], 0));
    cluster.disconnected.extend([(others[0], others[1]), (others[1], others[0])]);
    cluster.kill(old);
    cluster.fence(old);
    let new = cluster.leader(partition);
    let latest = |cluster: &Cluster| {
        cluster
            .member(new)
            .replicas
            .list_offset(partition, OffsetQuery::Latest, None)
            .map(|found| found.offset)
    };
    assert!(matches!(latest(&cluster), Err(FetchError::NotAvailable)), "{:?}", latest(&cluster));
    assert!(matches!(cluster.read(new, partition, 0), Err(FetchError::NotAvailable)));
    cluster.disconnected.clear();
    cluster.run_until_idle();
    assert_eq!(latest(&cluster).expect("known"), Some(Offset(2)));
}

/// Counts wake-ups.
#[derive(Default)]
struct WakeRecorder(AtomicU64);

impl FetchWaker for WakeRecorder {
    fn wake(&self, _token: u64) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

#[test]
fn fetches_on_a_new_leader_wait_until_it_knows_what_is_committed() {
    let mut cluster = Cluster::start(3);
    let partition = cluster.create(5, 3, &[("min.insync.replicas", "2")]);
    let old = cluster.leader(partition);
    cluster.produce(partition, Acks::All, batch(&["a"]));
    cluster.run_until_idle();
    cluster.advance_time(Duration::from_millis(100));
    cluster.produce(partition, Acks::All, batch(&["b"]));
    while cluster.exchange() || cluster.sync() {}
    // Both records are committed, but the followers know that only of the first.
    let others = cluster.followers(partition);
    others.iter().for_each(|other| assert_eq!(cluster.ends(*other, partition), [2, 2, 1]));
    cluster.kill(old);
    cluster.fence(old);
    let woken = Arc::new(WakeRecorder::default());
    let waker: Arc<dyn FetchWaker> = Arc::clone(&woken) as _;
    let new = cluster.member(cluster.leader(partition)).replicas.clone();
    assert!(
        new.wait_readable(partition, Offset(0), crate::Isolation::ReadUncommitted, &waker, 1),
        "even the first record is not visible yet"
    );
    cluster.run_until_idle();
    assert_eq!(woken.0.load(Ordering::Relaxed), 1);
}

#[test]
fn new_leader_has_the_producer_state() {
    let mut cluster = Cluster::start(3);
    let partition = cluster.create(5, 3, &[("min.insync.replicas", "2")]);
    let old = cluster.leader(partition);
    let numbered = |sequence| sequenced(&["x", "y"], Some((7, 0, sequence)));
    let first = cluster.produce(partition, Acks::All, numbered(0));
    let second = cluster.produce(partition, Acks::All, numbered(2));
    cluster.run_until_idle();
    assert_eq!((base_offset(&first), base_offset(&second)), (0, 2));
    cluster.kill(old);
    cluster.fence(old);
    let retry = cluster.produce(partition, Acks::All, numbered(2));
    assert!(retry.lock().is_empty(), "not before the new leader knows that it is committed");
    cluster.run_until_idle();
    assert_eq!(base_offset(&retry), 2, "the original offset");
    let next = cluster.produce(partition, Acks::All, numbered(4));
    let gap = cluster.produce(partition, Acks::All, numbered(9));
    cluster.run_until_idle();
    assert_eq!(base_offset(&next), 4);
    assert!(matches!(gap.lock()[..], [Err(ProduceError::OutOfOrderSequence { expected: 6, .. })]));
}

#[test]
fn restarted_broker_catches_up() {
    let mut cluster = Cluster::start(3);
    let partition = cluster.create(5, 3, &[("min.insync.replicas", "2")]);
    let old = cluster.leader(partition);
    cluster.produce(partition, Acks::All, batch(&["a"]));
    cluster.run_until_idle();
    cluster.kill(old);
    cluster.fence(old);
    for number in 0..50 {
        let response = cluster.produce(partition, Acks::All, batch(&["while it was away"]));
        cluster.run_until_idle();
        assert_eq!(base_offset(&response), number + 1);
    }
    cluster.boot(old);
    cluster.run_until_idle();
    assert_eq!(cluster.record(partition).isr.len(), 3);
    assert_eq!(cluster.bytes(old, partition), cluster.bytes(cluster.leader(partition), partition));
}

#[test]
fn acknowledged_records_survive_a_restart_of_all_brokers() {
    let mut cluster = Cluster::start(3);
    let partition = cluster.create(5, 3, &[("min.insync.replicas", "2")]);
    for _ in 0..10 {
        cluster.produce(partition, Acks::All, batch(&["x", "y"]));
    }
    cluster.run_until_idle();
    (1..=3).for_each(|broker| cluster.kill(broker));
    (1..=3).for_each(|broker| cluster.boot(broker));
    cluster.run_until_idle();
    let leader = cluster.leader(partition);
    assert_eq!(cluster.ends(leader, partition), [20, 20, 20]);
    assert_eq!(cluster.record(partition).isr.len(), 3);
    let response = cluster.produce(partition, Acks::All, batch(&["z"]));
    cluster.run_until_idle();
    assert_eq!(base_offset(&response), 20);
}

#[test]
fn follower_disputes_the_leader_instead_of_truncating_committed_records() {
    let mut cluster = Cluster::start(3);
    let partition = cluster.create(5, 3, &[("min.insync.replicas", "2")]);
    cluster.produce(partition, Acks::All, batch(&["a", "b"]));
    cluster.run_until_idle();
    cluster.advance_time(Duration::from_millis(100));
    let leader = cluster.leader(partition);
    let follower = cluster.followers(partition)[0];
    let known = cluster.record(partition);
    // Simulate a leader whose log ends below this follower's high watermark.
    let mut record = known.clone();
    record.leader_epoch = known.leader_epoch.next();
    record.partition_epoch = known.partition_epoch.next();
    let replica = cluster.member(follower).replicas.inner.table.get(partition).expect("there");
    replica.follow(&record);
    let receiver = cluster.member(follower).receivers.get(&leader).expect("joined");
    let position = receiver.report().expect("the stream restarts").positions[0];
    receiver.receive(vec![Push::Diverging {
        stream_id: position.stream_id,
        epoch: position.last_epoch.expect("records"),
        end: Offset(1),
    }]);
    let status = cluster.status(follower, partition);
    assert_eq!(status.log_end, Offset(2), "untouched");
    let queued = cluster.member(follower).replicas.inner.table.take_queued(Reason::Disputed);
    let disputed: Vec<_> = queued.iter().map(|replica| (replica.id, replica.take_dispute())).collect();
    assert_eq!(disputed, [(partition, Some(record.leader_epoch))]);
}

#[test]
#[expect(clippy::disallowed_methods, reason = "a test reads the quarantine as an operator does")]
fn follower_with_a_forgotten_epoch_quarantines_its_log_and_replicates_again() {
    let mut cluster = Cluster::start(3);
    let partition = cluster.create(5, 3, &[("min.insync.replicas", "2")]);
    cluster.produce(partition, Acks::All, batch(&["committed"]));
    cluster.run_until_idle();
    let leader = cluster.leader(partition);
    let followers = cluster.followers(partition);
    // The leader misses an election, which the metadata then forgets.
    let before = cluster.state.clone();
    let replicas = cluster.member(leader).replicas.clone();
    cluster.kill(leader);
    cluster.fence(leader);
    let forgotten = cluster.produce(partition, Acks::All, batch(&["forgotten"]));
    cluster.run_until_idle();
    assert_eq!(base_offset(&forgotten), 1);
    followers.iter().for_each(|follower| cluster.kill(*follower));
    cluster.state = before;
    cluster.members.insert(leader, Member { replicas, senders: BTreeMap::new(), receivers: BTreeMap::new() });
    followers.iter().for_each(|follower| cluster.boot(*follower));
    cluster.run_until_idle();
    assert_eq!(cluster.record(partition).isr.len(), 3);
    let response = cluster.produce(partition, Acks::All, batch(&["new"]));
    cluster.run_until_idle();
    assert_eq!(base_offset(&response), 1);
    for follower in followers {
        assert_eq!(cluster.bytes(follower, partition), cluster.bytes(leader, partition));
        let problems = cluster.member(follower).replicas.problems();
        assert!(matches!(&problems[..], [one] if one.contains("last leader was elected")), "{problems:?}");
        let quarantine = cluster.directory.path().join(follower.to_string()).join("quarantine");
        let kept = std::fs::read_dir(quarantine).expect("it exists").flatten();
        let files = kept.flat_map(|log| std::fs::read_dir(log.path()).expect("a log").flatten());
        let mut contents = files.map(|file| std::fs::read(file.path()).expect("readable"));
        assert!(contents.any(|bytes| bytes.windows(9).any(|window| window == b"forgotten")));
    }
}

#[test]
fn leader_with_a_forgotten_epoch_gives_way_instead_of_appending() {
    let mut cluster = Cluster::start(3);
    let partition = cluster.create(5, 3, &[]);
    cluster.produce(partition, Acks::All, batch(&["committed"]));
    cluster.run_until_idle();
    let leader = cluster.leader(partition);
    let replica = cluster.member(leader).replicas.inner.table.get(partition).expect("there");
    let forgotten = cairn_record::Batch::parse(batch(&["forgotten"])).expect("valid");
    let log = replica.log.as_ref().expect("a log");
    log.append(&forgotten, cairn_base::ids::LeaderEpoch(50)).expect("appended");
    drop(replica);
    // Any change of the partition makes the broker check the log.
    let follower = cluster.followers(partition)[0];
    cluster.fence(follower);
    assert_ne!(cluster.record(partition).leader, Some(BrokerId(leader)));
}

//! A corrupt replica does not count until it is repaired from another one, and no records are lost.

use super::*;
use crate::{Range, RangeRequest, RangeSource};
use cairn_metadata::BrokerSet;

/// Calls the other brokers directly.
struct DirectSource<'a>(&'a Cluster);

impl RangeSource for DirectSource<'_> {
    fn range(&self, broker: BrokerId, request: RangeRequest) -> Result<Range, String> {
        let member = self.0.members.get(&broker.get()).ok_or("the broker is not running")?;
        member.replicas.range(&request).map_err(|error| error.to_string())
    }
}

impl Cluster {
    /// Shuts a broker down cleanly, flips a bit in each of its segments of the partition, and restarts it.
    fn damage(&mut self, broker: u32, partition: TopicPartition) {
        self.damage_files(broker, partition, ".log");
    }

    /// Like [`Self::damage`], for the segments whose names end in `suffix`.
    #[expect(clippy::disallowed_methods, reason = "a test damages files behind the broker's back")]
    pub(super) fn damage_files(&mut self, broker: u32, partition: TopicPartition, suffix: &str) {
        self.member(broker).replicas.close().expect("closed");
        self.kill(broker);
        let log = self.record(partition).log;
        let directory = self.directory.path().join(format!("{broker}/logs/{log}"));
        for entry in std::fs::read_dir(directory).expect("listed") {
            let path = entry.expect("an entry").path();
            if path.to_string_lossy().ends_with(suffix) {
                let mut bytes = std::fs::read(&path).expect("read");
                bytes[67] ^= 1;
                std::fs::write(&path, bytes).expect("written");
            }
        }
        self.fence(broker);
        self.boot(broker);
        self.run_until_idle();
    }
}

#[test]
fn corrupt_follower_leaves_the_isr_is_repaired_and_rejoins() {
    let mut cluster = Cluster::start(3);
    let partition = cluster.create(9, 3, &[("min.insync.replicas", "2")]);
    for number in 0..20 {
        let response = cluster.produce(partition, Acks::All, batch(&[&format!("record {number}")]));
        cluster.run_until_idle();
        assert_eq!(base_offset(&response), number);
    }
    let leader = cluster.leader(partition);
    let follower = cluster.followers(partition)[0];
    cluster.damage(follower, partition);
    cluster.advance_time(Duration::from_millis(200));
    assert!(matches!(cluster.read(follower, partition, 0), Err(FetchError::Repairing { .. })));
    cluster.apply_images();
    cluster.run_until_idle();
    let record = cluster.record(partition);
    assert!(record.unfit.contains(BrokerId(follower)) && !record.isr.contains(BrokerId(follower)));
    cluster.advance_time(Duration::from_millis(200));
    assert!(!cluster.record(partition).isr.contains(BrokerId(follower)), "a corrupt replica does not rejoin");

    // Replication continues, also to the corrupt follower.
    let response = cluster.produce(partition, Acks::All, batch(&["one more"]));
    cluster.run_until_idle();
    assert_eq!(base_offset(&response), 20);
    assert!(!cluster.member(follower).replicas.repair(&cluster.state, &DirectSource(&cluster)));
    assert_eq!(cluster.bytes(follower, partition), cluster.bytes(leader, partition));
    cluster.apply_images();
    cluster.run_until_idle();
    cluster.advance_time(Duration::from_millis(200));
    let record = cluster.record(partition);
    assert!(!record.unfit.contains(BrokerId(follower)));
    assert!(record.isr.contains(BrokerId(follower)), "{record:?}");
}

#[test]
fn corrupt_leader_hands_over_and_is_repaired_from_its_successor() {
    let mut cluster = Cluster::start(3);
    let partition = cluster.create(9, 3, &[("min.insync.replicas", "2")]);
    for number in 0..5 {
        cluster.produce(partition, Acks::All, batch(&[&format!("record {number}")]));
        cluster.run_until_idle();
    }
    let old = cluster.leader(partition);
    // It can become the leader again only while the corruption is undetected.
    cluster.damage(old, partition);
    cluster.advance_time(Duration::from_millis(200));
    let wanted = BrokerId(old);
    if cluster.leader(partition) != old {
        let partition_epoch = cluster.record(partition).partition_epoch;
        let back = Command::MoveLeader { partition, partition_epoch, to: Some(wanted) };
        cluster.propose(back).expect("it is in sync");
        cluster.apply_images();
        cluster.run_until_idle();
    }
    assert_eq!(cluster.leader(partition), old);
    let damaged = cluster.read(old, partition, 0);
    assert!(matches!(damaged, Err(FetchError::Repairing { .. })), "the others are intact: {damaged:?}");
    cluster.apply_images();
    cluster.run_until_idle();
    assert_ne!(cluster.leader(partition), old, "another one can lead");
    assert!(cluster.read(cluster.leader(partition), partition, 0).is_ok());
    assert!(!cluster.member(old).replicas.repair(&cluster.state, &DirectSource(&cluster)));
    assert!(cluster.read(old, partition, 0).is_err(), "it is not in sync yet");
    cluster.apply_images();
    cluster.run_until_idle();
    cluster.advance_time(Duration::from_millis(200));
    assert!(cluster.record(partition).isr.contains(wanted));
    assert!(cluster.read(old, partition, 0).is_ok());
}

#[test]
fn follower_repaired_before_the_metadata_knows_counts_again() {
    let mut cluster = Cluster::start(3);
    let partition = cluster.create(9, 3, &[("min.insync.replicas", "2")]);
    cluster.produce(partition, Acks::All, batch(&["to be damaged"]));
    cluster.run_until_idle();
    let follower = cluster.followers(partition)[0];
    cluster.damage(follower, partition);
    cluster.advance_time(Duration::from_millis(200));
    assert!(matches!(cluster.read(follower, partition, 0), Err(FetchError::Repairing { .. })));
    let response = cluster.produce(partition, Acks::All, batch(&["the last one"]));
    while cluster.exchange() | cluster.sync() {}
    assert_eq!(cluster.status(cluster.leader(partition), partition).high_watermark, Offset(1));
    assert!(!cluster.member(follower).replicas.repair(&cluster.state, &DirectSource(&cluster)));
    cluster.apply_images();
    cluster.run_until_idle();
    assert_eq!(base_offset(&response), 1);
}

/// Three replicas with a segment for each batch. The followers miss the last three of six and stop, and the leader finds
/// that the given segments are corrupt.
fn corrupt_leader_with_stopped_followers(segments: &[&str]) -> (Cluster, TopicPartition, Vec<u32>) {
    let mut cluster = Cluster::start(3);
    let brokers = cluster.state.brokers.iter().map(|(id, record)| (*id, record.epoch)).collect();
    cluster.propose(Command::RaiseLevel { level: FeatureLevel::LATEST, brokers }).expect("raised");
    let partition = cluster.create(9, 3, &[("min.insync.replicas", "1"), ("segment.ms", "1")]);
    let leader = cluster.leader(partition);
    let followers = cluster.followers(partition);
    let stop_followers = |cluster: &mut Cluster| {
        for follower in &followers {
            cluster.member(*follower).replicas.close().expect("closed");
            cluster.kill(*follower);
            cluster.fence(*follower);
        }
    };
    for offset in 0..6 {
        if offset == 3 {
            stop_followers(&mut cluster);
        }
        let response = cluster.produce(partition, Acks::All, batch(&["a"]));
        cluster.advance_time(Duration::from_millis(200));
        assert_eq!(base_offset(&response), offset);
    }
    segments.iter().for_each(|segment| cluster.damage_files(leader, partition, segment));
    // The restarted leader is elected only after a comparison with the other logs. They then copy as far as they can.
    followers.iter().for_each(|follower| cluster.boot(*follower));
    cluster.advance_time(Duration::from_secs(1));
    stop_followers(&mut cluster);
    for offset in 0..6 {
        drop(cluster.read(leader, partition, offset));
    }
    cluster.apply_images();
    assert_eq!(cluster.record(partition).unfit, BrokerSet::one(BrokerId(leader)));
    (cluster, partition, followers)
}

#[test]
fn corruption_is_final_only_once_every_replica_has_shown_that_it_lacks_the_records() {
    let (mut cluster, partition, followers) = corrupt_leader_with_stopped_followers(&["01.log", "04.log"]);
    let leader = cluster.leader(partition);
    for follower in followers {
        assert!(matches!(cluster.read(leader, partition, 4), Err(FetchError::Repairing { .. })));
        cluster.boot(follower);
        cluster.advance_time(Duration::from_secs(1));
    }
    assert!(matches!(cluster.read(leader, partition, 4), Err(FetchError::Damaged { .. })));

    // The followers have offset 1, although they can never join the ISR.
    assert!(matches!(cluster.read(leader, partition, 1), Err(FetchError::Repairing { .. })));
    assert!(cluster.member(leader).replicas.repair(&cluster.state, &DirectSource(&cluster)));
    assert_eq!(cluster.record(partition).isr.len(), 1);
    assert!(cluster.read(leader, partition, 1).is_ok());
}

fn reassign(cluster: &mut Cluster, partition: TopicPartition, brokers: &[u32]) {
    let partition_epoch = cluster.record(partition).partition_epoch;
    let add = |set: BrokerSet, broker: &u32| set.union(&BrokerSet::one(BrokerId(*broker)));
    let replicas = brokers.iter().fold(BrokerSet::default(), add);
    cluster.commit(Command::ReassignPartition { partition, partition_epoch, replicas });
}

#[test]
fn reassignment_to_the_corrupt_leader_alone_ends_the_wait_and_deletes_no_intact_copy() {
    let (mut cluster, partition, followers) = corrupt_leader_with_stopped_followers(&["01.log"]);
    let leader = cluster.leader(partition);
    assert!(matches!(cluster.read(leader, partition, 1), Err(FetchError::Repairing { .. })));
    reassign(&mut cluster, partition, &[leader]);
    assert!(matches!(cluster.read(leader, partition, 1), Err(FetchError::Damaged { .. })));

    followers.iter().for_each(|follower| cluster.boot(*follower));
    let log = cluster.record(partition).log;
    let has_log = |cluster: &Cluster, broker| cluster.member(broker).replicas.stored_log(log).is_some();
    assert!(has_log(&cluster, followers[0]) && has_log(&cluster, followers[1]));

    reassign(&mut cluster, partition, &[leader, followers[0]]);
    cluster.advance_time(Duration::from_secs(1));
    assert!(!cluster.member(leader).replicas.repair(&cluster.state, &DirectSource(&cluster)));
    cluster.apply_images();
    cluster.advance_time(Duration::from_secs(1));
    assert!(cluster.read(cluster.leader(partition), partition, 1).is_ok());
    assert!(!has_log(&cluster, followers[1]), "no record depends on that log any more");
}

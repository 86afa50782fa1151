//! Deleted keys stay deleted on every replica, and their tombstones are dropped in the end.

use super::*;
use cairn_metadata::BrokerSet;
use cairn_record::Batch;
use cairn_storage::{CompactorOptions, JournalOptions, StoreOptions};

/// The values of the key `deleted` that a replica has.
const VALUE: [Option<&str>; 1] = [Some("value")];
const TOMBSTONE: [Option<&str>; 1] = [None];
const NOTHING: [Option<&str>; 0] = [];

/// A compacted partition with three replicas, or one on a single broker, and the key `deleted` in it.
struct Scenario {
    cluster: Cluster,
    partition: TopicPartition,
}

impl Scenario {
    fn new(brokers: u32) -> Self {
        let journal =
            JournalOptions { file_bytes_first: 256 << 10, file_bytes_max: 256 << 10, ..Default::default() };
        let compaction = CompactorOptions { interval: Duration::ZERO, ..Default::default() };
        let store = StoreOptions { journal, compaction, reserve_bytes: 64 << 10, ..Default::default() };
        let mut cluster = Cluster::start_with(brokers, ReplicasOptions { store, ..Default::default() });
        let configs = [("cleanup.policy", "compact"), ("delete.retention.ms", "1000"), ("segment.ms", "100")];
        let partition = cluster.create(5, brokers.min(3), &configs);
        let mut scenario = Self { cluster, partition };
        scenario.write("deleted", Some("value"));
        scenario
    }

    fn write(&mut self, key: &str, value: Option<&str>) {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.append(1000, Some(key.as_bytes()), value.map(str::as_bytes), &[]).expect("it fits");
        let response = self.cluster.produce(self.partition, Acks::All, builder.finish().expect("a batch"));
        self.cluster.run_until_idle();
        base_offset(&response);
    }

    /// Writes the tombstone, and a record that closes its segment.
    fn delete_key(&mut self) {
        self.write("deleted", None);
        self.cluster.advance_time(Duration::from_millis(200));
        self.write("other", Some("value"));
    }

    /// Runs background work for several times `delete.retention.ms`. Nothing is produced.
    fn idle(&mut self) {
        for _ in 0..40 {
            self.cluster.advance_time(Duration::from_millis(100));
            for member in self.cluster.members.values() {
                member.replicas.maintain();
            }
        }
    }

    fn replicas(&self) -> Vec<u32> {
        self.cluster.record(self.partition).replicas.iter().map(BrokerId::get).collect()
    }

    fn stop(&mut self, broker: u32) {
        self.cluster.kill(broker);
        self.cluster.fence(broker);
        self.cluster.run_until_idle();
    }

    fn reassign(&mut self, replicas: &[u32]) {
        let partition = self.partition;
        let replicas = replicas.iter().copied().map(BrokerId).collect::<BrokerSet>();
        let partition_epoch = self.cluster.record(partition).partition_epoch;
        let command = Command::ReassignPartition { partition, partition_epoch, replicas };
        self.cluster.propose(command).expect("accepted");
        self.cluster.apply_images();
        self.cluster.run_until_idle();
    }

    /// Starts a broker that still has the value. It acts on its first image only after it is assigned again.
    fn add_left_over(&mut self, broker: u32, replicas: &[u32]) {
        let epoch = self.cluster.start_fenced(broker);
        let member = self.cluster.members.remove(&broker).expect("it runs");
        self.cluster.propose(Command::UnfenceBroker { broker: BrokerId(broker), epoch }).expect("unfenced");
        self.reassign(replicas);
        self.cluster.members.insert(broker, member);
        self.cluster.apply_images();
        self.assert_holds(&[broker], &VALUE);
    }

    #[track_caller]
    fn assert_holds(&self, brokers: &[u32], expected: &[Option<&str>]) {
        for broker in brokers {
            let mut bytes = Bytes::from(self.cluster.bytes(*broker, self.partition));
            let mut found = Vec::new();
            while let Some(batch) = Batch::split_first(&mut bytes).expect("whole batches") {
                let records = batch.records(DecompressLimit { bytes_max: 1 << 20 }).expect("records");
                let records = records.map(|record| record.expect("a record"));
                found.extend(
                    records
                        .filter(|record| record.key.as_deref() == Some(b"deleted"))
                        .map(|record| record.value),
                );
            }
            let found: Vec<_> = found.iter().map(|value| value.as_deref()).collect();
            let expected: Vec<_> = expected.iter().map(|value| value.map(str::as_bytes)).collect();
            assert_eq!(found, expected, "on broker {broker}");
        }
    }

    #[track_caller]
    fn assert_gone_everywhere(&self) {
        assert_eq!(self.cluster.record(self.partition).isr.len(), self.replicas().len());
        self.assert_holds(&self.replicas(), &NOTHING);
    }
}

#[test]
fn single_broker_drops_a_tombstone_after_its_retention_across_a_restart() {
    let mut scenario = Scenario::new(1);
    scenario.delete_key();
    for _ in 0..10 {
        scenario.cluster.member(1).replicas.maintain();
    }
    scenario.assert_holds(&[1], &TOMBSTONE);
    scenario.cluster.kill(1);
    scenario.cluster.boot(1);
    scenario.idle();
    scenario.assert_gone_everywhere();
}

/// The replica receives the tombstone and the last record together, so they stay in its active segment.
#[test]
fn tombstone_waits_for_an_absent_replica_across_a_leader_change() {
    let mut scenario = Scenario::new(3);
    let [leader, other, absent] = scenario.replicas()[..] else { panic!("three replicas") };
    scenario.stop(absent);
    scenario.delete_key();
    scenario.idle();
    scenario.assert_holds(&[leader, other], &TOMBSTONE);
    let partition = scenario.partition;
    let to = Some(BrokerId(other));
    let partition_epoch = scenario.cluster.record(partition).partition_epoch;
    scenario.cluster.propose(Command::MoveLeader { partition, partition_epoch, to }).expect("in sync");
    scenario.cluster.apply_images();
    scenario.idle();
    scenario.assert_holds(&[leader, other], &TOMBSTONE);
    scenario.cluster.boot(absent);
    scenario.cluster.run_until_idle();
    scenario.assert_holds(&[absent], &[Some("value"), None]);
    scenario.idle();
    scenario.assert_gone_everywhere();
}

#[test]
fn replica_that_is_removed_and_added_again_while_absent_starts_from_empty() {
    let mut scenario = Scenario::new(4);
    let [leader, other, absent] = scenario.replicas()[..] else { panic!("three replicas") };
    let added = (1..=4).find(|broker| !scenario.replicas().contains(broker)).expect("a fourth broker");
    scenario.stop(absent);
    scenario.delete_key();
    scenario.idle();
    scenario.reassign(&[leader, other, added]);
    scenario.idle();
    scenario.assert_gone_everywhere();
    scenario.add_left_over(absent, &[leader, other, absent]);
    scenario.cluster.connect(leader, absent);
    scenario.idle();
    assert!(scenario.replicas().contains(&absent));
    scenario.assert_gone_everywhere();
}

#[test]
#[expect(clippy::disallowed_methods, reason = "a test swaps directories while their broker is stopped")]
fn rolled_back_replica_starts_from_empty_also_after_all_brokers_restarted() {
    let mut scenario = Scenario::new(3);
    let [leader, other, restored] = scenario.replicas()[..] else { panic!("three replicas") };
    let directory = scenario.cluster.directory.path().join(restored.to_string());
    let backup = directory.with_extension("backup");
    scenario.stop(restored);
    std::fs::rename(&directory, &backup).expect("moved");
    scenario.cluster.boot(restored);
    scenario.idle();
    scenario.delete_key();
    scenario.idle();
    scenario.assert_gone_everywhere();
    scenario.stop(restored);
    std::fs::remove_dir_all(&directory).expect("removed");
    std::fs::rename(&backup, &directory).expect("restored");
    for broker in [other, leader] {
        scenario.cluster.kill(broker);
        scenario.cluster.boot(broker);
        scenario.idle();
    }
    scenario.cluster.boot(restored);
    scenario.assert_holds(&[restored], &VALUE);
    scenario.idle();
    scenario.assert_gone_everywhere();
}

/// No running broker has seen a cleaning floor, and the leader has never compacted its own copy.
#[test]
fn left_over_replica_starts_from_empty_under_a_leader_that_copied_its_log_and_restarted() {
    let mut scenario = Scenario::new(4);
    let [first, other, absent] = scenario.replicas()[..] else { panic!("three replicas") };
    let leader = (1..=4).find(|broker| !scenario.replicas().contains(broker)).expect("a fourth broker");
    scenario.stop(absent);
    scenario.delete_key();
    scenario.reassign(&[first, other]);
    scenario.idle();
    scenario.assert_gone_everywhere();
    scenario.reassign(&[leader, first]);
    scenario.cluster.advance_time(Duration::from_millis(500));
    scenario.stop(first);
    scenario.stop(leader);
    scenario.cluster.boot(leader);
    scenario.cluster.advance_time(Duration::from_millis(500));
    assert_eq!(scenario.cluster.record(scenario.partition).leader, Some(BrokerId(leader)));
    scenario.add_left_over(absent, &[leader, first, absent]);
    scenario.cluster.connect(leader, absent);
    scenario.cluster.advance_time(Duration::from_millis(500));
    assert!(scenario.cluster.record(scenario.partition).isr.contains(BrokerId(absent)));
    scenario.assert_holds(&[leader, absent], &NOTHING);
}

#[test]
#[expect(clippy::disallowed_methods, reason = "a test corrupts a file of a stopped broker")]
fn follower_keeps_its_records_while_the_leader_is_corrupt() {
    let mut scenario = Scenario::new(3);
    let [leader, other, absent] = scenario.replicas()[..] else { panic!("three replicas") };
    scenario.write("kept", Some("only here"));
    scenario.stop(absent);
    scenario.delete_key();
    scenario.idle();
    scenario.stop(other);
    scenario.cluster.member(leader).replicas.close().expect("closed");
    scenario.cluster.kill(leader);
    let log = scenario.cluster.record(scenario.partition).log;
    let directory = scenario.cluster.directory.path().join(format!("{leader}/logs/{log}"));
    for entry in std::fs::read_dir(directory).expect("listed") {
        let path = entry.expect("an entry").path();
        let mut bytes = std::fs::read(&path).expect("read");
        if let Some(at) = bytes.windows(9).position(|window| window == b"only here") {
            bytes[at] ^= 1;
            std::fs::write(&path, bytes).expect("written");
        }
    }
    // The restarted leader is elected after a comparison with a second log. Nothing is replicated yet.
    scenario.cluster.boot(leader);
    scenario.cluster.boot(absent);
    let log = scenario.cluster.member(leader).replicas.log(scenario.partition).expect("a log");
    assert!(log.read(Offset(1), log.end(), 1 << 20, Residency::MayBlock).is_err());
    scenario.cluster.apply_images();
    scenario.cluster.run_until_idle();
    scenario.assert_holds(&[absent], &[Some("value"), None]);
}

/// Its earlier report must not count for what it copies afterwards.
#[test]
fn replica_that_lost_its_disk_holds_the_floor_back_again() {
    let mut scenario = Scenario::new(3);
    let [leader, _, wiped] = scenario.replicas()[..] else { panic!("three replicas") };
    scenario.delete_key();
    scenario.idle();
    let log = scenario.cluster.member(leader).replicas.log(scenario.partition).expect("a log");
    assert!(log.cleaning().floor > Offset::ZERO);
    scenario.stop(wiped);
    std::fs::remove_dir_all(scenario.cluster.directory.path().join(wiped.to_string())).expect("removed");
    scenario.cluster.boot(wiped);
    scenario.cluster.run_until_idle();
    assert_eq!(log.cleaning().floor, Offset::ZERO);
    scenario.idle();
    scenario.assert_gone_everywhere();
}

#[test]
fn tombstone_stays_until_the_backup_has_it() {
    let mut scenario = Scenario::new(3);
    let cluster = &mut scenario.cluster;
    let partition = scenario.partition;
    cluster.add_store();
    let topic = partition.topic;
    let set = BTreeMap::from([("remote.storage.enable".into(), "true".into())]);
    cluster.commit(Command::AlterTopic {
        assignment: Vec::new(),
        topic,
        partitions: None,
        set,
        reset: Vec::new(),
    });
    cluster.upload(partition);
    cluster.apply_images();
    scenario.delete_key();
    scenario.idle();
    scenario.assert_holds(&[1, 2, 3], &TOMBSTONE);
    scenario.cluster.upload(partition);
    scenario.cluster.apply_images();
    scenario.idle();
    scenario.assert_gone_everywhere();
}

#[test]
fn paused_compaction_resumes_without_another_append() {
    let mut scenario = Scenario::new(1);
    let pause = scenario.cluster.leading(scenario.partition).pause_compaction(scenario.partition);
    scenario.delete_key();
    scenario.idle();
    scenario.assert_holds(&[1], &[Some("value"), None]);
    drop(pause);
    scenario.idle();
    scenario.assert_gone_everywhere();
}

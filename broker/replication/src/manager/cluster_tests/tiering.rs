//! Tiered partitions. The test plays the uploader, and commits pointers without storing any object.

mod proofs;
mod rebuilding;
mod turning_off;

use super::*;
use crate::UploadRange;
use cairn_base::clock::{Clock as _, Monotonic};
use cairn_base::ids::StoreId;
use cairn_disk::{
    DiskError, DiskErrorKind, OpenMode,
    testing::{DiskOp, HookedDisk},
};
use cairn_metadata::{ObjectId, TierCommit, TierPointer, TieringChange};

impl Cluster {
    pub(super) fn commit(&mut self, command: Command) {
        self.propose(command).expect("accepted");
        self.apply_images();
        self.run_until_idle();
    }

    pub(super) fn add_store(&mut self) {
        let brokers = self.state.brokers.iter().map(|(id, record)| (*id, record.epoch)).collect();
        self.commit(Command::RaiseLevel { level: FeatureLevel::LATEST, brokers });
        self.commit(Command::AlterTiering(TieringChange::SetStore(StoreId(Uuid::from_u128(7)))));
    }

    /// Commits a pointer for everything that the leader offers. No broker has applied it on return.
    pub(super) fn upload(&mut self, partition: TopicPartition) -> UploadRange {
        let current = self.state.tiering.pointer(partition).copied();
        let leader_epoch = self.record(partition).leader_epoch;
        let from = current.map_or(Offset::ZERO, |pointer| pointer.end);
        let range = self
            .leading(partition)
            .read_upload(partition, leader_epoch, from..Offset(i64::MAX), 1 << 20)
            .expect("readable");
        let cluster = self.state.cluster.expect("formed");
        let pointer = TierPointer {
            kind: self
                .state
                .topic(partition.topic)
                .and_then(|topic| self.state.tier_kind(topic))
                .expect("a policy"),
            manifest: Some(ObjectId { epoch: leader_epoch, sequence: self.state.index.get(), cluster }),
            start: Offset::ZERO,
            end: range.end,
            last_epoch: range.epochs.last().map(|(epoch, _)| *epoch),
            bytes: 1,
            oldest_timestamp_ms: None,
            newest_timestamp_ms: None,
        };
        let commits = vec![TierCommit {
            partition,
            leader_epoch,
            base: current.map(|pointer| pointer.base()),
            pointer,
        }];
        self.propose(Command::CommitTiers { broker: BrokerId(self.leader(partition)), commits })
            .expect("accepted");
        assert_eq!(self.state.tiering.pointer(partition).map(|pointer| pointer.end), Some(range.end));
        range
    }

    pub(super) fn leading(&self, partition: TopicPartition) -> &Replicas {
        &self.member(self.leader(partition)).replicas
    }

    /// Creates a tiered partition on all brokers, in which each batch has its own segment.
    fn create_tiered(&mut self, retention: (&str, &str)) -> TopicPartition {
        self.add_store();
        let configs =
            [("remote.storage.enable", "true"), ("segment.ms", "1"), ("min.insync.replicas", "1"), retention];
        self.create(5, self.members.len().try_into().expect("few"), &configs)
    }

    /// Writes one batch of producer 9 for each sequence.
    fn write_sequences(&mut self, partition: TopicPartition, sequences: std::ops::Range<i32>) {
        for sequence in sequences {
            let response = self.produce(partition, Acks::All, sequenced(&["a"], Some((9, 0, sequence))));
            self.advance_time(Duration::from_millis(50));
            assert_eq!(base_offset(&response), i64::from(sequence));
        }
    }

    fn maintain_leader(&mut self, partition: TopicPartition) {
        self.leading(partition).apply_image(&self.state);
        self.maintain_with_proofs(self.leader(partition));
        self.advance_time(Duration::from_millis(100));
    }

    /// Runs a broker's maintenance, grants the proofs that it requests, and runs it again.
    fn maintain_with_proofs(&self, broker: u32) {
        let replicas = &self.member(broker).replicas;
        replicas.maintain();
        let expires = Monotonic(self.clock.now().0 + Duration::from_secs(5));
        replicas.take_proof_requests().iter().for_each(|request| replicas.grant_proof(request, expires));
        replicas.maintain();
    }

    fn starts(&self, broker: u32, partition: TopicPartition) -> [i64; 2] {
        let status = self.status(broker, partition);
        [status.log_start.get(), status.local_start.get()]
    }
}

const SHORT_LOCAL: (&str, &str) = ("local.retention.bytes", "1");

#[test]
fn local_retention_stops_at_the_pointer_and_clients_keep_their_start() {
    let mut cluster = Cluster::start(2);
    let partition = cluster.create_tiered(SHORT_LOCAL);
    let leader = cluster.leader(partition);
    let follower = cluster.followers(partition)[0];
    cluster.write_sequences(partition, 0..3);
    cluster.maintain_leader(partition);
    assert_eq!(cluster.starts(leader, partition), [0, 0]);
    cluster.upload(partition);
    cluster.write_sequences(partition, 3..6);
    cluster.maintain_leader(partition);
    assert_eq!(cluster.starts(leader, partition), [0, 3]);
    assert!(matches!(cluster.read(leader, partition, 2), Err(FetchError::Tiered)));
    assert_eq!(cluster.read(leader, partition, 3).expect("local").log_start, Offset(0));
    let queries = [OffsetQuery::Earliest, OffsetQuery::EarliestLocal, OffsetQuery::LatestTiered];
    let found = queries
        .map(|query| cluster.leading(partition).list_offset(partition, query, None).expect("found").offset);
    assert_eq!(found, [0, 3, 2].map(|offset| Some(Offset(offset))));
    // The follower has adopted the local start, but has no pointer yet.
    assert_eq!(cluster.starts(follower, partition)[1], 3);
    assert!(matches!(cluster.read(follower, partition, 2), Err(FetchError::NotLeader)));
}

#[test]
fn uncommitted_records_are_not_offered_and_expired_ones_wait_for_the_pointer() {
    let mut cluster = Cluster::start(2);
    let partition = cluster.create_tiered(("retention.ms", "1"));
    cluster.write_sequences(partition, 0..2);
    cluster.hung.insert(cluster.followers(partition)[0]);
    cluster.produce(partition, Acks::All, batch(&["uncommitted"]));
    cluster.maintain_leader(partition);
    let backlog = cluster.leading(partition).backlog(partition, Offset(1)).expect("a leader");
    assert_eq!((backlog.local_start, backlog.end, backlog.log_end), (Offset(0), Offset(2), Offset(3)));
    assert_eq!((backlog.bytes, backlog.expired_below), (batch(&["a"]).len() as u64, Some(Offset(2))));
    assert_eq!(cluster.upload(partition).end, Offset(2));
}

#[test]
fn deletion_raises_the_pointer_before_any_local_start() {
    let mut cluster = Cluster::start(2);
    let partition = cluster.create_tiered(SHORT_LOCAL);
    let leader = cluster.leader(partition);
    let follower = cluster.followers(partition)[0];
    cluster.write_sequences(partition, 0..3);
    let delete = |cluster: &mut Cluster, before| {
        let (sender, receiver) = std::sync::mpsc::channel();
        cluster.leading(partition).delete_records(
            partition,
            before,
            Box::new(move |result| drop(sender.send(result))),
        );
        cluster.run_until_idle();
        receiver.try_recv().expect("a result")
    };
    let Err(DeleteRecordsError::Tiered { command, before }) = delete(&mut cluster, None) else {
        panic!("the deletion bypassed the pointer");
    };
    cluster.write_sequences(partition, 3..4);
    cluster.commit(*command);
    assert_eq!(cluster.starts(leader, partition), [3, 0]);
    assert!(matches!(
        cluster.read(leader, partition, 2),
        Err(FetchError::OutOfRange { start: Offset(3), .. })
    ));
    let by_time = cluster.leading(partition).list_offset(partition, OffsetQuery::Timestamp(0), None);
    assert_eq!(by_time.expect("found").offset, Some(Offset(3)));
    assert_eq!(delete(&mut cluster, before).expect("deleted"), Offset(3));
    assert_eq!([leader, follower].map(|broker| cluster.starts(broker, partition)), [[3, 3]; 2]);
}

/// A disk with space for three segments.
fn small_disk() -> SharedDisk {
    let segments = Mutex::new(BTreeSet::new());
    HookedDisk::shared(OsDisk::shared(), move |step, path| {
        let mut segments = segments.lock();
        if step == DiskOp::Remove {
            segments.remove(path);
        } else if step == DiskOp::Open(OpenMode::CreateOrTruncate)
            && path.extension().is_some_and(|kind| kind == "log")
        {
            if segments.len() == 3 {
                let path = path.to_path_buf();
                let detail = "on purpose".into();
                return Err(DiskError { kind: DiskErrorKind::NoSpace, operation: "create", path, detail });
            }
            segments.insert(path.to_path_buf());
        }
        Ok(())
    })
}

/// Two brokers with full disks, whose three segments hold two uploaded records and a later one.
fn full_disks() -> (Cluster, TopicPartition) {
    let mut cluster = Cluster::start(0);
    for broker in [1, 2] {
        cluster.disk = small_disk();
        cluster.boot(broker);
    }
    let partition = cluster.create_tiered(("retention.ms", "-1"));
    cluster.write_sequences(partition, 0..2);
    cluster.upload(partition);
    cluster.apply_images();
    cluster.write_sequences(partition, 2..3);
    (cluster, partition)
}

impl Cluster {
    /// Appends a batch on the leader, and returns whether its full disk rejected that.
    fn rejects_append(&mut self, partition: TopicPartition) -> bool {
        let result = self.produce(partition, Acks::Leader, batch(&["a"]));
        self.advance_time(Duration::from_secs(2));
        matches!(result.lock().as_slice(), [Err(ProduceError::StorageFull(_))])
    }

    /// Grants the proofs that the leader has requested.
    fn grant_leader_proofs(&self, partition: TopicPartition) {
        let replicas = self.leading(partition);
        let expires = Monotonic(self.clock.now().0 + Duration::from_secs(60));
        replicas.take_proof_requests().iter().for_each(|request| replicas.grant_proof(request, expires));
    }
}

#[test]
fn full_disk_frees_only_uploaded_segments_that_it_has_a_proof_for() {
    let (mut cluster, partition) = full_disks();
    let leader = cluster.leader(partition);
    for local_start in [0, 1] {
        assert!(cluster.rejects_append(partition));
        assert_eq!(cluster.starts(leader, partition), [0, local_start]);
        cluster.grant_leader_proofs(partition);
        assert!(!cluster.rejects_append(partition));
    }
    assert!(cluster.rejects_append(partition));
    assert_eq!(cluster.starts(leader, partition), [0, 2]);
    assert!(cluster.leading(partition).backlog(partition, Offset(2)).expect("a leader").is_disk_low);
}

#[test]
fn full_disk_keeps_uploaded_segments_while_the_store_fails() {
    let (mut cluster, partition) = full_disks();
    assert!(cluster.rejects_append(partition));
    cluster.grant_leader_proofs(partition);
    cluster.leading(partition).accept_proofs(false);
    assert!(cluster.rejects_append(partition));
    assert_eq!(cluster.starts(cluster.leader(partition), partition), [0, 0]);
}

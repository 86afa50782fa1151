//! Replicas delete uploaded records only against a proof that the store has them.

use super::*;
use crate::ProofPurpose;
use cairn_metadata::{LossReport, LostOffsets};

fn report_lost(cluster: &mut Cluster, partition: TopicPartition, offsets: std::ops::Range<i64>) {
    let offsets = LostOffsets::unreadable(Offset(offsets.start)..Offset(offsets.end));
    let reports = vec![LossReport { partition, offsets, check: None }];
    cluster.commit(Command::AlterTiering(TieringChange::ReportLosses(reports)));
}

/// Three uploaded records and a later one, on two replicas.
fn uploaded() -> (Cluster, TopicPartition) {
    let mut cluster = Cluster::start(2);
    let partition = cluster.create_tiered(SHORT_LOCAL);
    cluster.write_sequences(partition, 0..3);
    cluster.upload(partition);
    cluster.apply_images();
    cluster.write_sequences(partition, 3..4);
    (cluster, partition)
}

#[test]
fn each_replica_needs_its_own_proof() {
    let (mut cluster, partition) = uploaded();
    let leader = cluster.leader(partition);
    let follower = cluster.followers(partition)[0];
    cluster.leading(partition).maintain();
    assert_eq!(cluster.starts(leader, partition), [0, 0]);

    cluster.maintain_leader(partition);
    cluster.member(follower).replicas.maintain();
    assert_eq!([leader, follower].map(|broker| cluster.starts(broker, partition)), [[0, 3], [0, 0]]);

    cluster.maintain_with_proofs(follower);
    assert_eq!(cluster.starts(follower, partition), [0, 3]);
}

#[test]
fn proof_ends_with_its_lifetime_or_a_reported_loss() {
    for is_reported in [false, true] {
        let (mut cluster, partition) = uploaded();
        cluster.leading(partition).maintain();
        let request = cluster.leading(partition).take_proof_requests().remove(0);
        let expires = Monotonic(cluster.clock.now().0 + Duration::from_secs(1));
        cluster.leading(partition).grant_proof(&request, expires);
        if is_reported {
            report_lost(&mut cluster, partition, 1..2);
        } else {
            cluster.advance_time(Duration::from_secs(1));
        }
        cluster.leading(partition).maintain();
        assert_eq!(cluster.starts(cluster.leader(partition), partition), [0, 0]);
    }
}

#[test]
fn lagging_follower_keeps_its_log_while_it_may_be_the_last_copy() {
    for accepts_proofs in [true, false] {
        let (mut cluster, partition) = uploaded();
        let follower = cluster.followers(partition)[0];
        cluster.kill(follower);
        cluster.fence(follower);
        cluster.write_sequences(partition, 4..7);
        cluster.upload(partition);
        cluster.write_sequences(partition, 7..8);
        cluster.maintain_leader(partition);
        assert_eq!(cluster.starts(cluster.leader(partition), partition), [0, 7]);

        cluster.hung.insert(follower);
        cluster.boot(follower);
        cluster.member(follower).replicas.accept_proofs(accepts_proofs);
        cluster.hung.clear();
        cluster.apply_images();
        cluster.advance_time(Duration::from_secs(3));
        assert_eq!(cluster.starts(follower, partition), [0, 0]);

        let replicas = &cluster.member(follower).replicas;
        replicas.accept_proofs(true);
        for request in replicas.take_proof_requests() {
            assert_eq!(request.purpose, ProofPurpose::Discard);
            replicas.grant_proof(&request, Monotonic(cluster.clock.now().0 + Duration::from_secs(5)));
        }
        cluster.advance_time(Duration::from_secs(3));
        assert_eq!(cluster.starts(follower, partition), [0, 7]);
    }
}

#[test]
fn follower_without_a_proof_joins_a_new_leader_that_has_freed_segments() {
    let mut cluster = Cluster::start(3);
    let partition = cluster.create_tiered(SHORT_LOCAL);
    let [next_leader, waiting] = cluster.followers(partition)[..] else { panic!("two followers") };
    cluster.write_sequences(partition, 0..3);
    cluster.upload(partition);
    cluster.apply_images();
    cluster.write_sequences(partition, 3..6);
    cluster.kill(waiting);
    cluster.fence(waiting);
    cluster.maintain_leader(partition);
    cluster.advance_time(Duration::from_secs(2));
    cluster.maintain_with_proofs(next_leader);
    let partition_epoch = cluster.record(partition).partition_epoch;
    cluster.commit(Command::MoveLeader { partition, partition_epoch, to: Some(BrokerId(next_leader)) });
    cluster.boot(waiting);
    cluster.advance_time(Duration::from_secs(3));
    assert_eq!([next_leader, waiting].map(|broker| cluster.starts(broker, partition)), [[0, 3], [0, 0]]);
    assert_eq!(cluster.record(partition).isr.len(), 3);
}

#[test]
fn follower_keeps_corruption_that_its_leader_has_freed_until_it_has_a_proof() {
    let (mut cluster, partition) = uploaded();
    let follower = cluster.followers(partition)[0];
    cluster.maintain_leader(partition);
    cluster.commit(Command::AlterTopic {
        topic: partition.topic,
        partitions: None,
        assignment: Vec::new(),
        set: [("min.insync.replicas".into(), "2".into())].into(),
        reset: Vec::new(),
    });
    cluster.damage_files(follower, partition, "01.log");
    cluster.advance_time(Duration::from_millis(200));
    assert!(cluster.read(follower, partition, 1).is_err());
    cluster.apply_images();
    for (accepts_proofs, local_start) in [(false, 0), (true, 3)] {
        cluster.advance_time(Duration::from_secs(2));
        cluster.member(follower).replicas.accept_proofs(accepts_proofs);
        cluster.maintain_with_proofs(follower);
        cluster.apply_images();
        cluster.advance_time(Duration::from_secs(2));
        assert_eq!(cluster.starts(follower, partition), [0, local_start]);
        assert_eq!(cluster.record(partition).isr.contains(BrokerId(follower)), accepts_proofs);
    }
}

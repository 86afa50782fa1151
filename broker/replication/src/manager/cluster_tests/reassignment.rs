//! Replicas are added and removed by reassignment, disk loss and corruption.

use super::*;
use cairn_base::ids::LogId;
use cairn_metadata::BrokerSet;

pub(super) fn reassign(cluster: &mut Cluster, partition: TopicPartition, replicas: &[u32]) {
    let partition_epoch = cluster.record(partition).partition_epoch;
    let replicas: BrokerSet = replicas.iter().copied().map(BrokerId).collect();
    cluster
        .propose(Command::ReassignPartition { partition, partition_epoch, replicas })
        .expect("the reassignment is accepted");
    cluster.apply_images();
    cluster.run_until_idle();
}

fn logs(cluster: &Cluster, broker: u32) -> Vec<LogId> {
    cluster.member(broker).replicas.inner.stores.first().log_ids()
}

#[test]
fn partition_is_reassigned_away_and_back() {
    let mut cluster = Cluster::start(4);
    let partition = cluster.create(5, 3, &[("min.insync.replicas", "2")]);
    let log = cluster.record(partition).log;
    for _ in 0..5 {
        cluster.produce(partition, Acks::All, batch(&["a", "b"]));
    }
    cluster.run_until_idle();
    let before: Vec<u32> = cluster.record(partition).replicas.iter().map(BrokerId::get).collect();
    let new = (1..=4).find(|broker| !before.contains(broker)).expect("the fourth");
    assert!(!logs(&cluster, new).contains(&log));
    let moved = [new, before[1], before[2]];
    reassign(&mut cluster, partition, &moved);
    assert_eq!(cluster.record(partition).isr.len(), 3);
    assert!(cluster.record(partition).replicas.contains(BrokerId(new)));
    assert!(!logs(&cluster, before[0]).contains(&log), "the old replica is deleted");
    cluster.produce(partition, Acks::All, batch(&["c"]));
    cluster.run_until_idle();
    let expected = cluster.bytes(cluster.leader(partition), partition);
    assert_eq!(cluster.bytes(new, partition), expected);
    // Move it back. That must also survive a restart with both incarnations of the log in the journal.
    reassign(&mut cluster, partition, &before);
    assert_eq!(cluster.bytes(before[0], partition), expected);
    cluster.kill(before[0]);
    cluster.boot(before[0]);
    assert_eq!(cluster.bytes(before[0], partition), expected);
    cluster.run_until_idle();
    assert_eq!(cluster.record(partition).isr.len(), 3);
}

#[test]
fn replica_added_while_leaderless_is_not_reported_lost() {
    let mut cluster = Cluster::start(2);
    let partition = cluster.create(5, 1, &[]);
    cluster.produce(partition, Acks::All, batch(&["a", "b"]));
    cluster.run_until_idle();
    let only = cluster.leader(partition);
    let new = 3 - only;
    // Give the new broker a later log, so that this log's id does not show that it is new there.
    cluster.create(6, 2, &[]);
    cluster.kill(only);
    cluster.fence(only);
    reassign(&mut cluster, partition, &[only, new]);
    assert_eq!(cluster.record(partition).leader, None);
    assert_eq!(cluster.status(new, partition).problems, Vec::<String>::new());
    assert!(cluster.record(partition).unfit.is_empty(), "{:?}", cluster.record(partition));
    cluster.boot(only);
    cluster.run_until_idle();
    assert_eq!(cluster.record(partition).isr.len(), 2);
    assert_eq!(cluster.bytes(new, partition), cluster.bytes(only, partition));
}

#[test]
fn added_replica_of_an_empty_partition_joins_the_isr_only_once_its_log_is_durable() {
    let mut cluster = Cluster::start(2);
    let partition = cluster.create(5, 1, &[]);
    let only = cluster.leader(partition);
    let new = 3 - only;
    // Give the new broker a later log, so that this one needs no confirmation in the metadata.
    cluster.create(6, 2, &[]);
    cluster.hung.insert(new);
    reassign(&mut cluster, partition, &[only, new]);
    assert_eq!(cluster.record(partition).isr.len(), 1);
    cluster.hung.remove(&new);
    cluster.run_until_idle();
    assert_eq!(cluster.record(partition).isr.len(), 2);
    cluster.kill(new);
    cluster.start_fenced(new);
    assert!(logs(&cluster, new).contains(&cluster.record(partition).log));
}

#[test]
fn replica_on_a_lost_disk_is_replicated_again() {
    let mut cluster = Cluster::start(3);
    let partition = cluster.create(5, 3, &[("min.insync.replicas", "2")]);
    for _ in 0..5 {
        cluster.produce(partition, Acks::All, batch(&["a", "b"]));
    }
    cluster.run_until_idle();
    let lost = cluster.leader(partition);
    cluster.kill(lost);
    std::fs::remove_dir_all(cluster.directory.path().join(lost.to_string())).expect("removed");
    cluster.boot(lost);
    assert!(!cluster.record(partition).isr.contains(BrokerId(lost)));
    cluster.run_until_idle();
    assert!(cluster.record(partition).isr.contains(BrokerId(lost)));
    assert_eq!(cluster.bytes(lost, partition), cluster.bytes(cluster.leader(partition), partition));
}

/// As in a real cluster, the broker acts on its registration before the controller unfences it.
#[test]
fn only_replica_restarts_empty_after_its_disk_is_lost() {
    let mut cluster = Cluster::start(2);
    let partition = cluster.create(5, 1, &[]);
    cluster.produce(partition, Acks::All, batch(&["a"]));
    cluster.run_until_idle();
    let lost = cluster.leader(partition);
    cluster.kill(lost);
    std::fs::remove_dir_all(cluster.directory.path().join(lost.to_string())).expect("removed");
    // The broker dies before it has created anything.
    cluster.start_fenced(lost);
    cluster.kill(lost);
    cluster.start_fenced(lost);
    cluster.apply_images();
    assert_eq!(cluster.status(lost, partition).problems, Vec::<String>::new());
    // The created log survives the next restart.
    cluster.kill(lost);
    cluster.boot(lost);
    cluster.run_until_idle();
    assert_eq!(cluster.record(partition).loss_events.len(), 1, "{:?}", cluster.record(partition));
    let response = cluster.produce(partition, Acks::All, batch(&["b"]));
    cluster.run_until_idle();
    assert_eq!(base_offset(&response), 0);
}

#[test]
fn longest_log_leads_when_all_replicas_are_suspect() {
    let mut cluster = Cluster::start(3);
    let partition = cluster.create(5, 3, &[("min.insync.replicas", "2")]);
    cluster.produce(partition, Acks::All, batch(&["a"]));
    cluster.run_until_idle();
    // The tail of every replica is suspect.
    (1..=3).for_each(|broker| cluster.kill(broker));
    cluster.suspect = vec![cluster.record(partition).log];
    (1..=2).for_each(|broker| cluster.boot(broker));
    cluster.suspect.clear();
    cluster.boot(3);
    cluster.run_until_idle();
    let record = cluster.record(partition);
    assert!(record.leader.is_some() || record.leaderless.is_some(), "{record:?}");
    if let Some(leaderless) = &record.leaderless {
        assert_eq!(leaderless.log_ends.len(), 3, "{record:?}");
    }
}

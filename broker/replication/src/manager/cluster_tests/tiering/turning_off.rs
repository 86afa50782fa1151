//! Turning tiering off while a follower's log starts after the leader's (R7).

use super::*;
use cairn_storage::DeletionCause;

/// Returns a partition with six uploaded records, and a follower that has freed the first three.
fn with_freed_follower() -> (Cluster, TopicPartition, u32) {
    let mut cluster = Cluster::start(3);
    let partition = cluster.create_tiered(("retention.ms", "-1"));
    cluster.write_sequences(partition, 0..6);
    cluster.upload(partition);
    cluster.apply_images();
    let follower = cluster.followers(partition)[0];
    let log = cluster.member(follower).replicas.log(partition).expect("a replica");
    log.advance_start(Offset(3), DeletionCause::Retention).expect("freed");
    (cluster, partition, follower)
}

fn set_tiering(cluster: &mut Cluster, partition: TopicPartition, value: &str) {
    let set = [("remote.storage.enable", value), ("remote.log.delete.on.disable", "true")];
    cluster.commit(Command::AlterTopic {
        topic: partition.topic,
        partitions: None,
        assignment: Vec::new(),
        set: set.into_iter().map(|(name, value)| (name.into(), value.into())).collect(),
        reset: Vec::new(),
    });
}

fn assert_follower_is_refilled(cluster: &mut Cluster, partition: TopicPartition, follower: u32) {
    for _ in 0..20 {
        cluster.apply_images();
        cluster.advance_time(Duration::from_millis(200));
    }
    assert_eq!((cluster.starts(follower, partition), cluster.ends(follower, partition)[0]), ([0, 0], 6));
    let record = cluster.record(partition);
    assert_eq!((record.isr.len(), record.unaligned.len(), record.unfit.len()), (3, 0, 0), "{record:?}");
}

#[test]
fn follower_that_freed_segments_replicates_them_again() {
    let (mut cluster, partition, follower) = with_freed_follower();
    set_tiering(&mut cluster, partition, "false");
    assert_follower_is_refilled(&mut cluster, partition, follower);
}

#[test]
fn follower_that_misses_tiering_off_and_on_still_replicates_again() {
    let (mut cluster, partition, follower) = with_freed_follower();
    cluster.hung.insert(follower);
    set_tiering(&mut cluster, partition, "false");
    set_tiering(&mut cluster, partition, "true");
    assert!(!cluster.record(partition).isr.contains(BrokerId(follower)));
    cluster.hung.remove(&follower);
    assert_follower_is_refilled(&mut cluster, partition, follower);
}

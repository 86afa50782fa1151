//! A follower with a full disk appends nothing, but still frees space by deleting what its leader has deleted.

use super::*;
use cairn_disk::testing::{DiskOp, HookedDisk};
use cairn_disk::{DiskError, DiskErrorKind, OpenMode};

/// A disk on which creating a segment fails while `is_full` is set.
fn small_disk(is_full: &Arc<AtomicBool>) -> SharedDisk {
    let is_full = Arc::clone(is_full);
    HookedDisk::shared(OsDisk::shared(), move |step, path| {
        let is_segment = path.extension().is_some_and(|extension| extension == "log");
        if !is_segment || step != DiskOp::Open(OpenMode::CreateOrTruncate) || !is_full.load(Ordering::Relaxed)
        {
            return Ok(());
        }
        let path = path.to_path_buf();
        let detail = "on purpose".into();
        Err(DiskError { kind: DiskErrorKind::NoSpace, operation: "create", path, detail })
    })
}

/// Three replicas with two records. One has no space for a third while the returned flag is set.
fn cluster_with_full_follower() -> (Cluster, TopicPartition, u32, Arc<AtomicBool>) {
    let mut cluster = Cluster::start(3);
    // Each append at a later time than the previous one starts a new segment.
    let partition = cluster.create(5, 3, &[("min.insync.replicas", "2"), ("segment.ms", "1")]);
    let full = cluster.followers(partition)[0];
    cluster.produce(partition, Acks::All, batch(&["a"]));
    cluster.produce(partition, Acks::All, batch(&["b"]));
    cluster.run_until_idle();
    cluster.kill(full);
    cluster.fence(full);
    let is_full = Arc::new(AtomicBool::new(true));
    cluster.disk = small_disk(&is_full);
    cluster.boot(full);
    cluster.advance_time(Duration::from_millis(100));
    (cluster, partition, full, is_full)
}

#[test]
fn follower_with_a_full_disk_adopts_the_leaders_log_start() {
    let (mut cluster, partition, full, _) = cluster_with_full_follower();
    cluster.produce(partition, Acks::All, batch(&["c"]));
    cluster.advance_time(Duration::from_secs(1));
    let ends = |cluster: &Cluster| {
        let status = cluster.status(full, partition);
        (status.log_start, status.log_end)
    };
    assert_eq!(ends(&cluster), (Offset(0), Offset(2)), "there is no space for the third");
    let leader = cluster.member(cluster.leader(partition)).replicas.clone();
    leader.delete_records(partition, Some(Offset(1)), Box::new(|_| {}));
    cluster.advance_time(Duration::from_secs(1));
    assert_eq!(ends(&cluster), (Offset(1), Offset(2)));
}

#[test]
fn follower_with_a_full_disk_is_sent_nothing_until_it_retries() {
    let (mut cluster, partition, full, is_full) = cluster_with_full_follower();
    cluster.produce(partition, Acks::All, batch(&["c"]));
    cluster.run_until_idle();
    cluster.produce(partition, Acks::All, batch(&["d"]));
    let sender = &cluster.member(cluster.leader(partition)).senders[&full];
    assert!(sender.next(1 << 20).is_empty(), "it would be dropped");
    is_full.store(false, Ordering::Relaxed);
    cluster.run_until_idle();
    assert_eq!(cluster.ends(full, partition)[0], 2);
    cluster.advance_time(Duration::from_secs(1));
    assert_eq!(cluster.ends(full, partition)[0], 4);
}

#[test]
fn follower_with_a_full_disk_leaves_the_isr_before_the_lag_time() {
    let (mut cluster, partition, full, is_full) = cluster_with_full_follower();
    let is_member_soon = |cluster: &mut Cluster| {
        (0..15).for_each(|_| cluster.advance_time(Duration::from_millis(100)));
        cluster.record(partition).isr.contains(BrokerId(full))
    };
    assert!(is_member_soon(&mut cluster));
    let responses = cluster.produce(partition, Acks::All, batch(&["c"]));
    assert!(!is_member_soon(&mut cluster));
    assert_eq!(base_offset(&responses), 2);
    is_full.store(false, Ordering::Relaxed);
    assert!(is_member_soon(&mut cluster));
}

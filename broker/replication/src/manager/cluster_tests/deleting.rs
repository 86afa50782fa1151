//! Records whose deletion was acknowledged stay deleted under any later leader.

mod tombstones;

use super::{in_sync::delete, *};
use cairn_disk::testing::{DiskOp, HookedDisk};

/// The last in-sync followers still have the records, and one of them may become the leader.
#[test]
fn deletion_is_not_acknowledged_below_min_isr() {
    let mut cluster = Cluster::start(3);
    let partition = cluster.create(5, 3, &[("min.insync.replicas", "2")]);
    cluster.produce(partition, Acks::All, batch(&["a", "b"]));
    cluster.run_until_idle();
    let pending = delete(&cluster, partition);
    let others = cluster.followers(partition);
    for other in &others {
        cluster.kill(*other);
        cluster.fence(*other);
    }
    let late = delete(&cluster, partition);
    for response in [pending, late] {
        let response = response.lock().take().expect("the request fails without waiting for the ISR to grow");
        assert!(
            matches!(response, Err(DeleteRecordsError::NotEnoughReplicas { in_sync: 1, min_isr: 2 })),
            "{response:?}"
        );
    }
    // The leader still deletes, because that may be the only way to free space for the replicas that must join.
    assert_eq!(cluster.status(cluster.leader(partition), partition).log_start, Offset(2));
    cluster.boot(others[1]);
    cluster.run_until_idle();
    cluster.advance_time(Duration::from_millis(100));
    let retry = delete(&cluster, partition);
    cluster.run_until_idle();
    assert_eq!(retry.lock().take().expect("answered").expect("deleted"), Offset(2));
}

/// The follower is caught up but still has deleted records, which would reappear if it became the leader.
#[test]
fn follower_joins_the_isr_only_after_applying_deletions() {
    let mut cluster = Cluster::start(3);
    let partition = cluster.create(5, 3, &[("min.insync.replicas", "2")]);
    let leader = cluster.leader(partition);
    let absent = cluster.followers(partition)[0];
    for value in ["a", "b"] {
        cluster.produce(partition, Acks::All, batch(&[value]));
    }
    cluster.run_until_idle();
    cluster.kill(absent);
    cluster.fence(absent);
    cluster.member(leader).replicas.delete_records(partition, Some(Offset(1)), Box::new(|_| {}));
    cluster.run_until_idle();
    cluster.boot(absent);
    let first = cluster.member(absent).receivers[&leader].report().expect("it begins");
    assert_eq!((first.positions[0].replicated, first.positions[0].log_start), (Offset(2), Offset(0)));
    cluster.member(leader).senders[&absent].receive(first);
    assert!(cluster.member(leader).replicas.isr_changes().is_empty(), "it still has the first record");
    cluster.run_until_idle();
    cluster.advance_time(Duration::from_millis(100));
    assert_eq!(cluster.record(partition).isr.len(), 3);
    assert_eq!(cluster.status(absent, partition).log_start, Offset(1));
}

#[test]
fn follower_does_not_report_a_log_start_that_rose_during_its_sync() {
    // While the follower syncs the start 1, the hook raises it to 2, as the maintenance thread may.
    let armed = Arc::new(Mutex::new(None::<cairn_storage::Log>));
    let hooked = Arc::clone(&armed);
    let mut cluster = Cluster::start(0);
    cluster.disk = HookedDisk::shared(OsDisk::shared(), move |operation, _| {
        let due = hooked.lock().take_if(|log| operation == DiskOp::Sync && log.start() == Offset(1));
        if let Some(log) = due {
            log.advance_start(Offset(2), cairn_storage::DeletionCause::Retention).expect("it moves");
        }
        Ok(())
    });
    (1..=2).for_each(|broker| cluster.boot(broker));
    let partition = cluster.create(5, 2, &[]);
    let leader = cluster.leader(partition);
    let follower = cluster.followers(partition)[0];
    for value in ["a", "b"] {
        cluster.produce(partition, Acks::All, batch(&[value]));
    }
    cluster.run_until_idle();
    let log = cluster.member(follower).replicas.log(partition).expect("a replica");
    *armed.lock() = Some(log.clone());

    cluster.member(leader).replicas.delete_records(partition, Some(Offset(1)), Box::new(|_| {}));
    while log.start() == Offset::ZERO {
        assert!(cluster.exchange() || cluster.sync(), "the follower never adopts the start");
    }
    assert_eq!(log.start(), Offset(2));
    let report = cluster.member(follower).receivers[&leader].report().expect("the start has changed");
    assert_eq!(report.positions[0].log_start, Offset(1), "a power failure could still undo the second");
}

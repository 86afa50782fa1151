//! Records that somebody was told are deleted stay deleted, whoever leads next.

mod tombstones;

use super::{in_sync::delete, *};

/// Whoever was in sync last may lead next, and has the records still.
#[test]
fn below_the_minimum_nobody_is_told_that_records_are_deleted() {
    let mut cluster = Cluster::start(3);
    let partition = cluster.create(5, 3, &[("min.insync.replicas", "2")]);
    cluster.produce(partition, Acks::All, batch(&["a", "b"]));
    cluster.settle();
    let waits = delete(&cluster, partition);
    let others = cluster.followers(partition);
    for other in &others {
        cluster.kill(*other);
        cluster.fence(*other);
    }
    let late = delete(&cluster, partition);
    for answer in [waits, late] {
        let answer = answer.lock().take().expect("nobody waits for a minimum that may never come");
        assert!(
            matches!(answer, Err(DeleteRecordsError::NotEnoughReplicas { in_sync: 1, min_isr: 2 })),
            "{answer:?}"
        );
    }
    // There may be no other way to get space for those that are to join.
    assert_eq!(cluster.status(cluster.leader(partition), partition).log_start, Offset(2));
    cluster.boot(others[1]);
    cluster.settle();
    cluster.pass_time(Duration::from_millis(100));
    let again = delete(&cluster, partition);
    cluster.settle();
    assert_eq!(again.lock().take().expect("answered").expect("deleted"), Offset(2));
}

/// It lacks nothing, and has records that are deleted: they would be back as soon as it leads.
#[test]
fn a_follower_joins_once_it_has_deleted_what_is_deleted() {
    let mut cluster = Cluster::start(3);
    let partition = cluster.create(5, 3, &[("min.insync.replicas", "2")]);
    let (leader, away) = (cluster.leader(partition), cluster.followers(partition)[0]);
    for value in ["a", "b"] {
        cluster.produce(partition, Acks::All, batch(&[value]));
    }
    cluster.settle();
    cluster.kill(away);
    cluster.fence(away);
    cluster.member(leader).replicas.delete_records(partition, Some(Offset(1)), Box::new(|_| {}));
    cluster.settle();
    cluster.boot(away);
    let first = cluster.member(away).followings[&leader].report().expect("it begins");
    assert_eq!((first.positions[0].counted, first.positions[0].log_start), (Offset(2), Offset(0)));
    cluster.member(leader).feeds[&away].receive(first);
    assert!(cluster.member(leader).replicas.isr_changes().is_empty(), "it has the first record still");
    cluster.settle();
    cluster.pass_time(Duration::from_millis(100));
    assert_eq!(cluster.record(partition).isr.len(), 3);
    assert_eq!(cluster.status(away, partition).log_start, Offset(1));
}

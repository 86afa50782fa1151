//! Every replica knows when its records arrived, however late it received them. Their timestamps are in 1970.

use super::{reassignment::reassign, *};

const DAY: Duration = Duration::from_secs(86_400);
const DAY_MS: i64 = 86_400_000;

/// Returns the end of the records on this broker that are older than each number of days.
pub(super) fn older_than<const N: usize>(
    cluster: &Cluster,
    broker: u32,
    partition: TopicPartition,
    days: [i64; N],
) -> [i64; N] {
    let replicas = &cluster.member(broker).replicas;
    days.map(|days| replicas.expired_below(partition, days * DAY_MS - 1).map_or(0, Offset::get))
}

#[test]
fn new_replica_keeps_the_age_of_each_segment() {
    let mut cluster = Cluster::start(2);
    let partition = cluster.create(5, 1, &[("segment.ms", "86400000")]);
    for _ in 0..3 {
        cluster.produce(partition, Acks::All, batch(&["a", "b"]));
        cluster.run_until_idle();
        cluster.clock.advance(2 * DAY);
    }
    let new = 3 - cluster.leader(partition);
    reassign(&mut cluster, partition, &[new]);
    assert_eq!(cluster.leader(partition), new);
    assert_eq!(older_than(&cluster, new, partition, [7, 6, 4, 2]), [0, 2, 4, 6]);
    cluster.clock.advance(DAY + DAY / 2);
    cluster.member(new).replicas.maintain();
    assert_eq!(cluster.status(new, partition).log_start, Offset(2));
}

#[test]
fn follower_compacts_an_idle_partition_at_the_maximum_lag() {
    let mut cluster = Cluster::start(3);
    let partition = cluster.create(5, 3, &[("cleanup.policy", "compact"), ("max.compaction.lag.ms", "1000")]);
    let mut builder = BatchBuilder::new(BatchOptions::default());
    for value in [Some(&b"secret"[..]), None] {
        builder.append(1000, Some(b"key"), value, &[]).expect("it fits");
    }
    cluster.produce(partition, Acks::All, builder.finish().expect("a batch"));
    cluster.advance_time(Duration::from_millis(200));
    let has_value = |cluster: &Cluster| {
        [1, 2, 3].map(|broker| cluster.bytes(broker, partition).windows(6).any(|bytes| bytes == b"secret"))
    };
    assert_eq!(has_value(&cluster), [true; 3]);
    for _ in 0..10 {
        cluster.clock.advance(Duration::from_secs(20));
        for member in cluster.members.values() {
            member.replicas.maintain();
        }
    }
    assert_eq!(has_value(&cluster), [false; 3]);
}

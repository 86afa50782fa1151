//! The delays that a broker reports for its disk and its followers.

use super::*;
use cairn_metadata::Delays;

#[test]
fn hung_journal_shows_on_its_broker_and_on_the_leader() {
    let mut cluster = Cluster::start(3);
    let partition = cluster.create(5, 3, &[]);
    let leader = cluster.leader(partition);
    let hung = cluster.followers(partition)[0];
    let healthy = cluster.followers(partition)[1];
    let take = |cluster: &Cluster, broker: u32| cluster.member(broker).replicas.take_delays();
    assert_eq!(take(&cluster, leader), Delays::default());

    cluster.hung.insert(hung);
    cluster.produce(partition, Acks::All, batch(&["a"]));
    cluster.run_until_idle();
    cluster.clock.advance(Duration::from_millis(400));
    // The clock stood still for the healthy brokers, and a delay counts as at least 1 microsecond.
    let followers_us = vec![(BrokerId(hung), 400_000), (BrokerId(healthy), 1)];
    assert_eq!(take(&cluster, leader), Delays { disk_us: Some(1), followers_us });
    assert_eq!(take(&cluster, hung).disk_us, Some(400_000));

    cluster.clock.advance(Duration::from_millis(100));
    cluster.hung.clear();
    cluster.run_until_idle();
    assert_eq!(take(&cluster, leader).followers_us, [(BrokerId(hung), 500_000)]);
    assert_eq!(take(&cluster, hung).disk_us, Some(500_000));
    for broker in [leader, hung] {
        assert_eq!(take(&cluster, broker), Delays::default());
    }
}

#[test]
fn async_append_does_not_count_the_wait_for_its_sync() {
    let mut cluster = Cluster::start(3);
    let partition = cluster.create(5, 3, &[("durability", "async")]);
    // The first batch shares its commit group with the leader epoch's frame, which is synced immediately.
    for value in ["a", "b"] {
        cluster.produce(partition, Acks::All, batch(&[value]));
        cluster.run_until_idle();
    }
    cluster.clock.advance(Duration::from_millis(100));
    assert_eq!(cluster.member(cluster.leader(partition)).replicas.take_delays().disk_us, Some(1));
}

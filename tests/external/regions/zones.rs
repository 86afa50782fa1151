//! One cluster over three zones loses each zone in turn, under load.

use super::{Site, link::Link};
use anyhow::{Result, ensure};
use cairn_client::{NewTopic, Producer};
use cairn_tests::{
    cluster::Host,
    mirror::{numbered, numbers},
    reading::read_all,
    sandbox,
    waiting::eventually,
};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

const ROUND_TRIP: Duration = Duration::from_millis(2);

/// Writes 200 records per second for this long, numbered from `next`. Returns their sorted acknowledgement times.
async fn produce(producer: &Producer, next: &mut u64, duration: Duration) -> Result<Vec<Duration>> {
    let started = Instant::now();
    let mut deliveries = JoinSet::new();
    let mut ticks = tokio::time::interval(Duration::from_millis(5));
    while started.elapsed() < duration {
        ticks.tick().await;
        let sent = Instant::now();
        let delivery = producer.send(numbered("orders", *next, 200)).await?;
        deliveries.spawn(async move { delivery.await.map(|_| sent.elapsed()) });
        *next += 1;
    }
    let mut times = deliveries.join_all().await.into_iter().collect::<Result<Vec<_>, _>>()?;
    times.sort_unstable();
    Ok(times)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "measures: .ci/extended regions"]
async fn cluster_loses_no_record_when_each_zone_is_cut_off_in_turn() -> Result<()> {
    if !sandbox::enter()? {
        return Ok(());
    }
    let site = Site::start(3, true, &[])?;
    let mut links = Vec::new();
    for pair in [[1, 2], [1, 3], [2, 3]] {
        links.push((
            pair,
            Link::between(&site.cluster, Host::Broker(pair[0]), Host::Broker(pair[1]), ROUND_TRIP)?,
        ));
    }
    let client = site.cluster.client().await?;
    let admin = client.admin();
    admin.create_topic(NewTopic::named("orders").partitions(6)).await?;
    let producer = client.producer().build().await?;
    let mut next = 0;
    let times = produce(&producer, &mut next, Duration::from_secs(3)).await?;
    println!("with all zones, the median acknowledgement took {:.1?}", times[times.len() / 2]);
    for zone in 1..=3 {
        let set_cut = |is_cut: bool| {
            links.iter().filter(|(pair, _)| pair.contains(&zone)).for_each(|(_, link)| link.set_cut(is_cut));
            site.cluster.set_link_up(zone, !is_cut)
        };
        let is_controller = admin.cluster_status().await?.controller == Some(zone.into());
        set_cut(true)?;
        let times = produce(&producer, &mut next, Duration::from_secs(6)).await?;
        set_cut(false)?;
        let restored = Instant::now();
        let in_sync = async || {
            let partitions = admin.describe_topic("orders").await?.partitions;
            Ok(partitions.iter().all(|partition| partition.isr.len() == 3).then_some(()))
        };
        eventually("all replicas in sync", in_sync).await?;
        println!(
            "zone {zone} (controller: {is_controller}): the slowest acknowledgement took {:.2?}; in sync {:.1?} after its return",
            times[times.len() - 1],
            restored.elapsed()
        );
        admin
            .elect_preferred_leaders(&Vec::from_iter(
                (0..6).map(|partition| ("orders".to_owned(), partition)),
            ))
            .await?;
        produce(&producer, &mut next, Duration::from_secs(2)).await?;
    }
    let mut stored = numbers(&read_all(&client, "orders").await?);
    stored.sort_unstable();
    ensure!(stored.into_iter().eq(0..next), "a record was lost or repeated");
    Ok(())
}

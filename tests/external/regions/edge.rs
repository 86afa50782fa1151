//! A small broker keeps accepting records while its uplink is cut, and its mirror catches up within a bandwidth limit.

use super::{Site, link::Link};
use anyhow::{Context as _, Result, ensure};
use cairn_client::NewTopic;
use cairn_tests::{
    cluster::Host,
    mirror::{MirrorProcess, write},
    process_status::anonymous_bytes,
    sandbox,
    waiting::eventually,
};
use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::{Duration, Instant},
};
use tokio::time::sleep;

const ROUND_TRIP: Duration = Duration::from_millis(100);
const BYTES_PER_SECOND: f64 = 1_000_000.0;
const VALUE_BYTES: usize = 1000;
const MEMORY_BYTES_MAX: u64 = 100 << 20;
/// The flags that the manual recommends.
const BROKER_FLAGS: [(&str, &str); 4] = [
    ("--cache-bypass", "off"),
    ("--request-memory-bytes-max", "8MiB"),
    ("--journal-queue-bytes-max", "8MiB"),
    ("--compaction-memory-bytes", "4MiB"),
];

/// Keeps the highest sum of the processes' anonymous memory in `peak`.
async fn watch_memory(processes: [u32; 2], peak: &AtomicU64) -> ! {
    loop {
        peak.fetch_max(processes.iter().filter_map(|id| anonymous_bytes(*id).ok()).sum(), Relaxed);
        sleep(Duration::from_millis(20)).await;
    }
}

async fn wait_for_more_than(mirror: &MirrorProcess, records: f64) -> Result<f64> {
    let copied =
        async || Ok(mirror.metric("cairn_mirror_records_total").await?.filter(|count| *count > records));
    eventually("more copied records", copied).await.with_context(|| mirror.output())
}

/// Cuts the link in the middle of a transaction for each of `outages`. The edge gets `backlog` records during the last.
async fn run(outages: &[Duration], backlog: u32) -> Result<()> {
    let hub = Site::start(1, true, &[("--offsets-topic-partitions", "1")])?;
    let edge = Site::start(1, false, &BROKER_FLAGS)?;
    let link = Link::between(&hub.cluster, Host::Clients, Host::Broker(1), ROUND_TRIP)?;
    let client = edge.cluster.client().await?;
    client.admin().create_topic(NewTopic::named("readings").partitions(4)).await?;
    let arguments =
        "readings --name site7 --prefix site7. --rate-limit 1MB --buffer-bytes 4MiB --refresh-interval 200ms";
    let mirror = MirrorProcess::start(
        crate::programs::cairn(),
        &edge.cluster.addresses(),
        &hub.cluster.addresses(),
        arguments,
    )?;
    mirror.wait_for("copying", 1).await?;
    let mut written = 0_u32;
    let peak = AtomicU64::new(0);
    let scenario = async {
        let mut add = async |count: u32| {
            written += count;
            write(&client, "readings", u64::from(written - count)..written.into(), VALUE_BYTES)
                .await
                .map(|()| written)
        };
        let mut copied = 0.0;
        let mut total = 0_u32;
        let mut restored = Instant::now();
        for (index, outage) in outages.iter().enumerate() {
            add(400).await?;
            sleep(ROUND_TRIP * u32::try_from(index % 5)?).await;
            link.set_cut(true);
            let (added, ()) =
                tokio::join!(add(if index + 1 == outages.len() { backlog } else { 100 }), sleep(*outage));
            copied = mirror.metric("cairn_mirror_records_total").await?.context("a count")?;
            ensure!(
                mirror.metric("cairn_mirror_lag_offsets").await? >= Some(100.0),
                "the lag must show the outage"
            );
            link.set_cut(false);
            total = added?;
            restored = Instant::now();
            copied = wait_for_more_than(&mirror, copied).await?;
            println!("after an outage of {outage:?}, the first commit took {:.1?}", restored.elapsed());
        }
        let started = Instant::now();
        let sent_before = link.sent_bytes();
        while copied < f64::from(total) {
            copied = wait_for_more_than(&mirror, copied).await?;
        }
        let seconds = started.elapsed().as_secs_f64();
        let sent = f64::from(u32::try_from(link.sent_bytes() - sent_before)?);
        println!(
            "caught up with {backlog} records in {:.1?}, at {:.0} B/s on the link",
            restored.elapsed(),
            sent / seconds
        );
        // The limit does not count TCP/IP headers, and allows a burst of half a second.
        ensure!(sent < BYTES_PER_SECOND * 1.06 * (seconds + 0.6), "sent {sent} bytes in {seconds} s");
        anyhow::Ok(total)
    };
    let total = tokio::select! {
        total = Box::pin(scenario) => total?,
        never = watch_memory([edge.cluster.broker(1)?.id(), mirror.id()], &peak) => match never {},
    };
    println!("broker and mirror used at most {} MiB of anonymous memory", peak.load(Relaxed) >> 20);
    ensure!(peak.load(Relaxed) < MEMORY_BYTES_MAX);
    let hub_client = hub.cluster.client().await?;
    let copied = mirror.wait_for_copy(&client, "readings", &hub_client, "site7.readings").await?;
    assert_eq!(copied, usize::try_from(total)?);
    ensure!(mirror.events("loss").is_empty() && mirror.events("started").len() == 1, "{}", mirror.output());
    mirror.kill()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copy_is_exact_and_within_its_rate_over_a_link_that_is_cut() -> Result<()> {
    if sandbox::enter()? { run(&[500, 3000].map(Duration::from_millis), 2000).await } else { Ok(()) }
}

/// The last outage is longer than the transaction timeout and the delivery timeout.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes minutes: .ci/extended regions"]
async fn mirror_catches_up_after_ten_cuts_and_a_long_outage() -> Result<()> {
    let outages = [1, 4, 1, 4, 4, 1, 4, 1, 10, 1, 120].map(Duration::from_secs);
    if sandbox::enter()? { run(&outages, 60_000).await } else { Ok(()) }
}

//! Measures how fast a returning broker catches up, compared with the disk's write rate, and the effect on produce
//! latency.

use super::{new_fixture, probe::Probe, start_three_brokers, wait_for_status};
use anyhow::{Context as _, Result, ensure};
use cairn_benches::{
    figures::{median, percentile_us},
    raw_disk::{PrewrittenFile, random_buffer},
};
use cairn_client::{Client, NewTopic};
use std::{
    path::Path,
    process::Command,
    thread,
    time::{Duration, Instant},
};
use tokio::task::block_in_place;

const BULK: &str = "bulk";
const LIGHT: &str = "light";
/// The number of 1 KiB records produced while the broker is down.
const MISSED_RECORDS: u64 = 1_000_000;
const RAW_GROUP_BYTES: usize = 1 << 20;
const RAW_FILE_BYTES: u64 = 256 << 20;
/// The target catch-up rate as a fraction of the disk's rate.
const TARGET_RATIO: f64 = 0.7;
const RAW_SYNCS: usize = 500;
const RAW_SYNC_PAUSE: Duration = Duration::from_millis(5);
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(300);

pub(super) async fn measure(runs: usize) -> Result<String> {
    let fixture = new_fixture()?;
    let mut cluster = start_three_brokers(&fixture)?;
    let client = cluster.client().await?;
    for (topic, partitions) in [(BULK, 12), (LIGHT, 1)] {
        let topic = NewTopic::named(topic).partitions(partitions).replication_factor(3);
        client.admin().create_topic(topic).await?;
    }
    let (mut rates, mut raw_rates, mut normal, mut during) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for _ in 0..runs {
        wait_for_full_isr(&client).await?;
        let raw = block_in_place(|| {
            PrewrittenFile::new(fixture.path(), RAW_FILE_BYTES)?
                .synced_groups(RAW_GROUP_BYTES, 2 * RAW_FILE_BYTES)
        })?;
        raw_rates.push(raw / 1e6);
        let victim = 3;
        block_in_place(|| cluster.kill(victim))?;
        let address = cluster.addresses().first().cloned().context("an address")?;
        block_in_place(|| produce(&address))?;
        let probe = Probe::start(&client, LIGHT).await?;
        tokio::time::sleep(Duration::from_secs(5)).await;
        let returned = Instant::now();
        block_in_place(|| cluster.start_one(victim))?;
        wait_for_full_isr(&client).await?;
        let took = returned.elapsed();
        rates.push((MISSED_RECORDS * 1024) as f64 / 1e6 / took.as_secs_f64());
        for sample in probe.finish_after(Instant::now()).await? {
            ensure!(sample.error.is_none(), "an application was told: {:?}", sample.error);
            let latencies = if sample.sent < returned { &mut normal } else { &mut during };
            latencies.push(sample.completed - sample.sent);
        }
    }
    block_in_place(|| cluster.kill_all())?;
    let (rate, raw) = (median(&rates), median(&raw_rates));
    let raw_p99 = |fraction| block_in_place(|| raw_sync_p99_ms(fixture.path(), fraction * raw * 1e6));
    let (raw_idle, raw_loaded) = (raw_p99(0.0)?, raw_p99(TARGET_RATIO)?);
    Ok(format!(
        "{rate:.0} MB/s from the start of its process to its last partition in sync = {:.2} x the disk ({raw:.0} MB/s synced); \
         latency of a record p99 {:.1} ms before, {:.1} ms meanwhile; without any broker, a synced block p99 \
         {raw_idle:.1} ms alone, {raw_loaded:.1} ms beside writes at {TARGET_RATIO} x the disk",
        rate / raw,
        percentile_us(&mut normal, 0.99) / 1e3,
        percentile_us(&mut during, 0.99) / 1e3
    ))
}

/// Measures the p99 latency of small raw syncs while another file is written at this rate.
fn raw_sync_p99_ms(directory: &Path, bytes_per_second: f64) -> Result<f64> {
    let probe_dir = tempfile::tempdir_in(directory)?;
    let mut light = PrewrittenFile::new(probe_dir.path(), 4 << 20)?;
    let (mut bulk, group) =
        (PrewrittenFile::new(directory, RAW_FILE_BYTES)?, random_buffer(RAW_GROUP_BYTES)?);
    let probe = thread::spawn(move || {
        let once = |_| {
            thread::sleep(RAW_SYNC_PAUSE);
            light.synced_block_times(1)
        };
        (0..RAW_SYNCS).map(once).collect::<Result<Vec<_>>>()
    });
    let (started, mut written_bytes) = (Instant::now(), 0.0);
    while !probe.is_finished() {
        if written_bytes < bytes_per_second * started.elapsed().as_secs_f64() {
            bulk.synced_write(group.as_slice())?;
            written_bytes += RAW_GROUP_BYTES as f64;
        } else {
            thread::sleep(Duration::from_millis(1));
        }
    }
    let mut times = probe.join().ok().context("the probe has panicked")??.concat();
    Ok(percentile_us(&mut times, 0.99) / 1e3)
}

fn produce(address: &str) -> Result<()> {
    let records = MISSED_RECORDS.to_string();
    let output = Command::new(env!("CARGO_BIN_EXE_bench-cairn"))
        .args(["--broker", address, "bench", "produce", BULK, "--records", &records])
        .output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

/// Waits until every replica is in sync.
async fn wait_for_full_isr(client: &Client) -> Result<()> {
    wait_for_status(client, "all replicas in sync", CATCH_UP_TIMEOUT, |status| {
        (status.degraded_partitions == 0 && status.partitions == 13).then_some(())
    })
    .await
}

//! `cairn bench consume`: measures read throughput from the beginning of a topic. Each connection reads its own
//! partitions.

use super::{
    args::{ConnectionArgs, LoadArgs},
    report::{Latencies, Report},
};
use crate::support::{failure::Failure, progress::Progress, session::Session};
use cairn_checker::stopwatch::Stopwatch;
use cairn_client::{ConsumeError, Consumer, RecordRun, StartAt};
use cairn_values::text::operand_with;
use clap::Args;
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};
use tokio::task::JoinSet;

/// Arguments of `bench consume`.
#[derive(Debug, Args)]
pub(crate) struct ConsumeBenchArgs {
    #[command(flatten)]
    load: LoadArgs,
    #[command(flatten)]
    connections: ConnectionArgs,
}

/// Runs the benchmark.
pub(super) async fn run(args: &ConsumeBenchArgs, session: &Session) -> Result<Report, Failure> {
    let topic = &args.load.topic;
    let records = args.load.records;
    let partitions = session.describe(topic, None).await?.summary.partitions;
    let connections = u32::try_from(args.connections.connections).unwrap_or(u32::MAX);
    if connections > partitions {
        let message =
            format!("--connections {connections} exceeds the partition count of '{topic}' ({partitions})");
        return Err(Failure::usage(message).advise(format!("use at most --connections {partitions}")));
    }
    let mut clients = Vec::new();
    let mut consumers = Vec::new();
    for index in 0..connections {
        let client = if index == 0 { session.client.clone() } else { session.another_client().await? };
        let assigned = (index..partitions).step_by(usize::try_from(connections).unwrap_or(usize::MAX));
        consumers.push(client.consumer().assign(topic, assigned).from(StartAt::Beginning).build().await?);
        // Dropping a client would close its connection.
        clients.push(client);
    }
    require_records(topic, records, &consumers)?;
    let progress = Arc::new(Progress::records(records));
    let target = Arc::new(Target { records, read: AtomicU64::new(0) });
    let stopwatch = Stopwatch::start();
    let mut tasks = JoinSet::new();
    for consumer in consumers {
        tasks.spawn(read_all(consumer, Arc::clone(&target), Arc::clone(&progress), stopwatch));
    }
    let mut total = ReadStats::new();
    while let Some(joined) = tasks.join_next().await {
        total.add(&joined.map_err(|error| Failure::failed(error.to_string()))??);
    }
    Ok(Report::new(total.records, total.bytes, stopwatch.elapsed(), &total.latencies))
}

/// Fails if the topic has too few records, because the benchmark would otherwise wait for more.
fn require_records(topic: &str, target: u64, consumers: &[Consumer]) -> Result<(), Failure> {
    let available: i64 = consumers.iter().flat_map(unread).map(|(_, first, end)| end - first).sum();
    let missing = target.saturating_sub(available.unsigned_abs());
    if missing == 0 {
        return Ok(());
    }
    Err(Failure::failed(format!("'{topic}' has {available} records, fewer than the {target} requested"))
        .advise(format!(
            "add more with: cairn bench produce {}",
            operand_with(topic, &format!("--records {missing}"))
        ))
        .detail("available", available))
}

/// Returns the partition, position and end offset for each of a consumer's partitions.
fn unread(consumer: &Consumer) -> Vec<(u32, i64, i64)> {
    let known = |(topic, partition): (Arc<str>, u32)| {
        let position = consumer.position(&topic, partition)?;
        Some((partition, position, consumer.end_offset(&topic, partition)?.max(position)))
    };
    consumer.assignment().into_iter().filter_map(known).collect()
}

/// The target record count and the progress of all connections.
struct Target {
    records: u64,
    read: AtomicU64,
}

/// What one connection read.
struct ReadStats {
    records: u64,
    bytes: u64,
    latencies: Latencies,
}

impl ReadStats {
    fn new() -> Self {
        Self { records: 0, bytes: 0, latencies: Latencies::new() }
    }

    fn add(&mut self, other: &ReadStats) {
        self.records += other.records;
        self.bytes += other.bytes;
        self.latencies.add(&other.latencies);
    }

    /// Decodes every record of a run, as an application would. Returns the number of records.
    fn count(&mut self, run: RecordRun) -> Result<u64, ConsumeError> {
        let before = self.records;
        for record in run {
            let value_bytes = record?.value.map_or(0, |value| value.len());
            self.records += 1;
            self.bytes += u64::try_from(value_bytes).unwrap_or(u64::MAX);
        }
        Ok(self.records - before)
    }
}

async fn read_all(
    mut consumer: Consumer,
    target: Arc<Target>,
    progress: Arc<Progress>,
    stopwatch: Stopwatch,
) -> Result<ReadStats, Failure> {
    let mut stats = ReadStats::new();
    let mut ends: BTreeMap<u32, i64> = unread(&consumer)
        .into_iter()
        .filter(|(_, first, end)| first < end)
        .map(|(p, _, end)| (p, end))
        .collect();
    while !ends.is_empty() && target.read.load(Ordering::Relaxed) < target.records {
        let started = stopwatch.elapsed();
        let run = consumer.next_batch().await.ok_or(ConsumeError::Closed)??;
        stats.latencies.record(stopwatch.elapsed().saturating_sub(started));
        let partition = run.partition_number();
        let next_offset = run.next_offset();
        let count = stats.count(run)?;
        target.read.fetch_add(count, Ordering::Relaxed);
        progress.advance(count);
        if ends.get(&partition).is_some_and(|end| next_offset >= *end) {
            ends.remove(&partition);
        }
        // Yield so that back-to-back runs do not starve the Ctrl-C handler and the connection's tasks.
        tokio::task::yield_now().await;
    }
    Ok(stats)
}

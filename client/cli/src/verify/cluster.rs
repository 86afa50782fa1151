//! `cairn verify cluster`: runs an application-like workload against a cluster, records every response, and checks the
//! history for anomalies. It is meant to run while you stop brokers, cut the network or fill disks.

pub(crate) mod outcome;
mod transactions;

use crate::{
    failure::Failure,
    history::{Recorder, check},
    progress::Progress,
    session::Session,
    stopwatch::Stopwatch,
    table,
    values::DurationArg,
    workload::{self, Workload, WorkloadError, WorkloadOptions},
};
use cairn_client::Client;
use clap::{Args, value_parser};
use outcome::RunOutcome;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The timeout for deleting the test group, and again for deleting the test topic.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(10);

/// Arguments of `verify cluster`.
#[derive(Debug, Args)]
pub(crate) struct VerifyClusterArgs {
    /// How long to produce records
    #[arg(long, value_name = "90s|5m|2h", default_value = "60s")]
    duration: DurationArg,
    /// Name prefix of the test topic and group; a random suffix is added, and both are deleted afterwards
    #[arg(long, value_name = "TEXT", default_value = "cairn-verify")]
    topic_prefix: String,
    /// Number of partitions of the test topic
    #[arg(long, value_name = "N", default_value_t = 6, value_parser = value_parser!(u32).range(1..=1000))]
    partitions: u32,
    /// Number of replicas of each partition [default: the cluster's setting]
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..=100))]
    replication_factor: Option<u32>,
    /// Number of producers; each is idempotent and has many batches in flight
    #[arg(long, value_name = "N", default_value_t = 4, value_parser = value_parser!(u32).range(1..=1000))]
    producers: u32,
    /// Records per second per producer. This command keeps about 200 bytes per record in memory until it exits
    #[arg(long, value_name = "PER_SECOND", default_value_t = 1000, value_parser = value_parser!(u32).range(1..=1_000_000))]
    rate: u32,
    /// Number of consumer group members
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = value_parser!(u32).range(0..=100))]
    members: u32,
    /// Test transactions instead: the group's members copy the records to a second topic in transactions and abort some on
    /// purpose; the check looks for aborted reads, torn transactions, losses and duplicates
    #[arg(long)]
    transactions: bool,
    /// Keep the test topic and group for inspection
    #[arg(long)]
    keep: bool,
}

impl From<WorkloadError> for Failure {
    fn from(error: WorkloadError) -> Self {
        match error {
            WorkloadError::Produce(error) => error.into(),
            WorkloadError::Consume(error) => error.into(),
            WorkloadError::Task(error) => Self::failed(error.to_string()),
        }
    }
}

/// Runs the workload and prints the results. Fails if the check finds a problem.
pub(crate) async fn run(args: &VerifyClusterArgs, session: &Session) -> Result<(), Failure> {
    let options = WorkloadOptions {
        partitions: args.partitions,
        producers: args.producers,
        members: args.members,
        records_per_second: args.rate,
        ..WorkloadOptions::to(format!("{}-{:08x}", args.topic_prefix, rand::random::<u32>()))
    };
    if args.transactions {
        return Box::pin(transactions::run(args, &options.topic, session)).await;
    }
    let name = options.topic.to_string();
    let mut topic = workload::topic(&options);
    if let Some(factor) = args.replication_factor {
        topic = topic.replication_factor(factor);
    }
    let replicas = session.client.admin().create_topic(topic).await?.replication_factor;
    let found = session.unless_interrupted(Box::pin(verify(args, options, replicas, session))).await;
    if !args.keep {
        clean_up(&name, args.members > 0, &session.client).await;
    }
    let outcome = found?;
    session.output.print(&outcome.json(), || outcome.text())?;
    outcome.failure().map_or(Ok(()), Err)
}

async fn verify(
    args: &VerifyClusterArgs,
    options: WorkloadOptions,
    replicas: u32,
    session: &Session,
) -> Result<RunOutcome, Failure> {
    let recorder = Recorder::default();
    let (clock, duration) = (Stopwatch::start(), args.duration.0);
    let workload = Workload::start(&session.client, options.clone(), &recorder).await?;
    {
        let progress = Progress::duration(duration);
        while clock.elapsed() < duration {
            tokio::time::sleep(POLL_INTERVAL).await;
            let report = workload.report();
            let errors = report.failed + report.unknown;
            let silence = report.silence.as_secs();
            let waits =
                if silence > 0 { format!(", no acknowledgement for {silence} s") } else { String::new() };
            progress.elapsed(
                clock.elapsed(),
                format!(
                    "{} acknowledged, {errors} failed or unknown{waits}",
                    table::counted(report.acknowledged, "record")
                ),
            );
        }
        progress.message("reading everything back");
    }
    let report = workload.finish().await?;
    let history = recorder.take();
    let checked = tokio::task::spawn_blocking(move || {
        let read = history.readings.iter().map(|reading| reading.seen.len() as u64).sum();
        (check(&history), read)
    });
    let (anomalies, read) = checked.await.map_err(|error| Failure::failed(error.to_string()))?;
    Ok(RunOutcome { options, replicas, duration, report, read, anomalies })
}

/// Deletes the test group and topic. Gives up after a timeout if the cluster is unavailable.
pub(crate) async fn clean_up(name: &str, has_group: bool, client: &Client) {
    let admin = client.admin();
    let _ = tokio::time::timeout(CLEANUP_TIMEOUT, async {
        if has_group {
            // The coordinator may list the group's members for a moment longer.
            while let Err(error) = admin.delete_group(name).await {
                if matches!(error, cairn_client::GroupError::Unknown { .. }) {
                    break;
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
    })
    .await;
    let _ = tokio::time::timeout(CLEANUP_TIMEOUT, admin.delete_topic(name)).await;
}

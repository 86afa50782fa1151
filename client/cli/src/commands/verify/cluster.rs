//! `cairn verify cluster`: runs an application-like workload against a cluster, records every response, and checks the
//! history for anomalies. It is meant to run while you stop brokers, cut the network or fill disks.

pub(crate) mod cleanup;
pub(crate) mod outcome;
mod queues;
mod transactions;

use super::args::VerifyClusterArgs;
use crate::support::{failure::Failure, progress::Progress, session::Session, table};
use cairn_checker::{
    history::{Recorder, check},
    stopwatch::Stopwatch,
    workload::{self, Workload, WorkloadError, WorkloadOptions},
};
use cleanup::{POLL_INTERVAL, clean_up};
use outcome::RunOutcome;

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
    if args.queues {
        return Box::pin(queues::run(args, &options.topic, session)).await;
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
    let clock = Stopwatch::start();
    let duration = args.duration.0;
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

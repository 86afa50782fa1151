//! `cairn chaos run`: injects one fault at a time while the workload of `cairn verify cluster` produces and consumes, and
//! reports what each fault cost.
//!
//! Invariants: a fault is injected only into a healthy cluster. However the run ends, the command stops the brokers that it
//! started, or heals the fault that it injected into the user's cluster.

mod args;
mod cold_reads;
mod commands;
mod experiment;
mod fault;
mod injector;
mod local;
mod losses;
mod measurement;
mod report;
mod safety;
mod schedule;

pub(crate) use args::ChaosArgs;

use crate::{
    commands::{
        cluster::up::StopSignals,
        verify::cluster::{cleanup::clean_up, outcome::RunOutcome},
    },
    support::{failure::Failure, global_args::GlobalArgs, output::Output, session},
};
use args::{ChaosCommand, RunArgs};
use cairn_checker::{
    history::{Recorder, check},
    stopwatch::Stopwatch,
    workload::{self, Workload, WorkloadOptions},
};
use cairn_client::Client;
use cold_reads::ColdReader;
use experiment::Experiment;
use injector::Injector;
use measurement::Measurement;
use report::Report;
use schedule::Schedule;

/// Runs the experiments and prints the report. Fails unless every experiment completed and the checker found nothing.
pub(crate) async fn run(args: &ChaosArgs, global: &GlobalArgs) -> Result<(), Failure> {
    let ChaosCommand::Run(args) = &args.command;
    let output = Output::new(global.output);
    let mut stop = StopSignals::listen()?;
    let mut injector = Injector::start(args, output)?;
    let mut run = Run {
        args,
        global: GlobalArgs { broker: injector.addresses(global), ..global.clone() },
        seed: args.seed.unwrap_or_else(|| rand::random::<u32>().into()),
        options: WorkloadOptions {
            partitions: 6,
            records_per_second: args.rate,
            ..WorkloadOptions::to(format!("cairn-chaos-{:08x}", rand::random::<u32>()))
        },
        client: None,
    };
    let (outcome, has_failed) = tokio::select! {
        report = Box::pin(run.execute(&mut injector)) => {
            let outcome = report.and_then(|report| report.print(output));
            let has_failed = outcome.is_err();
            (outcome, has_failed)
        }
        () = stop.next() => (Err(Failure::interrupted()), false),
    };
    tokio::select! {
        cleaned = run.clean_up(&mut injector, has_failed) => cleaned?,
        () = stop.next() => {
            return Err(Failure::interrupted().advise("the cleanup did not finish, so a fault may still be in effect"));
        }
    }
    outcome.map_err(|failure| injector.explain(failure).detail("seed", run.seed))
}

struct Run<'a> {
    args: &'a RunArgs,
    /// The global options, with the addresses of the cluster under test.
    global: GlobalArgs,
    seed: u64,
    options: WorkloadOptions,
    /// Set once the workload's topic may exist.
    client: Option<Client>,
}

impl Run<'_> {
    async fn execute(&mut self, injector: &mut Injector) -> Result<Report, Failure> {
        injector.wait_until_started().await?;
        let wait = if self.args.local { self.args.recovery_timeout.0 } else { std::time::Duration::ZERO };
        let status = safety::wait_until_safe(&self.global, self.args.allow_downtime, wait).await?;
        let brokers: Vec<u32> = status.brokers.iter().map(|broker| broker.broker_id).collect();
        let schedule = Schedule::new(self.args, &brokers, self.seed)?;

        let client = &self.client.insert(session::connect(&self.global).await?).clone();
        if self.args.needs_store() {
            Box::pin(cold_reads::wait_for_store(client, wait)).await?;
        }
        let topic = injector.configure_topic(workload::topic(&self.options));
        let replicas = client.admin().create_topic(topic).await?.replication_factor;
        let recorder = Recorder::default();
        let clock = Stopwatch::start();
        let workload = Workload::start(client, self.options.clone(), &recorder).await?;
        let cold_reader = &ColdReader { client, topic: &self.options.topic, recorder: &recorder };
        let group = &*self.options.topic;
        let experiment =
            Experiment { args: self.args, global: &self.global, workload: &workload, group, cold_reader };
        let mut measurements = Vec::new();
        let stopped = match experiment.warm_up(&recorder).await {
            Ok(()) => self.run_schedule(&experiment, schedule, injector, &mut measurements).await.err(),
            Err(failure) => Some(failure),
        };
        let duration = clock.elapsed();

        Output::new(self.global.output).print_note("reading everything back");
        let mut report = Report { seed: self.seed, measurements, stopped, checked: None };
        match workload.finish().await {
            Ok(finished) => {
                let history = recorder.take();
                let starts: Vec<u64> = report.measurements.iter().map(|fault| fault.first_record).collect();
                let checked = tokio::task::spawn_blocking(move || {
                    let read = history.readings.iter().map(|reading| reading.seen.len() as u64).sum();
                    (check(&history), read, losses::by_fault(&history, &starts))
                });
                let (anomalies, read, losses) =
                    checked.await.map_err(|error| Failure::failed(error.to_string()))?;
                let options = self.options.clone();
                let outcome = RunOutcome { options, replicas, duration, report: finished, read, anomalies };
                report.checked = Some((outcome, losses));
            }
            Err(error) => drop(report.stopped.get_or_insert(error.into())),
        }
        Ok(report)
    }

    /// Runs experiments until the schedule ends or one of them fails.
    async fn run_schedule(
        &self,
        experiment: &Experiment<'_>,
        schedule: Schedule,
        injector: &mut Injector,
        measurements: &mut Vec<Measurement>,
    ) -> Result<(), Failure> {
        let output = Output::new(self.global.output);
        let clock = Stopwatch::start();
        output.print_note(&format!("seed {}", self.seed));
        for step in schedule {
            Box::pin(experiment.run(injector, step, measurements)).await?;
            if self.args.random && clock.elapsed() >= self.args.duration.0 {
                break;
            }
        }
        Ok(())
    }

    async fn clean_up(&self, injector: &mut Injector, has_failed: bool) -> Result<(), Failure> {
        let stopped = injector.stop(self.args.keep || has_failed).await;
        if let Some(client) = self.client.as_ref().filter(|_| !self.args.local && !self.args.keep) {
            clean_up(&self.options.topic, true, client).await;
        }
        stopped
    }
}

//! Runs one experiment: injects a fault, holds it, heals it and waits for recovery, while the doctor watches the cluster.

use super::{
    args::RunArgs,
    cold_reads::{ColdReader, Ranges},
    injector::Injector,
    measurement::Measurement,
    report, safety,
    schedule::Step,
};
use crate::{
    commands::{
        cluster::health,
        doctor::{self, Finding, FindingId, Severity},
    },
    support::{failure::Failure, global_args::GlobalArgs, output::Output, table::printable},
};
use cairn_checker::{history::Recorder, stopwatch::Stopwatch, workload::Workload};
use cairn_client::ClusterStatus;
use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};
use tokio::time::{sleep, timeout};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const DOCTOR_INTERVAL: Duration = Duration::from_millis(250);
/// The producers count as paused when they have had no acknowledgement for this long.
const PAUSED_AFTER: Duration = Duration::from_secs(1);

/// What all experiments of a run share.
pub(super) struct Experiment<'a> {
    pub(super) args: &'a RunArgs,
    pub(super) global: &'a GlobalArgs,
    pub(super) workload: &'a Workload,
    /// The name of the workload's consumer group.
    pub(super) group: &'a str,
    pub(super) cold_reader: &'a ColdReader<'a>,
}

impl Experiment<'_> {
    /// Waits until the workload's group has committed an offset, which shows that all parts of the workload run.
    pub(super) async fn warm_up(&self, recorder: &Recorder) -> Result<(), Failure> {
        let clock = Stopwatch::start();
        while recorder.known_commit(0) == 0 {
            if clock.elapsed() > self.args.recovery_timeout.0 {
                return Err(Failure::failed(
                    "the workload makes no progress, although no fault was injected",
                )
                .advise("find the cause with: cairn doctor"));
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Runs one step. Adds a measurement if the fault was attempted, also when the experiment then fails.
    pub(super) async fn run(
        &self,
        injector: &mut Injector,
        step: Step,
        measurements: &mut Vec<Measurement>,
    ) -> Result<(), Failure> {
        let output = Output::new(self.global.output);
        injector.prepare(&step).await?;
        let cold = match step.fault.of_store() {
            Some(_) => Some(
                self.limited("no records moved to the store", Box::pin(self.cold_reader.prepare())).await?,
            ),
            None => None,
        };
        let known = warnings(self.global, self.group).await;
        let wait = self.args.recovery_timeout.0;
        let status = safety::wait_until_safe(self.global, self.args.allow_downtime, wait).await?;
        output.print_note(&format!("{}: {}", step.fault.name(), report::target(&step, status.controller)));

        // The doctor must be able to reach the other brokers while the one that the user named is down.
        let mut global = self.global.clone();
        let addresses = status.brokers.iter().map(|broker| broker.grpc_address.clone());
        let others = addresses.filter(|address| !address.is_empty() && !self.global.broker.contains(address));
        global.broker.extend(others);
        let experiment = Experiment { global: &global, ..*self };

        self.workload.take_max_ack_latency();
        let before = self.workload.report();
        let is_over = AtomicBool::new(false);
        let disturb = Box::pin(async {
            let recovery = experiment.disturb(injector, &step, &status, cold).await;
            is_over.store(true, Ordering::Relaxed);
            recovery
        });
        let watch = watch_doctor(&global, self.group, &known, Stopwatch::start(), &is_over);
        let (recovery, findings) = tokio::join!(disturb, watch);
        if recovery.is_ok() {
            sleep(self.args.interval.0).await;
        }
        let measurement = Measurement {
            step,
            controller: status.controller,
            first_record: before.acknowledged + before.failed + before.unknown,
            findings,
            recovery: recovery.as_ref().ok().copied(),
            longest_pause: self.workload.take_max_ack_latency().max(self.workload.report().silence),
        };
        output.print_note(&report::progress(&measurement));
        measurements.push(measurement);
        recovery.map(drop)
    }

    /// Returns the time to recover. Heals the fault before it returns, also after an error.
    async fn disturb(
        &self,
        injector: &mut Injector,
        step: &Step,
        status: &ClusterStatus,
        cold: Option<Ranges>,
    ) -> Result<Duration, Failure> {
        let clock = Stopwatch::start();
        let injected = injector.inject(step, status).await;
        if let Some(ranges) = cold {
            injected?;
            return Box::pin(self.hold_store_fault(injector, step, &ranges)).await;
        }
        if !injector.needs_healing(step) {
            injected?;
            return self.wait_for_recovery(injector, clock, step.hold).await;
        }
        let held = match injected {
            Ok(()) => self.hold(step.hold).await,
            failed => failed,
        };
        let clock = Stopwatch::start();
        injector.heal().await.and(held)?;
        self.wait_for_recovery(injector, clock, Duration::ZERO).await
    }

    /// Reads `ranges` from the faulty store. Recovery includes the rest of that read, and the delayed uploads.
    async fn hold_store_fault(
        &self,
        injector: &mut Injector,
        step: &Step,
        ranges: &Ranges,
    ) -> Result<Duration, Failure> {
        let mut read = Box::pin(self.cold_reader.read(ranges));
        let held = sleep(step.hold);
        let (early, ()) = tokio::join!(timeout(step.hold, &mut read), held);
        let clock = Stopwatch::start();
        injector.heal().await?;
        match early {
            Ok(result) => result?,
            Err(_elapsed) => self.limited("reads from the store did not resume", read).await?,
        }
        self.limited("uploads did not resume", Box::pin(self.cold_reader.wait_for_uploads())).await?;
        self.wait_for_recovery(injector, clock, Duration::ZERO).await
    }

    /// Fails with `problem` if `work` takes longer than the recovery timeout.
    async fn limited<T>(
        &self,
        problem: &str,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let limit = self.args.recovery_timeout.0;
        timeout(limit, work)
            .await
            .map_err(|_elapsed| Failure::failed(format!("{problem} within {limit:?}")))?
    }

    async fn hold(&self, hold: Duration) -> Result<(), Failure> {
        let clock = Stopwatch::start();
        while clock.elapsed() < hold {
            sleep(POLL_INTERVAL).await;
            self.check_pause()?;
        }
        Ok(())
    }

    /// Fails if a fault has interrupted the user's cluster for too long.
    fn check_pause(&self) -> Result<(), Failure> {
        let limit = self.args.max_pause.0;
        if self.args.local || self.workload.report().silence <= limit {
            return Ok(());
        }
        Err(Failure::failed(format!(
            "the cluster acknowledged no record for more than {limit:?} (--max-pause)"
        ))
        .advise("find the cause with: cairn doctor"))
    }

    /// Returns the time on `clock` since which the cluster has been healthy. Watches for at least `watch`, because a fault
    /// that ends by itself may not show at once.
    async fn wait_for_recovery(
        &self,
        injector: &mut Injector,
        clock: Stopwatch,
        watch: Duration,
    ) -> Result<Duration, Failure> {
        let mut healthy_since = None;
        let limit = self.args.recovery_timeout.0;
        loop {
            self.check_pause()?;
            match self.problem(injector).await? {
                None => {
                    let since = *healthy_since.get_or_insert(clock.elapsed());
                    if clock.elapsed() >= watch {
                        return Ok(since);
                    }
                }
                Some(problem) if clock.elapsed() > watch.saturating_add(limit) => {
                    let message =
                        format!("the cluster did not recover within {limit:?}: {}", printable(&problem));
                    return Err(Failure::failed(message));
                }
                Some(_) => healthy_since = None,
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn problem(&self, injector: &mut Injector) -> Result<Option<String>, Failure> {
        let damage = injector.remaining_damage()?;
        let reported = match health::check(self.global).await {
            Ok(status) => health::first_problem(&status),
            Err(failure) => Some(failure.message),
        };
        let is_paused = self.workload.report().silence > PAUSED_AFTER;
        Ok(reported.or(damage).or_else(|| is_paused.then(|| "the producers get no acknowledgements".into())))
    }
}

/// The doctor's current findings of at least warning severity, most important first.
async fn warnings(global: &GlobalArgs, group: &str) -> Vec<Finding> {
    let mut findings = doctor::diagnose(&Box::pin(doctor::collect(global, doctor::Coverage::AllPairs)).await);
    findings
        .retain(|finding| finding.severity >= Severity::Warning && !is_caused_by_workload(finding, group));
    findings
}

/// The workload's members leave and rejoin `group` on purpose. The doctor's finding about that disappears when the coordinator
/// moves, and would count as the detection of whichever fault is in effect when it returns.
fn is_caused_by_workload(finding: &Finding, group: &str) -> bool {
    finding.id == FindingId::RebalanceStorm && finding.group.as_deref() == Some(group)
}

/// Returns each finding that is not among the `known` ones, and when it first appeared. The last examination always finishes,
/// because its timeouts can outlast a short fault.
async fn watch_doctor(
    global: &GlobalArgs,
    group: &str,
    known: &[Finding],
    clock: Stopwatch,
    is_over: &AtomicBool,
) -> Vec<(Duration, Finding)> {
    let mut found: Vec<(Duration, Finding)> = Vec::new();
    loop {
        sleep(DOCTOR_INTERVAL).await;
        if is_over.load(Ordering::Relaxed) {
            return found;
        }
        for finding in warnings(global, group).await {
            let is_same = |other: &Finding| {
                (other.id, other.severity, &other.brokers) == (finding.id, finding.severity, &finding.brokers)
            };
            if !known.iter().chain(found.iter().map(|(_, earlier)| earlier)).any(is_same) {
                found.push((clock.elapsed(), finding));
            }
        }
    }
}

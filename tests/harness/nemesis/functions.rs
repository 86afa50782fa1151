//! Injects faults into sandboxes, workers and brokers while three functions read one topic, and checks F1 to F3.
//!
//! * F1 and F2: at the end, the committed outputs and dead letters must be exactly those that the committed inputs call for.
//! * F3: one function fails, loops and exhausts its memory throughout. No broker or worker may exit by itself, and the other
//!   functions must continue while its sandboxes are frozen.
//!
//! After each fault, every function must process new inputs in all partitions, and both workers must get a share again.

mod checker;
mod load;
mod model;
mod workers;

use super::{DISK_BYTES, FAULTS, Fault, fault, wait_for_full_isr};
use crate::{
    cluster::{Cluster, ClusterOptions},
    command_line::CommandLine,
    fixture::Fixture,
    waiting::eventually,
};
use anyhow::{Context as _, Result, ensure};
use cairn_client::{Client, ConsumedRecord, NewTopic, OffsetAt};
use load::Load;
use model::{DEAD_LETTERS, FAULTY, FUNCTIONS, HEALTHY, INPUT, OUTPUTS, PARTITIONS, ROUTED};
use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use rustix::process::Signal;
use std::{collections::BTreeMap, fmt::Write as _, time::Duration};
use tokio::{task::block_in_place, time::sleep};
use workers::Worker;

const BROKERS: u8 = 3;
const WORKERS: u8 = 2;
/// Outputs must resume within this time. It covers a request timeout, a session timeout and a transaction timeout.
const OUTPUT_TIMEOUT: Duration = Duration::from_secs(60);

/// One kind of fault of a run with functions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FunctionFault {
    /// `kill -9` of every sandbox.
    KillSandboxes,
    /// SIGSTOP of the faulty function's sandboxes, until the other functions have processed new inputs.
    PauseSandboxes,
    /// `kill -9` of one worker, which is replaced at once.
    KillWorker,
    /// `kill -9` of all workers, which are replaced at once.
    KillWorkers,
    /// SIGTERM of one worker, which is replaced after its exit.
    RestartWorker,
    /// SIGSTOP of one worker, until the other has its partitions. The stale worker then resumes unaware of the pause.
    PauseWorker,
    /// The link of one worker's host is down until the other worker has its partitions.
    CutOffWorker,
    /// A fault of the brokers.
    Brokers(Fault),
}

impl FunctionFault {
    /// The faults of sandboxes and workers.
    pub const OF_WORKERS: [Self; 7] = [
        Self::KillSandboxes,
        Self::PauseSandboxes,
        Self::KillWorker,
        Self::KillWorkers,
        Self::RestartWorker,
        Self::PauseWorker,
        Self::CutOffWorker,
    ];

    /// Returns the faults of the brokers.
    pub fn of_brokers() -> impl Iterator<Item = Self> {
        FAULTS.iter().map(|(fault, _)| Self::Brokers(*fault))
    }

    fn name(self) -> String {
        match self {
            Self::KillSandboxes => "sandboxes: kill-all".into(),
            Self::PauseSandboxes => "sandboxes: pause".into(),
            Self::KillWorker => "workers: kill-one".into(),
            Self::KillWorkers => "workers: kill-all".into(),
            Self::RestartWorker => "workers: restart".into(),
            Self::PauseWorker => "workers: pause".into(),
            Self::CutOffWorker => "workers: cut-off".into(),
            Self::Brokers(fault) => format!("brokers: {}", fault.name()),
        }
    }
}

/// The processes and clients of one run.
struct Run<'a> {
    program: &'a str,
    workers: Vec<Worker>,
    load: Load,
    client: Client,
    cluster: Cluster,
    /// For each fault and function, the longest time between two outputs of one input partition.
    pauses: BTreeMap<String, BTreeMap<&'static str, Duration>>,
}

/// Injects `faults` in order into three brokers and two workers, which run the command line `program`. Must run in a sandbox
/// (`crate::sandbox`). Returns the counts, and a table of the longest pauses.
///
/// # Errors
/// An outcome is lost, repeated, reordered or unexpected, a process exited, or a function did not resume.
pub async fn run(
    fixture: &Fixture,
    program: &str,
    faults: &[FunctionFault],
    random: &mut ChaCha8Rng,
) -> Result<String> {
    let mut run = Run::start(fixture, program).await?;
    let outcome = Box::pin(run.inject_all(faults, random)).await;
    let logs: String = run.workers.iter().map(Worker::log_tail).collect();
    let pauses = pause_table(&run.pauses);
    outcome.with_context(|| format!("{pauses}{logs}"))?;
    let records = run.load.finish(&run.client, OUTPUT_TIMEOUT).await?;
    let counts = check(&records).with_context(|| format!("{pauses}{logs}"))?;
    block_in_place(|| run.cluster.kill_all())?;
    Ok(format!("{counts}\n{pauses}"))
}

impl<'a> Run<'a> {
    async fn start(fixture: &Fixture, program: &'a str) -> Result<Self> {
        let disk_bytes = Some(DISK_BYTES);
        let options =
            ClusterOptions { hosts: true, spare_hosts: WORKERS, disk_bytes, ..ClusterOptions::of(BROKERS) };
        let cluster = block_in_place(|| Cluster::start(fixture, &options.expecting_warnings()))?;
        let client = cluster.client().await?;
        let outputs = OUTPUTS.map(|(topic, _, partitions)| (topic, partitions));
        for (topic, partitions) in outputs.into_iter().chain([(INPUT, PARTITIONS)]) {
            client.admin().create_topic(NewTopic::named(topic).partitions(partitions)).await?;
        }
        let cairn = CommandLine::new(program, cluster.addresses().join(","));
        for arguments in model::deployments() {
            let arguments = ["function", "deploy"].into_iter().chain(arguments.iter().map(String::as_str));
            block_in_place(|| cairn.run(arguments))?.expect_code(0)?;
        }
        let workers = (1..=WORKERS).map(|number| Worker::start(program, &cluster, BROKERS + number));
        let workers = workers.collect::<Result<_>>()?;
        let load = Load::start(&client).await?;
        Ok(Self { program, workers, load, client, cluster, pauses: BTreeMap::new() })
    }

    /// Injects the faults, waits until all inputs are processed, and stops the workers.
    async fn inject_all(&mut self, faults: &[FunctionFault], random: &mut ChaCha8Rng) -> Result<()> {
        self.wait_for_recovery().await.context("before the first fault")?;
        self.load.take_pauses();
        self.load.add_excesses();
        sleep(Duration::from_secs(1)).await;
        self.wait_for_recovery().await.context("without a fault")?;
        self.record_pauses("none".into());
        for (cycle, &fault) in faults.iter().enumerate() {
            let context = || format!("{} in cycle {cycle}", fault.name());
            // The fault arrives before, during or after these inputs.
            self.load.add_excesses();
            sleep(Duration::from_millis(random.random_range(0..1000))).await;
            self.inject(fault, random).await.with_context(context)?;
            self.wait_for_recovery().await.with_context(context)?;
            self.record_pauses(fault.name());
        }
        self.load.stop_inputs().await?;
        self.wait_for_no_lag().await?;
        block_in_place(|| self.workers.iter_mut().try_for_each(Worker::stop))?;
        eventually("no sandbox outlives its worker", async || {
            Ok(workers::sandboxes()?.is_empty().then_some(()))
        })
        .await
    }

    fn record_pauses(&mut self, fault: String) {
        let longest = self.pauses.entry(fault).or_default();
        for (function, pause) in self.load.take_pauses() {
            let longest = longest.entry(function).or_default();
            *longest = pause.max(*longest);
        }
    }

    async fn inject(&mut self, fault: FunctionFault, random: &mut ChaCha8Rng) -> Result<()> {
        let victim = random.random_range(0..self.workers.len());
        // The stale worker's transaction may or may not have timed out by then.
        let delay = Duration::from_millis(random.random_range(0..6000));
        match fault {
            FunctionFault::KillSandboxes => self.signal_sandboxes(&FUNCTIONS, Signal::KILL).await,
            FunctionFault::PauseSandboxes => {
                self.signal_sandboxes(&[FAULTY], Signal::STOP).await?;
                self.load.wait_for_outputs(&[ROUTED, HEALTHY], OUTPUT_TIMEOUT).await?;
                self.signal_sandboxes(&[FAULTY], Signal::CONT).await
            }
            FunctionFault::KillWorker => self.replace(victim),
            FunctionFault::KillWorkers => (0..self.workers.len()).try_for_each(|index| self.replace(index)),
            FunctionFault::RestartWorker => {
                block_in_place(|| self.worker(victim)?.stop())?;
                self.replace(victim)
            }
            FunctionFault::PauseWorker => {
                self.worker(victim)?.signal(Signal::STOP)?;
                self.wait_for_members(1).await?;
                sleep(delay).await;
                self.worker(victim)?.signal(Signal::CONT)
            }
            FunctionFault::CutOffWorker => {
                let host = self.worker(victim)?.host;
                self.cluster.set_link_up(host, false)?;
                self.wait_for_members(1).await?;
                sleep(delay).await;
                self.cluster.set_link_up(host, true)
            }
            FunctionFault::Brokers(fault) => self.inject_into_brokers(fault, random).await,
        }
    }

    async fn inject_into_brokers(&mut self, fault: Fault, random: &mut ChaCha8Rng) -> Result<()> {
        let status = self.client.admin().cluster_status().await.ok();
        let controller = status.and_then(|status| u8::try_from(status.controller?).ok());
        block_in_place(|| fault::inject(&mut self.cluster, fault, controller, random))?;
        if fault.destroys_replica() {
            for topic in self.client.admin().list_topics().await? {
                wait_for_full_isr(&self.client, &topic.name, BROKERS.into()).await?;
            }
        }
        Ok(())
    }

    fn worker(&mut self, index: usize) -> Result<&mut Worker> {
        self.workers.get_mut(index).context("no such worker")
    }

    /// Starts a new worker on the host of an old one, and kills the old one if it still runs.
    fn replace(&mut self, index: usize) -> Result<()> {
        let host = self.worker(index)?.host;
        *self.worker(index)? = Worker::start(self.program, &self.cluster, host)?;
        Ok(())
    }

    /// Signals these functions' sandboxes in every worker. A worker may have none for a moment, while it replaces one.
    async fn signal_sandboxes(&self, functions: &[&str], signal: Signal) -> Result<()> {
        for worker in &self.workers {
            let signal = async || Ok((worker.signal_sandboxes(functions, signal)? > 0).then_some(()));
            eventually("the worker has a sandbox", signal).await?;
        }
        Ok(())
    }

    async fn wait_for_recovery(&mut self) -> Result<()> {
        // A dead worker is still a member at first, so its partitions must resume before the members are counted.
        self.load.wait_for_outputs(&FUNCTIONS, OUTPUT_TIMEOUT).await?;
        self.wait_for_members(WORKERS.into()).await?;
        self.load.wait_for_outputs(&FUNCTIONS, OUTPUT_TIMEOUT).await?;
        self.workers.iter_mut().try_for_each(Worker::check_running)
    }

    /// Waits until each function's group has this many members, all of which have partitions.
    async fn wait_for_members(&self, count: usize) -> Result<()> {
        for function in FUNCTIONS {
            let is_shared = async || {
                let members = self.client.admin().describe_group(&group(function)).await?.members;
                let all_read = members.iter().all(|member| !member.partitions.is_empty());
                ensure!(members.len() == count && all_read, "{function} lacks {count} workers: {members:#?}");
                Ok(Some(()))
            };
            eventually("the workers share the partitions", is_shared).await?;
        }
        Ok(())
    }

    async fn wait_for_no_lag(&self) -> Result<()> {
        let partitions: Vec<_> = (0..PARTITIONS).collect();
        let ends = self.client.admin().list_offsets(INPUT, &partitions, OffsetAt::Latest).await?;
        for function in FUNCTIONS {
            let has_committed = async || {
                let offsets = self.client.admin().describe_group(&group(function)).await?.offsets;
                let committed = offsets.iter().map(|entry| Some(entry.offset));
                ensure!(
                    committed.eq(ends.iter().map(|end| end.offset)),
                    "{function}: {offsets:?} of {ends:?}"
                );
                Ok(Some(()))
            };
            eventually("the function has no lag", has_committed).await?;
        }
        Ok(())
    }
}

fn group(function: &str) -> String {
    format!("cairn-function-{function}")
}

/// Checks the committed records of all topics, and returns their counts.
fn check(records: &[ConsumedRecord]) -> Result<String> {
    let (inputs, outcomes): (Vec<_>, Vec<_>) = records.iter().partition(|record| &*record.topic == INPUT);
    let expected = inputs.iter().map(|input| model::expected(input)).collect::<Result<Vec<_>>>()?.concat();
    let found: Vec<_> = outcomes.into_iter().map(model::found).collect();
    let letters = found.iter().filter(|(_, outcome)| outcome.topic == DEAD_LETTERS);
    let count =
        |cause| letters.clone().filter(|(_, letter)| letter.content.split(' ').nth(1) == Some(cause)).count();
    let [errors, loops, allocations] = ["error", "time", "memory"].map(count);
    let counts = format!(
        "{} inputs, {} outputs; dead letters: {errors} errors, {loops} loops, {allocations} out of memory",
        inputs.len(),
        found.len() - letters.count()
    );
    let anomalies = checker::check(&expected, &found);
    let first: Vec<_> = anomalies.iter().map(|(kind, all)| (kind, all.len(), all.first())).collect();
    ensure!(first.is_empty(), "anomalies, with the count and the first of each kind: {first:#?}; {counts}");
    ensure!(errors > 0 && loops > 0 && allocations > 0, "too little was checked; {counts}");
    Ok(counts)
}

fn pause_table(pauses: &BTreeMap<String, BTreeMap<&'static str, Duration>>) -> String {
    let header = FUNCTIONS.map(|name| format!("{name:>9}")).concat();
    let mut table = format!("{:<28}{header}\n", "longest pause, in seconds");
    for (fault, longest) in pauses {
        let seconds = FUNCTIONS.map(|name| longest.get(name).map_or(f64::NAN, Duration::as_secs_f64));
        // Writing into a String cannot fail.
        let _ = writeln!(table, "{fault:<28}{}", seconds.map(|pause| format!("{pause:>9.1}")).concat());
    }
    table
}

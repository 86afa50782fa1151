//! `cairn cluster up`: runs a development cluster of real broker and function worker processes on this machine until
//! Ctrl-C. It restarts those that exit, so that the user can watch a failover.
//!
//! Invariant: no child outlives this process, however it exits. Each child's standard input is a pipe from this process,
//! and the child shuts down cleanly when the pipe closes.

pub(crate) mod broker;
pub(crate) mod data;
mod demo;
pub(crate) mod ports;
pub(crate) mod process;
mod secure;
mod worker;

use crate::support::{
    failure::Failure,
    output::{Output, print_text},
    table,
    values::DurationArg,
};
use broker::{Broker, Program};
use cairn_checker::stopwatch::Stopwatch;
use cairn_client::Client;
use cairn_values::text::shell_word;
use clap::{Args, value_parser};
use data::DataDirectory;
use ports::Ports;
use process::{Process, RESTART_DELAY};
use secure::Secured;
use serde_json::json;
use std::{fmt::Write as _, path::PathBuf, time::Duration};
use tokio::signal::unix::{Signal, SignalKind, signal};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const READY_TIMEOUT: Duration = Duration::from_secs(60);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// A broker that exits soon after starting, this many times in a row, ends the command.
const EARLY_EXITS_MAX: u32 = 3;

/// Arguments of `cluster up`.
#[derive(Debug, Args)]
pub(crate) struct UpArgs {
    /// Number of brokers; the first one, three or five form the metadata quorum
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = value_parser!(u16).range(1..=9))]
    brokers: u16,
    /// Number of function workers
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = value_parser!(u16).range(0..=9))]
    workers: u16,
    /// Directory for the brokers' data, kept for the next run [default: a temporary directory, removed on exit]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Kafka port of the first broker; all other ports are derived from it [default: 9092, or a higher port if that is in
    /// use]
    #[arg(long, value_name = "PORT", value_parser = value_parser!(u16).range(1024..=60_000))]
    base_port: Option<u16>,
    /// Use TLS, passwords and ACLs, and write client settings for the superuser admin
    #[arg(long)]
    secure: bool,
    /// Add sample topics with live producers, consumer groups, a schema, a queue and a function
    #[arg(long)]
    demo: bool,
    /// Keep a broker that exits down for this long, such as 10m; SIGUSR1 restarts it sooner [default: 3s]
    #[arg(long, value_name = "DURATION")]
    restart_delay: Option<DurationArg>,
    /// Ignored. It replaces the global option, whose alias `--brokers` is the number of brokers in this command.
    #[arg(id = "broker", long = "broker", hide = true)]
    _broker: Vec<String>,
}

/// Starts the brokers and workers, prints their addresses, and supervises them until a stop signal arrives.
pub(crate) async fn run(args: &UpArgs, output: Output) -> Result<(), Failure> {
    let mut stop = StopSignals::listen()?;
    let program = Program::find()?;
    // A reused data directory stores its brokers' addresses, so the ports must not change.
    let may_shift = args.base_port.is_none() && args.data_dir.is_none();
    let (ports, _reservation) = Ports::find_free(args.base_port, args.brokers, may_shift)?;
    let data = DataDirectory::at(args.data_dir.as_deref())?;
    // A cluster that was secure once enforces ACLs, so it stays secure.
    let is_secure = args.secure || Secured::path(data.path()).exists();
    let secured = is_secure.then(|| Secured::open(data.path(), &ports, args.brokers)).transpose()?;
    let mut brokers = Vec::new();
    for number in 1..=args.brokers {
        let flag = secured.as_ref().map(|secured| secured.flag(number));
        brokers.push(Broker::start(&program, &ports, number, data.path(), flag.as_deref().as_slice())?);
    }
    let mut workers = Vec::new();
    let serving = Box::pin(serve(args, &mut brokers, &mut workers, &ports, &data, secured.as_ref(), output));
    let outcome = tokio::select! {
        outcome = serving => outcome,
        () = stop.next() => Ok(()),
    };
    let stop_cleanly = async {
        // Workers need the brokers to commit their transactions and leave their groups.
        stop_all(workers.iter_mut().collect()).await;
        stop_all(brokers.iter_mut().map(|broker| &mut broker.process).collect()).await;
    };
    tokio::select! {
        () = stop_cleanly => {}
        () = stop.next() => {}
    }
    for process in workers.iter_mut().chain(brokers.iter_mut().map(|broker| &mut broker.process)) {
        process.kill().await;
    }
    outcome
}

async fn stop_all(mut processes: Vec<&mut Process>) {
    processes.iter_mut().for_each(|process| process.request_stop());
    for process in processes {
        process.wait_for_exit().await;
    }
}

fn catch(kind: SignalKind) -> Result<Signal, Failure> {
    signal(kind).map_err(|error| Failure::failed(format!("cannot install signal handlers: {error}")))
}

/// The stop signals: SIGINT (Ctrl-C), SIGTERM and SIGHUP.
pub(crate) struct StopSignals([Signal; 3]);

impl StopSignals {
    pub(crate) fn listen() -> Result<Self, Failure> {
        Ok(Self([
            catch(SignalKind::interrupt())?,
            catch(SignalKind::terminate())?,
            catch(SignalKind::hangup())?,
        ]))
    }

    pub(crate) async fn next(&mut self) {
        let [interrupt, terminate, hangup] = &mut self.0;
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            _ = hangup.recv() => {}
        }
    }
}

async fn serve(
    args: &UpArgs,
    brokers: &mut [Broker],
    workers: &mut Vec<Process>,
    ports: &Ports,
    data: &DataDirectory,
    secured: Option<&Secured>,
    output: Output,
) -> Result<(), Failure> {
    let restart_now = catch(SignalKind::user_defined1())?;
    wait_until_ready(brokers, ports, secured).await?;
    let addresses: Vec<String> = brokers.iter().map(|broker| ports.grpc(broker.number)).collect();
    for number in 1..=args.workers {
        workers.push(worker::start(number, &addresses, data.path(), secured)?);
    }
    let mut demo_client = None;
    if args.demo {
        let security = secured.map(|secured| secured.admin.clone()).unwrap_or_default();
        let client = Client::builder(addresses).client_id("cairn-demo").security(security).build().await?;
        demo::create_topics(&client).await?;
        // On a reused data directory, the user's own functions may conflict with this one.
        if args.workers > 0
            && let Err(error) = demo::deploy_function(&client).await
        {
            output.print_note(&format!("cannot deploy the sample function: {error}"));
        }
        demo_client = Some(client);
    }
    let addresses: Vec<_> = brokers.iter_mut().map(Broker::json).collect();
    let worker_ids = (1_u16..).zip(workers.iter_mut());
    let worker_ids: Vec<_> =
        worker_ids.map(|(number, worker)| json!({ "worker": number, "pid": worker.id() })).collect();
    let mut summary = json!({
        "brokers": addresses,
        "workers": worker_ids,
        "console_url": console_url(ports, secured),
        "data_dir": data.path().display().to_string(),
    });
    if let Some((fields, secured)) = summary.as_object_mut().zip(secured) {
        fields.insert("security_dir".into(), secured.directory.display().to_string().into());
    }
    output.print(&summary, || ready_text(brokers, workers, ports, data, secured, args.demo))?;
    let broker_delay = args.restart_delay.map_or(RESTART_DELAY, |delay| delay.0);
    let supervising = supervise(brokers, workers, broker_delay, restart_now, output);
    let Some(client) = demo_client else { return supervising.await };
    tokio::select! {
        outcome = supervising => outcome,
        never = demo::run(&client) => match never {},
    }
}

/// Restarts the processes that exit, after their delay or when `restart_now` arrives. A worker that keeps exiting does not stop
/// the brokers.
async fn supervise(
    brokers: &mut [Broker],
    workers: &mut [Process],
    broker_delay: Duration,
    mut restart_now: Signal,
    output: Output,
) -> Result<(), Failure> {
    loop {
        let is_requested = tokio::time::timeout(POLL_INTERVAL, restart_now.recv()).await.is_ok();
        let brokers = brokers.iter_mut().map(|broker| (&mut broker.process, true));
        for (process, is_broker) in brokers.chain(workers.iter_mut().map(|worker| (worker, false))) {
            let was_down = process.id().is_none();
            let delay = if is_broker { broker_delay } else { RESTART_DELAY };
            let Some(exit) = process.poll_exit(if is_requested { Duration::ZERO } else { delay })? else {
                if was_down
                    && !output.is_json()
                    && let Some(pid) = process.id()
                {
                    print_text(&format!("{} restarted with pid {pid}\n", process.name))?;
                }
                continue;
            };
            if is_broker && process.early_exits >= EARLY_EXITS_MAX {
                let failure = Failure::failed(format!("{} repeatedly {exit}", process.name));
                return Err(failure.advise(process.log_tail()));
            }
            if process.early_exits == EARLY_EXITS_MAX {
                output.print_note(process.log_tail().trim_end());
            }
            if !output.is_json() {
                let seconds = delay.as_secs_f64();
                let mut line = format!("{} {exit}; restarting it in {seconds} s", process.name);
                if delay > RESTART_DELAY {
                    let _ = write!(line, ", or now with: kill -USR1 {}", std::process::id());
                }
                print_text(&format!("{line}\n"))?;
            }
        }
    }
}

/// Waits until every broker has joined the cluster and passes `/readyz`, so that any one of them can be killed. At the
/// timeout it still succeeds if all brokers serve clients and some are only catching up.
pub(crate) async fn wait_until_ready(
    brokers: &mut [Broker],
    ports: &Ports,
    secured: Option<&Secured>,
) -> Result<(), Failure> {
    let clock = Stopwatch::start();
    let addresses: Vec<String> = brokers.iter().map(|broker| ports.grpc(broker.number)).collect();
    let mut client = None;
    let mut all_serve = false;
    while clock.elapsed() < READY_TIMEOUT {
        for broker in brokers.iter_mut() {
            if let Some(exit) = broker.process.poll_exit(RESTART_DELAY)? {
                let failure = Failure::failed(format!("broker {} {exit} before it was ready", broker.number));
                return Err(failure.advise(broker.process.log_tail()));
            }
        }
        if client.is_none() {
            let security = secured.map(|secured| secured.admin.clone()).unwrap_or_default();
            client = Client::builder(addresses.clone()).security(security).build().await.ok();
        }
        if let Some(client) = &client
            && let Ok(status) = client.admin().cluster_status().await
            && status.brokers.iter().filter(|broker| !broker.fenced).count() == brokers.len()
        {
            all_serve = true;
            if all_pass_readyz(brokers, ports, secured).await {
                return Ok(());
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    if all_serve {
        return Ok(());
    }
    let logs: String = brokers.iter().map(|broker| broker.process.log_tail()).collect();
    Err(Failure::failed(format!("the cluster is not ready after {} s", READY_TIMEOUT.as_secs())).advise(logs))
}

async fn all_pass_readyz(brokers: &[Broker], ports: &Ports, secured: Option<&Secured>) -> bool {
    for broker in brokers {
        let address = ports.http(broker.number);
        let probe =
            Box::pin(cairn_https::probe(&address, "/readyz", secured.map(|secured| secured.tls.clone())));
        if !matches!(tokio::time::timeout(PROBE_TIMEOUT, probe).await, Ok(Ok((status, _))) if status == 200) {
            return false;
        }
    }
    true
}

fn console_url(ports: &Ports, secured: Option<&Secured>) -> String {
    format!("{}://{}/console/", if secured.is_some() { "https" } else { "http" }, ports.http(1))
}

fn ready_text(
    brokers: &mut [Broker],
    workers: &mut [Process],
    ports: &Ports,
    data: &DataDirectory,
    secured: Option<&Secured>,
    has_demo: bool,
) -> String {
    let count = table::counted(brokers.len() as u64, "broker");
    let mut text = format!("a cluster of {count} is ready\n");
    for broker in brokers.iter_mut() {
        let number = broker.number;
        let pid = broker.process.id().map_or("-".into(), |pid| pid.to_string());
        let grpc = ports.grpc(number);
        let kafka = ports.kafka(number);
        let http = ports.http(number);
        // Writing into a String cannot fail.
        let _ = writeln!(text, "  broker {number}  grpc {grpc}  kafka {kafka}  http {http}  pid {pid}");
    }
    let _ = writeln!(text, "  console {}", console_url(ports, secured));
    let kept = if data.is_kept() { "kept" } else { "removed on exit" };
    let _ = writeln!(text, "  data and logs in {} ({kept})", data.path().display());
    for worker in workers {
        // Scripts find the brokers' lines by the word "pid".
        let id = worker.id().map_or("-".into(), |id| id.to_string());
        let _ = writeln!(text, "  {}  process {id}", worker.name);
    }
    let all: Vec<_> = brokers.iter().map(|broker| ports.grpc(broker.number)).collect();
    let variable = match secured.map(|secured| secured.directory.join("clients")) {
        Some(clients) => {
            let _ = writeln!(
                text,
                "  password of the user admin in {}",
                clients.join("admin.password").display()
            );
            let _ = writeln!(text, "  settings for Kafka clients in {}", clients.display());
            format!("CAIRN_PROFILES_FILE={}", shell_word(clients.join("profiles.toml").display()))
        }
        None => format!("CAIRN_BROKER={}", shell_word(all.join(","))),
    };
    let commands = if has_demo { demo::suggestions() } else { "  cairn topic create hello\n".into() };
    let _ = writeln!(
        text,
        "next, in another terminal:\n  export {variable}\n{commands}  cairn verify cluster\n\
         press Ctrl-C to stop all brokers"
    );
    text
}

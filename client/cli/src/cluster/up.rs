//! `cairn cluster up`: a cluster of real brokers on this machine, for development. It starts again what dies, so that a failover
//! can be watched, and ends with Ctrl-C.
//!
//! What always holds: no broker outlives this process, however it ends. Each has a pipe of it as standard input and stops, in
//! order, when that ends.

mod broker;
mod data;
mod ports;

use crate::{
    failure::Failure,
    output::{Output, print_bytes},
    stopwatch::Stopwatch,
    table,
};
use broker::{Broker, Program};
use cairn_client::Client;
use clap::{Args, value_parser};
use data::DataDirectory;
use ports::Ports;
use serde_json::json;
use std::{fmt::Write as _, path::PathBuf, time::Duration};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    signal::unix::{SignalKind, signal},
};

const LOOK_EVERY: Duration = Duration::from_millis(100);
const READY_WITHIN: Duration = Duration::from_secs(60);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// Somebody who kills a broker wants to see what happens then.
const START_AGAIN_AFTER: Duration = Duration::from_secs(3);
/// A broker that ends so soon is not started for ever.
const SHORT_LIFE: Duration = Duration::from_secs(5);
const SHORT_LIVES_MAX: u32 = 3;

/// What to start.
#[derive(Debug, Args)]
pub(crate) struct UpArgs {
    /// How many brokers; one, three or five of them decide
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = value_parser!(u16).range(1..=9))]
    brokers: u16,
    /// Where their data lies, and is found again next time [default: a new place, removed at the end]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// The first broker's port for Kafka clients; all others follow from it [default: 9092, or higher where that is in use]
    #[arg(long, value_name = "PORT", value_parser = value_parser!(u16).range(1024..=60_000))]
    base_port: Option<u16>,
}

/// Starts, says where, and stays until it is told to stop.
pub(crate) async fn run(args: &UpArgs, output: Output) -> Result<(), Failure> {
    let mut stop = Stop::listen()?;
    let program = Program::find()?;
    // A directory that is used again has its brokers' addresses in it.
    let may_move = args.base_port.is_none() && args.data_dir.is_none();
    let ports = Ports::free(args.base_port, args.brokers, may_move)?;
    let data = DataDirectory::at(args.data_dir.as_deref())?;
    let mut brokers = Vec::new();
    for number in 1..=args.brokers {
        brokers.push(Broker::start(&program, &ports, number, data.path())?);
    }
    let outcome = tokio::select! {
        outcome = supervise(&mut brokers, &ports, &data, output) => outcome,
        () = stop.next() => Ok(()),
    };
    brokers.iter_mut().for_each(Broker::ask_to_stop);
    tokio::select! {
        () = ended(&mut brokers) => {}
        () = stop.next() => {}
    }
    for broker in &mut brokers {
        broker.kill().await;
    }
    outcome
}

async fn ended(brokers: &mut [Broker]) {
    for broker in brokers {
        broker.stopped().await;
    }
}

/// Ctrl-C, SIGTERM, and the end of the terminal.
struct Stop([tokio::signal::unix::Signal; 3]);

impl Stop {
    fn listen() -> Result<Self, Failure> {
        let kinds = [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()];
        let [interrupt, terminate, hangup] = kinds.map(signal);
        let caught = |signal: std::io::Result<_>| {
            signal.map_err(|error| Failure::failed(format!("signals cannot be caught: {error}")))
        };
        Ok(Self([caught(interrupt)?, caught(terminate)?, caught(hangup)?]))
    }

    async fn next(&mut self) {
        let [interrupt, terminate, hangup] = &mut self.0;
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            _ = hangup.recv() => {}
        }
    }
}

async fn supervise(
    brokers: &mut [Broker],
    ports: &Ports,
    data: &DataDirectory,
    output: Output,
) -> Result<(), Failure> {
    ready(brokers, ports).await?;
    let addresses: Vec<_> = brokers.iter().map(Broker::json).collect();
    let told = json!({ "brokers": addresses, "data_dir": data.path().display().to_string() });
    output.print(&told, || greeting(brokers, ports, data))?;
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        for broker in brokers.iter_mut() {
            let Some(end) = broker.look()? else { continue };
            if broker.short_lives >= SHORT_LIVES_MAX {
                return Err(Failure::failed(format!("broker {} {end}, again and again", broker.number))
                    .advise(broker.last_words()));
            }
            if !output.is_json() {
                let seconds = START_AGAIN_AFTER.as_secs();
                let text = format!("broker {} {end}; it is started again in {seconds} s\n", broker.number);
                print_bytes(text.as_bytes())?;
            }
        }
    }
}

/// Waits until every broker is in the cluster and passes `/readyz`, so that any one of them can be killed. Brokers that serve clients but
/// still catch up when the time is over are no reason to end the cluster.
async fn ready(brokers: &mut [Broker], ports: &Ports) -> Result<(), Failure> {
    let clock = Stopwatch::start();
    let addresses: Vec<String> = brokers.iter().map(|broker| ports.grpc(broker.number)).collect();
    let (mut client, mut all_serve) = (None, false);
    while clock.elapsed() < READY_WITHIN {
        for broker in brokers.iter_mut() {
            if let Some(end) = broker.look()? {
                let failure = Failure::failed(format!("broker {} {end} before it was ready", broker.number));
                return Err(failure.advise(broker.last_words()));
            }
        }
        if client.is_none() {
            client = Client::connect(addresses.clone()).await.ok();
        }
        if let Some(client) = &client
            && let Ok(status) = client.admin().cluster_status().await
            && status.brokers.iter().filter(|broker| !broker.fenced).count() == brokers.len()
        {
            all_serve = true;
            if all_pass_readyz(brokers, ports).await {
                return Ok(());
            }
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
    if all_serve {
        return Ok(());
    }
    let words: String = brokers.iter().map(Broker::last_words).collect();
    Err(Failure::failed(format!("the cluster is not ready after {} s", READY_WITHIN.as_secs())).advise(words))
}

async fn all_pass_readyz(brokers: &[Broker], ports: &Ports) -> bool {
    for broker in brokers {
        let probe = async {
            let mut connection = TcpStream::connect(ports.http(broker.number)).await?;
            connection.write_all(b"GET /readyz HTTP/1.0\r\n\r\n").await?;
            let mut response = String::new();
            connection.read_to_string(&mut response).await?;
            std::io::Result::Ok(response.split(' ').nth(1) == Some("200"))
        };
        if !matches!(tokio::time::timeout(PROBE_TIMEOUT, probe).await, Ok(Ok(true))) {
            return false;
        }
    }
    true
}

fn greeting(brokers: &[Broker], ports: &Ports, data: &DataDirectory) -> String {
    let count = table::counted(brokers.len() as u64, "broker");
    let mut text = format!("a cluster of {count} is ready\n");
    for Broker { number, .. } in brokers {
        let (grpc, kafka, http) = (ports.grpc(*number), ports.kafka(*number), ports.http(*number));
        // Writing into a String cannot fail.
        let _ = writeln!(text, "  broker {number}  grpc {grpc}  kafka {kafka}  http {http}");
    }
    let kept = if data.is_kept() { "kept" } else { "removed at the end" };
    let _ = writeln!(text, "  data and logs in {} ({kept})", data.path().display());
    let all: Vec<_> = brokers.iter().map(|broker| ports.grpc(broker.number)).collect();
    let _ = writeln!(
        text,
        "next, in another terminal:\n  export CAIRN_BROKER={}\n  cairn topic create hello\n  cairn verify cluster\n\
         Ctrl-C stops them all",
        all.join(",")
    );
    text
}

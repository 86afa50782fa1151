//! `cairn function worker`: runs the functions of a pool until SIGINT or SIGTERM, and prints its events.

use super::target::PoolArg;
use crate::support::{
    event_line::print, exit::Exit, failure::Failure, global_args::GlobalArgs, interrupt::Interrupt,
    output::Output, session, values::DurationArg,
};
use cairn_client::Client;
use cairn_function::{Event, WorkerOptions, run_worker};
use cairn_sandbox::Launcher;
use serde_json::json;
use std::{io, pin::pin, time::Duration};
use tokio::{
    signal::unix::{SignalKind, signal},
    time::sleep,
};

const CONNECT_INTERVAL: Duration = Duration::from_secs(1);
/// The most characters of a name that a worker's id includes.
const NAME_CHARACTERS_MAX: usize = 64;

/// Arguments of `function worker`.
#[derive(Debug, clap::Args)]
pub(crate) struct WorkerArgs {
    #[command(flatten)]
    pool: PoolArg,
    /// Start of the worker's id, to which each process adds a random suffix [default: the host name]
    #[arg(long)]
    name: Option<String>,
    /// A function without input for this long stops its sandbox
    #[arg(long, value_name = "DURATION", default_value = "60s")]
    idle_timeout: DurationArg,
    /// The other workers take this worker's partitions when it has been silent for this long
    #[arg(long, value_name = "DURATION", default_value = "6s")]
    session_timeout: DurationArg,
    /// Longest time that a transaction stays open; one that a dead worker has left blocks consumers until then
    #[arg(long, value_name = "DURATION", default_value = "10s")]
    transaction_timeout: DurationArg,
    /// Also stop at the end of standard input
    #[arg(long, hide = true)]
    stop_with_stdin: bool,
}

/// Waits for the cluster, and runs the worker.
pub(crate) async fn run(args: &WorkerArgs, global: &GlobalArgs, interrupt: Interrupt) -> Result<(), Failure> {
    let output = Output::new(global.output);
    if !(Duration::from_secs(1)..=Duration::from_secs(3600)).contains(&args.transaction_timeout.0) {
        return Err(Failure::usage("--transaction-timeout must be from 1s to 1h"));
    }
    let mut terminate = signal(SignalKind::terminate())
        .map_err(|error| Failure::failed(format!("cannot install a signal handler: {error}")))?;
    let mut stop = pin!(async {
        let read_input = || io::copy(&mut io::stdin(), &mut io::sink());
        tokio::select! {
            () = interrupt.pressed() => {}
            _ = terminate.recv() => {}
            _ = async { tokio::task::spawn_blocking(read_input).await }, if args.stop_with_stdin => {}
        }
    });
    let client = tokio::select! {
        client = Box::pin(connect(global, output)) => client?,
        () = &mut stop => return Ok(()),
    };
    let pool = args.pool.pool.clone();
    let id = worker_id(args.name.as_deref());
    let message = format!("worker {id} runs the functions of pool {pool}");
    print(output, json!({ "event": "ready", "worker": id, "pool": pool }), false, &message);
    let options = WorkerOptions {
        pool,
        id,
        launcher: Launcher::current(),
        idle_timeout: args.idle_timeout.0,
        session_timeout: args.session_timeout.0,
        transaction_timeout: args.transaction_timeout.0,
    };
    Box::pin(run_worker(client, options, move |event| print_event(output, &event), stop)).await;
    Ok(())
}

/// Returns an id that no other process has, and that needs no quoting or escaping.
fn worker_id(name: Option<&str>) -> String {
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let safe =
        |character: char| if character.is_ascii_alphanumeric() || character == '.' { character } else { '-' };
    let name: String = name.unwrap_or(&host).chars().take(NAME_CHARACTERS_MAX).map(safe).collect();
    format!("{name}-{:08x}", rand::random::<u32>())
}

/// Retries until a broker accepts the connection. A rejected login is retried too, because the user may be created later.
async fn connect(global: &GlobalArgs, output: Output) -> Result<Client, Failure> {
    let mut last_reason = String::new();
    loop {
        let failure = match session::connect(global).await {
            Ok(client) => return Ok(client),
            Err(failure) if failure.exit == Exit::Usage => return Err(failure),
            Err(failure) => failure,
        };
        if failure.message != last_reason {
            let advice = failure.advice.as_deref().and_then(|advice| advice.lines().next());
            let advice = advice.map(|advice| format!(" ({advice})")).unwrap_or_default();
            let message = format!("waiting for the cluster: {}{advice}", failure.message);
            print(output, json!({ "event": "retrying" }), true, &message);
            last_reason = failure.message;
        }
        sleep(CONNECT_INTERVAL).await;
    }
}

fn print_event(output: Output, event: &Event) {
    let prefix = event.function.as_ref().map(|name| format!("function {name}: ")).unwrap_or_default();
    print(output, json!(event), event.kind.is_warning(), &format!("{prefix}{}", event.message));
}

//! `cairn function worker`: runs the functions and tables of a pool until SIGINT or SIGTERM, and prints its events.

use super::{metrics, target::PoolArg};
use crate::support::{
    event_line::print, exit::Exit, failure::Failure, global_args::GlobalArgs, interrupt::Interrupt,
    metrics_server, output::Output, session, values::DurationArg,
};
use cairn_client::Client;
use cairn_function::{Event, Monitor, TableOptions, TableSettings, WorkerOptions, run_worker};
use cairn_sandbox::Launcher;
use serde_json::json;
use std::{io, net::SocketAddr, path::PathBuf, pin::pin, time::Duration};
use tokio::{
    signal::unix::{SignalKind, signal},
    task::JoinSet,
    time::sleep,
};

const CONNECT_INTERVAL: Duration = Duration::from_secs(1);
/// The most characters of a name that a worker's id includes.
const NAME_CHARACTERS_MAX: usize = 64;
const TABLE_MEMORY_MIN: u64 = 32 << 20;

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
    /// Serve the metrics of tables at http://IP:PORT/metrics
    #[arg(long, value_name = "IP:PORT")]
    listen: Option<SocketAddr>,
    /// Write the tables below this file://, s3://, gs:// or az:// URL; without it, the worker ignores tables
    #[arg(long, value_name = "URL")]
    warehouse: Option<String>,
    /// File with the store's credentials [default: those in the environment]
    #[arg(long, value_name = "FILE", requires = "warehouse")]
    warehouse_credentials: Option<PathBuf>,
    /// PEM certificates to trust for the store [default: the system's]
    #[arg(long, value_name = "FILE", requires = "warehouse")]
    warehouse_ca_file: Option<PathBuf>,
    /// Also write the tables of this Iceberg REST catalog that are stored below the warehouse
    #[arg(long, value_name = "URL", requires = "warehouse")]
    catalog: Option<String>,
    /// File with the catalog's bearer token or OAuth client credentials
    #[arg(long, value_name = "FILE", requires = "catalog")]
    catalog_credentials: Option<PathBuf>,
    /// PEM certificates to trust for the catalog [default: the system's]
    #[arg(long, value_name = "FILE", requires = "catalog")]
    catalog_ca_file: Option<PathBuf>,
    /// Memory for the uncommitted rows of all tables
    #[arg(long, value_name = "SIZE", default_value = "256MiB", value_parser = table_memory)]
    table_memory: usize,
}

fn table_memory(text: &str) -> Result<usize, String> {
    let bytes = cairn_values::size(text).map_err(|error| error.to_string())?;
    let bytes = usize::try_from(bytes).ok().filter(|_| bytes >= TABLE_MEMORY_MIN);
    bytes.ok_or_else(|| format!("expected at least {} MiB", TABLE_MEMORY_MIN >> 20))
}

impl WorkerArgs {
    pub(crate) fn writes_tables(&self) -> bool {
        self.warehouse.is_some()
    }

    fn open_tables(&self) -> Result<Option<TableOptions>, Failure> {
        let Some(warehouse) = self.warehouse.clone() else { return Ok(None) };
        let settings = TableSettings {
            warehouse,
            warehouse_credentials: self.warehouse_credentials.clone(),
            warehouse_ca: self.warehouse_ca_file.clone(),
            catalog: self.catalog.clone(),
            catalog_credentials: self.catalog_credentials.clone(),
            catalog_ca: self.catalog_ca_file.clone(),
            memory_bytes: self.table_memory,
        };
        TableOptions::open(settings).map(Some).map_err(Failure::usage)
    }
}

/// Waits for the cluster, and runs the worker.
pub(crate) async fn run(args: &WorkerArgs, global: &GlobalArgs, interrupt: Interrupt) -> Result<(), Failure> {
    let output = Output::new(global.output);
    if !(Duration::from_secs(1)..=Duration::from_secs(3600)).contains(&args.transaction_timeout.0) {
        return Err(Failure::usage("--transaction-timeout must be from 1s to 1h"));
    }
    let tables = args.open_tables()?;
    let monitor = Monitor::default();
    let mut tasks = JoinSet::new();
    if let Some(address) = args.listen {
        let routes = metrics::routes(args.pool.pool.clone(), monitor.clone());
        tasks.spawn(metrics_server::listen(address, routes, output).await?);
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
    let work = if tables.is_some() { "functions and tables" } else { "functions" };
    let message = format!("worker {id} runs the {work} of pool {pool}");
    print(output, json!({ "event": "ready", "worker": id, "pool": pool }), false, &message);
    let options = WorkerOptions {
        pool,
        id,
        launcher: Launcher::current(),
        idle_timeout: args.idle_timeout.0,
        session_timeout: args.session_timeout.0,
        transaction_timeout: args.transaction_timeout.0,
        tables,
        monitor,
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
    let prefix = match (&event.function, &event.table) {
        (Some(name), _) => format!("function {name}: "),
        (None, Some(name)) => format!("table {name}: "),
        (None, None) => String::new(),
    };
    print(output, json!(event), event.kind.is_warning(), &format!("{prefix}{}", event.message));
}

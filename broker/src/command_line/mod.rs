//! Runs the broker process: reads the configuration, starts a [`Node`], waits for a signal, shuts down and returns an
//! exit code. All stdout output of the broker comes from this module.

mod advertised;
mod arguments;
mod banner;
mod descriptors;
mod early_format;
mod exit_code;
mod health_check;
mod help;
mod paths;
mod safe_stop;
mod service_manager;
mod signals;

pub use exit_code::Exit;

use crate::{
    config::{Config, ConfigError, LogFormat, Notices, Resolved, Sources},
    node::{Node, NodeFailure},
    telemetry::{
        self,
        tracing::{Format, Printer},
    },
};
use cairn_disk::{OsDisk, SharedDisk};
use cairn_values::text::is_control;
use service_manager::ServiceManager;
use signals::Signals;
use std::{ffi::OsString, process::ExitCode, time::Duration};

/// The broker's `main`. The first of `arguments` is the program name.
pub fn run(arguments: impl IntoIterator<Item = OsString>) -> ExitCode {
    let arguments: Vec<OsString> = arguments.into_iter().collect();
    let early_printer = || Printer { format: early_format::find(&arguments), broker_id: None };
    let parsed = match arguments::parse(arguments.iter().cloned()) {
        Ok(parsed) => parsed,
        Err(error) if error.use_stderr() && early_printer().format == Format::Json => {
            banner::print_fatal(early_printer(), error.to_string().trim_end());
            return Exit::Usage.into();
        }
        // clap repeats a rejected argument as it is.
        Err(error)
            if error.use_stderr()
                && arguments.iter().any(|word| word.to_string_lossy().contains(is_control)) =>
        {
            banner::print_error(error.to_string().trim_end());
            return Exit::Usage.into();
        }
        Err(error) => {
            let exit = if error.use_stderr() { Exit::Usage } else { Exit::Clean };
            // Ignore a closed pipe.
            let _ = error.print();
            return exit.into();
        }
    };
    let environment: Vec<(String, String)> = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.to_string_lossy().into_owned())))
        .collect();
    let (resolved, notices) = match resolve(parsed.config_file.as_deref(), environment, parsed.flags) {
        Ok(resolved) => resolved,
        Err(error) => {
            match early_printer() {
                printer if printer.format == Format::Json && !parsed.print_config => {
                    banner::print_fatal(printer, &error.to_string())
                }
                _ => banner::print_error(&error.to_string()),
            }
            return Exit::Usage.into();
        }
    };
    if parsed.print_config {
        for warning in &notices.warnings {
            banner::print_error(warning);
        }
        banner::print(&resolved.to_toml());
        return Exit::Clean.into();
    }
    match parsed.health_check {
        Some(probe) => print_result(health_check::run(&resolved.config, probe)).into(),
        None if parsed.set_advertised => print_result(advertised::send(&resolved)).into(),
        None => serve(&resolved, &notices).into(),
    }
}

/// Prints the result of a request to a running broker.
fn print_result(result: Result<String, String>) -> Exit {
    match result {
        Ok(response) => {
            banner::print(&response);
            Exit::Clean
        }
        Err(problem) => {
            banner::print_error(&problem);
            Exit::Runtime
        }
    }
}

/// Reads the configuration file, if there is one, and merges all sources. Also returns the notices to log.
fn resolve(
    config_file: Option<&str>,
    environment: Vec<(String, String)>,
    flags: Vec<(String, String)>,
) -> Result<(Resolved, Notices), ConfigError> {
    let file = match config_file {
        None => None,
        Some(path) => Some((path.to_owned(), paths::read_config(path)?)),
    };
    let (mut resolved, notices) = Resolved::with_notices(&Sources { file, environment, flags })?;
    for path in resolved.config.paths_mut() {
        *path = paths::expand_home(path);
    }
    let extra = resolved.config.extra_directories().into_iter();
    let extra: Vec<_> = extra.map(|path| paths::expand_home(&path).display().to_string()).collect();
    resolved.config.extra_data_dirs = extra.join(",");
    Ok((resolved, notices))
}

fn serve(resolved: &Resolved, notices: &Notices) -> Exit {
    let config = &resolved.config;
    let printer = printer(config);
    if printer.format == Format::Json {
        telemetry::tracing::print_panics(printer);
    }
    if let Err(problem) = telemetry::tracing::start_with(printer, &config.log_level) {
        banner::print_fatal(printer, &problem);
        return Exit::Usage;
    }
    for warning in &notices.warnings {
        tracing::warn!("{warning}");
    }
    if let Some(applied) = &notices.applied {
        tracing::info!("{applied}");
    }
    descriptors::raise_limit();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(config.async_threads)
        .max_blocking_threads(config.blocking_threads_max)
        .thread_name("cairn-async")
        .enable_all()
        .build();
    let runtimes = runtime.and_then(|runtime| {
        cairn_service::wake_relay::start(&runtime)?;
        Ok((runtime, cairn_service::admin_threads::start(config.async_threads)?))
    });
    let (runtime, admin_threads) = match runtimes {
        Ok(runtimes) => runtimes,
        Err(error) => {
            banner::print_fatal(
                printer,
                &format!("cannot start the threads that serve connections: {error}"),
            );
            return Exit::Runtime;
        }
    };
    let exit = runtime.block_on(async {
        match start_and_wait(resolved).await {
            Ok(()) => Exit::Clean,
            Err((exit, problem)) => {
                banner::print_fatal(printer, &problem);
                exit
            }
        }
    });
    admin_threads.shutdown_timeout(std::time::Duration::from_secs(1));
    // A forced stop must not wait for a thread that is blocked on disk I/O.
    runtime.shutdown_background();
    exit
}

fn printer(config: &Config) -> Printer {
    let format = match config.log_format {
        LogFormat::Text => Format::Text,
        LogFormat::Json => Format::Json,
    };
    Printer { format, broker_id: Some(config.broker_id) }
}

/// Starts the node. With `wait-for-advertised`, first receives its addresses, and reports the result to their sender.
async fn start(disk: SharedDisk, mut config: Config) -> Result<Node, (Exit, String)> {
    let printer = printer(&config);
    let mut sender = None;
    if config.wait_for_advertised {
        let (addresses, stream) = advertised::receive(&config.data_dir).await.map_err(|error| {
            (Exit::Listener, format!("cannot wait for the advertised addresses: {error}"))
        })?;
        config.advertise_kafka = addresses.kafka.unwrap_or(config.advertise_kafka);
        config.advertise_grpc = addresses.grpc.unwrap_or(config.advertise_grpc);
        sender = Some(stream);
    }
    let relaxations = config.relaxations();
    let started = Node::start_on(disk, config).await;
    if let Some(stream) = sender {
        let response = started
            .as_ref()
            .map(|node| banner::ready(node, &relaxations, printer))
            .map_err(ToString::to_string);
        advertised::respond(stream, response).await;
    }
    started.map_err(|error| (Exit::from_start_error(&error), error.to_string()))
}

async fn start_and_wait(resolved: &Resolved) -> Result<(), (Exit, String)> {
    let disk = disk().map_err(|problem| (Exit::Usage, problem))?;
    let mut signals =
        Signals::install(resolved.config.stop_with_stdin).map_err(|error| (Exit::Runtime, error))?;
    let manager = ServiceManager::from_environment();
    manager.report_starting();
    let mut node = tokio::select! {
        started = Box::pin(start(disk, resolved.config.clone())) => started?,
        // Startup may be waiting for other brokers.
        name = signals.next() => return Err((Exit::Runtime, format!("{name}: stopped before the broker was ready"))),
    };
    banner::print(&banner::ready(&node, &resolved.config.relaxations(), printer(&resolved.config)));
    let safe_stop_timeout = Duration::from_millis(resolved.config.safe_stop_timeout_ms);
    tokio::select! {
        never = manager.report_readiness(node.broker().clone()) => match never {},
        name = safe_stop::wait_for_request(&mut signals, node.broker().clone(), safe_stop_timeout) => {
            tracing::info!(signal = %name, "shutting down");
        }
        failure = node.failed() => match failure {
            NodeFailure::Metadata(problem) => return Err((Exit::Metadata, problem)),
            NodeFailure::Listener(problem) => return Err((Exit::Runtime, problem)),
            NodeFailure::Replaced(problem) => return Err((Exit::Replaced, problem)),
        },
    }
    manager.report_stopping();
    tokio::select! {
        outcome = node.shutdown() => outcome.map_err(|error| (Exit::Runtime, error.to_string())),
        name = signals.next() => Err((Exit::Runtime, format!("{name} again: stopped at once, without a clean shutdown"))),
    }
}

#[cfg(not(feature = "planted-bugs"))]
#[expect(clippy::unnecessary_wraps, reason = "a build with planted bugs can return an error")]
fn disk() -> Result<SharedDisk, String> {
    Ok(OsDisk::shared())
}

#[cfg(feature = "planted-bugs")]
fn disk() -> Result<SharedDisk, String> {
    use cairn_disk::planted::{DiskBug, PlantedDisk};
    let disk = OsDisk::shared();
    let Ok(name) = std::env::var("CAIRN_PLANTED_BUG") else { return Ok(disk) };
    let plant =
        DiskBug::from_name(&name).ok_or_else(|| format!("CAIRN_PLANTED_BUG: there is no bug {name:?}"))?;
    tracing::warn!("PLANTED BUG {name}: this broker LOSES DATA on purpose; it is for tests only");
    Ok(PlantedDisk::shared(disk, plant))
}

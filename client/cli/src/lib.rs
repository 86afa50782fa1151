//! The `cairn` command line. `command_line` parses the arguments, `commands` has one module for each command, and
//! `support` has what they share. Every outcome maps to an `Exit` code. Output goes through `support::output`, so a closed
//! pipe never causes a panic.

mod command_line;
mod commands;
mod support;

pub use cairn_checker::{history, object_server, queue_workload, relay, transaction_workload, workload};

use cairn_values::text::is_control;
use clap::CommandFactory;
use command_line::{Command, CommandLine};
use commands::{
    acl, apply, bench, canary, chaos, client,
    cluster::{self, ClusterCommand},
    consume, doctor,
    function::{self, FunctionCommand},
    group, link, mirror, produce, profile, queue, quota, schema, seal, security, table, tier, topic,
    transaction, user, verify,
};
use std::process::ExitCode;
use support::{
    allocator,
    exit::Exit,
    failure::Failure,
    interrupt::{Interrupt, raise_if_terminated},
    output::{self, Output, OutputFormat},
    session::Session,
    warnings,
};
use tokio::task::JoinSet;

/// Parses the process's arguments, runs the command and returns its exit code.
pub fn run() -> ExitCode {
    run_with_threshold(None)
}

/// Like [`run`], for tests: `long_transaction_ms` replaces the age from which the doctor reports a transaction.
#[doc(hidden)]
pub fn run_with_threshold(long_transaction_ms: Option<u64>) -> ExitCode {
    cairn_sandbox::serve_if_child();
    let mut line = match CommandLine::from_process() {
        Ok(line) => line,
        Err(error) => return print_clap_output(&error),
    };
    line.options.global.long_transaction_ms = long_transaction_ms;
    let output = Output::new(line.options.global.output);
    if line.options.global.output == OutputFormat::Nagios {
        return doctor::nagios_exit(match line.command {
            Command::Doctor(_) => execute(&mut line, output),
            _ => Err(Failure::usage("only `cairn doctor` supports --output nagios")),
        });
    }
    match execute(&mut line, output) {
        Ok(()) => Exit::Done.into(),
        Err(failure) => {
            output.print_failure(&failure);
            raise_if_terminated(failure.exit);
            failure.exit.into()
        }
    }
}

/// Prints help and version on standard output, and usage errors on standard error.
fn print_clap_output(error: &clap::Error) -> ExitCode {
    let exit = if error.use_stderr() { Exit::Usage } else { Exit::Done };
    let arguments = std::env::args_os().skip(1).map(|argument| argument.to_string_lossy().into_owned());
    let failure = || Failure::usage(error.render().to_string().trim().trim_start_matches("error: "));
    match (exit, command_line::requested_format(arguments)) {
        (Exit::Usage, OutputFormat::Nagios) => doctor::nagios_exit(Err(failure())),
        (Exit::Usage, OutputFormat::Json) => {
            Output::new(OutputFormat::Json).print_failure(&failure());
            exit.into()
        }
        // clap repeats a rejected argument as it is.
        (Exit::Usage, format)
            if std::env::args_os().any(|word| word.to_string_lossy().contains(is_control)) =>
        {
            Output::new(format).print_note(error.to_string().trim_end());
            exit.into()
        }
        _ => error.print().map_or_else(|error| Failure::output(&error).exit, |()| exit).into(),
    }
}

fn execute(line: &mut CommandLine, output: Output) -> Result<(), Failure> {
    match &line.command {
        Command::Verify(args) if args.running.is_none() => verify::run(args, output),
        Command::Cluster(ClusterCommand::Recover(args)) => cluster::recover::run(args, output),
        Command::Cluster(ClusterCommand::DeclareLost(args)) => cluster::declare_lost::run(args, output),
        Command::Completions { shell } => completions(*shell),
        Command::Version => {
            let version = env!("CARGO_PKG_VERSION");
            output.print(&serde_json::json!({ "version": version }), || format!("cairn {version}\n"))
        }
        Command::Security(command) => security::run(command, output),
        Command::Profile(command) => profile::run(command, &line.options),
        Command::Cluster(ClusterCommand::Up(_)) => with_runtime(line),
        Command::Mirror(args) => block_on(Box::pin(mirror::run((**args).clone(), &mut line.options, output))),
        Command::Link(command) => block_on(Box::pin(link::run(command, &mut line.options, output))),
        Command::Seal(command) => block_on(Box::pin(seal::run(command, &mut line.options, output))),
        Command::Function(FunctionCommand::Test(args)) if !args.connects() => {
            block_on(Box::pin(function::test::run(args, None, output)))
        }
        Command::Function(FunctionCommand::Worker(args)) if args.writes_tables() => {
            // Otherwise the process would exceed `--table-memory` several times over.
            allocator::return_freed_memory_at_once();
            with_profile(line)
        }
        Command::Consume(args) => args.check(output).and_then(|()| with_profile(line)),
        Command::Produce(args) => args.check().and_then(|()| with_profile(line)),
        _ => with_profile(line),
    }
}

/// Runs a command that connects to a cluster.
fn with_profile(line: &mut CommandLine) -> Result<(), Failure> {
    line.options.global.credentials.fill_from_environment()?;
    profile::apply(&mut line.options)?;
    line.options.global.load_credentials()?;
    with_runtime(line)
}

fn completions(shell: clap_complete::Shell) -> Result<(), Failure> {
    // Generate into memory first, because the generator panics if a write fails.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut CommandLine::command(), "cairn", &mut script);
    output::print_bytes(&script)
}

fn with_runtime(line: &CommandLine) -> Result<(), Failure> {
    block_on(Box::pin(run_async(line)))
}

fn block_on(command: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let runtime = runtime.map_err(|error| Failure::failed(format!("cannot start threads: {error}")))?;
    let done = runtime.block_on(command);
    // Do not wait for threads: one may be blocked indefinitely reading standard input.
    runtime.shutdown_background();
    done
}

async fn run_async(line: &CommandLine) -> Result<(), Failure> {
    // These commands handle signals on their own, because their cleanup may outlast the grace period after Ctrl-C.
    match &line.command {
        Command::Cluster(ClusterCommand::Up(args)) => {
            return cluster::up::run(args, Output::new(line.options.global.output)).await;
        }
        Command::Chaos(args) => return Box::pin(chaos::run(args, &line.options.global)).await,
        _ => {}
    }
    warnings::show(Output::new(line.options.global.output));
    let mut tasks = JoinSet::new();
    let interrupt = match &line.command {
        // These commands must leave a group, deliver their buffered records or delete their topic.
        Command::Consume(_) | Command::Produce(_) | Command::Verify(_) => {
            Interrupt::listen_with_sigterm(&mut tasks)
        }
        _ => Interrupt::listen(&mut tasks),
    };
    // These commands connect on their own, because they also work while no broker is reachable.
    match &line.command {
        Command::Cluster(ClusterCommand::Health(args)) => {
            return tokio::select! {
                done = cluster::health::run(args, &line.options.global, Output::new(line.options.global.output)) => done,
                () = interrupt.pressed() => Err(Failure::interrupted()),
            };
        }
        Command::Doctor(args) => return Box::pin(doctor::run(args, &line.options.global, interrupt)).await,
        Command::Function(FunctionCommand::Worker(args)) => {
            return Box::pin(function::worker::run(args, &line.options.global, interrupt)).await;
        }
        Command::Canary(args) => return Box::pin(canary::run(args, &line.options.global, interrupt)).await,
        _ => {}
    }
    let session = Session::connect(&line.options.global, interrupt.clone()).await;
    let session = session.map_err(|failure| interrupt.name_signal(failure))?;
    match Box::pin(command(&line.command, &session)).await {
        Ok(()) => Ok(()),
        Err(failure) => Err(interrupt.name_signal(session.explain(failure).await)),
    }
}

async fn command(command: &Command, session: &Session) -> Result<(), Failure> {
    match command {
        Command::Topic(command) => session.unless_interrupted(Box::pin(topic::run(command, session))).await,
        Command::Produce(args) => Box::pin(produce::run(args, session)).await,
        Command::Consume(args) => Box::pin(consume::run(args, session)).await,
        Command::Group(command) => session.unless_interrupted(Box::pin(group::run(command, session))).await,
        Command::Queue(command) => session.unless_interrupted(Box::pin(queue::run(command, session))).await,
        Command::Transaction(command) => {
            session.unless_interrupted(Box::pin(transaction::run(command, session))).await
        }
        Command::Client(command) => session.unless_interrupted(Box::pin(client::run(command, session))).await,
        Command::Cluster(command) => {
            session.unless_interrupted(Box::pin(cluster::run(command, session))).await
        }
        Command::Schema(command) => session.unless_interrupted(Box::pin(schema::run(command, session))).await,
        Command::Function(command) => {
            session.unless_interrupted(Box::pin(function::run(command, session))).await
        }
        Command::Table(command) => session.unless_interrupted(Box::pin(table::run(command, session))).await,
        Command::Tier(command) => session.unless_interrupted(Box::pin(tier::run(command, session))).await,
        Command::User(command) => session.unless_interrupted(Box::pin(user::run(command, session))).await,
        Command::Acl(command) => session.unless_interrupted(Box::pin(acl::run(command, session))).await,
        Command::Quota(command) => session.unless_interrupted(Box::pin(quota::run(command, session))).await,
        Command::Apply(args) => session.unless_interrupted(Box::pin(apply::run(args, session))).await,
        Command::Export(args) => session.unless_interrupted(Box::pin(apply::run_export(args, session))).await,
        Command::Bench(command) => bench::run(command, session).await,
        Command::Verify(args) => match &args.running {
            Some(verify::Running::Cluster(args)) => verify::cluster::run(args, session).await,
            None => Ok(()),
        },
        Command::Completions { .. }
        | Command::Version
        | Command::Profile(_)
        | Command::Security(_)
        | Command::Doctor(_)
        | Command::Canary(_)
        | Command::Link(_)
        | Command::Mirror(_)
        | Command::Seal(_)
        | Command::Chaos(_) => Ok(()),
    }
}

//! `cairn function`: deploys, inspects, tests and runs functions.

pub(crate) mod code;
pub(crate) mod deploy;
pub(crate) mod describe;
mod errors;
pub(crate) mod list;
pub(crate) mod logs;
pub(crate) mod manage;
mod metrics;
mod redrive;
pub(crate) mod target;
pub(crate) mod test;
pub(crate) mod worker;

use crate::support::{failure::Failure, session::Session};
use clap::Subcommand;
use target::{Named, PoolArg};

/// Printed at the end of `cairn function --help`.
pub(crate) const EXAMPLES: &str = "\
Examples:
  cairn function worker                                      run the functions; start one or more
  cairn function deploy big --from orders --to big-orders --start end --jq 'select(.amount > 100)'
  cairn function deploy split --from orders --to eu,us --jq . --route .region
  cairn function deploy redact --from users --to clean --wasm redact.wasm --env MODE=strict
  echo '{\"amount\":150}' | cairn function test --jq .amount   try an expression without a cluster
  cairn function list                                        show each function's state and lag
  cairn function redrive big --dry-run                       try the current code on the dead letters
";

/// Subcommands of `function`.
#[derive(Debug, Subcommand)]
pub(crate) enum FunctionCommand {
    /// Create a function, or replace it with a new version
    Deploy(Box<deploy::DeployArgs>),
    /// List the functions of a pool, with their state and lag
    #[command(visible_alias = "ls")]
    List(PoolArg),
    /// Show a function's definition, last error, workers and lag
    Describe(Named),
    /// Print the latest log lines of a function
    #[command(alias = "log")]
    Logs {
        #[command(flatten)]
        function: Named,
        /// Keep printing new lines
        #[arg(short, long)]
        follow: bool,
    },
    /// Stop processing, and keep the function's position
    Pause(Named),
    /// Continue a paused function, or restart one that has stopped
    Resume(Named),
    /// Run a function's current version on its dead letters
    Redrive(redrive::RedriveArgs),
    /// Delete a function and its position; its topics remain
    #[command(visible_alias = "rm")]
    Delete {
        #[command(flatten)]
        function: Named,
        /// Do not ask for confirmation at a terminal
        #[arg(short, long)]
        yes: bool,
    },
    /// Run a function on standard input, and print its outputs
    Test(Box<test::TestArgs>),
    /// Run the functions and tables of a pool until interrupted
    Worker(Box<worker::WorkerArgs>),
}

/// Runs a subcommand that uses the session's connection.
pub(crate) async fn run(command: &FunctionCommand, session: &Session) -> Result<(), Failure> {
    match command {
        FunctionCommand::Deploy(args) => Box::pin(deploy::run(args, session)).await,
        FunctionCommand::List(pool) => Box::pin(list::run(pool, session)).await,
        FunctionCommand::Describe(function) => Box::pin(describe::run(function, session)).await,
        FunctionCommand::Logs { function, follow } => {
            Box::pin(logs::print(&function.pool.pool, &function.name, *follow, session)).await
        }
        FunctionCommand::Pause(function) => Box::pin(manage::pause(function, session)).await,
        FunctionCommand::Resume(function) => Box::pin(manage::resume(function, session)).await,
        FunctionCommand::Redrive(args) => Box::pin(redrive::run(args, session)).await,
        FunctionCommand::Delete { function, yes } => Box::pin(manage::delete(function, *yes, session)).await,
        FunctionCommand::Test(args) => {
            Box::pin(test::run(args, Some(session.client.schemas()), session.output)).await
        }
        FunctionCommand::Worker(_) => Ok(()),
    }
}

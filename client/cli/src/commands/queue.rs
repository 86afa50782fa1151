//! `cairn queue`: lists and describes queues, changes their settings, and lists, redrives and discards their dead jobs.
//! `cairn group` resets and deletes queues.

pub(crate) mod config;
mod dead_jobs;
mod inspect;
mod letters;
mod redrive;

use crate::support::{failure::Failure, session::Session};
use clap::Subcommand;

/// Printed at the end of `cairn queue --help`.
pub(crate) const EXAMPLES: &str = "\
Examples:
  cairn consume jobs --queue workers                                work on records, and accept each printed one
  cairn queue describe workers                                      show waiting, unfinished and dead records
  cairn queue config workers --set share.delivery.count.limit=10
  cairn queue dead-jobs workers                                     list the jobs that were rejected or kept failing
  cairn queue redrive workers                                       deliver them again
";

/// Subcommands of `queue`.
#[derive(Debug, Subcommand)]
pub(crate) enum QueueCommand {
    /// List the queues, with their waiting, unfinished and dead records
    #[command(visible_alias = "ls")]
    List,
    /// Show a queue's members, and its waiting, unfinished and dead records in each partition
    Describe {
        /// Group name of the queue
        name: String,
    },
    /// Show a queue's settings, or change them with --set and --reset; the queue need not exist yet
    Config(config::ConfigArgs),
    /// List the jobs that were rejected or reached the delivery limit, and are not yet redriven or discarded
    DeadJobs(dead_jobs::ListArgs),
    /// Deliver a queue's dead jobs again; no other reader of their topics is affected
    Redrive(redrive::RedriveArgs),
    /// Finish a queue's dead jobs without delivering them, after a confirmation
    Discard(dead_jobs::DiscardArgs),
}

/// Runs the subcommand.
pub(crate) async fn run(command: &QueueCommand, session: &Session) -> Result<(), Failure> {
    match command {
        QueueCommand::List => Box::pin(inspect::list(session)).await,
        QueueCommand::Describe { name } => Box::pin(inspect::describe(name, session)).await,
        QueueCommand::Config(args) => config::run(args, session).await,
        QueueCommand::DeadJobs(args) => Box::pin(dead_jobs::list(args, session)).await,
        QueueCommand::Redrive(args) => Box::pin(redrive::run(args, session)).await,
        QueueCommand::Discard(args) => Box::pin(dead_jobs::discard(args, session)).await,
    }
}

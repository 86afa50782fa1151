//! `cairn queue`: changes a queue's settings and redrives its dead letters. `cairn group` lists, describes, resets and deletes queues.

mod config;
mod redrive;

use crate::support::{failure::Failure, session::Session};
use clap::Subcommand;

/// Printed at the end of `cairn queue --help`.
pub(crate) const EXAMPLES: &str = "\
Examples:
  cairn consume jobs --queue workers                                work on records, and accept each printed one
  cairn group describe workers                                      show waiting, unfinished and dead records
  cairn queue config workers --set share.delivery.count.limit=10
  cairn queue config workers --dead-letter-topic jobs.dead          keep the records that fail
  cairn queue redrive workers                                       send them back to their topic
";

/// Subcommands of `queue`.
#[derive(Debug, Subcommand)]
pub(crate) enum QueueCommand {
    /// Show or change a queue's settings; the queue need not exist yet
    Config(config::ConfigArgs),
    /// Append a queue's dead letters to their original topics, where every consumer sees them again
    Redrive(redrive::RedriveArgs),
}

/// Runs the subcommand.
pub(crate) async fn run(command: &QueueCommand, session: &Session) -> Result<(), Failure> {
    match command {
        QueueCommand::Config(args) => config::run(args, session).await,
        QueueCommand::Redrive(args) => Box::pin(redrive::run(args, session)).await,
    }
}

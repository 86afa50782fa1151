//! `cairn table`: creates, inspects and manages the Iceberg tables that a pool's workers write.

pub(crate) mod create;
mod describe;
mod list;
mod manage;
mod target;

use super::function::{logs, target::PoolArg};
use crate::support::{failure::Failure, session::Session};
use cairn_pool::StartFrom;
use clap::Subcommand;
use target::Named;

/// Printed at the end of `cairn table --help`.
pub(crate) const EXAMPLES: &str = "\
Examples:
  cairn function worker --warehouse file:///lake             write the tables; start one or more
  cairn table create orders --from orders --to file:///lake/orders --format json
  cairn table create users --from users --to shop.users --catalog https://catalog.example.com --format registry
  cairn table describe orders                                show the state, the lag and the last error
  cairn table resume orders --start positions                continue in a link's promoted copy of the topic
";

/// Subcommands of `table`.
#[derive(Debug, Subcommand)]
pub(crate) enum TableCommand {
    /// Append every record of a topic to an Iceberg table, or change a table's format, columns, partitioning or commit interval
    Create(Box<create::CreateArgs>),
    /// List the tables of a pool, with their state and lag
    #[command(visible_alias = "ls")]
    List(PoolArg),
    /// Show a table's definition, last error, losses, workers and lag
    Describe(Named),
    /// Print the latest log lines of a table
    #[command(alias = "log")]
    Logs {
        #[command(flatten)]
        table: Named,
        /// Keep printing new lines
        #[arg(short, long)]
        follow: bool,
    },
    /// Commit the records that were read, and stop writing
    Pause(Named),
    /// Continue a paused table, or restart one that has stopped
    Resume {
        #[command(flatten)]
        table: Named,
        /// Where to continue if the table has the rows of another topic: beginning for a recreated topic, or positions for a
        /// link's copy
        #[arg(long, value_name = "WHERE", value_parser = create::parse_start)]
        start: Option<StartFrom>,
    },
    /// Delete a table's definition; its files remain, and a new definition continues them
    #[command(visible_alias = "rm")]
    Delete(Named),
}

pub(crate) async fn run(command: &TableCommand, session: &Session) -> Result<(), Failure> {
    match command {
        TableCommand::Create(args) => Box::pin(create::run(args, session)).await,
        TableCommand::List(pool) => Box::pin(list::run(pool, session)).await,
        TableCommand::Describe(table) => Box::pin(describe::run(table, session)).await,
        TableCommand::Logs { table, follow } => {
            let key = cairn_pool::table_key(&table.name);
            Box::pin(logs::print(&table.pool.pool, &key, *follow, session)).await
        }
        TableCommand::Pause(table) => Box::pin(manage::pause(table, session)).await,
        TableCommand::Resume { table, start } => Box::pin(manage::resume(table, *start, session)).await,
        TableCommand::Delete(table) => Box::pin(manage::delete(table, session)).await,
    }
}

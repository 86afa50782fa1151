//! `cairn cluster log-level`: shows and changes the log level of running brokers.

use crate::support::{
    exit::Exit,
    failure::Failure,
    session::Session,
    table::{Align, Table, printable},
};
use cairn_client::LogLevels;
use clap::builder::NonEmptyStringValueParser;
use serde_json::{Value, json};

/// Arguments of the command.
#[derive(Debug, clap::Args)]
pub(crate) struct LogLevelArgs {
    /// The level until the broker restarts: error, warn, info, debug, trace, off, or a filter such as info,cairn_quorum=debug
    #[arg(value_name = "LEVEL", value_parser = NonEmptyStringValueParser::new())]
    level: Option<String>,
    /// Restore the level that the broker started with
    #[arg(long, conflicts_with = "level")]
    reset: bool,
    /// Only this broker, instead of all
    #[arg(long, value_name = "ID")]
    broker_id: Option<u32>,
}

/// Runs the command. Fails if any broker's call failed, after printing the results of all.
pub(super) async fn run(args: &LogLevelArgs, session: &Session) -> Result<(), Failure> {
    let admin = session.client.admin();
    let levels = match args.level.is_some() || args.reset {
        true => admin.set_log_level(args.broker_id, args.level.as_deref()).await?,
        false => admin.log_levels(args.broker_id).await?,
    };
    if let Some(broker) = args.broker_id.filter(|_| levels.is_empty()) {
        let failure = Failure::new(Exit::NotFound, format!("broker {broker} does not exist"));
        return Err(failure.advise("list the brokers with: cairn cluster status"));
    }
    if levels.values().any(Result::is_ok) {
        session.output.print(&json(&levels), || text(&levels))?;
    }
    match levels.into_iter().find_map(|(broker, result)| Some((broker, result.err()?))) {
        Some((broker, error)) => {
            let failure = Failure::from(error).detail("broker_id", broker);
            Err(Failure { message: format!("broker {broker}: {}", failure.message), ..failure })
        }
        None => Ok(()),
    }
}

fn json(levels: &LogLevels) -> Value {
    let brokers = levels.iter().map(|(broker, result)| match result {
        Ok(level) => json!({ "broker_id": broker, "level": level.level, "configured": level.configured }),
        Err(error) => json!({ "broker_id": broker, "error": error.to_string() }),
    });
    json!({ "brokers": brokers.collect::<Vec<_>>() })
}

fn text(levels: &LogLevels) -> String {
    let mut table =
        Table::new(&[("BROKER", Align::Right), ("LEVEL", Align::Left), ("CONFIGURED", Align::Left)]);
    for (broker, result) in levels {
        let (level, configured) = match result {
            Ok(level) => (printable(&level.level), printable(&level.configured)),
            Err(_) => ("unknown".into(), "unknown".into()),
        };
        table.row([broker.to_string(), level, configured]);
    }
    table.render()
}

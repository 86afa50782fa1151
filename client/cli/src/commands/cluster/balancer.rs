//! `cairn cluster balancer`: shows the balancer's state and changes its settings.

use crate::support::{failure::Failure, session::Session, table};
use cairn_client::BalancerStatus;
use serde_json::{Value, json};

/// Arguments of `cluster balancer`.
#[derive(Debug, clap::Args)]
pub(crate) struct BalancerArgs {
    #[command(subcommand)]
    command: Option<BalancerCommand>,
}

#[derive(Debug, clap::Subcommand)]
enum BalancerCommand {
    /// Show the settings, the rebalance in progress and the recommended number of brokers; the default subcommand
    Status,
    /// Turn continuous balancing on: the controller starts a rebalance when brokers are unevenly loaded
    On,
    /// Turn continuous balancing off, and cancel a rebalance that it started
    Off,
    /// Set the traffic that one broker can carry, on which the recommended number of brokers is based
    Throughput {
        /// Bytes received and sent per second, including replication, such as 250MiB
        #[arg(value_name = "SIZE", value_parser = throughput)]
        bytes_per_second: u64,
    },
}

fn throughput(text: &str) -> Result<u64, String> {
    match cairn_values::size(text).map_err(|error| error.to_string())? {
        0 => Err("expected at least 1 byte per second".into()),
        bytes => Ok(bytes),
    }
}

/// Runs the command.
pub(super) async fn run(args: &BalancerArgs, session: &Session) -> Result<(), Failure> {
    let admin = session.client.admin();
    match args.command {
        None | Some(BalancerCommand::Status) => {
            let status = admin.balancer_status().await?;
            session.output.print(&status_json(&status), || status_text(&status))
        }
        Some(BalancerCommand::On | BalancerCommand::Off) => {
            let on = matches!(args.command, Some(BalancerCommand::On));
            admin.set_continuous_balancing(on).await?;
            session.output.print(&json!({ "continuous": on }), || {
                format!("continuous balancing is {}\n", on_or_off(on))
            })
        }
        Some(BalancerCommand::Throughput { bytes_per_second }) => {
            admin.set_broker_throughput(bytes_per_second).await?;
            session.output.print(&json!({ "broker_bytes_per_second": bytes_per_second }), || {
                format!("set the throughput of a broker to {}/s\n", table::bytes(bytes_per_second))
            })
        }
    }
}

fn on_or_off(on: bool) -> &'static str {
    if on { "on" } else { "off" }
}

fn status_json(status: &BalancerStatus) -> Value {
    json!({
        "continuous": status.continuous,
        "rebalancing": status.rebalancing,
        "paused": status.paused,
        "moves_planned": status.moves_planned,
        "moves_done": status.moves_done,
        "broker_bytes_per_second": status.broker_bytes_per_second,
        "recommended_brokers": status.recommended_brokers,
    })
}

fn status_text(status: &BalancerStatus) -> String {
    let rebalance = match status.rebalancing {
        true => format!("in progress, {} of {} moves done", status.moves_done, status.moves_planned),
        false => "none in progress".into(),
    };
    let paused = status.paused.as_ref().map(|reason| format!("paused: {}\n", table::printable(reason)));
    format!(
        "continuous balancing: {}\nrebalance: {rebalance}\n{}recommended brokers: {} (at {}/s per broker)\n",
        on_or_off(status.continuous),
        paused.unwrap_or_default(),
        status.recommended_brokers.map_or_else(|| "unknown".into(), |brokers| brokers.to_string()),
        table::bytes(status.broker_bytes_per_second),
    )
}

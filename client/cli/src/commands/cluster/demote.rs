//! `cairn cluster demote`: keeps a broker from delaying writes without moving its replicas.

use super::drain::require_known;
use crate::support::{failure::Failure, session::Session};
use clap::Args;
use serde_json::json;

/// Arguments of `cluster demote`.
#[derive(Debug, Args)]
pub(crate) struct DemoteArgs {
    /// ID of the broker to demote
    #[arg(value_name = "BROKER")]
    number: u32,
    /// End the demotion: the broker rejoins its ISRs and may lead again
    #[arg(long)]
    cancel: bool,
}

/// Begins or ends the demotion.
pub(super) async fn run(args: &DemoteArgs, session: &Session) -> Result<(), Failure> {
    let broker = args.number;
    let before = require_known(broker, session).await?;
    session.client.admin().demote_broker(broker, !args.cancel).await?;
    session.output.print(&json!({ "broker": broker, "demoted": !args.cancel }), || {
        match (args.cancel, before.demotion) {
            (false, _) => format!(
                "broker {broker} is demoted; to end that, run: cairn cluster demote {broker} --cancel\n"
            ),
            (true, Some(_)) => {
                format!("ended the demotion: broker {broker} rejoins its ISRs once it has caught up\n")
            }
            (true, None) => format!("broker {broker} is not demoted\n"),
        }
    })
}

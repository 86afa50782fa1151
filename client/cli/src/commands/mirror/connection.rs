//! Connects to one of the mirror's clusters.

use super::events::print_event;
use crate::support::{exit::Exit, failure::Failure, global_args::GlobalArgs, output::Output, session};
use cairn_client::Client;
use cairn_mirror::{Event, Side};
use std::time::Duration;
use tokio::time::sleep;

const CONNECT_INTERVAL: Duration = Duration::from_secs(1);

/// Connects to one cluster. With `waits`, an unreachable cluster is not an error, because the link may be down.
pub(super) async fn connect(
    global: &GlobalArgs,
    side: Side,
    waits: bool,
    output: Output,
) -> Result<Client, Failure> {
    let mut last_reason = String::new();
    loop {
        let failure = match Box::pin(session::connect(global)).await {
            Ok(client) => return Ok(client),
            Err(failure) => Failure { message: format!("{side}: {}", failure.message), ..failure },
        };
        if !waits || failure.exit != Exit::Unreachable {
            return Err(failure);
        }
        if failure.message != last_reason {
            print_event(output, &Event::Retrying { activity: "connecting", reason: failure.message.clone() });
            last_reason = failure.message;
        }
        sleep(CONNECT_INTERVAL).await;
    }
}

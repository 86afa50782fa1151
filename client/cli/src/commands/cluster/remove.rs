//! `cairn cluster remove-broker`: removes a permanently stopped broker from the cluster's metadata.

use super::drain;
use crate::support::{failure::Failure, session::Session};
use serde_json::json;

/// Removes the broker and prints the result.
pub(super) async fn run(broker: u32, session: &Session) -> Result<(), Failure> {
    drain::require_known(broker, session).await?;
    session.client.admin().remove_broker(broker).await?;
    session
        .output
        .print(&json!({ "broker": broker, "state": "removed" }), || format!("removed broker {broker}\n"))
}

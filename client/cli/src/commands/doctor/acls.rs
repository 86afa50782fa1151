//! Adds the ACLs that can never match, or are too wide, to a [`Snapshot`].

use cairn_client::Security;
use cairn_doctor::Snapshot;
use cairn_proto::v1::{AclFilter, security_client::SecurityClient};
use std::time::Duration;
use tokio::time::timeout;

/// Fits the most ACLs that a cluster can store, with names of the greatest length.
const RESPONSE_BYTES_MAX: usize = 320 << 20;

/// Lists the ACLs at the broker with the newest metadata. A failure adds nothing: the other requests report that broker's faults.
pub(super) async fn collect(snapshot: &mut Snapshot, security: &Security, limit: Duration) {
    let Some(address) = snapshot.newest_address() else { return };
    let Ok(channel) = security.channel(address, "cairn-cli") else { return };
    let mut client = SecurityClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX);
    if let Ok(Ok(listed)) = timeout(limit, client.list_acls(AclFilter::default())).await {
        snapshot.add_acls(listed.into_inner());
    }
}

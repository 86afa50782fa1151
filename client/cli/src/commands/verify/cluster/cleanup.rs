//! Removes what a test of a running cluster has created.

use cairn_client::Client;
use std::time::Duration;

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The timeout for deleting the test group, and again for deleting the test topic.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(10);

/// Deletes the test group and topic. Gives up after a timeout if the cluster is unavailable.
pub(crate) async fn clean_up(name: &str, has_group: bool, client: &Client) {
    let admin = client.admin();
    let _ = tokio::time::timeout(CLEANUP_TIMEOUT, async {
        if has_group {
            // The coordinator may list the group's members for a moment longer.
            while let Err(error) = admin.delete_group_with_dead_jobs(name).await {
                if matches!(error, cairn_client::GroupError::Unknown { .. }) {
                    break;
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
    })
    .await;
    let _ = tokio::time::timeout(CLEANUP_TIMEOUT, admin.delete_topic(name)).await;
}

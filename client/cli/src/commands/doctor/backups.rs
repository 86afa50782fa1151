//! Adds the number of topics that have no backup to a [`Snapshot`]. That is the operator's choice, so it is no finding.

use super::probes::RESPONSE_BYTES_MAX;
use cairn_client::Security;
use cairn_doctor::Snapshot;
use cairn_durable::TopicRole;
use cairn_proto::v1::{
    BackupHealthRequest, StoreCondition, TierMode, TierReport, backup_health_client::BackupHealthClient,
};
use std::time::Duration;
use tokio::time::timeout;

/// Asks the broker with the newest metadata. A failure adds nothing: the other requests report that broker's faults.
pub(super) async fn collect(snapshot: &mut Snapshot, security: &Security, limit: Duration) {
    let Some(Ok(channel)) = snapshot.newest_address().map(|address| security.channel(address, "cairn-cli"))
    else {
        return;
    };
    let mut client = BackupHealthClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX);
    if let Ok(Ok(report)) = timeout(limit, client.get_backup_report(BackupHealthRequest {})).await {
        snapshot.topics_without_backup = report.get_ref().tiering.as_ref().map(topics_without_backup);
    }
}

/// Counts the users' topics of which the store holds nothing.
fn topics_without_backup(report: &TierReport) -> u64 {
    let has_store = report.store.as_ref().is_some_and(|store| store.condition() != StoreCondition::NoStore);
    let topics = report.topics.iter().filter(|topic| !TopicRole::of(&topic.name, false).is_internal());
    topics.filter(|topic| !has_store || topic.mode() == TierMode::Local).count() as u64
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_proto::v1::{StoreReport, TierTopicReport};

    #[test]
    fn only_local_user_topics_count_unless_there_is_no_store() {
        let topics =
            [("a", TierMode::Local), ("b", TierMode::Tiered), ("__transaction_state", TierMode::Local)].map(
                |(name, mode)| TierTopicReport { name: name.into(), mode: mode.into(), ..Default::default() },
            );
        let counts = [StoreCondition::Ok, StoreCondition::NoStore].map(|condition| {
            let store = Some(StoreReport { condition: condition.into(), ..Default::default() });
            topics_without_backup(&TierReport { store, topics: topics.to_vec(), ..Default::default() })
        });
        assert_eq!(counts, [1, 2]);
    }
}

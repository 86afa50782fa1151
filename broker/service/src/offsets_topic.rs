//! Creates internal topics, and defines the settings of the offsets topic and the transactions' topic. Both are compacted and
//! have small segments. A topic that an earlier release created is converted.

use crate::{NewTopic, TopicError, Topics};
use cairn_coordinator::{OFFSETS_TOPIC, transaction::TRANSACTION_TOPIC};
use cairn_metadata::{ClusterState, Command, ProposeError, Rejection, topic_config::CLEANUP_POLICY};
use std::{collections::BTreeMap, time::Duration};

const COMPACT: &str = "compact";
/// The active segment is never compacted, so a new coordinator reads all of it. This bounds the pause after a failover.
const SEGMENT_BYTES: u64 = 4 << 20;

/// The settings of a coordinator's topic. Retention is off, because the topic is the only copy of its data.
pub(super) fn configs() -> BTreeMap<String, String> {
    let segment_bytes = SEGMENT_BYTES.to_string();
    let configs = [
        (CLEANUP_POLICY, COMPACT),
        ("retention.ms", "-1"),
        ("retention.bytes", "-1"),
        ("segment.bytes", segment_bytes.as_str()),
    ];
    configs.map(|(name, value)| (name.to_owned(), value.to_owned())).into()
}

/// Returns the command that gives these settings to the next existing topic that lacks them.
pub(super) fn config_correction(image: &ClusterState) -> Option<Command> {
    // The quorum rejects changes to topics until a restore has created them all.
    if image.tiering.restore.as_ref().is_some_and(|restore| !restore.is_created) {
        return None;
    }
    let transactions = image.topic_by_name(TRANSACTION_TOPIC).filter(|topic| topic.internal);
    let topic = image.topic_by_name(OFFSETS_TOPIC).into_iter().chain(transactions).find(|topic| {
        !topic.config().is_ok_and(|config| config.cleanup.compact && config.segment_bytes <= SEGMENT_BYTES)
    })?;
    Some(Command::AlterTopic {
        topic: topic.id,
        partitions: None,
        assignment: Vec::new(),
        set: configs(),
        reset: Vec::new(),
    })
}

impl Topics {
    /// Creates an internal topic with this name, partition count and settings, unless it exists.
    pub(super) async fn ensure_internal_topic(
        &self,
        name: &str,
        partitions: u32,
        configs: BTreeMap<String, String>,
        timeout: Duration,
    ) -> Result<(), TopicError> {
        if self.base.image().topic_by_name(name).is_some() {
            return Ok(());
        }
        let name = name.to_owned();
        let partitions = Some(partitions);
        let assignment = Vec::new();
        let new = NewTopic {
            name,
            partitions,
            replication_factor: None,
            assignment,
            configs,
            validate_only: false,
        };
        match self.propose_topic(timeout, new, true, None).await {
            // Another request created it first.
            Ok(_) | Err(TopicError::Propose(ProposeError::Rejected(Rejection::TopicExists { .. }))) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Creates the internal offsets topic unless it exists.
    pub(super) async fn ensure_offsets_topic(&self, timeout: Duration) -> Result<(), TopicError> {
        let partitions = self.base.limits().offsets_topic_partitions;
        self.ensure_internal_topic(OFFSETS_TOPIC, partitions, configs(), timeout).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_metadata::{CleanupPolicy, TopicConfig};

    #[test]
    fn offsets_topic_is_compacted_without_retention() {
        let config = TopicConfig::parse(&configs()).expect("valid");
        assert_eq!(config.cleanup, CleanupPolicy { delete: false, compact: true });
        assert_eq!((config.retention_ms, config.segment_bytes), (None, 4 << 20));
        assert!(config_correction(&ClusterState::new()).is_none(), "there is none to correct");
    }
}

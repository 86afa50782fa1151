//! Decides which records a change of settings can delete. Every protocol's changes pass through here. Does no I/O: the
//! partitions' leaders count the records.

use crate::{
    ClusterState, Command, Rejection, TierKind, Topic, TopicConfig,
    topic_config::{
        CLEANUP_POLICY, DELETE_RETENTION_MS, MIN_COMPACTION_LAG_MS, REMOTE_STORAGE_ENABLE, RETENTION_BYTES,
        RETENTION_MS,
    },
};
use cairn_base::ids::TopicId;

/// The records of a partition that a change puts up for deletion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeletionRule {
    /// Those that only the remote store has.
    RemoteOnly,
    /// Those older than this many milliseconds.
    OlderThan(i64),
    /// The oldest ones, until this many bytes remain.
    Beyond(u64),
    /// Any record, because compaction begins.
    Any,
}

/// One way in which a change can delete a topic's records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeletionRisk {
    /// The affected topic.
    pub topic: TopicId,
    /// The setting whose new value causes it.
    pub setting: &'static str,
    /// The affected records.
    pub rule: DeletionRule,
}

impl ClusterState {
    /// Returns how `command` can delete records by changing settings. The risks of one topic are adjacent.
    ///
    /// # Errors
    /// The command would be rejected.
    pub fn deletion_risks(&self, command: &Command) -> Result<Vec<DeletionRisk>, Rejection> {
        let mut changed = self.clone();
        changed.apply(self.index.next(), command)?;
        let topics = match command {
            Command::AlterTopic { topic, .. } => Vec::from_iter(self.topic(*topic)),
            Command::AlterTopicDefaults { .. } => self.topics.values().collect(),
            _ => return Ok(Vec::new()),
        };
        let mut risks = Vec::new();
        for before in topics {
            let Some(after) = changed.topic(before.id) else { continue };
            let mut causes = stricter_limits(&before.config()?, &after.config()?);
            if self.stops_tiering(before, after) {
                causes.push((REMOTE_STORAGE_ENABLE, DeletionRule::RemoteOnly));
            }
            risks.extend(causes.into_iter().map(|(setting, rule)| DeletionRisk {
                topic: before.id,
                setting,
                rule,
            }));
        }
        Ok(risks)
    }

    fn stops_tiering(&self, before: &Topic, after: &Topic) -> bool {
        self.tier_kind(before) == Some(TierKind::Tier) && !after.tier_settings().is_enabled()
    }
}

/// Returns each limit that keeps fewer records than before, with the setting that tightened it.
pub(super) fn stricter_limits(
    before: &TopicConfig,
    after: &TopicConfig,
) -> Vec<(&'static str, DeletionRule)> {
    let mut limits = Vec::new();
    if after.cleanup.delete {
        // Without `delete` in the policy, the old limits had no effect.
        let had_limits = before.cleanup.delete;
        let cause = |setting| if had_limits { setting } else { CLEANUP_POLICY };
        let age = lowered(before.retention_ms.filter(|_| had_limits), after.retention_ms);
        limits.extend(age.map(|ms| (cause(RETENTION_MS), DeletionRule::OlderThan(ms))));
        let size = lowered(before.retention_bytes.filter(|_| had_limits), after.retention_bytes);
        limits.extend(size.map(|bytes| (cause(RETENTION_BYTES), DeletionRule::Beyond(bytes))));
    }
    if after.cleanup.compact && !before.cleanup.compact {
        limits.push((CLEANUP_POLICY, DeletionRule::Any));
    } else if after.cleanup.compact {
        let ages = [
            (MIN_COMPACTION_LAG_MS, before.compaction_lag_min_ms, after.compaction_lag_min_ms),
            (DELETE_RETENTION_MS, before.delete_retention_ms, after.delete_retention_ms),
        ];
        let lower = ages.into_iter().filter(|(_, before, after)| after < before);
        limits.extend(lower.map(|(setting, _, ms)| (setting, DeletionRule::OlderThan(ms))));
    }
    limits
}

/// Returns the new limit if it is lower. `None` is unlimited.
fn lowered<T: Copy + Ord>(before: Option<T>, after: Option<T>) -> Option<T> {
    after.filter(|after| before.is_none_or(|before| *after < before))
}

#[cfg(test)]
mod tests {
    use super::{DeletionRule::*, *};
    use crate::{
        apply::tiering::tests::{COMPACT, OFF, ON, with_store},
        testing::{map, topic_id},
    };

    const WEEK_MS: i64 = 7 * 24 * 3_600_000;
    const FOREVER: (&str, &str) = (RETENTION_MS, "-1");

    fn risks(configs: &[(&str, &str)], command: &Command) -> Vec<(&'static str, DeletionRule)> {
        let mut cluster = with_store(1);
        cluster.create_on(1, configs, &[1]);
        let risks = cluster.state.deletion_risks(command).unwrap();
        risks.into_iter().map(|risk| (risk.setting, risk.rule)).collect()
    }

    fn alter(set: &[(&str, &str)], reset: &[&str]) -> Command {
        let reset = reset.iter().map(|name| (*name).to_owned()).collect();
        Command::AlterTopic {
            topic: topic_id(1),
            partitions: None,
            assignment: Vec::new(),
            set: map(set),
            reset,
        }
    }

    #[test]
    fn set_or_reset_names_the_setting_that_deletes() {
        assert_eq!(risks(&[], &alter(&[(RETENTION_MS, "5")], &[])), [(RETENTION_MS, OlderThan(5))]);
        assert_eq!(risks(&[], &alter(&[(RETENTION_BYTES, "5")], &[])), [(RETENTION_BYTES, Beyond(5))]);
        assert_eq!(risks(&[], &alter(&[COMPACT], &[])), [(CLEANUP_POLICY, Any)]);
        assert_eq!(risks(&[FOREVER], &alter(&[], &[RETENTION_MS])), [(RETENTION_MS, OlderThan(WEEK_MS))]);
        let reset_policy = alter(&[(RETENTION_MS, "5")], &[CLEANUP_POLICY]);
        assert_eq!(risks(&[COMPACT], &reset_policy), [(CLEANUP_POLICY, OlderThan(5))]);
        let lag = [COMPACT, (MIN_COMPACTION_LAG_MS, "9")];
        let reset_lag = alter(&[], &[MIN_COMPACTION_LAG_MS]);
        assert_eq!(risks(&lag, &reset_lag), [(MIN_COMPACTION_LAG_MS, OlderThan(0))]);
    }

    #[test]
    fn turning_tiering_off_deletes_the_records_that_only_the_store_has() {
        for command in [alter(&OFF[..1], &[]), alter(&OFF[1..], &[ON.0]), alter(&[], &[ON.0])] {
            assert_eq!(risks(&[ON, OFF[1]], &command), [(REMOTE_STORAGE_ENABLE, RemoteOnly)]);
        }
    }

    #[test]
    fn default_affects_only_topics_without_their_own_value() {
        let default = Command::AlterTopicDefaults { set: map(&[(RETENTION_MS, "5")]), reset: Vec::new() };
        assert_eq!(risks(&[], &default), [(RETENTION_MS, OlderThan(5))]);
        assert_eq!(risks(&[FOREVER], &default), []);
    }

    #[test]
    fn longer_limits_and_dropped_backups_delete_nothing() {
        assert_eq!(risks(&[], &alter(&[FOREVER], &[])), []);
        assert_eq!(risks(&[(RETENTION_MS, "5")], &alter(&[], &[RETENTION_MS])), []);
        assert_eq!(risks(&[COMPACT], &alter(&[(RETENTION_MS, "5")], &[])), []);
        assert_eq!(risks(&[ON, COMPACT], &alter(OFF, &[])), []);
    }
}

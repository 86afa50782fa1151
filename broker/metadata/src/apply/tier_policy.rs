//! Decides which topics use the remote store, and how.
//!
//! A topic that is only backed up has the kind [`TierKind::Backup`]. Its log stays complete on the replicas, and neither its
//! retention nor its start depends on the store.
//!
//! State topics are recognized by name, because a setting made at creation would miss existing topics. Changing that rule
//! needs a feature level. `remote.storage.enable` has no cluster-wide default, because resetting it would delete the only
//! copy of records in every topic.

use crate::{ClusterState, TierKind, TierPolicy, TieringState, Topic};
use cairn_base::levels::{Feature, FeatureLevel};
use cairn_durable::TopicRole;

impl ClusterState {
    /// What the topic uses the store for, if anything.
    pub fn tier_kind(&self, topic: &Topic) -> Option<TierKind> {
        self.tiering.kind_at(self.feature_level, topic)
    }

    /// How the topic uses the store; `None` if it does not.
    pub fn tier_policy(&self, topic: &Topic) -> Option<TierPolicy> {
        self.tiering.policy_at(self.feature_level, topic)
    }

    /// Whether the policy of a topic may have changed although its settings have not.
    pub fn changes_tier_policies_since(&self, earlier: &Self) -> bool {
        self.feature_level != earlier.feature_level || self.tiering.changes_policies_since(&earlier.tiering)
    }
}

impl TieringState {
    /// How the topic uses the store by the rules of `level`, which may be that of a backup.
    pub fn policy_at(&self, level: FeatureLevel, topic: &Topic) -> Option<TierPolicy> {
        self.kind_at(level, topic)?;
        Some(topic.tier_settings().policy(self.accepts_commits()))
    }

    fn kind_at(&self, level: FeatureLevel, topic: &Topic) -> Option<TierKind> {
        let settings = topic.tier_settings();
        if settings.is_enabled() && !topic.internal {
            return Some(settings.kind());
        }
        if !self.has_store() {
            return None;
        }
        let is_backed_up = match TopicRole::of(&topic.name, topic.accepts_dead_letters()) {
            TopicRole::Groups | TopicRole::Schemas if settings.is_compacted() => true,
            _ if topic.internal || !level.allows(Feature::BackupPolicies) => false,
            role => settings.wants_backup(role.is_backed_up()),
        };
        is_backed_up.then_some(TierKind::Backup)
    }
}

#[cfg(test)]
mod tests {
    use crate::{
        Command, TierKind,
        apply::tiering::tests::{
            COMPACT, ON, alter, assert_survives_snapshot, at_level, commit, named, offsets, set_store,
            with_store,
        },
        testing::{Cluster, map, topic_id},
    };
    use cairn_base::levels::FeatureLevel;

    const BACKUP: Option<TierKind> = Some(TierKind::Backup);
    const SETTING: &str = "remote.backup.enable";

    fn kind(cluster: &Cluster, topic: u128) -> Option<TierKind> {
        cluster.state.tier_kind(cluster.state.topic(topic_id(topic)).unwrap())
    }

    #[test]
    fn existing_state_topics_are_backed_up_once_the_cluster_has_the_level_and_a_store() {
        for is_store_first in [true, false] {
            let mut cluster = at_level(1, FeatureLevel(3));
            for command in [
                named(1, "cairn-functions-default", &[COMPACT]),
                named(2, "cairn-function-status-default", &[COMPACT]),
                named(3, "cairn-mirror-east", &[COMPACT]),
                named(4, "big-dead-letters", &[]),
                named(5, "jobs.dead", &[("errors.deadletterqueue.group.enable", "true")]),
                named(6, "orders", &[]),
            ] {
                cluster.apply(command).unwrap();
            }
            let raise = Command::RaiseLevel {
                level: FeatureLevel(4),
                brokers: cluster.state.registrations().collect(),
            };
            let [first, second] = if is_store_first { [set_store(1), raise] } else { [raise, set_store(1)] };
            cluster.apply(first).unwrap();
            assert_eq!([1, 2, 3, 4, 5, 6].map(|topic| kind(&cluster, topic)), [None; 6]);
            let before = cluster.state.clone();
            cluster.apply(second).unwrap();
            assert!(cluster.state.changes_tier_policies_since(&before));
            assert_eq!([1, 2, 3, 4, 5].map(|topic| kind(&cluster, topic)), [BACKUP; 5]);
            assert_eq!(kind(&cluster, 6), None);
        }
    }

    #[test]
    fn backup_deletes_nothing_locally_and_rejects_no_setting() {
        let mut cluster = with_store(1);
        let conflicting = [("local.retention.ms", "-1"), ("remote.log.copy.disable", "true")];
        cluster.apply(named(1, "big-dead-letters", &conflicting)).unwrap();
        cluster.apply(commit(&cluster, 1, 0..5)).unwrap();
        let policy = cluster.state.tier_policy(cluster.state.topic(topic_id(1)).unwrap()).unwrap();
        assert!(policy.uploads && !policy.deletes_locally);
        cluster.apply(alter(&[COMPACT])).unwrap();
        assert_eq!(offsets(&cluster, 1), Some(0..5));
        cluster.apply(alter(&[(SETTING, "false")])).unwrap();
        assert_eq!((kind(&cluster, 1), offsets(&cluster, 1)), (None, None));
    }

    #[test]
    fn one_default_backs_up_existing_and_later_topics() {
        let default =
            |value| Command::AlterTopicDefaults { set: map(&[(SETTING, value)]), reset: Vec::new() };
        let error = at_level(1, FeatureLevel(3)).state.encode_proposal(&default("true")).unwrap_err();
        assert!(error.to_string().contains("needs feature level 4"), "{error}");
        let mut cluster = with_store(1);
        for command in [
            named(1, "earlier", &[]),
            default("true"),
            named(2, "later", &[]),
            named(3, "excepted", &[(SETTING, "false")]),
            named(4, "tiered", &[ON]),
            named(5, "__transaction_state", &[COMPACT]),
            named(6, "big-dead-letters", &[]),
        ] {
            cluster.apply(command).unwrap();
        }
        let kinds = |cluster: &Cluster| [1, 2, 3, 4, 5, 6].map(|topic| kind(cluster, topic));
        assert_eq!(kinds(&cluster), [BACKUP, BACKUP, None, Some(TierKind::Tier), None, BACKUP]);
        cluster.apply(commit(&cluster, 1, 0..5)).unwrap();
        assert_survives_snapshot(&cluster.state);
        cluster.apply(default("false")).unwrap();
        assert_eq!(kinds(&cluster), [None, None, None, Some(TierKind::Tier), None, BACKUP]);
        assert_eq!(offsets(&cluster, 1), None);
    }
}

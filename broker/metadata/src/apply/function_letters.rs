//! Ends the expiry of the dead letters of functions that an earlier release has deployed, once, when the feature level rises.
//!
//! A deployment now creates the topic without retention limits. A worker cannot correct an older topic, because it has no
//! permission to change settings. The metadata does not list functions, so the rule recognizes a topic by what a deployment gave it.

use crate::{
    ClusterState, Topic,
    topic_config::{CLEANUP_POLICY, RETENTION_BYTES, RETENTION_MS},
};
use cairn_durable::TopicRole;
use std::sync::Arc;

impl ClusterState {
    /// Turns off the retention limits that such topics have only from a default.
    pub(super) fn keep_function_letters(&mut self) {
        if !self.names.keys().any(|name| matches!(TopicRole::of(name, false), TopicRole::Functions(_))) {
            return;
        }
        for topic in self.topics.clone().values().filter(|topic| is_from_deployment(topic)) {
            let mut topic = Topic::clone(topic);
            for name in [RETENTION_BYTES, RETENTION_MS] {
                topic.configs.entry(name.to_owned()).or_insert_with(|| "-1".to_owned());
            }
            // A tiered topic without uploads must keep the total retention that equals its local one.
            if topic.config().is_ok() {
                self.topics.insert(topic.id, Arc::new(topic));
            }
        }
    }
}

/// A deployment states the cleanup policy, and a queue's set-up does not. A link manages the settings of its copies.
fn is_from_deployment(topic: &Topic) -> bool {
    let role = TopicRole::of(&topic.name, topic.accepts_dead_letters());
    matches!(role, TopicRole::FunctionDeadLetters(_) | TopicRole::DeadLetters)
        && topic.configs.get(CLEANUP_POLICY).is_some_and(|policy| policy == "delete")
        && topic.active_link().is_none()
}

#[cfg(test)]
mod tests {
    use crate::{
        Command,
        apply::tiering::tests::{at_level, named},
        testing::topic_id,
        topic_config::DEAD_LETTERS_ENABLE,
    };
    use cairn_base::levels::Feature;

    #[test]
    fn raised_level_ends_only_the_default_expiry_of_a_functions_letters() {
        const WEEK_MS: Option<i64> = Some(604_800_000);
        let policy = ("cleanup.policy", "delete");
        let marker = (DEAD_LETTERS_ENABLE, "true");
        let retentions = |other_topic: &str| {
            let mut cluster = at_level(3, Feature::MetadataFormat6.level());
            for command in [
                named(1, "big-dead-letters", &[policy]),
                named(2, "failed", &[policy, marker]),
                named(3, "chosen-dead-letters", &[policy, ("retention.ms", "5000000")]),
                named(4, "jobs.dead", &[marker]),
                named(5, "orders", &[policy]),
                named(6, other_topic, &[]),
            ] {
                cluster.apply(command).unwrap();
            }
            let brokers = cluster.state.registrations().collect();
            cluster.apply(Command::RaiseLevel { level: Feature::MetadataFormat7.level(), brokers }).unwrap();
            [1, 2, 3, 4, 5]
                .map(|id| cluster.state.topic(topic_id(id)).unwrap().config().unwrap().retention_ms)
        };
        assert_eq!(retentions("cairn-functions-default"), [None, None, Some(5_000_000), WEEK_MS, WEEK_MS]);
        assert_eq!(retentions("no-pool"), [WEEK_MS, WEEK_MS, Some(5_000_000), WEEK_MS, WEEK_MS]);
    }
}

//! A mirror's options, and the rules that select and name topics. Does no I/O.

use cairn_client::{Compression, TopicSummary};
use cairn_link_state::link_of_topic;
use cairn_pool::{is_function_group, is_pool_topic};
use regex_lite::Regex;
use std::{collections::BTreeMap, num::NonZeroU32, time::Duration};

/// A mirror's state topic and its transactional id are this prefix and the mirror's name.
pub const STATE_TOPIC_PREFIX: &str = "cairn-mirror-";
/// Each cluster has its own canary, which must read only its own probes.
const CANARY_TOPIC: &str = "cairn-canary";
/// A sealer's group describes an evidence directory for the source's offsets, which the target does not share.
const SEALER_GROUP_PREFIX: &str = "cairn-seal.";
/// The schema registry's topic: the one internal topic that a mirror can copy, if the options name it.
pub(crate) const SCHEMAS_TOPIC: &str = "_schemas";

/// What a mirror copies, and how.
#[derive(Clone, Debug)]
pub struct Options {
    /// Identifies the mirror on the target. The default is the source's cluster id.
    pub name: Option<String>,
    /// Topics to copy. They must exist when the mirror starts.
    pub topics: Vec<String>,
    /// Also copies the topics that match, including those that are created later.
    pub include: Option<Regex>,
    /// Removes topics from those that match `include`.
    pub exclude: Option<Regex>,
    /// Is put before each topic's name on the target.
    pub prefix: String,
    /// Settings of the target topics that replace the source's.
    pub settings: BTreeMap<String, String>,
    /// The groups whose offsets are translated.
    pub groups: Option<Regex>,
    /// Whether copied records get the header that prevents loops.
    pub origin_header: bool,
    /// The most bytes to send per second, counted before compression.
    pub bytes_per_second_max: Option<NonZeroU32>,
    /// The compression of the batches that go to the target.
    pub compression: Compression,
    /// The most bytes of records in one transaction. The consumer buffers half as much.
    pub buffer_bytes: usize,
    /// How long a transaction waits for more records.
    pub commit_interval: Duration,
    /// The time between checks of the source's topics, end offsets and groups.
    pub refresh_interval: Duration,
    /// Whether a loss ends the mirror. Otherwise the mirror reports it and continues.
    pub stop_on_loss: bool,
    /// Whether to copy records again if the mirror cannot find its position in a restored target, or if an earlier release left a gap
    /// there. Otherwise it ends.
    pub accept_repeats: bool,
    /// Whether to copy records whose schema ids name other schemas in the target's registry. Otherwise their topic stops.
    pub ignore_schema_ids: bool,
    /// Whether the mirror ends once it has copied the records that existed at its start.
    pub exit_at_end: bool,
}

/// Returns whether a topic holds the state of one cluster's tools, so that no pattern selects it.
pub fn is_local_topic(name: &str) -> bool {
    name.starts_with(STATE_TOPIC_PREFIX)
        || name == CANARY_TOPIC
        || is_pool_topic(name)
        || link_of_topic(name).is_some()
}

/// Returns whether a group's offsets must stay in their cluster. A function's offsets are valid only together with its outputs:
/// copied ones could pass input whose outputs the target lacks, or move a paused function of the target.
pub fn is_local_group(group: &str) -> bool {
    is_function_group(group) || group.starts_with(SEALER_GROUP_PREFIX)
}

impl Options {
    /// Returns whether the mirror copies this source topic.
    pub(crate) fn selects(&self, topic: &TopicSummary) -> bool {
        let name = &topic.name;
        let matches =
            |pattern: &Option<Regex>| pattern.as_ref().is_some_and(|pattern| pattern.is_match(name));
        let is_matched = matches(&self.include) && !matches(&self.exclude) && !is_local_topic(name);
        let is_named = self.topics.contains(name);
        if topic.internal { is_named && name == SCHEMAS_TOPIC } else { is_named || is_matched }
    }

    /// Returns whether the mirror translates this group's offsets.
    pub(crate) fn selects_group(&self, group: &str) -> bool {
        !is_local_group(group) && self.groups.as_ref().is_some_and(|pattern| pattern.is_match(group))
    }

    /// Returns a topic's name on the target.
    pub(crate) fn target_name(&self, topic: &str) -> String {
        format!("{}{topic}", self.prefix)
    }

    /// Returns the target topic of which a source topic appears to be a copy. Two mirrors with prefixes would otherwise
    /// create `a.orders`, `b.a.orders`, `a.b.a.orders` and so on without end.
    pub(crate) fn returned_copy_of<'a>(
        &self,
        topic: &'a str,
        is_on_target: impl Fn(&str) -> bool,
    ) -> Option<&'a str> {
        if self.prefix.is_empty() || self.topics.iter().any(|named| named == topic) {
            return None;
        }
        let suffixes = topic.char_indices().filter_map(|(at, _)| topic.get(at..));
        suffixes.filter(|suffix| suffix.starts_with(&self.prefix)).find(|suffix| is_on_target(suffix))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options() -> Options {
        Options {
            name: None,
            topics: vec!["named-tmp".into()],
            include: Regex::new("^.*$").ok(),
            exclude: Regex::new("^.*-tmp$").ok(),
            prefix: "a.".into(),
            settings: BTreeMap::new(),
            groups: None,
            origin_header: true,
            bytes_per_second_max: None,
            compression: Compression::None,
            buffer_bytes: 1,
            commit_interval: Duration::ZERO,
            refresh_interval: Duration::ZERO,
            stop_on_loss: false,
            accept_repeats: false,
            ignore_schema_ids: false,
            exit_at_end: false,
        }
    }

    #[test]
    fn pattern_omits_excluded_internal_and_state_topics() {
        let selects = |name: &str, internal| {
            let name = name.to_owned();
            let topic_id = String::new();
            options().selects(&TopicSummary {
                name,
                topic_id,
                partitions: 1,
                replication_factor: 1,
                internal,
            })
        };
        assert!(selects("orders", false) && selects("named-tmp", false));
        assert!(!selects("other-tmp", false) && !selects("__consumer_offsets", true));
        assert!(
            !selects("named-tmp", true) && !selects(SCHEMAS_TOPIC, true) && selects(SCHEMAS_TOPIC, false)
        );
        assert!(!selects("cairn-mirror-edge", false) && !selects("cairn-canary", false));
        assert!(!selects("cairn-functions-default", false) && !selects("cairn-function-status-a", false));
        assert!(selects("big-dead-letters", false));
    }

    #[test]
    fn group_pattern_omits_functions_and_sealers() {
        let options = Options { groups: Regex::new("^.*$").ok(), ..options() };
        let groups = ["billing", "cairn-function-big", "cairn-function-a:big", "cairn-seal.orders.1"];
        assert_eq!(groups.map(|group| options.selects_group(group)), [true, false, false, false]);
    }

    #[test]
    fn copy_that_came_back_is_recognized_only_if_its_original_is_on_the_target() {
        let returned = |topic| options().returned_copy_of(topic, |name| name == "a.orders");
        assert_eq!(returned("b.a.orders"), Some("a.orders"));
        assert_eq!([returned("orders"), returned("data.points"), returned("b.orders")], [None; 3]);
    }
}

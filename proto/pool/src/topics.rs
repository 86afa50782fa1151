//! The topics that a deployment needs: the pool's two, and the function's dead-letter topic.

use crate::{
    MODULES_PARTITION, STATUS_RETENTION, Spec, definitions_topic, function_of_dead_letter_topic, status_topic,
};

/// The setting by which brokers recognize a dead-letter topic without the default name, and so back it up.
const DEAD_LETTER_MARKER: &str = "errors.deadletterqueue.group.enable";

/// The settings that would let dead letters expire. A deployment sets them to -1, unless the topic has its own value.
pub const DEAD_LETTER_LIMITS: [&str; 2] = ["retention.bytes", "retention.ms"];

/// Small segments let compaction keep the topics short, because every command reads all of them. The other settings override
/// cluster-wide defaults that could lose or reject records.
const POOL_SETTINGS: [(&str, &str); 7] = [
    ("deletion.protection", "true"),
    ("max.message.bytes", "1048588"),
    ("message.timestamp.type", "LogAppendTime"),
    ("min.compaction.lag.ms", "0"),
    ("segment.bytes", "1048588"),
    ("segment.ms", "600000"),
    ("unclean.leader.election.enable", "false"),
];
const DEFINITIONS_SETTINGS: [(&str, &str); 3] =
    [("cleanup.policy", "compact"), ("delete.retention.ms", "86400000"), ("durability", "fsync")];
/// Room for the headers that a dead letter adds to its input record.
const DEAD_LETTER_HEADER_BYTES: i32 = 64 << 10;

/// A topic that a deployment creates if it is missing. It gets the cluster's default replication factor, or the input's if that
/// is higher, so that the function survives every failure that its input survives.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NeededTopic {
    /// The topic's name.
    pub name: String,
    /// Its number of partitions.
    pub partitions: u32,
    /// Its settings.
    pub settings: Vec<(&'static str, String)>,
}

/// Lists a pool's own topics in the order of their creation.
#[must_use]
pub fn pool_topics(pool: &str) -> Vec<NeededTopic> {
    let pool_topic = |name: String, partitions: u32, own: &[(&'static str, &str)]| {
        let mut settings: Vec<_> =
            POOL_SETTINGS.iter().map(|(key, value)| (*key, (*value).to_owned())).collect();
        settings.extend(own.iter().map(|(key, value)| (*key, (*value).to_owned())));
        NeededTopic { name, partitions, settings }
    };
    let retention = STATUS_RETENTION.as_millis().to_string();
    let status_settings = [("cleanup.policy", "compact,delete"), ("retention.ms", retention.as_str())];
    vec![
        pool_topic(status_topic(pool), 1, &status_settings),
        pool_topic(definitions_topic(pool), 2, &DEFINITIONS_SETTINGS),
    ]
}

/// Lists the topics of a function in the order of their creation. `input_bytes_max` is the input's `max.message.bytes`, if the
/// caller may read it.
#[must_use]
pub fn needed_topics(pool: &str, spec: &Spec, input_bytes_max: Option<&str>) -> Vec<NeededTopic> {
    let mut topics = pool_topics(pool);
    if let Some(name) = spec.dead_letters() {
        // The function has passed a failed record, so its letter is the only sign that it has no output.
        let mut settings = vec![
            ("cleanup.policy", "delete".to_owned()),
            ("retention.bytes", "-1".to_owned()),
            ("retention.ms", "-1".to_owned()),
        ];
        if let Some(bytes) = input_bytes_max.and_then(|bytes| bytes.parse::<i32>().ok()) {
            settings.push(("max.message.bytes", bytes.saturating_add(DEAD_LETTER_HEADER_BYTES).to_string()));
        }
        if function_of_dead_letter_topic(name).is_none() {
            settings.push((DEAD_LETTER_MARKER, "true".to_owned()));
        }
        topics.push(NeededTopic { name: name.to_owned(), partitions: 1, settings });
    }
    topics
}

/// Selects the settings to set to -1 on an existing dead-letter topic. `defaults` has the name and value of each setting that the topic
/// does not set itself. The result is empty if no default would delete a letter.
#[must_use]
pub fn limits_to_lift<'a>(defaults: impl Iterator<Item = (&'a str, &'a str)>) -> Vec<&'a str> {
    let limits: Vec<_> = defaults.filter(|(name, _)| DEAD_LETTER_LIMITS.contains(name)).collect();
    if limits.iter().all(|(_, value)| *value == "-1") {
        return Vec::new();
    }
    limits.into_iter().map(|(name, _)| name).collect()
}

/// Whether an existing topic would keep a pool's definitions. `cleanup_policy` is `None` if the caller may not read it.
#[must_use]
pub fn can_store_definitions(partitions: u32, cleanup_policy: Option<&str>) -> bool {
    matches!(cleanup_policy, None | Some("compact")) && partitions > MODULES_PARTITION
}

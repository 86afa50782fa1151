//! Reads a topic's cleanup settings, and explains when a topic without compaction loses a key.

use super::matches::Matches;
use crate::support::{
    failure::Failure,
    table::{bytes, duration},
    values::format_timestamp,
};
use cairn_client::TopicDescription;
use cairn_values::text::operand_with;

fn setting<'a>(topic: &'a TopicDescription, name: &str) -> &'a str {
    topic.configs.iter().find(|entry| entry.name == name).map_or("", |entry| &entry.value)
}

pub(super) fn has_policy(topic: &TopicDescription, policy: &str) -> bool {
    setting(topic, "cleanup.policy").split(',').any(|listed| listed.trim() == policy)
}

/// Returns a numeric setting, or `None` if it is unlimited.
pub(super) fn limit(topic: &TopicDescription, name: &str) -> Option<u64> {
    setting(topic, name).parse().ok()
}

/// Returns the failure for a topic that is not compacted.
pub(super) fn explain(topic: &TopicDescription, found: &Matches) -> Failure {
    let name = &topic.summary.name;
    let retention = |name| limit(topic, name).filter(|_| has_policy(topic, "delete"));
    let by_age = retention("retention.ms");
    let by_size = retention("retention.bytes");
    let expires_ms =
        by_age.filter(|_| found.values > 0).map(|ms| found.newest_ms.saturating_add_unsigned(ms));
    let fate = match (by_age.zip(expires_ms), by_size) {
        _ if found.values == 0 => String::new(),
        (Some((retention_ms, expires_ms)), _) => format!(
            ". By its timestamp the newest reaches retention.ms ({}) at {}, and is deleted once the rest of its segment has too",
            duration(retention_ms),
            format_timestamp(expires_ms)
        ),
        (None, Some(limit)) => {
            format!(". They stay until newer records fill retention.bytes ({})", bytes(limit))
        }
        (None, None) => ". Retention never deletes them".into(),
    };
    let message =
        format!("topic '{name}' is not compacted, so nothing was erased. It has {}{fate}", found.describe());
    let failure = Failure::failed(message).detail("values", found.values).detail("expires_ms", expires_ms);
    let command = |(partition, last): (&u32, &i64)| {
        let options = format!("--partition {partition} --before {}", last + 1);
        format!("cairn topic delete-records {}", operand_with(name, &options))
    };
    match Vec::from_iter(found.last_offsets.iter().map(command)).join("; ") {
        commands if commands.is_empty() => failure,
        commands => {
            failure.advise(format!("to delete them now, together with all earlier records: {commands}"))
        }
    }
}

//! Creates the topics that a deployment needs: the pool's two, and the function's dead-letter topic.

use crate::PoolError;
use cairn_client::{Admin, AdminError, NewTopic, TopicDescription};
use cairn_pool::{
    MODULES_PARTITION, STATUS_RETENTION, Spec, definitions_topic, function_of_dead_letter_topic,
    is_pool_topic, status_topic,
};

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

/// Creates the topics that are missing, and returns their names. Existing topics keep their settings.
pub(crate) async fn create_missing(
    admin: &Admin,
    pool: &str,
    spec: &Spec,
    input: &TopicDescription,
) -> Result<Vec<String>, PoolError> {
    let configure = |topic, settings: &[(&str, &str)]| {
        settings.iter().fold(topic, |topic: NewTopic, (key, value)| topic.config(*key, *value))
    };
    let pool_topic = |name: &str| configure(NewTopic::named(name), &POOL_SETTINGS);
    let status = status_topic(pool);
    let definitions = definitions_topic(pool);
    let retention = STATUS_RETENTION.as_millis().to_string();
    let status_settings = [("cleanup.policy", "compact,delete"), ("retention.ms", retention.as_str())];
    let mut wanted = vec![
        (status.as_str(), configure(pool_topic(&status).partitions(1), &status_settings)),
        (definitions.as_str(), configure(pool_topic(&definitions).partitions(2), &DEFINITIONS_SETTINGS)),
    ];
    wanted.extend(spec.dead_letters().map(|name| (name, dead_letter_topic(name, input))));
    let mut created = Vec::new();
    for (name, topic) in wanted {
        match admin.describe_topic(name).await {
            Ok(found) if name == definitions => check_definitions_topic(&found)?,
            Ok(_) => {}
            Err(AdminError::UnknownTopic { .. }) => {
                match create(admin, marked(admin, name, topic).await?, input).await {
                    Ok(()) => created.push(name.to_owned()),
                    // A concurrent deployment has created it.
                    Err(AdminError::TopicExists { .. }) => {}
                    Err(error) => return Err(error.into()),
                }
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(created)
}

fn dead_letter_topic(name: &str, input: &TopicDescription) -> NewTopic {
    let topic = NewTopic::named(name).partitions(1).config("cleanup.policy", "delete");
    match setting(input, "max.message.bytes").and_then(|bytes| bytes.parse::<i32>().ok()) {
        Some(bytes) => {
            topic.config("max.message.bytes", bytes.saturating_add(DEAD_LETTER_HEADER_BYTES).to_string())
        }
        None => topic,
    }
}

/// Brokers back up a dead-letter topic if they recognize it, by its default name or else by a setting. Feature level 2 has
/// neither that setting nor backups.
async fn marked(admin: &Admin, name: &str, topic: NewTopic) -> Result<NewTopic, AdminError> {
    if is_pool_topic(name) || function_of_dead_letter_topic(name).is_some() {
        return Ok(topic);
    }
    let marked = topic.clone().config("errors.deadletterqueue.group.enable", "true");
    match admin.create_topic(marked.clone().validate_only()).await {
        Err(AdminError::Refused { retryable: false, .. }) => Ok(topic),
        Ok(_) | Err(AdminError::TopicExists { .. }) => Ok(marked),
        Err(error) => Err(error),
    }
}

/// Uses the cluster's default replication factor, or the input's if that is higher, so that the function survives every
/// failure that its input survives.
async fn create(admin: &Admin, topic: NewTopic, input: &TopicDescription) -> Result<(), AdminError> {
    let default = admin.create_topic(topic.clone().validate_only()).await?.replication_factor;
    let factor = input.summary.replication_factor;
    let topic = if factor > default { topic.replication_factor(factor) } else { topic };
    admin.create_topic(topic).await.map(drop)
}

/// Rejects a topic that a user has created by hand with a retention that would delete definitions.
fn check_definitions_topic(topic: &TopicDescription) -> Result<(), PoolError> {
    match setting(topic, "cleanup.policy") {
        None | Some("compact") if topic.summary.partitions > MODULES_PARTITION => Ok(()),
        _ => Err(PoolError::UnusableTopic(topic.summary.name.clone())),
    }
}

/// Returns `None` if the caller may not read the topic's settings.
fn setting<'a>(topic: &'a TopicDescription, name: &str) -> Option<&'a str> {
    topic.configs.iter().find(|entry| entry.name == name).map(|entry| entry.value.as_str())
}

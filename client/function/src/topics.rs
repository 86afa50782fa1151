//! Creates the topics that a deployment needs: the pool's two, and the function's dead-letter topic.

use crate::PoolError;
use cairn_client::{Admin, AdminError, ConfigSource, ErrorCode, NewTopic, TopicAlteration, TopicDescription};
use cairn_pool::{
    NeededTopic, Spec, can_store_definitions, definitions_topic, limits_to_lift, needed_topics,
};

/// Keeps the cluster's default retention from deleting letters in a dead-letter topic that already exists. `current` is the spec
/// that the deployment replaces.
pub(crate) async fn keep_letters(
    admin: &Admin,
    spec: &Spec,
    current: Option<&Spec>,
) -> Result<(), PoolError> {
    let Some(topic) = spec.dead_letters() else { return Ok(()) };
    let configs = match admin.describe_topic(topic).await {
        Err(AdminError::UnknownTopic { .. }) => return Ok(()),
        described => described?.configs,
    };
    // The broker omits the settings for a caller that may not read them. An earlier version has already checked its topic.
    if configs.is_empty() && current.and_then(Spec::dead_letters) != Some(topic) {
        return Err(PoolError::UnknownLetterRetention(topic.to_owned()));
    }
    let defaults = configs.iter().filter(|entry| entry.source != ConfigSource::Topic);
    let limits = limits_to_lift(defaults.map(|entry| (entry.name.as_str(), entry.value.as_str())));
    if limits.is_empty() {
        return Ok(());
    }
    let alteration =
        limits.iter().fold(TopicAlteration::of(topic), |change, name| change.config(*name, "-1"));
    match admin.alter_topic(alteration).await {
        Err(AdminError::Rejected { code: ErrorCode::NotAuthorized, .. }) => Err(PoolError::ExpiringLetters {
            topic: topic.to_owned(),
            limits: limits.into_iter().map(str::to_owned).collect(),
        }),
        altered => Ok(altered?),
    }
}

/// Creates the topics that are missing, and returns their names. Existing topics keep their settings.
pub(crate) async fn create_missing(
    admin: &Admin,
    pool: &str,
    spec: &Spec,
    input: &TopicDescription,
) -> Result<Vec<String>, PoolError> {
    create_all(admin, pool, needed_topics(pool, spec, setting(input, "max.message.bytes")), input).await
}

/// Like [`create_missing`], for any list of topics.
pub(crate) async fn create_all(
    admin: &Admin,
    pool: &str,
    topics: Vec<NeededTopic>,
    input: &TopicDescription,
) -> Result<Vec<String>, PoolError> {
    let definitions = definitions_topic(pool);
    let mut created = Vec::new();
    for needed in topics {
        match admin.describe_topic(&needed.name).await {
            Ok(found) if needed.name == definitions => {
                if !can_store_definitions(found.summary.partitions, setting(&found, "cleanup.policy")) {
                    return Err(PoolError::UnusableTopic(needed.name));
                }
            }
            Ok(_) => {}
            Err(AdminError::UnknownTopic { .. }) => {
                let topic = new_topic(&needed);
                match create(admin, topic, input).await {
                    Ok(()) => created.push(needed.name),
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

fn new_topic(needed: &NeededTopic) -> NewTopic {
    let topic = NewTopic::named(needed.name.as_str()).partitions(needed.partitions);
    needed.settings.iter().fold(topic, |topic, (key, value)| topic.config(*key, value.as_str()))
}

/// Raises the default replication factor to the input's.
async fn create(admin: &Admin, topic: NewTopic, input: &TopicDescription) -> Result<(), AdminError> {
    let default = admin.create_topic(topic.clone().validate_only()).await?.replication_factor;
    let factor = input.summary.replication_factor;
    let topic = if factor > default { topic.replication_factor(factor) } else { topic };
    admin.create_topic(topic).await.map(drop)
}

/// Returns `None` if the caller may not read the topic's settings.
pub(crate) fn setting<'a>(topic: &'a TopicDescription, name: &str) -> Option<&'a str> {
    topic.configs.iter().find(|entry| entry.name == name).map(|entry| entry.value.as_str())
}

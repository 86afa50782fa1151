//! Checks all topics of a command before it changes the first.

use crate::support::{failure::Failure, session::Session};
use cairn_client::{AdminError, NewTopic, OffsetAt, TopicDescription, TopicSummary};

/// Fails unless the broker would accept each topic.
pub(super) async fn creation(
    topics: &[NewTopic],
    if_not_exists: bool,
    session: &Session,
) -> Result<(), Failure> {
    let trials = topics.iter().cloned().map(NewTopic::validate_only).collect();
    for result in session.client.admin().create_topics(trials).await {
        match result {
            Ok(_) => {}
            Err(AdminError::TopicExists { .. }) if if_not_exists => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// Fails if a topic is missing or internal.
pub(super) fn deletion(
    topics: &[Result<TopicDescription, AdminError>],
    if_exists: bool,
) -> Result<(), Failure> {
    for described in topics {
        match described {
            Ok(topic) => require_user_topic(&topic.summary)?,
            Err(AdminError::UnknownTopic { .. }) if if_exists => {}
            Err(error) => return Err(error.clone().into()),
        }
    }
    Ok(())
}

/// Returns the topics, unless one is missing, internal or only compacted, or has an unavailable partition.
pub(super) async fn purge(names: &[String], session: &Session) -> Result<Vec<TopicSummary>, Failure> {
    let mut topics = Vec::new();
    for name in names {
        let described = session.describe(name, None).await?;
        require_user_topic(&described.summary)?;
        if described.configs.iter().any(|entry| entry.name == "cleanup.policy" && entry.value == "compact") {
            return Err(Failure::failed(format!("topic '{name}' is only compacted; nothing was changed"))
                .advise("to delete its records, first set cleanup.policy=compact,delete"));
        }
        // Waits for each leader for as long as a deletion would.
        let partitions: Vec<u32> = (0..described.summary.partitions).collect();
        session.client.admin().list_offsets(name, &partitions, OffsetAt::Earliest).await?;
        require_min_isr(&session.describe(name, None).await?)?;
        topics.push(described.summary);
    }
    Ok(topics)
}

/// Fails if a partition lacks the in-sync replicas that a deletion of records needs.
fn require_min_isr(topic: &TopicDescription) -> Result<(), Failure> {
    let setting = topic.configs.iter().find(|entry| entry.name == "min.insync.replicas");
    let min_isr: usize = setting.and_then(|entry| entry.value.parse().ok()).unwrap_or(1);
    for found in &topic.partitions {
        let replicas = found.replicas.len().saturating_sub(found.adding.len());
        if found.isr.len() < min_isr.min(replicas) {
            let name = &topic.summary.name;
            let partition = found.partition;
            let message = format!("{name}/{partition} has too few in-sync replicas; nothing was changed");
            return Err(Failure::failed(message).advise("find the cause with: cairn doctor"));
        }
    }
    Ok(())
}

fn require_user_topic(topic: &TopicSummary) -> Result<(), Failure> {
    match topic.internal {
        true => Err(Failure::failed(format!("topic '{}' is internal; nothing was changed", topic.name))),
        false => Ok(()),
    }
}

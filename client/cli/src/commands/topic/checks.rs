//! Checks all topics of a command before it changes the first.

use crate::support::{exit::Exit, failure::Failure, session::Session};
use cairn_client::{AdminError, NewTopic, TopicDescription, TopicSummary};
use std::time::Duration;

/// A partition is checked this often before it counts as unavailable, because an election may be in progress.
const ATTEMPTS: usize = 20;
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// Fails unless the broker would accept each topic.
pub(super) async fn creation(
    topics: &[NewTopic],
    if_not_exists: bool,
    session: &Session,
) -> Result<(), Failure> {
    for topic in topics {
        match session.client.admin().create_topic(topic.clone().validate_only()).await {
            Ok(_) => {}
            Err(AdminError::TopicExists { .. }) if if_not_exists => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// Fails if a topic is missing or internal.
pub(super) async fn deletion(names: &[String], if_exists: bool, session: &Session) -> Result<(), Failure> {
    for name in names {
        match session.describe(name, None).await {
            Err(failure) if if_exists && failure.exit == Exit::NotFound => {}
            described => require_user_topic(&described?.summary)?,
        }
    }
    Ok(())
}

/// Returns the topics, unless one is missing, internal or only compacted, or has an unavailable partition.
pub(super) async fn purge(names: &[String], session: &Session) -> Result<Vec<TopicSummary>, Failure> {
    let mut topics = Vec::new();
    for name in names {
        let mut described = session.describe(name, None).await?;
        require_user_topic(&described.summary)?;
        if described.configs.iter().any(|entry| entry.name == "cleanup.policy" && entry.value == "compact") {
            return Err(Failure::failed(format!("topic '{name}' is only compacted; nothing was changed"))
                .advise("to delete its records, first set cleanup.policy=compact,delete"));
        }
        for _ in 1..ATTEMPTS {
            if require_available(&described).is_ok() {
                break;
            }
            tokio::time::sleep(RETRY_DELAY).await;
            described = session.describe(name, None).await?;
        }
        require_available(&described)?;
        topics.push(described.summary);
    }
    Ok(topics)
}

/// Fails if a partition lacks the leader or the in-sync replicas that a deletion of records needs.
fn require_available(topic: &TopicDescription) -> Result<(), Failure> {
    let setting = topic.configs.iter().find(|entry| entry.name == "min.insync.replicas");
    let min_isr: usize = setting.and_then(|entry| entry.value.parse().ok()).unwrap_or(1);
    for found in &topic.partitions {
        let replicas = found.replicas.len().saturating_sub(found.adding.len());
        let problem = match found.leader {
            None => "no leader",
            Some(_) if found.isr.len() < min_isr.min(replicas) => "too few in-sync replicas",
            Some(_) => continue,
        };
        let message =
            format!("{}/{} has {problem}; nothing was changed", topic.summary.name, found.partition);
        return Err(Failure::failed(message).advise("find the cause with: cairn doctor"));
    }
    Ok(())
}

fn require_user_topic(topic: &TopicSummary) -> Result<(), Failure> {
    match topic.internal {
        true => Err(Failure::failed(format!("topic '{}' is internal; nothing was changed", topic.name))),
        false => Ok(()),
    }
}

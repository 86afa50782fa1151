//! Reads the facts about the target, which validates each copy's name, partitions and settings without creating it.

use super::facts::{Outcome, Target, Topic};
use crate::source::CONCURRENT_REQUESTS;
use cairn_client::{AclFilter, Admin, AdminError, BrokerStatus, Change, Client, NewTopic};
use futures_util::{StreamExt as _, stream};
use std::collections::BTreeMap;

/// Keeps a validation of the longest names below the limit of 1 MiB.
const TOPICS_PER_VALIDATION: usize = 3000;

pub(super) async fn read(
    client: &Client,
    creates_topics: Option<bool>,
    topics: &[Topic],
) -> Result<Target, AdminError> {
    let admin = &client.admin();
    let status = Box::pin(admin.cluster_status()).await?;
    // A filter that selects few ACLs, because only the mode matters.
    let mut filter = AclFilter::default();
    filter.principal = Some("User:*".to_owned());
    let usable = status.brokers.iter().filter(|broker| !broker.draining);
    Ok(Target {
        free_bytes: usable.map(|broker| (broker.broker_id, free_bytes(broker))).collect(),
        cluster_id: status.cluster_id,
        creates_topics,
        acl_mode: Box::pin(admin.list_acls(filter)).await?.mode,
        outcomes: Box::pin(outcomes(admin, topics)).await?,
    })
}

fn free_bytes(broker: &BrokerStatus) -> Option<u64> {
    let healthy = broker.directories.iter().filter(|directory| directory.healthy);
    let free = healthy.map(|directory| directory.free_bytes).fold(0, u64::saturating_add);
    (!broker.directories.is_empty()).then_some(free)
}

fn new_topic(topic: &Topic) -> NewTopic {
    NewTopic::named(topic.name.as_str()).partitions(topic.partitions())
}

async fn outcomes(admin: &Admin, topics: &[Topic]) -> Result<BTreeMap<String, Outcome>, AdminError> {
    let mut existing: BTreeMap<String, Outcome> =
        admin.list_topics().await?.into_iter().map(|topic| (topic.name, Outcome::Taken)).collect();
    existing.extend(
        admin.linked_topics().await?.into_iter().map(|topic| (topic.name, Outcome::Linked(topic.link))),
    );
    let existing = &existing;
    let validations = stream::iter(topics).map(|topic| async move {
        match existing.get(&topic.name) {
            Some(outcome) => (topic, Ok(outcome.clone())),
            None => (topic, Box::pin(validate(admin, topic)).await),
        }
    });
    let mut validations = validations.buffered(CONCURRENT_REQUESTS);
    let mut outcomes = BTreeMap::new();
    let mut valid = Vec::new();
    while let Some((topic, outcome)) = validations.next().await {
        let outcome = outcome?;
        if let Outcome::Created(_) = outcome {
            valid.push(topic);
        }
        outcomes.insert(topic.name.clone(), outcome);
    }
    // Together, the copies can exceed the cluster's limit on partitions, or have names that collide.
    for chunk in valid.chunks(TOPICS_PER_VALIDATION) {
        let changes: Vec<_> = chunk.iter().map(|topic| Change::CreateTopic(new_topic(topic))).collect();
        for (index, reason) in admin.validate_changes(&changes).await?.rejected {
            outcomes.extend(chunk.get(index).map(|topic| (topic.name.clone(), Outcome::Rejected(reason))));
        }
    }
    Ok(outcomes)
}

async fn validate(admin: &Admin, topic: &Topic) -> Result<Outcome, AdminError> {
    let copy = topic.settings.iter().fold(new_topic(topic), |copy, (name, value)| copy.config(name, value));
    match admin.create_topic(copy.validate_only()).await {
        Ok(created) => Ok(Outcome::Created(created.replication_factor)),
        Err(AdminError::TopicExists { .. }) => Ok(Outcome::Taken),
        Err(AdminError::Rejected { reason, retryable: false, .. }) => Ok(Outcome::Rejected(reason)),
        Err(error) => Err(error),
    }
}

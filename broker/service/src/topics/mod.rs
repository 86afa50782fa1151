//! Finds topics and commits changes of the metadata, for the parts that do so. A change returns once it is durable and applied
//! on this broker, so the next request sees it. The callers check the permissions.

mod commands;
mod error;
mod growth;
mod replica_count;

pub(crate) use commands::normalized;
pub use error::{ConfigChangeError, TopicError};
pub use growth::PendingPartitions;
pub(crate) use replica_count::{FactorRules, check_minimum, check_reassignment};

use crate::{
    Maintenance,
    audit::Audit,
    base::{Base, TierSlot},
};
use cairn_base::ids::{MetadataIndex, TopicId};
use cairn_metadata::{BrokerSet, Command, Outcome, ProposeError, Topic};
use cairn_replication::Replicas;
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// The time in which an image published on one broker reaches all others in a healthy cluster.
const PROPAGATION_TIMEOUT: Duration = Duration::from_millis(200);

/// A topic to create. `None` selects the broker's default.
#[derive(Clone, Debug)]
pub struct NewTopic {
    /// The topic's name.
    pub name: String,
    /// The number of partitions.
    pub partitions: Option<u32>,
    /// The number of replicas per partition. It is raised to `replication-factor-min`.
    pub replication_factor: Option<u32>,
    /// The replicas of each partition, preferred leader first. If empty, the cluster chooses them.
    pub assignment: Vec<BrokerSet>,
    /// The topic's settings, under Kafka's names.
    pub configs: BTreeMap<String, String>,
    /// Validates the request without creating the topic.
    pub validate_only: bool,
}

/// A topic that was created or validated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CreatedTopic {
    /// The topic id. After a validation, no topic has this id.
    pub topic: TopicId,
    /// The number of partitions.
    pub partitions: u32,
    /// The number of replicas per partition.
    pub replication_factor: u32,
}

/// The topics of the cluster, as this broker has applied them.
#[derive(Clone)]
pub struct Topics {
    /// What all parts share.
    pub base: Base,
    /// This broker's partition replicas.
    pub replicas: Replicas,
    /// Wakes the maintenance thread after a write.
    pub maintenance: Maintenance,
    /// The remote tier, once it has started.
    pub tier: TierSlot,
    /// The partitions that this broker is adding.
    pub pending_partitions: PendingPartitions,
}

impl Topics {
    /// Creates an internal topic, or a client topic that may have a `link`.
    pub(crate) async fn propose_topic(
        &self,
        timeout: Duration,
        new: NewTopic,
        internal: bool,
        link: Option<&str>,
    ) -> Result<CreatedTopic, TopicError> {
        let validate_only = new.validate_only;
        let name = new.name.clone();
        let partitions = self.partition_count(&new);
        let mut command = self.creation_command(&self.base.image(), new, internal)?;
        if let Some(link) = link {
            command = Command::CreateLinkedTopic { link: link.to_owned(), create: Box::new(command) };
        }
        let outcome = if validate_only {
            self.base.image().check(&command).map_err(ProposeError::Rejected)?
        } else {
            let create = async {
                let _reserved = self.reserve_partitions(partitions).await;
                let image = self.base.image();
                // If a concurrent request has created the topic, the caller needs the state machine's rejection.
                if !internal && image.topic_by_name(&name).is_none() {
                    self.check_partitions(&image, 0, partitions)?;
                }
                self.commit(command).await
            };
            self.base.with_timeout(timeout, create).await.ok_or(TopicError::TimedOut)??
        };
        match outcome {
            Outcome::TopicCreated { topic, partitions, replication_factor } => {
                Ok(CreatedTopic { topic, partitions, replication_factor })
            }
            other => unreachable!("unexpected outcome of CreateTopic: {other:?}"),
        }
    }

    /// Proposes a command and waits until this broker has applied it.
    pub(crate) async fn commit(&self, command: Command) -> Result<Outcome, TopicError> {
        let audit = Audit::of_command(&command, &self.base.image());
        let committed = self.base.host.propose(command).await;
        if let Some(audit) = audit {
            audit.finish(&committed);
        }
        let committed = committed?;
        self.wait_applied(committed.index).await?;
        Ok(committed.outcome)
    }

    /// Returns once this broker has applied every change of the metadata that was confirmed before the call.
    pub(crate) async fn catch_up(&self) -> Result<(), ProposeError> {
        // The quorum has no read that proves this, so the broker commits a command that changes nothing.
        let command = Command::AlterGroup { group: "-".into(), set: BTreeMap::new(), reset: Vec::new() };
        let index = self.base.host.propose(command).await?.index;
        // The sender lives as long as the broker.
        let _ = self.base.images.clone().wait_for(|image| image.index >= index).await;
        Ok(())
    }

    /// Waits until this broker has published the image at `index` and its partitions are usable.
    async fn wait_applied(&self, index: MetadataIndex) -> Result<(), TopicError> {
        let mut images = self.base.images.clone();
        let mut reconciled = self.replicas.applied();
        // The senders live as long as the broker; without them there is nothing left to wait for.
        let _ = images.wait_for(|image| image.index >= index).await;
        if *reconciled.borrow() < index {
            let replicas = self.replicas.clone();
            let failure = self.base.host.run_blocking(move || replicas.failure()).await;
            if let Ok(Some(failure)) = failure {
                return Err(TopicError::DirectoryFailed(failure));
            }
        }
        let _ = reconciled.wait_for(|reconciled| *reconciled >= index).await;
        self.maintenance.wake();
        Ok(())
    }

    /// Looks up a topic, waiting briefly in case it was just created through another broker.
    pub(crate) async fn await_topic(&self, name: &str) -> Result<Arc<Topic>, TopicError> {
        let found = self.topic_named(name);
        if found.is_ok() || self.base.image().brokers.len() <= 1 {
            return found;
        }
        let mut images = self.base.images.clone();
        // The sender lives as long as the broker. A topic that is still missing after the wait is unknown.
        let _ = self
            .base
            .with_timeout(PROPAGATION_TIMEOUT, images.wait_for(|image| image.topic_by_name(name).is_some()))
            .await;
        self.topic_named(name)
    }

    /// Like `await_topic`, but rejects internal topics.
    pub(crate) async fn await_user_topic(&self, name: &str) -> Result<Arc<Topic>, TopicError> {
        self.await_topic(name).await?;
        self.user_topic(name)
    }

    pub(crate) fn topic_named(&self, name: &str) -> Result<Arc<Topic>, TopicError> {
        let unknown = || TopicError::Unknown { name: name.chars().take(260).collect() };
        self.base.image().topic_by_name(name).cloned().ok_or_else(unknown)
    }

    /// Like `topic_named`, but rejects internal topics.
    pub(crate) fn user_topic(&self, name: &str) -> Result<Arc<Topic>, TopicError> {
        let topic = self.topic_named(name)?;
        if topic.internal { Err(TopicError::Internal { name: name.to_owned() }) } else { Ok(topic) }
    }
}

//! Creates, alters, deletes and describes topics. A change returns once it is durable and applied on this broker, so
//! the next request sees it.

mod commands;
pub(crate) mod consent;
mod error;

pub use error::{ConfigChangeError, TopicError};

use super::audit::Audit;
use crate::{
    Access, AdmissionError, Broker, Consent, Context, RecordDeletion, TopicAccessError, with_timeout,
};
use cairn_access::Operation;
use cairn_base::ids::{MetadataIndex, TopicId, TopicPartition};
use cairn_coordinator::{OFFSETS_TOPIC, transaction::TRANSACTION_TOPIC};
use cairn_metadata::{
    BrokerSet, ClusterState, Command, Outcome, ProposeError, Reason, Rejection, Topic, explain,
    throttles::only_selects_replicas,
    topic_config::{self, Values},
};
use cairn_replication::PartitionStatus;
use std::{collections::BTreeMap, ops::Bound, sync::Arc, time::Duration};

/// The default number of topics per response.
const LIST_LIMIT: usize = 1000;
/// The time in which an image published on one broker reaches all others in a healthy cluster.
const PROPAGATION_TIMEOUT: Duration = Duration::from_millis(200);
/// The maximum number of topics per response.
const LIST_LIMIT_MAX: usize = 10_000;

/// A topic to create. `None` selects the broker's default.
#[derive(Clone, Debug)]
pub struct NewTopic {
    /// The topic's name.
    pub name: String,
    /// The number of partitions.
    pub partitions: Option<u32>,
    /// The number of replicas per partition.
    pub replication_factor: Option<u32>,
    /// The replicas of each partition, preferred leader first. If empty, the cluster chooses them.
    pub assignment: Vec<BrokerSet>,
    /// The topic's settings, under Kafka's names.
    pub configs: BTreeMap<String, String>,
    /// Validates the request without creating the topic.
    pub validate_only: bool,
}

/// An atomic change to a topic.
#[derive(Clone, Debug)]
pub struct TopicChange {
    /// The topic's name.
    pub name: String,
    /// The new total number of partitions.
    pub partitions: Option<u32>,
    /// The replicas of each new partition. If empty, the cluster chooses them.
    pub assignment: Vec<BrokerSet>,
    /// Values to set.
    pub set: BTreeMap<String, String>,
    /// Settings to reset to their defaults.
    pub reset: Vec<String>,
    /// The deletions of records that the request allows.
    pub consent: Consent,
    /// Validates the change without applying it.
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

/// A topic's metadata and the state of its replicas on this broker.
#[derive(Clone, Debug)]
pub struct DescribedTopic {
    /// The topic's metadata.
    pub topic: Arc<Topic>,
    /// By partition number; `None` where this broker has no replica.
    pub partitions: Vec<Option<PartitionStatus>>,
    /// The problems of each partition, by partition number.
    pub reasons: Vec<Vec<Reason>>,
}

/// Converts the values to the form that the metadata stores.
pub(super) fn normalized(mut values: Values) -> Values {
    for (name, value) in &mut values {
        *value = topic_config::normalize(name, value);
    }
    values
}

impl Broker {
    /// Creates a topic.
    ///
    /// # Errors
    /// See [`TopicError`].
    pub async fn create_topic(&self, context: &Context, new: NewTopic) -> Result<CreatedTopic, TopicError> {
        let mut timeout = self.admission().admit(context, Access::CreateTopic(&new.name))?;
        if [OFFSETS_TOPIC, TRANSACTION_TOPIC].contains(&new.name.as_str()) {
            return Err(TopicError::Internal { name: new.name });
        }
        let redact = |error: TopicError| error.redacted(&self.security().permissions(&context.principal));
        if !new.validate_only && self.has_mutation_quota(context) {
            let valid = self
                .propose_topic(timeout, NewTopic { validate_only: true, ..new.clone() }, false)
                .await
                .map_err(redact)?;
            timeout = self.charge_mutations(context, valid.partitions, timeout).await?;
        }
        self.propose_topic(timeout, new, false).await.map_err(redact)
    }

    /// Creates a client topic or an internal topic.
    pub(crate) async fn propose_topic(
        &self,
        timeout: Duration,
        new: NewTopic,
        internal: bool,
    ) -> Result<CreatedTopic, TopicError> {
        let validate_only = new.validate_only;
        let command = self.creation_command(&self.image(), new, internal)?;
        let outcome = if validate_only {
            self.image().check(&command).map_err(ProposeError::Rejected)?
        } else {
            with_timeout(timeout, self.commit(command)).await.ok_or(TopicError::TimedOut)??
        };
        match outcome {
            Outcome::TopicCreated { topic, partitions, replication_factor } => {
                Ok(CreatedTopic { topic, partitions, replication_factor })
            }
            other => unreachable!("unexpected outcome of CreateTopic: {other:?}"),
        }
    }

    /// Deletes a topic. Its records are unreadable once this returns, and its disk space is freed later.
    ///
    /// # Errors
    /// See [`TopicError`].
    pub async fn delete_topic(&self, context: &Context, name: &str) -> Result<(), TopicError> {
        let timeout = self.admission().admit(context, Access::DeleteTopic(name))?;
        let topic = self.await_user_topic(name).await?.id;
        self.delete(context, topic, timeout).await
    }

    /// Deletes the topic with this id.
    ///
    /// # Errors
    /// See [`TopicError`].
    pub async fn delete_topic_by_id(&self, context: &Context, topic: TopicId) -> Result<(), TopicError> {
        let timeout = self.admission().admit(context, Access::Authenticated)?;
        if !self.security().permissions(&context.principal).has(Access::cluster(Operation::Delete)) {
            self.authorize_topic(context, Operation::Delete, topic).map_err(|error| match error {
                TopicAccessError::Unknown => TopicError::Unknown { name: topic.to_string() },
                TopicAccessError::Denied(denial) => TopicError::Rejected(denial.into()),
            })?;
        }
        if let Some(topic) = self.image().topic(topic).filter(|topic| topic.internal) {
            return Err(TopicError::Internal { name: topic.name.clone() });
        }
        let deleted = self.delete(context, topic, timeout).await;
        deleted.map_err(|error| error.redacted(&self.security().permissions(&context.principal)))
    }

    async fn delete(&self, context: &Context, topic: TopicId, timeout: Duration) -> Result<(), TopicError> {
        let partitions = self.image().topic(topic).map_or(0, |topic| topic.partitions.len());
        let timeout = self.charge_mutations(context, partitions, timeout).await?;
        with_timeout(timeout, self.commit(Command::DeleteTopic { topic }))
            .await
            .ok_or(TopicError::TimedOut)??;
        Ok(())
    }

    /// Changes a topic. Returns the records that the change deletes.
    ///
    /// # Errors
    /// See [`TopicError`].
    pub async fn alter_topic(
        &self,
        context: &Context,
        change: TopicChange,
    ) -> Result<Vec<RecordDeletion>, TopicError> {
        let admit = |operation| self.admission().admit(context, Access::topic(operation, &change.name));
        if change.partitions.is_some() && !(change.set.is_empty() && change.reset.is_empty()) {
            admit(Operation::AlterConfigs)?;
        }
        let mut timeout =
            admit(if change.partitions.is_some() { Operation::Alter } else { Operation::AlterConfigs })?;
        if let Some(total) =
            change.partitions.filter(|_| !change.validate_only && self.has_mutation_quota(context))
        {
            self.alter(TopicChange { validate_only: true, ..change.clone() }).await?;
            let current = u32::try_from(self.topic_named(&change.name)?.partitions.len()).unwrap_or(total);
            timeout = self.charge_mutations(context, total.saturating_sub(current), timeout).await?;
        }
        let alter = async {
            let _shared = self.config_changes().read().await;
            self.alter(change).await
        };
        with_timeout(timeout, alter).await.ok_or(TopicError::TimedOut)?
    }

    /// Alters a topic without a timeout. Unless it only validates, the caller must hold the `config_changes` lock.
    pub(crate) async fn alter(&self, change: TopicChange) -> Result<Vec<RecordDeletion>, TopicError> {
        let TopicChange { name, partitions, set, reset, .. } = &change;
        if partitions.is_none() && set.is_empty() && reset.is_empty() {
            return Err(TopicError::NothingToChange);
        }
        let topic = match partitions.is_none() && only_selects_replicas(set.keys().chain(reset)) {
            true => self.await_topic(name).await?,
            false => self.await_user_topic(name).await?,
        };
        let TopicChange { consent, validate_only, .. } = change;
        let command = self.alteration_command(&self.image(), &topic, change)?;
        self.commit_settings(command, consent, validate_only, &|_| true).await
    }

    /// Returns the named topic, creating it with the broker's defaults if it does not exist.
    ///
    /// # Errors
    /// See [`TopicError`].
    pub async fn find_or_create_topic(
        &self,
        context: &Context,
        name: &str,
    ) -> Result<Arc<Topic>, TopicError> {
        self.admission().admit(context, Access::topic(Operation::Describe, name))?;
        if let Ok(topic) = self.topic_named(name) {
            return Ok(topic);
        }
        if name == OFFSETS_TOPIC {
            let timeout = self.admission().admit(context, Access::CreateTopic(name))?;
            self.ensure_offsets_topic(timeout).await?;
            return self.topic_named(name);
        }
        let name = name.to_owned();
        let configs = BTreeMap::new();
        let new = NewTopic {
            name,
            partitions: None,
            replication_factor: None,
            assignment: Vec::new(),
            configs,
            validate_only: false,
        };
        let name = new.name.clone();
        match self.create_topic(context, new).await {
            // Another request created it first.
            Ok(_) | Err(TopicError::Propose(ProposeError::Rejected(Rejection::TopicExists { .. }))) => {
                self.topic_named(&name)
            }
            Err(error) => Err(error),
        }
    }

    /// Returns the whole metadata image that this broker has applied, for a program that embeds the broker. Listeners use a
    /// view instead.
    ///
    /// # Errors
    /// The broker is shutting down, or the caller may not alter the cluster.
    pub fn cluster(&self, context: &Context) -> Result<Arc<ClusterState>, AdmissionError> {
        self.image_for(context, Operation::Alter)
    }

    /// Returns the applied image if the caller may perform `operation` on the cluster.
    pub(crate) fn image_for(
        &self,
        context: &Context,
        operation: Operation,
    ) -> Result<Arc<ClusterState>, AdmissionError> {
        self.admission().admit(context, Access::cluster(operation))?;
        Ok(self.image())
    }

    /// Lists up to `limit` topics (0 selects the default) whose names sort after `after`, and whether there are more.
    ///
    /// # Errors
    /// The broker is shutting down.
    pub fn list_topics(
        &self,
        context: &Context,
        after: &str,
        limit: u32,
    ) -> Result<(Vec<Arc<Topic>>, bool), TopicError> {
        let view = self.view(context)?;
        let limit = match usize::try_from(limit).unwrap_or(usize::MAX) {
            0 => LIST_LIMIT,
            limit => limit.min(LIST_LIMIT_MAX),
        };
        let mut visible = view.visible_topics(Bound::Excluded(after));
        let topics = visible.by_ref().take(limit).cloned().collect();
        Ok((topics, visible.next().is_some()))
    }

    /// A topic with what this broker knows of its partitions.
    ///
    /// # Errors
    /// See [`TopicError`].
    pub async fn describe_topic(&self, context: &Context, name: &str) -> Result<DescribedTopic, TopicError> {
        self.admission().admit(context, Access::topic(Operation::Describe, name))?;
        let topic = self.await_topic(name).await?;
        let replicas = self.replicas().clone();
        let target = Arc::clone(&topic);
        let described = tokio::task::spawn_blocking(move || {
            let describe = |(partition, _)| {
                let id = TopicPartition { topic: target.id, partition };
                let mut status = replicas.describe(id)?;
                if status.leading && replicas.is_cut_off(id) {
                    let problem = "writes fail: its leader is cut off from the quorum and from a follower";
                    status.problems.push(format!("{problem}. Run `cairn doctor`."));
                }
                Some(status)
            };
            target.numbered().map(describe).collect()
        });
        // The task is cancelled only when the process exits.
        let partitions = described.await.map_err(|_cancelled| AdmissionError::ShuttingDown)?;
        let image = self.image();
        let explain_partition =
            |(partition, _)| explain(&image, TopicPartition { topic: topic.id, partition });
        let reasons = topic.numbered().map(explain_partition).collect();
        Ok(DescribedTopic { topic, partitions, reasons })
    }

    /// Proposes a command and waits until this broker has applied it.
    pub(crate) async fn commit(&self, command: Command) -> Result<Outcome, TopicError> {
        let audit = Audit::of_command(&command, &self.image());
        let committed = self.metadata().propose(command).await;
        if let Some(audit) = audit {
            audit.finish(&committed);
        }
        let committed = committed?;
        self.wait_applied(committed.index).await?;
        Ok(committed.outcome)
    }

    /// Waits until this broker has published the image at `index` and its partitions are usable.
    async fn wait_applied(&self, index: MetadataIndex) -> Result<(), TopicError> {
        let mut images = self.images();
        let mut reconciled = self.replicas().applied();
        // The senders live as long as the broker; without them there is nothing left to wait for.
        let _ = images.wait_for(|image| image.index >= index).await;
        if *reconciled.borrow() < index {
            let replicas = self.replicas().clone();
            let failure = tokio::task::spawn_blocking(move || replicas.failure()).await;
            if let Ok(Some(failure)) = failure {
                return Err(TopicError::DirectoryFailed(failure));
            }
        }
        let _ = reconciled.wait_for(|reconciled| *reconciled >= index).await;
        self.maintenance().wake();
        Ok(())
    }

    /// Looks up a topic, waiting briefly in case it was just created through another broker.
    pub(crate) async fn await_topic(&self, name: &str) -> Result<Arc<Topic>, TopicError> {
        let found = self.topic_named(name);
        if found.is_ok() || self.image().brokers.len() <= 1 {
            return found;
        }
        let mut images = self.images();
        // The sender lives as long as the broker. A topic that is still missing after the wait is unknown.
        let _ =
            with_timeout(PROPAGATION_TIMEOUT, images.wait_for(|image| image.topic_by_name(name).is_some()))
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
        self.image().topic_by_name(name).cloned().ok_or_else(unknown)
    }

    /// Like `topic_named`, but rejects internal topics.
    pub(crate) fn user_topic(&self, name: &str) -> Result<Arc<Topic>, TopicError> {
        let topic = self.topic_named(name)?;
        if topic.internal { Err(TopicError::Internal { name: name.to_owned() }) } else { Ok(topic) }
    }

    /// The image that this broker has applied.
    pub(crate) fn image(&self) -> Arc<ClusterState> {
        self.images().borrow().clone()
    }
}

//! Creates, alters, deletes and describes topics. A change returns once it is durable and applied on this broker, so
//! the next request sees it.

pub(crate) mod consent;

use crate::{
    Access, Admin, AdmissionError, Consent, Context, CreatedTopic, NewTopic, RecordDeletion,
    TopicAccessError, TopicError, topics::normalized, with_timeout,
};
use cairn_access::Operation;
use cairn_base::ids::{TopicId, TopicPartition};
use cairn_coordinator::{OFFSETS_TOPIC, transaction::TRANSACTION_TOPIC};
use cairn_metadata::{
    BrokerSet, ClusterState, Command, ProposeError, Reason, Rejection, Topic, explain,
    throttles::only_selects_replicas,
};
use cairn_replication::{PartitionStatus, Replicas};
use futures_util::future::join_all;
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    sync::Arc,
    time::Duration,
};

/// The default number of topics per response.
const LIST_LIMIT: usize = 1000;
/// The maximum number of topics per response.
const LIST_LIMIT_MAX: usize = 10_000;
/// The maximum number of topic descriptions per response.
const DESCRIBED_TOPICS_MAX: usize = 1000;
/// A response that describes this many partitions gets no further topic.
const DESCRIBED_PARTITIONS_MAX: usize = 10_000;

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

impl Admin {
    /// Creates a topic.
    ///
    /// # Errors
    /// See [`TopicError`].
    pub async fn create_topic(&self, context: &Context, new: NewTopic) -> Result<CreatedTopic, TopicError> {
        self.create(context, new, None).await
    }

    /// Creates a topic, which is linked if there is a `link`.
    pub(super) async fn create(
        &self,
        context: &Context,
        new: NewTopic,
        link: Option<&str>,
    ) -> Result<CreatedTopic, TopicError> {
        let mut timeout = self.base.admission.admit(context, Access::CreateTopic(&new.name))?;
        if [OFFSETS_TOPIC, TRANSACTION_TOPIC].contains(&new.name.as_str()) {
            return Err(TopicError::Internal { name: new.name });
        }
        let redact =
            |error: TopicError| error.redacted(&self.base.security().permissions(&context.principal));
        if !new.validate_only && self.has_mutation_quota(context) {
            let valid = self
                .topics
                .propose_topic(timeout, NewTopic { validate_only: true, ..new.clone() }, false, link)
                .await
                .map_err(redact)?;
            timeout = self.charge_mutations(context, valid.partitions, timeout).await?;
        }
        self.topics.propose_topic(timeout, new, false, link).await.map_err(redact)
    }

    /// Deletes a topic. Its records are unreadable once this returns, and its disk space is freed later.
    ///
    /// # Errors
    /// See [`TopicError`].
    pub async fn delete_topic(&self, context: &Context, name: &str) -> Result<(), TopicError> {
        let timeout = self.base.admission.admit(context, Access::DeleteTopic(name))?;
        let topic = self.topics.await_user_topic(name).await?.id;
        self.delete(context, topic, timeout).await
    }

    /// Deletes the topic with this id.
    ///
    /// # Errors
    /// See [`TopicError`].
    pub async fn delete_topic_by_id(&self, context: &Context, topic: TopicId) -> Result<(), TopicError> {
        let timeout = self.base.admission.admit(context, Access::Authenticated)?;
        if !self.base.security().permissions(&context.principal).has(Access::cluster(Operation::Delete)) {
            self.base.authorize_topic(context, Operation::Delete, topic).map_err(|error| match error {
                TopicAccessError::Unknown => TopicError::Unknown { name: topic.to_string() },
                TopicAccessError::Denied(denial) => TopicError::Rejected(denial.into()),
            })?;
        }
        if let Some(topic) = self.base.image().topic(topic).filter(|topic| topic.internal) {
            return Err(TopicError::Internal { name: topic.name.clone() });
        }
        let deleted = self.delete(context, topic, timeout).await;
        deleted.map_err(|error| error.redacted(&self.base.security().permissions(&context.principal)))
    }

    async fn delete(&self, context: &Context, topic: TopicId, timeout: Duration) -> Result<(), TopicError> {
        let partitions = self.base.image().topic(topic).map_or(0, |topic| topic.partitions.len());
        let timeout = self.charge_mutations(context, partitions, timeout).await?;
        with_timeout(timeout, self.topics.commit(Command::DeleteTopic { topic }))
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
        let admit = |operation| self.base.admission.admit(context, Access::topic(operation, &change.name));
        if change.partitions.is_some() && !(change.set.is_empty() && change.reset.is_empty()) {
            admit(Operation::AlterConfigs)?;
        }
        let mut timeout =
            admit(if change.partitions.is_some() { Operation::Alter } else { Operation::AlterConfigs })?;
        if let Some(total) =
            change.partitions.filter(|_| !change.validate_only && self.has_mutation_quota(context))
        {
            self.alter(TopicChange { validate_only: true, ..change.clone() }).await?;
            let current =
                u32::try_from(self.topics.topic_named(&change.name)?.partitions.len()).unwrap_or(total);
            timeout = self.charge_mutations(context, total.saturating_sub(current), timeout).await?;
        }
        let alter = async {
            let _shared = self.config_changes.read().await;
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
            true => self.topics.await_topic(name).await?,
            false => self.topics.await_user_topic(name).await?,
        };
        let TopicChange { consent, validate_only, .. } = change;
        let current = u32::try_from(topic.partitions.len()).unwrap_or(u32::MAX);
        let _reserved = match change.partitions.filter(|total| *total > current && !validate_only) {
            Some(total) => self.topics.reserve_partitions(total - current).await,
            None => None,
        };
        let command = self.alteration_command(&self.base.image(), &topic, change)?;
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
        self.base.admission.admit(context, Access::topic(Operation::Describe, name))?;
        if let Ok(topic) = self.topics.topic_named(name) {
            return Ok(topic);
        }
        if name == OFFSETS_TOPIC {
            let timeout = self.base.admission.admit(context, Access::CreateTopic(name))?;
            self.topics.ensure_offsets_topic(timeout).await?;
            return self.topics.topic_named(name);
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
                self.topics.topic_named(&name)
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
        self.base.image_for(context, Operation::Alter)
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
        let view = self.base.view(context)?;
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
        let topic = self.topic_to_describe(context, name).await?;
        let replicas = self.replicas.clone();
        let image = self.base.image();
        let described = tokio::task::spawn_blocking(move || describe(topic, &replicas, &image));
        // The task is cancelled only when the process exits.
        Ok(described.await.map_err(|_cancelled| AdmissionError::ShuttingDown)?)
    }

    /// Describes the topics in order. To bound the response, it stops before a repeated name, after 1,000 topics, and once it has
    /// 10,000 partitions. Unless `with_partitions` is set, the descriptions have no partitions.
    ///
    /// # Errors
    /// The broker is shutting down.
    pub async fn describe_topics(
        &self,
        context: &Context,
        names: &[String],
        with_partitions: bool,
    ) -> Result<Vec<Result<DescribedTopic, TopicError>>, AdmissionError> {
        self.base.admission.admit(context, Access::Authenticated)?;
        let mut seen = BTreeSet::new();
        let names = names.iter().take(DESCRIBED_TOPICS_MAX).take_while(|name| seen.insert(*name));
        // The lookups of missing topics wait at the same time.
        let lookups = join_all(names.map(|name| self.topic_to_describe(context, name)));
        let topics = lookups.await;
        let replicas = self.replicas.clone();
        let image = self.base.image();
        let described = tokio::task::spawn_blocking(move || {
            let mut results = Vec::with_capacity(topics.len());
            let mut partitions = 0;
            for found in topics {
                let result = found.map(|topic| match with_partitions {
                    true => describe(topic, &replicas, &image),
                    false => DescribedTopic { topic, partitions: Vec::new(), reasons: Vec::new() },
                });
                partitions += result.as_ref().map_or(0, |described| described.partitions.len());
                results.push(result);
                if partitions >= DESCRIBED_PARTITIONS_MAX {
                    break;
                }
            }
            results
        });
        described.await.map_err(|_cancelled| AdmissionError::ShuttingDown)
    }

    async fn topic_to_describe(&self, context: &Context, name: &str) -> Result<Arc<Topic>, TopicError> {
        self.base.admission.admit(context, Access::topic(Operation::Describe, name))?;
        self.topics.await_topic(name).await
    }

    pub(crate) fn alteration_command(
        &self,
        image: &ClusterState,
        topic: &Topic,
        change: TopicChange,
    ) -> Result<Command, TopicError> {
        let TopicChange { partitions, assignment, set, reset, .. } = change;
        if let Some(total) = partitions {
            self.topics.check_partitions(
                image,
                u32::try_from(topic.partitions.len()).unwrap_or(u32::MAX),
                total,
            )?;
        }
        let set = self.topics.supported_settings(image, normalized(set))?;
        Ok(Command::AlterTopic { topic: topic.id, partitions, assignment, set, reset })
    }
}

/// Adds the state of this broker's replicas, which may wait for a disk, and the problems of each partition.
fn describe(topic: Arc<Topic>, replicas: &Replicas, image: &ClusterState) -> DescribedTopic {
    let status_of = |id| {
        let mut status = replicas.describe(id)?;
        if status.leading && replicas.is_cut_off(id) {
            let problem = "writes fail: its leader is cut off from the quorum and from a follower";
            status.problems.push(format!("{problem}. Run `cairn doctor`."));
        }
        Some(status)
    };
    let ids = topic.numbered().map(|(partition, _)| TopicPartition { topic: topic.id, partition });
    let (partitions, reasons) = ids.map(|id| (status_of(id), explain(image, id))).unzip();
    DescribedTopic { topic, partitions, reasons }
}

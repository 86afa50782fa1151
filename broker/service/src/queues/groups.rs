//! The operations of share groups that their coordinator serves: membership, descriptions and start offsets. The partitions'
//! leaders deliver the records.

use crate::{
    AdmissionError, Context, GroupCallError, Queues, TopicAccessError, audit::Audit, groups::timeout_error,
};
use cairn_access::Operation;
use cairn_base::ids::{Offset, TopicId, TopicPartition};
use cairn_coordinator::{
    CoordinatorError,
    blocking::run_long,
    share::{ShareError, ShareGroupDescription, ShareHeartbeat, ShareUpdate, Start},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

impl Queues {
    /// Handles a member's heartbeat. A member joins only once the group's start in each of its topics is durable.
    ///
    /// # Errors
    /// See [`GroupCallError`].
    pub async fn share_heartbeat(
        &self,
        context: &Context,
        group: &str,
        heartbeat: ShareHeartbeat,
    ) -> Result<ShareUpdate, GroupCallError> {
        let timeout = self.prepare_share_group(context, group, Operation::Read).await?;
        self.base.admission.admit_topics(context, Operation::Describe, heartbeat.topics.iter().flatten())?;
        let client = context.client();
        let unstarted = self.coordinator.share_topics_to_start(group, &heartbeat)?;
        if !unstarted.is_empty() {
            Box::pin(self.start_topics(&client, group, &unstarted, timeout)).await?;
        }
        let update = self
            .base
            .with_timeout(timeout, self.coordinator.share_heartbeat(&client, group, heartbeat))
            .await;
        Ok(update.unwrap_or_else(|| Err(timeout_error()))?)
    }

    /// Describes a share group, with the topics that the caller may describe. Returns `None` if it does not exist.
    ///
    /// # Errors
    /// See [`GroupCallError`].
    pub async fn describe_share_group(
        &self,
        context: &Context,
        group: &str,
    ) -> Result<Option<ShareGroupDescription>, GroupCallError> {
        self.prepare_share_group(context, group, Operation::Describe).await?;
        let mut description = self.coordinator.describe_share_group(group)?;
        let permissions = self.base.security().permissions(&context.principal);
        run_long(|| {
            for member in description.iter_mut().flat_map(|description| &mut description.members) {
                member.profile.topics.retain(|topic| permissions.may_describe_topic(topic));
                member.assigned.retain(|(topic, _)| member.profile.topics.contains(topic));
            }
        });
        Ok(description)
    }

    /// Returns whether a share group of this name exists.
    ///
    /// # Errors
    /// See [`GroupCallError`].
    pub async fn is_share_group(&self, context: &Context, group: &str) -> Result<bool, GroupCallError> {
        self.groups.wait_for_group(context, group).await?;
        Ok(self.coordinator.is_share_group(group)?)
    }

    /// Sets the start offsets of an empty share group, and creates it if it does not exist. The offsets change together, and
    /// are durable when this returns.
    ///
    /// # Errors
    /// See [`GroupCallError`].
    pub async fn reset_share_offsets(
        &self,
        context: &Context,
        group: &str,
        offsets: BTreeMap<TopicPartition, Offset>,
    ) -> Result<(), GroupCallError> {
        let timeout = self.prepare_share_group(context, group, Operation::Read).await?;
        self.base.admission.check_item_count(offsets.len())?;
        let names = self.readable_names(context, offsets.keys().map(|partition| partition.topic))?;
        let items = offsets.iter().map(|(TopicPartition { topic, partition }, offset)| {
            format!("{}/{partition} to {offset}", names.get(topic).map_or("", String::as_str))
        });
        let audit = Audit::begin("set_group_offsets").group(group).items(items);
        let client = context.client();
        let reset = audit.run(self.coordinator.reset_share_offsets(&client, group, offsets));
        Ok(self.base.with_timeout(timeout, reset).await.unwrap_or_else(|| Err(timeout_error()))?)
    }

    /// Starts a share group at these offsets, in those of their topics that it does not read yet. The other partitions of
    /// such a topic start at their beginning. Creates the group if it does not exist.
    ///
    /// # Errors
    /// See [`GroupCallError`].
    pub async fn start_share_offsets(
        &self,
        context: &Context,
        group: &str,
        offsets: BTreeMap<TopicPartition, Offset>,
    ) -> Result<(), GroupCallError> {
        let timeout = self.prepare_share_group(context, group, Operation::Read).await?;
        self.base.admission.check_item_count(offsets.len())?;
        let names = self.readable_names(context, offsets.keys().map(|partition| partition.topic))?;
        let mut topics: BTreeMap<TopicId, BTreeMap<_, _>> = BTreeMap::new();
        for (TopicPartition { topic, partition }, offset) in offsets {
            topics.entry(topic).or_default().insert(partition, Start { offset, leader_epoch: None });
        }
        let client = context.client();
        let start = async {
            for (topic, starts) in &topics {
                self.coordinator.start_share_topic(&client, group, *topic, starts, true).await?;
            }
            Ok::<_, CoordinatorError>(())
        };
        let start = Audit::begin("set_group_offsets").group(group).items(names.into_values()).run(start);
        Ok(self.base.with_timeout(timeout, start).await.unwrap_or_else(|| Err(timeout_error()))?)
    }

    /// Deletes an empty share group's state in these topics. Returns the topics that had state.
    ///
    /// # Errors
    /// See [`GroupCallError`].
    pub async fn delete_share_offsets(
        &self,
        context: &Context,
        group: &str,
        topics: BTreeSet<TopicId>,
    ) -> Result<BTreeSet<TopicId>, GroupCallError> {
        let timeout = self.prepare_share_group(context, group, Operation::Delete).await?;
        self.base.admission.check_item_count(topics.len())?;
        let names = self.readable_names(context, topics.iter().copied())?;
        let audit = Audit::begin("delete_group_offsets").group(group).items(names.into_values());
        let deleted = audit.run(self.coordinator.delete_share_offsets(group, topics));
        Ok(self.base.with_timeout(timeout, deleted).await.unwrap_or_else(|| Err(timeout_error()))?)
    }

    /// Returns the topics' names. Fails unless they all exist and the caller may read them.
    fn readable_names(
        &self,
        context: &Context,
        topics: impl Iterator<Item = TopicId>,
    ) -> Result<BTreeMap<TopicId, String>, GroupCallError> {
        let view = self.base.view(context)?;
        let name = |id: TopicId| match view.topic_by_id(Operation::Read, id) {
            Ok(topic) => Ok((id, topic.name.clone())),
            Err(TopicAccessError::Denied(denial)) => Err(AdmissionError::from(denial).into()),
            Err(TopicAccessError::Unknown) => Err(CoordinatorError::from(ShareError::Invalid(format!(
                "there is no topic with the id {id}"
            )))
            .into()),
        };
        topics.map(name).collect()
    }

    /// Waits for the group to load, and proves that this broker coordinates it. Returns the timeout of the whole call.
    pub(crate) async fn prepare_share_group(
        &self,
        context: &Context,
        group: &str,
        operation: Operation,
    ) -> Result<Duration, GroupCallError> {
        let timeout = self.groups.prepare_group(context, group, operation).await?;
        self.coordinator.prove(group).await?;
        Ok(timeout)
    }
}

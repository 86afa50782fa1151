//! Operations of KIP-848 members. A member is assigned only topics that it may describe: a heartbeat that names another
//! topic is denied, and a regular expression skips it.

use super::{GroupCallError, Groups, timeout_error};
use crate::{Access, Context};
use cairn_access::Operation;
use cairn_coordinator::{
    groups::MemberRef,
    native::{ConsumerGroupDescription, ConsumerHeartbeat, ConsumerUpdate, TopicNames},
};
use std::collections::{BTreeSet, HashMap};

impl Groups {
    /// Handles a heartbeat, and resolves the member's regular expression for it.
    ///
    /// # Errors
    /// See [`GroupCallError`].
    pub async fn consumer_heartbeat(
        &self,
        context: &Context,
        group: &str,
        mut heartbeat: ConsumerHeartbeat,
    ) -> Result<ConsumerUpdate, GroupCallError> {
        let timeout = self.prepare_group(context, group, Operation::Read).await?;
        self.base.admission.admit_topics(context, Operation::Describe, heartbeat.topics.iter().flatten())?;
        self.coordinator.prove(group).await?;
        let pattern = match &heartbeat.pattern {
            None if heartbeat.epoch > 0 => self.coordinator.pattern_of(group, &heartbeat.member_id)?,
            given => given.clone(),
        };
        if let Some(pattern) = pattern.filter(|pattern| !pattern.is_empty()) {
            heartbeat.matched = Some(self.matching_topics(context, &pattern, Operation::Describe).await?);
        }
        let client = context.client();
        let update = self
            .base
            .with_timeout(timeout, self.coordinator.consumer_heartbeat(&client, group, heartbeat))
            .await;
        Ok(update.unwrap_or_else(|| Err(timeout_error()))?)
    }

    /// Returns the names of the topics that match the pattern, and on which the caller may perform `operation`.
    pub(super) async fn matching_topics(
        &self,
        context: &Context,
        pattern: &str,
        operation: Operation,
    ) -> Result<BTreeSet<String>, GroupCallError> {
        let view = self.base.view(context)?;
        let matches = self.topic_patterns.resolve(pattern, &view.image, &*self.base.host).await;
        let matches = matches.map_err(GroupCallError::InvalidPattern)?;
        let names = matches.iter().filter_map(|id| Some(&view.visible_topic_by_id(*id)?.name));
        Ok(names.filter(|name| view.permissions.allows(Access::topic(operation, name))).cloned().collect())
    }

    /// Describes a group in the terms of KIP-848. Returns `None` if it does not exist or is a classic group.
    ///
    /// # Errors
    /// See [`GroupCallError`]. The caller must be allowed to describe every assigned topic.
    pub fn describe_consumers(
        &self,
        context: &Context,
        group: &str,
    ) -> Result<Option<ConsumerGroupDescription>, GroupCallError> {
        self.base.admission.admit(context, Access::group(Operation::Describe, group))?;
        let mut description = self.coordinator.describe_consumers(group)?;
        let members = description.iter().flat_map(|description| &description.members);
        let topics: BTreeSet<&String> = members
            .flat_map(|member| member.owned.iter().chain(&member.target))
            .map(|(name, _)| name)
            .collect();
        self.base.admission.admit_topics(context, Operation::Describe, topics.into_iter())?;
        // A subscription can also name topics that are not assigned.
        let permissions = self.base.security().permissions(&context.principal);
        let mut visible = HashMap::new();
        for member in description.iter_mut().flat_map(|description| &mut description.members) {
            let filter = |topics: &TopicNames| -> TopicNames {
                topics.iter().filter(|topic| permissions.may_describe_topic(topic)).cloned().collect()
            };
            member.profile.topics =
                visible.entry(member.profile.topics.clone()).or_insert_with_key(filter).clone();
        }
        Ok(description)
    }

    /// Checks the id and epoch of a member that fetches offsets.
    ///
    /// # Errors
    /// See [`GroupCallError`].
    pub fn check_offset_fetch(
        &self,
        context: &Context,
        group: &str,
        member: &MemberRef,
    ) -> Result<(), GroupCallError> {
        self.base.admission.admit(context, Access::group(Operation::Describe, group))?;
        Ok(self.coordinator.check_offset_fetch(group, member)?)
    }
}

//! Consumer group operations. The internal offsets topic is created when the first group needs it.
//!
//! Invariants: an offset is returned only for the topic that it was committed for, never for a recreated topic of the
//! same name. A request that waits for other members releases its request memory, which their requests may need. By
//! then the group holds its data, under the group's own limit.

mod consumers;
mod offset_changes;
mod stable_offsets;

use crate::{
    Access, AdmissionError, Base, Context, MemoryPermit, ServiceBug, TopicError, Topics,
    audit::{Audit, CommitAudit, CommitSeries, OutsideCommit},
    part::part,
    topic_patterns::TopicPatterns,
};
use cairn_access::Operation;
use cairn_base::ids::BrokerId;
use cairn_coordinator::{
    CommittedOffsets, Coordinator, CoordinatorError, OFFSETS_TOPIC,
    blocking::{run_long, run_sized},
    group::{Description, GroupError, JoinRequest, Joined, LeavingMember, SyncRequest, Synced},
    groups::{MemberRef, NativeCommit, PartitionKey},
    native::{AssignmentUpdate, NativeHeartbeat},
    record::CommittedOffset,
};
use cairn_values::format::counted;
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// How long a call waits for the coordinator to load the group's partition. Clients retry afterwards.
const READY_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a group operation failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum GroupCallError {
    /// Admission control rejected the call.
    #[error(transparent)]
    Rejected(#[from] AdmissionError),
    /// The internal offsets topic could not be created.
    #[error("cannot create the internal offsets topic: {0}")]
    Topic(#[from] TopicError),
    /// The regular expression of a subscription is malformed or too large.
    #[error("invalid regular expression: {0}")]
    InvalidPattern(String),
    /// The queue has this many dead jobs, and the request to delete it lacks consent. The console's script and `cairn` recognize
    /// the wording, and ask their user.
    #[error("the change would delete {}. Nothing was changed: confirm with allow_data_loss", counted(*.0, "dead job"))]
    HasDeadJobs(u64),
    /// The coordinator returned an error.
    #[error(transparent)]
    Coordinator(#[from] CoordinatorError),
}

part! {
    /// The members and the committed offsets of consumer groups.
    pub struct Groups(Fields);
}

/// The state that the clones of [`Groups`] share.
pub struct Fields {
    pub(crate) coordinator: Coordinator,
    base: Base,
    topics: Topics,
    topic_patterns: TopicPatterns,
    commit_series: Mutex<CommitSeries>,
}

impl Groups {
    /// Creates the part for this broker's group coordinator.
    pub fn new(topics: Topics, coordinator: Coordinator) -> Self {
        let base = topics.base.clone();
        Self::from(Fields {
            coordinator,
            base,
            topics,
            topic_patterns: TopicPatterns::default(),
            commit_series: Mutex::default(),
        })
    }

    /// The broker that coordinates a group.
    ///
    /// # Errors
    /// See [`GroupCallError`].
    pub async fn find_coordinator(&self, context: &Context, group: &str) -> Result<BrokerId, GroupCallError> {
        let timeout = self.base.admission.admit(context, Access::group(Operation::Describe, group))?;
        self.coordinator.partition_of(group)?;
        self.topics.ensure_offsets_topic(timeout).await?;
        // Name the coordinator even if it is another broker or not ready. A client that arrives too early retries.
        let _ = self.base.with_timeout(timeout.min(READY_TIMEOUT), self.coordinator.ready(group)).await;
        Ok(self.coordinator_of(group)?)
    }

    /// The leader of the group's partition of the offsets topic, in this broker's image.
    pub(super) fn coordinator_of(&self, group: &str) -> Result<BrokerId, CoordinatorError> {
        let partition = self.coordinator.partition_of(group)?;
        let image = self.base.image();
        let topic = image.topic_by_name(OFFSETS_TOPIC);
        let record = partition.and_then(|partition| topic?.partition(partition));
        let leader = record.and_then(|record| record.leader);
        leader.ok_or_else(|| CoordinatorError::NotAvailable("its partition has no leader".into()))
    }

    /// Joins a client to a group. Returns when the next generation begins. `memory` is the request's permit.
    ///
    /// # Errors
    /// See [`GroupCallError`].
    pub async fn join_group(
        &self,
        context: &Context,
        group: &str,
        request: JoinRequest,
        memory: Option<MemoryPermit>,
    ) -> Result<Joined, GroupCallError> {
        self.prepare_group(context, group, Operation::Read).await?;
        self.coordinator.prove(group).await?;
        let client = context.client();
        let response = self.coordinator.join(&client, group, request)?;
        drop(memory);
        Ok(response.await?)
    }

    /// Returns a member's assignment once the group leader has provided it. `memory` is the request's permit.
    ///
    /// # Errors
    /// See [`GroupCallError`].
    pub async fn sync_group(
        &self,
        context: &Context,
        group: &str,
        request: SyncRequest,
        memory: Option<MemoryPermit>,
    ) -> Result<Synced, GroupCallError> {
        self.base.admission.admit(context, Access::group(Operation::Read, group))?;
        self.coordinator.prove(group).await?;
        let response = self.coordinator.sync(group, request)?;
        drop(memory);
        Ok(response.await?)
    }

    /// Handles a member's heartbeat.
    ///
    /// # Errors
    /// See [`GroupCallError`].
    pub async fn heartbeat(
        &self,
        context: &Context,
        group: &str,
        member: &MemberRef,
    ) -> Result<(), GroupCallError> {
        self.base.admission.admit(context, Access::group(Operation::Read, group))?;
        self.coordinator.prove(group).await?;
        Ok(self.coordinator.heartbeat(group, member)?)
    }

    /// Removes members from a group. Returns one result per member.
    ///
    /// # Errors
    /// See [`GroupCallError`].
    pub fn leave_group(
        &self,
        context: &Context,
        group: &str,
        members: &[LeavingMember],
    ) -> Result<Vec<Result<(), GroupError>>, GroupCallError> {
        self.base.admission.admit(context, Access::group(Operation::Read, group))?;
        Ok(self.coordinator.leave(group, members)?)
    }

    /// Commits offsets; they are durable when this returns.
    ///
    /// # Errors
    /// See [`GroupCallError`].
    pub async fn commit_offsets(
        &self,
        context: &Context,
        group: &str,
        member: &MemberRef,
        offsets: CommittedOffsets,
    ) -> Result<(), GroupCallError> {
        self.submit_offsets(context, group, member, offsets).await?.await
    }

    /// Begins to audit a commit, unless it comes from a member of the group.
    pub(super) fn audit_commit<'a>(
        &'a self,
        context: &'a Context,
        group: &'a str,
        member: &MemberRef,
        offsets: &CommittedOffsets,
    ) -> Option<CommitAudit<'a>> {
        if member.generation >= 0 {
            return None;
        }
        OutsideCommit::begin(&self.base, &self.coordinator, &self.commit_series, context, group, offsets)
            .map(OutsideCommit::into_audit)
    }

    /// Handles a gRPC member's heartbeat. Returns when there is an update for the member, or its wait time ends.
    /// The member also subscribes to the topics that now match `pattern` and that the caller may read.
    ///
    /// # Errors
    /// See [`GroupCallError`].
    pub async fn native_heartbeat(
        &self,
        context: &Context,
        group: &str,
        mut heartbeat: NativeHeartbeat,
        pattern: Option<&str>,
    ) -> Result<AssignmentUpdate, GroupCallError> {
        self.prepare_group(context, group, Operation::Read).await?;
        self.base.admission.admit_topics(context, Operation::Describe, heartbeat.profile.topics.iter())?;
        self.coordinator.prove(group).await?;
        if let Some(pattern) = pattern {
            let mut topics = self.matching_topics(context, pattern, Operation::Read).await?;
            topics.extend(heartbeat.profile.topics.iter().cloned());
            heartbeat.profile.topics = topics.into();
        }
        let client = context.client();
        Ok(self.coordinator.native_heartbeat(&client, group, heartbeat).await?)
    }

    /// Removes a gRPC member from its group.
    ///
    /// # Errors
    /// See [`GroupCallError`].
    pub fn native_leave(
        &self,
        context: &Context,
        group: &str,
        member_id: &str,
    ) -> Result<(), GroupCallError> {
        self.base.admission.admit(context, Access::group(Operation::Read, group))?;
        Ok(self.coordinator.native_leave(group, member_id)?)
    }

    /// Durably commits the offsets that a gRPC member may commit. Returns the partitions that it may not commit.
    ///
    /// # Errors
    /// See [`GroupCallError`].
    pub async fn native_commit(
        &self,
        context: &Context,
        group: &str,
        commit: NativeCommit,
    ) -> Result<BTreeSet<PartitionKey>, GroupCallError> {
        let timeout = self.prepare_group(context, group, Operation::Read).await?;
        let commit = self.coordinator.native_commit(group, commit);
        let committed =
            self.base.with_timeout(timeout, self.coordinator.prove_rejection(group, commit)).await;
        Ok(committed.unwrap_or_else(|| Err(timeout_error()))?)
    }

    /// Returns a group's committed offsets for the `partitions` partitions, or for all partitions if that is `None`.
    ///
    /// # Errors
    /// See [`GroupCallError`].
    pub fn committed_offsets(
        &self,
        context: &Context,
        group: &str,
        partitions: Option<&[PartitionKey]>,
    ) -> Result<CommittedOffsets, GroupCallError> {
        self.admit_offset_fetch(context, group, partitions)?;
        Ok(self.visible_offsets(context, self.coordinator.offsets(group, partitions)?)?)
    }

    pub(super) fn admit_offset_fetch(
        &self,
        context: &Context,
        group: &str,
        partitions: Option<&[PartitionKey]>,
    ) -> Result<(), AdmissionError> {
        self.base.admission.admit(context, Access::group(Operation::Describe, group))?;
        self.base.admission.admit_topics(
            context,
            Operation::Describe,
            partitions.into_iter().flatten().map(|(topic, _)| topic),
        )
    }

    /// Drops the offsets of topics that were deleted, or that the caller may not describe.
    pub(super) fn visible_offsets(
        &self,
        context: &Context,
        mut found: CommittedOffsets,
    ) -> Result<CommittedOffsets, AdmissionError> {
        let view = self.base.view(context)?;
        let is_present = |(topic, _): &PartitionKey, committed: &mut CommittedOffset| {
            view.visible_topic(topic).is_some_and(|topic| topic.id == committed.topic)
        };
        found.retain(is_present);
        Ok(found)
    }

    /// Describes a consumer group, with the topics that the caller may describe. Returns `None` if there is none.
    ///
    /// # Errors
    /// See [`GroupCallError`].
    pub fn describe_group(
        &self,
        context: &Context,
        group: &str,
    ) -> Result<Option<Description>, GroupCallError> {
        self.base.admission.admit(context, Access::group(Operation::Describe, group))?;
        let permissions = self.base.security().permissions(&context.principal);
        let mut description = self.coordinator.describe(group)?;
        if let Some(description) = &mut description {
            run_sized(description.member_bytes(), || {
                description.retain_topics(|topic| permissions.may_describe_topic(topic))
            });
        }
        Ok(description)
    }

    /// The groups that the caller may describe, by name.
    ///
    /// # Errors
    /// See [`GroupCallError`].
    pub fn list_groups(&self, context: &Context) -> Result<BTreeMap<String, Description>, GroupCallError> {
        let permissions = self.base.view(context)?.permissions;
        let mut groups = self.coordinator.list()?;
        if !permissions.allows(Access::cluster(Operation::Describe)) {
            run_long(|| {
                groups.retain(|group, _| permissions.allows(Access::group(Operation::Describe, group)))
            });
        }
        Ok(groups)
    }

    /// Deletes an empty group of any type, with its offsets or dead jobs. [`crate::Admin::delete_group`] asks for consent first.
    ///
    /// # Errors
    /// See [`GroupCallError`].
    pub async fn delete_group(&self, context: &Context, group: &str) -> Result<(), GroupCallError> {
        let timeout = self.base.admission.admit(context, Access::group(Operation::Delete, group))?;
        self.coordinator.prove(group).await?;
        let audit = Audit::begin("delete_group").group(group);
        let deleted = self.base.with_timeout(timeout, audit.run(self.coordinator.delete(group))).await;
        Ok(deleted.unwrap_or_else(|| Err(timeout_error()))?)
    }

    /// Waits a limited time for the coordinator to load a group, and proves that this broker still coordinates it. Call it
    /// before reading the group's offsets.
    ///
    /// # Errors
    /// See [`GroupCallError`].
    pub async fn wait_for_group(&self, context: &Context, group: &str) -> Result<(), GroupCallError> {
        self.prepare_group(context, group, Operation::Describe).await?;
        if !self.base.planted.is(ServiceBug::OffsetsWithoutProof) {
            self.coordinator.prove(group).await?;
        }
        Ok(())
    }

    /// Ensures that the group has a coordinator and waits for it to load. Returns the timeout of the whole call.
    pub(super) async fn prepare_group(
        &self,
        context: &Context,
        group: &str,
        operation: Operation,
    ) -> Result<Duration, GroupCallError> {
        let timeout = self.base.admission.admit(context, Access::group(operation, group))?;
        if self.coordinator.partition_of(group)?.is_none() {
            self.topics.ensure_offsets_topic(timeout).await?;
        }
        // If the wait times out, the caller's next coordinator call reports that it is not ready.
        if let Some(outcome) =
            self.base.with_timeout(timeout.min(READY_TIMEOUT), self.coordinator.ready(group)).await
        {
            outcome?;
        }
        Ok(timeout)
    }
}

pub(super) fn timeout_error() -> CoordinatorError {
    CoordinatorError::OutcomeUnknown("timed out waiting for the record to become durable".into())
}

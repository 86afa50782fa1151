//! Commits, sets and deletes a group's offsets, and audits each change from outside the group.

use super::{GroupCallError, Groups, timeout_error};
use crate::{
    Access, Context,
    audit::{Audit, OutsideCommit, text},
};
use cairn_access::Operation;
use cairn_coordinator::{
    CommittedOffsets, DeletedOffsets,
    groups::{MemberRef, PartitionKey},
};
use futures_util::future::Either;
use std::{collections::BTreeSet, future::ready};

impl Groups {
    /// Submits a commit to the log, where it precedes all later ones. The result completes when the offsets are durable. An
    /// audited commit is complete when this returns.
    ///
    /// # Errors
    /// See [`GroupCallError`].
    pub async fn submit_offsets<'a>(
        &'a self,
        context: &'a Context,
        group: &'a str,
        member: &MemberRef,
        offsets: CommittedOffsets,
    ) -> Result<impl Future<Output = Result<(), GroupCallError>> + use<'a>, GroupCallError> {
        let timeout = self.prepare_group(context, group, Operation::Read).await?;
        let audit = self.audit_commit(context, group, member, &offsets);
        let commit = self.coordinator.commit(&context.client(), group, member, offsets);
        let is_audited = audit.is_some();
        let durable = async move {
            let committed =
                self.base.with_timeout(timeout, self.coordinator.prove_rejection(group, commit)).await;
            let committed = committed.unwrap_or_else(|| Err(timeout_error()));
            if let Some(audit) = audit {
                audit.finish(&committed, false);
            }
            committed.map_err(GroupCallError::from)
        };
        // The audit compares a commit with the durable offsets, so it would miss the rewind of a commit that is still in flight.
        Ok(if is_audited { Either::Left(ready(durable.await)) } else { Either::Right(durable) })
    }

    /// Sets the offsets of an empty group. They are durable when this returns.
    ///
    /// # Errors
    /// See [`GroupCallError`].
    pub async fn set_offsets(
        &self,
        context: &Context,
        group: &str,
        offsets: CommittedOffsets,
    ) -> Result<(), GroupCallError> {
        let timeout = self.prepare_group(context, group, Operation::Read).await?;
        self.coordinator.prove(group).await?;
        let items = offsets
            .iter()
            .map(|((topic, index), committed)| format!("{topic}/{index} to {}", committed.offset));
        let mut audit = Audit::begin("set_group_offsets").group(group).items(items);
        let commit = OutsideCommit::begin(
            &self.base,
            &self.coordinator,
            &self.commit_series,
            context,
            group,
            &offsets,
        );
        let client = context.client();
        let set =
            self.base.with_timeout(timeout, self.coordinator.set_offsets(&client, group, offsets)).await;
        let set = set.ok_or_else(timeout_error)?;
        if let Some(commit) = commit {
            commit.sum_repeated_advances(&mut audit, set.is_ok());
        }
        audit.finish(&set);
        Ok(set?)
    }

    /// Deletes a group's committed offsets for some partitions, except those of topics that its members subscribe to.
    ///
    /// # Errors
    /// See [`GroupCallError`].
    pub async fn delete_offsets(
        &self,
        context: &Context,
        group: &str,
        partitions: Vec<PartitionKey>,
    ) -> Result<DeletedOffsets, GroupCallError> {
        let timeout = self.base.admission.admit(context, Access::group(Operation::Delete, group))?;
        self.base.admission.admit_topics(
            context,
            Operation::Read,
            partitions.iter().map(|(topic, _)| topic),
        )?;
        self.coordinator.prove(group).await?;
        let items = partitions.iter().map(|(topic, index)| format!("{}/{index}", text::name(topic)));
        let audit = Audit::begin("delete_group_offsets").group(group).items(items);
        let deleted =
            self.base.with_timeout(timeout, self.coordinator.delete_offsets(group, partitions.clone())).await;
        let deleted = deleted.ok_or_else(timeout_error)?;
        if let Ok(DeletedOffsets { in_use, .. }) = &deleted {
            let in_use = BTreeSet::from_iter(in_use);
            let results = Vec::from_iter(partitions.iter().map(|partition| {
                if in_use.contains(partition) { Err("members subscribe to the topic") } else { Ok(()) }
            }));
            audit.finish_items(&results);
        } else {
            audit.finish(&deleted);
        }
        Ok(deleted?)
    }
}

//! The coordinator's API for committed offsets.

use super::{CommittedOffsets, Coordinator, await_all, await_response, check_commit};
use crate::{
    CoordinatorError,
    batch::Record,
    blocking::run_sized,
    groups::{Groups, MemberRef, PartitionKey},
    memory::commit_work,
    shard::ResponseReceiver,
};
use cairn_base::budget::Client;
use std::sync::Arc;

/// The result of an offset deletion. Omits partitions that had no committed offset and are not in use.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeletedOffsets {
    /// Partitions whose offsets were deleted.
    pub deleted: Vec<PartitionKey>,
    /// Partitions that were skipped because members subscribe to their topic.
    pub in_use: Vec<PartitionKey>,
}

/// A commit's write, or `None` if it has no offsets.
type Submitted = Result<Option<ResponseReceiver<()>>, CoordinatorError>;

async fn await_write(submitted: Submitted) -> Result<(), CoordinatorError> {
    match submitted? {
        Some(receiver) => await_response(receiver).await,
        None => Ok(()),
    }
}

impl Coordinator {
    /// Submits a commit at once, so that commits take effect in the order of the calls. The result completes when it is durable.
    ///
    /// # Errors
    /// See [`CoordinatorError`].
    pub fn commit(
        &self,
        client: &Client,
        group: &str,
        member: &MemberRef,
        offsets: CommittedOffsets,
    ) -> impl Future<Output = Result<(), CoordinatorError>> + use<> {
        let now = self.context.host.clock.now();
        await_write(self.submit(client, group, offsets, |groups, offsets| {
            Ok(groups.commit(group, member, offsets, now)?)
        }))
    }

    /// Resets the offsets of an empty group. They are durable when this returns.
    ///
    /// # Errors
    /// See [`CoordinatorError`].
    pub async fn set_offsets(
        &self,
        client: &Client,
        group: &str,
        offsets: CommittedOffsets,
    ) -> Result<(), CoordinatorError> {
        self.named_shard(group)?;
        await_write(
            self.submit(client, group, offsets, |groups, offsets| Ok(groups.set_offsets(group, offsets)?)),
        )
        .await
    }

    fn submit(
        &self,
        client: &Client,
        group: &str,
        offsets: CommittedOffsets,
        check: impl FnOnce(&mut Groups, &CommittedOffsets) -> Result<Vec<Record>, CoordinatorError>,
    ) -> Submitted {
        check_commit(group, &offsets)?;
        let shard = self.shard(group)?;
        run_sized(commit_work(&offsets), || {
            let mut state = shard.state.lock();
            state.check_loaded()?;
            state.check_not_share_group(group)?;
            let records = check(&mut state.groups, &offsets)?;
            if records.is_empty() {
                return Ok(None);
            }
            state.admit_commit(client, group, &offsets)?;
            Ok(Some(shard.commit(&mut state, &self.context, group, &records, offsets)))
        })
    }

    /// Returns a group's committed offsets for the `wanted` partitions, or all of them if `wanted` is `None`.
    ///
    /// # Errors
    /// See [`CoordinatorError`].
    pub fn offsets(
        &self,
        group: &str,
        wanted: Option<&[PartitionKey]>,
    ) -> Result<CommittedOffsets, CoordinatorError> {
        self.read_group(group, |state| state.groups.copy_offsets(group, wanted))
    }

    /// Deletes a group's committed offsets for these partitions, except in topics that its members subscribe to. A
    /// subscription to a deleted topic does not count.
    ///
    /// # Errors
    /// See [`CoordinatorError`].
    pub async fn delete_offsets(
        &self,
        group: &str,
        keys: Vec<PartitionKey>,
    ) -> Result<DeletedOffsets, CoordinatorError> {
        let shard = self.named_shard(group)?;
        let context = &self.context;
        let (result, receivers) = {
            let state = shard.state.lock();
            state.check_loaded()?;
            let image = Arc::clone(&context.host.images.borrow());
            let subscribed = run_sized(state.memory_bytes(group), || state.groups.topics_in_use(group))?;
            let is_subscribed =
                |topic: &String| subscribed.contains(topic) && image.topic_by_name(topic).is_some();
            let (in_use, mut deleted): (Vec<PartitionKey>, Vec<PartitionKey>) =
                keys.into_iter().partition(|(topic, _)| is_subscribed(topic));
            deleted.retain(|key| state.groups.offset(group, key).is_some());
            let receivers = run_sized(state.memory_bytes(group), || {
                shard.delete_offsets(&state, context, group, &deleted)
            });
            (DeletedOffsets { deleted, in_use }, receivers)
        };
        await_all(receivers).await?;
        Ok(result)
    }
}

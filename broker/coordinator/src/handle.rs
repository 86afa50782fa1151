//! The coordinator's API for the rest of the broker. Each call finds the group's shard, runs the state machine under
//! the shard's lock, and waits for the response after releasing the lock.

mod consumer_groups;
mod native_groups;
mod share_groups;
mod transactions;

pub use transactions::StableOffsets;

use crate::{
    batch::{Record, WRITE_BYTES_MAX},
    error::CoordinatorError,
    group::{Description, GroupError, JoinRequest, Joined, LeavingMember, SyncRequest, Synced},
    groups::{GroupSummary, Groups, MemberRef, PartitionKey},
    native::{Cluster, NativeEffect},
    record::CommittedOffset,
    shard::{ResponseReceiver, Shard, ShardContext, ShardState},
    share::ShareError,
};
use cairn_base::{
    clock::Monotonic,
    ids::{PartitionIndex, TopicPartition},
    levels::Feature,
};
use cairn_metadata::group_config::{GroupSetting, HEARTBEAT_INTERVAL, SESSION_TIMEOUT};
use std::{collections::BTreeMap, sync::Arc};

/// Maximum length of a group name in bytes. Record keys store it with a signed 16-bit length, as in Kafka.
const GROUP_BYTES_MAX: usize = 32_767;
/// Maximum length of an offset's metadata string in bytes (Kafka's `offset.metadata.max.bytes`).
pub const METADATA_BYTES_MAX: usize = 4096;

/// A handle to the group coordinator. Cheap to clone.
#[derive(Clone)]
pub struct Coordinator {
    pub(crate) context: Arc<ShardContext>,
}

impl std::fmt::Debug for Coordinator {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Coordinator").finish_non_exhaustive()
    }
}

/// Committed offsets by topic and partition.
pub type CommittedOffsets = BTreeMap<PartitionKey, CommittedOffset>;

/// The result of an offset deletion. Omits partitions that had no committed offset and are not in use.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeletedOffsets {
    /// Partitions whose offsets were deleted.
    pub deleted: Vec<PartitionKey>,
    /// Partitions that were skipped because members subscribe to their topic.
    pub in_use: Vec<PartitionKey>,
}

impl Coordinator {
    /// Waits until this broker has loaded the group's shard.
    ///
    /// # Errors
    /// The name is invalid or this broker is not the group's coordinator. See [`CoordinatorError`].
    pub async fn ready(&self, group: &str) -> Result<(), CoordinatorError> {
        self.partition_of(group)?;
        if self.context.ready(group).await { Ok(()) } else { Err(CoordinatorError::NotCoordinator) }
    }

    /// Proves that this broker still coordinates the group. The other calls may respond from memory, so call this before
    /// any of them whose response a client acts on.
    ///
    /// # Errors
    /// Another broker coordinates the group, or may do so. See [`CoordinatorError`].
    pub async fn prove(&self, group: &str) -> Result<(), CoordinatorError> {
        let shard = self.shard(group)?;
        self.prove_shard(&shard).await
    }

    async fn prove_shard(&self, shard: &Shard) -> Result<(), CoordinatorError> {
        if self.context.options.groups.planted.is(crate::CoordinatorBug::GroupWithoutProof) {
            return Ok(());
        }
        self.context.prove(shard).await.then_some(()).ok_or(CoordinatorError::NotCoordinator)
    }

    /// Runs a commit. Its write proves that this broker coordinates the group, so only a rejection waits for a proof.
    ///
    /// # Errors
    /// Those of `commit` and of [`Self::prove`].
    pub async fn prove_rejection<T>(
        &self,
        group: &str,
        commit: impl Future<Output = Result<T, CoordinatorError>>,
    ) -> Result<T, CoordinatorError> {
        let result = commit.await;
        if let Err(CoordinatorError::Group(_) | CoordinatorError::Native(_) | CoordinatorError::Share(_)) =
            result
        {
            self.prove(group).await?;
        }
        result
    }

    /// Submits a join request and sets its `waiter`. The group has received the request when this returns; the returned
    /// future yields the response.
    ///
    /// # Errors
    /// See [`CoordinatorError`].
    pub fn join(
        &self,
        group: &str,
        mut request: JoinRequest,
    ) -> Result<impl Future<Output = Result<Joined, CoordinatorError>> + use<>, CoordinatorError> {
        let submitted = self.with_shard(group, |state, cluster, now| {
            let (waiter, receiver) = state.register_join();
            request.waiter = waiter;
            (receiver, state.groups.route_join(group, request, cluster, now))
        });
        match submitted {
            Err(CoordinatorError::Share(ShareError::IsShareGroup)) => {
                Err(GroupError::InconsistentProtocol.into())
            }
            submitted => Ok(await_response(submitted?)),
        }
    }

    /// Submits a sync request and sets its `waiter`. The group has received the request when this returns; the returned
    /// future yields the member's assignment.
    ///
    /// # Errors
    /// See [`CoordinatorError`].
    pub fn sync(
        &self,
        group: &str,
        mut request: SyncRequest,
    ) -> Result<impl Future<Output = Result<Synced, CoordinatorError>> + use<>, CoordinatorError> {
        let receiver = self.with_shard(group, |state, cluster, now| {
            let (waiter, receiver) = state.register_sync();
            request.waiter = waiter;
            (receiver, state.groups.route_sync(group, request, cluster, now))
        })?;
        Ok(await_response(receiver))
    }

    /// Handles a classic member's heartbeat.
    ///
    /// # Errors
    /// See [`CoordinatorError`].
    pub fn heartbeat(&self, group: &str, member: &MemberRef) -> Result<(), CoordinatorError> {
        let result = self.with_shard(group, |state, cluster, now| {
            state.groups.route_heartbeat(group, member, cluster, now)
        })?;
        Ok(result?)
    }

    /// Removes members of Kafka's protocols from a group. Returns one result per member.
    ///
    /// # Errors
    /// See [`CoordinatorError`].
    pub fn leave(
        &self,
        group: &str,
        leaving_members: &[LeavingMember],
    ) -> Result<Vec<Result<(), GroupError>>, CoordinatorError> {
        self.with_shard(group, |state, cluster, now| {
            state.groups.route_leave(group, leaving_members, cluster, now)
        })
    }

    /// Commits offsets; they are durable when this returns.
    ///
    /// # Errors
    /// See [`CoordinatorError`].
    pub async fn commit(
        &self,
        group: &str,
        member: &MemberRef,
        offsets: CommittedOffsets,
    ) -> Result<(), CoordinatorError> {
        let now = self.context.host.clock.now();
        self.store(group, offsets, |groups, offsets| Ok(groups.commit(group, member, offsets, now)?)).await
    }

    /// Resets the offsets of an empty group. They are durable when this returns.
    ///
    /// # Errors
    /// See [`CoordinatorError`].
    pub async fn set_offsets(&self, group: &str, offsets: CommittedOffsets) -> Result<(), CoordinatorError> {
        self.named_shard(group)?;
        self.store(group, offsets, |groups, offsets| Ok(groups.set_offsets(group, offsets)?)).await
    }

    async fn store(
        &self,
        group: &str,
        offsets: CommittedOffsets,
        check: impl FnOnce(&mut Groups, &CommittedOffsets) -> Result<Vec<Record>, CoordinatorError>,
    ) -> Result<(), CoordinatorError> {
        check_commit(group, &offsets)?;
        let shard = self.shard(group)?;
        let receiver = {
            let mut state = shard.state.lock();
            state.check_loaded()?;
            state.check_not_share_group(group)?;
            let records = check(&mut state.groups, &offsets)?;
            if records.is_empty() {
                return Ok(());
            }
            shard.commit(&mut state, &self.context, group, &records, offsets)
        };
        await_response(receiver).await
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
        let shard = self.shard(group)?;
        let state = shard.state.lock();
        state.check_loaded()?;
        Ok(state.groups.copy_offsets(group, wanted))
    }

    /// Deletes an empty group, with all its committed offsets or delivery states.
    ///
    /// # Errors
    /// See [`CoordinatorError`].
    pub async fn delete(&self, group: &str) -> Result<(), CoordinatorError> {
        let shard = self.shard(group)?;
        let receivers = {
            let mut state = shard.state.lock();
            state.check_loaded()?;
            if state.shares.contains(group) {
                shard.write_shares(&self.context, state.shares.delete(group)?)
            } else {
                let (records, keys) = state.groups.delete(group)?;
                shard.delete_group(&self.context, group, records, keys)
            }
        };
        await_all(receivers).await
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
            let subscribed = state.groups.topics_in_use(group)?;
            let is_subscribed =
                |topic: &String| subscribed.contains(topic) && image.topic_by_name(topic).is_some();
            let (in_use, mut deleted): (Vec<PartitionKey>, Vec<PartitionKey>) =
                keys.into_iter().partition(|(topic, _)| is_subscribed(topic));
            deleted.retain(|key| state.groups.offset(group, key).is_some());
            let receivers = shard.delete_offsets(&state, context, group, &deleted);
            (DeletedOffsets { deleted, in_use }, receivers)
        };
        await_all(receivers).await?;
        Ok(result)
    }

    /// Describes a consumer group. Returns `None` if there is none of this name.
    ///
    /// # Errors
    /// See [`CoordinatorError`].
    pub fn describe(&self, group: &str) -> Result<Option<Description>, CoordinatorError> {
        let shard = self.shard(group)?;
        let state = shard.state.lock();
        state.check_loaded()?;
        Ok(state.groups.describe(group))
    }

    /// All groups that this broker coordinates, by name.
    ///
    /// # Errors
    /// A shard is still loading.
    pub fn list(&self) -> Result<BTreeMap<String, Description>, CoordinatorError> {
        self.list_groups(true)
    }

    /// Like [`Self::list`], without share groups.
    ///
    /// # Errors
    /// A shard is still loading.
    pub fn list_consumer_groups(&self) -> Result<BTreeMap<String, Description>, CoordinatorError> {
        self.list_groups(false)
    }

    fn list_groups(&self, with_shares: bool) -> Result<BTreeMap<String, Description>, CoordinatorError> {
        let shards = self.context.shards();
        let mut all = BTreeMap::new();
        for shard in shards {
            let state = shard.state.lock();
            state.check_loaded()?;
            let groups =
                state.groups.list().chain(with_shares.then(|| state.shares.list()).into_iter().flatten());
            all.extend(groups.map(|(group, description)| (group.to_string(), description)));
        }
        Ok(all)
    }

    /// Summarizes the groups that this broker coordinates. Skips shards that are still loading.
    pub fn summaries(&self) -> Vec<GroupSummary> {
        let shards = self.context.shards();
        let mut all = Vec::new();
        for shard in shards {
            let state = shard.state.lock();
            if state.is_loaded {
                all.extend(state.groups.summaries().chain(state.shares.summaries()));
            }
        }
        all
    }

    /// Returns how many records a share group had given up on, by partition, when this broker became its coordinator.
    /// Returns `None` if this broker is not its coordinator, or is still loading it.
    pub fn dead_records_at_load(&self, group: &str) -> Option<BTreeMap<TopicPartition, u64>> {
        let shard = self.context.shard(self.context.partition_of(group)?)?;
        let state = shard.state.lock();
        state.is_loaded.then(|| state.dead_at_load.get(group).cloned().unwrap_or_default())
    }

    /// Returns the partition of the offsets topic that stores the group, or `None` until that topic exists.
    ///
    /// # Errors
    /// The group name is too long.
    pub fn partition_of(&self, group: &str) -> Result<Option<PartitionIndex>, CoordinatorError> {
        let given = group.len();
        let max = GROUP_BYTES_MAX;
        if given > max {
            return Err(CoordinatorError::InvalidName { given, max });
        }
        Ok(self.context.partition_of(group))
    }

    fn shard(&self, group: &str) -> Result<Arc<Shard>, CoordinatorError> {
        let Some(partition) = self.partition_of(group)? else {
            return Err(CoordinatorError::NotAvailable("the offsets topic does not exist yet".into()));
        };
        self.context.serving_shard(partition).ok_or(CoordinatorError::NotCoordinator)
    }

    /// Like [`Self::shard`], but rejects the empty name. As in Kafka, that group can have offsets but no members.
    fn named_shard(&self, group: &str) -> Result<Arc<Shard>, CoordinatorError> {
        if group.is_empty() {
            return Err(CoordinatorError::InvalidName { given: 0, max: GROUP_BYTES_MAX });
        }
        self.shard(group)
    }

    /// Runs `update` under the shard's lock and performs the effects that it returns.
    fn with_shard<T>(
        &self,
        group: &str,
        update: impl FnOnce(&mut ShardState, &Cluster<'_>, Monotonic) -> (T, Vec<NativeEffect>),
    ) -> Result<T, CoordinatorError> {
        let shard = self.named_shard(group)?;
        let context = &self.context;
        let mut state = shard.state.lock();
        state.check_loaded()?;
        state.check_not_share_group(group)?;
        let before = state.groups.next_deadline();
        // Read under the lock, so that a group never sees an older image after a newer one.
        let image = Arc::clone(&context.host.images.borrow());
        let options = &context.options.groups;
        let configured = |setting: &GroupSetting| setting.duration_in(image.group_configs.get(group)?);
        let cluster = Cluster {
            index: image.index,
            lookup: &|name| {
                let topic = image.topic_by_name(name)?;
                Some((topic.id, u32::try_from(topic.partitions.len()).unwrap_or(u32::MAX)))
            },
            is_internal: &|name| image.topic_by_name(name).is_some_and(|topic| topic.internal),
            allows_kafka_members: image.feature_level.allows(Feature::ConsumerGroups),
            session_timeout: configured(&SESSION_TIMEOUT).unwrap_or(options.consumer_session_timeout),
            heartbeat_interval: configured(&HEARTBEAT_INTERVAL)
                .unwrap_or(options.consumer_heartbeat_interval),
        };
        let (outcome, effects) = update(&mut state, &cluster, context.host.clock.now());
        shard.perform_native(
            &mut state,
            context,
            effects.into_iter().map(|effect| (group.to_string(), effect)),
        );
        context.wake_if_earlier(before, state.groups.next_deadline());
        Ok(outcome)
    }
}

/// Checks the size of a commit before its records are built, each of which repeats the group name.
fn check_commit(group: &str, offsets: &CommittedOffsets) -> Result<(), CoordinatorError> {
    if group.len().saturating_mul(offsets.len()) > WRITE_BYTES_MAX {
        return Err(CoordinatorError::TooLarge);
    }
    let longest = offsets.values().map(|committed| committed.metadata.len()).max().unwrap_or(0);
    if longest > METADATA_BYTES_MAX {
        return Err(CoordinatorError::MetadataTooLong { given: longest, max: METADATA_BYTES_MAX });
    }
    Ok(())
}

/// Waits for all responses. Returns the first error.
async fn await_all(receivers: Vec<ResponseReceiver<()>>) -> Result<(), CoordinatorError> {
    for receiver in receivers {
        await_response(receiver).await?;
    }
    Ok(())
}

async fn await_response<T>(receiver: ResponseReceiver<T>) -> Result<T, CoordinatorError> {
    // A dropped sender means that this broker has unloaded the shard.
    receiver.await.unwrap_or(Err(CoordinatorError::NotCoordinator))
}

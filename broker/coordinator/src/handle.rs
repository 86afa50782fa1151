//! The coordinator's API for the rest of the broker. Each call finds the group's shard, runs the state machine under
//! the shard's lock, and waits for the response after releasing the lock.

mod classic_groups;
mod consumer_groups;
mod expiry;
mod listing;
mod native_groups;
mod offsets;
mod share_groups;
mod transactions;

pub use offsets::DeletedOffsets;
pub use transactions::StableOffsets;

use crate::{
    batch::WRITE_BYTES_MAX,
    blocking::run_sized,
    error::CoordinatorError,
    groups::CommittedOffsets,
    native::{Cluster, NativeEffect},
    shard::{ResponseReceiver, Shard, ShardContext, ShardState},
};
use cairn_base::{budget::Client, clock::Monotonic, ids::PartitionIndex};
use cairn_metadata::group_config::{GroupSetting, HEARTBEAT_INTERVAL, SESSION_TIMEOUT};
use std::sync::Arc;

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
        self.prove_shard(&shard).await?;
        // One proof ends the waits of many requests.
        shard.state.wait_until_free().await;
        Ok(())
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

    /// Deletes an empty group, with all its committed offsets or delivery states.
    ///
    /// # Errors
    /// See [`CoordinatorError`].
    pub async fn delete(&self, group: &str) -> Result<(), CoordinatorError> {
        let shard = self.shard(group)?;
        let receivers = {
            let mut state = shard.state.lock();
            state.check_loaded()?;
            run_sized(state.memory_bytes(group), || {
                if state.shares.contains(group) {
                    return Ok(shard.write_shares(&self.context, state.shares.delete(group)?));
                }
                let (records, keys) = state.groups.delete(group)?;
                Ok::<_, CoordinatorError>(shard.delete_group(&self.context, group, records, keys))
            })?
        };
        await_all(receivers).await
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

    /// Runs `read`, which may visit all of a group's state, under the shard's lock.
    fn read_group<T>(&self, group: &str, read: impl FnOnce(&ShardState) -> T) -> Result<T, CoordinatorError> {
        let shard = self.shard(group)?;
        let state = shard.state.lock();
        state.check_loaded()?;
        Ok(run_sized(state.memory_bytes(group), || read(&state)))
    }

    /// Runs `update` under the shard's lock and performs the effects that it returns. `joining` has the client and the member
    /// id of a request that may add a member.
    fn with_shard<T>(
        &self,
        group: &str,
        joining: Option<(&Client, &str)>,
        update: impl FnOnce(&mut ShardState, &Cluster<'_>, Monotonic) -> (T, Vec<NativeEffect>),
    ) -> Result<T, CoordinatorError> {
        let shard = self.named_shard(group)?;
        let context = &self.context;
        let mut state = shard.state.lock();
        state.check_loaded()?;
        state.check_not_share_group(group)?;
        if let Some((client, member_id)) = joining {
            state.admit_member(client, group, member_id)?;
        }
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
            session_timeout: configured(&SESSION_TIMEOUT).unwrap_or(options.consumer_session_timeout),
            heartbeat_interval: configured(&HEARTBEAT_INTERVAL)
                .unwrap_or(options.consumer_heartbeat_interval),
        };
        let outcome = run_sized(state.groups.member_bytes(group), || {
            let (outcome, effects) = update(&mut state, &cluster, context.host.clock.now());
            shard.perform_native(
                &mut state,
                context,
                effects.into_iter().map(|effect| (group.to_string(), effect)),
            );
            outcome
        });
        state.update_charge(group);
        state.update_charges();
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

//! A shard: the groups stored in one partition of the offsets topic, and their pending requests. A shard lives as long
//! as this broker leads the partition in one leader epoch.
//!
//! Invariant: records are submitted to the partition in the order in which the groups changed, because both happen
//! under the shard's lock. No code blocks or calls back while it holds that lock.

use crate::{
    batch::build_batch,
    error::CoordinatorError,
    group::{Effect, Joined, Synced, Waiter},
    groups::{Effects, Groups, PartitionKey, Record},
    native::{AssignmentUpdate, NativeEffect},
    record::CommittedOffset,
};
use cairn_base::{
    clock::{Monotonic, SharedClock},
    ids::{LeaderEpoch, TopicPartition},
};
use cairn_metadata::ClusterState;
use cairn_replication::{Acks, ProduceError, ProduceRequest, Produced, Replicas};
use parking_lot::Mutex;
use std::{collections::BTreeMap, sync::Arc};
use tokio::sync::{mpsc::UnboundedSender, oneshot, watch};

type Responder<T> = oneshot::Sender<Result<T, CoordinatorError>>;
/// The receiving end of a response.
pub(crate) type ResponseReceiver<T> = oneshot::Receiver<Result<T, CoordinatorError>>;

/// Maximum tombstones per batch. With the longest names, such a batch is half the topic's size limit.
const TOMBSTONES_PER_BATCH: usize = 1000;

/// What to do when a write has become durable or has failed.
pub(crate) enum AfterWrite {
    /// Report the write of a classic group's state.
    Group { group: String, generation: i32 },
    /// Report the write of a static member's new member id.
    Replaced { group: String, waiter: Waiter },
    /// Report the write of a native group's state.
    Native { group: String, version: u64 },
    /// Make committed offsets visible.
    Commit { group: String, offsets: BTreeMap<PartitionKey, CommittedOffset>, responder: Responder<()> },
    /// Remove a deleted group.
    DeleteGroup { group: String, keys: Vec<PartitionKey>, responder: Responder<()> },
    /// Remove deleted offsets.
    DeleteOffsets { group: String, keys: Vec<PartitionKey>, responder: Responder<()> },
}

/// The result of a write, which the worker passes back to the shard.
pub(crate) struct WriteOutcome {
    pub(crate) shard: Arc<Shard>,
    pub(crate) action: AfterWrite,
    pub(crate) result: Result<(), ProduceError>,
}

/// The groups of one partition of the offsets topic, for one leader epoch.
pub(crate) struct Shard {
    pub(crate) partition: TopicPartition,
    pub(crate) leader_epoch: LeaderEpoch,
    pub(crate) state: Mutex<ShardState>,
}

/// The state that the shard's lock protects.
pub(crate) struct ShardState {
    pub(crate) groups: Groups,
    /// Whether all records from before this leader epoch have been replayed.
    pub(crate) is_loaded: bool,
    joins: BTreeMap<Waiter, Responder<Joined>>,
    syncs: BTreeMap<Waiter, Responder<Synced>>,
    heartbeats: BTreeMap<Waiter, Responder<AssignmentUpdate>>,
    next_waiter: u64,
}

/// The dependencies that all shards share.
#[derive(Clone)]
pub(crate) struct ShardContext {
    pub(crate) replicas: Replicas,
    pub(crate) clock: SharedClock,
    pub(crate) on_written: Arc<dyn Fn() + Send + Sync>,
    pub(crate) images: watch::Receiver<Arc<ClusterState>>,
    pub(crate) outcomes: UnboundedSender<WriteOutcome>,
}

impl Shard {
    pub(crate) fn new(partition: TopicPartition, leader_epoch: LeaderEpoch, groups: Groups) -> Arc<Self> {
        let state = ShardState {
            groups,
            is_loaded: false,
            joins: BTreeMap::new(),
            syncs: BTreeMap::new(),
            heartbeats: BTreeMap::new(),
            next_waiter: 0,
        };
        Arc::new(Self { partition, leader_epoch, state: Mutex::new(state) })
    }

    /// Performs the effects of classic groups. The caller holds the lock.
    pub(crate) fn perform(
        self: &Arc<Self>,
        state: &mut ShardState,
        context: &ShardContext,
        effects: impl IntoIterator<Item = (String, Effect)>,
    ) {
        for (group, effect) in effects {
            match effect {
                // Drop the response if the requester is no longer waiting.
                Effect::Joined(waiter, result) => {
                    if let Some(responder) = state.joins.remove(&waiter) {
                        let _ = responder.send(result.map_err(CoordinatorError::from));
                    }
                }
                Effect::Synced(waiter, result) => {
                    if let Some(responder) = state.syncs.remove(&waiter) {
                        let _ = responder.send(result.map_err(CoordinatorError::from));
                    }
                }
                Effect::Write(generation) => {
                    let record = state.groups.group_record(&group, context.clock.wall_ms());
                    self.write(context, record.as_slice(), AfterWrite::Group { group, generation });
                }
                Effect::WriteReplaced(waiter) => {
                    let record = state.groups.group_record(&group, context.clock.wall_ms());
                    self.write(context, record.as_slice(), AfterWrite::Replaced { group, waiter });
                }
            }
        }
    }

    /// Performs the effects of native groups. The caller holds the lock.
    pub(crate) fn perform_native(
        self: &Arc<Self>,
        state: &mut ShardState,
        context: &ShardContext,
        effects: impl IntoIterator<Item = (String, NativeEffect)>,
    ) {
        for (group, effect) in effects {
            match effect {
                NativeEffect::Respond(waiter, result) => {
                    if let Some(responder) = state.heartbeats.remove(&waiter) {
                        let _ = responder.send(result.map_err(CoordinatorError::from));
                    }
                }
                NativeEffect::Write(version) => {
                    let record = state.groups.native_record(&group, context.clock.wall_ms());
                    self.write(context, record.as_slice(), AfterWrite::Native { group, version });
                }
            }
        }
    }

    /// Performs the effects of a tick, for both kinds of group.
    pub(crate) fn perform_all(
        self: &Arc<Self>,
        state: &mut ShardState,
        context: &ShardContext,
        effects: Effects,
    ) {
        self.perform(state, context, effects.classic);
        self.perform_native(state, context, effects.native);
    }

    /// Submits records to the partition. The result reaches the worker as an `WriteOutcome`.
    pub(crate) fn write(self: &Arc<Self>, context: &ShardContext, records: &[Record], action: AfterWrite) {
        let (shard, outcomes) = (Arc::clone(self), context.outcomes.clone());
        let on_written = Arc::clone(&context.on_written);
        let done = move |result: Result<Produced, ProduceError>| {
            on_written();
            // The receiver is dropped only when the broker shuts down.
            let _ = outcomes.send(WriteOutcome { shard, action, result: result.map(|_| ()) });
        };
        let batch = match build_batch(records, context.clock.wall_ms()) {
            Ok(batch) => batch,
            Err(error) => return done(Err(ProduceError::Invalid(error))),
        };
        let request = ProduceRequest {
            partition: self.partition,
            leader_epoch: Some(self.leader_epoch),
            acks: Acks::All,
            batch,
        };
        context.replicas.produce(request, Box::new(done));
    }

    /// Writes the tombstones that delete a group, in as many batches as needed. Each batch removes its offsets, and the
    /// last one removes the group. Returns one receiver per batch.
    pub(crate) fn delete_group(
        self: &Arc<Self>,
        context: &ShardContext,
        group: &str,
        (mut records, mut keys): (Vec<Record>, Vec<PartitionKey>),
    ) -> Vec<ResponseReceiver<()>> {
        let mut receivers = Vec::new();
        loop {
            let (responder, receiver) = oneshot::channel();
            receivers.push(receiver);
            let group = group.to_string();
            if records.len() <= TOMBSTONES_PER_BATCH {
                self.write(context, &records, AfterWrite::DeleteGroup { group, keys, responder });
                return receivers;
            }
            // The offset tombstones come first, in the same order as `keys`.
            let later = (
                records.split_off(TOMBSTONES_PER_BATCH),
                keys.split_off(TOMBSTONES_PER_BATCH.min(keys.len())),
            );
            self.write(context, &records, AfterWrite::DeleteOffsets { group, keys, responder });
            (records, keys) = later;
        }
    }

    /// Writes tombstones for these offsets of a group, in as many batches as needed. Returns one receiver per batch.
    /// The caller holds the lock.
    pub(crate) fn delete_offsets(
        self: &Arc<Self>,
        state: &ShardState,
        context: &ShardContext,
        (group, keys): (&str, &[PartitionKey]),
    ) -> Vec<ResponseReceiver<()>> {
        let mut receivers = Vec::new();
        for keys in keys.chunks(TOMBSTONES_PER_BATCH) {
            let records = state.groups.delete_offsets(group, keys.iter());
            let (responder, receiver) = oneshot::channel();
            let action =
                AfterWrite::DeleteOffsets { group: group.to_string(), keys: keys.to_vec(), responder };
            self.write(context, &records, action);
            receivers.push(receiver);
        }
        receivers
    }

    /// Applies the result of a write.
    pub(crate) fn complete_write(
        self: &Arc<Self>,
        context: &ShardContext,
        action: AfterWrite,
        result: Result<(), ProduceError>,
    ) {
        let (now, now_ms) = (context.clock.now(), context.clock.wall_ms());
        let mut state = self.state.lock();
        let failed = result.as_ref().err().cloned().map(CoordinatorError::from);
        let respond = |responder: Responder<()>| drop(responder.send(failed.clone().map_or(Ok(()), Err)));
        match action {
            AfterWrite::Group { group, generation } => {
                warn_if_too_large(&group, &result);
                let effects = state.groups.on_written(&group, (generation, result.is_ok()), (now, now_ms));
                let effects = effects.into_iter().map(|effect| (group.clone(), effect));
                self.perform(&mut state, context, effects);
            }
            AfterWrite::Replaced { group, waiter } => {
                warn_if_too_large(&group, &result);
                let effect = state.groups.on_replaced(&group, waiter, result.is_ok());
                self.perform(&mut state, context, effect.map(|effect| (group, effect)));
            }
            AfterWrite::Native { group, version } => {
                let outcome = result.map_err(|error| error.to_string());
                let effects = state.groups.on_native_written(&group, version, outcome, now_ms);
                let effects = effects.into_iter().map(|effect| (group.clone(), effect));
                self.perform_native(&mut state, context, effects);
            }
            AfterWrite::Commit { group, offsets, responder } => {
                if failed.is_none() {
                    state.groups.on_committed(&group, offsets, now_ms);
                }
                respond(responder);
            }
            AfterWrite::DeleteGroup { group, keys, responder } => {
                if failed.is_none() {
                    state.groups.on_deleted(&group, &keys);
                }
                respond(responder);
            }
            AfterWrite::DeleteOffsets { group, keys, responder } => {
                if failed.is_none() {
                    state.groups.on_offsets_deleted(&group, keys.iter());
                }
                respond(responder);
            }
        }
    }

    /// Marks the shard as loaded. Session timers start now, because members could not send heartbeats earlier.
    pub(crate) fn finish_loading(&self, now: Monotonic) {
        let mut state = self.state.lock();
        state.groups.finish_replay(now);
        state.is_loaded = true;
    }

    /// Returns the earliest deadline of any group, or `None` while the shard is loading.
    pub(crate) fn next_deadline(&self) -> Option<Monotonic> {
        let state = self.state.lock();
        state.groups.next_deadline().filter(|_| state.is_loaded)
    }

    /// Stops coordinating. Pending joins, syncs and heartbeats fail with `NotCoordinator`.
    pub(crate) fn resign(&self) {
        let mut state = self.state.lock();
        state.is_loaded = false;
        for responder in std::mem::take(&mut state.joins).into_values() {
            let _ = responder.send(Err(CoordinatorError::NotCoordinator));
        }
        for responder in std::mem::take(&mut state.syncs).into_values() {
            let _ = responder.send(Err(CoordinatorError::NotCoordinator));
        }
        for responder in std::mem::take(&mut state.heartbeats).into_values() {
            let _ = responder.send(Err(CoordinatorError::NotCoordinator));
        }
    }
}

impl ShardState {
    /// Registers a pending join request. Returns its id and the receiver of its response.
    pub(crate) fn register_join(&mut self) -> (Waiter, ResponseReceiver<Joined>) {
        let (responder, receiver) = oneshot::channel();
        let waiter = self.waiter();
        self.joins.insert(waiter, responder);
        (waiter, receiver)
    }

    /// Registers a pending sync request. Returns its id and the receiver of its response.
    pub(crate) fn register_sync(&mut self) -> (Waiter, ResponseReceiver<Synced>) {
        let (responder, receiver) = oneshot::channel();
        let waiter = self.waiter();
        self.syncs.insert(waiter, responder);
        (waiter, receiver)
    }

    /// Registers a pending native heartbeat. Returns its id and the receiver of its response.
    pub(crate) fn register_heartbeat(&mut self) -> (Waiter, ResponseReceiver<AssignmentUpdate>) {
        let (responder, receiver) = oneshot::channel();
        let waiter = self.waiter();
        self.heartbeats.insert(waiter, responder);
        (waiter, receiver)
    }

    fn waiter(&mut self) -> Waiter {
        self.next_waiter += 1;
        Waiter(self.next_waiter)
    }

    /// Fails with `Loading` until the shard is loaded.
    pub(crate) fn check_loaded(&self) -> Result<(), CoordinatorError> {
        if self.is_loaded { Ok(()) } else { Err(CoordinatorError::Loading) }
    }
}

/// Logs a warning if a group's record was too large to write. Only a change to the group's clients can fix that.
fn warn_if_too_large(group: &str, result: &Result<(), ProduceError>) {
    if let Err(error @ (ProduceError::TooLarge { .. } | ProduceError::BeyondJournal { .. })) = result {
        tracing::warn!(
            group,
            "cannot assign partitions: the group's metadata exceeds the batch size limit: {error}"
        );
    }
}

//! A shard: the groups stored in one partition of the offsets topic, and their pending requests. A shard lives as long
//! as this broker leads the partition in one leader epoch.
//!
//! Invariant: records are submitted to the partition in the order in which the groups changed, because both happen
//! under the shard's lock. No code blocks or calls back while it holds that lock.

use crate::{
    batch::batch_of,
    error::CoordinatorError,
    group::{Effect, Joined, Synced, Waiter},
    groups::{Effects, Groups, Place, Record},
    native::{Directive, NativeEffect},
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

type Answer<T> = oneshot::Sender<Result<T, CoordinatorError>>;
/// The receiving end of a response.
pub(crate) type Answered<T> = oneshot::Receiver<Result<T, CoordinatorError>>;

/// Maximum tombstones per batch. With the longest names, such a batch is half the topic's size limit.
const FORGOTTEN_AT_ONCE: usize = 1000;

/// What to do when a write has become durable or has failed.
pub(crate) enum Then {
    /// Report the write of a classic group's state.
    Group { group: String, generation: i32 },
    /// Report the write of a static member's new member id.
    Replaced { group: String, waiter: Waiter },
    /// Report the write of a native group's state.
    Native { group: String, version: u64 },
    /// Make committed offsets visible.
    Commit { group: String, offsets: BTreeMap<Place, CommittedOffset>, answer: Answer<()> },
    /// Remove a deleted group.
    Forget { group: String, places: Vec<Place>, answer: Answer<()> },
    /// Remove deleted offsets.
    ForgetOffsets { group: String, places: Vec<Place>, answer: Answer<()> },
}

/// The result of a write, which the worker passes back to the shard.
pub(crate) struct Outcome {
    pub(crate) shard: Arc<Shard>,
    pub(crate) then: Then,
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
    joins: BTreeMap<Waiter, Answer<Joined>>,
    syncs: BTreeMap<Waiter, Answer<Synced>>,
    beats: BTreeMap<Waiter, Answer<Directive>>,
    next_waiter: u64,
}

/// The dependencies that all shards share.
#[derive(Clone)]
pub(crate) struct Tools {
    pub(crate) replicas: Replicas,
    pub(crate) clock: SharedClock,
    pub(crate) on_written: Arc<dyn Fn() + Send + Sync>,
    pub(crate) images: watch::Receiver<Arc<ClusterState>>,
    pub(crate) outcomes: UnboundedSender<Outcome>,
}

impl Shard {
    pub(crate) fn new(partition: TopicPartition, leader_epoch: LeaderEpoch, groups: Groups) -> Arc<Self> {
        let state = ShardState {
            groups,
            is_loaded: false,
            joins: BTreeMap::new(),
            syncs: BTreeMap::new(),
            beats: BTreeMap::new(),
            next_waiter: 0,
        };
        Arc::new(Self { partition, leader_epoch, state: Mutex::new(state) })
    }

    /// Performs the effects of classic groups. The caller holds the lock.
    pub(crate) fn perform(
        self: &Arc<Self>,
        state: &mut ShardState,
        tools: &Tools,
        effects: impl IntoIterator<Item = (String, Effect)>,
    ) {
        for (group, effect) in effects {
            match effect {
                // Drop the response if the requester is no longer waiting.
                Effect::Joined(waiter, result) => {
                    if let Some(answer) = state.joins.remove(&waiter) {
                        let _ = answer.send(result.map_err(CoordinatorError::from));
                    }
                }
                Effect::Synced(waiter, result) => {
                    if let Some(answer) = state.syncs.remove(&waiter) {
                        let _ = answer.send(result.map_err(CoordinatorError::from));
                    }
                }
                Effect::Write(generation) => {
                    let record = state.groups.record_of(&group, tools.clock.wall_ms());
                    self.write(tools, record.as_slice(), Then::Group { group, generation });
                }
                Effect::WriteReplaced(waiter) => {
                    let record = state.groups.record_of(&group, tools.clock.wall_ms());
                    self.write(tools, record.as_slice(), Then::Replaced { group, waiter });
                }
            }
        }
    }

    /// Performs the effects of native groups. The caller holds the lock.
    pub(crate) fn perform_native(
        self: &Arc<Self>,
        state: &mut ShardState,
        tools: &Tools,
        effects: impl IntoIterator<Item = (String, NativeEffect)>,
    ) {
        for (group, effect) in effects {
            match effect {
                NativeEffect::Answer(waiter, result) => {
                    if let Some(answer) = state.beats.remove(&waiter) {
                        let _ = answer.send(result.map_err(CoordinatorError::from));
                    }
                }
                NativeEffect::Write(version) => {
                    let record = state.groups.native_record_of(&group, tools.clock.wall_ms());
                    self.write(tools, record.as_slice(), Then::Native { group, version });
                }
            }
        }
    }

    /// Performs the effects of a tick, for both kinds of group.
    pub(crate) fn perform_all(self: &Arc<Self>, state: &mut ShardState, tools: &Tools, effects: Effects) {
        self.perform(state, tools, effects.classic);
        self.perform_native(state, tools, effects.native);
    }

    /// Submits records to the partition. The result reaches the worker as an `Outcome`.
    pub(crate) fn write(self: &Arc<Self>, tools: &Tools, records: &[Record], then: Then) {
        let (shard, outcomes) = (Arc::clone(self), tools.outcomes.clone());
        let on_written = Arc::clone(&tools.on_written);
        let done = move |result: Result<Produced, ProduceError>| {
            on_written();
            // The receiver is dropped only when the broker shuts down.
            let _ = outcomes.send(Outcome { shard, then, result: result.map(|_| ()) });
        };
        let batch = match batch_of(records, tools.clock.wall_ms()) {
            Ok(batch) => batch,
            Err(error) => return done(Err(ProduceError::Invalid(error))),
        };
        let request = ProduceRequest {
            partition: self.partition,
            leader_epoch: Some(self.leader_epoch),
            acks: Acks::All,
            batch,
        };
        tools.replicas.produce(request, Box::new(done));
    }

    /// Writes the tombstones that delete a group, in as many batches as needed. Each batch removes its offsets, and the
    /// last one removes the group. Returns one receiver per batch.
    pub(crate) fn forget(
        self: &Arc<Self>,
        tools: &Tools,
        group: &str,
        (mut records, mut places): (Vec<Record>, Vec<Place>),
    ) -> Vec<Answered<()>> {
        let mut answers = Vec::new();
        loop {
            let (answer, answered) = oneshot::channel();
            answers.push(answered);
            let group = group.to_string();
            if records.len() <= FORGOTTEN_AT_ONCE {
                self.write(tools, &records, Then::Forget { group, places, answer });
                return answers;
            }
            // The offset tombstones come first, in the same order as `places`.
            let later =
                (records.split_off(FORGOTTEN_AT_ONCE), places.split_off(FORGOTTEN_AT_ONCE.min(places.len())));
            self.write(tools, &records, Then::ForgetOffsets { group, places, answer });
            (records, places) = later;
        }
    }

    /// Writes tombstones for these offsets of a group, in as many batches as needed. Returns one receiver per batch.
    /// The caller holds the lock.
    pub(crate) fn forget_offsets(
        self: &Arc<Self>,
        state: &ShardState,
        tools: &Tools,
        (group, places): (&str, &[Place]),
    ) -> Vec<Answered<()>> {
        let mut answers = Vec::new();
        for places in places.chunks(FORGOTTEN_AT_ONCE) {
            let records = state.groups.delete_offsets(group, places.iter());
            let (answer, answered) = oneshot::channel();
            let then = Then::ForgetOffsets { group: group.to_string(), places: places.to_vec(), answer };
            self.write(tools, &records, then);
            answers.push(answered);
        }
        answers
    }

    /// Applies the result of a write.
    pub(crate) fn finish(self: &Arc<Self>, tools: &Tools, then: Then, result: Result<(), ProduceError>) {
        let (now, now_ms) = (tools.clock.now(), tools.clock.wall_ms());
        let mut state = self.state.lock();
        let failed = result.as_ref().err().cloned().map(CoordinatorError::from);
        let told = |answer: Answer<()>| drop(answer.send(failed.clone().map_or(Ok(()), Err)));
        match then {
            Then::Group { group, generation } => {
                warn_of_size(&group, &result);
                let effects = state.groups.written(&group, (generation, result.is_ok()), (now, now_ms));
                let effects = effects.into_iter().map(|effect| (group.clone(), effect));
                self.perform(&mut state, tools, effects);
            }
            Then::Replaced { group, waiter } => {
                warn_of_size(&group, &result);
                let effect = state.groups.replaced(&group, waiter, result.is_ok());
                self.perform(&mut state, tools, effect.map(|effect| (group, effect)));
            }
            Then::Native { group, version } => {
                let outcome = result.map_err(|error| error.to_string());
                let effects = state.groups.native_written(&group, version, outcome, now_ms);
                let effects = effects.into_iter().map(|effect| (group.clone(), effect));
                self.perform_native(&mut state, tools, effects);
            }
            Then::Commit { group, offsets, answer } => {
                if failed.is_none() {
                    state.groups.committed(&group, offsets, now_ms);
                }
                told(answer);
            }
            Then::Forget { group, places, answer } => {
                if failed.is_none() {
                    state.groups.forget(&group, &places);
                }
                told(answer);
            }
            Then::ForgetOffsets { group, places, answer } => {
                if failed.is_none() {
                    state.groups.forget_offsets(&group, places.iter());
                }
                told(answer);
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
        for answer in std::mem::take(&mut state.joins).into_values() {
            let _ = answer.send(Err(CoordinatorError::NotCoordinator));
        }
        for answer in std::mem::take(&mut state.syncs).into_values() {
            let _ = answer.send(Err(CoordinatorError::NotCoordinator));
        }
        for answer in std::mem::take(&mut state.beats).into_values() {
            let _ = answer.send(Err(CoordinatorError::NotCoordinator));
        }
    }
}

impl ShardState {
    /// Registers a pending join request. Returns its id and the receiver of its response.
    pub(crate) fn await_join(&mut self) -> (Waiter, Answered<Joined>) {
        let (answer, answered) = oneshot::channel();
        let waiter = self.waiter();
        self.joins.insert(waiter, answer);
        (waiter, answered)
    }

    /// Registers a pending sync request. Returns its id and the receiver of its response.
    pub(crate) fn await_sync(&mut self) -> (Waiter, Answered<Synced>) {
        let (answer, answered) = oneshot::channel();
        let waiter = self.waiter();
        self.syncs.insert(waiter, answer);
        (waiter, answered)
    }

    /// Registers a pending native heartbeat. Returns its id and the receiver of its response.
    pub(crate) fn await_beat(&mut self) -> (Waiter, Answered<Directive>) {
        let (answer, answered) = oneshot::channel();
        let waiter = self.waiter();
        self.beats.insert(waiter, answer);
        (waiter, answered)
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
fn warn_of_size(group: &str, result: &Result<(), ProduceError>) {
    if let Err(error @ (ProduceError::TooLarge { .. } | ProduceError::BeyondJournal { .. })) = result {
        tracing::warn!(
            group,
            "cannot assign partitions: the group's metadata exceeds the batch size limit: {error}"
        );
    }
}

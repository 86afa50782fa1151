//! A shard of the group coordinator: the groups stored in one partition of the offsets topic, and their pending requests.

mod charges;
mod machine;
mod share;
mod sweep;

use crate::{
    CommittedOffsets, GroupOptions,
    batch::Record,
    blocking::run_sized,
    error::CoordinatorError,
    group::{Effect, Joined, Synced, Waiter},
    groups::{Effects, Groups, PartitionKey},
    native::{AssignmentUpdate, ConsumerUpdate, NativeEffect},
    partitioned::{self, Context, Locked},
    share::{ShareGroups, ShareWrite},
};
use cairn_base::{budget::Budgets, ids::TopicPartition};
use charges::Charges;
use share::Tokens;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, atomic::AtomicU32},
    time::Duration,
};
use sweep::Sweep;
use tokio::sync::{oneshot, watch};

pub(crate) type Shard = partitioned::Shard<ShardState>;
pub(crate) type ShardContext = Context<ShardState>;
type Responder<T> = oneshot::Sender<Result<T, CoordinatorError>>;
/// The receiving end of a response.
pub(crate) type ResponseReceiver<T> = oneshot::Receiver<Result<T, CoordinatorError>>;

/// Maximum tombstones per batch. With the longest names, such a batch is half the topic's size limit.
pub(crate) const TOMBSTONES_PER_BATCH: usize = 1000;

/// What to do when a write has become durable or has failed.
pub(crate) enum AfterWrite {
    /// Report the write of a classic group's state.
    Group { group: String, generation: i32 },
    /// Report the write of a static member's new member id.
    Replaced { group: String, waiter: Waiter },
    /// Report the write of a native group's state.
    Native { group: String, version: u64 },
    /// Make committed offsets visible.
    Commit { group: String, offsets: CommittedOffsets, responder: Responder<()> },
    /// Keep a transaction's offsets until its marker.
    Pending { group: String, producer_id: i64, offsets: CommittedOffsets, responder: Responder<()> },
    /// Remove a deleted group.
    DeleteGroup { group: String, keys: Vec<PartitionKey>, responder: Responder<()> },
    /// Remove deleted offsets.
    DeleteOffsets { group: String, keys: Vec<PartitionKey>, responder: Responder<()> },
    /// Report the write of a share group's records.
    Share { write: ShareWrite, responder: Responder<()> },
}

/// The settings that all shards share.
pub(crate) struct ShardOptions {
    pub(crate) groups: GroupOptions,
    /// How long the offsets of an empty group are kept at least.
    pub(crate) retention: Duration,
    pub(crate) budgets: Budgets,
    /// Counts the tokens that this process has issued for share groups.
    pub(crate) tokens_issued: Arc<AtomicU32>,
}

/// The state that the shard's lock protects.
pub(crate) struct ShardState {
    pub(crate) groups: Groups,
    pub(crate) shares: ShareGroups,
    pub(crate) tokens: Tokens,
    /// The totals of dead records that share groups had when the shard was loaded, except those of 0.
    pub(crate) dead_at_load: BTreeMap<String, BTreeMap<TopicPartition, u64>>,
    group_charges: Charges,
    pub(crate) share_charges: Charges,
    sweep: Option<Sweep>,
    /// The number of offset commits in flight, for each group and topic that has one.
    commits_in_flight: BTreeMap<String, BTreeMap<String, usize>>,
    /// Signals that offsets may have become stable, or that the shard was unloaded.
    pub(crate) offsets_changed: watch::Sender<()>,
    joins: BTreeMap<Waiter, Responder<Joined>>,
    syncs: BTreeMap<Waiter, Responder<Synced>>,
    heartbeats: BTreeMap<Waiter, Responder<AssignmentUpdate>>,
    consumer_heartbeats: BTreeMap<Waiter, Responder<ConsumerUpdate>>,
    next_waiter: u64,
}

impl Shard {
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
                    let record = state.groups.group_record(&group, context.host.clock.wall_ms());
                    self.write(context, record.as_slice(), AfterWrite::Group { group, generation });
                }
                Effect::WriteReplaced(waiter) => {
                    let record = state.groups.group_record(&group, context.host.clock.wall_ms());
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
                NativeEffect::Consumer(waiter, result) => {
                    if let Some(responder) = state.consumer_heartbeats.remove(&waiter) {
                        let _ = responder.send(result.map_err(CoordinatorError::from));
                    }
                }
                NativeEffect::Classic(effect) => self.perform(state, context, [(group, effect)]),
                NativeEffect::Write(version) => {
                    let clock = &context.host.clock;
                    run_sized(state.groups.native_profile_bytes(&group), || {
                        let records = state.groups.native_records(&group, clock.wall_ms());
                        state.groups.on_native_submitted(&group, &records, clock.now());
                        self.write(context, &records, AfterWrite::Native { group, version });
                    });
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

    /// Writes the `records` of an offset commit. The caller holds the lock.
    pub(crate) fn commit(
        self: &Arc<Self>,
        state: &mut ShardState,
        context: &ShardContext,
        group: &str,
        records: &[Record],
        offsets: CommittedOffsets,
    ) -> ResponseReceiver<()> {
        let (responder, receiver) = oneshot::channel();
        let in_flight = state.commits_in_flight.entry(group.to_string()).or_default();
        for topic in topics_of(&offsets) {
            *in_flight.entry(topic.clone()).or_default() += 1;
        }
        self.write(context, records, AfterWrite::Commit { group: group.to_string(), offsets, responder });
        receiver
    }

    /// Writes the tombstones that delete a group, in as many batches as needed. Each batch removes its offsets, and the
    /// last one removes the group. Returns one receiver per batch.
    pub(crate) fn delete_group(
        self: &Arc<Self>,
        context: &ShardContext,
        group: &str,
        mut records: Vec<Record>,
        mut keys: Vec<PartitionKey>,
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
        group: &str,
        keys: &[PartitionKey],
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
}

fn topics_of(offsets: &CommittedOffsets) -> BTreeSet<&String> {
    offsets.keys().map(|(topic, _)| topic).collect()
}

impl ShardState {
    /// Records that a commit is no longer in flight.
    fn end_commit(&mut self, group: &str, offsets: &CommittedOffsets) {
        let Some(in_flight) = self.commits_in_flight.get_mut(group) else { return };
        for topic in topics_of(offsets) {
            if let Some((topic, count @ 2..)) = in_flight.remove_entry(topic) {
                in_flight.insert(topic, count - 1);
            }
        }
        if in_flight.is_empty() {
            self.commits_in_flight.remove(group);
        }
    }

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

    /// Registers a pending KIP-848 heartbeat. Returns its id and the receiver of its response.
    pub(crate) fn register_consumer_heartbeat(&mut self) -> (Waiter, ResponseReceiver<ConsumerUpdate>) {
        let (responder, receiver) = oneshot::channel();
        let waiter = self.waiter();
        self.consumer_heartbeats.insert(waiter, responder);
        (waiter, receiver)
    }

    fn waiter(&mut self) -> Waiter {
        self.next_waiter += 1;
        Waiter(self.next_waiter)
    }
}

impl Locked<ShardState> {
    /// Fails with `Loading` until the shard is loaded.
    pub(crate) fn check_loaded(&self) -> Result<(), CoordinatorError> {
        if self.is_loaded { Ok(()) } else { Err(CoordinatorError::Loading) }
    }
}

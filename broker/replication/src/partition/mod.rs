//! One partition on this broker: its log, its role and the requests that wait on it. There are two main locks. `appending`
//! orders appends and leadership changes, and may be held while waiting for journal space. `state` is held only
//! briefly, so that the journal thread can always take it. A leader can lose its role without `appending`: see `blocked`.
//!
//! `Partition` itself appends, reads and replicates. Transactions (`transactions`, `markers`), links (`link`) and tiered
//! storage (`tier`) have their own types, whose fields are private to those modules.
//!
//! The lock order is `appending`, `freeing`, `state`, and then any lock of [`SharedState`].

mod alignment;
mod append;
pub(crate) mod blocked;
mod conditional;
mod deletion;
mod evidence;
mod follower_role;
mod leader_role;
pub(crate) mod link;
mod maintenance;
mod markers;
pub(crate) mod proof;
pub(crate) mod ranges;
pub(crate) mod read;
mod resume;
mod settings;
mod streams;
pub(crate) mod tier;
pub(crate) mod transactions;
mod view;
pub(crate) mod waiters;

pub(crate) use append::Accepted;
pub(crate) use settings::Settings;
pub(crate) use streams::SendOutcome;

use crate::{
    DeleteRecordsError, FetchWaker, Isolation, OnDeleted, ProduceError,
    stream::{
        attention::{QueuedReasons, Reason},
        handles::PartitionHandle,
        receiver, registry, sender,
    },
    traffic::PartitionTraffic,
};
use alignment::Alignment;
use cairn_base::ids::{BrokerId, LeaderEpoch, LogId, Offset, ProducerId, TopicPartition};
use cairn_metadata::ClusterState;
use cairn_storage::{Cleaning, Log, LogOptions, StoreFailure};
use follower_role::FollowerRole;
use leader_role::LeaderRole;
use link::ForeignTransactions;
use markers::MarkerWatch;
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicUsize},
};
use tier::{ReplicaTier, rebuild::PendingReset, retention::Freeing};
use transactions::Grants;
use waiters::{AckWaiters, Completion, FetchWaiters, Outbox, Parked, Wake};

// The types of `stream`, with `Arc<Partition>` as their partition handle.
pub(crate) type SharedState = registry::SharedState<Arc<Partition>>;
pub(crate) type SenderQueue = sender::SenderQueue<Arc<Partition>>;
pub(crate) type ReceiverQueue = receiver::ReceiverQueue<Arc<Partition>>;
pub(crate) type QueueEntry = sender::QueueEntry<Arc<Partition>>;

/// This broker's role for the partition.
#[expect(clippy::large_enum_variant, reason = "a box would add an indirection to every append")]
enum Role {
    /// This broker is the leader.
    Leader(LeaderRole),
    /// This broker was elected, but must first reset its log to the end of the tiered prefix.
    Resetting(PendingReset),
    /// Another broker is the leader.
    Follower(FollowerRole),
    /// There is no leader, or the log is not confirmed yet.
    Idle,
    /// The local replica cannot be used, for the given reason.
    Offline(String),
    /// Deleted.
    Deleted,
}

struct State {
    role: Role,
    /// The high watermark when this broker last stopped leading or following, or the stored one. Clients that saw it
    /// must not see it fall.
    last_high_watermark: Offset,
    settings: Arc<Settings>,
    tier: ReplicaTier,
    alignment: Alignment,
    /// The epoch of a leader that lacks committed records, until the reconciler has taken it for its report.
    disputed_epoch: Option<LeaderEpoch>,
    acks: AckWaiters,
    /// Filled under the state lock, so that responses are in decision order. Drained without that lock.
    outbox: Arc<Outbox>,
    fetches: FetchWaiters,
}

/// Wake-ups and callbacks to run once no lock is held.
#[derive(Default)]
pub(crate) struct Effects {
    outboxes: Vec<Arc<Outbox>>,
    wakes: Vec<Wake>,
    senders: Vec<Arc<SenderQueue>>,
    receivers: Vec<Arc<ReceiverQueue>>,
    deleted: Vec<(OnDeleted, Result<Offset, DeleteRecordsError>)>,
}

impl Effects {
    /// Runs all wake-ups and callbacks.
    pub(crate) fn run(self) {
        // Wake the senders and receivers first, so that other brokers start their disk writes while responses are sent.
        self.senders.iter().for_each(|sender| sender.wake());
        self.receivers.iter().for_each(|receiver| receiver.wake());
        self.outboxes.iter().for_each(|outbox| outbox.flush());
        self.wakes.into_iter().for_each(Wake::wake);
        self.deleted.into_iter().for_each(|(done, result)| done(result));
    }
}

/// One partition.
pub(crate) struct Partition {
    pub(crate) id: TopicPartition,
    pub(crate) log_id: LogId,
    /// `None` only for a partition that is offline because its log is gone.
    pub(crate) log: Option<Log>,
    pub(crate) traffic: PartitionTraffic,
    /// See [`PartitionRecord::needs_durable_high_watermark`](cairn_metadata::PartitionRecord::needs_durable_high_watermark).
    pub(crate) journals_high_watermark: AtomicBool,
    pub(crate) foreign_transactions: ForeignTransactions,
    pub(crate) marker_watch: MarkerWatch,
    /// The jobs that wait for the append worker or run on it.
    pub(crate) queued_jobs: AtomicUsize,
    shared: Arc<SharedState>,
    /// Whether the log has been registered for retention.
    in_retention: AtomicBool,
    queued_reasons: QueuedReasons,
    appending: Mutex<Grants>,
    freeing: Freeing,
    state: Mutex<State>,
}

impl PartitionHandle for Arc<Partition> {
    fn id(&self) -> TopicPartition {
        self.id
    }

    fn log_id(&self) -> LogId {
        self.log_id
    }

    fn queued_reasons(&self) -> &QueuedReasons {
        &self.queued_reasons
    }
}

impl Partition {
    pub(crate) fn new(
        id: TopicPartition,
        log: Log,
        settings: Arc<Settings>,
        shared: Arc<SharedState>,
    ) -> Self {
        log.set_options(settings.log.clone());
        if settings.log.compaction.is_some() {
            // Any part of the log may be a copy from a replica that had dropped tombstones.
            log.set_cleaning(Cleaning { dropped_below: log.end(), ..Cleaning::default() });
        }
        Self::with_role(id, log.id(), Some(log), settings, shared, Role::Idle)
    }

    /// Creates a partition without a log. Every request fails with `reason`.
    pub(crate) fn offline(
        id: TopicPartition,
        log_id: LogId,
        reason: String,
        shared: Arc<SharedState>,
    ) -> Self {
        let settings = Settings {
            log: LogOptions::default(),
            compression: None,
            deletes: true,
            holds_decisions: false,
            timestamp_after_max_ms: None,
            timestamp_before_max_ms: None,
            earlier_producers_below: ProducerId(0),
            tier: None,
            schemas: None,
            link: None,
        };
        Self::with_role(id, log_id, None, Arc::new(settings), shared, Role::Offline(reason))
    }

    fn with_role(
        id: TopicPartition,
        log_id: LogId,
        log: Option<Log>,
        settings: Arc<Settings>,
        shared: Arc<SharedState>,
        role: Role,
    ) -> Self {
        let acks = AckWaiters::default();
        let fetches = FetchWaiters::default();
        let outbox = Arc::default();
        let last_high_watermark = log.as_ref().map_or(Offset::ZERO, Log::stored_high_watermark);
        let alignment = Alignment::default();
        let state = State {
            role,
            last_high_watermark,
            settings,
            tier: ReplicaTier::default(),
            alignment,
            disputed_epoch: None,
            acks,
            outbox,
            fetches,
        };
        let appending = Mutex::default();
        let state = Mutex::new(state);
        let traffic = shared.traffic.for_partition(id.topic);
        Self {
            id,
            log_id,
            log,
            traffic,
            journals_high_watermark: AtomicBool::new(false),
            foreign_transactions: ForeignTransactions::default(),
            marker_watch: MarkerWatch::default(),
            queued_jobs: AtomicUsize::new(0),
            shared,
            in_retention: AtomicBool::new(false),
            queued_reasons: QueuedReasons::default(),
            appending,
            freeing: Freeing::default(),
            state,
        }
    }

    /// Returns the topic's current settings.
    pub(crate) fn settings(&self) -> Arc<Settings> {
        Arc::clone(&self.state.lock().settings)
    }

    /// Takes the state lock, for the replica's state in tiered storage. The lock is not reentrant, so drop the guard before
    /// calling another method of the partition.
    pub(crate) fn tier(&self) -> MappedMutexGuard<'_, ReplicaTier> {
        MutexGuard::map(self.state.lock(), |state| &mut state.tier)
    }

    /// Applies the topic's settings, and what `image` says about tiering. Call it before the role changes: a new leader
    /// compares its log with the pointer, which applies only under the new settings, and a follower must not report an
    /// unaligned log as replicated.
    pub(crate) fn configure(self: &Arc<Self>, settings: &Arc<Settings>, image: &ClusterState) {
        let earlier = std::mem::replace(&mut self.state.lock().settings, Arc::clone(settings));
        if let Some(log) = self.log.as_ref().filter(|_| earlier != *settings) {
            log.set_options(settings.log.clone());
        }
        tier::apply_image(self, image);
        self.state.lock().alignment.apply_image(image, self.id, self.shared.broker);
    }

    /// Stops leading or following. With `is_deleted`, also marks the partition as deleted.
    pub(crate) fn stop(&self, is_deleted: bool) {
        let mut appending = self.appending.lock();
        appending.revoke_all(self);
        let mut effects = Effects::default();
        let mut state = self.state.lock();
        let reason = if is_deleted { "the topic was deleted" } else { "the partition has no leader now" };
        let role = match (&state.role, is_deleted) {
            (Role::Offline(_) | Role::Deleted | Role::Idle, false) => return,
            (_, true) => Role::Deleted,
            (_, false) => Role::Idle,
        };
        leave_role(&mut state, role, &mut effects, reason);
        if let Some(log) = &self.log {
            log.track_written(false);
        }
        drop(state);
        effects.run();
    }

    /// Called when the journal has synced up to `durable`. A leader advances the high watermark and completes waiters.
    /// A follower reports its position.
    pub(crate) fn on_durable(self: &Arc<Self>, durable: Offset, effects: &mut Effects) {
        self.on_own_offset(durable, false, effects);
    }

    /// Like `on_durable`, for records that are written but not synced. They count only with `durability=async`.
    pub(crate) fn on_written(self: &Arc<Self>, written: Offset, effects: &mut Effects) {
        self.on_own_offset(written, true, effects);
    }

    fn on_own_offset(self: &Arc<Self>, own: Offset, is_only_written: bool, effects: &mut Effects) {
        let Some(log) = &self.log else { return };
        let mut state = self.state.lock();
        match &mut state.role {
            Role::Leader(leading) => {
                if is_only_written && !leading.state.counts_written() {
                    return;
                }
                if leading.on_own_offset(own, log.end()) {
                    self.shared.attention.push(self, Reason::HighWatermark);
                }
                complete_waiters(&mut state, log, effects);
            }
            Role::Follower(followed) => followed.queue_report(self, effects),
            _ => {}
        }
    }

    /// Passes the high watermark to the log, for the next checkpoint. A blocked log receives it in a later round.
    pub(crate) fn store_high_watermark(self: &Arc<Self>) {
        let high_watermark = self.state.lock().high_watermark();
        if let (Some(log), Some(high_watermark)) = (&self.log, high_watermark)
            && !log.record_high_watermark(high_watermark)
        {
            self.shared.attention.put_back(self, Reason::HighWatermark);
        }
    }

    /// Returns the failure that fenced the log's directory, if any.
    pub(crate) fn failure(&self) -> Option<StoreFailure> {
        self.log.as_ref()?.failure()
    }

    /// Fails all waiters because the directory failed. A request that parks later sees [`Self::failure`].
    pub(crate) fn on_failure(&self, failure: &StoreFailure, effects: &mut Effects) {
        fail_all(&mut self.state.lock(), effects, &failure.to_string());
    }

    /// Fails all waiters at shutdown, because this process will commit nothing more.
    pub(crate) fn abandon(&self, effects: &mut Effects) {
        self.appending.lock().revoke_all(self);
        fail_all(&mut self.state.lock(), effects, "the broker stopped before the batch was committed");
    }

    /// See [`Replicas::wait_readable`](crate::Replicas::wait_readable).
    pub(crate) fn park_fetch(
        &self,
        offset: Offset,
        isolation: Isolation,
        waker: &Arc<dyn FetchWaker>,
        token: u64,
    ) -> bool {
        let Some(log) = &self.log else { return false };
        let is_unreadable = |high_watermark| read::readable_end(log, high_watermark, isolation) <= offset;
        let mut state = self.state.lock();
        let waits = match &state.role {
            // Nothing is readable at any offset until the leader has a visible high watermark.
            Role::Leader(leading) => leading.state.visible_high_watermark().is_none_or(is_unreadable),
            Role::Follower(followed) => is_unreadable(followed.state.high_watermark),
            _ => false,
        };
        if waits {
            state.fetches.push(offset, isolation, waker, token);
        }
        waits
    }

    pub(crate) fn cancel_fetch(&self, waker: &Arc<dyn FetchWaker>, token: u64) {
        self.state.lock().fetches.remove(waker, token);
    }

    /// Blocks other appends and new roles, and gives access to the transactions' grants.
    pub(crate) fn lock_appends(&self) -> MutexGuard<'_, Grants> {
        self.appending.lock()
    }

    /// Whether this replica is missing its log or has corrupt records.
    pub(crate) fn is_damaged(&self) -> bool {
        self.log.as_ref().is_none_or(|log| log.first_damaged().is_some())
    }

    /// Whether a consumer can continue at this offset on a follower. Only the leader knows.
    pub(crate) fn follower_has(&self, follower: BrokerId, offset: Offset) -> bool {
        match &self.state.lock().role {
            Role::Leader(leading) => leading.state.follower_has(follower, offset),
            _ => false,
        }
    }

    pub(crate) fn is_leading(&self) -> bool {
        matches!(self.state.lock().role, Role::Leader(_))
    }

    /// Number of batches that wait for their acknowledgement.
    pub(crate) fn waiting(&self) -> usize {
        self.state.lock().acks.len()
    }
}

impl State {
    /// Returns the high watermark while this broker is the leader or a follower.
    fn high_watermark(&self) -> Option<Offset> {
        match &self.role {
            Role::Leader(leading) => Some(leading.state.high_watermark()),
            Role::Follower(followed) => Some(followed.state.high_watermark),
            _ => None,
        }
    }
}

/// Switches to another role. Fails the old role's waiters and keeps the high watermark.
fn leave_role(state: &mut State, role: Role, effects: &mut Effects, reason: &str) {
    if let Some(high_watermark) = state.high_watermark() {
        state.last_high_watermark = high_watermark;
    }
    if let Role::Leader(leading) = &mut state.role {
        leading.fail_proofs(&state.outbox, effects);
        leading.fail_deletes(&DeleteRecordsError::NotLeader, effects);
    }
    state.role = role;
    fail_all(state, effects, reason);
}

/// Completes the waiters that the leader's offsets now cover.
fn complete_waiters(state: &mut State, log: &Log, effects: &mut Effects) {
    let State { role: Role::Leader(leading), acks, outbox, fetches, .. } = state else { return };
    // First, so that a held rejection precedes the acknowledgement of any later batch.
    leading.complete_proofs(outbox, effects);
    let leader = &leading.state;
    acks.report_synced(leader.own());
    let mut any = false;
    while let Some(Parked { produced, done }) = acks.pop_committed(leader.acknowledged()) {
        assert!(produced.end_offset <= leader.high_watermark(), "I25: acknowledged before it was committed");
        outbox.push(Completion { done, result: leader.recheck_min_isr().map(|()| produced) });
        any = true;
    }
    while let Some(Parked { produced, done }) = acks.pop_own(leader.own()) {
        outbox.push(Completion { done, result: Ok(produced) });
        any = true;
    }
    if any {
        effects.outboxes.push(Arc::clone(outbox));
    }
    if let Some(readable) = leader.visible_high_watermark() {
        fetches.take_readable(readable, log.stable_offset(readable), &mut effects.wakes);
    }
    leading.complete_deletes(effects);
}

fn fail_all(state: &mut State, effects: &mut Effects, reason: &str) {
    if let Role::Leader(leading) = &mut state.role {
        leading.fail_proofs(&state.outbox, effects);
    }
    let error = ProduceError::OutcomeUnknown(reason.to_string());
    for done in state.acks.drain() {
        state.outbox.push(Completion { done, result: Err(error.clone()) });
    }
    effects.outboxes.push(Arc::clone(&state.outbox));
    state.fetches.take_all(&mut effects.wakes);
}

//! One partition of this broker: its log, who leads it, who waits for it. Two locks: `appending` orders appends and changes
//! of leadership and may be held while the journal makes room; `state` is held for moments only, so that the journal's
//! thread can always take it.

mod append;
mod followed;
mod leading;
mod ranges;
mod resume;
mod settings;
mod streams;
mod upkeep;

pub(super) use settings::Settings;
pub(super) use streams::Turn;

use super::{
    DeleteRecordsError, FetchError, FetchWaker, OnDeleted, ProduceError,
    feed::FeedQueue,
    following::FollowingQueue,
    links::Links,
    waiters::{AckWaiters, Completion, FetchWaiters, Outbox, Parked, Wake},
};
use crate::{
    ids::{BrokerId, LeaderEpoch, LogId, Offset, ProducerId, TopicPartition},
    storage::{Log, LogOptions},
};
use followed::Followed;
use leading::Leading;
use parking_lot::{Mutex, MutexGuard};
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

/// What this broker is to the partition.
enum Role {
    /// It leads.
    Leader(Leading),
    /// Another broker leads.
    Follower(Followed),
    /// Nobody leads, or the log is not confirmed yet.
    Idle,
    /// Its copy cannot be used.
    Offline(String),
    /// Deleted.
    Gone,
}

struct State {
    role: Role,
    /// As it was when this broker last stopped leading or following, or as it was stored: it must not fall for those who saw it.
    last_high_watermark: Offset,
    settings: Arc<Settings>,
    acks: AckWaiters,
    /// Filled under this state's lock, so in the order of decisions; emptied without it.
    outbox: Arc<Outbox>,
    fetches: FetchWaiters,
}

/// What is to be called once no lock is held.
#[derive(Default)]
pub(super) struct Effects {
    outboxes: Vec<Arc<Outbox>>,
    wakes: Vec<Wake>,
    feeds: Vec<Arc<FeedQueue>>,
    followings: Vec<Arc<FollowingQueue>>,
    deleted: Vec<(OnDeleted, Result<Offset, DeleteRecordsError>)>,
}

impl Effects {
    /// Calls everybody.
    pub(super) fn run(self) {
        // First, so that the disks of others begin while answers are written.
        self.feeds.iter().for_each(|feed| feed.wake());
        self.followings.iter().for_each(|following| following.wake());
        self.outboxes.iter().for_each(|outbox| outbox.flush());
        self.wakes.into_iter().for_each(Wake::wake);
        self.deleted.into_iter().for_each(|(done, result)| done(result));
    }
}

/// What a reader needs to know of a partition.
#[derive(Clone, Copy, Debug)]
pub(super) struct View {
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) high_watermark: Offset,
    /// As it may be told (I14).
    pub(super) told: Option<Offset>,
    /// Whether this broker leads: a follower may only be behind.
    pub(super) leads: bool,
}

/// One partition.
pub(super) struct Partition {
    pub(super) id: TopicPartition,
    pub(super) log_id: LogId,
    /// `None` only for a partition that is offline because its log is gone.
    pub(super) log: Option<Log>,
    links: Arc<Links>,
    /// Whether retention has been told of it.
    noted: AtomicBool,
    /// Whether the high watermark moved since the log was told.
    advanced: AtomicBool,
    appending: Mutex<()>,
    state: Mutex<State>,
}

impl Partition {
    pub(super) fn new(id: TopicPartition, log: Log, settings: Arc<Settings>, links: Arc<Links>) -> Self {
        log.set_options(settings.log.clone());
        Self::with_role(id, (log.id(), Some(log)), settings, (links, Role::Idle))
    }

    /// Without a log: everything is answered with the reason.
    pub(super) fn offline(id: TopicPartition, log_id: LogId, reason: String, links: Arc<Links>) -> Self {
        let settings = Settings {
            log: LogOptions::default(),
            compression: None,
            deletes: true,
            timestamp_after_max_ms: None,
            timestamp_before_max_ms: None,
            earlier_producers_below: ProducerId(0),
        };
        Self::with_role(id, (log_id, None), Arc::new(settings), (links, Role::Offline(reason)))
    }

    fn with_role(
        id: TopicPartition,
        (log_id, log): (LogId, Option<Log>),
        settings: Arc<Settings>,
        (links, role): (Arc<Links>, Role),
    ) -> Self {
        let (acks, fetches, outbox) = (AckWaiters::default(), FetchWaiters::default(), Arc::default());
        let last_high_watermark = log.as_ref().map_or(Offset::ZERO, Log::stored_high_watermark);
        let state = State { role, last_high_watermark, settings, acks, outbox, fetches };
        let [noted, advanced] = [false; 2].map(AtomicBool::new);
        let (appending, state) = (Mutex::new(()), Mutex::new(state));
        Self { id, log_id, log, links, noted, advanced, appending, state }
    }

    /// The topic's settings, as they are now.
    pub(super) fn settings(&self) -> Arc<Settings> {
        Arc::clone(&self.state.lock().settings)
    }

    /// Takes new settings.
    pub(super) fn configure(&self, settings: &Arc<Settings>) {
        let mut state = self.state.lock();
        if state.settings == *settings {
            state.settings = Arc::clone(settings);
            return;
        }
        state.settings = Arc::clone(settings);
        drop(state);
        if let Some(log) = &self.log {
            log.set_options(settings.log.clone());
        }
    }

    /// Neither leads nor follows any more, or is gone.
    pub(super) fn stop(&self, gone: bool) {
        let _appending = self.appending.lock();
        let mut effects = Effects::default();
        let mut state = self.state.lock();
        let reason = if gone { "the topic was deleted" } else { "the partition has no leader now" };
        let role = match (&state.role, gone) {
            (Role::Offline(_) | Role::Gone | Role::Idle, false) => return,
            (_, true) => Role::Gone,
            (_, false) => Role::Idle,
        };
        leave_role(&mut state, role, &mut effects, reason);
        if let Some(log) = &self.log {
            log.count_written(false);
        }
        drop(state);
        effects.run();
    }

    /// The journal has synced up to `durable`: acknowledgements, the high watermark and fetches follow, or a leader is told.
    pub(super) fn on_durable(self: &Arc<Self>, durable: Offset, effects: &mut Effects) {
        self.on_own_offset(durable, false, effects);
    }

    /// The journal has written up to `written`: the same, where that counts.
    pub(super) fn on_written(self: &Arc<Self>, written: Offset, effects: &mut Effects) {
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
                    self.note_advanced();
                }
                settle(&mut state, effects);
            }
            Role::Follower(followed) => self.report_moved(followed, effects),
            _ => {}
        }
    }

    /// The high watermark moved: the log is told before the next checkpoint.
    fn note_advanced(self: &Arc<Self>) {
        if !self.advanced.load(Ordering::Relaxed) && !self.advanced.swap(true, Ordering::AcqRel) {
            self.links.note_advanced(self);
        }
    }

    /// Tells the log its high watermark, for the next checkpoint.
    pub(super) fn note_high_watermark(&self) {
        self.advanced.store(false, Ordering::Release);
        let high_watermark = self.state.lock().high_watermark();
        if let (Some(log), Some(high_watermark)) = (&self.log, high_watermark) {
            log.note_high_watermark(high_watermark);
        }
    }

    /// The directory failed; the cell was set before.
    pub(super) fn on_failure(&self, effects: &mut Effects) {
        let mut state = self.state.lock();
        let error = unsynced(&self.links);
        complete_all(&mut state, effects, &error);
    }

    /// Nothing will be answered any more: what still waits, waits for what will not come in this process.
    pub(super) fn abandon(&self, effects: &mut Effects) {
        fail_all(&mut self.state.lock(), effects, "the broker stopped before the batch was committed");
    }

    /// What a reader needs to know, if the epoch it knows is the present one. `from_follower`: a follower in sync may answer.
    pub(super) fn reading(
        &self,
        sent: Option<LeaderEpoch>,
        from_follower: bool,
    ) -> Result<(&Log, View), FetchError> {
        let view = match &self.state.lock().role {
            Role::Leader(leading) => leading.view(),
            Role::Follower(followed) if from_follower && self.is_in_sync(followed) => followed.view(),
            Role::Follower(_) | Role::Idle => return Err(FetchError::NotLeader),
            Role::Offline(reason) => return Err(FetchError::Offline(reason.clone())),
            Role::Gone => return Err(FetchError::UnknownPartition),
        };
        let current = view.leader_epoch;
        match sent {
            Some(sent) if sent < current => Err(FetchError::FencedLeaderEpoch { sent, current }),
            Some(sent) if sent > current => Err(FetchError::UnknownLeaderEpoch { sent, current }),
            _ => self.log.as_ref().map(|log| (log, view)).ok_or(FetchError::NotLeader),
        }
    }

    /// See [`Replicas::wait_readable`](super::Replicas::wait_readable).
    pub(super) fn park_fetch(&self, offset: Offset, waker: &Arc<dyn FetchWaker>, token: u64) -> bool {
        let mut state = self.state.lock();
        let waits = match &state.role {
            // Until it may tell what is committed there is nothing to read, wherever.
            Role::Leader(leading) => leading.state.told_high_watermark().is_none_or(|told| told <= offset),
            Role::Follower(followed) => followed.state.high_watermark <= offset,
            _ => false,
        };
        if waits {
            state.fetches.push(offset, waker, token);
        }
        waits
    }

    pub(super) fn cancel_fetch(&self, waker: &Arc<dyn FetchWaker>, token: u64) {
        self.state.lock().fetches.remove(waker, token);
    }

    /// Keeps appends away while the caller changes the log's start.
    pub(super) fn hold_appends(&self) -> MutexGuard<'_, ()> {
        self.appending.lock()
    }

    /// Whether records that it had cannot be read here.
    pub(super) fn is_damaged(&self) -> bool {
        self.log.as_ref().is_none_or(|log| log.first_damaged().is_some())
    }

    /// Whether another replica in sync is there that has reported no damage.
    pub(super) fn is_whole_elsewhere(&self) -> bool {
        match &self.state.lock().role {
            Role::Leader(leading) => leading.state.has_whole_follower(),
            Role::Follower(_) => true,
            Role::Idle | Role::Offline(_) | Role::Gone => false,
        }
    }

    /// Whether a reader can go on at this offset of a follower's log; only a leader knows.
    pub(super) fn follower_has(&self, follower: BrokerId, offset: Offset) -> bool {
        match &self.state.lock().role {
            Role::Leader(leading) => leading.state.follower_has(follower, offset),
            _ => false,
        }
    }

    pub(super) fn is_leading(&self) -> bool {
        matches!(self.state.lock().role, Role::Leader(_))
    }

    /// Batches that are parked.
    pub(super) fn waiting(&self) -> usize {
        self.state.lock().acks.len()
    }
}

impl State {
    /// While it leads or follows.
    fn high_watermark(&self) -> Option<Offset> {
        match &self.role {
            Role::Leader(leading) => Some(leading.state.high_watermark()),
            Role::Follower(followed) => Some(followed.state.high_watermark),
            _ => None,
        }
    }
}

/// Takes another role. Who waited for the old one is told; what is committed stays known.
fn leave_role(state: &mut State, role: Role, effects: &mut Effects, reason: &str) {
    if let Some(high_watermark) = state.high_watermark() {
        state.last_high_watermark = high_watermark;
    }
    if let Role::Leader(leading) = &mut state.role {
        leading.fail_deletes(&DeleteRecordsError::NotLeader, effects);
    }
    state.role = role;
    fail_all(state, effects, reason);
}

/// Answers whatever the leader's offsets cover now.
fn settle(state: &mut State, effects: &mut Effects) {
    let State { role: Role::Leader(leading), acks, outbox, fetches, .. } = state else { return };
    let leader = &leading.state;
    let mut any = false;
    while let Some(Parked { produced, done }) = acks.pop_committed(leader.acknowledged()) {
        assert!(produced.end_offset <= leader.high_watermark(), "I25: acknowledged before it was committed");
        outbox.push(Completion { done, result: leader.verdict().map(|()| produced) });
        any = true;
    }
    while let Some(Parked { produced, done }) = acks.pop_own(leader.own()) {
        outbox.push(Completion { done, result: Ok(produced) });
        any = true;
    }
    if any {
        effects.outboxes.push(Arc::clone(outbox));
    }
    if let Some(readable) = leader.told_high_watermark() {
        fetches.take_readable(readable, &mut effects.wakes);
    }
    leading.settle_deletes(effects);
}

fn fail_all(state: &mut State, effects: &mut Effects, reason: &str) {
    complete_all(state, effects, &ProduceError::OutcomeUnknown(reason.to_string()));
}

fn complete_all(state: &mut State, effects: &mut Effects, error: &ProduceError) {
    for parked in state.acks.drain() {
        state.outbox.push(Completion { done: parked.done, result: Err(error.clone()) });
    }
    effects.outboxes.push(Arc::clone(&state.outbox));
    state.fetches.take_all(&mut effects.wakes);
}

/// For batches that were appended and not yet synced when the directory failed.
fn unsynced(links: &Links) -> ProduceError {
    let failure = links.failure.get().map_or_else(|| "the directory failed".to_string(), ToString::to_string);
    ProduceError::OutcomeUnknown(failure)
}

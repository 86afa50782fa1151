//! The state of one queue on its leader, and its background work: the Open, timers, writes and dead letters.

use super::Service;
use crate::simulator::{
    event::Produce,
    queues::{
        DEAD_LETTERS, GROUP,
        history::Opening,
        rpc::{Request, Response},
    },
};
use cairn_base::{
    clock::Monotonic,
    ids::{LeaderEpoch, PartitionIndex, TopicPartition},
};
use cairn_coordinator::share::{
    StateCall, StateCallKind, StateError, StateReply,
    delivery::{DeadLetter, Delivery, Now, Origin, Settings, Write, dead_letter_batch},
};
use cairn_replication::{Acks, FetchError, Isolation, OffsetQuery};
use futures_util::future::select;
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    pin::pin,
    rc::Rc,
    sync::Arc,
    time::Duration,
};

/// The leader drops its state if no write has succeeded for this long.
pub(super) const WRITE_TIMEOUT: Duration = Duration::from_secs(3);
/// The leader drops an idle state this long after the last fetch.
const IDLE_TIMEOUT: Duration = Duration::from_millis(1_500);
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// Limits of a batch of dead letters, so small that some batches do not take all letters.
const LETTERS_MAX: usize = 4;
const LETTER_BYTES_MAX: usize = 800;

pub(super) struct State {
    pub(super) opening: Opening,
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) machine: RefCell<Delivery>,
    pub(super) is_dropped: Cell<bool>,
    /// The write that each session waits for before it acquires records.
    checks: RefCell<BTreeMap<u64, u64>>,
    fetched_at: Cell<Monotonic>,
}

impl State {
    /// Records a fetch. Returns the write that confirms the token for its session.
    pub(super) fn check_for(&self, session: u64, now: Now) -> u64 {
        self.fetched_at.set(now.monotonic);
        *self.checks.borrow_mut().entry(session).or_insert_with(|| self.machine.borrow_mut().request_check())
    }
}

/// Opens the state, and keeps it until it is idle or invalid.
pub(super) async fn run(service: Rc<Service>, partition: TopicPartition) {
    let Some(state) = service.open(partition).await.map(Rc::new) else { return };
    service.states.borrow_mut().insert(partition, Rc::clone(&state));
    let timers = pin!(service.run_timers(&state));
    let writes = pin!(service.run_writes(&state));
    select(timers, select(pin!(service.run_dead_letters(&state)), writes)).await;
    state.is_dropped.set(true);
    service.states.borrow_mut().remove(&partition);
}

impl Service {
    async fn open(&self, partition: TopicPartition) -> Option<State> {
        let leader_epoch = self.parts.replicas.describe(partition)?.leader_epoch;
        let lookup =
            |query| self.parts.replicas.list_offset(partition, query, Some(leader_epoch)).ok()?.offset;
        let open = StateCallKind::Open { leader_epoch, start: lookup(OffsetQuery::Earliest)? };
        let Ok(StateReply::Opened(opened)) = self.call_coordinator(partition, open).await else {
            return None;
        };
        let mut end = lookup(OffsetQuery::Latest)?;
        if let Some(epoch) = opened.snapshot.leader_epoch {
            end = end.min(lookup(OffsetQuery::EpochEnd(epoch))?);
        }
        let log = lookup(OffsetQuery::Earliest)?..end;
        let now = self.now();
        let planted = self.parts.groups.planted;
        let machine = Delivery::open(&opened.snapshot, leader_epoch, log, self.settings(), planted, now);
        self.history.borrow_mut().on_opened(partition, &opened, now);
        Some(State {
            opening: (partition, opened.token),
            leader_epoch,
            machine: RefCell::new(machine),
            is_dropped: Cell::new(false),
            checks: RefCell::default(),
            fetched_at: Cell::new(now.monotonic),
        })
    }

    fn settings(&self) -> Settings {
        let group = self.parts.images.borrow().share_settings(GROUP);
        Settings {
            lock_duration: group.lock_duration,
            delivery_limit: group.delivery_limit,
            unfinished_max: group.locks_max,
            backoff: group.redelivery_backoff,
            isolation: if group.read_committed {
                Isolation::ReadCommitted
            } else {
                Isolation::ReadUncommitted
            },
            may_renew: group.allows_renew,
            has_dead_letters: group.dead_letter_topic.is_some(),
        }
    }

    async fn call_coordinator(
        &self,
        partition: TopicPartition,
        kind: StateCallKind,
    ) -> Result<StateReply, StateError> {
        match self.call(Request::State(StateCall { group: GROUP.into(), partition, kind })).await {
            Response::State(result) => result,
            _ => Err(StateError::Unavailable("no response".into())),
        }
    }

    async fn sleep(&self, duration: Duration) {
        self.until(duration, || None::<()>).await;
    }

    /// Ends locks and delays. Returns when the state is idle, or this broker knows that its leader epoch is over.
    async fn run_timers(&self, state: &State) {
        let step = || {
            let mut machine = state.machine.borrow_mut();
            let now = self.now();
            if machine.next_deadline().is_some_and(|deadline| deadline <= now.monotonic) {
                machine.expire(now);
            }
            let record =
                self.parts.images.borrow().partition(state.opening.0).map(|record| record.leader_epoch);
            let is_idle = now.monotonic.since(state.fetched_at.get()) > IDLE_TIMEOUT && machine.is_idle();
            (is_idle || record != Some(state.leader_epoch)).then_some(())
        };
        self.until(Duration::MAX, step).await;
    }

    /// Sends one write at a time. Returns when the token is void, or the coordinator stays unavailable.
    async fn run_writes(&self, state: &State) {
        let (partition, token) = state.opening;
        let mut failing_since = None;
        while let Some(Write { sequence, snapshot }) =
            self.until(Duration::MAX, || state.machine.borrow_mut().take_write()).await
        {
            let write = StateCallKind::Write { token, sequence, snapshot: snapshot.map(Arc::new) };
            match self.call_coordinator(partition, write).await {
                Ok(_) => {
                    state.machine.borrow_mut().on_written(self.now());
                    failing_since = None;
                }
                Err(StateError::Unavailable(_)) => {
                    let now = self.parts.clock.now();
                    if now.since(*failing_since.get_or_insert(now)) > WRITE_TIMEOUT {
                        return;
                    }
                    self.sleep(RETRY_DELAY).await;
                    state.machine.borrow_mut().on_write_failed();
                }
                Err(error) => {
                    self.history.borrow_mut().counts.fenced_writes += u64::from(error == StateError::Fenced);
                    return;
                }
            }
        }
    }

    async fn run_dead_letters(&self, state: &State) {
        let due =
            || Some(state.machine.borrow().dead_letters(LETTERS_MAX)).filter(|letters| !letters.is_empty());
        while let Some(letters) = self.until(Duration::MAX, due).await {
            match self.send_dead_letters(state, &letters).await {
                Some(written) => state.machine.borrow_mut().on_dead_letters_written(written),
                None => self.sleep(RETRY_DELAY).await,
            }
        }
    }

    /// Produces one batch of dead letters. Returns those that are durable.
    async fn send_dead_letters<'a>(
        &self,
        state: &State,
        letters: &'a [DeadLetter],
    ) -> Option<&'a [DeadLetter]> {
        let first = letters.first()?.offset;
        let (source, letters) = match self.read(state, first, LETTER_BYTES_MAX, Isolation::ReadUncommitted) {
            Err(FetchError::OutOfRange { start, .. }) if first < start => {
                (None, letters.get(..letters.partition_point(|letter| letter.offset < start))?)
            }
            read => (Some(read.ok()?), letters),
        };
        let image = Arc::clone(&self.parts.images.borrow());
        let queue = state.opening.0;
        let origin =
            Origin { group: GROUP, topic: &image.topics.get(&queue.topic)?.name, partition: queue.partition };
        let (batch, count) =
            dead_letter_batch(origin, letters, source.as_ref(), LETTER_BYTES_MAX, self.now().wall_ms).ok()?;
        let partition =
            TopicPartition { topic: *image.names.get(DEAD_LETTERS)?, partition: PartitionIndex(0) };
        let produce = Produce { partition, leader_epoch: None, acks: Acks::All, batch };
        let is_durable = matches!(self.call(Request::Produce(produce)).await, Response::Done);
        letters.get(..count).filter(|_| is_durable)
    }
}

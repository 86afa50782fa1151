//! The transactional ids of one shard. Takes requests, the time, and the results of writes and marker calls; returns
//! effects. Uses no clock, lock or disk.
//!
//! A request changes the state at once, and its response waits until the write with that change is durable. Writes are
//! numbered by *version*, and several may be in flight.

mod requests;
#[cfg(test)]
mod tests;

use super::{
    Identity, TransactionDescription, TransactionError, record,
    state::{Outcome, State},
};
use crate::{CoordinatorBug, Planted, batch::Record, group::Waiter};
use cairn_base::{
    budget::{Budget, Charge, Usage},
    clock::Monotonic,
    ids::{ProducerId, TopicPartition},
};
use cairn_pacing::Backoff;
use cairn_replication::{CallKind, PeerCall, PeerResult};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

/// Confirmed markers are written with the id's next change, or after this long.
const RECORD_MARKERS_AFTER: Duration = Duration::from_secs(1);
/// The delay before markers are sent again.
const RESEND_BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(320));
/// An id without an open or unmarked transaction is deleted after this long without a change.
const EXPIRY_MS: i64 = 7 * 24 * 3_600_000;
/// The same for an id with at most one transaction, if its client is filling the budget. Flink takes a new id for each transaction.
const SINGLE_USE_EXPIRY_MS: i64 = 3_600_000;
/// Maximum number of ids that one call of [`Ids::expire`] deletes.
const EXPIRED_MAX: usize = 10_000;
/// The estimated size of an id without its name, and that of a partition in its open transaction.
const ENTRY_BYTES: usize = 1024;
const PARTITION_BYTES: usize = 48;

/// An action for the caller to perform.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Effect {
    /// Write these records in order, then call [`Ids::on_durable`] with this version.
    Write(u64, Vec<Record>),
    Respond(Waiter, Response),
    /// Respond once this broker has proved that it still leads the shard's partition.
    RespondAfterProof(Waiter, Response),
    /// Send markers to a partition's leader, then call [`Ids::on_mark_result`].
    Mark(Arc<str>, PeerCall),
    /// A decision has become durable.
    Decided(Arc<str>, Outcome),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Response {
    Client(Result<Identity, TransactionError>),
    Peer(PeerResult),
}

struct Entry {
    state: State,
    /// The write that holds the newest change.
    version: u64,
    /// The number of the newest transaction whose decision is durable.
    durably_decided: i64,
    /// The wall-clock time of the last write.
    updated_ms: i64,
    /// The coordinator epoch of the record that this entry was loaded from, or in which it was created.
    origin_epoch: i32,
    /// The connection on which a version 1 producer opened the transaction. Not stored.
    opened_on: u64,
    abort_at: Option<Monotonic>,
    resend_at: Option<Monotonic>,
    resends: u32,
    record_at: Option<Monotonic>,
    charge: Charge,
}

impl Entry {
    fn new(state: State, updated_ms: i64, origin_epoch: i32, charge: Charge) -> Self {
        let durably_decided = state.decided();
        let abort_at = None;
        let resend_at = None;
        let record_at = None;
        Self {
            state,
            version: 0,
            durably_decided,
            updated_ms,
            origin_epoch,
            opened_on: 0,
            abort_at,
            resend_at,
            resends: 0,
            record_at,
            charge,
        }
    }

    fn deadline(&self) -> Option<Monotonic> {
        [self.abort_at, self.resend_at, self.record_at].into_iter().flatten().min()
    }
}

/// A response that waits for a write, and perhaps for markers.
struct Held {
    waiter: Waiter,
    response: Response,
    version: u64,
    markers: Option<MarkerWait>,
    needs_proof: bool,
}

struct MarkerWait {
    id: Arc<str>,
    number_max: i64,
    /// The partitions whose markers count, or `None` for all.
    partitions: Option<BTreeSet<TopicPartition>>,
    until: Monotonic,
}

/// A decision whose write is in flight.
struct Decision {
    version: u64,
    id: Arc<str>,
    number: i64,
    outcome: Outcome,
}

/// See the module documentation.
#[derive(Default)]
pub(super) struct Ids {
    coordinator_epoch: i32,
    /// The cluster's next producer id when this broker started. It allocates no lower one.
    startup_floor: ProducerId,
    planted: Planted,
    budget: Budget,
    entries: BTreeMap<Arc<str>, Entry>,
    by_producer: BTreeMap<ProducerId, Arc<str>>,
    deadlines: BTreeSet<(Monotonic, Arc<str>)>,
    /// The ids that the next write holds.
    changed: BTreeSet<Arc<str>>,
    /// The versions of the newest write, and of the newest durable one.
    written: u64,
    durable: u64,
    decisions: VecDeque<Decision>,
    /// The version of the newest write that lets partitions end a transaction.
    ending_version: u64,
    held: Vec<Held>,
    effects: Vec<Effect>,
}

impl Ids {
    pub(super) fn new(
        coordinator_epoch: i32,
        startup_floor: ProducerId,
        planted: Planted,
        budget: Budget,
    ) -> Self {
        Self { coordinator_epoch, startup_floor, planted, budget, ..Self::default() }
    }

    /// Applies a stored record. It was written at the wall-clock time `updated_ms`, in the coordinator epoch `origin_epoch`.
    pub(super) fn replay(&mut self, id: &str, state: Option<State>, updated_ms: i64, origin_epoch: i32) {
        match state {
            Some(state) => {
                let charge = self.budget.charge(ENTRY_BYTES + id.len());
                self.entries.insert(id.into(), Entry::new(state, updated_ms, origin_epoch, charge))
            }
            None => self.entries.remove(id),
        };
    }

    /// Ends the replay: sends the missing markers, and gives each open transaction the rest of its timeout.
    pub(super) fn finish_replay(&mut self, now: Monotonic, now_ms: i64) {
        for (id, entry) in &mut self.entries {
            let State { open, timeout, .. } = &entry.state;
            let elapsed = |started_ms: i64| {
                Duration::from_millis(now_ms.saturating_sub(started_ms).try_into().unwrap_or(0))
            };
            entry.abort_at =
                open.as_ref().map(|open| Monotonic(now.0 + timeout.saturating_sub(elapsed(open.started_ms))));
            entry.resend_at = entry.state.unmarked(i64::MAX).next().map(|_| now);
            self.by_producer
                .extend(entry.state.producer_ids().map(|producer_id| (producer_id, Arc::clone(id))));
            self.deadlines.extend(entry.deadline().map(|deadline| (deadline, Arc::clone(id))));
        }
    }

    /// Retires the producer ids whose state was stored before the election of `loss_epoch`, which may have lost their later
    /// records. The new records have a later epoch, so each loss retires an id once. Returns the number of ids.
    pub(super) fn retire_before(&mut self, loss_epoch: i32) -> usize {
        let outdated = self.entries.iter().filter(|(_, entry)| entry.origin_epoch < loss_epoch);
        let outdated: Vec<_> =
            outdated.map(|(id, entry)| (Arc::clone(id), entry.state.open.is_some())).collect();
        for (id, was_open) in &outdated {
            self.update(id, |entry| entry.state.retire());
            if *was_open {
                self.record_decision(id);
            } else {
                self.record_change(id);
            }
        }
        outdated.len()
    }

    /// Returns the effects of all calls so far. Their changes share one write.
    pub(super) fn take_effects(&mut self, now_ms: i64) -> Vec<Effect> {
        if !self.changed.is_empty() {
            self.written += 1;
            let mut records = Vec::new();
            for id in std::mem::take(&mut self.changed) {
                self.update(&id, |entry| {
                    entry.updated_ms = now_ms;
                    entry.record_at = None;
                });
                records.push(record::encode(&id, self.entries.get(&id).map(|entry| &entry.state)));
            }
            self.effects.push(Effect::Write(self.written, records));
        }
        std::mem::take(&mut self.effects)
    }

    /// Whether partitions wait for the newest write to end a transaction.
    pub(super) fn write_ends_transaction(&self) -> bool {
        self.ending_version == self.written
    }

    /// Reports that all writes up to `version` are durable.
    pub(super) fn on_durable(&mut self, version: u64, now: Monotonic) {
        self.durable = self.durable.max(version);
        while let Some(decision) = self.decisions.pop_front_if(|decision| decision.version <= version) {
            self.send_markers(&decision.id, Some(decision.number));
            self.effects.push(Effect::Decided(decision.id, decision.outcome));
        }
        self.release(now);
    }

    /// Sends the markers of a newly durable decision, or without one all that are unconfirmed. Each call repeats the earlier
    /// markers that its partition may lack, so their order holds however the calls are delayed.
    fn send_markers(&mut self, id: &Arc<str>, decided: Option<i64>) {
        let Some(Entry { state, durably_decided, .. }) = self.entries.get_mut(id) else { return };
        *durably_decided = decided.unwrap_or(0).max(*durably_decided);
        for (producer_id, partition) in state.unmarked(*durably_decided).collect::<BTreeSet<_>>() {
            let marks = state.marks(producer_id, partition, *durably_decided, self.coordinator_epoch);
            if decided.is_none() || decided == marks.last().map(|last| last.number) {
                let call = PeerCall { partition, producer_id, kind: CallKind::Mark(marks) };
                self.effects.push(Effect::Mark(Arc::clone(id), call));
            }
        }
    }

    /// Reports the result of an [`Effect::Mark`].
    pub(super) fn on_mark_result(&mut self, id: &str, call: &PeerCall, is_marked: bool, now: Monotonic) {
        let CallKind::Mark(marks) = &call.kind else { return };
        let number_max = marks.last().map_or(0, |last| last.number);
        self.update(id, |entry| {
            if !is_marked {
                entry.resend_at.get_or_insert(Monotonic(now.0 + RESEND_BACKOFF.delay(entry.resends)));
            } else if entry.state.on_marked(call.producer_id, call.partition, number_max) {
                entry.record_at.get_or_insert(Monotonic(now.0 + RECORD_MARKERS_AFTER));
                entry.resends = 0;
            }
        });
        self.release(now);
    }

    /// Responds to the requests that no longer have to wait.
    fn release(&mut self, now: Monotonic) {
        let entries = &self.entries;
        let is_unmarked = |wait: &MarkerWait| {
            let counts =
                |(_, partition)| wait.partitions.as_ref().is_none_or(|wanted| wanted.contains(&partition));
            entries.get(&wait.id).is_some_and(|entry| entry.state.unmarked(wait.number_max).any(counts))
        };
        self.held.retain(|held| {
            let response = match &held.markers {
                _ if held.version > self.durable => return true,
                Some(wait) if is_unmarked(wait) && now < wait.until => return true,
                Some(wait) if is_unmarked(wait) => Response::Client(Err(TransactionError::Concurrent)),
                _ => held.response.clone(),
            };
            let respond = if held.needs_proof { Effect::RespondAfterProof } else { Effect::Respond };
            self.effects.push(respond(held.waiter, response));
            false
        });
    }

    /// Returns when [`Ids::tick`] must be called next.
    pub(super) fn next_deadline(&self) -> Option<Monotonic> {
        let durable = self.held.iter().filter(|held| held.version <= self.durable);
        let waits = durable.filter_map(|held| held.markers.as_ref().map(|wait| wait.until));
        waits.chain(self.deadlines.first().map(|(deadline, _)| *deadline)).min()
    }

    /// Aborts the transactions that have timed out, sends markers again, and records confirmed ones.
    pub(super) fn tick(&mut self, now: Monotonic) {
        while let Some((_, id)) = self.deadlines.first().filter(|(deadline, _)| *deadline <= now).cloned() {
            let due = self.update(&id, |entry| {
                let timers = [&mut entry.abort_at, &mut entry.resend_at, &mut entry.record_at];
                let due = timers.map(|timer| timer.take_if(|at| *at <= now).is_some());
                if let [_, true, _] = due {
                    entry.resends = entry.resends.saturating_add(1);
                }
                due
            });
            let [aborts, resends, records] = due.unwrap_or_default();
            if aborts {
                self.update(&id, |entry| entry.state.force_abort(Outcome::TimedOut));
                self.record_decision(&id);
            }
            if resends {
                self.send_markers(&id, None);
            }
            if records {
                self.changed.insert(id);
            }
        }
        self.release(now);
    }

    /// Deletes ids that have been idle for their expiry time. `age_ms` converts a wall-clock time to an age.
    pub(super) fn expire(&mut self, age_ms: impl Fn(i64) -> i64) {
        let Usage { bytes, bytes_max, largest, .. } = self.budget.usage();
        // Loaded ids have no owner, so the largest client may hold only a few.
        let filling = largest.filter(|(_, held)| bytes >= bytes_max / 2 && *held >= bytes_max / 64);
        let is_expired = |_: &Arc<str>, entry: &mut Entry| {
            let is_filling = filling
                .as_ref()
                .zip(entry.charge.owner())
                .is_some_and(|((client, _), owner)| *client == **owner);
            let expiry_ms =
                if is_filling && entry.state.number <= 1 { SINGLE_USE_EXPIRY_MS } else { EXPIRY_MS };
            // After an outage of up to its timeout, a producer repeats its commit and needs the outcome.
            let expiry_ms = expiry_ms.max(entry.state.timeout.as_millis().try_into().unwrap_or(i64::MAX));
            let is_idle = entry.deadline().is_none() && entry.state.unmarked(i64::MAX).next().is_none();
            is_idle && entry.version <= self.durable && age_ms(entry.updated_ms) >= expiry_ms
        };
        for (id, entry) in self.entries.extract_if(.., is_expired).take(EXPIRED_MAX) {
            entry.state.producer_ids().for_each(|producer_id| drop(self.by_producer.remove(&producer_id)));
            self.changed.insert(id);
        }
    }

    /// Has the next write hold the id's state, which responses about the id then wait for.
    fn record_change(&mut self, id: &Arc<str>) {
        if let Some(entry) = self.entries.get_mut(id) {
            entry.version = self.written + 1;
        }
        self.changed.insert(Arc::clone(id));
    }

    /// Like [`Ids::record_change`], after a transaction has ended.
    fn record_decision(&mut self, id: &Arc<str>) {
        self.record_change(id);
        let decided = self.update(id, |entry| {
            entry.abort_at = None;
            entry.state.ended.last().map(|last| (last.number, last.outcome, !last.unmarked.is_empty()))
        });
        let Some((number, outcome, has_partitions)) = decided.flatten() else { return };
        if has_partitions {
            self.ending_version = self.written + 1;
        }
        self.decisions.push_back(Decision { version: self.written + 1, id: Arc::clone(id), number, outcome });
        if self.planted.is(CoordinatorBug::MarkerBeforeDecision) {
            self.send_markers(id, Some(number));
        }
    }

    /// Changes an entry and updates the indexes. Returns `None` if the id is unknown.
    fn update<T>(&mut self, id: &str, change: impl FnOnce(&mut Entry) -> T) -> Option<T> {
        let id = Arc::clone(self.entries.get_key_value(id)?.0);
        let entry = self.entries.get_mut(&id)?;
        let deadline = entry.deadline();
        let producer_ids = entry.state.producer_ids().collect::<BTreeSet<_>>();
        let result = change(entry);
        let partitions = entry.state.open.as_ref().map_or(0, |open| open.partitions.len());
        entry.charge.resize(ENTRY_BYTES + id.len() + partitions * PARTITION_BYTES);
        if deadline != entry.deadline() {
            deadline.map(|deadline| self.deadlines.remove(&(deadline, Arc::clone(&id))));
            self.deadlines.extend(entry.deadline().map(|deadline| (deadline, Arc::clone(&id))));
        }
        for former in
            producer_ids.into_iter().filter(|known| entry.state.producer_ids().all(|now| now != *known))
        {
            self.by_producer.remove(&former);
        }
        self.by_producer.entry(entry.state.identity.producer_id).or_insert(id);
        Some(result)
    }

    /// Describes one id. Returns `None` if it is unknown.
    pub(super) fn describe(&self, id: &str, now: Monotonic) -> Option<TransactionDescription> {
        let Entry { state, abort_at, .. } = self.entries.get(id)?;
        let age = state.timeout.saturating_sub(abort_at.unwrap_or(now).since(now));
        let open = state.open.iter().flat_map(|open| open.partitions.iter().copied());
        Some(TransactionDescription {
            transactional_id: id.to_string(),
            state: state.name(),
            identity: state.identity,
            timeout: state.timeout,
            open: state.open.as_ref().map(|open| (open.started_ms, age)),
            partitions: open.chain(state.unmarked(i64::MAX).map(|(_, partition)| partition)).collect(),
        })
    }

    pub(super) fn describe_all(&self, now: Monotonic) -> impl Iterator<Item = TransactionDescription> {
        self.entries.keys().filter_map(move |id| self.describe(id, now))
    }

    /// Returns the number of open transactions.
    pub(super) fn open_count(&self) -> usize {
        let is_open = |(_, id): &&(Monotonic, Arc<str>)| {
            self.entries.get(id).is_some_and(|entry| entry.state.open.is_some())
        };
        self.deadlines.iter().filter(is_open).count()
    }
}

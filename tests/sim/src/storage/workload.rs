//! The random workload. It chooses each action from those that the model allows.

use super::{
    Run, Tolerance,
    batches::{Sequence, batch},
    check::read_all,
    compaction::Coverage,
};
use anyhow::{Context, Result, bail, ensure};
use cairn_base::{
    clock::Clock,
    ids::{LeaderEpoch, LogId, Offset},
};
use cairn_record::Batch;
use cairn_storage::{AppendError, Appended, DeletionCause, Log, Residency, TruncateError, Urgency};
use rand::{RngExt, seq::IndexedRandom};
use std::time::Duration;

/// Maximum number of read slices held at once.
const HELD_MAX: usize = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Append,
    AppendIdempotent,
    Resend,
    OutOfOrder,
    AppendAsFollower,
    BeginEpoch,
    Truncate,
    AdvanceStart,
    ApplyRetention,
    ChangeOptions,
    DeleteAndCreate,
    Step,
    Sync,
    Maintain,
    Checkpoint,
    Compact,
    Repair,
    Read,
    Restart,
    CloseAndOpen,
    AdvanceClock,
}

/// The actions and their relative frequencies.
const WEIGHTS: &[(Action, u32)] = &[
    (Action::Append, 24),
    (Action::AppendIdempotent, 14),
    (Action::Resend, 5),
    (Action::OutOfOrder, 1),
    (Action::AppendAsFollower, 4),
    (Action::BeginEpoch, 3),
    (Action::Truncate, 4),
    (Action::AdvanceStart, 3),
    (Action::ApplyRetention, 3),
    (Action::ChangeOptions, 1),
    (Action::DeleteAndCreate, 2),
    (Action::Step, 14),
    (Action::Sync, 4),
    (Action::Maintain, 6),
    (Action::Checkpoint, 2),
    (Action::Compact, 5),
    (Action::Repair, 2),
    (Action::Read, 6),
    (Action::Restart, 1),
    (Action::CloseAndOpen, 1),
    (Action::AdvanceClock, 3),
];

impl Run {
    /// Runs one random action. Returns `false` once the store has failed.
    ///
    /// # Errors
    /// The store violates an invariant.
    pub fn run_random_action(&mut self) -> Result<bool> {
        if self.model.0.lock().failed() {
            return Ok(false);
        }
        while self.model.0.lock().live_logs().len() < self.settings.logs {
            let id = self.create()?;
            self.trace.push(format!("create {id}"));
        }
        let action = WEIGHTS.choose_weighted(&mut self.random, |(_, weight)| *weight)?.0;
        let live = self.model.0.lock().live_logs();
        let Some(id) = live.choose(&mut self.random).copied() else { bail!("there is no log") };
        self.trace.push(format!("{action:?} {id}"));
        self.run(action, id)?;
        self.check_bounds()?;
        if let (Some(log), Some(line)) = (self.store()?.log(LogId(id)), self.trace.last_mut()) {
            *line = format!("{line} [{}..{}, durable {}]", log.start(), log.end(), log.durable());
        }
        Ok(true)
    }

    /// Appends to every log, as a broker would after opening the store.
    ///
    /// # Errors
    /// The store violates an invariant.
    pub(super) fn append_to_all_logs(&mut self) -> Result<()> {
        let live = self.model.0.lock().live_logs();
        for id in live {
            self.resend_all(id)?;
            self.append_idempotent(id)?;
            self.append(id, None)?;
        }
        self.check_bounds()
    }

    fn run(&mut self, action: Action, id: u64) -> Result<()> {
        match action {
            Action::Append => self.append(id, None),
            Action::AppendIdempotent => self.append_idempotent(id),
            Action::Resend => self.resend_all(id),
            Action::OutOfOrder => self.out_of_order(id),
            Action::AppendAsFollower => self.append_as_follower(id),
            Action::BeginEpoch => self.begin_epoch(id).map(|_| ()),
            Action::Truncate => self.truncate(id),
            Action::AdvanceStart => self.advance_start(id),
            Action::ApplyRetention => self.apply_retention(id),
            Action::ChangeOptions => self.randomize_options(id),
            Action::DeleteAndCreate => self.delete(id),
            Action::Step => {
                self.store()?.step();
                Ok(())
            }
            Action::Sync => self.sync(),
            Action::Maintain => {
                self.store()?.maintain();
                Ok(())
            }
            Action::Checkpoint => self.checkpoint(),
            Action::Compact => self.compact(id),
            Action::Repair => self.corrupt_and_repair(id),
            Action::Read => self.read(id),
            Action::Restart => self.restart(),
            Action::CloseAndOpen => self.close_and_open(),
            Action::AdvanceClock => {
                self.clock.advance(Duration::from_millis(self.random.random_range(1..90_000)));
                Ok(())
            }
        }
    }

    /// Appends a random batch and returns the result unchecked.
    pub(super) fn append_unchecked(&mut self, log: &Log) -> Result<Result<Appended, AppendError>> {
        let sent = batch(&mut self.random, self.clock.wall_ms(), None)?;
        Ok(log.append(&sent, LeaderEpoch(self.next_leader_epoch)))
    }

    fn append(&mut self, id: u64, sequence: Option<Sequence>) -> Result<()> {
        let sent = batch(&mut self.random, self.clock.wall_ms(), sequence)?;
        let epoch = match self.leader_epochs.get(&id) {
            Some(epoch) => *epoch,
            None => self.begin_epoch(id)?,
        };
        let log = self.log(id)?;
        let state = self.state(id)?;
        let stamped = self.stamped(&state, &sent, epoch, self.stamps_append_time(id));
        let base = stamped.base;
        let end = stamped.end;
        self.model.0.lock().record_append(id, stamped);
        // Half of the batches are staged if they can be.
        let staged = if base % 2 == 1 { log.try_append(&sent, LeaderEpoch(epoch)).transpose() } else { None };
        let result = staged.unwrap_or_else(|| log.append(&sent, LeaderEpoch(epoch)));
        self.check_append(id, base, end, result)
    }

    fn append_idempotent(&mut self, id: u64) -> Result<()> {
        let state = self.state(id)?;
        let producer_id = self.random.random_range(1..4_i64);
        let last = state.retriable_batches(producer_id).last().map(|batch| *batch.sent.header());
        let sequence = match last {
            Some(last) if self.random.random_bool(0.95) => {
                let base = last.last_sequence().checked_add(1).unwrap_or(0);
                Sequence { producer_id, epoch: last.producer_epoch, base }
            }
            _ => {
                let epoch = self.model.0.lock().next_producer_epoch();
                Sequence { producer_id, epoch, base: 0 }
            }
        };
        self.append(id, Some(sequence))
    }

    /// Resends batches that are already in the log. The store must return the original offset of each.
    fn resend_all(&mut self, id: u64) -> Result<()> {
        let log = self.log(id)?;
        let state = self.state(id)?;
        for producer_id in 1..4 {
            for original in state.retriable_batches(producer_id) {
                let epoch =
                    LeaderEpoch(self.leader_epochs.get(&id).copied().unwrap_or(self.next_leader_epoch));
                match log.append(&original.sent, epoch) {
                    Ok(appended) => {
                        let observed =
                            (appended.base_offset.get(), appended.end_offset.get(), appended.append_time_ms);
                        let expected = (original.base, original.end, original.append_time_ms);
                        ensure!(appended.duplicate, "log {id}: {expected:?} is in the log twice (I24, I40)");
                        ensure!(
                            observed == expected,
                            "log {id}: a repetition of {expected:?} got {observed:?} (I25)"
                        );
                    }
                    Err(AppendError::Failed(failure)) => return self.check_failure(&failure),
                    Err(AppendError::NoSpace(_)) if self.tolerance != Tolerance::Nothing => {}
                    Err(error) => bail!("log {id}: repeating {}..: {error} (I40)", original.base),
                }
            }
        }
        Ok(())
    }

    fn out_of_order(&mut self, id: u64) -> Result<()> {
        let log = self.log(id)?;
        let state = self.state(id)?;
        let Some(last) = state.retriable_batches(1).last().map(|batch| *batch.sent.header()) else {
            return Ok(());
        };
        let base = last.last_sequence().wrapping_add(9) & i32::MAX;
        let sequence = Sequence { producer_id: 1, epoch: last.producer_epoch, base };
        let sent = batch(&mut self.random, self.clock.wall_ms(), Some(sequence))?;
        let epoch = LeaderEpoch(self.leader_epochs.get(&id).copied().unwrap_or(self.next_leader_epoch));
        match log.append(&sent, epoch) {
            Err(AppendError::OutOfOrderSequence { .. }) => Ok(()),
            Err(AppendError::Failed(failure)) => self.check_failure(&failure),
            Err(AppendError::NoSpace(_)) if self.tolerance != Tolerance::Nothing => Ok(()),
            other => bail!("log {id}: a sequence was skipped, and the result is {other:?}"),
        }
    }

    fn append_as_follower(&mut self, id: u64) -> Result<()> {
        let log = self.log(id)?;
        let mut fetched = Vec::new();
        for _ in 0..self.random.random_range(1..4_u8) {
            let sent = batch(&mut self.random, self.clock.wall_ms(), None)?;
            self.next_leader_epoch += i32::from(self.random.random_bool(0.2));
            let stamped = self.stamped(&self.state(id)?, &sent, self.next_leader_epoch, false);
            fetched.push(Batch::parse(stamped.bytes.clone())?);
            self.model.0.lock().record_append(id, stamped);
        }
        self.leader_epochs.remove(&id);
        let urgency = if self.random.random_bool(0.5) { Urgency::Backlog } else { Urgency::Awaited };
        let may_stage = urgency == Urgency::Awaited && log.end().get() % 2 == 1;
        let result = match may_stage.then(|| log.try_append_copied(&fetched, None)) {
            None | Some(Ok(false)) => log.append_all_as_follower(&fetched, urgency),
            Some(result) => result.map(drop),
        };
        match result {
            Ok(()) => Ok(()),
            Err(AppendError::Failed(failure)) => self.check_failure(&failure),
            Err(AppendError::NoSpace(_)) if self.tolerance != Tolerance::Nothing => {
                let rejected = fetched.iter().filter(|batch| batch.header().base_offset >= log.end().get());
                rejected.for_each(|_| self.model.0.lock().undo_last(id));
                Ok(())
            }
            Err(error) => bail!("log {id}: a follower's append was rejected: {error}"),
        }
    }

    fn truncate(&mut self, id: u64) -> Result<()> {
        let log = self.log(id)?;
        let state = self.state(id)?;
        let back = if self.random.random_bool(0.8) { 6 } else { 60 };
        let mut end = (state.end - self.random.random_range(0..back)).max(state.start);
        if state.may_be_compacted {
            end = end.max(state.committed);
        }
        if state.truncation_end(end) < state.start || state.truncation_end(end) == state.end {
            return Ok(());
        }
        self.leader_epochs.remove(&id);
        self.model.0.lock().record_truncate(id, end);
        let result = log.truncate(Offset(end));
        let at_end = log.read(log.end(), log.end(), 1, cairn_storage::Residency::MayBlock);
        let is_beyond = matches!(at_end, Err(cairn_storage::ReadError::OutOfRange { .. }));
        anyhow::ensure!(!is_beyond, "log {id}: a truncation left an end that cannot be read: {at_end:?}");
        let done = result.is_ok();
        self.check_change(id, result)?;
        if done {
            // The truncate frame is durable, and the journal has one order for all logs.
            self.model.0.lock().mark_all_durable();
        }
        Ok(())
    }

    fn advance_start(&mut self, id: u64) -> Result<()> {
        let log = self.log(id)?;
        let state = self.state(id)?;
        let start = self.random.random_range(state.start..=state.end.min(state.start + 12));
        self.model.0.lock().record_update(id, |state| state.advance_start(start));
        let result = log.advance_start(Offset(start), DeletionCause::DeleteRecords);
        self.check_change(id, result)
    }

    fn apply_retention(&mut self, id: u64) -> Result<()> {
        let log = self.log(id)?;
        let state = self.state(id)?;
        let high_watermark = self.commit(id, &log);
        let start_max = high_watermark.get().max(state.start);
        self.model.0.lock().record_update(id, |state| state.start_max = start_max);
        let result = log.apply_retention(high_watermark);
        let moved = match &result {
            Ok(moved) => *moved,
            Err(TruncateError::Failed(_)) => return self.check_change(id, result.map(|_| ())),
            Err(_) => None,
        };
        if let Some(start) = moved {
            let is_batch_boundary = state.batches.iter().any(|batch| batch.end == start.get());
            ensure!(
                start <= high_watermark && is_batch_boundary,
                "log {id}: retention moved the start to {start} (I39)"
            );
        }
        let start = moved.map_or(state.start, Offset::get);
        self.model.0.lock().amend_last(id, |state| {
            state.start_max = state.start;
            state.advance_start(start);
        });
        result.map(|_| ()).or_else(|error| self.check_change(id, Err(error)))
    }

    /// Marks all durable records as committed.
    fn commit(&mut self, id: u64, log: &Log) -> Offset {
        let durable = log.durable();
        self.model.0.lock().mark_committed(id, durable.get());
        log.record_high_watermark(durable);
        // As on a single broker, no other replica holds back the cleaning floor.
        let floor = log.checkpointed_compacted_to();
        log.set_cleaning(cairn_storage::Cleaning { floor, ..Default::default() });
        durable
    }

    /// Runs a few maintenance steps, then checks the log against the model.
    fn compact(&mut self, id: u64) -> Result<()> {
        let log = self.log(id)?;
        self.commit(id, &log);
        for _ in 0..self.random.random_range(1..6_u8) {
            self.clock.advance(Duration::from_millis(100));
            self.store()?.maintain();
        }
        if self.model.0.lock().failed() {
            return Ok(());
        }
        self.compare(id)
    }

    fn delete(&mut self, id: u64) -> Result<()> {
        self.model.0.lock().record_delete(id);
        let result = self.store()?.delete_log(LogId(id), DeletionCause::TopicDelete);
        self.check_change(id, result)?;
        self.create().map(|_| ())
    }

    /// Syncs the store and marks all changes durable.
    ///
    /// # Errors
    /// The store failed, and no failure was injected.
    pub fn sync(&mut self) -> Result<()> {
        match self.store()?.sync() {
            Ok(()) => self.model.0.lock().mark_all_durable(),
            Err(failure) => self.check_failure(&failure)?,
        }
        Ok(())
    }

    pub(super) fn checkpoint(&mut self) -> Result<()> {
        match self.store()?.checkpoint() {
            Ok(()) => Ok(()),
            Err(_) if self.tolerance == Tolerance::Rejections && self.store()?.failure().is_none() => Ok(()),
            Err(failure) => self.check_failure(&failure),
        }
    }

    fn close_and_open(&mut self) -> Result<()> {
        match self.store()?.close() {
            Ok(()) => self.model.0.lock().mark_all_durable(),
            Err(_) if self.tolerance == Tolerance::Rejections && self.store()?.failure().is_none() => {}
            Err(failure) => return self.check_failure(&failure),
        }
        self.restart()
    }

    fn read(&mut self, id: u64) -> Result<()> {
        let log = self.log(id)?;
        let state = self.state(id)?;
        if state.start == state.end {
            return Ok(());
        }
        let offset = self.random.random_range(state.start..state.end);
        let run = match log.read(Offset(offset), Offset(state.end), 2_000, Residency::MayBlock) {
            Ok(run) => run,
            Err(error) => return self.check_read_error(&error),
        };
        let observed = state.check_batches(&run.bytes, Coverage::From(offset));
        observed.with_context(|| format!("log {id}: other bytes at {offset}"))?;
        ensure!(!run.bytes.is_empty() && run.next_offset.get() > offset, "log {id}: nothing at {offset}");
        let copy = run.bytes.to_vec();
        self.held_slices.push_back((run.bytes, copy));
        if self.held_slices.len() > HELD_MAX
            && let Some((bytes, copy)) = self.held_slices.pop_front()
        {
            ensure!(bytes == copy, "bytes changed under a reader");
        }
        Ok(())
    }

    /// Reads every log in full and compares it with the model.
    ///
    /// # Errors
    /// A log's bytes differ from the model's.
    pub fn compare_all(&mut self) -> Result<()> {
        let live = self.model.0.lock().live_logs();
        live.into_iter().try_for_each(|id| self.compare(id))
    }

    pub(super) fn compare(&mut self, id: u64) -> Result<()> {
        let log = self.log(id)?;
        let state = self.state(id)?;
        let bytes = match read_all(&log, log.start(), log.end()) {
            Ok(bytes) => bytes,
            Err(error) => {
                return self.check_read_error(error.downcast_ref().context("not an error of a read")?);
            }
        };
        let observed = state.check_batches(&bytes, Coverage::Everything);
        observed.with_context(|| format!("log {id} holds other bytes"))
    }
}

//! Writes checkpoints, a few logs at a time. The order of the steps matters:
//!
//! 1. Read the frame sequence that the journal has already synced, and then list the changed logs. This begins a *pass*.
//! 2. *Stage* each of those logs: encode its state as an entry, and make the files that the entry depends on durable.
//! 3. Replace the checkpoint file.
//! 4. Only then allow the journal to recycle its files, and remove the files that the entries no longer list.
//!
//! Invariants:
//! * Each entry records which frames it includes, so entries of different ages can share a file. The file may be written at any
//!   time, but only a complete pass raises the sequence that it covers.
//! * A log may change in any way after it was staged, exactly as after a complete checkpoint. Obsolete files stay listed in its
//!   state until step 4, so that a truncation or a repair finds them.
//! * An entry may include frames that are not synced yet. That is safe because the data it depends on is durable, and
//!   recovery never reuses those sequence numbers.
//!
//! In one burst, the syncs would delay all commits. A pass therefore advances in proportion to the appends, which run its
//! steps themselves if it falls behind. Recovery reads the appends of up to two passes.

mod files;
mod pass;
mod plan;
mod staging;

use super::Engine;
use crate::{CommitDriver, StoreFailure, state::checkpoint::Checkpoint};
use cairn_base::{clock::Monotonic, ids::LogId};
use cairn_disk::{DiskError, DiskResult};
use parking_lot::MutexGuard;
use pass::Pass;
use plan::CheckpointPlan;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::Ordering,
    time::Duration,
};

/// Interval at which a checkpoint polls whether the frames it includes are synced.
const SYNC_POLL: Duration = Duration::from_millis(1);
/// The most logs in one step, if few of them have files to sync.
const STEP_LOGS_MAX: usize = 256;
/// A pass begins at most this long after an append. Frames store no arrival time, so the batches that recovery replays count as
/// new, which delays their retention and compaction.
pub(crate) const APPEND_AGE_MAX: Duration = Duration::from_secs(5 * 60);

/// The checkpoint that is being prepared.
pub(crate) struct Checkpointer {
    /// The durable checkpoint, with the staged entries in place of its own.
    next: Checkpoint,
    /// The plans of the staged entries.
    staged: BTreeMap<LogId, CheckpointPlan>,
    /// A staged entry may depend on a directory whose own name is not durable yet.
    needs_dir_sync: bool,
    pass: Option<Pass>,
    /// When the appends since the last pass began require the next one.
    due_at: Option<Monotonic>,
}

impl Checkpointer {
    pub(super) fn new(durable: Checkpoint) -> Self {
        Self { next: durable, staged: BTreeMap::new(), needs_dir_sync: false, pass: None, due_at: None }
    }
}

/// The result of one step of a pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CheckpointStep {
    /// No checkpoint is needed.
    Idle,
    /// The pass is on schedule, so the step did nothing.
    Waiting,
    /// More steps follow.
    Staged,
    Written,
    /// The disk is full. A later step repeats this one.
    Rejected,
}

impl Engine {
    /// Writes a checkpoint at full speed, if anything changed since the last one. A full disk is not fatal: the call returns
    /// `false` and the next maintenance round retries.
    pub(crate) fn write_checkpoint(&self) -> Result<bool, StoreFailure> {
        self.write_checkpoint_if(false)
    }

    /// Like [`Engine::write_checkpoint`], but also writes if no log changed, so that the journal can discard the
    /// covered frames.
    pub(crate) fn write_covering_checkpoint(&self) -> Result<bool, StoreFailure> {
        self.write_checkpoint_if(true)
    }

    fn write_checkpoint_if(&self, force: bool) -> Result<bool, StoreFailure> {
        let mut checkpointer = self.lock_checkpointer()?;
        self.begin_pass(&mut checkpointer, force);
        loop {
            match self.step(&mut checkpointer)? {
                CheckpointStep::Staged => {}
                step => return Ok(step == CheckpointStep::Written),
            }
        }
    }

    /// Makes the state of these logs durable, and syncs no other log. Returns `false` if the disk is full.
    pub(crate) fn checkpoint_logs(&self, mut logs: BTreeSet<LogId>) -> Result<bool, StoreFailure> {
        let mut checkpointer = self.lock_checkpointer()?;
        while !logs.is_empty() {
            if let Err(error) = self.stage_next(&mut checkpointer, &mut logs) {
                return self.reject_checkpoint(error);
            }
        }
        self.commit_checkpoint(&mut checkpointer, 0)
    }

    /// Begins a pass if a checkpoint is needed, and runs its next step if that is due.
    pub(crate) fn continue_checkpoint(&self) -> Result<CheckpointStep, StoreFailure> {
        let mut checkpointer = self.lock_checkpointer()?;
        let now = self.clock.now();
        if self.has_new_appends.load(Ordering::Acquire) {
            checkpointer.due_at.get_or_insert(Monotonic(now.0.saturating_add(APPEND_AGE_MAX)));
        }
        let is_due = checkpointer.due_at.is_some_and(|at| at <= now);
        if checkpointer.pass.is_none()
            && (self.work.take_checkpoint_request() || is_due || self.needs_checkpoint())
        {
            self.begin_pass(&mut checkpointer, false);
        }
        let is_early = |pass: &Pass| !pass.is_due(self.journal.uncheckpointed_bytes(), self.clock.now());
        if checkpointer.pass.as_ref().is_some_and(is_early) && !self.is_checkpoint_urgent() {
            return Ok(CheckpointStep::Waiting);
        }
        let step = self.step(&mut checkpointer);
        // An unfair unlock would let this thread take the next step too, while a truncation waits.
        MutexGuard::unlock_fair(checkpointer);
        step
    }

    /// Returns the time until the age of an append requires a pass, or `None` if no append awaits one.
    pub(crate) fn checkpoint_due_in(&self) -> Option<Duration> {
        let due_at = self.checkpoint.lock().due_at;
        due_at.map(|at| at.since(self.clock.now()))
    }

    /// Whether the pass runs at full speed. Without appends, its schedule would delay the erasure of deleted records for minutes.
    fn is_checkpoint_urgent(&self) -> bool {
        self.journal.is_ring_full()
            || (self.journal.erasure_needs_checkpoint() && !self.journal.monitor().has_delayed_commits())
    }

    /// Whether the pass has fallen so far behind that appends must wait for its next step.
    pub(crate) fn is_checkpoint_overdue(&self) -> bool {
        self.journal.uncheckpointed_bytes() >= self.checkpoint_overdue_at.load(Ordering::Relaxed)
    }

    /// Returns whether the ring needs a file freed, or the journal holds too much data that no checkpoint covers.
    fn needs_checkpoint(&self) -> bool {
        let bytes_max = self.options.checkpoint_after_bytes.min(self.journal.ring_bytes_max() / 2);
        self.journal.is_ring_full()
            || self.journal.prefers_checkpoint()
            || self.journal.erasure_needs_checkpoint()
            || self.journal.uncheckpointed_bytes() >= bytes_max
    }

    fn lock_checkpointer(&self) -> Result<MutexGuard<'_, Checkpointer>, StoreFailure> {
        let checkpointer = self.checkpoint.lock();
        self.journal.failure().map_or(Ok(checkpointer), Err)
    }

    /// Begins a pass if there is something to write. It takes over the remaining logs of an unfinished pass.
    fn begin_pass(&self, checkpointer: &mut Checkpointer, force: bool) {
        // Read before the changed logs are taken. Otherwise the checkpoint could cover a frame that its
        // entries lack, and recovery would not replay it.
        let covers = self.journal.synced();
        // Also before the logs are taken, so that an append which this pass misses sets the flag again.
        self.has_new_appends.store(false, Ordering::Release);
        checkpointer.due_at = None;
        let mut logs = std::mem::take(&mut *self.dirty_logs.lock());
        // Frames that the last checkpoint already included may have been synced since, so a new one can cover them.
        let covers_more = covers > checkpointer.next.covers && (self.is_closed() || self.needs_checkpoint());
        let is_unfinished = checkpointer.pass.is_some() || !checkpointer.staged.is_empty();
        let is_changed = !logs.is_empty() || *self.deleted.lock() != checkpointer.next.deleted;
        if force || covers_more || is_unfinished || is_changed {
            logs.extend(checkpointer.pass.take().into_iter().flat_map(|unfinished| unfinished.logs));
            let position = self.journal.uncheckpointed_bytes();
            checkpointer.pass =
                Some(Pass::new(covers, logs, position, self.journal.ring_bytes_max(), self.clock.now()));
        }
    }

    /// Stages the next logs of the pass, and writes the file after the last one.
    fn step(&self, checkpointer: &mut Checkpointer) -> Result<CheckpointStep, StoreFailure> {
        let Some(mut pass) = checkpointer.pass.take() else { return Ok(CheckpointStep::Idle) };
        let step = match self.stage_next(checkpointer, &mut pass.logs) {
            Ok(truncating) => {
                pass.record_step(truncating, self.clock.now());
                if !pass.logs.is_empty() {
                    CheckpointStep::Staged
                } else if self.commit_checkpoint(checkpointer, pass.covers)? {
                    CheckpointStep::Written
                } else {
                    CheckpointStep::Rejected
                }
            }
            Err(error) => self.reject_checkpoint(error).map(|_| CheckpointStep::Rejected)?,
        };
        let overdue_at = if step == CheckpointStep::Staged { pass.overdue_at() } else { u64::MAX };
        self.checkpoint_overdue_at.store(overdue_at, Ordering::Relaxed);
        checkpointer.pass = (step != CheckpointStep::Written).then_some(pass);
        Ok(step)
    }

    /// Stages the first few of `logs`, and removes them from it unless that fails. Returns the lowest sequence of a truncate frame
    /// that their entries lack.
    fn stage_next(
        &self,
        checkpointer: &mut Checkpointer,
        logs: &mut BTreeSet<LogId>,
    ) -> DiskResult<Option<u64>> {
        let mut plans = Vec::new();
        let mut syncs = 0;
        while syncs < self.options.checkpoint_step_logs
            && plans.len() < STEP_LOGS_MAX
            && let Some(log) = logs.pop_first()
        {
            // The new plan lists all obsolete files of the earlier one.
            checkpointer.staged.remove(&log);
            let Some(plan) = self.plan(log) else {
                // The id may be in use again by the time the file is written.
                checkpointer.next.logs.remove(&log);
                continue;
            };
            syncs += usize::from(plan.has_files());
            plans.push(plan);
        }
        if let Err(error) = self.make_durable(&plans) {
            logs.extend(plans.iter().map(|plan| plan.log));
            plans.into_iter().for_each(|plan| self.roll_back(plan));
            return Err(error);
        }
        let truncating = plans.iter().filter_map(|plan| plan.truncating).min();
        for mut plan in plans {
            staging::record_synced_files(&mut plan);
            checkpointer.needs_dir_sync |= plan.needs_dir_sync;
            checkpointer.next.logs.insert(plan.log, std::mem::take(&mut plan.entry));
            checkpointer.staged.insert(plan.log, plan);
        }
        Ok(truncating)
    }

    /// Replaces the checkpoint file with one that covers at least the frames below `covers`. Returns `false` if the disk is full.
    fn commit_checkpoint(&self, checkpointer: &mut Checkpointer, covers: u64) -> Result<bool, StoreFailure> {
        let Checkpointer { next, staged, needs_dir_sync, .. } = checkpointer;
        // Read in this order, so that a log that is missing from the table is found in `deleted`.
        let existing = self.logs.read();
        next.logs.retain(|log, _| existing.contains_key(log));
        drop(existing);
        let deleted = self.deleted.lock().clone();
        let included_below = match deleted.is_empty() {
            true => staged.values().map(|plan| plan.covers).max().unwrap_or(0),
            false => self.journal.next_sequence(),
        };
        self.wait_for_included_frames(included_below)?;
        let durable = (next.covers, std::mem::replace(&mut next.deleted, deleted));
        next.covers = next.covers.max(covers);
        if let Err(error) = self.write_checkpoint_file(next, *needs_dir_sync) {
            (next.covers, next.deleted) = durable;
            return self.reject_checkpoint(error);
        }
        *needs_dir_sync = false;
        self.checkpoints_written.fetch_add(1, Ordering::Relaxed);
        *self.checkpoint_failed_at.lock() = None;
        self.journal.recycle(next.covers);
        for plan in std::mem::take(staged).into_values() {
            self.complete_checkpoint(plan).map_err(|error| self.fail(error))?;
        }
        Ok(true)
    }

    /// Waits until the frames that the entries include are synced, unless those frames are waiting for this checkpoint.
    /// If the broker crashes before they are synced, recovery has to write the entries again, which is slow but
    /// correct.
    fn wait_for_included_frames(&self, included_below: u64) -> Result<(), StoreFailure> {
        while self.journal.synced() < included_below {
            self.journal.request_sync();
            if let Some(failure) = self.journal.failure() {
                return Err(failure);
            }
            match self.driver {
                _ if self.journal.is_ring_full() => break,
                CommitDriver::Stepped if !self.journal.step() => break,
                CommitDriver::Stepped => {}
                CommitDriver::Thread => self.clock.sleep(SYNC_POLL),
            }
        }
        Ok(())
    }

    /// Handles a failed write. A [retryable](files::is_retryable) error returns `false`. Any other error, and any failed sync,
    /// fences the directory.
    fn reject_checkpoint(&self, error: DiskError) -> Result<bool, StoreFailure> {
        if !files::is_retryable(&error) {
            return Err(self.fail(error));
        }
        tracing::warn!(%error, "cannot write a checkpoint, will retry");
        *self.checkpoint_failed_at.lock() = Some(self.clock.now());
        Ok(false)
    }
}

#[cfg(test)]
mod tests;

//! Small appends for threads that must not wait for the disk. The batches are staged in memory, and the committer writes them to
//! their segment. An append that needs anything more, such as space, a file or room in the journal, is declined and changes
//! nothing. The caller then repeats it on a thread that may block, which also reports any rejection.

use super::{
    Log,
    append::needs_new_segment,
    follow::{Placed, run_length},
};
use crate::{
    AppendError, Appended,
    segment::Segment,
    state::{LogState, arrival::AppendTime},
};
use cairn_base::ids::{LeaderEpoch, Offset};
use cairn_record::{Arrival, Batch, StampedBatch};
use parking_lot::MutexGuard;
use std::sync::Arc;

/// Larger appends are not staged. Copying them would cost more than a write of their own.
pub const STAGED_APPEND_BYTES_MAX: usize = 4 << 10;
/// A log that was idle for longer may have lost its last page from the cache. A write must then read that page first, and on the
/// committer's thread every log would wait for the read.
const IDLE_MS_MAX: i64 = 5_000;

impl Log {
    /// Like [`Log::append`], but never waits for the disk. Returns `None` if the caller must use that method instead.
    ///
    /// # Errors
    /// Only [`AppendError::Failed`]. The outcome is unknown.
    pub fn try_append(&self, batch: &Batch, epoch: LeaderEpoch) -> Result<Option<Appended>, AppendError> {
        let Some((_write_guard, mut state)) = self.try_lock_for(batch.total_bytes()) else { return Ok(None) };
        let now_ms = self.engine.clock.wall_ms();
        let Ok((appended, stamped)) = self.check_produced(&mut state, batch, epoch, false, now_ms) else {
            return Ok(None);
        };
        let may_bypass = self.engine.options.write_buffer.for_leaders;
        let is_appended = match stamped {
            Some(stamped) => self.stage(&mut state, vec![stamped], may_bypass, AppendTime::at(now_ms))?,
            None => true,
        };
        Ok(is_appended.then_some(appended))
    }

    /// Like [`Log::append_copied`], but never waits for the disk. Appends either all batches, or none and returns `false`.
    ///
    /// # Errors
    /// Only [`AppendError::Failed`]. The outcome is unknown.
    pub fn try_append_copied(
        &self,
        batches: &[Batch],
        arrival: Option<Arrival>,
    ) -> Result<bool, AppendError> {
        let Some(first) = batches.first() else { return Ok(true) };
        let bytes = batches.iter().map(Batch::total_bytes).sum();
        let Some((_write_guard, mut state)) = self.try_lock_for(bytes) else { return Ok(false) };
        if self.check_follows(&state, first.header()).is_err()
            || run_length(batches, u64::MAX) < batches.len()
        {
            return Ok(false);
        }
        let time = AppendTime::of_copy(arrival, self.engine.clock.wall_ms());
        self.stage(&mut state, batches.iter().map(Placed::to_stamped).collect(), true, time)
    }

    /// Takes both of the log's locks, if an append of `bytes` is small and the journal has room for it.
    fn try_lock_for(&self, bytes: usize) -> Option<(MutexGuard<'_, ()>, MutexGuard<'_, LogState>)> {
        let engine = &*self.engine;
        let fits = bytes <= STAGED_APPEND_BYTES_MAX.min(engine.batch_bytes_now());
        if !fits || engine.is_checkpoint_overdue() || engine.journal.is_queue_full() {
            return None;
        }
        Some((self.core.write_lock.try_lock()?, self.core.try_lock_state()?))
    }

    /// Stages a run of accepted batches, adds them to the log's state and queues their frames. Returns `false` if that needs disk
    /// I/O. With `may_bypass`, a busy log is left to its write buffer.
    fn stage(
        &self,
        state: &mut LogState,
        run: Vec<StampedBatch>,
        may_bypass: bool,
        time: AppendTime,
    ) -> Result<bool, AppendError> {
        let engine = &*self.engine;
        let base = run.first().map_or(state.end, |first| Offset(first.header().base_offset));
        let bytes: u64 = run.iter().map(|batch| batch.total_bytes() as u64).sum();
        if needs_new_segment(state, base, bytes, time) {
            return Ok(false);
        }
        let is_ready = |active: &&Segment| {
            let idle_ms = time.now_ms.saturating_sub(active.index.last_append_ms());
            !active.trim_due && !active.needs_space(bytes) && idle_ms <= IDLE_MS_MAX
        };
        let Some(open) = state.segments.last().filter(is_ready).and_then(Segment::opened) else {
            return Ok(false);
        };
        let location = self.location_in(state, &open);
        if may_bypass
            && !location.is_deferrable()
            && state.activity.on_append(bytes, engine.clock.now(), &engine.options.write_buffer)
        {
            return Ok(false);
        }
        let Some(active) = state.segments.last_mut() else { return Ok(false) };
        let padding = self.may_pad(&open).then(|| active.padding(bytes, engine.options.window_bytes));
        let parts: Vec<&[u8]> = run.iter().flat_map(Placed::parts).collect();
        let handle = Arc::clone(&open) as _;
        let staged = &engine.files.write_buffers.staged;
        if !staged.stage(&open.direct, handle, active.bytes, &parts, padding.unwrap_or_default()) {
            return Ok(false);
        }
        for batch in run {
            self.record_append(state, batch, location.clone(), time)?;
        }
        Ok(true)
    }
}

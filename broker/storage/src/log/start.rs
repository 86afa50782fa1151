//! Changes to the log start offset. It only advances, always with a recorded cause, and files are removed only after
//! the frame that records the change is durable.

use super::Log;
use crate::{
    AppendError, DeletionCause, LogOptions, TruncateError,
    journal::frame::FrameBody,
    options::StoreBug,
    segment::layout::LogFile,
    state::{
        LogState,
        producers::Producers,
        retention::{SegmentInfo, start_after_retention},
    },
};
use bytes::Bytes;
use cairn_base::{ids::Offset, levels::Feature};
use cairn_disk::DiskResult;

/// Maximum number of producers in a truncate frame, in an uploaded object, and for a follower below feature level 6. The most
/// recent are chosen, which include those with batches in flight. At up to 224 bytes each, they fit in any journal.
pub(crate) const RECENT_PRODUCERS_MAX: usize = 2048;
/// Maximum number of producers sent to a follower. They fit in the 1 GiB that recovery reads of a snapshot.
const PRODUCERS_SENT_MAX: usize = 4_000_000;

impl Log {
    /// Advances the log start offset and queues a frame. Files below the new start are removed once that frame is
    /// synced.
    ///
    /// # Errors
    /// Nothing changed, except after `Failed`.
    pub fn advance_start(&self, start: Offset, cause: DeletionCause) -> Result<(), TruncateError> {
        let _write_guard = self.core.write_lock.lock();
        let mut state = self.core.state.lock();
        self.raise_locked(&mut state, start, cause)
    }

    /// Returns the log start offset and the state of producers whose batches were below it. A replica that starts there
    /// cannot derive this state from the records, and without it would treat a retry as a new batch.
    pub fn start_snapshot(&self) -> (Offset, Bytes) {
        let state = self.core.state.lock();
        let sends_all = self.engine.level.get().allows(Feature::AllProducersSent);
        let producers_max = if sends_all { PRODUCERS_SENT_MAX } else { RECENT_PRODUCERS_MAX };
        let producers = state.producers.for_replica_starting_at(state.start, producers_max);
        (state.start, self.snapshot_at(producers, state.start))
    }

    /// Encodes the producer state for a log that is reset to `start`. It holds no open transaction.
    pub(super) fn snapshot_at(&self, mut producers: Producers, start: Offset) -> Bytes {
        producers.limit_to(self.engine.level.get());
        producers.encode_snapshot(start).into()
    }

    /// Returns the snapshot for a [`Log::reset`] to `start` when the earlier producers are not known.
    pub fn snapshot_of_unknown_producers(start: Offset) -> Bytes {
        Producers::lost().encode_snapshot(start).into()
    }

    /// Removes everything and continues the log at `start`. A follower calls this when the leader has deleted the
    /// records it needs next. `producers` comes from the leader's [`Log::start_snapshot`]. The reset is durable on return.
    ///
    /// # Errors
    /// Except after `Failed`, either nothing changed or only the records at or above `start` were removed.
    pub fn reset(&self, start: Offset, cause: DeletionCause, producers: Bytes) -> Result<(), TruncateError> {
        if start < self.end() {
            self.truncate(start)?;
        }
        let engine = &*self.engine;
        let log = self.core.id;
        let mut producer_state = Producers::decode_snapshot(&producers, start).unwrap_or_else(|problem| {
            tracing::error!(%log, %start, %problem, "cannot decode the leader's producer snapshot, resetting the log without earlier producer state");
            Producers::lost()
        });
        // The leader may have learned of a higher level first.
        producer_state.limit_to(engine.level.get());
        let producers: Bytes = producer_state.encode_snapshot(start).into();
        // One frame makes the reset atomic. It gets a file of its own size if it exceeds the journal's limit for batches.
        let room = engine.wait_for_file(producers.len()).and_then(|()| engine.wait_for_room(producers.len()));
        room.map_err(|error| match error {
            AppendError::Failed(failure) => TruncateError::Failed(failure),
            AppendError::NoSpace(error) => TruncateError::NoSpace(error),
            _ => TruncateError::Closed,
        })?;
        let _write_guard = self.core.write_lock.lock();
        // Hold the checkpoint lock so that no checkpoint writes a snapshot of the old state after this point.
        let checkpoint_guard = engine.checkpoint.lock();
        let mut state = self.core.state.lock();
        if let Some(failure) = engine.journal.failure() {
            return Err(failure.into());
        }
        if state.closed || engine.is_closed() {
            return Err(TruncateError::Closed);
        }
        // Before the frame, so that no crash leaves a reset log with snapshots of its discarded records.
        self.remove_snapshots(&mut state).map_err(|error| engine.fail(error))?;
        drop(checkpoint_guard);
        let sequence = engine.enqueue(log, &mut state, FrameBody::Reset { start, cause, producers })?;
        let removed = state.reset(start, producer_state);
        engine.publish(&self.core, &state);
        drop(state);
        tracing::info!(%log, %start, ?cause, "log reset to a new start offset");
        engine.schedule_deletion(log, &removed, sequence);
        engine.wait_synced(sequence + 1)?;
        // Only after the sync, or a follower could report an offset that a crash would take back.
        self.core.journaled.reset_to(start);
        Ok(())
    }

    /// Removes the producer snapshots, so that recovery cannot restore state from a discarded history. Without them,
    /// recovery rebuilds the state.
    fn remove_snapshots(&self, state: &mut LogState) -> DiskResult<()> {
        let files = &self.engine.files;
        let log = self.core.id;
        let snapshots = std::mem::take(&mut state.snapshots);
        // The snapshots may have been planned by a failed checkpoint that created no files.
        if snapshots.is_empty() || !state.has_directory {
            return Ok(());
        }
        for snapshot in snapshots {
            files.remove(log, LogFile::Producers(snapshot))?;
        }
        files.disk.sync_dir(&files.directory(log))
    }

    fn raise_locked(
        &self,
        state: &mut LogState,
        start: Offset,
        cause: DeletionCause,
    ) -> Result<(), TruncateError> {
        if let Some(failure) = self.engine.journal.failure() {
            return Err(failure.into());
        }
        if state.closed || self.engine.is_closed() {
            return Err(TruncateError::Closed);
        }
        if start > state.end || start.get() < 0 {
            let from = state.start;
            let end = state.end;
            return Err(TruncateError::OutOfRange { offset: start, start: from, end });
        }
        if start <= state.start {
            return Ok(());
        }
        let log = self.core.id;
        let sequence = self.engine.enqueue(log, state, FrameBody::LogStart { start, cause })?;
        let removed = state.raise_start(start);
        // A closed segment does not grow, and the next deletion may remove it before it needs a rewrite.
        if cause == DeletionCause::DeleteRecords
            && state.segments.last().is_some_and(|active| active.base < start)
        {
            state.roll_due = true;
        }
        self.engine.schedule_segment_erasure(log, state);
        self.engine.publish(&self.core, state);
        tracing::debug!(%log, %start, ?cause, segments = removed.len(), "log start moved");
        self.engine.schedule_deletion(log, &removed, sequence);
        Ok(())
    }

    /// Deletes whole segments below `high_watermark` by size and age. Returns the new start if it moved.
    ///
    /// # Errors
    /// Nothing changed, except after `Failed`.
    pub fn apply_retention(&self, high_watermark: Offset) -> Result<Option<Offset>, TruncateError> {
        let _write_guard = self.core.write_lock.lock();
        let mut state = self.core.state.lock();
        let Some(start) = self.expired_locked(&state, &state.options, high_watermark) else {
            return Ok(None);
        };
        self.raise_locked(&mut state, start, DeletionCause::Retention)?;
        Ok(Some(start))
    }

    /// Returns the start that the retention limits in `options` would give the log, if they delete any segment below `bound`.
    pub fn expired_below(&self, options: &LogOptions, bound: Offset) -> Option<Offset> {
        self.expired_locked(&self.core.state.lock(), options, bound)
    }

    /// Returns the end of the oldest segments that may hold a record which arrived before `time_ms`.
    pub fn arrived_before(&self, time_ms: i64) -> Option<Offset> {
        let state = self.core.state.lock();
        let older = state.segments.iter().take_while(|segment| segment.first_append_ms < time_ms);
        older.last().map(|last| last.end)
    }

    fn expired_locked(&self, state: &LogState, options: &LogOptions, bound: Offset) -> Option<Offset> {
        let mut infos: Vec<SegmentInfo> = state
            .segments
            .iter()
            .map(|segment| SegmentInfo {
                end: segment.end,
                bytes: segment.bytes,
                max_timestamp_ms: segment.index.max_timestamp_ms(),
                last_append_ms: match self.engine.has_bug(StoreBug::AgesByTimestamps) {
                    true => segment.index.max_timestamp_ms(),
                    false => segment.index.last_append_ms(),
                },
            })
            .collect();
        let ages = options.retention_ms.and_then(|_| self.engine.clock.ages());
        if let Some(ages) = &ages {
            let wall_ms = self.engine.clock.wall_ms();
            let steady_ms = self.engine.steady_ms(ages);
            infos.iter_mut().for_each(|info| info.correct(ages, wall_ms, steady_ms));
        }
        let now_ms = ages.zip(options.retention_ms).map(|(ages, limit_ms)| ages.now_ms_for_limit(limit_ms));
        start_after_retention(&infos, options, bound, now_ms).filter(|start| *start > state.start)
    }
}

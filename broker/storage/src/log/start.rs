//! Changes to the log start offset. It only advances, always with a recorded cause, and files are removed only after
//! the frame that records the change is durable.

use super::Log;
use crate::{
    AppendError, DeletionCause, TruncateError,
    journal::frame::FrameBody,
    segment::layout::LogFile,
    state::{
        LogState,
        producers::Producers,
        retention::{SegmentFacts, start_after_retention},
    },
};
use bytes::Bytes;
use cairn_base::ids::Offset;
use cairn_disk::DiskResult;

/// Maximum number of producers sent to a follower. The most recent are chosen, which include those with batches in
/// flight. At about 200 bytes each, they fit in any journal.
pub(super) const PRODUCERS_TOLD_MAX: usize = 2048;

impl Log {
    pub(super) fn raise_start(&self, start: Offset, cause: DeletionCause) -> Result<(), TruncateError> {
        let _changing = self.core.changing.lock();
        let mut state = self.core.state.lock();
        self.raise_locked(&mut state, start, cause)
    }

    /// Returns the log start offset and a snapshot of the producers that wrote below it.
    pub(super) fn start_with_producers(&self) -> (Offset, Bytes) {
        let state = self.core.state.lock();
        let mut known = state.producers.for_replica_starting_at(state.start, PRODUCERS_TOLD_MAX);
        known.limit_to(self.engine.level.get());
        (state.start, known.encode_snapshot(state.start).into())
    }

    pub(super) fn begin_at(
        &self,
        start: Offset,
        cause: DeletionCause,
        producers: Bytes,
    ) -> Result<(), TruncateError> {
        if start < self.end() {
            self.truncate_to(start)?;
        }
        let (engine, log) = (&*self.engine, self.core.id);
        let mut known = Producers::decode_snapshot(&producers, start).unwrap_or_else(|problem| {
            tracing::error!(%log, %start, %problem, "cannot decode the leader's producer snapshot, resetting the log without earlier producer state");
            Producers::lost()
        });
        // The leader may have learned of a higher level first.
        known.limit_to(engine.level.get());
        let producers: Bytes = known.encode_snapshot(start).into();
        engine.wait_for_room(producers.len()).map_err(|error| match error {
            AppendError::Failed(failure) => TruncateError::Failed(failure),
            AppendError::NoSpace(error) => TruncateError::NoSpace(error),
            _ => TruncateError::Closed,
        })?;
        let _changing = self.core.changing.lock();
        // Hold the checkpoint lock so that no checkpoint writes a snapshot of the old state after this point.
        let no_checkpoint = engine.checkpoint.lock();
        let mut state = self.core.state.lock();
        if let Some(failure) = engine.journal.failure() {
            return Err(failure.into());
        }
        if state.closed || engine.is_closed() {
            return Err(TruncateError::Closed);
        }
        self.remove_snapshots(&mut state).map_err(|error| engine.fail(error))?;
        drop(no_checkpoint);
        let sequence = engine.enqueue(log, &mut state, FrameBody::BeginAnew { start, cause, producers })?;
        let gone = state.begin_anew(start, known);
        engine.publish(&self.core, &state);
        drop(state);
        tracing::info!(%log, %start, ?cause, "log reset to a new start offset");
        engine.doom_segments(log, &gone, sequence);
        engine.wait_synced(sequence + 1)?;
        self.core.journaled.begin_at(start);
        Ok(())
    }

    /// Removes the producer snapshots, so that recovery cannot restore state from a discarded history. Without them,
    /// recovery rebuilds the state.
    fn remove_snapshots(&self, state: &mut LogState) -> DiskResult<()> {
        let (files, log) = (&self.engine.files, self.core.id);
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
            let (from, end) = (state.start, state.end);
            return Err(TruncateError::OutOfRange { offset: start, start: from, end });
        }
        if start <= state.start {
            return Ok(());
        }
        let log = self.core.id;
        let sequence = self.engine.enqueue(log, state, FrameBody::LogStart { start, cause })?;
        let gone = state.raise_start(start);
        self.engine.publish(&self.core, state);
        tracing::debug!(%log, %start, ?cause, segments = gone.len(), "log start moved");
        self.engine.doom_segments(log, &gone, sequence);
        Ok(())
    }

    pub(super) fn retain(&self, high_watermark: Offset) -> Result<Option<Offset>, TruncateError> {
        let _changing = self.core.changing.lock();
        let mut state = self.core.state.lock();
        let by_age = state.options.retention_ms.is_some();
        let now_ms = if by_age { self.engine.trusted_wall_ms() } else { None };
        let errors = self.engine.clock_watch.lock().errors();
        let facts: Vec<SegmentFacts> = state
            .segments
            .iter()
            .map(|segment| SegmentFacts {
                end: segment.end,
                bytes: segment.bytes,
                max_timestamp_ms: errors.corrected_ms(segment.index.max_timestamp_ms()),
                last_append_ms: errors.corrected_ms(segment.index.last_append_ms()),
            })
            .collect();
        let Some(start) = start_after_retention(&facts, &state.options, high_watermark, now_ms) else {
            return Ok(None);
        };
        if start <= state.start {
            return Ok(None);
        }
        self.raise_locked(&mut state, start, DeletionCause::Retention)?;
        Ok(Some(start))
    }
}

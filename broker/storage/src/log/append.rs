//! The append path: checks, space allocation, the segment write, then the journal frame. A failure before the segment
//! write leaves the log unchanged. From the segment write on, a failure fences the directory.

use super::Log;
use crate::{
    AppendError, Appended, StoreFailure,
    engine::{
        Engine,
        reserve::{CHUNK_BYTES_MIN, Claim, lacks_space},
    },
    journal::{BatchLocation, frame::FrameBody},
    options::StoreBug,
    segment::{Segment, files::OpenSegment, write_buffer::BufferLease},
    state::{LogState, arrival::AppendTime, producers::SequenceCheck, retention::is_in_future},
};
use cairn_base::{
    ids::{LeaderEpoch, LogId, Offset},
    levels::Feature,
};
use cairn_disk::{DiskErrorKind, DiskResult};
use cairn_record::{Batch, BatchHeader, Marker, StampedBatch};
use parking_lot::MutexGuard;
use std::sync::Arc;

/// Keeps segment positions within the index's 32 bits, regardless of the topic's segment size.
const SEGMENT_BYTES_LIMIT: u64 = u32::MAX as u64;

impl Log {
    /// Appends as the leader: checks the producer sequence, stamps the batch, writes it to the segment and queues its
    /// frame. The caller must have validated the batch ([`Batch::validate_produced`]). Blocks while the journal's queue
    /// is full.
    ///
    /// # Errors
    /// Nothing was appended, except after [`AppendError::Failed`], when the outcome is unknown.
    pub fn append(&self, batch: &Batch, epoch: LeaderEpoch) -> Result<Appended, AppendError> {
        self.append_checked(batch, epoch, false, None)
    }

    /// Like [`Log::append`], for a coordinator's decision to end a transaction. It may use the reserve on a full disk.
    ///
    /// # Errors
    /// As [`Log::append`].
    pub fn append_decision(&self, batch: &Batch, epoch: LeaderEpoch) -> Result<Appended, AppendError> {
        self.append_checked(batch, epoch, false, Some(Claim::Decision))
    }

    /// Like [`Log::append`], but a producer that the log does not know may continue at any sequence. The caller must have made
    /// sure that no earlier batch of that producer is missing.
    ///
    /// # Errors
    /// As [`Log::append`].
    pub fn append_resumed(&self, batch: &Batch, epoch: LeaderEpoch) -> Result<Appended, AppendError> {
        self.append_checked(batch, epoch, true, None)
    }

    /// Whether a producer that the log does not know may have written to it: its state expired or was lost. May block.
    pub fn may_have_forgotten(&self, producer_id: i64) -> bool {
        self.core.state.lock().producers.may_have_forgotten(producer_id)
    }

    fn append_checked(
        &self,
        batch: &Batch,
        epoch: LeaderEpoch,
        resumes: bool,
        claim: Option<Claim>,
    ) -> Result<Appended, AppendError> {
        let _timed = self.engine.journal.time_append();
        // Wait before locking: making room may take a checkpoint, which locks this log's state.
        self.engine.wait_for_room(batch.total_bytes())?;
        let now_ms = self.engine.clock.wall_ms();
        let _write_guard = self.core.write_lock.lock();
        let mut state = self.core.state.lock();
        let (appended, stamped) = self.check_produced(&mut state, batch, epoch, resumes, now_ms)?;
        if let Some(stamped) = stamped {
            let claim = claim.or_else(|| marker_claim(&state, batch.header()));
            self.write(&mut state, stamped, claim, AppendTime::at(now_ms))?;
        }
        Ok(appended)
    }

    /// Checks a producer's batch against the log. Returns its offsets, and the batch to write unless it is a duplicate.
    pub(super) fn check_produced(
        &self,
        state: &mut LogState,
        batch: &Batch,
        epoch: LeaderEpoch,
        resumes: bool,
        now_ms: i64,
    ) -> Result<(Appended, Option<StampedBatch>), AppendError> {
        check_open(&self.engine, state)?;
        let bytes_max = if batch.header().is_control() { usize::MAX } else { state.options.batch_bytes_max };
        self.check_size(batch.total_bytes(), bytes_max)?;
        let end = state.end;
        if state.latest_epoch().is_some_and(|latest| epoch < latest) {
            return Err(AppendError::NotContiguous { base_offset: end, leader_epoch: epoch, log_end: end });
        }
        let header = batch.header();
        if self.engine.has_bug(StoreBug::FourBatchesKnown) {
            state.producers.forget_fifth_batches();
        }
        if let SequenceCheck::Duplicate { base_offset, end_offset, append_time_ms } =
            state.producers.check(header, resumes)?
        {
            return Ok((Appended { base_offset, end_offset, append_time_ms, duplicate: true }, None));
        }
        if end.get().checked_add(i64::from(header.last_offset_delta) + 1).is_none() {
            return Err(AppendError::Closed("its offsets are exhausted"));
        }
        let append_time_ms = state.options.stamp_append_time.then_some(now_ms);
        let stamped = batch.stamp(end.get(), epoch.get(), append_time_ms);
        let end_offset = Offset(stamped.header().next_offset());
        Ok((Appended { base_offset: end, end_offset, append_time_ms, duplicate: false }, Some(stamped)))
    }

    /// Allocates `bytes` at the log end, so that an append of that size will not be rejected for lack of space. Blocks
    /// while the journal's queue is full.
    ///
    /// # Errors
    /// As [`Log::append`]; nothing changed.
    pub fn preallocate(&self, bytes: usize) -> Result<(), AppendError> {
        self.engine.wait_for_room(bytes)?;
        let now_ms = self.engine.clock.wall_ms();
        let _write_guard = self.core.write_lock.lock();
        let mut state = self.core.state.lock();
        check_open(&self.engine, &state)?;
        let end = state.end;
        self.reserve_position(&mut state, end, bytes as u64, None, AppendTime::at(now_ms))?;
        Ok(())
    }

    pub(super) fn check_size(&self, bytes: usize, bytes_max: usize) -> Result<(), AppendError> {
        if bytes > bytes_max {
            return Err(AppendError::TooLarge { bytes, bytes_max });
        }
        let too_large = self.engine.exceeded_batch_limit(bytes);
        too_large.map_or(Ok(()), |bytes_max| Err(AppendError::BeyondJournal { bytes, bytes_max }))
    }

    /// Writes an accepted batch, adds it to the log's state and queues its frames.
    fn write(
        &self,
        locked: &mut MutexGuard<'_, LogState>,
        batch: StampedBatch,
        claim: Option<Claim>,
        time: AppendTime,
    ) -> Result<(), AppendError> {
        let engine = &self.engine;
        let base = Offset(batch.header().base_offset);
        let bytes = batch.total_bytes() as u64;
        let (open, position) = self.reserve_position(locked, base, bytes, claim, time)?;
        let location = self.location_in(locked, &open);
        let may_bypass = engine.options.write_buffer.for_leaders && !location.is_deferrable();
        let lease = may_bypass.then(|| self.buffer_lease(locked, &open, bytes)).flatten();
        let padded = locked.segments.last_mut().filter(|_| lease.is_none() && self.may_pad(&open));
        let padding = padded.map(|last| last.padding(bytes, engine.options.window_bytes));
        let parts: [&[u8]; 3] = [batch.header_bytes(), batch.body(), padding.unwrap_or_default()];
        // Release the state lock so that readers do not wait for the disk. No other thread can change the log
        // meanwhile, and bytes after the log end are not visible.
        let written = MutexGuard::unlocked(locked, || open.append(lease, position, &parts));
        written.map_err(|error| engine.fail(error))?;
        self.record_append(locked, batch, location, time)
    }

    /// Returns the location of a batch that is about to be written to the active segment. A deferrable batch must not go
    /// to a write buffer, which a process crash would lose.
    pub(super) fn location_in(&self, state: &LogState, open: &Arc<OpenSegment>) -> BatchLocation {
        // A frame does not name the version of its file, and recovery reads a deferred batch before it knows the versions.
        let is_deferrable = self.core.journaled.may_defer_sync()
            && self.engine.level.get().allows(Feature::DeferredFrames)
            && state.segments.last().is_some_and(|active| active.version == 0);
        let file = Arc::downgrade(open);
        if is_deferrable { BatchLocation::Deferrable(file) } else { BatchLocation::Written(file) }
    }

    /// Whether zeros after a batch save more CPU time than they cost in disk time.
    pub(super) fn may_pad(&self, open: &OpenSegment) -> bool {
        !open.is_in_place() && self.engine.journal.monitor().allows_padding()
    }

    /// Returns a buffer lease for appending `bytes` to the active segment with direct I/O, or `None` to use the page
    /// cache.
    pub(super) fn buffer_lease(
        &self,
        state: &mut LogState,
        open: &Arc<OpenSegment>,
        bytes: u64,
    ) -> Option<Arc<BufferLease>> {
        let engine = &self.engine;
        let now = self.engine.clock.now();
        let is_wanted = state.activity.on_append(bytes, now, &engine.options.write_buffer);
        let active = state.segments.last_mut().filter(|_| is_wanted)?;
        let end = active.bytes + bytes;
        if end.next_multiple_of(open.file.block_bytes() as u64) > active.allocated {
            return None;
        }
        let lease = engine.files.write_buffers.lease(&open.direct, Arc::clone(open) as _, now)?;
        // These bytes bypass the page cache, so readers load them from disk.
        active.fresh_from = end;
        Some(lease)
    }

    /// Adds a batch already written or staged at the end of the active segment to the log's state, and queues its frames.
    pub(super) fn record_append(
        &self,
        state: &mut LogState,
        batch: StampedBatch,
        location: BatchLocation,
        time: AppendTime,
    ) -> Result<(), AppendError> {
        let base = Offset(batch.header().base_offset);
        let (segment_base, position) =
            state.segments.last().map_or((base, 0), |last| (last.base, last.bytes));
        let epoch = LeaderEpoch(batch.header().leader_epoch);
        if state.latest_epoch().is_none_or(|latest| latest < epoch) {
            state.epochs.assign(epoch, base.max(state.start));
            state.epoch_frame_due = true;
        }
        // The compactor watches a log with a maximum lag for as long as it has uncompacted records.
        let has_lag_max =
            state.options.compaction.as_ref().is_some_and(|options| options.lag_max_ms.is_some());
        if has_lag_max && !state.has_uncompacted() {
            self.engine.work.schedule_compaction(self.core.id);
        }
        state.record_batch_at(batch.header(), Marker::parse(batch.header(), batch.body()), time);
        if let Some(active) = state.segments.last_mut() {
            active.writes.record(position..active.bytes, &active.open);
        }
        state.update_recent_snapshots(batch.total_bytes() as u64);
        if self.engine.has_bug(StoreBug::StableAtMarkerAppend) {
            state.producers.transactions.on_high_watermark(Offset(i64::MAX));
        }
        // Publish before queuing the frame, so that the durable end never exceeds the log end. If queuing fails, the
        // directory is fenced and this batch is never acknowledged.
        self.engine.publish(&self.core, state);
        if state.epoch_frame_due {
            self.queue_epoch(state)?;
        }
        self.engine.enqueue_append(
            &self.core,
            state,
            FrameBody::Append { segment_base, position, batch },
            location,
        )?;
        Ok(())
    }

    fn queue_epoch(&self, state: &mut LogState) -> Result<(), StoreFailure> {
        if let Some(latest) = state.epochs.latest() {
            let body = FrameBody::Epoch { epoch: latest.epoch, start: latest.start };
            self.engine.enqueue(self.core.id, state, body)?;
        }
        state.epoch_frame_due = false;
        Ok(())
    }

    /// Returns the file and position for the next batch, with space allocated. Rolls the segment if necessary.
    pub(super) fn reserve_position(
        &self,
        state: &mut LogState,
        base: Offset,
        bytes: u64,
        claim: Option<Claim>,
        time: AppendTime,
    ) -> Result<(Arc<OpenSegment>, u64), AppendError> {
        let engine = &self.engine;
        let mut allocate = |on_reserve| self.allocate_position(state, base, bytes, on_reserve, time);
        let mut allocated = match engine.options.reserve_for_appends {
            true => engine.reserve.with_space(|| allocate(false)),
            false => allocate(false),
        };
        if let Some(claim) = claim
            && lacks_space(&allocated)
            && !engine.has_bug(StoreBug::ReserveDeniedToTransactions)
        {
            allocated = engine.reserve.with_claim(claim, bytes, || allocate(true));
        }
        allocated.map_err(|error| engine.append_error(error))
    }

    /// With `on_reserve`, allocates as little as possible, even while the reserve is incomplete.
    fn allocate_position(
        &self,
        state: &mut LogState,
        base: Offset,
        bytes: u64,
        on_reserve: bool,
        time: AppendTime,
    ) -> DiskResult<(Arc<OpenSegment>, u64)> {
        let engine = &*self.engine;
        let log = self.core.id;
        let open =
            if needs_new_segment(state, base, bytes, time) { None } else { active_file(engine, log, state)? };
        let needs_free_space = !on_reserve
            && (open.is_none() || state.segments.last().is_some_and(|active| active.needs_space(bytes)));
        if needs_free_space {
            engine.check_reserve()?;
        }
        let (step_min, step_max) =
            if on_reserve { (CHUNK_BYTES_MIN, CHUNK_BYTES_MIN) } else { engine.files.allocate_bytes };
        let allocate = |segment: &mut Segment, open: &OpenSegment| {
            segment.allocate(step_min, step_max, open, bytes)?;
            segment.is_on_reserve = on_reserve;
            if needs_free_space {
                engine.record_allocation();
            }
            DiskResult::Ok(())
        };
        if let Some(open) = open
            && let Some(active) = state.segments.last_mut()
        {
            allocate(active, &open)?;
            return Ok((open, active.bytes));
        }
        let (mut segment, open) = new_segment(engine, log, state, base, time.first_ms)?;
        segment.opened_ms = time.last_ms;
        allocate(&mut segment, &open)?;
        state.snapshot_producers();
        state.segments.push(segment);
        state.roll_due = false;
        engine.work.record_data_to_scrub(false);
        // A follower's first batch may begin below the log start.
        engine.schedule_segment_erasure(log, state);
        if state.options.compaction.is_some() {
            engine.work.schedule_compaction(log);
        }
        Ok((open, 0))
    }
}

/// Returns the claim of a marker that ends an open transaction. Other markers free no space, and have no limit in number.
pub(super) fn marker_claim(state: &LogState, header: &BatchHeader) -> Option<Claim> {
    let ends_transaction =
        header.is_control() && state.producers.transactions.open(header.producer_id).is_some();
    ends_transaction.then_some(Claim::Marker)
}

/// Fails if the log cannot accept appends.
pub(super) fn check_open(engine: &Engine, state: &LogState) -> Result<(), AppendError> {
    if let Some(failure) = engine.journal.failure() {
        return Err(failure.into());
    }
    if state.closed {
        return Err(AppendError::Closed("it was deleted"));
    }
    if engine.is_closed() {
        return Err(AppendError::Closed("the store is closed"));
    }
    Ok(())
}

/// Returns the free bytes in the segment that will receive a batch of `bytes` at `base`, before that batch is added.
pub(super) fn segment_room_bytes(state: &LogState, base: Offset, bytes: u64, time: AppendTime) -> u64 {
    let active = state.segments.last().filter(|active| !must_roll(state, active, base, bytes, time));
    state.options.segment_bytes.min(SEGMENT_BYTES_LIMIT) - active.map_or(0, |active| active.bytes)
}

/// Whether a batch of `bytes` at `base` must begin a new segment.
pub(super) fn needs_new_segment(state: &LogState, base: Offset, bytes: u64, time: AppendTime) -> bool {
    // After a large gap, the segment's index could not hold the relative offsets.
    let is_far = |active: &Segment| base.get() - active.base.get() > i64::from(u32::MAX);
    state.segments.last().is_none_or(|active| must_roll(state, active, base, bytes, time) || is_far(active))
}

fn must_roll(state: &LogState, active: &Segment, base: Offset, bytes: u64, time: AppendTime) -> bool {
    let options = &state.options;
    let full = active.bytes.saturating_add(bytes) > options.segment_bytes.min(SEGMENT_BYTES_LIMIT);
    let mut age_ms = time.first_ms.saturating_sub(active.first_append_ms);
    if time.is_import && active.bytes > 0 {
        // `first_ms` advances only when the source rolls.
        age_ms = age_ms.max(time.last_ms.saturating_sub(active.opened_ms));
    }
    let old = options.segment_ms.is_some_and(|limit| age_ms > limit);
    // In one segment with newer records, a copy would outlive its source.
    let source_rolled = active.bytes > 0 && active.base < time.segment_base && time.segment_base <= base;
    full || old || source_rolled || state.roll_due || is_in_future(active.index.last_append_ms(), time.now_ms)
}

/// Returns the active segment's file, or `None` if it is missing and a new segment must begin. After recovery, the
/// first append following a missing segment starts a new one, but a truncation may remove that one again.
fn active_file(engine: &Engine, log: LogId, state: &mut LogState) -> DiskResult<Option<Arc<OpenSegment>>> {
    let Some(active) = state.segments.last_mut() else { return Ok(None) };
    match active.file(&engine.files, log) {
        Err(error) if error.kind == DiskErrorKind::NotFound => {
            // The log's directory may be missing too.
            engine.files.create_directory(log)?;
            state.has_directory = true;
            Ok(None)
        }
        other => other.map(Some),
    }
}

fn new_segment(
    engine: &Engine,
    log: LogId,
    state: &mut LogState,
    base: Offset,
    first_append_ms: i64,
) -> DiskResult<(Segment, Arc<OpenSegment>)> {
    engine.files.ensure_directory(log, &mut state.has_directory)?;
    let mut segment = Segment::new(base, engine.options.index_interval_bytes, first_append_ms);
    let open = engine.files.create_segment(log, segment.id())?;
    state.dir_changes += 1;
    segment.open = Arc::downgrade(&open);
    segment.generation = engine.files.next_generation();
    Ok((segment, open))
}

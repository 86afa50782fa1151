//! The follower's append path. Batches arrive from the leader in runs, and each run is one write. For a large backlog
//! run, the appending thread syncs the segment before it queues the frames. No commit group then waits for that data,
//! and it is written only once. The leader of a linked partition appends its imports in the same way.
//!
//! Invariant: the log and its segments are the same as if the batches had been appended one at a time.

use super::{
    Log,
    append::{check_open, marker_claim, segment_room_bytes},
};
use crate::{
    AppendError, Appended,
    engine::reserve::Claim,
    journal::BatchLocation,
    load::Work,
    options::StoreBug,
    state::{LogState, arrival::AppendTime},
};
use cairn_base::ids::{LeaderEpoch, Offset};
use cairn_record::{Arrival, Batch, BatchHeader, StampedBatch};
use parking_lot::MutexGuard;

/// Maximum number of batches per write. The log is locked while they are added to its state.
const RUN_BATCHES_MAX: usize = 512;
/// A backlog run is synced separately if it has at least `in_place_bytes_min` divided by this many bytes. If smaller runs
/// each waited for a slot, a follower of many busy partitions would never reach their ends.
const BACKLOG_SYNC_DIVISOR: usize = 8;

/// Whether producers may be waiting for a follower to append some batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Urgency {
    /// Producers may be waiting, or the replica would fall further behind, so the append does not wait for a sync.
    Awaited,
    /// The batches were committed without this replica. The append may wait for a sync so that other appends need not.
    Backlog,
    /// Like `Awaited`, and a transaction coordinator can decide nothing until this replica has the batches. The append
    /// may use the reserve on a full disk.
    BlocksDecisions,
}

/// A batch that already has its offsets and its leader epoch.
pub(super) trait Placed {
    /// Whether a leader appends such batches.
    const IS_IMPORTED: bool;

    fn header(&self) -> &BatchHeader;

    /// Returns the batch's bytes, in order.
    fn parts(&self) -> impl Iterator<Item = &[u8]>;

    fn to_stamped(&self) -> StampedBatch;
}

impl Placed for Batch {
    const IS_IMPORTED: bool = false;

    fn header(&self) -> &BatchHeader {
        Batch::header(self)
    }

    fn parts(&self) -> impl Iterator<Item = &[u8]> {
        std::iter::once(&**self.bytes())
    }

    fn to_stamped(&self) -> StampedBatch {
        self.stamp(self.header().base_offset, self.header().leader_epoch, None)
    }
}

impl Placed for StampedBatch {
    const IS_IMPORTED: bool = true;

    fn header(&self) -> &BatchHeader {
        StampedBatch::header(self)
    }

    fn parts(&self) -> impl Iterator<Item = &[u8]> {
        [self.header_bytes().as_slice(), &**self.body()].into_iter()
    }

    fn to_stamped(&self) -> StampedBatch {
        self.clone()
    }
}

impl Log {
    /// Appends as a follower. The batch keeps the offsets and epoch that the leader assigned, and gaps are allowed.
    /// Updates the epoch cache and producer state from the batch.
    ///
    /// # Errors
    /// As [`Log::append`], and `NotContiguous` for a batch below the log end or from an older epoch.
    pub fn append_as_follower(&self, batch: &Batch) -> Result<Appended, AppendError> {
        self.append_all_as_follower(std::slice::from_ref(batch), Urgency::Awaited)?;
        let base_offset = Offset(batch.header().base_offset);
        let end_offset = Offset(batch.header().next_offset());
        Ok(Appended { base_offset, end_offset, append_time_ms: None, duplicate: false })
    }

    /// Appends several batches as a follower, in as few writes as segment boundaries allow.
    ///
    /// # Errors
    /// As [`Log::append_as_follower`]. The batches before the rejected one are appended, up to [`Log::end`].
    pub fn append_all_as_follower(&self, batches: &[Batch], urgency: Urgency) -> Result<(), AppendError> {
        self.append_copied(batches, urgency, None)
    }

    /// Like [`Log::append_all_as_follower`]. With `arrival`, the batches keep the age that they have at their source.
    ///
    /// # Errors
    /// As [`Log::append_all_as_follower`].
    pub fn append_copied(
        &self,
        batches: &[Batch],
        urgency: Urgency,
        arrival: Option<Arrival>,
    ) -> Result<(), AppendError> {
        self.append_placed(batches, urgency, arrival)
    }

    /// Like [`Log::append_copied`], for a leader's imported batches. The caller has verified them.
    ///
    /// # Errors
    /// As [`Log::append_all_as_follower`].
    pub fn append_imported(
        &self,
        batches: &[StampedBatch],
        arrival: Option<Arrival>,
    ) -> Result<(), AppendError> {
        self.append_placed(batches, Urgency::Awaited, arrival)
    }

    fn append_placed<B: Placed>(
        &self,
        batches: &[B],
        urgency: Urgency,
        arrival: Option<Arrival>,
    ) -> Result<(), AppendError> {
        let mut rest = batches;
        while let Some(first) = rest.first() {
            let first_bytes = first.header().total_bytes();
            // A backlog yields to other work on the disk, and no producer waits for it.
            let _timed = (urgency != Urgency::Backlog).then(|| self.engine.journal.time_append());
            self.engine.wait_for_room(first_bytes)?;
            let mut time = AppendTime::of_copy(arrival, self.engine.clock.wall_ms());
            time.is_import = B::IS_IMPORTED;
            let _write_guard = self.core.write_lock.lock();
            let mut state = self.core.state.lock();
            self.check_follows(&state, first.header())?;
            // The journal admits one batch beyond its capacity, so limit a run to the size of the largest such batch.
            let journal_bytes = self.engine.batch_bytes_now() as u64;
            let base = Offset(first.header().base_offset);
            let bytes_max = segment_room_bytes(&state, base, first_bytes as u64, time).min(journal_bytes);
            let mut length = run_length(rest, bytes_max);
            let mut written = self.write_run(&mut state, rest.split_at(length).0, urgency, time);
            // A marker may use the reserve, but only for itself.
            if matches!(written, Err(AppendError::NoSpace(_)))
                && length > 1
                && rest.iter().take(length).any(|batch| batch.header().is_control())
            {
                length = 1;
                written = self.write_run(&mut state, std::slice::from_ref(first), urgency, time);
            }
            written?;
            rest = rest.split_at(length).1;
        }
        Ok(())
    }

    pub(super) fn check_follows(&self, state: &LogState, header: &BatchHeader) -> Result<(), AppendError> {
        check_open(&self.engine, state)?;
        self.check_size(header.total_bytes(), usize::MAX)?;
        let base_offset = Offset(header.base_offset);
        let leader_epoch = LeaderEpoch(header.leader_epoch);
        let stale = state.latest_epoch().is_some_and(|latest| leader_epoch < latest);
        if !state.can_append(header) || stale || leader_epoch.get() < 0 {
            return Err(AppendError::NotContiguous { base_offset, leader_epoch, log_end: state.end });
        }
        Ok(())
    }

    fn write_run<B: Placed>(
        &self,
        state: &mut MutexGuard<'_, LogState>,
        run: &[B],
        urgency: Urgency,
        time: AppendTime,
    ) -> Result<(), AppendError> {
        let engine = &self.engine;
        let base = run.first().map_or(state.end, |first| Offset(first.header().base_offset));
        let bytes: usize = run.iter().map(|batch| batch.header().total_bytes()).sum();
        let claim = match run {
            _ if urgency == Urgency::BlocksDecisions => Some(Claim::Decision),
            [batch] => marker_claim(state, batch.header()),
            _ => None,
        };
        let (open, position) = self.reserve_position(state, base, bytes as u64, claim, time)?;
        let is_large = bytes >= engine.options.journal.in_place_bytes_min / BACKLOG_SYNC_DIVISOR;
        let syncs = urgency == Urgency::Backlog && is_large && state.reused_by.is_none();
        let location = if syncs { BatchLocation::Synced } else { self.location_in(state, &open) };
        let may_bypass =
            !location.is_deferrable() && (!B::IS_IMPORTED || engine.options.write_buffer.for_leaders);
        let lease = may_bypass.then(|| self.buffer_lease(state, &open, bytes as u64)).flatten();
        let padded = state.segments.last_mut().filter(|_| !syncs && lease.is_none() && self.may_pad(&open));
        let padding = padded.map(|last| last.padding(bytes as u64, engine.options.window_bytes));
        let mut parts: Vec<&[u8]> = Vec::with_capacity(run.len() + 1);
        for batch in run {
            parts.extend(batch.parts());
        }
        parts.extend(padding);
        // Write without the state lock, as the leader's append does.
        let written = MutexGuard::unlocked(state, || {
            open.append(lease, position, &parts)?;
            if syncs && !engine.has_bug(StoreBug::BacklogNotSynced) {
                let sync = || open.sync_with_directory(&*engine.files.disk);
                engine.journal.monitor().run_yielding(Work::CatchUp, bytes as u64, sync)
            } else {
                Ok(())
            }
        });
        written.map_err(|error| engine.fail(error))?;
        // Queue the frames only after the sync, because those of a synced run hold no copy of their batches.
        for batch in run {
            self.record_append(state, batch.to_stamped(), location.clone(), time)?;
        }
        Ok(())
    }
}

/// Returns how many of the batches (at least one) are written together: the first, plus the following ones that have
/// the same epoch and fit in `bytes_max`.
pub(super) fn run_length(batches: &[impl Placed], bytes_max: u64) -> usize {
    let mut bytes = batches.first().map_or(0, |first| first.header().total_bytes());
    let following = batches.array_windows().take(RUN_BATCHES_MAX - 1).take_while(|[before, next]| {
        bytes += next.header().total_bytes();
        let before = before.header();
        let next = next.header();
        bytes as u64 <= bytes_max
            && next.leader_epoch == before.leader_epoch
            && next.base_offset >= before.next_offset()
    });
    1 + following.count()
}

//! A follower's append. Batches come from the leader in runs, and a run is one write. Much of a backlog is synced in its segment by
//! whoever brings it, before the journal hears of it: so no group of the journal waits for it, and it is written once.
//!
//! What always holds: the log and its segments are what they would be had the batches come one by one.

use super::{
    Log,
    append::{check_open, segment_room_bytes},
};
use crate::{
    ids::{LeaderEpoch, Offset},
    storage::{AppendError, journal::Home, state::LogState},
};
use cairn_proto::record::Batch;
use parking_lot::MutexGuard;
use std::sync::{Arc, atomic::Ordering};

/// Batches of one write: the log is locked while they are noted.
const RUN_BATCHES_MAX: usize = 512;
/// A backlog gets a sync of its own for this part of what a group of the journal needs to stay in place.
const SYNCED_PART: usize = 4;

/// Whether anybody waits for a follower to have some batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Urgency {
    /// Their producers may: the append waits for no sync.
    Awaited,
    /// They were committed without this copy: the append may wait for a sync, so that others need not.
    Backlog,
}

impl Log {
    pub(super) fn append_of_leader(&self, batches: &[Batch], urgency: Urgency) -> Result<(), AppendError> {
        let mut rest = batches;
        while let Some(first) = rest.first() {
            self.engine.wait_for_room(first.total_bytes())?;
            let now_ms = self.engine.clock.wall_ms();
            let _changing = self.core.changing.lock();
            let mut state = self.core.state.lock();
            self.check_follows(&state, first)?;
            // The journal lets in one batch beyond its room: a run is no larger than that may be.
            let journal_bytes = self.engine.batch_bytes_now.load(Ordering::Relaxed) as u64;
            let bytes_max = segment_room_bytes(&state, first.total_bytes() as u64, now_ms).min(journal_bytes);
            let (run, behind) = rest.split_at(run_length(rest, bytes_max));
            self.write_run(&mut state, run, urgency, now_ms)?;
            rest = behind;
        }
        Ok(())
    }

    fn check_follows(&self, state: &LogState, batch: &Batch) -> Result<(), AppendError> {
        check_open(&self.engine, state)?;
        self.check_size(batch.total_bytes(), usize::MAX)?;
        let header = batch.header();
        let (base_offset, leader_epoch) = (Offset(header.base_offset), LeaderEpoch(header.leader_epoch));
        let stale = state.latest_epoch().is_some_and(|latest| leader_epoch < latest);
        if !state.takes(header) || stale || leader_epoch.get() < 0 {
            return Err(AppendError::NotContiguous { base_offset, leader_epoch, log_end: state.end });
        }
        Ok(())
    }

    fn write_run(
        &self,
        state: &mut MutexGuard<'_, LogState>,
        run: &[Batch],
        urgency: Urgency,
        now_ms: i64,
    ) -> Result<(), AppendError> {
        let engine = &self.engine;
        let base = run.first().map_or(state.end, |first| Offset(first.header().base_offset));
        let bytes: usize = run.iter().map(Batch::total_bytes).sum();
        let (open, position) = self.place_for(state, base, bytes as u64, now_ms)?;
        let is_much = bytes >= engine.options.journal.in_place_bytes_min / SYNCED_PART;
        let syncs = urgency == Urgency::Backlog && is_much && state.reused_by.is_none();
        let seat = self.seat_for(state, &open, bytes as u64);
        let padded = state.segments.last_mut().filter(|_| !syncs && seat.is_none());
        let padding = padded.map(|last| last.padding(bytes as u64, engine.options.window_bytes));
        let parts: Vec<&[u8]> = run.iter().map(|batch| &**batch.bytes()).chain(padding).collect();
        // Without the lock, as a leader's append.
        let written = MutexGuard::unlocked(state, || {
            open.append(seat, position, &parts)?;
            #[cfg(feature = "planted-bugs")]
            let syncs =
                syncs && engine.options.plant != Some(crate::storage::options::StorePlant::BacklogNotSynced);
            if syncs { open.sync_with_name(&*engine.files.disk) } else { Ok(()) }
        });
        written.map_err(|error| engine.fail(error))?;
        for batch in run {
            let home = if syncs { Home::Synced } else { Home::Written(Arc::downgrade(&open)) };
            let stamped = batch.stamp(batch.header().base_offset, batch.header().leader_epoch, None);
            self.note(state, stamped, home, now_ms)?;
        }
        Ok(())
    }
}

/// How many of the batches, of which there is at least one, are written together: the first, and what follows it in its epoch and fits.
fn run_length(batches: &[Batch], bytes_max: u64) -> usize {
    let mut bytes = batches.first().map_or(0, Batch::total_bytes);
    let following = batches.array_windows().take(RUN_BATCHES_MAX - 1).take_while(|[before, next]| {
        bytes += next.total_bytes();
        let (before, next) = (before.header(), next.header());
        bytes as u64 <= bytes_max
            && next.leader_epoch == before.leader_epoch
            && next.base_offset >= before.next_offset()
    });
    1 + following.count()
}

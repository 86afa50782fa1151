//! Accounts for the frames that a corrupt journal has lost: how many are missing, how many were recovered, and which
//! logs may have lost data undetectably.

use crate::state::LogState;
use cairn_base::ids::LogId;
use std::collections::{BTreeMap, BTreeSet};

/// Frames missing from the journal's tail.
#[derive(Debug, Default)]
pub(crate) struct MissingFrames {
    /// Number of missing frames.
    pub(crate) frames: u64,
    /// Number of recovered frames: one for each batch found in a segment, and one for each epoch that such a batch
    /// begins.
    pub(crate) recovered: u64,
    /// Whether more frames may be missing than `frames` counts.
    pub(crate) uncounted: bool,
    /// Logs with an append after the last gap. That frame shows where the log ended, so no loss in these logs goes
    /// undetected.
    confirmed: BTreeSet<LogId>,
}

impl MissingFrames {
    /// Records a gap in the frame sequence.
    pub(crate) fn record_gap(&mut self, frames: u64) {
        self.frames += frames;
        self.confirmed.clear();
    }

    /// Records a gap at the end of the tail. No later frame shows its length.
    pub(crate) fn record_tail_gap(&mut self, frames_at_least: u64) {
        if frames_at_least > 0 {
            self.record_gap(frames_at_least);
            self.uncounted = true;
        }
    }

    /// Records that the log has an append after the last gap.
    pub(crate) fn confirm(&mut self, log: LogId) {
        self.confirmed.insert(log);
    }

    /// Whether any frame is missing.
    pub(crate) fn any(&self) -> bool {
        self.frames > 0
    }

    /// Returns the logs that may have lost synced frames undetectably. These are the logs affected by the current gaps,
    /// and those that the checkpoint marks as suspect because their possible loss has not been resolved since.
    pub(crate) fn suspects(&self, logs: &mut BTreeMap<LogId, LogState>) -> Vec<LogId> {
        if self.frames > self.recovered || self.uncounted {
            for (_, state) in logs.iter_mut().filter(|(log, _)| !self.confirmed.contains(*log)) {
                state.suspect = true;
                state.dirty = true;
            }
        }
        logs.iter().filter(|(_, state)| state.suspect).map(|(log, _)| *log).collect()
    }
}

//! Swaps a finished file into the log, as one change under the log's lock. The old files stay until a checkpoint lists
//! the new one.

use super::Source;
use crate::{
    engine::{Engine, LogCore},
    options::StoreBug,
    segment::{Segment, layout::LogFile},
    state::LogState,
};
use std::ops::Range;

impl Engine {
    /// Replaces `group` with `segment`. Returns `false`, without modifying the log, if the log has changed
    /// concurrently or `is_allowed` rejects its state.
    pub(crate) fn install_segment(
        &self,
        core: &LogCore,
        group: &[Source],
        mut segment: Segment,
        is_allowed: impl Fn(&LogState) -> bool,
    ) -> bool {
        let _write_guard = core.write_lock.lock();
        let mut state = core.state.lock();
        let Some(indexes) =
            replaceable_indexes(self, &state, group).filter(|_| is_allowed(&state) && !self.is_closed())
        else {
            return false;
        };
        // The new segment covers the same offsets as the group, wherever its last batch ends.
        segment.extend_to(group.last().map_or(segment.end, |last| last.end));
        let old: Vec<Segment> = state.segments.splice(indexes, [segment]).collect();
        self.erase_from_journal(&old);
        for old in old {
            if let Some(open) = old.open.upgrade() {
                self.files.evict(&open);
            }
            state.replaced.push(old.id());
        }
        if self.has_bug(StoreBug::ReplacedRemovedEarly) {
            for id in std::mem::take(&mut state.replaced) {
                // The planted bug ignores errors.
                let _ = self.files.remove(core.id, LogFile::Segment(id));
            }
        }
        state.dir_changes += 1;
        self.mark_dirty(core.id, &mut state);
        true
    }
}

/// Returns the index range of `group` if its segments are all still present, unchanged, intact, closed and consecutive.
fn replaceable_indexes(engine: &Engine, state: &LogState, group: &[Source]) -> Option<Range<usize>> {
    // The last segment counts as closed once the next append has to begin a new one.
    let first = group.first()?;
    let closed = state.segments.len().checked_sub(usize::from(!state.roll_due))?;
    let from = state.segments.iter().position(|segment| segment.id() == first.id)?;
    let indexes = from..from + group.len();
    let same = state.segments.get(indexes.clone())?.iter().zip(group).all(|(segment, source)| {
        source.is_unchanged(segment) || engine.has_bug(StoreBug::ChangedSourcesReplaced)
    });
    // A round checks the log's state before every batch, but other threads may change it while a batch is being
    // processed.
    let may_change = !state.closed && state.truncating.is_none();
    let is_intact = group.iter().all(|source| state.damage_within(source.id.base..source.end).is_none());
    (same && is_intact && indexes.end <= closed && may_change).then_some(indexes)
}

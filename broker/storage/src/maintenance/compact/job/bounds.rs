//! The beginning and the end of a job: which segments it covers, and how far the log counts as compacted afterwards.

use super::{Job, RewriteGroup, collect::Collection};
use crate::{
    engine::{Engine, LogCore},
    log::rewrite::Source,
    maintenance::compact::{
        Counters,
        choose::{Candidate, Task, drop_limit},
        filter::{Round, Superseded},
        offset_map::{KeyHasher, OffsetMap},
        recent::RecentBatches,
    },
    segment::Segment,
    state::tombstones::Tombstones,
};
use cairn_base::ids::Offset;
use std::{collections::BTreeSet, sync::Arc};

impl Job {
    /// Begins a job over the segments up to `due.end`. Returns `None` if the log has changed in the meantime.
    pub(in crate::maintenance::compact) fn begin(
        engine: &Engine,
        counters: &Arc<Counters>,
        core: Arc<LogCore>,
        due: Candidate,
        now_ms: Option<i64>,
        memory_bytes_max: usize,
    ) -> Option<Self> {
        let Candidate { end, task, .. } = due;
        let is_survey = task == Task::Survey;
        // No append is in flight while a round closes the active segment.
        let write_guard = core.write_lock.lock();
        let mut state = core.state.lock();
        // A delete horizon is a timestamp, so it counts from the wall time, which `now_ms` may lag.
        let lag_ms = now_ms.map_or(0, |now_ms| engine.clock.wall_ms().saturating_sub(now_ms).max(0));
        let delete_retention_ms = match task {
            Task::Erase(_) => 0,
            _ => state.options.compaction.as_ref()?.delete_retention_ms.saturating_add(lag_ms),
        };
        let is_covered = |segment: &&Segment| segment.base < end && (is_survey || segment.end <= end);
        let sources: Vec<Source> = state.segments.iter().take_while(is_covered).map(Source::of).collect();
        let mapped_to = sources.last()?.end;
        state.roll_due |= !is_survey && sources.len() == state.segments.len();
        let compacted_to = state.compacted_to.max(state.start);
        let keys_from = match task {
            Task::Round => compacted_to.max(state.cleaning.resume_at),
            Task::Survey => compacted_to,
            Task::Erase(_) => mapped_to,
        };
        let segment_bytes_max = state.options.segment_bytes;
        let rewinds = state.cleaning.rewinds;
        let floor = drop_limit(&state, core.cleaning.get());
        let aborted = state.producers.transactions.aborted(Offset::ZERO..mapped_to).into_iter().collect();
        let pin = state.tail_readers.pin(mapped_to, state.high_watermark);
        drop((state, write_guard));
        let log = core.id;
        let segments = sources.len();
        tracing::debug!(%log, from = %keys_from, to = %mapped_to, %floor, segments, ?task, "compaction begins");
        let keys_max = u64::try_from(mapped_to.get().saturating_sub(keys_from.get())).unwrap_or(0);
        let memory_bytes = OffsetMap::bytes_for(keys_max).min(memory_bytes_max);
        Some(Self {
            core,
            sources,
            keys_from,
            keys_max,
            memory_bytes,
            spill: None,
            is_resumed: keys_from > compacted_to,
            task,
            rewinds,
            tombstones: Tombstones::default(),
            counters: Arc::clone(counters),
            segment_bytes_max,
            round: Round {
                hasher: KeyHasher::default(),
                superseded: Superseded::ByKey(OffsetMap::new(memory_bytes, keys_max)),
                mapped_to,
                now_ms,
                delete_retention_ms,
                keeps_tombstones: false,
                floor,
                aborted,
            },
            recent: RecentBatches::default(),
            reader: None,
            is_collecting: true,
            collection: Collection::default(),
            skipped_sources: BTreeSet::new(),
            is_map_full: false,
            has_replaced: false,
            _pin: pin,
            rewriting: RewriteGroup { from: 0, at: 0, output: None },
        })
    }

    /// Records the result of a complete round. The log counts as compacted only up to the first segment that the round skipped,
    /// because that segment may still hold records that later keys supersede.
    pub(super) fn finish(&mut self, engine: &Engine) {
        let _write_guard = self.core.write_lock.lock();
        let mut state = self.core.state.lock();
        if state.closed || state.cleaning.rewinds != self.rewinds {
            return;
        }
        let to = self.round.mapped_to;
        let skipped = self.skipped_sources.first().and_then(|at| self.sources.get(*at));
        let complete_to = match skipped {
            _ if self.is_resumed => Offset::ZERO,
            Some(skipped) => skipped.id.base.min(to),
            None => to,
        };
        // Above the start, which would mean that the log was never compacted.
        let complete_to = complete_to.max(state.start.advance(1).min(to));
        state.compacted_to = state.compacted_to.max(complete_to);
        state.round_to = state.round_to.max(to);
        // With a full map, a round from `compacted_to` would get no further than this one.
        state.cleaning.resume_at = if self.is_map_full { to } else { Offset::ZERO };
        state.cleaning.tombstones = Some(std::mem::take(&mut self.tombstones));
        state.prune_transactions();
        self.core.transactions.publish(&state);
        engine.mark_dirty(self.core.id, &mut state);
    }
}

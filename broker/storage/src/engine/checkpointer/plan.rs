//! Captures one log's checkpoint entry, and lists the files that must be durable before a checkpoint holds it.

use crate::{
    engine::{Engine, LogCore},
    options::StoreBug,
    segment::{
        files::OpenSegment,
        layout::{LogFile, SegmentId},
        unsynced::UnsyncedWrites,
    },
    state::LogState,
};
use cairn_base::{
    ids::{LogId, Offset},
    levels::Feature,
};
use std::sync::{Arc, Weak};

/// Maximum bytes of a log's producer state stored inline in the checkpoint. More goes to a producer snapshot.
const PRODUCERS_BYTES_MAX: usize = 4096;
/// Number of most recent producer snapshots kept per log, in addition to those that are still needed.
const SNAPSHOTS_KEPT: usize = 2;

/// One log's checkpoint entry and the files it depends on.
pub(super) struct CheckpointPlan {
    pub(super) log: LogId,
    pub(super) core: Arc<LogCore>,
    pub(super) entry: Box<[u8]>,
    /// Segments with unsynced bytes.
    pub(super) dirty: Vec<DirtySegment>,
    /// Complete small files to write: indexes and producer snapshots.
    pub(super) small_files: Vec<(LogFile, Vec<u8>)>,
    /// Producer snapshots to remove once the checkpoint is durable.
    pub(super) old_snapshots: Vec<Offset>,
    /// Segments that the entry no longer lists because compaction replaced them.
    pub(super) replaced: Vec<SegmentId>,
    pub(super) dir_changes: u32,
    pub(super) needs_dir_sync: bool,
    /// The entry includes every frame of the log below this sequence.
    pub(super) covers: u64,
    /// Sequence of a pending truncate frame that the entry does not include yet.
    pub(super) truncating: Option<u64>,
    /// Sealed segments whose index entries can be dropped from memory: base offset, generation, entry count.
    pub(super) indexed: Vec<(Offset, u32, usize)>,
}

pub(super) struct DirtySegment {
    pub(super) id: SegmentId,
    pub(super) generation: u32,
    pub(super) end: Offset,
    pub(super) bytes: u64,
    /// Taken from the segment, which gets them back if the plan fails.
    pub(super) writes: UnsyncedWrites,
    /// The bytes that were not known to be synced.
    pub(super) unsynced_bytes: u64,
    /// Weak, so that a checkpoint keeps no file open that the cache has evicted.
    pub(super) open: Weak<OpenSegment>,
    /// The segment receives no more appends, so the space allocated after its end is released.
    pub(super) sealed: bool,
}

impl CheckpointPlan {
    pub(super) fn has_files(&self) -> bool {
        !self.dirty.is_empty() || self.needs_dir_sync
    }
}

impl Engine {
    /// Captures the log's current state and the files it depends on. Returns `None` if the log is deleted.
    pub(super) fn plan(&self, log: LogId) -> Option<CheckpointPlan> {
        let core = self.logs.read().get(&log).cloned()?;
        let mut state = core.state.lock();
        if state.closed {
            return None;
        }
        self.dirty_logs.lock().remove(&log);
        state.dirty = false;
        if state.truncating.is_some() {
            // The truncation is still pending, so the next checkpoint must not skip this log and cover its truncate
            // frame.
            self.mark_dirty(core.id, &mut state);
        }
        let mut plan = CheckpointPlan {
            log,
            core: Arc::clone(&core),
            entry: Box::default(),
            dirty: dirty_segments(&mut state),
            small_files: Vec::new(),
            old_snapshots: Vec::new(),
            replaced: state.replaced.clone(),
            dir_changes: state.dir_changes,
            needs_dir_sync: state.has_directory && state.dir_changes != state.dir_changes_synced,
            covers: state.covers,
            truncating: state.truncating,
            indexed: Vec::new(),
        };
        self.plan_indexes(&mut state, &mut plan);
        self.plan_snapshot(&mut state, &mut plan);
        plan.needs_dir_sync |= !plan.small_files.is_empty();
        state.plan_cleaning();
        plan.entry = state.encode();
        if self.has_bug(StoreBug::AbortedNotCheckpointed) {
            let producers = state.producers.clone();
            let end = state.end;
            state.producers.transactions.forget_aborted_below(end);
            plan.entry = state.encode();
            state.producers = producers;
        }
        Some(plan)
    }

    /// Plans index files. A sealed segment's index is written in full. The active segment's is written once enough
    /// entries have accumulated in the checkpoint.
    fn plan_indexes(&self, state: &mut LogState, plan: &mut CheckpointPlan) {
        let active = state.segments.last().map(|segment| segment.base);
        let stores_gaps = self.level.get().allows(Feature::OffsetChecksums);
        for segment in &mut state.segments {
            if !stores_gaps && !segment.gapless {
                segment.index.forget_gaps();
            }
            let sealed = Some(segment.base) != active;
            let tail = segment.index_tail_entries();
            let full = tail >= index_tail_max(segment.index_on_disk);
            if tail > 0 && (sealed || full) {
                if !segment.index_complete && !segment.load_index(&self.files, plan.log) {
                    continue;
                }
                plan.small_files.push((segment.index_name(), segment.index.encode_file(segment.bytes)));
                segment.index_on_disk = segment.index.len();
            }
            if sealed && segment.index_complete && segment.index_on_disk > 0 {
                plan.indexed.push((segment.base, segment.generation, segment.index.len()));
            }
        }
    }

    /// Plans the producer snapshots taken at segment rolls, plus a current one if many producers changed since the
    /// last.
    ///
    /// A pending truncation is no exception. Its replay rebuilds the producer state from these snapshots, and it removes those
    /// after the new end under the checkpoint's lock.
    fn plan_snapshot(&self, state: &mut LogState, plan: &mut CheckpointPlan) {
        for (end, snapshot) in std::mem::take(&mut state.snapshots_due) {
            plan.small_files.push((LogFile::Producers(end), snapshot));
            state.snapshots.push(end);
        }
        let mut changed = Vec::new();
        state.producers.encode_since(state.snapshot_base.unwrap_or(Offset::ZERO), &mut changed);
        // A snapshot repeats the whole aborted index, so a long one is rewritten only after it has grown by a thirty-second.
        let bytes_max = PRODUCERS_BYTES_MAX.max(state.producers.transactions.aborted_count());
        if changed.len() > bytes_max || self.is_closed() && !state.producers.is_empty() {
            let end = state.end;
            plan.small_files.push((LogFile::Producers(end), state.producers.encode_snapshot(end)));
            state.snapshot_base = Some(end);
            state.snapshots.push(end);
        }
        state.snapshots.sort();
        state.snapshots.dedup();
        let kept_from = state.snapshots.len().saturating_sub(SNAPSHOTS_KEPT);
        // Producer state is rebuilt from this snapshot if the log is truncated as far as possible, to the high
        // watermark.
        let committed = state.snapshots.iter().rev().find(|end| **end <= state.high_watermark);
        let needed = [state.snapshot_base, committed.copied()];
        let old = state.snapshots.iter().take(kept_from).copied();
        plan.old_snapshots = old.filter(|end| !needed.contains(&Some(*end))).collect();
    }
}

/// Returns how many index entries of an active segment the checkpoint holds inline before all entries are written to
/// the index file, which already has `index_on_disk` of them.
///
/// Every checkpoint is written in full, for all logs, so a log's share of it must not grow with the log's data. The
/// index file is also rewritten in full. That costs at most a sixteenth of the bytes appended to the segment and, while
/// the index is short, a small multiple of its size.
fn index_tail_max(index_on_disk: usize) -> usize {
    (index_on_disk / 4).clamp(64, 256).max(index_on_disk / 64)
}

fn dirty_segments(state: &mut LogState) -> Vec<DirtySegment> {
    let active = state.segments.last().map(|segment| segment.base);
    let dirty = state.segments.iter_mut().filter(|segment| {
        let to_trim = Some(segment.base) != active && segment.allocated > segment.bytes;
        segment.synced_bytes < segment.bytes || to_trim || !segment.writes.is_empty()
    });
    dirty
        .map(|segment| DirtySegment {
            id: segment.id(),
            generation: segment.generation,
            end: segment.end,
            bytes: segment.bytes,
            writes: std::mem::take(&mut segment.writes),
            unsynced_bytes: segment.bytes.saturating_sub(segment.synced_bytes),
            open: Weak::clone(&segment.open),
            sealed: Some(segment.base) != active,
        })
        .collect()
}

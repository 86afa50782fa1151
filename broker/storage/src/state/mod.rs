//! A log's in-memory state, protected by its lock: segments, epochs and producers. Does no I/O. Appends, truncation,
//! replay and checkpoints all change a log through this module, so recovery cannot drift from the live path.

pub(crate) mod arrival;
pub(crate) mod checkpoint;
pub(crate) mod cleaning;
pub(crate) mod codec;
pub(crate) mod epochs;
pub(crate) mod producers;
pub(crate) mod recent_snapshots;
pub(crate) mod retention;
pub(crate) mod tail_readers;
pub(crate) mod tombstones;
pub(crate) mod transactions;

use crate::{
    DamagedRange, LogOptions,
    journal::frame::FrameBody,
    segment::{Segment, hole::Hole, layout::SegmentId, write_buffer::LogActivity},
};
use arrival::AppendTime;
use cairn_base::ids::{LeaderEpoch, Offset};
use cairn_record::{BatchHeader, Marker};
use cleaning::CleaningState;
use epochs::EpochCache;
use producers::Producers;
use recent_snapshots::RecentSnapshots;
use std::sync::atomic::{AtomicI64, Ordering};
use tail_readers::TailReaders;

/// The state of one log.
pub(crate) struct LogState {
    pub(crate) options: LogOptions,
    /// Whether the log was deleted and rejects appends and reads.
    pub(crate) closed: bool,
    pub(crate) start: Offset,
    pub(crate) end: Offset,
    pub(crate) high_watermark: Offset,
    /// Oldest first. The last one is the active segment, and only it may be empty.
    pub(crate) segments: Vec<Segment>,
    /// Everything below this offset was compacted. At most `start` if nothing was.
    pub(crate) compacted_to: Offset,
    /// The offset that this process's last compaction round reached, even if the round skipped corrupt segments.
    pub(crate) round_to: Offset,
    pub(crate) cleaning: CleaningState,
    /// The highest version that this process has assigned to a new file of this log.
    pub(crate) last_version: u32,
    /// The next append begins a new segment, whatever the size of the active one.
    pub(crate) roll_due: bool,
    /// Files of replaced segments. The latest checkpoint may still list them; the next one will not.
    pub(crate) replaced: Vec<SegmentId>,
    pub(crate) epochs: EpochCache,
    /// Whether the latest epoch's frame still has to be queued.
    pub(crate) epoch_frame_due: bool,
    pub(crate) producers: Producers,
    /// Increases whenever entries may have left the aborted index.
    pub(crate) aborted_version: u64,
    /// End offsets of the producer snapshots on disk, ascending.
    pub(crate) snapshots: Vec<Offset>,
    /// The snapshot that the producer state in the checkpoint is a delta against.
    pub(crate) snapshot_base: Option<Offset>,
    /// Snapshots taken at segment rolls, ascending, to be written by the next checkpoint.
    pub(crate) snapshots_due: Vec<(Offset, Vec<u8>)>,
    pub(crate) recent_snapshots: RecentSnapshots,
    pub(crate) tail_readers: TailReaders,
    /// This state includes every frame of the log below this sequence.
    pub(crate) covers: u64,
    /// Sequence of a truncate frame that is queued but not yet applied to this state.
    pub(crate) truncating: Option<u64>,
    /// The newest frame after which a position in a segment may be reused. Until a checkpoint includes that frame,
    /// recovery rewrites the earlier content of the position, so every later batch is written to the journal in full.
    pub(crate) reused_by: Option<u64>,
    /// Whether the log may have lost synced frames to journal corruption, and that has not been resolved yet. The
    /// checkpoint that covers the corruption stores this flag.
    pub(crate) suspect: bool,
    /// Whether the log is marked as changed for the next checkpoint.
    pub(crate) dirty: bool,
    pub(crate) activity: LogActivity,
    /// Counts files created in or removed from the log's directory. `dir_changes_synced` is the count that a directory sync
    /// has covered.
    pub(crate) dir_changes: u32,
    pub(crate) dir_changes_synced: u32,
    /// Whether the log has a directory. Valid once recovery has compared the directory with the logs.
    pub(crate) has_directory: bool,
    pub(crate) damaged: Vec<DamagedRange>,
    /// The ranges in `damaged` that are persisted in the checkpoint, because recovery would not find them again.
    pub(crate) holes: Vec<Hole>,
}

/// Maximum number of corrupt ranges recorded per log. Further ranges are only reported when they are encountered.
const DAMAGED_RANGES_MAX: usize = 1000;

impl LogState {
    /// Creates the state of an empty log.
    pub(crate) fn new(start: Offset, options: LogOptions) -> Self {
        Self {
            options,
            closed: false,
            start,
            end: start,
            high_watermark: start,
            segments: Vec::new(),
            compacted_to: start,
            round_to: start,
            cleaning: CleaningState::default(),
            last_version: 0,
            roll_due: false,
            replaced: Vec::new(),
            epochs: EpochCache::default(),
            epoch_frame_due: false,
            producers: Producers::default(),
            aborted_version: 0,
            snapshots: Vec::new(),
            snapshot_base: None,
            snapshots_due: Vec::new(),
            recent_snapshots: RecentSnapshots::default(),
            tail_readers: TailReaders::default(),
            covers: 0,
            truncating: None,
            reused_by: None,
            suspect: false,
            dirty: false,
            activity: LogActivity::default(),
            dir_changes: 0,
            dir_changes_synced: 0,
            has_directory: false,
            damaged: Vec::new(),
            holes: Vec::new(),
        }
    }

    /// Returns the latest leader epoch.
    pub(crate) fn latest_epoch(&self) -> Option<LeaderEpoch> {
        self.epochs.latest().map(|latest| latest.epoch)
    }

    /// Returns the index of the segment that holds `offset`, or of the next segment if `offset` is in a gap.
    pub(crate) fn segment_index(&self, offset: Offset) -> Option<usize> {
        let index = self.segments.partition_point(|segment| segment.end <= offset);
        (index < self.segments.len()).then_some(index)
    }

    /// Returns the segment with this base offset.
    pub(crate) fn segment_of_base(&mut self, base: Offset) -> Option<&mut Segment> {
        let index = self.segments.binary_search_by_key(&base, |segment| segment.base).ok()?;
        self.segments.get_mut(index)
    }

    /// Returns a unique id for a file that will replace segment `original`. No other file has had it or will get it.
    pub(crate) fn new_version(&mut self, original: SegmentId) -> SegmentId {
        self.last_version = self.last_version.max(original.version).saturating_add(1);
        SegmentId { version: self.last_version, ..original }
    }

    /// Returns whether batches after this frame may be written to previously used positions. Call before applying the
    /// frame.
    pub(crate) fn may_reuse_positions_after(&self, body: &FrameBody) -> bool {
        match body {
            FrameBody::Truncate { .. } | FrameBody::Reset { .. } => true,
            // The log becomes empty. The next batch may begin below the start, and so reuse a segment's file name.
            FrameBody::LogStart { start, .. } => *start >= self.end,
            _ => false,
        }
    }

    /// Returns the total size of all segments.
    pub(crate) fn size_bytes(&self) -> u64 {
        self.segments.iter().map(|segment| segment.bytes).sum()
    }

    /// Takes a producer snapshot at a segment roll, for the next checkpoint to write. The earlier segments may be
    /// deleted, and with them the batches that the state derives from.
    pub(crate) fn snapshot_producers(&mut self) {
        if self.producers.is_empty() {
            return;
        }
        self.queue_snapshots([(self.end, self.producers.encode_snapshot(self.end))]);
    }

    /// Queues these snapshots for the next checkpoint.
    pub(crate) fn queue_snapshots(&mut self, snapshots: impl IntoIterator<Item = (Offset, Vec<u8>)>) {
        self.snapshots_due.extend(snapshots);
        self.snapshots_due.sort_by_key(|(at, _)| *at);
        self.snapshots_due.dedup_by_key(|(at, _)| *at);
        // The log is never truncated below its high watermark.
        let committed_count = self.snapshots_due.partition_point(|(at, _)| *at <= self.high_watermark);
        self.snapshots_due.drain(..committed_count.saturating_sub(1));
    }

    /// Records a batch written at the end of the active segment. Updates the index, producers, epochs and log end.
    pub(crate) fn record_batch(&mut self, header: &BatchHeader, marker: Option<Marker>, now_ms: i64) {
        self.record_batch_at(header, marker, AppendTime::at(now_ms));
    }

    /// Like [`LogState::record_batch`], for a batch that may have arrived earlier. Its producer counts as active now.
    pub(crate) fn record_batch_at(&mut self, header: &BatchHeader, marker: Option<Marker>, time: AppendTime) {
        let now_ms = time.now_ms;
        let base = Offset(header.base_offset);
        let end = Offset(header.next_offset());
        let Some(segment) = self.segments.last_mut() else {
            panic!("a batch was written to a log without a segment");
        };
        segment.record_batch(header, header.total_bytes() as u64, time.last_ms);
        let epoch = LeaderEpoch(header.leader_epoch);
        if self.epochs.latest().is_some_and(|latest| latest.epoch > epoch) {
            // The latest epoch never got a record, because this broker became a follower first. Replay reaches this
            // case; see `Log::trim_epochs`.
            self.epochs.truncate_from_end(base);
        }
        if self.epochs.latest().is_none_or(|latest| latest.epoch < epoch) {
            self.epochs.assign(epoch, base.max(self.start));
        }
        self.producers.record(header, now_ms);
        self.producers.transactions.record(header, marker, now_ms);
        self.end = end;
    }

    /// Takes a [recent snapshot](recent_snapshots) if one is due after an append of `bytes`. Recovery takes none, because it
    /// corrects the producer state afterwards.
    pub(crate) fn update_recent_snapshots(&mut self, bytes: u64) {
        if self.recent_snapshots.count(bytes, self.options.segment_bytes, self.high_watermark) {
            self.recent_snapshots.take(&self.producers, self.end);
        }
    }

    /// Sets the high watermark, within the log's range. It may fall.
    pub(crate) fn set_high_watermark(&mut self, high_watermark: Offset) {
        let high_watermark = high_watermark.clamp(self.start, self.end);
        self.tail_readers.update(self.high_watermark.max(high_watermark), self.end);
        self.high_watermark = high_watermark;
    }

    /// Discards the producer snapshots in memory that include batches at or after `end`.
    pub(crate) fn discard_snapshots_after(&mut self, end: Offset) {
        self.snapshots_due.retain(|(at, _)| *at <= end);
        self.recent_snapshots.discard_after(end);
    }

    /// Replaces the producer state with one that was rebuilt from the batches.
    pub(crate) fn replace_producers(&mut self, producers: Producers) {
        self.producers = producers;
        self.snapshot_base = None;
        self.aborted_version += 1;
    }

    /// Forgets the transactions that no reader needs any more. The caller publishes the state afterwards.
    pub(crate) fn prune_transactions(&mut self) {
        let transactions = &mut self.producers.transactions;
        transactions.on_high_watermark(self.high_watermark);
        transactions.forget_foreign_below(self.start);
        if transactions.forget_aborted_below(self.start.max(self.compacted_to)) {
            self.aborted_version += 1;
        }
    }

    /// Returns whether a batch from the leader can be appended next. If an empty log starts in the middle of a batch,
    /// its first batch contains the start offset.
    pub(crate) fn can_append(&self, header: &BatchHeader) -> bool {
        let is_first = self.segments.is_empty() && self.start == self.end;
        header.base_offset >= self.end.get() || (is_first && header.next_offset() > self.end.get())
    }

    /// Advances the log start. Removes and returns the segments below it.
    pub(crate) fn raise_start(&mut self, start: Offset) -> Vec<Segment> {
        if start > self.end {
            self.clear_history();
        }
        self.start = self.start.max(start);
        self.end = self.end.max(self.start);
        self.high_watermark = self.high_watermark.max(self.start);
        self.epochs.truncate_from_start(self.start);
        self.damaged.retain(|range| range.to > start);
        self.holes.retain(|hole| hole.to > start);
        self.prune_transactions();
        let removed = self.segments.partition_point(|segment| segment.end <= self.start);
        self.segments.drain(..removed).collect()
    }

    /// Discards epochs and producer state, which describe records that the log never had in full, or a discarded
    /// history.
    fn clear_history(&mut self) {
        self.epochs = EpochCache::default();
        self.epoch_frame_due = false;
        self.replace_producers(Producers::default());
        self.snapshots_due.clear();
        self.recent_snapshots = RecentSnapshots::default();
    }

    /// Resets the log to `start`, at or after its end, with the leader's producer state. Removes and returns the
    /// segments.
    pub(crate) fn reset(&mut self, start: Offset, producers: Producers) -> Vec<Segment> {
        self.clear_history();
        let removed = self.raise_start(start);
        self.producers = producers;
        removed
    }

    /// Lowers the log end to a batch's base offset. The last retained segment ends at byte `position`. Removes and
    /// returns the segments at or after `end`, and the last one if nothing of it is retained. The caller must update
    /// the producer state and the end of the index.
    pub(crate) fn lower_end(&mut self, end: Offset, position: u64) -> Vec<Segment> {
        self.tail_readers.update(self.high_watermark, self.end);
        let is_kept = |segment: &Segment| segment.end <= end || (segment.base < end && position > 0);
        let kept = self.segments.partition_point(is_kept);
        let removed = self.segments.split_off(kept);
        if let Some(last) = self.segments.last_mut().filter(|last| last.end > end) {
            last.end = end;
            last.bytes = position;
            last.synced_bytes = last.synced_bytes.min(position);
            last.writes.truncate(position);
            last.fresh_from = last.fresh_from.min(position);
        }
        self.end = end;
        self.high_watermark = self.high_watermark.min(end);
        self.rewind_compaction(end);
        self.epochs.truncate_from_end(end);
        self.epoch_frame_due = false;
        self.discard_snapshots_after(end);
        let start = self.start;
        self.damaged.iter_mut().for_each(|range| range.to = range.to.min(end));
        self.damaged.retain(|range| range.from < end && range.to > start);
        self.holes.iter_mut().for_each(|hole| hole.to = hole.to.min(end));
        self.holes.retain(|hole| hole.from < end && hole.to > start);
        removed
    }

    /// Records a corrupt range and returns whether it is new. Ignores a range below the log start, which no reader can
    /// request.
    pub(crate) fn record_damage(&mut self, range: DamagedRange) -> bool {
        if range.to <= self.start {
            return false;
        }
        let known = self.damaged.iter().any(|known| known.from <= range.from && range.to <= known.to);
        let is_new = !known && self.damaged.len() < DAMAGED_RANGES_MAX;
        if is_new {
            self.damaged.push(range);
            self.damaged.sort_by_key(|range| range.from);
        }
        is_new
    }

    /// Returns the first corrupt offset in the log, or `i64::MAX` if there is none.
    pub(crate) fn first_damaged(&self) -> Offset {
        let first = self.damaged.iter().find(|range| range.to > self.start);
        first.map_or(Offset(i64::MAX), |range| range.from.max(self.start))
    }

    /// Returns the known corrupt range that contains `offset`.
    pub(crate) fn damage_at(&self, offset: Offset) -> Option<&DamagedRange> {
        self.damaged.iter().find(|range| range.from <= offset && offset < range.to)
    }

    /// Returns the first corrupt range that overlaps `offsets`.
    pub(crate) fn damage_within(&self, offsets: std::ops::Range<Offset>) -> Option<&DamagedRange> {
        self.damaged.iter().find(|range| range.from < offsets.end && offsets.start < range.to)
    }
}

/// Loads an atomic offset.
pub(crate) fn load(offset: &AtomicI64) -> Offset {
    Offset(offset.load(Ordering::Acquire))
}

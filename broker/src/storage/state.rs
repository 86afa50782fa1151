//! Everything a log knows, behind its lock: segments, epochs, producers. Plain bookkeeping without a file call; appends,
//! truncation, replay and checkpoints all change a log through here, so that recovery cannot drift from the live path.

use super::{
    DamagedRange, LogOptions, cleaning::CleaningState, epochs::EpochCache, frame::FrameBody, hole::Hole,
    layout::SegmentId, producers::Producers, segment::Segment, tail::Demand,
};
use crate::ids::{LeaderEpoch, Offset};
use cairn_proto::record::BatchHeader;

/// One log.
pub(super) struct LogState {
    pub(super) options: LogOptions,
    /// Deleted: nothing is appended or read any more.
    pub(super) closed: bool,
    pub(super) start: Offset,
    pub(super) end: Offset,
    pub(super) high_watermark: Offset,
    /// Oldest first; the last one is active, and alone may be empty.
    pub(super) segments: Vec<Segment>,
    /// Everything below was compacted; the start or less where nothing was.
    pub(super) compacted_to: Offset,
    /// Where the last round came to in this process life, though it may have left damaged segments alone.
    pub(super) round_to: Offset,
    pub(super) cleaning: CleaningState,
    /// The highest version that a new file of this log was given in this process life.
    pub(super) version_given: u32,
    /// The next append begins a new segment, whatever the size of the active one.
    pub(super) roll_due: bool,
    /// Files of segments that were replaced: the newest checkpoint may still know them, the next one does not.
    pub(super) replaced: Vec<SegmentId>,
    pub(super) epochs: EpochCache,
    /// The latest epoch has no frame yet.
    pub(super) epoch_frame_due: bool,
    pub(super) producers: Producers,
    /// Ends of the producer snapshots on disk, ascending.
    pub(super) snapshots: Vec<Offset>,
    /// The snapshot that the checkpoint's producer part adds to.
    pub(super) snapshot_base: Option<Offset>,
    /// Snapshots taken at rolls, ascending, to be written by the next checkpoint.
    pub(super) snapshots_due: Vec<(Offset, Vec<u8>)>,
    /// Every frame of this log below this sequence is part of this state.
    pub(super) covers: u64,
    /// The truncate frame that is queued and not yet part of this state.
    pub(super) truncating: Option<u64>,
    /// The newest frame behind which a place in a segment may be used a second time. Until a checkpoint knows it, a start writes
    /// again what stood there first, so every batch that follows is written to the journal as a whole.
    pub(super) reused_by: Option<u64>,
    /// It may lack synced frames, because the journal was damaged, and nobody has made that good yet. The checkpoint that covers the
    /// damage says so.
    pub(super) suspect: bool,
    /// Whether the next checkpoint looks at this log.
    pub(super) touched: bool,
    /// Whether the next round of background work asks for its write-back.
    pub(super) write_back_due: bool,
    pub(super) demand: Demand,
    /// Names made or removed in the log's directory, and how many of them a sync has covered.
    pub(super) names_changed: u32,
    pub(super) names_synced: u32,
    /// Whether the log has a directory; known once a start has held the directory against the logs.
    pub(super) has_directory: bool,
    pub(super) damaged: Vec<DamagedRange>,
    /// Those of them that nobody would find again: they are part of the persisted form.
    pub(super) holes: Vec<Hole>,
}

/// Damaged ranges that are remembered of one log; the ranges found next are reported as they are met.
const DAMAGED_RANGES_MAX: usize = 1000;

impl LogState {
    /// An empty log.
    pub(super) fn new(start: Offset, options: LogOptions) -> Self {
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
            version_given: 0,
            roll_due: false,
            replaced: Vec::new(),
            epochs: EpochCache::default(),
            epoch_frame_due: false,
            producers: Producers::default(),
            snapshots: Vec::new(),
            snapshot_base: None,
            snapshots_due: Vec::new(),
            covers: 0,
            truncating: None,
            reused_by: None,
            suspect: false,
            touched: false,
            write_back_due: false,
            demand: Demand::default(),
            names_changed: 0,
            names_synced: 0,
            has_directory: false,
            damaged: Vec::new(),
            holes: Vec::new(),
        }
    }

    /// The latest epoch.
    pub(super) fn latest_epoch(&self) -> Option<LeaderEpoch> {
        self.epochs.latest().map(|latest| latest.epoch)
    }

    /// The segment that holds an offset, or the first one behind it where offsets are missing.
    pub(super) fn segment_index(&self, offset: Offset) -> Option<usize> {
        let index = self.segments.partition_point(|segment| segment.end <= offset);
        (index < self.segments.len()).then_some(index)
    }

    /// The segment of this base.
    pub(super) fn segment_of_base(&mut self, base: Offset) -> Option<&mut Segment> {
        let index = self.segments.binary_search_by_key(&base, |segment| segment.base).ok()?;
        self.segments.get_mut(index)
    }

    /// The name of a file that is to take the place of a segment: no other file ever had it or gets it.
    pub(super) fn new_version(&mut self, of: SegmentId) -> SegmentId {
        self.version_given = self.version_given.max(of.version).saturating_add(1);
        SegmentId { version: self.version_given, ..of }
    }

    /// Whether what follows this frame may stand where something stood before. Asked before the frame changes the log.
    pub(super) fn may_reuse_places_behind(&self, body: &FrameBody) -> bool {
        match body {
            FrameBody::Truncate { .. } | FrameBody::BeginAnew { .. } => true,
            // Nothing stays, and the next batch may begin in front of the start, where a segment's name was used.
            FrameBody::LogStart { start, .. } => *start >= self.end,
            _ => false,
        }
    }

    /// Bytes of all segments.
    pub(super) fn size_bytes(&self) -> u64 {
        self.segments.iter().map(|segment| segment.bytes).sum()
    }

    /// A segment begins: the next checkpoint writes what is known of producers here. The segments before it may be deleted, and
    /// with them the batches that say it.
    pub(super) fn note_producers(&mut self) {
        if self.producers.is_empty() {
            return;
        }
        self.owe_snapshots([(self.end, self.producers.encode_snapshot(self.end))]);
    }

    /// The next checkpoint writes these snapshots.
    pub(super) fn owe_snapshots(&mut self, snapshots: impl IntoIterator<Item = (Offset, Vec<u8>)>) {
        self.snapshots_due.extend(snapshots);
        self.snapshots_due.sort_by_key(|(at, _)| *at);
        self.snapshots_due.dedup_by_key(|(at, _)| *at);
        // The log is never cut below its high watermark.
        let behind = self.snapshots_due.partition_point(|(at, _)| *at <= self.high_watermark);
        self.snapshots_due.drain(..behind.saturating_sub(1));
    }

    /// Notes a batch that was written at the end of the active segment: index, producers, epoch, end.
    pub(super) fn note_batch(&mut self, header: &BatchHeader, total_bytes: usize, now_ms: i64) {
        let (base, end) = (Offset(header.base_offset), Offset(header.next_offset()));
        let Some(segment) = self.segments.last_mut() else {
            panic!("a batch was written and there is no segment");
        };
        segment.note(header, total_bytes as u64, now_ms);
        let epoch = LeaderEpoch(header.leader_epoch);
        if self.epochs.latest().is_some_and(|latest| latest.epoch > epoch) {
            // It never got a record: this broker began to follow before. Replay comes here; see `Log::trim_epochs`.
            self.epochs.truncate_from_end(base);
        }
        if self.epochs.latest().is_none_or(|latest| latest.epoch < epoch) {
            self.epochs.assign(epoch, base.max(self.start));
        }
        self.producers.record(header, now_ms);
        self.end = end;
    }

    /// Whether a leader's batch can follow. The first one of a log that began at a start inside a batch holds that start.
    pub(super) fn takes(&self, header: &BatchHeader) -> bool {
        let is_first = self.segments.is_empty() && self.start == self.end;
        header.base_offset >= self.end.get() || (is_first && header.next_offset() > self.end.get())
    }

    /// Raises the start; segments that lie below it leave and are returned.
    pub(super) fn raise_start(&mut self, start: Offset) -> Vec<Segment> {
        if start > self.end {
            self.forget();
        }
        self.start = self.start.max(start);
        self.end = self.end.max(self.start);
        self.high_watermark = self.high_watermark.max(self.start);
        self.epochs.truncate_from_start(self.start);
        self.damaged.retain(|range| range.to > start);
        self.holes.retain(|hole| hole.to > start);
        let gone = self.segments.partition_point(|segment| segment.end <= self.start);
        self.segments.drain(..gone).collect()
    }

    /// What it knew belongs to records that it never had in full, or to another history.
    fn forget(&mut self) {
        self.epochs = EpochCache::default();
        (self.epoch_frame_due, self.producers) = (false, Producers::default());
        self.snapshot_base = None;
        self.snapshots_due.clear();
    }

    /// Begins anew at or behind the end, with what its leader knows of producers. Segments leave and are returned.
    pub(super) fn begin_anew(&mut self, start: Offset, producers: Producers) -> Vec<Segment> {
        self.forget();
        let gone = self.raise_start(start);
        self.producers = producers;
        gone
    }

    /// Lowers the end to a batch's base; the last segment that stays ends at `position`. Segments that lie at or behind the
    /// end leave and are returned, as does the last one if nothing of it stays. Producers and the index tail are the caller's.
    pub(super) fn lower_end(&mut self, end: Offset, position: u64) -> Vec<Segment> {
        let is_kept = |segment: &Segment| segment.end <= end || (segment.base < end && position > 0);
        let kept = self.segments.partition_point(is_kept);
        let gone = self.segments.split_off(kept);
        if let Some(last) = self.segments.last_mut().filter(|last| last.end > end) {
            last.end = end;
            last.bytes = position;
            last.synced_bytes = last.synced_bytes.min(position);
            last.written_back = last.written_back.min(position);
            last.fresh_from = last.fresh_from.min(position);
        }
        self.end = end;
        self.high_watermark = self.high_watermark.min(end);
        self.rewind_compaction(end);
        self.epochs.truncate_from_end(end);
        self.epoch_frame_due = false;
        self.snapshots_due.retain(|(at, _)| *at <= end);
        let start = self.start;
        self.damaged.iter_mut().for_each(|range| range.to = range.to.min(end));
        self.damaged.retain(|range| range.from < end && range.to > start);
        self.holes.iter_mut().for_each(|hole| hole.to = hole.to.min(end));
        self.holes.retain(|hole| hole.from < end && hole.to > start);
        gone
    }

    /// Remembers a damaged range once, unless it lies below the start: nobody can miss it. Whether it is new.
    pub(super) fn note_damage(&mut self, range: DamagedRange) -> bool {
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

    /// The first damaged offset that belongs to the log; the greatest of all where there is none.
    pub(super) fn first_damaged(&self) -> Offset {
        let first = self.damaged.iter().find(|range| range.to > self.start);
        first.map_or(Offset(i64::MAX), |range| range.from.max(self.start))
    }

    /// The known damage that an offset lies in.
    pub(super) fn damage_at(&self, offset: Offset) -> Option<&DamagedRange> {
        self.damaged.iter().find(|range| range.from <= offset && offset < range.to)
    }
}

//! A replacement segment file while it is being written. Nothing refers to it yet, so no failure here changes the log.

use super::writer::PieceWriter;
use crate::{
    engine::{Engine, LogCore},
    options::StoreBug,
    segment::{
        Segment,
        files::OpenSegment,
        layout::{LogFile, SegmentId},
    },
};
use cairn_base::ids::{LogId, Offset};
use cairn_disk::{DiskError, DiskErrorKind, DiskResult};
use cairn_record::Batch;
use std::sync::Arc;

/// A segment being written.
pub(crate) struct Output {
    log: LogId,
    open: Arc<OpenSegment>,
    segment: Segment,
    writer: PieceWriter,
    /// The group's last batch without its records, if that batch was dropped.
    emptied: Option<Batch>,
}

impl Output {
    /// Creates the replacement for a group of segments that begins with `first`. Returns `None` if the log was deleted.
    pub(crate) fn create(
        engine: &Engine,
        core: &LogCore,
        first: SegmentId,
        first_append_ms: i64,
    ) -> DiskResult<Option<Self>> {
        engine.check_reserve()?;
        let log = core.id;
        let interval_bytes = engine.options.index_interval_bytes;
        let mut segment = Segment::new(first.base, interval_bytes, first_append_ms);
        // Hold the log's lock, so that no file is created in a directory that is being removed.
        let mut state = core.state.lock();
        if state.closed {
            return Ok(None);
        }
        segment.version = state.new_version(first).version;
        segment.generation = engine.files.next_generation();
        engine.files.ensure_directory(log, &mut state.has_directory)?;
        let open = engine.files.create_segment(log, segment.id())?;
        segment.open = Arc::downgrade(&open);
        let writer = PieceWriter::new(Arc::clone(&open.file));
        Ok(Some(Self { log, open, segment, writer, emptied: None }))
    }

    pub(crate) fn id(&self) -> SegmentId {
        self.segment.id()
    }

    /// Returns the base offset and the current size.
    pub(crate) fn base_and_size(&self) -> (Offset, u64) {
        (self.segment.base, self.segment.bytes)
    }

    /// Returns the end offset of the last batch.
    pub(crate) fn end(&self) -> Offset {
        self.segment.end
    }

    /// Appends a retained batch. `append_ms` is when the last batch of its source segment was written.
    pub(crate) fn push(&mut self, engine: &Engine, batch: &Batch, append_ms: i64) -> DiskResult<()> {
        let too_large = self.segment.bytes.saturating_add(batch.total_bytes() as u64) > u64::from(u32::MAX);
        if too_large {
            return Err(
                self.no_space_error("compact", "the compacted segments are too large to merge into one")
            );
        }
        self.emptied = None;
        self.segment.record_batch(batch.header(), batch.total_bytes() as u64, append_ms);
        self.writer.append(engine, batch.bytes())
    }

    /// Drops a batch. If it turns out to be the group's last, it is written without its records.
    pub(crate) fn skip(&mut self, emptied: Batch) {
        self.emptied = Some(emptied);
    }

    /// Writes the remaining data and syncs the file. The checkpoint that lists the file syncs its directory entry. The
    /// times are those of the group's first and last append.
    pub(crate) fn finish(
        mut self,
        engine: &Engine,
        first_append_ms: i64,
        append_ms: i64,
    ) -> DiskResult<Segment> {
        // On failure the caller unlinks the file. Its space is freed only once no handle is open.
        self.write_rest(engine, append_ms).inspect_err(|_| engine.files.evict(&self.open))?;
        let mut segment = self.segment;
        segment.first_append_ms = first_append_ms;
        segment.allocated = segment.bytes;
        segment.synced_bytes = segment.bytes;
        segment.fresh_from = segment.bytes;
        Ok(segment)
    }

    fn write_rest(&mut self, engine: &Engine, append_ms: i64) -> DiskResult<()> {
        if let Some(last) = self.emptied.take() {
            self.push(engine, &last, append_ms)?;
        }
        self.writer.flush(engine)?;
        self.open.file.set_len(self.writer.position())?;
        if engine.has_bug(StoreBug::CompactedNotSynced) { Ok(()) } else { self.open.file.sync_data() }
    }

    fn no_space_error(&self, operation: &'static str, detail: &str) -> DiskError {
        let path = self.open.file.path().to_path_buf();
        DiskError { kind: DiskErrorKind::NoSpace, operation, path, detail: detail.into() }
    }

    /// Removes the unneeded file.
    pub(crate) fn discard(self, engine: &Engine) -> DiskResult<()> {
        engine.files.evict(&self.open);
        engine.files.remove(self.log, LogFile::Segment(self.id()))
    }
}

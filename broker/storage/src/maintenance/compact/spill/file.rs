//! The scratch file of a spill: blocks of 64-bit words. The file is unlinked at once, so its space returns when the round or
//! the process ends. Each block's checksum stays in memory, because a corrupt offset would drop a live record.

use crate::{
    engine::{Engine, LogCore},
    log::rewrite::PieceWriter,
    maintenance::compact::Counters,
    segment::layout::TEMPORARY_SUFFIX,
};
use cairn_disk::{Caching, DiskError, DiskErrorKind, DiskFile, DiskResult, OpenMode};
use cairn_record::crc32c;
use std::sync::{Arc, atomic::Ordering};

/// The location of a block of entries, which are sorted by offset.
#[derive(Clone, Copy)]
pub(super) struct Block {
    position: u64,
    bytes: u32,
    checksum: u32,
    pub(super) first_offset: i64,
    pub(super) last_offset: i64,
}

pub(super) struct SpillFile {
    file: Arc<dyn DiskFile>,
    writer: PieceWriter,
    counters: Arc<Counters>,
    /// Bytes read and written since the job last took this count.
    pub(super) used_bytes: u64,
}

impl SpillFile {
    /// Creates the file in the log's directory. Returns `None` if the log was deleted.
    pub(super) fn create(
        engine: &Engine,
        core: &LogCore,
        counters: Arc<Counters>,
    ) -> DiskResult<Option<Self>> {
        // Hold the log's lock, so that no file is created in a directory that is being removed.
        let state = core.state.lock();
        if state.closed {
            return Ok(None);
        }
        // If the name survives a crash, recovery removes it because of its suffix.
        let path = engine.files.directory(core.id).join(format!("keys{TEMPORARY_SUFFIX}"));
        let file = engine.files.disk.open(&path, OpenMode::CreateOrTruncate, Caching::Buffered)?;
        engine.files.disk.remove_file(&path)?;
        Ok(Some(Self { writer: PieceWriter::new(Arc::clone(&file)), file, counters, used_bytes: 0 }))
    }

    /// Moves `entries` into a new block, unless there are none. An entry's first word is an offset.
    pub(super) fn write<const WORDS: usize>(
        &mut self,
        engine: &Engine,
        entries: &mut Vec<[u64; WORDS]>,
    ) -> DiskResult<Option<Block>> {
        let offset = |entry: &[u64; WORDS]| entry.first().map(|word| word.cast_signed());
        let Some(first_offset) = entries.first().and_then(offset) else { return Ok(None) };
        let last_offset = entries.last().and_then(offset).unwrap_or(first_offset);
        let encoded: Vec<u8> = entries.drain(..).flatten().flat_map(u64::to_le_bytes).collect();
        let position = self.writer.position();
        self.writer.append(engine, &encoded)?;
        let bytes = u32::try_from(encoded.len()).unwrap_or(u32::MAX);
        self.used_bytes += u64::from(bytes);
        self.counters.bytes_written.fetch_add(bytes.into(), Ordering::Relaxed);
        Ok(Some(Block { position, bytes, checksum: crc32c(&encoded), first_offset, last_offset }))
    }

    /// Makes all blocks readable.
    pub(super) fn flush(&mut self, engine: &Engine) -> DiskResult<()> {
        self.writer.flush(engine)
    }

    /// Returns a block's words, after verifying its checksum.
    pub(super) fn read(&mut self, block: &Block) -> DiskResult<Vec<u64>> {
        let mut encoded = vec![0; block.bytes as usize];
        self.file.start_read(block.position, encoded.len());
        self.file.read_at(block.position, &mut encoded)?;
        self.used_bytes += u64::from(block.bytes);
        self.counters.bytes_read.fetch_add(block.bytes.into(), Ordering::Relaxed);
        if crc32c(&encoded) != block.checksum {
            let path = self.file.path().to_path_buf();
            let detail = format!("wrong checksum at byte {}; check the disk", block.position);
            return Err(DiskError { kind: DiskErrorKind::Failed, operation: "read", path, detail });
        }
        Ok(encoded.as_chunks().0.iter().copied().map(u64::from_le_bytes).collect())
    }
}

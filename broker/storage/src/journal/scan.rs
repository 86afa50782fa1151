//! Scans the journal when a store opens. Finds which frames are intact and in order, where they end, and whether they
//! end in a torn write, which is safe to discard, or in corruption.
//!
//! Invariants:
//! * Frames are replayed in sequence order, and never with a wrong checksum or generation. No frame after a torn write
//!   is replayed. Frames after corruption are, and the sequence skips the missing ones.
//! * Corruption is reported at every startup until a checkpoint covers it. The generation that begins after it leaves a
//!   gap in the sequence, which its header records.

use super::{
    chain::{FileWithHeader, RingFiles},
    file::RingFile,
    file_bytes::FileBytes,
    frame::Frame,
    frame_codec::FRAME_VERSION,
    header::GenerationEnd,
    live_file::LiveFile,
    torn::TornWrite,
    walk::{LaterGroups, Limits, Span, Stop, WalkResult, search, walk},
};
use crate::OpenError;
use bytes::Bytes;
use cairn_disk::{Disk, DiskResult, OpenMode};
use std::{
    ops::Range,
    path::{Path, PathBuf},
};

/// Frames that were synced and cannot be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct JournalDamage {
    /// The file, or the directory when a file is missing.
    pub(crate) file: PathBuf,
    /// The byte position in the file.
    pub(crate) position: u64,
    /// The first sequence that is missing.
    pub(crate) sequence: u64,
    /// What was found.
    pub(crate) detail: String,
    /// An earlier startup found this, and stopped before a checkpoint covered it.
    pub(crate) is_known: bool,
}

/// The result of scanning a journal. Keeps the bytes of its tail in memory.
pub(crate) struct Scan {
    /// Synced frames that are missing.
    pub(crate) damage: Vec<JournalDamage>,
    /// The position and description of a torn final write, if there was one.
    pub(crate) torn_tail: Option<String>,
    /// What follows the last complete frame.
    pub(crate) torn_write: TornWrite,
    /// Set if a completed, unsynced write is missing: a frame's batch, or a frame before an intact one. A process crash cannot
    /// cause that, because it tears only the last write. The text identifies the journal's end.
    pub(crate) lost_writes: Option<String>,
    /// Corruption that lost nothing, such as one bad header copy or non-zero padding: file, position and description.
    pub(crate) minor_damage: Vec<(PathBuf, u64, String)>,
    /// Bytes read from the disk.
    pub(crate) bytes_read: u64,
    /// Sequence of the first frame after this recovery.
    pub(crate) next_sequence: u64,
    /// Sequence of the first frame in the oldest file that recovery needs.
    pub(crate) first_sequence: Option<u64>,
    /// All frames below this sequence are known to have been synced.
    pub(crate) synced: u64,
    from: u64,
    /// In generation order.
    pub(super) live: Vec<LiveFile>,
    pub(super) free: Vec<RingFile>,
    /// The number and the data range of each file that has a header.
    pub(super) written: Vec<(u32, Range<u64>)>,
    /// Where the accepted frames end.
    pub(super) end: GenerationEnd,
    /// The highest generation of any file.
    pub(super) generation_max: u64,
}

impl std::fmt::Debug for Scan {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let live = self.live.len();
        f.debug_struct("Scan")
            .field("damage", &self.damage)
            .field("torn_tail", &self.torn_tail)
            .field("minor_damage", &self.minor_damage)
            .field("next_sequence", &self.next_sequence)
            .field("live", &live)
            .finish_non_exhaustive()
    }
}

impl Scan {
    /// Reads every journal file that may hold a frame with a sequence of at least `from`, the first one that the
    /// checkpoint does not cover. A missing or empty directory is an empty journal, or corruption if a checkpoint shows
    /// that there were frames.
    ///
    /// # Errors
    /// A disk operation failed, a newer build wrote a file or frame, or the file headers do not define an order.
    pub(crate) fn read(disk: &dyn Disk, directory: &Path, from: u64) -> Result<Scan, OpenError> {
        Self::read_with(disk, directory, from, OpenMode::ReadWrite)
    }

    /// Like [`Scan::read`]. A scan made with [`OpenMode::Read`] cannot be used to open a journal.
    pub(crate) fn read_with(
        disk: &dyn Disk,
        directory: &Path,
        from: u64,
        mode: OpenMode,
    ) -> Result<Scan, OpenError> {
        Self::of(RingFiles::read(disk, directory, mode)?, directory, from, None)
    }

    /// Like [`Scan::read`], but treats the frame with the sequence `torn` as a torn write.
    pub(crate) fn read_before(
        disk: &dyn Disk,
        directory: &Path,
        from: u64,
        torn: u64,
    ) -> Result<Scan, OpenError> {
        Self::of(RingFiles::read(disk, directory, OpenMode::ReadWrite)?, directory, from, Some(torn))
    }

    fn of(files: RingFiles, directory: &Path, from: u64, torn: Option<u64>) -> Result<Scan, OpenError> {
        let chain = files.chain(from);
        let oldest = chain.first().and_then(|first| files.with_header.get(*first)).map(|first| first.header);
        let oldest_generation = oldest.map(|oldest| oldest.generation);
        let data_range = |file: &RingFile| (file.number, file.data_start()..file.bytes);
        let mut scan = Scan {
            written: files.with_header.iter().map(|entry| data_range(&entry.file)).collect(),
            damage: Vec::new(),
            torn_tail: None,
            torn_write: TornWrite::default(),
            lost_writes: None,
            minor_damage: files.minor_damage,
            bytes_read: 0,
            next_sequence: from,
            first_sequence: oldest.map(|oldest| oldest.first_sequence),
            synced: from,
            from,
            live: Vec::new(),
            free: files.blank,
            end: GenerationEnd { sequence: from, ..GenerationEnd::default() },
            generation_max: files.with_header.last().map_or(0, |last| last.header.generation),
        };
        let mut in_chain = Vec::new();
        let mut off_chain = Vec::new();
        for (index, entry) in files.with_header.into_iter().enumerate() {
            if chain.contains(&index) {
                in_chain.push(entry);
            } else if oldest_generation.is_some_and(|generation| entry.header.generation > generation) {
                off_chain.push(entry);
            } else {
                scan.free.push(entry.file);
            }
        }
        scan.free.sort_by_key(|file| file.number);
        scan.read_chain(in_chain, directory, torn)?;
        // Generations that corruption separated from the chain are kept until a checkpoint covers the generation that
        // followed.
        for entry in off_chain {
            scan.keep_live(entry, Bytes::new(), Vec::new());
        }
        let next_sequence = scan.next_sequence;
        scan.live.iter_mut().for_each(|live| live.free_at = live.free_at.min(next_sequence));
        Ok(scan)
    }

    fn read_chain(
        &mut self,
        chain: Vec<FileWithHeader>,
        directory: &Path,
        torn: Option<u64>,
    ) -> Result<(), OpenError> {
        let mut replays = self.check_oldest_file(chain.first(), directory);
        // One more than the highest sequence found after new corruption.
        let mut later_end = 0;
        let successors: Vec<_> = chain.iter().skip(1).map(|next| Some(next.header)).chain([None]).collect();
        for (entry, successor) in chain.into_iter().zip(successors) {
            let mut bytes = FileBytes::new(std::sync::Arc::clone(&entry.file.file))?;
            if !replays {
                let later = all_groups(&mut bytes, &entry);
                later_end = later_end.max(entry.header.first_sequence).max(later.sequence_end);
                self.bytes_read += bytes.bytes_read();
                self.keep_live(entry, bytes.into_bytes()?, later.spans);
                continue;
            }
            let bound = successor.map(|next| next.predecessor);
            let in_memory = |end: GenerationEnd| {
                (usize::try_from(end.position).unwrap_or(usize::MAX), end.sequence, end.chain)
            };
            let mut walked = walk(
                &mut bytes,
                &entry.header,
                Limits { bound: bound.map(in_memory), from: self.from, torn },
            );
            self.synced = self.synced.max(walked.synced);
            replays = self.record_walk(&entry, &mut walked)?;
            if matches!(walked.stop, Stop::Clean | Stop::Torn(_)) {
                self.torn_write = TornWrite::after(&mut bytes, &entry.header, &walked);
                if torn.is_some() || !walked.later.spans.is_empty() {
                    let GenerationEnd { generation, sequence, chain, .. } = self.end;
                    self.lost_writes = Some(format!("{generation} {sequence} {chain:08x}\n"));
                }
            }
            later_end = later_end.max(walked.later.sequence_end);
            if let Some(next) = successor.filter(|next| replays && next.first_sequence > walked.sequence) {
                self.record_known_gap(&mut bytes, &entry, &mut walked, next.first_sequence);
            }
            self.bytes_read += bytes.bytes_read();
            self.keep_live(entry, bytes.into_bytes()?, walked.spans);
            if let (Some(live), Some(next)) = (self.live.last_mut(), successor) {
                live.free_at = next.first_sequence;
            }
        }
        self.finish(later_end);
        Ok(())
    }

    /// Checks that the oldest file begins at or before the end of the checkpoint. Returns whether its frames can be
    /// replayed.
    fn check_oldest_file(&mut self, oldest: Option<&FileWithHeader>, directory: &Path) -> bool {
        let from = self.from;
        let lost = |detail: String, is_known: bool| JournalDamage {
            file: directory.to_path_buf(),
            position: 0,
            sequence: from,
            detail,
            is_known,
        };
        match oldest.map(|oldest| oldest.header) {
            None if from == 0 => true,
            None => {
                self.damage
                    .push(lost(format!("the journal is gone; it held the frames from {from} on"), false));
                false
            }
            Some(header) if header.first_sequence <= from => true,
            Some(header) if header.predecessor.generation == 0 && header.predecessor.sequence <= from => {
                if header.first_sequence > header.predecessor.sequence {
                    self.damage
                        .push(lost("an earlier startup found that the journal was gone".to_string(), true));
                }
                true
            }
            Some(header) => {
                let generation = header.predecessor.generation;
                let detail = format!(
                    "the journal file of generation {generation}, which precedes generation {}, is missing",
                    header.generation
                );
                self.damage.push(lost(detail, false));
                false
            }
        }
    }

    /// Records how a file's walk ended. Returns whether the chain continues intact into the next file.
    fn record_walk(&mut self, entry: &FileWithHeader, walked: &mut WalkResult) -> Result<bool, OpenError> {
        let path = entry.file.file.path();
        let position = walked.position as u64;
        let minor_damage = walked.minor_damage.iter();
        self.minor_damage
            .extend(minor_damage.map(|(at, reason)| (path.to_path_buf(), *at as u64, reason.clone())));
        let sequence = walked.sequence;
        let chain = walked.chain;
        self.end = GenerationEnd { generation: entry.header.generation, position, sequence, chain };
        match &walked.stop {
            Stop::Bound => return Ok(true),
            Stop::Clean => {}
            Stop::Torn(detail) => {
                self.torn_tail =
                    Some(format!("{} has a torn write at byte {position}: {detail}", path.display()));
            }
            Stop::Damaged(detail) => {
                walked.spans.append(&mut walked.later.spans);
                self.damage.push(damage_at(path, walked, detail.clone(), false));
            }
            Stop::Newer(found) => {
                let file = path.to_path_buf();
                let found = u32::from(*found);
                return Err(OpenError::NewerFormat { file, found, known: u32::from(FRAME_VERSION) });
            }
        }
        Ok(false)
    }

    /// Records a sequence gap before the next generation, which means that an earlier startup found corruption here.
    fn record_known_gap(
        &mut self,
        bytes: &mut FileBytes,
        entry: &FileWithHeader,
        walked: &mut WalkResult,
        next: u64,
    ) {
        if next <= self.from {
            return;
        }
        let block = entry.header.block_bytes as usize;
        let end = bytes.len();
        let mut later = search(bytes, entry.header.generation, block, walked.position, end, walked.sequence);
        walked.spans.append(&mut later.spans);
        let detail =
            format!("an earlier startup found corruption among frames {} to {}", walked.sequence, next - 1);
        self.damage.push(damage_at(entry.file.file.path(), walked, detail, true));
    }

    fn keep_live(&mut self, entry: FileWithHeader, bytes: Bytes, spans: Vec<Span>) {
        self.live.push(LiveFile { file: entry.file, free_at: u64::MAX, bytes, spans, header: entry.header });
    }

    fn finish(&mut self, later_end: u64) {
        let is_new = self.damage.last().is_some_and(|damage| !damage.is_known);
        self.next_sequence = self.end.sequence.max(self.from);
        if is_new {
            // Leave a gap so that the next startup reports the corruption again, even if nothing after it was readable.
            self.next_sequence = later_end.max(self.next_sequence + 1);
        } else if self.end.sequence < self.from {
            let ended = self.end.sequence;
            let from = self.from;
            let detail = format!("the journal ends at frame {ended}, the checkpoint covers all below {from}");
            let file = self.live.last().map(|live| live.file.file.path().to_path_buf());
            self.minor_damage.push((file.unwrap_or_default(), self.end.position, detail));
        }
    }

    /// Number of files that only a checkpoint can free.
    pub(crate) fn files_in_use(&self) -> usize {
        self.live.len()
    }

    /// Writes again what no sync is known to cover. A failed sync can leave it readable in a cache that counts it as written, so
    /// that [`Scan::make_durable`] alone would skip it.
    ///
    /// # Errors
    /// A write failed.
    pub(crate) fn rewrite_unsynced(&self) -> DiskResult<()> {
        // A generation begins only after the sync of the previous one.
        let newest = self.live.iter().find(|live| live.header.generation == self.generation_max);
        newest.map_or(Ok(()), |live| live.rewrite_unsynced(self.synced))
    }

    /// Syncs the files that were read. An earlier process may have crashed between a write and its sync, so the caller
    /// must not act on their content before this.
    ///
    /// # Errors
    /// A sync failed.
    pub(crate) fn make_durable(&self) -> DiskResult<()> {
        self.live.iter().try_for_each(|live| live.file.file.sync_data())
    }

    /// Calls `on_frame` for every intact frame with a sequence of at least `from`, in order. May be called repeatedly.
    ///
    /// # Errors
    /// An error from `on_frame`, or a frame with a valid checksum and malformed content.
    pub(crate) fn replay(
        &self,
        on_frame: &mut dyn FnMut(u64, Frame) -> Result<(), OpenError>,
    ) -> Result<(), OpenError> {
        self.replay_from(self.from, on_frame)
    }

    /// Like [`Scan::replay`], from a later sequence.
    pub(crate) fn replay_from(
        &self,
        from: u64,
        on_frame: &mut dyn FnMut(u64, Frame) -> Result<(), OpenError>,
    ) -> Result<(), OpenError> {
        self.live.iter().try_for_each(|live| live.replay(from, on_frame))
    }
}

fn damage_at(path: &Path, walked: &WalkResult, detail: String, is_known: bool) -> JournalDamage {
    JournalDamage {
        file: path.to_path_buf(),
        position: walked.position as u64,
        sequence: walked.sequence,
        detail,
        is_known,
    }
}

/// Finds all intact groups in a file.
fn all_groups(bytes: &mut FileBytes, entry: &FileWithHeader) -> LaterGroups {
    let block = entry.header.block_bytes as usize;
    let end = bytes.len();
    let start = usize::try_from(entry.header.data_start()).unwrap_or(usize::MAX);
    search(bytes, entry.header.generation, block, start, end, 0)
}

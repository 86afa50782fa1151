//! Decides which ring file the next group goes to. Does no I/O.
//!
//! Invariants:
//! * A file is free only when a durable checkpoint covers every frame in it.
//! * Appends are admitted only while one free file remains for control frames and the next startup. A ring that has not
//!   grown yet reserves the end of its file instead. An admitted append may use the last free file, but never that
//!   reserved end.
//! * If no free file is large enough and a checkpoint covers the whole current file, the next generation reuses that
//!   file.

use super::{
    file::RingFile,
    header::{FileHeader, GenerationEnd},
    leftovers::Leftovers,
};
use cairn_base::clock::Monotonic;
use std::collections::VecDeque;

/// Maximum size of the reserve for control frames at the end of the last file.
const CONTROL_BYTES_MAX: u64 = 1 << 20;
/// Spacing of the marks that are used to count uncovered bytes.
const MARK_BYTES: u64 = 256 << 10;
/// This many in-place bytes count as one ring byte. Recovery need not read them, but it replays their frames, and their
/// indexes stay in memory until a checkpoint.
const IN_PLACE_WEIGHT: u64 = 8;

/// A file whose generation is over and whose frames are not all covered yet.
pub(super) struct UsedFile {
    pub(super) file: RingFile,
    /// A checkpoint that covers all frames below this sequence frees the file.
    pub(super) free_at: u64,
    /// Bytes of its groups.
    pub(super) bytes: u64,
}

/// The ring's files and the write position in the current one.
pub(super) struct Ring {
    used: VecDeque<UsedFile>,
    current: RingFile,
    /// The generation, position and sequence of the next group, and the previous frame's checksum.
    end: GenerationEnd,
    free: VecDeque<RingFile>,
    /// A checkpoint covers all frames below this sequence.
    covered: u64,
    /// Bytes of the groups that this process has written.
    journal_bytes: u64,
    /// The same with a share of the in-place bytes, and with the bytes that no checkpoint covered at startup.
    bytes_written: u64,
    bytes_covered: u64,
    /// (sequence, bytes written below it), ascending.
    marks: VecDeque<(u64, u64)>,
    /// The size of a waiting frame that fits in no free file.
    needed_bytes: Option<u64>,
    /// The last free file was started before the previous generation was covered. It is reserved for control frames and
    /// appends that were already admitted.
    in_reserve: bool,
    pub(super) leftovers: Leftovers,
    /// When to begin erasing the marked leftovers. `None` between passes.
    pub(super) erase_at: Option<Monotonic>,
}

impl Ring {
    /// Creates a ring that continues in `current` at `end`.
    pub(super) fn new(
        used: VecDeque<UsedFile>,
        current: RingFile,
        end: GenerationEnd,
        free: VecDeque<RingFile>,
        leftovers: Leftovers,
    ) -> Self {
        let bytes_written = used.iter().map(|used| used.bytes).sum();
        Self {
            used,
            end,
            current,
            free,
            covered: 0,
            journal_bytes: 0,
            bytes_written,
            bytes_covered: 0,
            marks: VecDeque::from([(end.sequence, bytes_written)]),
            needed_bytes: None,
            in_reserve: false,
            leftovers,
            erase_at: None,
        }
    }

    /// Returns a file whose frames are all covered by a checkpoint, for the first generation after startup.
    pub(super) fn take_covered(&mut self) -> Option<RingFile> {
        self.free.pop_front().or_else(|| self.all_covered().then(|| self.current.clone()))
    }

    /// Starts the first generation after startup, once its header is durable.
    pub(super) fn begin_first(&mut self, file: RingFile, header: &FileHeader) {
        self.begin(file, header);
        self.in_reserve = false;
    }

    /// The file that takes the next group.
    pub(super) fn current(&self) -> &RingFile {
        &self.current
    }

    /// Where the next group goes.
    pub(super) fn end(&self) -> GenerationEnd {
        self.end
    }

    /// The largest group that fits in the current file.
    pub(super) fn space(&self, has_appends: bool) -> u64 {
        let left = self.current.bytes.saturating_sub(self.end.position);
        let reserved = if has_appends && self.free.is_empty() { control_bytes(&self.current) } else { 0 };
        left.saturating_sub(reserved)
    }

    /// Bytes of appends that may still be admitted.
    pub(super) fn append_room(&self) -> u64 {
        let reuses_current = self.all_covered();
        // A fully covered current file counts as free.
        let reserved = self.free.iter().map(RingFile::capacity).min().filter(|_| !reuses_current);
        let ahead = self.free.iter().map(RingFile::capacity).sum::<u64>() - reserved.unwrap_or(0);
        if !self.free.is_empty() {
            return self.space(true) + ahead;
        }
        let current_room = if self.in_reserve { 0 } else { self.space(true) };
        let reused_room = if reuses_current {
            self.current.capacity().saturating_sub(control_bytes(&self.current))
        } else {
            0
        };
        current_room.max(reused_room)
    }

    fn all_covered(&self) -> bool {
        self.is_covered(self.end.sequence)
    }

    /// Whether a checkpoint covers all frames below this sequence.
    pub(super) fn is_covered(&self, below: u64) -> bool {
        self.covered >= below
    }

    /// Updates the leftovers with what the current generation has written.
    pub(super) fn record_written(&mut self) {
        self.leftovers.record_written(self.current.number, self.current.data_start(), self.end);
    }

    /// Whether to end a generation early because it is fully covered and more than half used. With few files, that is
    /// the only way to reclaim space.
    pub(super) fn wants_next_generation(&self) -> bool {
        let used = self.end.position.saturating_sub(self.current.data_start());
        self.all_covered() && used > self.current.capacity() / 2
    }

    /// Returns the file and header for the next generation, or `None` if no file has space for a group of this size.
    pub(super) fn next_generation(&mut self, group_bytes: u64) -> Option<(RingFile, FileHeader)> {
        // The largest file comes first, so that the smallest one is the reserve. Appends would soon fill that one.
        let largest = self.free.iter().map(RingFile::capacity).max().filter(|bytes| *bytes >= group_bytes);
        let free = self.free.iter().position(|file| Some(file.capacity()) == largest);
        let file = match free {
            Some(index) => self.free.remove(index)?,
            // Reuse it even if smaller files are free: [`Ring::needed_bytes`] relies on this.
            None if self.all_covered() && self.current.capacity() >= group_bytes => self.current.clone(),
            None => {
                self.needed_bytes = Some(group_bytes);
                return None;
            }
        };
        let header = FileHeader {
            generation: self.end.generation + 1,
            file_bytes: file.bytes,
            block_bytes: u32::try_from(file.block_bytes()).unwrap_or(u32::MAX),
            first_sequence: self.end.sequence,
            predecessor: self.end,
        };
        Some((file, header))
    }

    /// Starts the next generation, once its header is durable.
    pub(super) fn begin(&mut self, file: RingFile, header: &FileHeader) {
        self.record_written();
        let reuses_current = file.number == self.current.number;
        let before = std::mem::replace(&mut self.current, file);
        let bytes = self.end.position.saturating_sub(before.data_start());
        self.end = generation_start(&self.current, header);
        self.in_reserve = !reuses_current && self.free.is_empty();
        if !reuses_current {
            self.used.push_back(UsedFile { file: before, free_at: header.first_sequence, bytes });
            self.free_used();
        }
    }

    /// Records a written group, and the bytes that it left in place in the segments.
    pub(super) fn advance(&mut self, group_bytes: u64, in_place_bytes: u64, sequence: u64, chain: u32) {
        self.journal_bytes += group_bytes;
        self.bytes_written += group_bytes + in_place_bytes / IN_PLACE_WEIGHT;
        self.end = GenerationEnd { position: self.end.position + group_bytes, sequence, chain, ..self.end };
        assert!(self.end.position <= self.current.bytes, "a group was written beyond its journal file");
        if self.marks.back().is_none_or(|(_, bytes)| self.bytes_written - bytes >= MARK_BYTES) {
            self.marks.push_back((sequence, self.bytes_written));
        }
    }

    /// Records that a durable checkpoint covers all frames below `sequence`.
    pub(super) fn cover(&mut self, sequence: u64) {
        self.covered = self.covered.max(sequence);
        while self.marks.front().is_some_and(|(below, _)| *below <= sequence) {
            self.bytes_covered = self.marks.pop_front().map_or(self.bytes_covered, |(_, bytes)| bytes);
        }
        if self.all_covered() {
            self.bytes_covered = self.bytes_written;
        }
        self.free_used();
    }

    fn free_used(&mut self) {
        while self.used.front().is_some_and(|used| used.free_at <= self.covered) {
            self.free.extend(self.used.pop_front().map(|used| used.file));
        }
    }

    pub(super) fn journal_bytes(&self) -> u64 {
        self.journal_bytes
    }

    /// Bytes written since the last checkpoint, to a mark's precision.
    pub(super) fn bytes_uncovered(&self) -> u64 {
        self.bytes_written - self.bytes_covered
    }

    /// Adds a prepared file.
    pub(super) fn add(&mut self, file: RingFile) {
        if self.needed_bytes.is_some_and(|needed| needed <= file.capacity()) {
            self.needed_bytes = None;
        }
        self.free.push_back(file);
    }

    /// Records that a frame of this size is expected and fits in no file.
    pub(super) fn require_capacity(&mut self, bytes: u64) {
        let bytes = bytes.next_multiple_of(self.current.block_bytes());
        self.needed_bytes = self.needed_bytes.max(Some(bytes));
    }

    /// Returns the size of a waiting group that fits in no file.
    pub(super) fn needed_bytes(&self) -> Option<u64> {
        let all = self.free.iter().chain(self.used.iter().map(|used| &used.file)).chain([&self.current]);
        let largest = all.map(RingFile::capacity).max().unwrap_or(0);
        self.needed_bytes.filter(|needed| *needed > largest)
    }

    /// Whether a checkpoint would free a file.
    pub(super) fn has_used_files(&self) -> bool {
        !self.used.is_empty()
    }

    pub(super) fn free_files(&self) -> impl Iterator<Item = &RingFile> {
        self.free.iter()
    }

    /// Number of free files.
    pub(super) fn free_count(&self) -> usize {
        self.free.len()
    }

    /// Returns the total size of all files, and the capacity of the largest.
    pub(super) fn sizes(&self) -> (u64, u64) {
        let all = self.free.iter().chain(self.used.iter().map(|used| &used.file)).chain([&self.current]);
        all.fold((0, 0), |(sum, largest), file| (sum + file.bytes, file.capacity().max(largest)))
    }
}

/// Where a generation begins.
pub(super) fn generation_start(file: &RingFile, header: &FileHeader) -> GenerationEnd {
    GenerationEnd {
        generation: header.generation,
        position: file.data_start(),
        sequence: header.first_sequence,
        chain: header.predecessor.chain,
    }
}

/// Bytes reserved for control frames at the end of the last file.
pub(super) fn control_bytes(file: &RingFile) -> u64 {
    let block = file.block_bytes();
    let eighth = file.capacity() / 8;
    (eighth - eighth % block).min(CONTROL_BYTES_MAX).max(block)
}

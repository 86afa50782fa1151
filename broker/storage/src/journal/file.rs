//! A file of the ring. It is filled with zeros and synced before it gets its name, and is then reused for each new
//! generation.

use super::header::{FileHeader, HEADER_PAGES_BYTES, data_start};
use crate::segment::layout::{TEMPORARY_SUFFIX, journal_file_name};
use cairn_disk::{AlignedBuffer, Caching, Disk, DiskFile, DiskResult, OpenMode};
use std::{path::Path, sync::Arc};

/// The most bytes per write while zero-filling.
const ZERO_BYTES: usize = 8 << 20;

/// An open file of the ring.
#[derive(Clone)]
pub(super) struct RingFile {
    pub(super) number: u32,
    /// Usable bytes, a multiple of the block.
    pub(super) bytes: u64,
    pub(super) file: Arc<dyn DiskFile>,
}

impl RingFile {
    /// Opens an existing file.
    pub(super) fn open(disk: &dyn Disk, directory: &Path, number: u32, mode: OpenMode) -> DiskResult<Self> {
        let path = directory.join(journal_file_name(number));
        let file = disk.open(&path, mode, Caching::Direct)?;
        let bytes = file.len()?;
        Ok(Self { number, bytes: bytes - bytes % block_bytes(&*file), file })
    }

    /// The alignment of commit groups.
    pub(super) fn block_bytes(&self) -> u64 {
        block_bytes(&*self.file)
    }

    /// The position of the first group.
    pub(super) fn data_start(&self) -> u64 {
        data_start(self.block_bytes())
    }

    /// Bytes available for groups.
    pub(super) fn capacity(&self) -> u64 {
        self.bytes.saturating_sub(self.data_start())
    }

    /// Writes and syncs the header of a new generation.
    pub(super) fn begin(&self, header: &FileHeader) -> DiskResult<()> {
        write_header(&*self.file, header)?;
        self.file.sync_data()
    }
}

pub(super) fn write_header(file: &dyn DiskFile, header: &FileHeader) -> DiskResult<()> {
    let length = HEADER_PAGES_BYTES.next_multiple_of(file.block_bytes());
    let mut pages = AlignedBuffer::new(length)?;
    header.encode(pages.as_mut_slice());
    file.write_at(0, &[pages.as_slice().get(..length).unwrap_or_default()])
}

fn block_bytes(file: &dyn DiskFile) -> u64 {
    file.block_bytes() as u64
}

/// A ring file that is being prepared under a temporary name.
pub(super) struct UnfinishedFile {
    number: u32,
    file: Arc<dyn DiskFile>,
    bytes: u64,
    written: u64,
}

impl UnfinishedFile {
    /// Creates the file and allocates its space. Running out of space here is recoverable.
    pub(super) fn create(disk: &dyn Disk, directory: &Path, number: u32, bytes: u64) -> DiskResult<Self> {
        let path = directory.join(temporary_name(number));
        let file = disk.open(&path, OpenMode::CreateOrTruncate, Caching::Direct)?;
        let bytes = bytes.next_multiple_of(block_bytes(&*file));
        file.allocate(0, bytes)?;
        Ok(Self { number, file, bytes, written: 0 })
    }

    /// Writes up to `bytes_max` of zeros, and waits until the disk has them. Returns `true` if more remain.
    ///
    /// It does not sync, which would make the file system write the inodes of all recently appended segments each time.
    pub(super) fn write_zeros(&mut self, bytes_max: u64) -> DiskResult<bool> {
        // Large enough for a huge page, which the device receives as one range instead of hundreds.
        let buffer_bytes = usize::try_from(bytes_max).unwrap_or(ZERO_BYTES).clamp(2 << 20, ZERO_BYTES);
        let zeros = AlignedBuffer::new(buffer_bytes)?;
        let end = self.bytes.min(self.written.saturating_add(bytes_max));
        while self.written < end {
            let length = usize::try_from(end - self.written).unwrap_or(buffer_bytes).min(buffer_bytes);
            self.file.write_at(self.written, &[zeros.as_slice().get(..length).unwrap_or_default()])?;
            self.written += length as u64;
        }
        // For a file system without direct I/O.
        self.file.start_writeback(0, end)?;
        self.file.finish_writeback(0, end)?;
        Ok(self.written < self.bytes)
    }

    /// Writes the header of the file's first generation over the leading zeros.
    pub(super) fn write_header(&self, header: &FileHeader) -> DiskResult<()> {
        assert!(self.written == self.bytes, "zero-filling would overwrite the journal file's header");
        write_header(&*self.file, header)
    }

    /// Syncs what was written and gives the file its name, durably.
    pub(super) fn finish(self, disk: &dyn Disk, directory: &Path) -> DiskResult<RingFile> {
        assert!(self.written == self.bytes, "a journal file is used before all its blocks were written");
        self.file.sync_data()?;
        drop(self.file);
        let name = directory.join(journal_file_name(self.number));
        disk.rename(&directory.join(temporary_name(self.number)), &name)?;
        // Before the file takes frames: a power failure could undo the rename, and startup removes temporary files.
        disk.sync_dir(directory)?;
        RingFile::open(disk, directory, self.number, OpenMode::ReadWrite)
    }

    /// Removes the file to free its space. A failure is harmless, because the next startup removes it.
    pub(super) fn discard(disk: &dyn Disk, directory: &Path, number: u32) {
        let path = directory.join(temporary_name(number));
        if let Err(error) = disk.remove_file(&path) {
            tracing::debug!(%error, "cannot remove an unfinished journal file");
        }
    }

    pub(super) fn number(&self) -> u32 {
        self.number
    }

    /// The zeros that are still to be written.
    pub(super) fn missing_bytes(&self) -> u64 {
        self.bytes - self.written
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn block_bytes(&self) -> u64 {
        block_bytes(&*self.file)
    }
}

fn temporary_name(number: u32) -> String {
    format!("{}{TEMPORARY_SUFFIX}", journal_file_name(number))
}

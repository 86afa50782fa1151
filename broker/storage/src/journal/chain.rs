//! Determines which ring files recovery must read, and in which order. Starts at the highest generation and follows the
//! predecessors in the file headers, until the checkpoint covers everything earlier.

use super::{
    file::RingFile,
    header::{FileHeader, HEADER_PAGES_BYTES, HeaderPage, PAGE_BYTES, choose_header},
};
use crate::{OpenError, segment::layout::journal_file_number};
use cairn_disk::{AlignedBuffer, Disk, OpenMode};
use std::path::{Path, PathBuf};

/// A ring file and its header.
pub(super) struct FileWithHeader {
    pub(super) file: RingFile,
    pub(super) header: FileHeader,
}

/// All files of a ring.
#[derive(Default)]
pub(super) struct RingFiles {
    /// Files that hold a generation, in generation order.
    pub(super) with_header: Vec<FileWithHeader>,
    /// Files that have never held a generation.
    pub(super) blank: Vec<RingFile>,
    pub(super) minor_damage: Vec<(PathBuf, u64, String)>,
}

impl RingFiles {
    /// Reads the headers of all files.
    pub(super) fn read(disk: &dyn Disk, directory: &Path, mode: OpenMode) -> Result<Self, OpenError> {
        let mut files = Self::default();
        if !disk.exists(directory)? {
            return Ok(files);
        }
        for entry in disk.read_dir(directory)? {
            if let Some(number) = journal_file_number(&entry.name) {
                files.read_one(RingFile::open(disk, directory, number, mode)?)?;
            }
        }
        files.with_header.sort_by_key(|entry| entry.header.generation);
        for (lower, higher) in files.with_header.iter().zip(files.with_header.iter().skip(1)) {
            if lower.header.generation == higher.header.generation {
                let detail = format!(
                    "the file has the same generation as {}: one of the two is a copy, move it away",
                    lower.file.file.path().display()
                );
                return Err(damaged(&higher.file, 0, detail));
            }
        }
        Ok(files)
    }

    fn read_one(&mut self, file: RingFile) -> Result<(), OpenError> {
        if file.bytes < file.data_start() {
            // The file had its full size when it was given its name.
            let detail = "the journal file is truncated within its header: move it away to start without the frames that it \
                          may have held";
            return Err(damaged(&file, 0, detail.to_string()));
        }
        let (page, damaged_at) = choose_header(read_pages(&file)?);
        if let Some(position) = damaged_at {
            let detail = "one copy of the file's header is corrupt, the other was used".to_string();
            self.minor_damage.push((file.file.path().to_path_buf(), position, detail));
        }
        match page {
            HeaderPage::Blank => self.blank.push(file),
            HeaderPage::Valid(header) => self.with_header.push(FileWithHeader { file, header }),
            HeaderPage::Newer(found) => {
                let file = file.file.path().to_path_buf();
                return Err(OpenError::NewerFormat { file, found, known: super::header::JOURNAL_FORMAT });
            }
            HeaderPage::Damaged => {
                let detail = "both copies of the journal file's header are corrupt: move the file away to start \
                              without the frames that it may hold";
                return Err(damaged(&file, 0, detail.to_string()));
            }
        }
        Ok(())
    }

    /// Returns indexes into `self.with_header`, oldest first, of the files that may hold a frame with a sequence of at
    /// least `from`. The chain ends early if a predecessor is missing.
    pub(super) fn chain(&self, from: u64) -> Vec<usize> {
        let mut chain = Vec::new();
        let mut next = self.with_header.len().checked_sub(1);
        while let Some(index) = next {
            chain.push(index);
            let Some(header) = self.with_header.get(index).map(|entry| entry.header) else { break };
            next = if header.first_sequence > from {
                self.index_of(header.predecessor.generation)
            } else {
                None
            };
        }
        chain.reverse();
        chain
    }

    fn index_of(&self, generation: u64) -> Option<usize> {
        self.with_header.iter().position(|entry| entry.header.generation == generation)
    }
}

/// Reads the two header pages. An unreadable page is treated like one with a bad checksum.
fn read_pages(file: &RingFile) -> Result<[HeaderPage; 2], OpenError> {
    let block = file.file.block_bytes();
    let length = HEADER_PAGES_BYTES.next_multiple_of(block);
    let mut pages = AlignedBuffer::new(length)?;
    let mut is_read = [false; 2];
    for (index, read) in is_read.iter_mut().enumerate() {
        // A block may be larger than a page. It is then read once for each page in it.
        let start = index * PAGE_BYTES - (index * PAGE_BYTES) % block;
        let into = pages.as_mut_slice().get_mut(start..start + block).unwrap_or_default();
        *read = match file.file.read_at(start as u64, into) {
            Err(error) if !error.implies_corruption() => return Err(error.into()),
            count => count.is_ok_and(|count| count == block),
        };
    }
    let page = |index: usize, is_read: bool| {
        let bytes = pages.as_slice().get(index * PAGE_BYTES..(index + 1) * PAGE_BYTES).filter(|_| is_read);
        bytes.map_or(HeaderPage::Damaged, FileHeader::decode)
    };
    let [first, second] = is_read;
    Ok([page(0, first), page(1, second)])
}

fn damaged(file: &RingFile, position: u64, detail: String) -> OpenError {
    OpenError::Damaged { file: file.file.path().to_path_buf(), position, detail }
}

//! Buffers one journal file during recovery. Reads it with direct I/O from the start, only as far as needed, and each
//! byte once. Unreadable ranges appear as zeros and are recorded.

use bytes::Bytes;
use cairn_disk::{AlignedBuffer, DiskError, DiskFile, DiskResult};
use std::sync::Arc;

/// Reads double within these sizes, so that a short journal costs little and a long one keeps the disk busy.
const READ_BYTES_MIN: usize = 1 << 20;
const READ_BYTES_MAX: usize = 8 << 20;

/// The part of a file that has been read so far.
pub(super) struct FileBytes {
    file: Option<Arc<dyn DiskFile>>,
    buffer: AlignedBuffer,
    length: usize,
    filled: usize,
    block_bytes: usize,
    /// The position and error of the last failed read.
    unreadable: Option<(usize, String)>,
    /// The first error that does not imply corruption.
    error: Option<DiskError>,
}

impl FileBytes {
    /// Reserves address space for the whole file, but reads nothing yet.
    pub(super) fn new(file: Arc<dyn DiskFile>) -> DiskResult<Self> {
        let block_bytes = file.block_bytes();
        let length = usize::try_from(file.len()?).unwrap_or(usize::MAX);
        let length = length - length % block_bytes;
        let buffer = AlignedBuffer::new(length)?;
        Ok(Self { file: Some(file), buffer, length, filled: 0, block_bytes, unreadable: None, error: None })
    }

    /// Wraps content that is already in memory.
    pub(super) fn from_slice(content: &[u8]) -> DiskResult<Self> {
        let length = content.len();
        let mut buffer = AlignedBuffer::new(length)?;
        if let Some(target) = buffer.as_mut_slice().get_mut(..length) {
            target.copy_from_slice(content);
        }
        Ok(Self {
            file: None,
            buffer,
            length,
            filled: length,
            block_bytes: 4096,
            unreadable: None,
            error: None,
        })
    }

    /// The file's length in bytes.
    pub(super) fn len(&self) -> usize {
        self.length
    }

    /// Bytes read from the disk.
    pub(super) fn bytes_read(&self) -> u64 {
        self.filled as u64
    }

    /// Returns the range, or `None` if it extends beyond the end of the file.
    pub(super) fn get(&mut self, start: usize, length: usize) -> Option<&[u8]> {
        let end = start.checked_add(length).filter(|end| *end <= self.length)?;
        while self.filled < end {
            self.read_more();
        }
        self.buffer.as_slice().get(start..end)
    }

    fn read_more(&mut self) {
        let end = self.length.min(self.filled + self.filled.clamp(READ_BYTES_MIN, READ_BYTES_MAX));
        if let Some(detail) = self.read(self.filled, end) {
            // Retry block by block, to lose as little as possible.
            let mut block = self.filled;
            while block < end {
                let failed = self.read(block, end.min(block + self.block_bytes)).is_some();
                if failed {
                    self.unreadable = Some((block, detail.clone()));
                }
                block += self.block_bytes;
            }
        }
        self.filled = end;
    }

    /// Reads one range. Returns a description of any failure. After an I/O error the range is zeroed.
    fn read(&mut self, start: usize, end: usize) -> Option<String> {
        let file = self.file.as_ref()?;
        let into = self.buffer.as_mut_slice().get_mut(start..end)?;
        let wanted = into.len();
        match file.read_at(start as u64, into) {
            Ok(read) if read == wanted => None,
            Ok(_) => Some("the file is shorter than it was".to_string()),
            Err(error) => {
                into.fill(0);
                if !error.implies_corruption() {
                    self.error.get_or_insert_with(|| error.clone());
                }
                Some(error.to_string())
            }
        }
    }

    /// Returns the error of a failed read at or after `position`.
    pub(super) fn unreadable_from(&self, position: usize) -> Option<&str> {
        let (at, detail) = self.unreadable.as_ref()?;
        (*at + self.block_bytes > position).then_some(detail)
    }

    /// Converts the buffer into shared bytes. Any slice keeps the whole buffer alive.
    ///
    /// # Errors
    /// A read failed although the file may be intact, so nothing may be concluded from the bytes.
    pub(super) fn into_bytes(self) -> DiskResult<Bytes> {
        self.error.map_or_else(|| Ok(Bytes::from_owner(Owner(self.buffer))), Err)
    }
}

struct Owner(AlignedBuffer);

impl AsRef<[u8]> for Owner {
    fn as_ref(&self) -> &[u8] {
        self.0.as_slice()
    }
}

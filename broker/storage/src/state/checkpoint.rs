//! The checkpoint file: the state of every log in the store, and the frame sequence below which the journal is no
//! longer needed. The file holds its content twice, each copy with its own checksum, and is replaced atomically.
//!
//! Recovery scans no segments, so with one copy a bad sector would prevent the startup. The second copy needs no further
//! sync.
//!
//! Each copy has this layout, with little-endian numbers and sizes in bytes:
//!
//! ```text
//! "CAIRNCKP", format 1 (4), content length (8), CRC-32 of the format and the content (4), then the content:
//! the frame sequence that the checkpoint covers (8)
//! count (4), each deleted log whose files may remain: id (8), cause (1)
//! count (4), each log in ascending order: id (8), entry length (4), entry
//! ```

use crate::{
    DeletionCause, OpenError,
    decode::{Cursor, DecodeError, encode_count},
};
use cairn_base::ids::LogId;
use cairn_disk::{Disk, DiskError, DiskErrorKind, DiskResult, read_file};
use std::{collections::BTreeMap, path::Path};

/// File name of the checkpoint in the store's directory.
pub(crate) const CHECKPOINT_FILE: &str = "checkpoint";
const MAGIC: [u8; 8] = *b"CAIRNCKP";
/// The newest format that this build can read.
const FORMAT: u32 = 1;
/// Magic, format, length, checksum.
const HEADER_BYTES: usize = 8 + 4 + 8 + 4;
/// Size limit for writing and reading the file. A checkpoint of a million large logs fits.
const FILE_BYTES_MAX: usize = 2 << 30;

/// The content of a checkpoint.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Checkpoint {
    /// The checkpoint includes the effect of every frame below this sequence.
    pub(crate) covers: u64,
    /// Deleted logs whose files may still exist.
    pub(crate) deleted: BTreeMap<LogId, DeletionCause>,
    /// The encoded entry of every log.
    pub(crate) logs: BTreeMap<LogId, Box<[u8]>>,
}

/// A checkpoint read from disk.
#[derive(Debug)]
pub(crate) struct LoadedCheckpoint {
    pub(crate) checkpoint: Checkpoint,
    /// Position and description of the corruption, if one of the two copies is corrupt.
    pub(crate) damaged_copy: Option<(u64, String)>,
}

impl Checkpoint {
    /// Encodes the complete file, with both copies.
    pub(crate) fn encode_file(&self) -> Vec<u8> {
        Self::encode_copies(&self.encode())
    }

    /// Checks, before writing, that the file will be small enough for recovery to read.
    ///
    /// # Errors
    /// `TooLarge`: the existing checkpoint must stay in place.
    pub(crate) fn check_size(&self, store: &Path) -> DiskResult<()> {
        self.check_size_limit(store, FILE_BYTES_MAX)
    }

    fn check_size_limit(&self, store: &Path, bytes_max: usize) -> DiskResult<()> {
        let bytes = 2 * (HEADER_BYTES + self.content_bytes());
        if bytes <= bytes_max {
            return Ok(());
        }
        let error = DiskError::too_large(&store.join(CHECKPOINT_FILE), bytes, bytes_max);
        Err(DiskError { operation: "replace", ..error })
    }

    /// Returns the size of one copy without its header.
    fn content_bytes(&self) -> usize {
        let logs_bytes: usize = self.logs.values().map(|entry| 12 + entry.len()).sum();
        16 + 9 * self.deleted.len() + logs_bytes
    }

    /// Builds a file with two valid copies of `content`.
    pub(crate) fn encode_copies(content: &[u8]) -> Vec<u8> {
        let mut file = Vec::with_capacity(2 * (HEADER_BYTES + content.len()));
        for _ in 0..2 {
            file.extend_from_slice(&MAGIC);
            file.extend_from_slice(&FORMAT.to_le_bytes());
            file.extend_from_slice(&(content.len() as u64).to_le_bytes());
            file.extend_from_slice(&checksum(FORMAT, content).to_le_bytes());
            file.extend_from_slice(content);
        }
        file
    }

    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.content_bytes());
        out.extend_from_slice(&self.covers.to_le_bytes());
        out.extend_from_slice(&encode_count(self.deleted.len()));
        for (log, cause) in &self.deleted {
            out.extend_from_slice(&log.get().to_le_bytes());
            out.push(cause.code());
        }
        out.extend_from_slice(&encode_count(self.logs.len()));
        for (log, entry) in &self.logs {
            out.extend_from_slice(&log.get().to_le_bytes());
            out.extend_from_slice(&encode_count(entry.len()));
            out.extend_from_slice(entry);
        }
        out
    }

    fn decode(content: &[u8]) -> Result<Self, DecodeError> {
        let mut bytes = Cursor::new(content);
        let mut found = Self { covers: bytes.u64()?, ..Self::default() };
        for _ in 0..bytes.count(9)? {
            let before = bytes;
            let log = LogId(bytes.u64()?);
            let cause = bytes.u8()?;
            let cause =
                DeletionCause::from_code(cause).ok_or_else(|| before.error("unknown deletion cause"))?;
            found.deleted.insert(log, cause);
        }
        for _ in 0..bytes.count(12)? {
            let before = bytes;
            let log = LogId(bytes.u64()?);
            let length = bytes.count(1)?;
            if found.logs.last_key_value().is_some_and(|(last, _)| *last >= log) {
                return Err(before.error("log ids do not increase"));
            }
            found.logs.insert(log, bytes.take(length)?.into());
        }
        bytes.finish()?;
        Ok(found)
    }

    /// Reads a store's checkpoint. Returns `None` if there is none.
    ///
    /// # Errors
    /// Both copies are corrupt, the format is newer than this build supports, or I/O fails.
    pub(crate) fn read(disk: &dyn Disk, store: &Path) -> Result<Option<LoadedCheckpoint>, OpenError> {
        let path = store.join(CHECKPOINT_FILE);
        let file = match read_file(disk, &path, FILE_BYTES_MAX) {
            Ok(file) => file,
            Err(error) if error.kind == DiskErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        Self::decode_file(&path, &file).map(Some)
    }

    /// Decodes a complete checkpoint file.
    pub(crate) fn decode_file(path: &Path, file: &[u8]) -> Result<LoadedCheckpoint, OpenError> {
        let (first, second) = file.split_at(file.len() / 2);
        let second_start = first.len();
        let first = verify_copy(path, first, 0)?;
        let second = verify_copy(path, second, second_start)?;
        let (content, damaged_copy) = match (first, second) {
            (Ok(content), Ok(_)) => (content, None),
            (Ok(content), Err(damage)) | (Err(damage), Ok(content)) => (content, Some(damage)),
            (Err((position, first)), Err((_, second))) => {
                let detail = format!(
                    "both copies are unreadable (first: {first}; second: {second}). Nothing was changed: restore this file, or \
                     restore the directory from a replica or a backup"
                );
                return Err(OpenError::Damaged { file: path.to_path_buf(), position, detail });
            }
        };
        match Self::decode(content) {
            Ok(checkpoint) => Ok(LoadedCheckpoint { checkpoint, damaged_copy }),
            Err(error) => {
                let position = (HEADER_BYTES + error.at) as u64;
                let detail = error.to_string();
                Err(OpenError::Damaged { file: path.to_path_buf(), position, detail })
            }
        }
    }
}

/// Position and description of the corruption in one copy.
type CopyDamage = (u64, String);

/// Returns the content of one copy if its checksum matches, or else the position and description of the corruption.
fn verify_copy<'a>(
    path: &Path,
    copy: &'a [u8],
    at: usize,
) -> Result<Result<&'a [u8], CopyDamage>, OpenError> {
    let damaged = |error: DecodeError| Ok(Err(((at + error.at) as u64, error.to_string())));
    let mut bytes = Cursor::new(copy);
    let header = (|| Ok((bytes.array::<8>()?, bytes.u32()?, bytes.u64()?, bytes.u32()?)))();
    let (magic, format, length, stored) = match header {
        Ok(header) => header,
        Err(error) => return damaged(error),
    };
    let content = bytes.rest();
    if magic != MAGIC || usize::try_from(length) != Ok(content.len()) {
        return damaged(DecodeError { at: 0, detail: "the checkpoint header has the wrong magic or length" });
    }
    if checksum(format, content) != stored {
        return damaged(DecodeError { at: HEADER_BYTES, detail: "the checksum does not match" });
    }
    if format > FORMAT {
        return Err(OpenError::NewerFormat { file: path.to_path_buf(), found: format, known: FORMAT });
    }
    Ok(Ok(content))
}

fn checksum(format: u32, content: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&format.to_le_bytes());
    hasher.update(&(content.len() as u64).to_le_bytes());
    hasher.update(content);
    hasher.finalize()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checkpoint_over_the_size_limit_is_rejected() {
        let checkpoint = Checkpoint {
            covers: 7,
            deleted: BTreeMap::from([(LogId(1), DeletionCause::Moved)]),
            logs: BTreeMap::from([(LogId(2), [0_u8; 100].into()), (LogId(3), [0_u8; 30].into())]),
        };
        let store = Path::new("store");
        let bytes = checkpoint.encode_file().len();
        assert!(checkpoint.check_size_limit(store, bytes).is_ok());
        let error = checkpoint.check_size_limit(store, bytes - 1).expect_err("one byte too many");
        assert_eq!(error.kind, DiskErrorKind::TooLarge);
    }
}

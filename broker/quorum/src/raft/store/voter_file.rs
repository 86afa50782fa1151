//! A voter's persistent state: its node id, its vote and its last purged entry. The file is replaced atomically and is
//! written before a vote is sent. A single voter that never had peers needs no file.
//!
//! ```text
//! bytes 0..8   "CAIRNVOT"
//!       8..12  format (u32)
//!       12..16 CRC-32 of all later bytes (u32)
//!       16..   node, then vote (term, candidate, committed) and last purged entry (term, index), each after a presence flag
//! ```
//! Numbers are big-endian.

use crate::{
    MetadataError,
    raft::codec::{
        ids::{read_log_id, read_vote, write_log_id, write_vote},
        types::{LogId, NodeId, Vote},
        wire::{Malformed, Reader, Writer},
    },
};
use bytes::Bytes;
use cairn_disk::{Disk, DiskErrorKind, DiskResult, read_file, replace_file};
use std::path::Path;

const FILE: &str = "voter";
const MAGIC: u64 = u64::from_be_bytes(*b"CAIRNVOT");
const FORMAT: u32 = 1;
const BYTES_MAX: usize = 4096;

/// The file's content.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct VoterRecord {
    pub(crate) node: NodeId,
    pub(crate) vote: Option<Vote>,
    pub(crate) purged: Option<LogId>,
}

impl VoterRecord {
    fn encode(&self) -> Bytes {
        let mut body = Writer::default();
        body.u64(self.node);
        write_vote(&mut body, self.vote.as_ref());
        write_log_id(&mut body, self.purged.as_ref());
        let body = body.finish();
        let mut file = Writer::default();
        file.u64(MAGIC).u32(FORMAT).u32(crc32fast::hash(&body));
        file.0.extend_from_slice(&body);
        file.finish()
    }

    /// Fails with `Err(Ok(format))` for a file of a newer version.
    fn decode(bytes: Vec<u8>) -> Result<Self, Result<u32, Malformed>> {
        let mut reader = Reader(bytes.into());
        let mut header = || Ok((reader.u64()?, reader.u32()?, reader.u32()?));
        let (magic, format, crc) = header().map_err(Err)?;
        if magic != MAGIC {
            return Err(Err(Malformed("byte 0: wrong magic number")));
        }
        if crc != crc32fast::hash(&reader.0) {
            return Err(Err(Malformed("byte 12: checksum mismatch")));
        }
        if format != FORMAT {
            return Err(Ok(format));
        }
        let mut body = || {
            let record = Self {
                node: reader.u64()?,
                vote: read_vote(&mut reader)?,
                purged: read_log_id(&mut reader)?,
            };
            reader.end()?;
            Ok(record)
        };
        body().map_err(Err)
    }

    /// Reads the file. Returns `None` if it does not exist.
    pub(crate) fn read(disk: &dyn Disk, directory: &Path) -> Result<Option<Self>, MetadataError> {
        let file = directory.join(FILE);
        let bytes = match read_file(disk, &file, BYTES_MAX) {
            Ok(bytes) => bytes,
            Err(error) if error.kind == DiskErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        match Self::decode(bytes) {
            Ok(record) => Ok(Some(record)),
            Err(Ok(found)) => Err(MetadataError::NewerFormat { file, found, known: FORMAT }),
            Err(Err(error)) => Err(MetadataError::Damaged { file, detail: error.0.into() }),
        }
    }

    pub(in crate::raft) fn write(&self, disk: &dyn Disk, directory: &Path) -> DiskResult<()> {
        replace_file(disk, directory, FILE, &self.encode())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::codec::types::log_id;

    fn sample() -> VoterRecord {
        VoterRecord { node: 7, vote: Some(Vote::new_committed(3, 9)), purged: Some(log_id(2, 44)) }
    }

    /// Changing these bytes changes the format, and an old directory must still open.
    #[test]
    fn the_bytes_are_as_documented() {
        let hex: String = sample().encode().iter().map(|byte| format!("{byte:02x}")).collect();
        let body = "0000000000000007010000000000000003010000000000000009010100000000000000020000000000000\
                    02c";
        assert!(hex.starts_with("434149524e564f5400000001"), "{hex}");
        assert_eq!(&hex[32..], body.replace(char::is_whitespace, ""));
    }

    #[test]
    fn every_bit_flip_and_truncation_is_detected() {
        for record in [sample(), VoterRecord { node: 1, ..VoterRecord::default() }] {
            let intact = record.encode().to_vec();
            assert_eq!(VoterRecord::decode(intact.clone()), Ok(record));
            for byte in 0..intact.len() {
                for bit in 0..8 {
                    let mut damaged = intact.clone();
                    damaged[byte] ^= 1 << bit;
                    assert!(VoterRecord::decode(damaged).is_err(), "a flipped bit");
                }
                assert!(VoterRecord::decode(intact[..byte].to_vec()).is_err(), "a truncated file");
            }
        }
    }
}

//! Proofs that one record is in a tree (c2sp.org/tlog-proof). The `extra` line holds the record's entry. Does no I/O.

use super::Quorum;
use crate::{
    Checkpoint, Cosignature, Entry, EntryRecord, FormatError, Hash, PublicKey, SignedCheckpoint,
    checkpoint::parse_hash,
    leaf_hash, node_hash,
    note::{check_line_ends, normalized},
    syntax::parse_count,
};
use base64::{Engine as _, display::Base64Display, engine::general_purpose::STANDARD};
use bytes::Bytes;
use std::fmt;

const HEADER: &str = "c2sp.org/tlog-proof@v1";
/// A tree has fewer than 2^63 leaves.
const HASHES_MAX: usize = 63;

/// An entry, the path from its leaf to the root, and the checkpoint with that root. It displays as the contents of its file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proof {
    pub(super) entry: Bytes,
    pub(super) index: u64,
    pub(super) path: Vec<Hash>,
    pub(super) checkpoint: SignedCheckpoint,
}

/// What a valid proof shows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProvenRecord {
    /// The checkpoint, whose origin names the topic and partition.
    pub checkpoint: Checkpoint,
    /// The record.
    pub record: EntryRecord,
    /// The valid cosignatures by the quorum's witnesses.
    pub cosignatures: Vec<Cosignature>,
}

impl Proof {
    /// The size limit of a proof's file.
    pub const MAX_BYTES: usize = 256 << 20;
    /// The size limit of an entry, which leaves room for the rest of the proof.
    pub(super) const ENTRY_BYTES_MAX: usize = (Self::MAX_BYTES - (1 << 20)) / 4 * 3;

    /// Parses a proof without checking it.
    ///
    /// # Errors
    /// Fails if `bytes` is malformed or too large.
    pub fn parse(bytes: &[u8]) -> Result<Self, FormatError> {
        let expected = |what: &str| FormatError::new(format!("expected {what}"));
        if bytes.len() > Self::MAX_BYTES {
            return Err(expected(&format!("at most {} MiB", Self::MAX_BYTES >> 20)));
        }
        let text = cairn_values::file::text(bytes).map_err(|error| FormatError::new(error.to_string()))?;
        let text = normalized(&text);
        check_line_ends(text.trim_ascii_end())?;
        let text = text.strip_prefix(HEADER).and_then(|text| text.strip_prefix('\n'));
        let text = text.ok_or_else(|| expected(&format!("the first line {HEADER}")))?;
        let (head, checkpoint) =
            text.split_once("\n\n").ok_or_else(|| expected("a checkpoint after an empty line"))?;
        // Pasting a proof, or storing it in a shell variable, changes its last line ends.
        let checkpoint = SignedCheckpoint::parse(format!("{}\n", checkpoint.trim_ascii_end()).as_bytes())?;
        let mut lines = head.split('\n');
        let entry = lines.next().and_then(|line| STANDARD.decode(line.strip_prefix("extra ")?).ok());
        let entry = entry.ok_or_else(|| expected("an extra line with the record in base64"))?.into();
        let index = lines.next().and_then(|line| parse_count(line.strip_prefix("index ")?));
        let index = index.ok_or_else(|| expected("an index line"))?;
        let path = lines.by_ref().take(HASHES_MAX).map(parse_hash).collect::<Option<_>>();
        let path = path.filter(|_| lines.next().is_none());
        let path = path.ok_or_else(|| expected(&format!("up to {HASHES_MAX} hashes in base64")))?;
        Ok(Self { entry, index, path, checkpoint })
    }

    /// Returns the record if the sealer with `key` sealed it, and the quorum cosigned its checkpoint.
    ///
    /// # Errors
    /// Fails if a signature is missing or invalid, or the entry is not a record in the checkpoint's tree.
    pub fn check(&self, key: &PublicKey, quorum: &Quorum) -> Result<ProvenRecord, FormatError> {
        let checkpoint = self.checkpoint.verify(key)?.clone();
        let cosignatures = quorum.check(&self.checkpoint)?;
        if root_from(leaf_hash(&self.entry), self.index, checkpoint.size, &self.path) != Some(checkpoint.root)
        {
            return Err(FormatError::new("the record is not in the checkpoint's tree"));
        }
        let offset = checkpoint.origin.tree.first_offset.saturating_add_unsigned(self.index);
        match Entry::decode(self.entry.clone()).map_err(|error| FormatError::new(error.to_string()))? {
            Entry::Record(record) if record.offset == offset => {
                Ok(ProvenRecord { checkpoint, record, cosignatures })
            }
            _ => Err(FormatError::new(format!("its entry is not a record at offset {offset}"))),
        }
    }
}

/// Returns the root of a tree with `size` leaves, given one leaf and its siblings from the bottom up. Returns `None` if the number of
/// siblings is wrong.
fn root_from(leaf: Hash, index: u64, size: u64, path: &[Hash]) -> Option<Hash> {
    if size == 1 || index >= size {
        return (index < size && path.is_empty()).then_some(leaf);
    }
    let left_size = 1 << (size - 1).ilog2();
    let (sibling, below) = path.split_last()?;
    Some(match index.checked_sub(left_size) {
        None => node_hash(&root_from(leaf, index, left_size, below)?, sibling),
        Some(index) => node_hash(sibling, &root_from(leaf, index, size - left_size, below)?),
    })
}

impl fmt::Display for Proof {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            formatter,
            "{HEADER}\nextra {}\nindex {}",
            Base64Display::new(&self.entry, &STANDARD),
            self.index
        )?;
        self.path.iter().try_for_each(|hash| writeln!(formatter, "{}", STANDARD.encode(hash)))?;
        write!(formatter, "\n{}", self.checkpoint)
    }
}

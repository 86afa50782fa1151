//! Checkpoints (c2sp.org/tlog-checkpoint): a tree's origin, size and root hash, as the text of a signed note.

use crate::{
    Cosignature, FormatError, Hash, Origin, PublicKey, SigningKey, WitnessKey,
    note::{Note, check_line_ends, normalized},
    syntax::parse_count,
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use std::fmt;

/// The state of a tree at one size.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checkpoint {
    /// The tree's name.
    pub origin: Origin,
    /// The number of leaves.
    pub size: u64,
    /// The root hash.
    pub root: Hash,
}

impl Checkpoint {
    /// Returns the offset after the last leaf.
    #[must_use]
    pub fn end_offset(&self) -> i64 {
        self.origin.tree.first_offset.saturating_add_unsigned(self.size)
    }

    /// Signs the checkpoint under its origin's name.
    #[must_use]
    pub fn sign(&self, key: &SigningKey) -> SignedCheckpoint {
        let text = format!("{}\n{}\n{}\n", self.origin, self.size, STANDARD.encode(self.root));
        SignedCheckpoint { note: key.sign(&self.origin.to_string(), &text), checkpoint: self.clone() }
    }

    fn parse(text: &str) -> Result<Self, FormatError> {
        let malformed = || FormatError::new("a checkpoint must consist of an origin, a size and a root hash");
        let mut lines = text.split_terminator('\n');
        let origin: Origin = lines.next().ok_or_else(malformed)?.parse()?;
        let has_offsets = |size: &u64| origin.tree.first_offset.checked_add_unsigned(*size).is_some();
        let size = lines.next().and_then(parse_count).filter(has_offsets).ok_or_else(malformed)?;
        let root = lines.next().and_then(parse_hash).ok_or_else(malformed)?;
        if lines.next().is_some() {
            return Err(FormatError::new("the checkpoint has extension lines, which need a newer release"));
        }
        Ok(Self { origin, size, root })
    }
}

/// A checkpoint with its signatures. It displays as the contents of its file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignedCheckpoint {
    note: Note,
    checkpoint: Checkpoint,
}

impl SignedCheckpoint {
    /// The size limit of a checkpoint with its signatures.
    pub const MAX_BYTES: usize = Note::MAX_BYTES;

    /// Parses a checkpoint without verifying its signatures.
    ///
    /// # Errors
    /// Fails if `bytes` is malformed or too large.
    pub fn parse(bytes: &[u8]) -> Result<Self, FormatError> {
        let text = cairn_values::file::text(bytes).map_err(|error| FormatError::new(error.to_string()))?;
        check_line_ends(&normalized(&text))?;
        let note: Note = text.parse()?;
        Ok(Self { checkpoint: Checkpoint::parse(note.unverified_text())?, note })
    }

    /// Returns the checkpoint if `key` signed it. The caller must check that its origin names the expected tree.
    ///
    /// # Errors
    /// Fails if the signature is missing or invalid, or if the origin does not start with the key's name.
    pub fn verify(&self, key: &PublicKey) -> Result<&Checkpoint, FormatError> {
        let origin = &self.checkpoint.origin;
        if origin.name != key.name() {
            let reason = format!("it belongs to a key named {}, not {}", origin.name, key.name());
            return Err(FormatError::new(reason));
        }
        self.note.open(key, &origin.to_string()).map(|_| &self.checkpoint)
    }

    /// Returns the checkpoint without checking a signature.
    #[must_use]
    pub fn unverified(&self) -> &Checkpoint {
        &self.checkpoint
    }

    /// Adds the cosignature of `witness` from the signature lines in `response`, and removes its earlier one.
    ///
    /// # Errors
    /// Fails if the response has no valid cosignature of this checkpoint by `witness`.
    pub fn add_cosignature(&mut self, response: &[u8], witness: &WitnessKey) -> Result<(), FormatError> {
        self.note.add_cosignature(&String::from_utf8_lossy(response), witness)
    }

    /// Returns the valid cosignatures by `witnesses`. A key counts once, however often the note or the list repeats it.
    #[must_use]
    pub fn cosignatures(&self, witnesses: &[WitnessKey]) -> Vec<Cosignature> {
        self.note.cosignatures(witnesses)
    }
}

impl fmt::Display for SignedCheckpoint {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.note.fmt(formatter)
    }
}

/// Parses a hash in base64.
pub(crate) fn parse_hash(text: &str) -> Option<Hash> {
    if text.len() == 44 { STANDARD.decode(text).ok()?.try_into().ok() } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn changed_line_ends_are_named() {
        for text in ["a\nb \n", "a\nb\rc\r"] {
            let error = SignedCheckpoint::parse(text.as_bytes()).err().unwrap();
            assert!(error.to_string().contains("line 2 ends in white space"), "{text:?}");
        }
    }

    #[test]
    fn checkpoint_verifies_only_with_its_key_and_name() {
        let [key, other] = ["a", "a"].map(|name| SigningKey::generate(name).unwrap());
        let mut checkpoint = Checkpoint { origin: "a/t/0/1-0-5".parse().unwrap(), size: 3, root: [9; 32] };
        let read = SignedCheckpoint::parse(checkpoint.sign(&key).to_string().as_bytes()).unwrap();
        assert_eq!((read.verify(key.public_key()), checkpoint.end_offset()), (Ok(&checkpoint), 8));
        assert!(read.verify(other.public_key()).is_err());
        checkpoint.origin.name = "b".into();
        assert!(checkpoint.sign(&key).verify(key.public_key()).is_err());
    }

    proptest! {
        #[test]
        fn only_the_canonical_text_parses(text in "a/t/0/1-0-9\n[-+0]?[0-9]{0,20}\nA{42}[AB]=\n(x?\n)?") {
            if let Ok(Checkpoint { origin, size, root }) = Checkpoint::parse(&text) {
                prop_assert!(i64::try_from(size + 9).is_ok());
                prop_assert_eq!(format!("{origin}\n{size}\n{}\n", STANDARD.encode(root)), text);
            }
        }
    }
}

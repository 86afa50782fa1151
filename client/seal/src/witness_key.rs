//! Witnesses' keys, and their timestamped Ed25519 cosignatures (c2sp.org/tlog-cosignature).

use crate::{
    key::{PublicKey, TYPE_ED25519, key_id, key_text, parse_public},
    note::Signature,
    syntax::FormatError,
};
use serde::Serialize;
use std::{fmt, str::FromStr};

/// The signature type of an Ed25519 cosignature.
const TYPE_COSIGNATURE: u8 = 4;

/// A witness's statement that a checkpoint extends all those that it had seen of the tree.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Cosignature {
    /// The name of the witness's key.
    pub witness: String,
    /// When the witness signed, in seconds since the Unix epoch.
    pub time: u64,
}

/// The key that verifies a witness's cosignatures.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WitnessKey(PublicKey);

impl WitnessKey {
    /// Returns the witness's name.
    #[must_use]
    pub fn name(&self) -> &str {
        self.0.name()
    }

    /// Compares the keys without their names. A cosignature does not cover the name, so one signature is valid under
    /// every name of its key.
    pub(crate) fn is_same_key(&self, other: &Self) -> bool {
        self.0.bytes == other.0.bytes
    }

    /// Returns the cosignature if `line` is this witness's, and valid for the checkpoint `text`.
    pub(crate) fn verify(&self, text: &str, line: &Signature) -> Option<Cosignature> {
        if line.name != self.name() || line.key_id != key_id(self.name(), TYPE_COSIGNATURE, &self.0.bytes) {
            return None;
        }
        let (time, signature) = line.bytes.split_first_chunk()?;
        let time = u64::from_be_bytes(*time);
        let message = format!("cosignature/v1\ntime {time}\n{text}");
        self.0
            .verifies(message.as_bytes(), signature)
            .then(|| Cosignature { witness: line.name.clone(), time })
    }
}

impl FromStr for WitnessKey {
    type Err = FormatError;

    /// Also accepts the type of a plain signature, under which some witnesses publish their keys.
    fn from_str(text: &str) -> Result<Self, FormatError> {
        parse_public(text, &[TYPE_COSIGNATURE, TYPE_ED25519]).map(Self)
    }
}

impl fmt::Display for WitnessKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.name();
        let bytes = &self.0.bytes;
        formatter.write_str(&key_text(name, key_id(name, TYPE_COSIGNATURE, bytes), TYPE_COSIGNATURE, bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{SigningKey, note::Note};
    use base64::{Engine as _, engine::general_purpose::STANDARD};

    #[test]
    fn cosignature_is_valid_only_for_its_text_and_key() {
        let [log, witness, stranger] = ["log", "w", "w"].map(|name| SigningKey::generate(name).unwrap());
        let mut note = log.sign("log/t", "text\n");
        let (key, line) = witness.cosign("text\n", 7);
        assert!(note.add_cosignature(&witness.cosign("other\n", 7).1, &key).is_err());
        assert!(note.add_cosignature(&stranger.cosign("text\n", 7).1, &key).is_err());
        note.add_cosignature(&format!("— other AAAAAAA=\n{line}"), &key).unwrap();
        note.add_cosignature(&witness.cosign("text\n", 8).1, &key).unwrap();
        assert_eq!(note.to_string().matches('—').count(), 2);
        assert_eq!(note.cosignatures(&[key]), [Cosignature { witness: "w".into(), time: 8 }]);
    }

    #[test]
    fn repeated_or_renamed_cosignature_counts_once() {
        let [log, witness] = ["log", "w"].map(|name| SigningKey::generate(name).unwrap());
        let (key, line) = witness.cosign("text\n", 7);
        let alias: WitnessKey = witness.public_key().text_as("alias").parse().unwrap();
        let mut renamed = STANDARD.decode(line.trim_end().rsplit(' ').next().unwrap()).unwrap();
        renamed[..4].copy_from_slice(&key_id("alias", TYPE_COSIGNATURE, &alias.0.bytes));
        let signed = log.sign("log/t", "text\n");
        let renamed = STANDARD.encode(renamed);
        let note: Note = format!("{signed}{line}{line}— alias {renamed}\n").parse().unwrap();
        assert_eq!(note.cosignatures(std::slice::from_ref(&alias)).len(), 1);
        assert_eq!(note.cosignatures(&[key.clone(), key, alias]).len(), 1);
    }
}

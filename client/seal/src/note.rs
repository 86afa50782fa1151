//! Signed notes (c2sp.org/signed-note): a text, an empty line, and one line for each signature.

use crate::{
    key::{KeyId, PublicKey},
    syntax::{FormatError, check_name},
    witness_key::{Cosignature, WitnessKey},
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use std::{borrow::Cow, fmt, str::FromStr};

/// The specification requires verifiers to accept 16.
const SIGNATURES_MAX: usize = 100;

/// One signature line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Signature {
    pub(crate) name: String,
    pub(crate) key_id: KeyId,
    pub(crate) bytes: Vec<u8>,
}

impl Signature {
    fn parse(line: &str) -> Result<Self, FormatError> {
        let malformed = || FormatError::new("a signature line is malformed");
        let (name, encoded) =
            line.strip_prefix("— ").and_then(|rest| rest.split_once(' ')).ok_or_else(malformed)?;
        let decoded = STANDARD.decode(encoded).ok().filter(|_| check_name(name).is_ok());
        match decoded.as_deref().and_then(<[u8]>::split_first_chunk) {
            Some((key_id, bytes)) if !bytes.is_empty() => {
                Ok(Self { name: name.to_owned(), key_id: *key_id, bytes: bytes.to_vec() })
            }
            _ => Err(malformed()),
        }
    }
}

/// A text with signatures. Parsing checks only the form: call [`open`](Self::open) before trusting the text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Note {
    text: String,
    signatures: Vec<Signature>,
}

impl Note {
    /// The size limit of a note, with its signatures.
    pub(crate) const MAX_BYTES: usize = 128 << 10;

    pub(crate) fn new(text: &str, signature: Signature) -> Self {
        Self { text: text.to_owned(), signatures: vec![signature] }
    }

    /// Returns the text if `key` signed it under the name `origin`.
    ///
    /// A signature does not cover its key's name, so the caller must also check that the text names the origin.
    pub(crate) fn open(&self, key: &PublicKey, origin: &str) -> Result<&str, FormatError> {
        let key_id = key.id_for(origin);
        match self.signatures.iter().find(|line| line.name == origin && line.key_id == key_id) {
            Some(line) if key.verifies(self.text.as_bytes(), &line.bytes) => Ok(&self.text),
            Some(_) => Err(FormatError::new("the signature does not match the text")),
            None => Err(FormatError::new(format!("it is not signed for {origin} with this public key"))),
        }
    }

    /// Returns the text without checking a signature.
    pub(crate) fn unverified_text(&self) -> &str {
        &self.text
    }

    /// Adds the cosignature of `witness` from the signature lines in `response`, and removes its earlier one.
    pub(crate) fn add_cosignature(
        &mut self,
        response: &str,
        witness: &WitnessKey,
    ) -> Result<(), FormatError> {
        let mut lines = response.lines().take(SIGNATURES_MAX).filter_map(|line| Signature::parse(line).ok());
        let Some(line) = lines.find(|line| witness.verify(&self.text, line).is_some()) else {
            let name = witness.name();
            return Err(FormatError::new(format!(
                "the response has no valid cosignature by the key of {name}"
            )));
        };
        self.signatures.retain(|old| old.name != line.name || old.key_id != line.key_id);
        self.signatures.push(line);
        Ok(())
    }

    /// Returns the valid cosignatures by `witnesses`. A key counts once, however often the note or the list repeats it.
    pub(crate) fn cosignatures(&self, witnesses: &[WitnessKey]) -> Vec<Cosignature> {
        let mut counted: Vec<&WitnessKey> = Vec::new();
        let mut found = Vec::new();
        for witness in witnesses {
            if !counted.iter().any(|other| other.is_same_key(witness))
                && let Some(valid) = self.signatures.iter().find_map(|line| witness.verify(&self.text, line))
            {
                counted.push(witness);
                found.push(valid);
            }
        }
        found
    }
}

impl FromStr for Note {
    type Err = FormatError;

    fn from_str(note: &str) -> Result<Self, FormatError> {
        if note.len() > Self::MAX_BYTES {
            return Err(FormatError::new(format!("a signed note has at most {} bytes", Self::MAX_BYTES)));
        }
        let note = normalized(note);
        if note.bytes().any(|byte| byte < b' ' && byte != b'\n') {
            return Err(FormatError::new("a signed note must not contain control characters"));
        }
        let parts = note.strip_suffix('\n').and_then(|note| note.rsplit_once("\n\n"));
        let (text, lines) =
            parts.ok_or_else(|| FormatError::new("expected a text, an empty line and signature lines"))?;
        if lines.split('\n').count() > SIGNATURES_MAX {
            return Err(FormatError::new(format!("a signed note has at most {SIGNATURES_MAX} signatures")));
        }
        let signatures = lines.split('\n').map(Signature::parse).collect::<Result<_, _>>()?;
        Ok(Self { text: format!("{text}\n"), signatures })
    }
}

impl fmt::Display for Note {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(formatter, "{}", self.text)?;
        self.signatures.iter().try_for_each(|Signature { name, key_id, bytes }| {
            writeln!(formatter, "— {name} {}", STANDARD.encode([key_id.as_slice(), bytes].concat()))
        })
    }
}

/// Removes the carriage returns that an editor or a mail program may have added.
pub(crate) fn normalized(text: &str) -> Cow<'_, str> {
    if text.contains('\r') { text.replace("\r\n", "\n").into() } else { text.into() }
}

/// Names the changes that an editor or a terminal makes invisibly. `text` is [`normalized`].
pub(crate) fn check_line_ends(text: &str) -> Result<(), FormatError> {
    let Some(index) = text.split('\n').position(|line| line.contains('\r') || line != line.trim_end()) else {
        return Ok(());
    };
    Err(FormatError::new(format!(
        "line {} ends in white space or a lone CR; signed text must stay as it was written",
        index + 1
    )))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SigningKey;
    use proptest::prelude::*;

    #[test]
    fn note_opens_only_with_its_key_and_name() {
        let key = SigningKey::generate("a").unwrap();
        let other = SigningKey::generate("a").unwrap();
        let text = key.sign("a/t", "one\n\ntwo\n").to_string();
        for text in [text.clone(), text.replace('\n', "\r\n")] {
            let note: Note = text.parse().unwrap();
            assert_eq!(note.open(key.public_key(), "a/t"), Ok("one\n\ntwo\n"));
            assert!(note.open(key.public_key(), "a/u").is_err());
            assert!(note.open(other.public_key(), "a/t").is_err());
        }
    }

    #[test]
    fn oversized_and_malformed_notes_are_rejected() {
        let line = "— a AAAAAAA=\n";
        assert!(format!("t\n\n{}", line.repeat(100)).parse::<Note>().is_ok());
        let long = "t".repeat(Note::MAX_BYTES);
        for text in [
            format!("t\n\n{}", line.repeat(101)),
            format!("{long}\n\n{line}"),
            format!("t\x1b\n\n{line}"),
            format!("t\n{line}"),
            format!("t\n\n{}", line.trim_end()),
            "t\n\n— a AAAAAA==\n".into(),
            "t\n\n— a+b AAAAAAA=\n".into(),
            "t\n\n\n".into(),
            String::new(),
        ] {
            assert!(text.parse::<Note>().is_err(), "{text:.40}");
        }
    }

    proptest! {
        #[test]
        fn changed_note_does_not_open(at: prop::sample::Index, byte: u8) {
            let key = SigningKey::generate("a").unwrap();
            let mut bytes = key.sign("a/t", "a/t\n7\n").to_string().into_bytes();
            let at = at.index(bytes.len());
            prop_assume!(bytes[at] != byte);
            bytes[at] = byte;
            let note = String::from_utf8_lossy(&bytes).parse::<Note>();
            prop_assert!(!note.is_ok_and(|note| note.open(key.public_key(), "a/t").is_ok()));
        }

        #[test]
        fn parsed_note_prints_as_it_was_read(text in "[a \n—]{0,9}\n\n(— [a+]{0,2} (AAAA){1,3}\n){0,3}") {
            if let Ok(note) = text.parse::<Note>() {
                prop_assert_eq!(note.to_string(), text);
            }
        }
    }
}

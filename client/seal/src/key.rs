//! The sealer's Ed25519 keys, in the text formats of Go's `note` package.
//!
//! One key signs for many trees. Witnesses expect a key's name to equal the tree's origin, so each signature uses the
//! origin as its name, and the key's own name is only the origins' prefix.

use crate::{
    Origin,
    note::{Note, Signature},
    syntax::{FormatError, check_name},
};
use aws_lc_rs::{
    digest::{SHA256, digest},
    signature::{ED25519, Ed25519KeyPair, KeyPair as _, UnparsedPublicKey},
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use std::{fmt, str::FromStr};

/// The signature type of a plain Ed25519 signature.
pub(crate) const TYPE_ED25519: u8 = 1;
const SECRET_PREFIX: &str = "PRIVATE+KEY+";
/// Leaves room for a topic's name in an origin.
const NAME_BYTES_MAX: usize = 200;
const KEY_TEXT_BYTES_MAX: usize = 1024;

/// Selects a key among a note's signatures. It authenticates nothing.
pub(crate) type KeyId = [u8; 4];

/// The fields of a key's text form `NAME+ID+BASE64`.
struct KeyText<'a> {
    name: &'a str,
    id: KeyId,
    kind: u8,
    bytes: [u8; 32],
}

impl<'a> KeyText<'a> {
    fn split(text: &'a str) -> Option<Self> {
        let (name, rest) = text.split_once('+').filter(|_| text.len() <= KEY_TEXT_BYTES_MAX)?;
        let (id, encoded) = rest.split_once('+').filter(|(id, _)| id.len() == 8)?;
        check_name(name).ok()?;
        let id = u32::from_str_radix(id, 16).ok()?.to_be_bytes();
        let decoded = STANDARD.decode(encoded).ok()?;
        let (kind, bytes) = decoded.split_first()?;
        Some(Self { name, id, kind: *kind, bytes: bytes.try_into().ok()? })
    }
}

/// Parses a public key whose signature type is one of `kinds`. The errors never quote the text, which may be a secret.
pub(crate) fn parse_public(text: &str, kinds: &[u8]) -> Result<PublicKey, FormatError> {
    let text = text.trim();
    if text.starts_with(SECRET_PREFIX) {
        return Err(FormatError::new("this is a secret key: pass its public key instead"));
    }
    let Some(KeyText { name, id, kind, bytes }) =
        KeyText::split(text).filter(|key| kinds.contains(&key.kind))
    else {
        return Err(FormatError::new("expected an Ed25519 public key of the form NAME+ID+BASE64"));
    };
    if id != key_id(name, kind, &bytes) {
        return Err(FormatError::new("the key's id does not match its name and bytes: copy it again"));
    }
    Ok(PublicKey { name: name.to_owned(), bytes })
}

pub(crate) fn key_id(name: &str, kind: u8, public: &[u8; 32]) -> KeyId {
    let hash = digest(&SHA256, &[name.as_bytes(), &[b'\n', kind], public].concat());
    hash.as_ref().first_chunk().copied().unwrap_or_default()
}

pub(crate) fn key_text(name: &str, id: KeyId, kind: u8, bytes: &[u8; 32]) -> String {
    format!("{name}+{:08x}+{}", u32::from_be_bytes(id), STANDARD.encode([[kind].as_slice(), bytes].concat()))
}

/// The key that verifies a sealer's signatures.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublicKey {
    name: String,
    pub(crate) bytes: [u8; 32],
}

impl PublicKey {
    /// Returns the name, with which the origins of its trees start.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the text form of this key under the name `origin`, which a witness needs to accept that tree.
    #[must_use]
    pub fn for_origin(&self, origin: &Origin) -> String {
        self.text_as(&origin.to_string())
    }

    pub(crate) fn text_as(&self, name: &str) -> String {
        key_text(name, self.id_for(name), TYPE_ED25519, &self.bytes)
    }

    pub(crate) fn id_for(&self, origin: &str) -> KeyId {
        key_id(origin, TYPE_ED25519, &self.bytes)
    }

    pub(crate) fn verifies(&self, message: &[u8], signature: &[u8]) -> bool {
        UnparsedPublicKey::new(&ED25519, &self.bytes).verify(message, signature).is_ok()
    }
}

impl FromStr for PublicKey {
    type Err = FormatError;

    fn from_str(text: &str) -> Result<Self, FormatError> {
        parse_public(text, &[TYPE_ED25519])
    }
}

impl fmt::Display for PublicKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.text_as(&self.name))
    }
}

/// A sealer's secret key.
pub struct SigningKey {
    seed: [u8; 32],
    pair: Ed25519KeyPair,
    public: PublicKey,
}

impl SigningKey {
    /// Creates a random key.
    ///
    /// # Errors
    /// Fails if the name is invalid, or the system provides no random bytes.
    pub fn generate(name: &str) -> Result<Self, FormatError> {
        check_name(name)?;
        if name.len() > NAME_BYTES_MAX {
            return Err(FormatError::new(format!("a key's name has at most {NAME_BYTES_MAX} bytes")));
        }
        let mut seed = [0; 32];
        let key = aws_lc_rs::rand::fill(&mut seed).ok().and_then(|()| Self::from_seed(name, seed));
        key.ok_or_else(|| FormatError::new("the system's random number generator failed"))
    }

    fn from_seed(name: &str, seed: [u8; 32]) -> Option<Self> {
        let pair = Ed25519KeyPair::from_seed_unchecked(&seed).ok()?;
        let public = PublicKey { name: name.to_owned(), bytes: pair.public_key().as_ref().try_into().ok()? };
        Some(Self { seed, pair, public })
    }

    /// Returns the contents of a key file, without a line ending.
    #[must_use]
    pub fn to_secret_text(&self) -> String {
        let name = self.name();
        format!("{SECRET_PREFIX}{}", key_text(name, self.public.id_for(name), TYPE_ED25519, &self.seed))
    }

    /// Returns the name, with which the origins of its trees start.
    #[must_use]
    pub fn name(&self) -> &str {
        self.public.name()
    }

    /// Returns the public key.
    #[must_use]
    pub fn public_key(&self) -> &PublicKey {
        &self.public
    }

    /// Signs `text`, which must end with a newline, under the name `origin`.
    pub(crate) fn sign(&self, origin: &str, text: &str) -> Note {
        let bytes = self.pair.sign(text.as_bytes()).as_ref().to_vec();
        Note::new(text, Signature { name: origin.to_owned(), key_id: self.public.id_for(origin), bytes })
    }

    /// Returns this key as a witness's, and its cosignature line for `text`.
    #[cfg(test)]
    pub(crate) fn cosign(&self, text: &str, time: u64) -> (crate::WitnessKey, String) {
        let name = self.name();
        let public = &self.public.bytes;
        let id = key_id(name, 4, public);
        let signature = self.pair.sign(format!("cosignature/v1\ntime {time}\n{text}").as_bytes());
        let line = STANDARD.encode([id.as_slice(), &time.to_be_bytes(), signature.as_ref()].concat());
        (key_text(name, id, 4, public).parse().unwrap(), format!("— {name} {line}\n"))
    }
}

impl FromStr for SigningKey {
    type Err = FormatError;

    fn from_str(text: &str) -> Result<Self, FormatError> {
        let fields = text.trim().strip_prefix(SECRET_PREFIX).and_then(KeyText::split);
        let key = fields.filter(|fields| fields.kind == TYPE_ED25519).and_then(|fields| {
            Self::from_seed(fields.name, fields.bytes)
                .filter(|key| key.public.id_for(fields.name) == fields.id)
        });
        key.ok_or_else(|| FormatError::new("expected a secret key as `cairn seal keygen` writes it"))
    }
}

impl fmt::Debug for SigningKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("SigningKey").field("public", &self.public).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn keys_survive_their_text_forms() {
        let key = SigningKey::generate("example.com").unwrap();
        let read: SigningKey = format!("{}\r\n", key.to_secret_text()).parse().unwrap();
        assert_eq!(read.public_key(), key.public_key());
        assert_eq!(key.public_key().to_string().parse().as_ref(), Ok(key.public_key()));
        let renamed: PublicKey = key.public_key().text_as("example.com/t").parse().unwrap();
        assert_eq!((renamed.name(), renamed.bytes), ("example.com/t", key.public_key().bytes));
    }

    #[test]
    fn wrong_kinds_of_keys_and_names_are_rejected() {
        let key = SigningKey::generate("a").unwrap();
        assert!(key.to_secret_text().parse::<PublicKey>().unwrap_err().to_string().contains("secret"));
        assert!(key.public_key().to_string().parse::<SigningKey>().is_err());
        assert!(format!("b{}", key.public_key()).parse::<PublicKey>().is_err());
        assert!(key.cosign("", 0).0.to_string().parse::<PublicKey>().is_err());
        for name in ["", "a b", "a+b", "a\u{7f}", &"a".repeat(201)] {
            assert!(SigningKey::generate(name).is_err(), "{name}");
        }
    }

    proptest! {
        #[test]
        fn malformed_keys_are_rejected(text in "(PRIVATE\\+KEY\\+)?.{0,4}\\+[0-9a-fé+]{7,9}\\+A[A-Za-z+/]{40,44}") {
            prop_assert!(text.parse::<PublicKey>().is_err() && text.parse::<SigningKey>().is_err());
        }
    }
}

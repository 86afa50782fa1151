//! Remembers which branch of its union each bare value came from, so that the encoder can select it again.
//!
//! A program may move or filter values between decoding and encoding, so their positions prove nothing. A value is identified
//! by its text, and by the name of the field or the map key that it is in.

use std::collections::HashSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};

/// Only the start of a longer name counts, because an array hashes it once for each item.
const FIELD_BYTES_MAX: usize = 256;

/// The union branches of the numbers and strings in one decoded Avro record.
#[derive(Debug, Default)]
pub struct Branches(HashSet<u64>);

/// The content of a JSON number or string.
#[derive(Clone, Copy, Hash)]
pub(super) enum Scalar<'a> {
    Number(&'a str),
    String(&'a str),
}

/// What the decoded record had in a branch, from the strongest reason to select it to none.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Precedent {
    SameValueInSameField,
    SameValue,
    SameField,
    None,
}

impl Precedent {
    const ALL: [Self; 3] = [Self::SameValueInSameField, Self::SameValue, Self::SameField];

    pub(super) fn has_same_value(self) -> bool {
        self <= Self::SameValue
    }
}

impl Branches {
    pub(super) fn insert(&mut self, field: &str, value: Scalar<'_>, branch: &str) {
        self.0.extend(keys(field, value, branch));
    }

    pub(super) fn precedent(&self, field: &str, value: Scalar<'_>, branch: &str) -> Precedent {
        let mut entries = Precedent::ALL.into_iter().zip(keys(field, value, branch));
        entries.find(|(_, key)| self.0.contains(key)).map_or(Precedent::None, |(precedent, _)| precedent)
    }
}

/// Returns one key for each of [`Precedent::ALL`].
fn keys(field: &str, value: Scalar<'_>, branch: &str) -> [u64; 3] {
    let field = Some(hash(field.as_bytes().get(..FIELD_BYTES_MAX).unwrap_or(field.as_bytes())));
    let value = Some(hash(value));
    [hash((field, value, branch)), hash((None::<u64>, value, branch)), hash((field, None::<u64>, branch))]
}

/// Has no random seed, so that every process selects the same branch.
fn hash(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(value)
}

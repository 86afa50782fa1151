//! Reads the few DER types that stores use (ITU-T X.690).
//!
//! The crate `der` is not used, because it would only pay off with the crates that `pbes2` and `pkcs12` avoid.

use super::StoreError;

pub(super) const INTEGER: u8 = 0x02;
pub(super) const OCTET_STRING: u8 = 0x04;
pub(super) const OID: u8 = 0x06;
pub(super) const SEQUENCE: u8 = 0x30;
pub(super) const IMPLICIT_0: u8 = 0x80;
pub(super) const EXPLICIT_0: u8 = 0xa0;

/// The unread part of a run of values.
#[derive(Clone, Copy)]
pub(super) struct Der<'a>(pub(super) &'a [u8]);

impl<'a> Der<'a> {
    pub(super) fn is_empty(self) -> bool {
        self.0.is_empty()
    }

    /// Reads the contents of the next value, if it is complete and has this tag.
    pub(super) fn optional(&mut self, tag: u8) -> Option<&'a [u8]> {
        let bytes: &'a [u8] = self.0;
        let (length, rest) = match bytes.strip_prefix(&[tag])? {
            [short @ 0..=0x7f, rest @ ..] => (usize::from(*short), rest),
            [long @ 0x81..=0x84, rest @ ..] => {
                let (digits, rest) = rest.split_at_checked(usize::from(*long & 0x7f))?;
                (digits.iter().fold(0, |length, digit| length * 256 + usize::from(*digit)), rest)
            }
            _ => return None,
        };
        let (contents, rest) = rest.split_at_checked(length)?;
        self.0 = rest;
        Some(contents)
    }

    /// Reads the contents of the next value, which must have this tag.
    pub(super) fn take(&mut self, tag: u8) -> Result<&'a [u8], StoreError> {
        self.optional(tag).ok_or(StoreError::Malformed)
    }

    /// Reads the next value as a run of values.
    pub(super) fn enter(&mut self, tag: u8) -> Result<Self, StoreError> {
        self.take(tag).map(Self)
    }
}

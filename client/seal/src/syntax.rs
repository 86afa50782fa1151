//! The syntax and the error that keys, origins, notes, checkpoints and proofs share.

/// A key, note, checkpoint or proof is malformed, or its signature is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct FormatError(String);

impl FormatError {
    pub(crate) fn new(reason: impl Into<String>) -> Self {
        Self(reason.into())
    }
}

pub(crate) fn check_name(name: &str) -> Result<(), FormatError> {
    if name.is_empty() || name.contains(|c: char| c == '+' || c.is_whitespace() || c.is_control()) {
        return Err(FormatError::new("a key's name must not be empty, or contain spaces or '+'"));
    }
    Ok(())
}

/// Parses a decimal number below 2^63 that has no sign and no leading zeros.
pub(crate) fn parse_count(text: &str) -> Option<u64> {
    let count = u64::try_from(text.parse::<i64>().ok()?).ok()?;
    (count.to_string() == text).then_some(count)
}

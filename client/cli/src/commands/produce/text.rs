//! Removes what text editors add to a file: a byte order mark, and carriage returns before newlines. The first line
//! decides for the whole input, so that a stray carriage return in other data is kept. Does no I/O.

use super::record::LineError;
use crate::support::lines::has_cr_endings;
use bytes::Bytes;
use cairn_values::file::without_mark;

/// Normalizes the lines of one input.
#[derive(Debug, Default)]
pub(super) struct TextFilter {
    /// Whether the first line ended in CRLF; `None` before the first line.
    is_crlf: Option<bool>,
}

impl TextFilter {
    /// Returns the line without a byte order mark and without the CR of a CRLF ending. Rejects UTF-16, and text whose
    /// lines end in CR alone, which would become one record.
    pub(super) fn clean(&mut self, mut line: Bytes, has_newline: bool) -> Result<Bytes, LineError> {
        let ends_in_crlf = has_newline && line.ends_with(b"\r");
        if self.is_crlf.is_none() {
            let text = without_mark(&line).map_err(|error| LineError::Text(error.to_string()))?;
            if !has_newline && has_cr_endings(text) {
                return Err(LineError::Text(
                    "the lines of the input end in CR; save it with LF or CRLF".into(),
                ));
            }
            line = line.slice_ref(text);
        }
        if *self.is_crlf.get_or_insert(ends_in_crlf) && ends_in_crlf {
            line.truncate(line.len() - 1);
        }
        Ok(line)
    }

    /// Returns the note that the filter removes carriage returns, once it has cleaned the first line.
    pub(super) fn note_on(&self, number: u64) -> Option<&'static str> {
        (number == 1 && self.is_crlf == Some(true))
            .then_some("note: the input has CRLF line endings, which are removed; --raw keeps the CR")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn clean<const N: usize>(lines: [&'static str; N]) -> [Bytes; N] {
        let mut filter = TextFilter::default();
        lines.map(|line| filter.clean(line.into(), true).unwrap())
    }

    #[test]
    fn first_line_decides() {
        assert_eq!(clean(["\u{feff}a\r", "\u{feff}b\r\r", "c", "\r"]), ["a", "\u{feff}b\r", "c", ""]);
        assert_eq!(clean(["a", "b\r"]), ["a", "b\r"]);
    }

    #[test]
    fn only_text_without_a_newline_is_rejected_for_its_carriage_returns() {
        let first = |line: &'static str, has_newline| TextFilter::default().clean(line.into(), has_newline);
        assert!(first("a\rb\r", false).unwrap_err().to_string().contains("end in CR"));
        assert_eq!(first("a\rb", true).unwrap(), "a\rb");
        assert_eq!(first("\x08\r", false).unwrap(), "\x08\r");
    }

    #[test]
    fn utf16_is_rejected_in_both_byte_orders() {
        for line in [&b"\xff\xfek\0"[..], b"\xfe\xff\0k"] {
            let error = TextFilter::default().clean(line.into(), true).unwrap_err();
            assert!(error.to_string().contains("UTF-16"), "{error}");
        }
    }
}

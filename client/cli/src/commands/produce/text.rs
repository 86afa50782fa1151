//! Removes what text editors add to a file: a byte order mark, and carriage returns before newlines. The first line
//! decides for the whole input, so that a stray carriage return in other data is kept, with a warning if it is in
//! text. Does no I/O.

use super::record::LineError;
use crate::support::lines::is_text;
use bytes::{Buf as _, Bytes};

const UTF8_BOM: &[u8] = b"\xef\xbb\xbf";

/// Normalizes the lines of one input.
#[derive(Debug, Default)]
pub(super) struct TextFilter {
    /// Whether the first line ended in CRLF; `None` before the first line.
    is_crlf: Option<bool>,
    has_warned: bool,
}

impl TextFilter {
    /// Returns the line without a byte order mark and without the CR of a CRLF ending. Rejects UTF-16 input.
    pub(super) fn clean(&mut self, mut line: Bytes, has_newline: bool) -> Result<Bytes, LineError> {
        let ends_in_crlf = has_newline && line.ends_with(b"\r");
        if self.is_crlf.is_none() {
            if line.starts_with(b"\xff\xfe") || line.starts_with(b"\xfe\xff") {
                return Err(LineError::Utf16);
            }
            if line.starts_with(UTF8_BOM) {
                line.advance(UTF8_BOM.len());
            }
        }
        if *self.is_crlf.get_or_insert(ends_in_crlf) && ends_in_crlf {
            line.truncate(line.len() - 1);
        }
        Ok(line)
    }

    /// Returns what the user should know about a cleaned line: that the filter removes carriage returns, or, once, that the line
    /// keeps something that an editor does not show.
    pub(super) fn note_on(&mut self, line: &[u8], number: u64) -> Option<String> {
        if let Some(kept) = invisible_part(line).filter(|_| !self.has_warned) {
            self.has_warned = true;
            return Some(format!(
                "warning: line {number} has {kept}, which stays in its record; convert the input, or confirm it with --raw"
            ));
        }
        (number == 1 && self.is_crlf == Some(true))
            .then(|| "note: the input has CRLF line endings, which are removed; --raw keeps the CR".into())
    }
}

fn invisible_part(line: &[u8]) -> Option<&'static str> {
    if line.starts_with(UTF8_BOM) {
        return Some("a byte order mark");
    }
    (line.contains(&b'\r') && is_text(line)).then_some("a carriage return")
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
        assert_eq!(TextFilter::default().clean("a\r".into(), false).unwrap(), "a\r");
    }

    #[test]
    fn first_invisible_character_in_text_gets_a_warning() {
        for (line, kept) in
            [("a\rb", "a carriage return"), ("b\r", "a carriage return"), ("\u{feff}b", "a byte order mark")]
        {
            let mut filter = TextFilter::default();
            assert_eq!(filter.note_on(b"\x08\r", 1), None);
            assert!(filter.note_on(line.as_bytes(), 2).unwrap().contains(&format!("line 2 has {kept}")));
            assert_eq!(filter.note_on(line.as_bytes(), 3), None);
        }
    }

    #[test]
    fn utf16_is_rejected_in_both_byte_orders() {
        for line in [&b"\xff\xfek\0"[..], b"\xfe\xff\0k"] {
            assert_eq!(TextFilter::default().clean(line.into(), true), Err(LineError::Utf16));
        }
    }
}

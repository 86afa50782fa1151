//! Finds text in a record's key, value and headers. Does no I/O.
//!
//! Text matches in any letter case, and however JSON spells it: with or without escapes, and with any white space around its
//! punctuation. A user can therefore search for what a producer wrote, and for what the page shows.

use crate::{codec::DecodedRecord, pages::record::json_of};
use cairn_proto::v1::StoredRecord;

const PUNCTUATION: [char; 6] = ['{', '}', '[', ']', ',', ':'];

pub(super) struct TextSearch {
    lower_case: String,
    normalized: String,
    /// Whether normalizing can produce a match in a text that has no escapes.
    has_syntax: bool,
}

impl TextSearch {
    /// Returns `None` for an empty text. White space around the text is ignored, because it comes with pasting.
    pub(super) fn new(text: &str) -> Option<Self> {
        let text = text.trim();
        (!text.is_empty()).then(|| Self {
            lower_case: text.to_lowercase(),
            normalized: normalize(text),
            has_syntax: text.contains(PUNCTUATION) || text.contains('\\'),
        })
    }

    pub(super) fn matches(&self, record: &StoredRecord, decoded: &DecodedRecord) -> bool {
        let [key, value] = decoded;
        let payloads = [(key, &record.key), (value, &record.value)]
            .map(|(decoded, stored)| json_of(decoded.as_ref()).map(str::as_bytes).or(stored.as_deref()));
        let headers = record.headers.iter().flat_map(|header| {
            [Some(header.key.as_bytes()), Some(&*header.raw_key), header.value.as_deref()]
        });
        payloads.into_iter().chain(headers).flatten().any(|part| self.is_in(&String::from_utf8_lossy(part)))
    }

    fn is_in(&self, text: &str) -> bool {
        text.to_lowercase().contains(&self.lower_case)
            || ((self.has_syntax || text.contains('\\')) && normalize(text).contains(&self.normalized))
    }
}

/// Resolves JSON's escapes, and removes the white space around its punctuation and the letter case.
fn normalize(text: &str) -> String {
    let text = unescape(text);
    let mut normalized = String::with_capacity(text.len());
    let mut follows_punctuation = false;
    for character in text.chars() {
        if character.is_whitespace() && follows_punctuation {
            continue;
        }
        follows_punctuation = PUNCTUATION.contains(&character);
        if follows_punctuation {
            normalized.truncate(normalized.trim_end().len());
        }
        normalized.push(character);
    }
    normalized.to_lowercase()
}

/// Several backslashes count as one, so that JSON inside a JSON string is resolved too. A text may start or end anywhere.
fn unescape(text: &str) -> String {
    let mut pieces = text.split('\\');
    let mut units: Vec<u16> = pieces.next().unwrap_or_default().encode_utf16().collect();
    for piece in pieces.filter(|piece| !piece.is_empty()) {
        let (unit, rest) = escape_at_start(piece).unwrap_or((b'\\'.into(), piece));
        units.push(unit);
        units.extend(rest.encode_utf16());
    }
    if text.ends_with('\\') {
        units.push(b'\\'.into());
    }
    String::from_utf16_lossy(&units)
}

/// Splits the text after a backslash into the UTF-16 unit that it encodes and the rest.
fn escape_at_start(text: &str) -> Option<(u16, &str)> {
    let (letter, rest) = text.split_at_checked(1)?;
    let byte = match letter {
        "\"" => b'"',
        "/" => b'/',
        "n" => b'\n',
        "r" => b'\r',
        "t" => b'\t',
        "u" => {
            let (digits, rest) = rest.split_at_checked(4)?;
            return Some((u16::from_str_radix(digits, 16).ok()?, rest));
        }
        _ => return None,
    };
    Some((byte.into(), rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn finds(search: &str, text: &str) -> bool {
        TextSearch::new(search).unwrap().is_in(text)
    }

    #[test]
    fn text_matches_however_json_spells_it() {
        for (search, text) in [
            ("MÜLLER", r#"{"name": "M\u00fcller"}"#),
            (r"M\u00fcller", r#"{"name":"Müller"}"#),
            ("Müller", r#"{"body":"{\"name\": \"M\\u00fcller\"}"}"#),
            ("😀", r#""\ud83d\ude00""#),
            ("https://a/b", r#""https:\/\/a\/b""#),
            (r"C:\temp\data", r#""C:\\temp\\data""#),
            (r#""product": "rope",   "count": 2"#, r#"{"product":"rope","count":2}"#),
            (r#""product":"rope""#, "{\r\n \"product\" : \"rope\"}"),
            (" order-7\u{a0}", "order-7"),
        ] {
            assert!(finds(search, text), "{search} in {text}");
        }
    }

    #[test]
    fn other_text_does_not_match() {
        for (search, text) in
            [("Muller", r#""M\u00fcller""#), ("a b", r#"["ab\n"]"#), ("\\", "a"), (",", "a")]
        {
            assert!(!finds(search, text), "{search} in {text}");
        }
        assert!(TextSearch::new(" ").is_none());
    }
}

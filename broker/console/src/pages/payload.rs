//! Shows a key or value as formatted JSON, as text, or in hexadecimal. Does no I/O.

use crate::body::{check_shape, mark_strings};
use maud::{Html, html};
use serde::de::IgnoredAny;
use std::fmt::Write as _;

/// A page shows this much of a payload. The rest is available as a download.
const TEXT_BYTES_MAX: usize = 16 << 10;
const HEX_BYTES_MAX: usize = 1 << 10;
const PREVIEW_CHARACTERS_MAX: usize = 160;
const PREVIEW_BYTES_MAX: usize = 24;

/// A payload in its most readable form.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Shown {
    pub(super) format: &'static str,
    pub(super) text: String,
    pub(super) is_complete: bool,
}

/// Returns the bytes as text, unless they are not UTF-8 or have control characters other than white space.
pub(super) fn as_text(bytes: &[u8]) -> Option<&str> {
    let is_binary = |byte: &u8| byte.is_ascii_control() && !byte.is_ascii_whitespace();
    str::from_utf8(bytes).ok().filter(|_| !bytes.iter().any(is_binary))
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().join(" ")
}

/// The start of a payload, for one line.
pub(super) fn preview(bytes: &[u8]) -> String {
    match as_text(bytes) {
        Some(text) => {
            let mut characters = text.chars();
            let start: String = characters.by_ref().take(PREVIEW_CHARACTERS_MAX).collect();
            if characters.next().is_some() { start + "…" } else { start }
        }
        None => bytes.get(..PREVIEW_BYTES_MAX).map_or_else(|| hex(bytes), |start| hex(start) + " …"),
    }
}

/// A header's key or value: unformatted text, or hexadecimal digits.
pub(super) fn show_plain(bytes: &[u8]) -> Shown {
    match as_text(bytes) {
        Some(text) => {
            let start = text.get(..text.floor_char_boundary(TEXT_BYTES_MAX)).unwrap_or_default();
            Shown { format: "text", text: start.into(), is_complete: start.len() == text.len() }
        }
        None => {
            let text = hex(bytes.get(..HEX_BYTES_MAX).unwrap_or(bytes));
            Shown { format: "binary", text, is_complete: bytes.len() <= HEX_BYTES_MAX }
        }
    }
}

pub(super) fn show(bytes: &[u8]) -> Shown {
    let Some(text) = as_text(bytes) else {
        let mut text = String::new();
        for (index, line) in bytes.chunks(16).take(HEX_BYTES_MAX / 16).enumerate() {
            let letter = |byte: &u8| if byte.is_ascii_graphic() { char::from(*byte) } else { '.' };
            // Writing to a String cannot fail.
            let _ = writeln!(
                text,
                "{:04x}  {:47}  {}",
                index * 16,
                hex(line),
                line.iter().map(letter).collect::<String>()
            );
        }
        return Shown { format: "binary", text, is_complete: bytes.len() <= HEX_BYTES_MAX };
    };
    let plain = show_plain(bytes);
    let is_json = text.trim_start().starts_with(['{', '['])
        && check_shape(bytes).is_ok()
        && serde_json::from_str::<IgnoredAny>(text).is_ok();
    if is_json { Shown { format: "JSON", text: indent(&plain.text), ..plain } } else { plain }
}

/// Changes only the white space of JSON, so that numbers, escapes and the order of keys stay as they are stored.
fn indent(json: &str) -> String {
    let tokens =
        mark_strings(json.as_bytes()).filter(|(byte, in_string)| *in_string || !byte.is_ascii_whitespace());
    let mut tokens = tokens.peekable();
    let mut output = Vec::new();
    let mut depth = 0_usize;
    let new_line = |output: &mut Vec<u8>, depth| {
        output.push(b'\n');
        output.resize(output.len() + 2 * depth, b' ');
    };
    while let Some((byte, in_string)) = tokens.next() {
        if !in_string && b"}]".contains(&byte) {
            depth = depth.saturating_sub(1);
            new_line(&mut output, depth);
        }
        output.push(byte);
        match byte {
            _ if in_string => {}
            b':' => output.push(b' '),
            b',' => new_line(&mut output, depth),
            b'{' | b'[' => match tokens.next_if(|(next, _)| b"}]".contains(next)) {
                Some((end, _)) => output.push(end),
                None => {
                    depth += 1;
                    new_line(&mut output, depth);
                }
            },
            _ => {}
        }
    }
    String::from_utf8_lossy(&output).into()
}

/// Wraps the tokens of JSON, which may be cut off, in elements that give them colours. The text stays the same.
pub(super) fn highlight(json: &str) -> Html {
    let kind = |(byte, in_string): (u8, bool)| match byte {
        _ if in_string => Some("string"),
        _ if byte.is_ascii_whitespace() || b"{}[],:".contains(&byte) => None,
        _ => Some("number"),
    };
    let kinds: Vec<_> = mark_strings(json.as_bytes()).map(kind).collect();
    let mut rest = json;
    let tokens = kinds.chunk_by(PartialEq::eq).map_while(|run| {
        let token;
        (token, rest) = rest.split_at_checked(run.len())?;
        let kind = match *run.first()? {
            Some("string") if rest.trim_start().starts_with(':') => Some("name"),
            Some("number") if token.starts_with(['t', 'f', 'n']) => Some("word"),
            kind => kind,
        };
        Some((kind, token))
    });
    html! {
        @for (kind, token) in tokens { @if let Some(kind) = kind { span class={ "json-" (kind) } { (token) } } @else { (token) } }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_keeps_its_numbers_strings_and_order() {
        let shown = show(r#" {"z":18446744073709551617, "a":[1.0,{}],"é":"{,\" :"}"#.as_bytes());
        let expected =
            "{\n  \"z\": 18446744073709551617,\n  \"a\": [\n    1.0,\n    {}\n  ],\n  \"é\": \"{,\\\" :\"\n}";
        assert_eq!((shown.format, shown.text.as_str()), ("JSON", expected));
    }

    #[test]
    fn highlighted_json_stays_text() {
        let markup = highlight(r#"{"<é>":[-1e3,null,"a:"#).into_string().replace("&quot;", "'");
        let short = markup.replace("<span class=\"json-", "(").replace("\">", " ").replace("</span>", ")");
        assert_eq!(short, "{(name '&lt;é&gt;'):[(number -1e3),(word null),(string 'a:)");
    }

    #[test]
    fn other_payloads_are_text_or_hexadecimal_within_a_limit() {
        assert_eq!(show(b"{broken").format, "text");
        assert_eq!(show(["[".repeat(5000), "]".repeat(5000)].concat().as_bytes()).format, "text");
        assert_eq!(show(b"\0A").text, format!("0000  00 41{}  .A\n", " ".repeat(42)));
        assert_eq!([preview(b"\xff\x01"), preview("é".as_bytes())], ["ff 01", "é"]);
        let long = show("€".repeat(TEXT_BYTES_MAX).as_bytes());
        assert!(!long.is_complete && long.text.len() <= TEXT_BYTES_MAX && !show(&[0; 2000]).is_complete);
    }
}

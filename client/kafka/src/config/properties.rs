//! Parses a properties file.
//!
//! Java reads the file as ISO 8859-1 and interprets backslashes. The programs around librdkafka pass each value on as it is. A
//! password must reach the broker as the team's clients send it, so a file with librdkafka's keys and none of Java's is read in
//! the second way.

use super::error::ConfigError;
use cairn_values::{secret, text::pasted_character_advice};
use std::collections::HashMap;

const JAVA_KEYS: [&str; 3] = ["sasl.jaas.config", "ssl.truststore.location", "ssl.truststore.certificates"];
const LIBRDKAFKA_KEYS: [&str; 5] =
    ["sasl.username", "ssl.ca.location", "ssl.ca.pem", "ssl.key.location", "ssl.key.pem"];

/// The settings of a file. It holds secrets, so it does not implement `Debug`.
pub(super) struct Properties {
    /// Each value as the file has it, apart from continued lines.
    values: HashMap<String, Vec<u8>>,
    is_librdkafka: bool,
}

impl Properties {
    /// The last value of a key counts. Unknown keys are ignored, so a key that only looks like a known one is an error.
    pub(super) fn parse(file: &[u8]) -> Result<Self, ConfigError> {
        let file = cairn_values::file::bytes(file).map_err(ConfigError::Encoding)?;
        let mut values = HashMap::new();
        for (number, line) in logical_lines(&file) {
            let (key, value) = split(&line);
            if key.contains(&0) {
                let advice = "it has a zero byte; if the file is UTF-16, save it as UTF-8".to_owned();
                return Err(ConfigError::Line { number, advice });
            }
            if let Some(advice) = pasted_advice(key) {
                return Err(ConfigError::Line { number, advice });
            }
            if let Some(key) = unescape(key) {
                values.insert(key, value.to_vec());
            }
        }
        let has_any = |keys: &[&str]| keys.iter().any(|key| values.contains_key(*key));
        let is_librdkafka = has_any(&LIBRDKAFKA_KEYS) && !has_any(&JAVA_KEYS);
        Ok(Self { values, is_librdkafka })
    }

    /// Returns a value without surrounding white space, or `None` if it is missing or empty.
    pub(super) fn get(&self, key: &'static str) -> Result<Option<String>, ConfigError> {
        let Some(raw) = self.values.get(key) else { return Ok(None) };
        if matches!(raw.trim_ascii_end(), [b'"', .., b'"'] | [b'\'', .., b'\'']) {
            return Err(ConfigError::invalid(
                key,
                "is in quotes, which would be part of its value: remove them",
            ));
        }
        // PEM has no backslashes of its own, and needs `\n` to fit on one line.
        let value = if self.is_librdkafka && !key.ends_with(".pem") {
            String::from_utf8(raw.clone())
                .or(Err(ConfigError::invalid(key, "is not valid UTF-8: save the file as UTF-8")))?
        } else {
            // Java would read such a character in UTF-8 as two or three others. PEM may have any text between its blocks.
            if let Some(advice) = pasted_advice(raw).filter(|_| !raw.windows(5).any(|part| part == b"-----"))
            {
                let problem =
                    format!("is invalid: {advice}, or write it as \\uXXXX if it belongs to the value");
                return Err(ConfigError::invalid(key, problem));
            }
            let problem = "has \\u without four hexadecimal digits: write a backslash as \\\\";
            unescape(raw).ok_or_else(|| ConfigError::invalid(key, problem))?
        };
        if value.contains("${") && self.values.contains_key("config.providers") {
            return Err(ConfigError::invalid(
                key,
                "refers to a config provider: put the value itself in a copy of the file",
            ));
        }
        let value = value.trim_matches(|character: char| character <= ' ');
        if self.is_librdkafka && !key.ends_with(".pem") {
            secret(value).map_err(|error| ConfigError::invalid(key, error))?;
        }
        Ok(Some(value).filter(|value| !value.is_empty()).map(str::to_owned))
    }

    /// Returns the value of the first of `keys` that has one.
    pub(super) fn first(&self, keys: &[&'static str]) -> Result<Option<String>, ConfigError> {
        keys.iter().find_map(|key| self.get(key).transpose()).transpose()
    }

    /// Whether the file has the key, even with an empty value.
    pub(super) fn contains(&self, key: &str) -> bool {
        self.values.contains_key(key)
    }
}

/// Returns advice if a key or value has a character from a word processor or a web page, in UTF-8 or in Windows-1252.
fn pasted_advice(raw: &[u8]) -> Option<String> {
    let from_windows = |byte: &u8| match byte {
        0x91 => '‘',
        0x92 => '’',
        0x93 => '“',
        0x94 => '”',
        _ => char::from(*byte),
    };
    let text = String::from_utf8(raw.to_vec()).unwrap_or_else(|_| raw.iter().map(from_windows).collect());
    pasted_character_advice(&text, 0)
}

/// Drops comments and blank lines, and joins each line that ends in an unescaped backslash with the next. Returns each result with the
/// number of its first line.
fn logical_lines(file: &[u8]) -> Vec<(usize, Vec<u8>)> {
    let lines = file.split(|byte| *byte == b'\n');
    let lines = lines.flat_map(|line| line.strip_suffix(b"\r").unwrap_or(line).split(|byte| *byte == b'\r'));
    let mut logical = Vec::new();
    let mut current: Vec<u8> = Vec::new();
    let mut first = 1;
    for (number, line) in (1..).zip(lines.map(<[u8]>::trim_ascii_start)) {
        if current.is_empty() {
            first = number;
        }
        if current.is_empty() && matches!(line.first(), None | Some(b'#' | b'!')) {
            continue;
        }
        current.extend_from_slice(line);
        if line.iter().rev().take_while(|byte| **byte == b'\\').count().is_multiple_of(2) {
            logical.push((first, std::mem::take(&mut current)));
        } else {
            current.pop();
        }
    }
    logical.extend((!current.is_empty()).then_some((first, current)));
    logical
}

/// Splits a line at its first unescaped `=`, `:` or white space.
fn split(line: &[u8]) -> (&[u8], &[u8]) {
    let mut is_escaped = false;
    let end = line.iter().position(|byte| {
        let ends_key = !is_escaped && (matches!(byte, b'=' | b':') || byte.is_ascii_whitespace());
        is_escaped = !is_escaped && matches!(byte, b'\\');
        ends_key
    });
    let (key, rest) = line.split_at(end.unwrap_or(line.len()));
    match rest.trim_ascii_start() {
        [b'=' | b':', value @ ..] | value => (key, value.trim_ascii_start()),
    }
}

/// Returns `None` for a malformed `\uXXXX`.
fn unescape(raw: &[u8]) -> Option<String> {
    let mut units: Vec<u16> = Vec::with_capacity(raw.len());
    let mut bytes = raw.iter().copied();
    while let Some(byte) = bytes.next() {
        if byte != b'\\' {
            units.push(u16::from(byte));
            continue;
        }
        units.push(match bytes.next() {
            None => break,
            Some(b't') => 0x09,
            Some(b'n') => 0x0a,
            Some(b'f') => 0x0c,
            Some(b'r') => 0x0d,
            Some(b'u') => {
                let mut unit = 0;
                for _ in 0..4 {
                    unit = unit * 16 + char::from(bytes.next()?).to_digit(16)?;
                }
                u16::try_from(unit).ok()?
            }
            Some(other) => u16::from(other),
        });
    }
    Some(String::from_utf16_lossy(&units))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value(file: &str) -> Option<String> {
        Properties::parse(file.as_bytes()).unwrap().get("key").unwrap()
    }

    #[test]
    fn java_syntax_is_read() {
        for (file, expected) in [
            ("key=a", "a"),
            ("\u{feff}  key : a b \r\n", "a b"),
            ("key a=b", "a=b"),
            ("key==a", "=a"),
            ("key=old\rk\\ey=new", "new"),
            ("# comment \\\nkey=a # b", "a # b"),
            ("key=a \\\r\n    #b\\\n\nother=c", "a #b"),
            ("key=a\\\\\nother=c", "a\\"),
            ("key=a\\", "a"),
            ("key=a\\tb\\u00e9\\ud83d\\ude00\\:", "a\tbé😀:"),
            ("key=é", "Ã©"),
        ] {
            assert_eq!(value(file).as_deref(), Some(expected), "{file}");
        }
        for file in ["", "key=", "key", "!key=a", "key\\ =a"] {
            assert_eq!(value(file), None, "{file}");
        }
    }

    #[test]
    fn utf16_gives_the_same_values_as_utf8() {
        for file in ["key=a\r\n", "key=é", "sasl.username=a\nkey=é"] {
            let utf16: Vec<u8> =
                format!("\u{feff}{file}").encode_utf16().flat_map(u16::to_le_bytes).collect();
            assert_eq!(Properties::parse(&utf16).unwrap().get("key").unwrap(), value(file), "{file}");
        }
        assert!(matches!(Properties::parse(b"\xff\xfek"), Err(ConfigError::Encoding(_))));
    }

    #[test]
    fn iso_8859_1_is_read_as_in_java_and_rejected_for_librdkafka() {
        let get = |file: &[u8]| Properties::parse(file).unwrap().get("key");
        assert_eq!(get(b"key=\xe9").unwrap().as_deref(), Some("é"));
        assert!(get(b"sasl.username=a\nkey=\xe9").is_err());
    }

    #[test]
    fn pasted_characters_and_unmarked_utf16_are_named() {
        for (file, cause) in [
            ("key=M required password=“hunter2”;".as_bytes(), "U+201C"),
            (b"key=M required password=\x93hunter2\x94;", "U+201C"),
            ("key=hunter2\u{a0}".as_bytes(), "no-break space"),
            ("sasl.username=a\nkey=“hunter2”".as_bytes(), "typographic quotes"),
            ("sasl.username=a\nkey=hunter2\u{200b}".as_bytes(), "U+200B"),
            ("# “a”\n\n\u{a0}key=hunter2".as_bytes(), "line 3"),
            (b"key=\"hunter2\"", "is in quotes"),
            (b"k\0e\0y\0=\0a\0", "UTF-16"),
        ] {
            let message = Properties::parse(file).and_then(|file| file.get("key")).unwrap_err().to_string();
            assert!(message.contains(cause) && !message.contains("hunter2"), "{message}");
        }
        assert_eq!(value("other=“a”\nkey=\\u201c").as_deref(), Some("“"));
    }

    #[test]
    fn values_for_librdkafka_are_literal() {
        assert_eq!(value("sasl.username=a\nkey=é\\u\\t").as_deref(), Some("é\\u\\t"));
    }

    #[test]
    fn errors_name_the_key_and_not_the_value() {
        for file in ["key=hunter2\\u12", "config.providers=env\nkey=${env:hunter2}"] {
            let message = Properties::parse(file.as_bytes()).unwrap().get("key").unwrap_err().to_string();
            assert!(message.starts_with("key ") && !message.contains("hunter2"), "{message}");
        }
    }
}

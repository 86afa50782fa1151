//! The format of a data directory's small files: human-readable lines followed by a checksum. Decoding detects a change
//! to any byte and accepts only the exact output of the encoder.
//!
//! ```text
//! cairn.meta format 1
//! broker = 1
//! crc32 = 0f3a9c11
//! ```

use std::fmt;

const CHECKSUM_PREFIX: &str = "crc32 = ";
/// `crc32 = `, eight digits, a newline.
const CHECKSUM_LINE_BYTES: usize = CHECKSUM_PREFIX.len() + 9;

/// What is wrong with a sealed text, and at which byte of the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Damage {
    pub(crate) byte: usize,
    pub(crate) detail: String,
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "byte {}: {}", self.byte, self.detail)
    }
}

/// The lines of a sealed text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ChecksummedText {
    /// The format version of the content, starting at 1.
    pub(crate) format: u32,
    /// Names and values in the order of the lines, with the byte at which each line begins.
    pub(crate) lines: Vec<Line>,
}

/// One line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Line {
    pub(crate) byte: usize,
    pub(crate) name: String,
    pub(crate) value: String,
}

/// Encodes a file of the given kind and format. Names and values must not contain a newline or ` = `, and `kind` must
/// not contain a space.
pub(crate) fn encode(kind: &str, format: u32, lines: &[(&str, String)]) -> Vec<u8> {
    let mut text = format!("{kind} format {format}\n");
    for (name, value) in lines {
        text.push_str(&format!("{name} = {value}\n"));
    }
    let checksum = checksum_line(text.as_bytes());
    text.push_str(&checksum);
    text.into_bytes()
}

/// Decodes a file, which must be of the given kind.
pub(crate) fn decode(kind: &str, bytes: &[u8]) -> Result<ChecksummedText, Damage> {
    let damage = |byte: usize, detail: &str| Damage { byte, detail: detail.to_string() };
    let body_bytes = bytes.len().saturating_sub(CHECKSUM_LINE_BYTES);
    let (body, stored_checksum) = bytes.split_at(body_bytes);
    if stored_checksum != checksum_line(body).as_bytes() {
        let detail = format!(
            "the checksum line of bytes 0 to {body_bytes} is {:?}, {:?} was expected",
            String::from_utf8_lossy(stored_checksum),
            checksum_line(body)
        );
        return Err(Damage { byte: body_bytes, detail });
    }
    let text = std::str::from_utf8(body).map_err(|error| damage(error.valid_up_to(), "not UTF-8"))?;
    let mut lines = text.split_inclusive('\n');
    let first = lines.next().unwrap_or_default();
    let format = first.strip_prefix(kind).and_then(|rest| rest.strip_prefix(" format "));
    // Accept only the canonical spelling: "+3" and "03" also parse as 3.
    let parse_canonical =
        |number: &str| number.parse().ok().filter(|parsed: &u32| parsed.to_string() == number);
    let format = format.and_then(|number| parse_canonical(number.strip_suffix('\n')?));
    let Some(format) = format else {
        return Err(damage(0, &format!("not a {kind} file")));
    };
    let mut found = ChecksummedText { format, lines: Vec::new() };
    let mut byte = first.len();
    for line in lines {
        let pair = line.strip_suffix('\n').and_then(|line| line.split_once(" = "));
        let Some((name, value)) = pair else { return Err(damage(byte, "not a line `name = value`")) };
        found.lines.push(Line { byte, name: name.into(), value: value.into() });
        byte += line.len();
    }
    Ok(found)
}

/// The checksum line for `body`.
pub(crate) fn checksum_line(body: &[u8]) -> String {
    format!("{CHECKSUM_PREFIX}{:08x}\n", crc32fast::hash(body))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample() -> Vec<u8> {
        encode("sample", 3, &[("one", "1".into()), ("two", "a b".into())])
    }

    #[test]
    fn decodes_what_it_encoded() {
        let text = decode("sample", &sample()).expect("sound");
        assert_eq!(text.format, 3);
        let lines: Vec<_> = text.lines.iter().map(|line| (line.name.as_str(), line.value.as_str())).collect();
        assert_eq!(lines, [("one", "1"), ("two", "a b")]);
        assert_eq!(text.lines[1].byte, "sample format 3\none = 1\n".len());
    }

    #[test]
    fn the_bytes_are_as_documented() {
        let expected = "sample format 3\none = 1\ntwo = a b\ncrc32 = 202a56ca\n";
        assert_eq!(String::from_utf8(sample()).expect("text"), expected);
    }

    #[test]
    fn every_bit_flip_and_truncation_is_detected() {
        let intact = sample();
        for byte in 0..intact.len() {
            for bit in 0..8 {
                let mut damaged = intact.clone();
                damaged[byte] ^= 1 << bit;
                decode("sample", &damaged).expect_err("a flipped bit");
            }
            decode("sample", &intact[..byte]).expect_err("a truncated file");
        }
        let mut longer = intact;
        longer.push(b'\n');
        decode("sample", &longer).expect_err("a byte too many");
    }

    #[test]
    fn non_canonical_format_number_is_rejected() {
        for format in ["+3", "03", "3 ", ""] {
            let body = format!("sample format {format}\n");
            decode("sample", format!("{body}{}", checksum_line(body.as_bytes())).as_bytes())
                .expect_err(format);
        }
    }

    #[test]
    fn file_of_another_kind_is_rejected() {
        assert_eq!(decode("other", &sample()).expect_err("another kind").byte, 0);
    }
}

//! Turns the contents of a user's file into text. A byte order mark selects UTF-8 or UTF-16, and is not part of the text.

use crate::ValueError;
use encoding_rs::{Encoding, UTF_8, X_USER_DEFINED};

/// Decodes a file, which is UTF-8 unless it has a byte order mark.
///
/// # Errors
/// The file is malformed. The error names the line and does not quote it.
pub fn text(file: &[u8]) -> Result<String, ValueError> {
    decode(UTF_8, file)
}

/// Like [`text`], for a format in which any bytes are valid, such as Java's properties. A file without a byte order mark
/// keeps its bytes, and one with a mark becomes UTF-8.
///
/// # Errors
/// See [`text`].
pub fn bytes(file: &[u8]) -> Result<Vec<u8>, ValueError> {
    let mut bytes = Vec::with_capacity(file.len());
    // This encoding maps the bytes from 0x80 to U+F780 and the following characters.
    for character in decode(X_USER_DEFINED, file)?.chars() {
        match u32::from(character).to_be_bytes() {
            [0, 0, 0xf7, byte @ 0x80..=0xff] => bytes.push(byte),
            _ => bytes.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
    Ok(bytes)
}

/// Removes the byte order mark from the first line of a stream of records. Records may be binary, so they are not decoded.
///
/// # Errors
/// The mark is that of UTF-16, whose lines cannot be split without decoding.
pub fn without_mark(first_line: &[u8]) -> Result<&[u8], ValueError> {
    match Encoding::for_bom(first_line) {
        None => Ok(first_line),
        Some((encoding, length)) if encoding == UTF_8 => Ok(first_line.get(length..).unwrap_or_default()),
        Some(_) => Err(ValueError::new("the input is UTF-16; save it as UTF-8")),
    }
}

fn decode(default: &'static Encoding, file: &[u8]) -> Result<String, ValueError> {
    let (text, encoding, is_malformed) = default.decode(file);
    if is_malformed {
        let before = text.split(char::REPLACEMENT_CHARACTER).next().unwrap_or_default();
        let line = before.matches('\n').count() + 1;
        return Err(ValueError::new(format!(
            "line {line} is not valid {}; save the file as UTF-8",
            encoding.name()
        )));
    }
    Ok(text.into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_order_mark_selects_the_encoding() {
        for file in [&b"\xc3\xa9"[..], b"\xef\xbb\xbf\xc3\xa9", b"\xff\xfe\xe9\0", b"\xfe\xff\0\xe9"] {
            assert_eq!(text(file).unwrap(), "é");
            assert_eq!(bytes(file).unwrap(), "é".as_bytes());
        }
    }

    #[test]
    fn utf8_is_unchanged() {
        let original = " a\r\n\u{feff}\u{fffd}\0 ";
        assert_eq!(text(original.as_bytes()).unwrap(), original);
    }

    #[test]
    fn malformed_file_is_rejected_with_its_line() {
        assert_eq!(
            text(b"a\n\xe9").unwrap_err().to_string(),
            "line 2 is not valid UTF-8; save the file as UTF-8"
        );
        for file in [&b"\xff\xfea\0b"[..], b"\xfe\xff\xd8\0"] {
            assert!(text(file).unwrap_err().to_string().starts_with("line 1 is not valid UTF-16"));
            assert!(bytes(file).is_err());
        }
    }

    #[test]
    fn bytes_without_a_mark_are_unchanged() {
        let file: Vec<u8> = (0..=u8::MAX).collect();
        assert_eq!(bytes(&file).unwrap(), file);
    }
}

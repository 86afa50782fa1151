//! Checks a password, token or key, whichever file or variable it comes from. Errors never show a secret, so a character that
//! was pasted with it would otherwise show only as a failed login.

use crate::{ValueError, text::is_invisible};

/// Returns a secret without the line ends that follow it.
///
/// # Errors
/// It has several lines, an invisible character at either end, or typographic quotes around it. The error is a predicate, to follow a
/// subject such as "the password".
pub fn secret(text: &str) -> Result<&str, ValueError> {
    let secret = text.trim_end_matches(['\r', '\n']);
    if secret.contains('\0') {
        return Err(ValueError::new("has a zero byte; if it is UTF-16, save it as UTF-8"));
    }
    if secret.contains(['\r', '\n']) {
        return Err(ValueError::new("has more than one line"));
    }
    for (verb, character) in [("starts", secret.chars().next()), ("ends", secret.chars().next_back())] {
        if let Some(character) = character.filter(|character| is_invisible(*character)) {
            return Err(ValueError::new(format!(
                "{verb} with white space or an invisible character (U+{:04X}); remove it",
                u32::from(character)
            )));
        }
    }
    let is_quote = |character| matches!(character, '\u{2018}'..='\u{201f}');
    if secret.starts_with(is_quote) && secret.ends_with(is_quote) {
        return Err(ValueError::new("is in typographic quotes; remove them"));
    }
    Ok(secret)
}

/// Like [`secret`], for the first line of a file.
///
/// # Errors
/// See [`secret`]. The file may also be malformed, or its first line empty.
pub fn secret_of_file(file: &[u8]) -> Result<String, ValueError> {
    let text = crate::file::text(file)?;
    match secret(text.split(['\r', '\n']).next().unwrap_or_default()) {
        Ok("") => Err(ValueError::new("its first line is empty")),
        Ok(line) => Ok(line.to_owned()),
        Err(error) => Err(ValueError::new(format!("its first line {error}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_ends_are_not_part_of_a_secret() {
        for text in ["a ’b", "a ’b\n", "a ’b\r\n", "a ’b\r", "a ’b\n\n"] {
            assert_eq!(secret(text), Ok("a ’b"), "{text:?}");
            assert_eq!(secret_of_file(text.as_bytes()).unwrap(), "a ’b", "{text:?}");
        }
        assert_eq!(secret_of_file(b"a\rb").unwrap(), "a");
    }

    #[test]
    fn pasted_characters_are_named_without_the_secret() {
        for (text, cause) in [
            ("hunter2 \n", "ends with white space"),
            ("hunter2\u{200b}", "U+200B"),
            ("\u{a0}hunter2", "starts with white space"),
            ("“hunter2”", "typographic quotes"),
            ("hunter2\nb", "more than one line"),
            ("hunter2\0", "UTF-16"),
        ] {
            let message = secret(text).unwrap_err().to_string();
            assert!(message.contains(cause) && !message.contains("hunter2"), "{message}");
        }
    }
}

//! Makes a user's text safe to show in a terminal, and to paste into a shell as part of a suggested command.

use std::fmt::{Display, Write as _};

/// Whether a character controls the terminal, or overrides the direction of the text after it.
#[must_use]
pub fn is_control(character: char) -> bool {
    character.is_control() || matches!(character, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Whether a character is white space or has no glyph.
pub(crate) fn is_invisible(character: char) -> bool {
    character.is_whitespace()
        || is_control(character)
        || matches!(character, '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}')
}

/// Replaces each control character with U+FFFD. The result is one line.
#[must_use]
pub fn printable(text: &str) -> String {
    text.replace(is_control, "\u{fffd}")
}

/// Like [`printable`], but keeps line breaks and tabs.
#[must_use]
pub fn printable_lines(text: &str) -> String {
    text.replace("\r\n", "\n")
        .replace(|character| is_control(character) && !matches!(character, '\n' | '\t'), "\u{fffd}")
}

/// Escapes the control characters that JSON allows in strings. The JSON keeps its value.
#[must_use]
pub fn printable_json(json: &str) -> String {
    let mut escaped = String::with_capacity(json.len());
    for character in json.chars() {
        if character > '~' && is_control(character) {
            // Writing to a string cannot fail.
            let _ = write!(escaped, "\\u{:04x}", u32::from(character));
        } else {
            escaped.push(character);
        }
    }
    escaped
}

/// Returns advice for a syntax error at byte `position`, if its line has a character that comes with text copied from a web page or
/// a document. Such a character is invisible or looks like the right one, so a parser's message does not help.
#[must_use]
pub fn pasted_character_advice(text: &str, position: usize) -> Option<String> {
    let start = text.get(..position)?.rfind('\n').map_or(0, |end| end + 1);
    text.get(start..)?.lines().next()?.chars().find_map(|character| {
        let (action, replacement) = match character {
            '\u{a0}' | '\u{202f}' => ("replace the no-break space", " with a space"),
            '\u{2000}'..='\u{200a}' | '\u{3000}' => ("replace the special space", " with a plain one"),
            '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}' => {
                ("remove the invisible character", "")
            }
            '\u{2018}'..='\u{201f}' => ("replace the typographic quote", " with a straight one"),
            '\u{2010}'..='\u{2015}' | '\u{2212}' => ("replace the typographic dash", " with a hyphen"),
            _ => return None,
        };
        Some(format!("{action} (U+{:04X}){replacement}", u32::from(character)))
    })
}

/// Returns the error of a JSON or TOML parser, with advice if its line has a code fence, a `//` comment or a
/// [pasted character](pasted_character_advice). Lines count from 1.
#[must_use]
pub fn syntax_problem(text: &str, line: usize, error: &dyn Display) -> String {
    let advice = match text.lines().nth(line.saturating_sub(1)).unwrap_or_default() {
        line if line.trim_start().starts_with("```") => Some("remove the Markdown code fence".to_owned()),
        line if line.trim_start().starts_with("//") => {
            Some("JSON has no comments, and TOML's start with #".to_owned())
        }
        line => pasted_character_advice(line, 0),
    };
    advice.map_or_else(|| error.to_string(), |advice| format!("{error}; {advice}"))
}

/// Quotes one word for a POSIX shell, unless it has only harmless characters. Every name, path and host in a suggested command
/// passes through here. Control characters become `$'\ooo'`, so the result is printable.
pub fn shell_word(word: impl Display) -> String {
    let word = word.to_string();
    if !word.is_empty()
        && word.chars().all(|character| character.is_ascii_alphanumeric() || "._-/:,".contains(character))
    {
        return word;
    }
    let quote = |character: char| match character {
        // The fish shell interprets a backslash even inside single quotes.
        '\'' | '\\' => format!("'\\{character}'"),
        _ if is_control(character) => {
            let bytes: Vec<_> = character.to_string().bytes().map(|byte| format!("\\{byte:03o}")).collect();
            format!("'$'{}''", bytes.concat())
        }
        _ => character.to_string(),
    };
    format!("'{}'", word.chars().map(quote).collect::<String>())
}

/// Quotes the last argument of a command, where a leading dash must not make it an option.
#[must_use]
pub fn operand(name: &str) -> String {
    format!("{}{}", if name.starts_with('-') { "-- " } else { "" }, shell_word(name))
}

/// Like [`operand`], for a command that also has `options`. They come first if the operand needs `--`.
#[must_use]
pub fn operand_with(name: &str, options: &str) -> String {
    let quoted = operand(name);
    if name.starts_with('-') { format!("{options} {quoted}") } else { format!("{quoted} {options}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_stay_text_in_commands() {
        assert_eq!(operand("orders.v1"), "orders.v1");
        assert_eq!(operand("a b; $(c) 'd'"), r"'a b; $(c) '\''d'\'''");
        assert_eq!(operand("a\nb"), r"'a'$'\012''b'");
        assert_eq!([operand(""), operand("--help")], ["''", "-- --help"]);
        assert_eq!(["a", "-a"].map(|name| operand_with(name, "--yes")), ["a --yes", "--yes -- -a"]);
    }

    #[test]
    fn pasted_character_is_named_only_on_the_line_of_the_error() {
        let text = "a = 1\nb =\u{a0}2\nc = \u{201c}x\u{201d}";
        let advice = |position| pasted_character_advice(text, position);
        assert_eq!([advice(0), advice(5), advice(99)], [None, None, None]);
        assert_eq!(advice(6).as_deref(), Some("replace the no-break space (U+00A0) with a space"));
        assert_eq!(
            advice(text.len()).as_deref(),
            Some("replace the typographic quote (U+201C) with a straight one")
        );
    }

    #[test]
    fn control_characters_are_replaced_or_escaped() {
        assert_eq!(printable("é\n\u{9b}\u{202e}"), "é\u{fffd}\u{fffd}\u{fffd}");
        assert_eq!(printable_lines("a\r\n\tb\r\x1b"), "a\n\tb\u{fffd}\u{fffd}");
        assert_eq!(printable_json("\"é\u{9b}\"\n"), "\"é\\u009b\"\n");
    }
}

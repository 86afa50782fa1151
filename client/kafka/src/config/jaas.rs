//! Parses the value of `sasl.jaas.config`: a login module's class, a flag, options of the form `name=value`, and a semicolon.
//! Comments are written as in Java.

use std::{collections::BTreeMap, iter::Peekable, str::Chars};

/// One login module. It holds secrets, so it does not implement `Debug`.
pub(super) struct Login {
    /// The class name without its package.
    pub(super) module: String,
    pub(super) options: BTreeMap<String, String>,
}

enum Token {
    Text(String),
    Equals,
    Semicolon,
}

/// Returns `None` unless the text is one login module. The semicolon may be missing.
pub(super) fn parse(text: &str) -> Option<Login> {
    let tokens = tokens(text)?;
    let [Token::Text(class), Token::Text(_flag), rest @ ..] = tokens.as_slice() else { return None };
    let mut rest = rest;
    let mut options = BTreeMap::new();
    while let [Token::Text(name), Token::Equals, Token::Text(value), later @ ..] = rest {
        options.insert(name.clone(), value.clone());
        rest = later;
    }
    let module = class.rsplit('.').next()?.to_owned();
    matches!(rest, [] | [Token::Semicolon]).then_some(Login { module, options })
}

fn tokens(text: &str) -> Option<Vec<Token>> {
    let mut tokens = Vec::new();
    let mut characters = text.chars().peekable();
    while let Some(character) = characters.next() {
        match character {
            '=' => tokens.push(Token::Equals),
            ';' => tokens.push(Token::Semicolon),
            '"' | '\'' => tokens.push(Token::Text(quoted(&mut characters, character)?)),
            '/' if characters.next_if_eq(&'/').is_some() => {
                characters.find(|next| matches!(next, '\n' | '\r'));
            }
            '/' if characters.next_if_eq(&'*').is_some() => {
                while characters.next()? != '*' || characters.next_if_eq(&'/').is_none() {}
            }
            _ if character.is_whitespace() => {}
            _ => {
                let mut word = String::from(character);
                while let Some(next) =
                    characters.next_if(|next| !next.is_whitespace() && !"=;\"'".contains(*next))
                {
                    word.push(next);
                }
                tokens.push(Token::Text(word));
            }
        }
    }
    Some(tokens)
}

/// Reads up to the closing quote, with the escapes of Java's `StreamTokenizer`.
fn quoted(characters: &mut Peekable<Chars<'_>>, quote: char) -> Option<String> {
    let mut text = String::new();
    loop {
        match characters.next()? {
            '\\' => text.push(escaped(characters)?),
            character if character == quote => return Some(text),
            character => text.push(character),
        }
    }
}

fn escaped(characters: &mut Peekable<Chars<'_>>) -> Option<char> {
    Some(match characters.next()? {
        'a' => '\x07',
        'b' => '\x08',
        't' => '\t',
        'n' => '\n',
        'v' => '\x0b',
        'f' => '\x0c',
        'r' => '\r',
        first @ '0'..='7' => {
            // An octal escape is at most 0o377.
            let mut code = first.to_digit(8)?;
            for _ in 0..if code <= 3 { 2 } else { 1 } {
                if let Some(digit) = characters.next_if(|next| next.is_digit(8)) {
                    code = code * 8 + digit.to_digit(8)?;
                }
            }
            char::from_u32(code)?
        }
        other => other,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_may_be_bare_or_quoted() {
        let login =
            parse(r#"a.b.PlainLoginModule required username=bob password = "x \"=;'\\\101" c='"';"#).unwrap();
        assert_eq!(login.module, "PlainLoginModule");
        assert_eq!(Vec::from_iter(login.options.values()), ["\"", "x \"=;'\\A", "bob"]);
    }

    #[test]
    fn incomplete_or_repeated_module_is_rejected() {
        for text in ["", "M", "M required a", "M required a=", "M required a=\"b", "M required; N required;"]
        {
            assert!(parse(text).is_none(), "{text}");
        }
    }

    #[test]
    fn comments_are_skipped_outside_values() {
        let login =
            parse("/* it's **/ M required // a=old\n a=\"/*x*/\" /*/ b=1 */ c=http://d; // end").unwrap();
        assert_eq!(Vec::from_iter(login.options.values()), ["/*x*/", "http://d"]);
        assert!(parse("M required /* a=b;").is_none());
    }
}

//! Splits an expression into tokens on the parser's demand, and words its syntax errors.

/// A position in an expression.
#[derive(Clone, Copy)]
pub(crate) struct Scanner<'s> {
    source: &'s str,
    rest: &'s str,
}

fn is_name_start(character: char) -> bool {
    character.is_ascii_alphabetic() || character == '_'
}

fn after_name(text: &str) -> &str {
    text.trim_start_matches(|character: char| is_name_start(character) || character.is_ascii_digit())
}

fn after_digits(text: &str) -> Option<&str> {
    let rest = text.trim_start_matches(|character: char| character.is_ascii_digit());
    (rest.len() < text.len()).then_some(rest)
}

/// Returns `text` without its suffix `rest`. Unlike `strip_suffix`, it does not compare the bytes.
fn before<'s>(text: &'s str, rest: &str) -> &'s str {
    text.get(..text.len() - rest.len()).unwrap_or_default()
}

impl<'s> Scanner<'s> {
    pub(crate) fn new(source: &'s str) -> Self {
        Self { source, rest: source }
    }

    /// Moves to `rest`, which is a suffix of the remaining text, and returns what it passed.
    fn advance(&mut self, rest: &'s str) -> &'s str {
        let passed = before(self.rest, rest);
        self.rest = rest;
        passed
    }

    /// Skips whitespace and comments, and returns the remaining text. An unescaped backslash continues a comment on the next line.
    pub(crate) fn peek(&mut self) -> &'s str {
        self.rest = self.rest.trim_start();
        while self.rest.starts_with('#') {
            loop {
                let (line, rest) = self.rest.split_once('\n').unwrap_or((self.rest, ""));
                self.rest = rest;
                let line = line.strip_suffix('\r').unwrap_or(line);
                if (line.len() - line.trim_end_matches('\\').len()).is_multiple_of(2) {
                    break;
                }
            }
            self.rest = self.rest.trim_start();
        }
        self.rest
    }

    /// Consumes a symbol or a whole keyword if it is next.
    pub(crate) fn skip(&mut self, token: &str) -> bool {
        let is_complete =
            |rest: &&str| !token.starts_with(is_name_start) || after_name(rest).len() == rest.len();
        self.peek().strip_prefix(token).filter(is_complete).map(|rest| self.rest = rest).is_some()
    }

    /// Consumes a token that must be next.
    pub(crate) fn expect(&mut self, token: &str) -> Result<(), String> {
        if self.skip(token) { Ok(()) } else { Err(self.error(&format!("`{token}`"))) }
    }

    /// Consumes a name that directly follows `prefix`, and returns both.
    pub(crate) fn name(&mut self, prefix: &str) -> Option<&'s str> {
        let name = self.peek().strip_prefix(prefix).filter(|name| name.starts_with(is_name_start))?;
        Some(self.advance(after_name(name)))
    }

    /// Consumes a number without a sign, such as `1`, `1.`, `.5` or `1e-3`.
    pub(crate) fn number(&mut self) -> Option<&'s str> {
        let text = self.peek();
        let mantissa_end = match after_digits(text) {
            Some(rest) => rest.strip_prefix('.').map_or(rest, |rest| after_digits(rest).unwrap_or(rest)),
            None => after_digits(text.strip_prefix('.')?)?,
        };
        let exponent = mantissa_end.strip_prefix(['e', 'E']);
        let end = exponent.and_then(|rest| after_digits(rest.strip_prefix(['+', '-']).unwrap_or(rest)));
        Some(self.advance(end.unwrap_or(mantissa_end)))
    }

    /// Inside a string, consumes the text before the next quote or backslash.
    pub(crate) fn plain_text(&mut self) -> &'s str {
        self.advance(self.rest.trim_start_matches(|character| !matches!(character, '"' | '\\')))
    }

    /// Inside a string, consumes one escape sequence, or two that form a surrogate pair.
    pub(crate) fn escape(&mut self) -> Result<char, String> {
        let Some(escaped) = self.rest.strip_prefix('\\') else { return Err(self.error("a closing quote")) };
        let simple = "\"\\/bfnrt".chars().zip("\"\\/\u{8}\u{c}\n\r\t".chars());
        for (letter, character) in simple {
            if let Some(rest) = escaped.strip_prefix(letter) {
                self.rest = rest;
                return Ok(character);
            }
        }
        let unit = |start: usize| {
            let digits = self.rest.get(start..start + 6)?.strip_prefix("\\u")?;
            u16::from_str_radix(digits, 16).ok().filter(|_| !digits.starts_with('+'))
        };
        let decoded = char::decode_utf16([0, 6].into_iter().map_while(unit)).next().and_then(Result::ok);
        let character = decoded.ok_or_else(|| self.error("a valid escape sequence"))?;
        self.rest = self.rest.get(6 * character.len_utf16()..).unwrap_or_default();
        Ok(character)
    }

    fn passed(&self) -> &'s str {
        before(self.source, self.rest)
    }

    /// Returns the number of the current line, from 1.
    pub(crate) fn line(&self) -> usize {
        self.passed().bytes().filter(|byte| *byte == b'\n').count() + 1
    }

    /// Returns the message for a syntax error at the current position.
    pub(crate) fn error(&self, expected: &str) -> String {
        if self.rest.is_empty() {
            return format!("expected {expected} at the end");
        }
        let column = self.passed().chars().rev().take_while(|&character| character != '\n').count() + 1;
        let excerpt: String = self.rest.chars().take_while(|&character| character != '\n').take(20).collect();
        // A pasted character may be invisible, or look like the right one.
        let unusual = excerpt.chars().next().filter(|character| !character.is_ascii());
        let code = unusual.map(|character| format!(" (U+{:04X})", u32::from(character))).unwrap_or_default();
        format!("expected {expected} at line {}, column {column}, before `{excerpt}`{code}", self.line())
    }
}

//! Parses strict JSON (RFC 8259). jaq's own parser accepts a superset, which the engine could not pass on unchanged.
//!
//! Numbers keep their digits, and strings without escapes are slices of the input.

use bytes::Bytes;
use cairn_schema::Numbers;
use jaq_json::{Map, Num, Val};

const DEPTH_MAX: usize = 512;

/// Parses one value. It may start with a byte order mark.
pub(super) fn json(bytes: &Bytes) -> Result<Val, String> {
    with_numbers(bytes, Numbers::Quoted)
}

/// Like [`json`]. With [`Numbers::Bare`], it also accepts `NaN`, `Infinity` and `-Infinity`.
pub(super) fn with_numbers(bytes: &Bytes, numbers: Numbers) -> Result<Val, String> {
    let text =
        str::from_utf8(bytes).map_err(|error| format!("invalid UTF-8 at byte {}", error.valid_up_to()))?;
    let mut parser = Parser { bytes, numbers, rest: text.strip_prefix('\u{feff}').unwrap_or(text) };
    let value =
        parser.value(0).and_then(|value| parser.peek().map_or(Ok(value), |_| Err("expected the end")));
    value.map_err(|problem| format!("{problem} at byte {}", bytes.len() - parser.rest.len()))
}

/// Returns the length of the JSON number at the start of `text`.
pub(super) fn number_length(text: &[u8]) -> Option<usize> {
    let digits = |start: usize| {
        let count = text.get(start..)?.iter().take_while(|byte| byte.is_ascii_digit()).count();
        (count > 0).then_some(start + count)
    };
    let start = usize::from(text.starts_with(b"-"));
    let mut end = if text.get(start) == Some(&b'0') { start + 1 } else { digits(start)? };
    if text.get(end) == Some(&b'.') {
        end = digits(end + 1)?;
    }
    match text.get(end..) {
        Some([b'e' | b'E', b'+' | b'-', ..]) => digits(end + 2),
        Some([b'e' | b'E', ..]) => digits(end + 1),
        _ => Some(end),
    }
}

type Parsed<T> = Result<T, &'static str>;

struct Parser<'a> {
    bytes: &'a Bytes,
    numbers: Numbers,
    rest: &'a str,
}

impl<'a> Parser<'a> {
    fn take(&mut self, count: usize) -> &'a str {
        let taken;
        (taken, self.rest) = self.rest.split_at_checked(count).unwrap_or((self.rest, ""));
        taken
    }

    /// Skips whitespace, and returns the next byte.
    fn peek(&mut self) -> Option<u8> {
        loop {
            match self.rest.bytes().next() {
                Some(b' ' | b'\t' | b'\n' | b'\r') => self.take(1),
                next => return next,
            };
        }
    }

    fn skip(&mut self, token: &str) -> bool {
        self.rest.strip_prefix(token).map(|rest| self.rest = rest).is_some()
    }

    fn skip_bare(&mut self, word: &str) -> bool {
        self.numbers == Numbers::Bare && self.skip(word)
    }

    fn skip_after_space(&mut self, token: &str) -> bool {
        self.peek();
        self.skip(token)
    }

    fn value(&mut self, depth: usize) -> Parsed<Val> {
        match self.peek() {
            Some(b'"') => self.string(),
            Some(b'N') if self.skip_bare("NaN") => Ok(Val::Num(Num::Float(f64::NAN))),
            Some(b'I') if self.skip_bare("Infinity") => Ok(Val::Num(Num::Float(f64::INFINITY))),
            Some(b'-') if self.skip_bare("-Infinity") => Ok(Val::Num(Num::Float(f64::NEG_INFINITY))),
            Some(b'-' | b'0'..=b'9') => self.number(),
            Some(b'{' | b'[') if depth == DEPTH_MAX => Err("more than 512 levels of nesting"),
            Some(b'{') => self.object(depth + 1),
            Some(b'[') => self.array(depth + 1),
            _ if self.skip("null") => Ok(Val::Null),
            _ if self.skip("true") => Ok(Val::Bool(true)),
            _ if self.skip("false") => Ok(Val::Bool(false)),
            _ => Err("expected a value"),
        }
    }

    fn object(&mut self, depth: usize) -> Parsed<Val> {
        self.take(1);
        let mut fields = Map::default();
        while !self.skip_after_space("}") {
            if fields.is_empty() {
                fields.reserve(if depth == 1 { 7 } else { 3 });
            } else if !self.skip(",") {
                return Err("expected `,` or `}`");
            }
            let Some(b'"') = self.peek() else { return Err("expected a name in double quotes") };
            let name = self.string()?;
            if !self.skip_after_space(":") {
                return Err("expected `:`");
            }
            fields.insert(name, self.value(depth)?);
        }
        Ok(Val::obj(fields))
    }

    fn array(&mut self, depth: usize) -> Parsed<Val> {
        self.take(1);
        let mut items = Vec::new();
        while !self.skip_after_space("]") {
            if !items.is_empty() && !self.skip(",") {
                return Err("expected `,` or `]`");
            }
            items.push(self.value(depth)?);
        }
        Ok(Val::Arr(items.into()))
    }

    fn number(&mut self) -> Parsed<Val> {
        let text = self.take(number_length(self.rest.as_bytes()).ok_or("invalid number")?);
        let is_integer = text != "-0" && !text.bytes().any(|byte| matches!(byte, b'.' | b'e' | b'E'));
        let integer = if is_integer { Num::from_str_radix(text, 10) } else { None };
        Ok(Val::Num(integer.unwrap_or_else(|| Num::Dec(text.to_owned().into()))))
    }

    fn string(&mut self) -> Parsed<Val> {
        self.take(1);
        let mut unescaped = String::new();
        loop {
            let end = self.rest.bytes().position(|byte| matches!(byte, b'"' | b'\\' | ..0x20));
            let plain = self.take(end.ok_or("unterminated string")?);
            if self.skip("\"") {
                return Ok(match unescaped.is_empty() {
                    true => Val::utf8_str(self.bytes.slice_ref(plain.as_bytes())),
                    false => Val::utf8_str(unescaped + plain),
                });
            }
            if !self.skip("\\") {
                return Err("unescaped control character");
            }
            unescaped.push_str(plain);
            unescaped.push(self.escape()?);
        }
    }

    fn escape(&mut self) -> Parsed<char> {
        Ok(match self.take(1) {
            "\"" => '"',
            "\\" => '\\',
            "/" => '/',
            "b" => '\u{8}',
            "f" => '\u{c}',
            "n" => '\n',
            "r" => '\r',
            "t" => '\t',
            "u" => {
                let first = hex(self.take(4)).ok_or("invalid escape")?;
                let second = self.rest.strip_prefix("\\u").and_then(hex);
                let character =
                    char::decode_utf16([first].into_iter().chain(second)).next().and_then(Result::ok);
                if character.is_some_and(|character| character.len_utf16() == 2) {
                    self.take(6);
                }
                character.unwrap_or(char::REPLACEMENT_CHARACTER)
            }
            _ => return Err("invalid escape"),
        })
    }
}

/// Parses the first four characters as hexadecimal digits.
fn hex(text: &str) -> Option<u16> {
    u16::from_str_radix(text.get(..4).filter(|digits| !digits.starts_with('+'))?, 16).ok()
}

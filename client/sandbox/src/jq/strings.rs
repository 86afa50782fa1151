//! The built-in filters that convert or decode strings.

use super::{
    number, read,
    value::{self, Error, type_error},
};
use jaq_json::{Num, Val};
use std::borrow::Cow;

/// Returns the contents of a string, with U+FFFD for bytes that are not UTF-8.
pub(super) fn text(value: &Val) -> Result<Cow<'_, str>, Error> {
    match value {
        Val::TStr(text) => Ok(String::from_utf8_lossy(text)),
        other => Err(type_error(other, "string")),
    }
}

/// `tonumber`
pub(super) fn to_number(value: Val) -> Result<Val, Error> {
    if let Val::Num(_) = value {
        return Ok(value);
    }
    let parsed = text(&value).ok().and_then(|text| number::parse(&text));
    parsed.map(Val::Num).ok_or_else(|| Error::str(format_args!("cannot parse {value} as a number")))
}

/// `fromjson`
pub(super) fn from_json(value: &Val) -> Result<Val, Error> {
    let text = text(value)?;
    read::json(&text.to_string().into()).or_else(|problem| {
        lenient_json(&text).ok_or_else(|| Error::str(format_args!("cannot parse {value} as JSON: {problem}")))
    })
}

/// Parses JSON with the numbers that only jq accepts, such as `NaN` and `01`. The strict parser sees each number's index instead.
fn lenient_json(text: &str) -> Option<Val> {
    let mut numbers = Vec::new();
    let mut strict = String::new();
    let mut in_string = false;
    let mut is_escaped = false;
    let is_delimiter = |character| "[]{}:,\"\\ \t\r\n".contains(character);
    for piece in text.split_inclusive(is_delimiter) {
        let word = piece.strip_suffix(is_delimiter).unwrap_or(piece);
        let delimiter = piece.strip_prefix(word)?;
        match number::parse(word).filter(|_| !in_string) {
            Some(parsed) => {
                strict += &format!("{}{delimiter}", numbers.len());
                numbers.push(parsed);
            }
            None => strict += piece,
        }
        let is_literal = is_escaped && word.is_empty();
        in_string ^= delimiter == "\"" && !is_literal;
        is_escaped = delimiter == "\\" && !is_literal;
    }
    let restore = |index: &Num| {
        let found = index.as_isize().and_then(|index| numbers.get(index.cast_unsigned()));
        Val::Num(found.unwrap_or(index).clone())
    };
    Some(value::map_numbers(&read::json(&strict.into()).ok()?, &restore))
}

/// jaq's `tobytes`, which accepts a string, a number below 256, or an array of those.
pub(super) fn to_bytes(value: &Val) -> Result<Vec<u8>, Error> {
    let byte = |number: &Num| u8::try_from(number.as_isize()?).ok();
    match value {
        Val::TStr(bytes) | Val::BStr(bytes) => Ok(bytes.to_vec()),
        Val::Arr(items) => Ok(items.iter().map(to_bytes).collect::<Result<Vec<_>, _>>()?.concat()),
        Val::Num(number) => byte(number).map(|byte| vec![byte]).ok_or_else(|| type_error(value, "byte")),
        _ => Err(type_error(value, "bytes")),
    }
}

/// `explode`
pub(super) fn explode(value: &Val) -> Result<Val, Error> {
    Ok(text(value)?.chars().map(|character| Val::Num(Num::from_integral(u32::from(character)))).collect())
}

/// `implode`. A number that is not a character becomes U+FFFD.
pub(super) fn implode(value: &Val) -> Result<String, Error> {
    let Val::Arr(items) = value else { return Err(type_error(value, "array")) };
    let character = |item: &Val| match item {
        Val::Num(code) if !number::float(code).is_nan() => {
            let code = u32::try_from(number::truncate(number::float(code))).ok();
            Ok(code.and_then(char::from_u32).unwrap_or(char::REPLACEMENT_CHARACTER))
        }
        other => Err(type_error(other, "code point")),
    };
    items.iter().map(character).collect()
}

/// `indices` for two strings. Occurrences may overlap, and positions count characters, or bytes after `tobytes`.
pub(super) fn indices(whole: &Val, part: &Val) -> Result<Val, Error> {
    if let (Val::BStr(whole), Val::BStr(part)) = (whole, part) {
        let windows = whole.windows(part.len().max(1)).enumerate();
        return Ok(windows.filter(|(_, window)| *window == **part).map(|(index, _)| index.into()).collect());
    }
    let whole = text(whole)?;
    let part = text(part)?;
    let is_found =
        |start: usize| !part.is_empty() && whole.get(start..).is_some_and(|rest| rest.starts_with(&*part));
    let starts = whole.char_indices().enumerate();
    Ok(starts.filter(|(_, (start, _))| is_found(*start)).map(|(index, _)| index.into()).collect())
}

/// `@base64d`. Padding is optional, and its first `=` ends the data.
pub(super) fn decode_base64(value: &Val) -> Result<Val, Error> {
    let invalid = || Error::str(format_args!("{value} is not valid base64"));
    let mut bytes = Vec::new();
    let mut bits = 0u16;
    let mut bit_count = 0;
    for symbol in text(value)?.bytes().take_while(|&symbol| symbol != b'=') {
        let digit = match symbol {
            b'A'..=b'Z' => symbol - b'A',
            b'a'..=b'z' => symbol - b'a' + 26,
            b'0'..=b'9' => symbol - b'0' + 52,
            b'+' => 62,
            b'/' => 63,
            _ => return Err(invalid()),
        };
        bits = (bits << 6) | u16::from(digit);
        bit_count += 6;
        if bit_count >= 8 {
            bit_count -= 8;
            bytes.push((bits >> bit_count).to_le_bytes()[0]);
        }
    }
    if bit_count == 6 { Err(invalid()) } else { Ok(Val::utf8_str(bytes)) }
}

/// `@urid`. Each `%` needs two hexadecimal digits, and the result must be UTF-8.
pub(super) fn decode_uri(value: &Val) -> Result<String, Error> {
    let decode = |text: &str| {
        let mut pieces = text.split('%');
        let mut bytes = Vec::from(pieces.next()?);
        for piece in pieces {
            let (digits, rest) = piece.split_at_checked(2).filter(|_| !piece.starts_with('+'))?;
            bytes.push(u8::from_str_radix(digits, 16).ok()?);
            bytes.extend(rest.bytes());
        }
        String::from_utf8(bytes).ok()
    };
    decode(&text(value)?).ok_or_else(|| Error::str(format_args!("{value} is not a valid URI encoding")))
}

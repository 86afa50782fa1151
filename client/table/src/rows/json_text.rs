//! Splits one level of JSON at a time, without building a tree. A value stays text, so its numbers keep their digits.

use super::misfit::Misfit;
use serde::{
    Deserialize, Deserializer,
    de::{self, MapAccess, SeqAccess, Visitor},
};
use serde_json::value::RawValue;
use std::{borrow::Cow, fmt};

/// Receives a key, and the valid JSON of its value without surrounding spaces. The key of an array's item is empty.
type Each<'c, 'a> = &'c mut dyn FnMut(Cow<'a, str>, &'a str) -> Result<(), Misfit>;

/// Calls `each` for the members of an object, until it fails.
pub(super) fn members<'a>(text: &'a str, each: Each<'_, 'a>) -> Result<(), Misfit> {
    if !text.trim_start().starts_with('{') {
        return Err(Misfit::new("the value is not a JSON object"));
    }
    split(text, each)
}

/// Calls `each` for the items of an array, until it fails.
pub(super) fn items<'a>(text: &'a str, each: Each<'_, 'a>) -> Result<(), Misfit> {
    if !text.trim_start().starts_with('[') {
        return Err(Misfit::new("the value is not a JSON array"));
    }
    split(text, each)
}

/// Returns the content of a valid JSON string. Returns `None` if an escape is half of a surrogate pair.
pub(super) fn string(text: &str) -> Option<Cow<'_, str>> {
    if !text.contains('\\') {
        return text.strip_prefix('"')?.strip_suffix('"').map(Cow::Borrowed);
    }
    serde_json::from_str::<Text<'_>>(text).ok().map(|text| text.0)
}

/// Returns whether a valid array or object has no items.
pub(super) fn is_empty(text: &str) -> bool {
    text.strip_prefix(['[', '{']).is_some_and(|rest| rest.trim_start().starts_with([']', '}']))
}

/// Removes the spaces between the tokens of valid JSON.
pub(super) fn compact(text: &str) -> String {
    let mut is_in_string = false;
    let mut is_escaped = false;
    let is_kept = |character: &char| {
        is_in_string ^= *character == '"' && !is_escaped;
        is_escaped = *character == '\\' && !is_escaped;
        is_in_string || !character.is_ascii_whitespace()
    };
    text.chars().filter(is_kept).collect()
}

/// Returns the deepest nesting of brackets in valid JSON.
pub(super) fn depth(text: &str) -> usize {
    let mut bytes = text.bytes();
    let mut open = 0_usize;
    let mut deepest = 0;
    let mut is_in_string = false;
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => is_in_string = !is_in_string,
            b'\\' => {
                bytes.next();
            }
            b'{' | b'[' if !is_in_string => {
                open += 1;
                deepest = deepest.max(open);
            }
            b'}' | b']' if !is_in_string => open = open.saturating_sub(1),
            _ => {}
        }
    }
    deepest
}

fn split<'a>(text: &'a str, each: Each<'_, 'a>) -> Result<(), Misfit> {
    let mut splitter = Splitter { each, misfit: None };
    let mut parser = serde_json::Deserializer::from_str(text);
    let parsed = parser.deserialize_any(&mut splitter).and_then(|()| parser.end());
    match splitter.misfit {
        Some(misfit) => Err(misfit),
        None => parsed.map_err(|error| Misfit::new(format_args!("invalid JSON: {error}"))),
    }
}

/// A string that is borrowed unless it has escapes.
#[derive(Deserialize)]
struct Text<'a>(#[serde(borrow)] Cow<'a, str>);

struct Splitter<'c, 'a> {
    each: Each<'c, 'a>,
    /// The failure of `each`, which the parser's error type cannot carry.
    misfit: Option<Misfit>,
}

impl<'a> Splitter<'_, 'a> {
    fn deliver<E: de::Error>(&mut self, key: Cow<'a, str>, value: &'a RawValue) -> Result<(), E> {
        (self.each)(key, value.get()).map_err(|misfit| {
            self.misfit = Some(misfit);
            E::custom("the value does not fit")
        })
    }
}

impl<'a> Visitor<'a> for &mut Splitter<'_, 'a> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object or an array")
    }

    fn visit_map<A: MapAccess<'a>>(self, mut map: A) -> Result<(), A::Error> {
        while let Some((key, value)) = map.next_entry::<Text<'a>, &'a RawValue>()? {
            self.deliver::<A::Error>(key.0, value)?;
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'a>>(self, mut items: A) -> Result<(), A::Error> {
        while let Some(item) = items.next_element::<&'a RawValue>()? {
            self.deliver::<A::Error>(Cow::Borrowed(""), item)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_keep_the_text_of_their_values() {
        let mut found = Vec::new();
        let result = members(r#" { "a\n" : 1.50 , "b": [ {} ] } "#, &mut |key, value| {
            found.push(format!("{key}={value}"));
            Ok(())
        });
        assert_eq!(result, Ok(()));
        assert_eq!(found, ["a\n=1.50", "b=[ {} ]"]);
    }

    #[test]
    fn brackets_in_strings_are_not_nesting() {
        assert_eq!(depth(r#"[{"[\"[":"\\"},[]]"#), 2);
    }
}

//! Turns the matches of a regular expression into the results of `match`, `split` and `sub`.

use super::{
    regex::{Match, Problem, Regex},
    strings,
    value::{Error, Value, object},
};
use jaq_json::{Rc, Val};
use std::{cell::RefCell, iter, mem, ops::Range};

/// The number of regular expressions that stay compiled.
const CACHED_MAX: usize = 64;

/// The compiled regular expressions of one program.
#[derive(Default)]
pub(super) struct Cache(RefCell<Vec<Cached>>);

struct Cached {
    pattern: String,
    flags: String,
    regex: Rc<Regex>,
}

impl Cache {
    pub(super) fn get(&self, pattern: &str, flags: &str) -> Result<Rc<Regex>, Problem> {
        let mut entries = self.0.borrow_mut();
        if let Some(entry) = entries.iter().find(|entry| entry.pattern == pattern && entry.flags == flags) {
            return Ok(entry.regex.clone());
        }
        let regex = Rc::new(Regex::new(pattern, flags)?);
        // Only the last entry is replaced, so patterns that come from records do not evict the others.
        entries.truncate(CACHED_MAX - 1);
        entries.push(Cached { pattern: pattern.into(), flags: flags.into(), regex: regex.clone() });
        Ok(regex)
    }
}

fn part(text: &str, span: Range<usize>) -> &str {
    text.get(span).unwrap_or_default()
}

fn string(text: Option<&str>) -> Val {
    text.map_or(Val::Null, |text| text.to_owned().into())
}

/// Converts byte positions to character offsets. It counts from the previous position, so a global match takes linear time.
struct Offsets<'t> {
    text: &'t str,
    bytes: usize,
    characters: usize,
}

impl Offsets<'_> {
    /// Returns the fields `offset`, `length` and `string` of a match or a group.
    fn describe(&mut self, span: Range<usize>) -> [(&'static str, Val); 3] {
        self.characters += part(self.text, self.bytes..span.start).chars().count();
        self.characters -= part(self.text, span.start..self.bytes).chars().count();
        self.bytes = span.start;
        let found = part(self.text, span);
        [
            ("offset", self.characters.into()),
            ("length", found.chars().count().into()),
            ("string", string(Some(found))),
        ]
    }
}

/// Returns the array of the objects that `match` yields. A group that did not match keeps its place.
pub(super) fn objects(regex: &Regex, text: &str) -> Val {
    let mut offsets = Offsets { text, bytes: 0, characters: 0 };
    let unmatched = || [("offset", (-1isize).into()), ("length", 0isize.into()), ("string", Val::Null)];
    let describe = |found: Match| {
        let [offset, length, whole] = offsets.describe(found.span);
        let captures = found.groups.into_iter().zip(regex.group_names()).map(|(span, name)| {
            let is_empty = span.as_ref().is_none_or(Range::is_empty);
            let [offset, length, group] = span.map_or_else(unmatched, |span| offsets.describe(span));
            let name = ("name", string(name.as_deref()));
            // jq orders the keys of an empty group differently.
            object(if is_empty { [offset, group, length, name] } else { [offset, length, group, name] })
        });
        object([offset, length, whole, ("captures", captures.collect())])
    };
    regex.find_all(text).map(describe).collect()
}

/// Returns the array of the strings between the matches.
pub(super) fn split(regex: &Regex, text: &str) -> Val {
    let mut start = 0;
    let separators = regex.find_all(text).map(|found| found.span).chain(iter::once(text.len()..text.len()));
    separators.map(|span| string(Some(part(text, mem::replace(&mut start, span.end)..span.start)))).collect()
}

/// Replaces the matches. `replace` receives the named groups, and its n-th result for each match goes into the n-th text.
pub(super) fn substitute<E: From<Error>>(
    regex: &Regex,
    text: &str,
    replace: impl Fn(Val) -> Result<Vec<Value>, E>,
) -> Result<Vec<String>, E> {
    let mut results = Vec::new();
    let mut end = 0;
    for found in regex.find_all(text) {
        let named = regex.group_names().iter().zip(found.groups).filter_map(|(name, span)| {
            Some((name.clone()?.into(), string(span.map(|span| part(text, span)))))
        });
        let replacements = replace(Val::obj(named.collect()))?;
        results.resize(results.len().max(replacements.len()), String::new());
        for (result, Value(replacement)) in results.iter_mut().zip(replacements) {
            *result += part(text, end..found.span.start);
            if !matches!(replacement, Val::Null) {
                *result += &strings::text(&replacement)?;
            }
        }
        end = found.span.end;
    }
    Ok(results.into_iter().map(|result| result + part(text, end..text.len())).collect())
}

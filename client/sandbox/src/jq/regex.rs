//! jq's regular expressions: Oniguruma's Perl syntax, on a backtracking matcher.
//!
//! `fancy-regex` 0.22 differs from jq even in its Oniguruma mode: `$` does not match before a final newline, `\Q` is an error,
//! `(a*)*` captures another round, and the flag `l` finds other matches. Its backtracking is also exponential on `^(a|aa)+\Z.`
//! and fails after a million steps, whereas this matcher takes linear time there. `regex` has no lookaround or backreferences.

mod classes;
mod code;
mod matcher;
mod syntax;

use matcher::Matcher;
use std::{iter, ops::Range};
use syntax::Options;

/// Why a pattern cannot be used.
#[derive(Debug)]
pub(super) enum Problem {
    /// jq rejects it too.
    Invalid(&'static str),
    /// jq may accept this construct.
    Unsupported(&'static str),
}

/// A compiled pattern with its flags.
pub(super) struct Regex {
    code: code::Code,
    group_names: Vec<Option<String>>,
    is_global: bool,
    ignores_empty: bool,
    wants_longest: bool,
}

/// The byte positions of a match, and of each group that took part in it.
pub(super) struct Match {
    pub(super) span: Range<usize>,
    pub(super) groups: Vec<Option<Range<usize>>>,
}

impl Regex {
    pub(super) fn new(pattern: &str, flags: &str) -> Result<Self, Problem> {
        if !flags.chars().all(|flag| "gilmnpsx".contains(flag)) {
            return Err(Problem::Invalid("the flags are g, i, l, m, n, p, s and x"));
        }
        // Unlike `(?m)` and `(?s)`, the flag `m` lets a dot match a newline, and `s` changes nothing.
        let options = Options {
            ignores_case: flags.contains('i'),
            is_extended: flags.contains('x'),
            dot_matches_newline: flags.contains(['m', 'p']),
            anchors_match_lines: false,
        };
        let (tree, group_names) = syntax::parse(pattern, options)?;
        Ok(Self {
            code: code::compile(&tree, group_names.len())?,
            group_names,
            is_global: flags.contains('g'),
            ignores_empty: flags.contains('n'),
            wants_longest: flags.contains('l'),
        })
    }

    /// Returns the name of each group, in the order of [`Match::groups`].
    pub(super) fn group_names(&self) -> &[Option<String>] {
        &self.group_names
    }

    /// Returns the first match, or with the flag `g` all of them. An empty match may directly follow another match.
    pub(super) fn find_all<'a>(&'a self, text: &'a str) -> impl Iterator<Item = Match> + 'a {
        let mut next_start = Some(0);
        iter::from_fn(move || {
            let found = self.find(text, next_start.take()?)?;
            let end = found.span.end;
            let skipped = if found.span.is_empty() {
                text.get(end..)?.chars().next().map(char::len_utf8)
            } else {
                Some(0)
            };
            next_start = skipped.filter(|_| self.is_global).map(|skipped| end + skipped);
            Some(found)
        })
    }

    fn find(&self, text: &str, from: usize) -> Option<Match> {
        let mut matcher = Matcher::new(&self.code, text, from);
        let mut best: Option<Match> = None;
        for start in (from..=text.len()).filter(|&start| text.is_char_boundary(start)) {
            let is_final = matcher.search(start, &mut |end, slots| {
                let is_longer = best.as_ref().is_none_or(|best| end - start > best.span.len());
                if !is_longer || (self.ignores_empty && end == start) {
                    return false;
                }
                let groups = (0..self.group_names.len()).map(|group| matcher::group_span(slots, group));
                best = Some(Match { span: start..end, groups: groups.collect() });
                !self.wants_longest
            });
            if is_final {
                break;
            }
        }
        best
    }
}

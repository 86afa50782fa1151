//! Bounds the time and the stack of one comparison or validation, including its regular expressions.

use std::collections::HashMap;

use regex_lite::{Regex, RegexBuilder};

/// References let subschemas nest more deeply than their text does. A level takes about 5 KiB of stack
/// without optimization.
const MAX_RECURSION: usize = 200;
/// Limits on a compiled pattern's size. The smallest one that fits estimates the cost of a search.
const REGEX_BYTES: [usize; 3] = [1 << 11, 1 << 14, 1 << 17];
const MAX_PATTERN_BYTES: usize = 4096;
const MAX_CACHED_PATTERNS: usize = 128;

/// Returns the steps that comparing or copying a text costs.
pub(super) fn text_cost(text: &str) -> usize {
    1 + text.len() / 32
}

pub(super) struct Budget<'a> {
    /// `None` once the budget is exhausted.
    steps: Option<usize>,
    depth: usize,
    patterns: HashMap<&'a str, Option<(Regex, usize)>>,
}

impl<'a> Budget<'a> {
    pub(super) fn new(steps: usize) -> Self {
        Self { steps: Some(steps), depth: 0, patterns: HashMap::new() }
    }

    pub(super) fn is_exhausted(&self) -> bool {
        self.steps.is_none()
    }

    /// Returns `false` if the caller must stop.
    pub(super) fn spend(&mut self, steps: usize) -> bool {
        self.steps = self.steps.and_then(|left| left.checked_sub(steps));
        self.steps.is_some()
    }

    /// Starts a recursive call. If this returns `true`, the caller must call [`leave`](Self::leave).
    pub(super) fn enter(&mut self) -> bool {
        if !self.spend(if self.depth < MAX_RECURSION { 1 } else { usize::MAX }) {
            return false;
        }
        self.depth += 1;
        true
    }

    pub(super) fn leave(&mut self) {
        self.depth -= 1;
    }

    /// Searches `text` in linear time. Returns `None` if the engine does not support the pattern.
    pub(super) fn matches(&mut self, pattern: &'a str, text: &str) -> Option<bool> {
        if !self.spend(text_cost(pattern) + text_cost(text))
            || pattern.len() > MAX_PATTERN_BYTES
            || dialects_differ(pattern, text)
        {
            return None;
        }
        if !self.patterns.contains_key(pattern) {
            if self.patterns.len() == MAX_CACHED_PATTERNS {
                self.patterns.clear();
            }
            let compiled = REGEX_BYTES.into_iter().find_map(|bytes| {
                self.spend(bytes / 32 + pattern.len()).then_some(())?;
                Some((RegexBuilder::new(&without_captures(pattern)?).size_limit(bytes).build().ok()?, bytes))
            });
            self.patterns.insert(pattern, compiled);
        }
        let (regex, bytes) = self.patterns.get(pattern)?.as_ref()?;
        self.steps = self.steps?.checked_sub(text.len().saturating_mul(bytes >> 11));
        self.steps.map(|_| regex.is_match(text))
    }
}

/// Makes every group non-capturing, because a search allocates memory for each pair of a state and a capture.
/// Returns `None` for lookaround and flags.
fn without_captures(pattern: &str) -> Option<String> {
    let mut plain = String::new();
    let mut rest = pattern.chars();
    let mut in_class = false;
    while let Some(next) = rest.next() {
        plain.push(next);
        match next {
            '\\' => plain.push(rest.next()?),
            '[' | ']' => in_class = next == '[',
            '(' if !in_class => {
                plain.push_str("?:");
                if let Some(group) = rest.as_str().strip_prefix('?') {
                    let is_in_name = |c: char| c.is_alphanumeric() || c == '_';
                    let after_name =
                        || group.strip_prefix('<')?.trim_start_matches(is_in_name).strip_prefix('>');
                    rest = group.strip_prefix(':').or_else(after_name)?.chars();
                }
            }
            _ => {}
        }
    }
    Some(plain)
}

/// Returns whether ECMAScript, whose syntax JSON Schema uses, might get another result than `regex_lite`.
fn dialects_differ(pattern: &str, text: &str) -> bool {
    let uses = |parts: &[&str]| parts.iter().any(|part| pattern.contains(part));
    let is_rare_space = |c: char| matches!(c, '\r' | '\u{feff}') || (c.is_whitespace() && !c.is_ascii());
    uses(&["[]", "[^]", "[[:", r"\<", r"\>"]) || (uses(&[".", r"\s", r"\S"]) && text.contains(is_rare_space))
}

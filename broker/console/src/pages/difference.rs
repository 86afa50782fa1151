//! Shows the difference between two texts, line by line. Does no I/O.

use maud::{Html, html};
use similar::{ChangeTag, TextDiff};
use std::time::Duration;

/// The number of unchanged lines to show before and after a change.
const CONTEXT_LINES: usize = 4;
/// After this time, the ranges that remain to be compared are shown as replaced entirely.
const TIMEOUT: Duration = Duration::from_millis(250);

fn compare<'a>(old: &'a str, new: &'a str) -> Vec<(ChangeTag, &'a str)> {
    let old: Vec<_> = old.lines().collect();
    let new: Vec<_> = new.lines().collect();
    // A line of JSON gains a comma when an item is added after it, which is no change of its own.
    let keys = |lines: &[&'a str]| lines.iter().map(|line| line.trim_end_matches(',')).collect::<Vec<_>>();
    let diff = TextDiff::configure().timeout(TIMEOUT).diff_slices(&keys(&old), &keys(&new));
    let changes = diff.ops().iter().flat_map(|range| range.iter_changes(&old, &new));
    // An equal line has the comma of the new version.
    changes
        .map(|change| {
            (
                change.tag(),
                change.new_index().and_then(|index| new.get(index).copied()).unwrap_or(change.value()),
            )
        })
        .collect()
}

pub(super) fn difference(old: &str, new: &str) -> Html {
    let lines = compare(old, new);
    let is_change = |(change, _): &(ChangeTag, &str)| *change != ChangeTag::Equal;
    if !lines.iter().any(is_change) {
        return html! { p.state { "The two versions are equal." } };
    }
    let is_shown = |index: usize| {
        lines.iter().take(index + CONTEXT_LINES + 1).skip(index.saturating_sub(CONTEXT_LINES)).any(is_change)
    };
    html! {
        pre.difference { code {
            @for (index, (change, line)) in lines.iter().enumerate() {
                @match change {
                    ChangeTag::Delete => { del.critical { (line) } }
                    ChangeTag::Insert => { ins.good { (line) } }
                    ChangeTag::Equal => {
                        @if is_shown(index) { span { (line) } }
                        @else if index == 0 || is_shown(index - 1) { span.muted { "…" } }
                    }
                }
            }
        } }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn script(old: &str, new: &str) -> String {
        let old = old.replace(' ', "\n");
        let new = new.replace(' ', "\n");
        let line = |(change, line): (ChangeTag, &str)| format!("{change}{line}").trim_start().to_owned();
        compare(&old, &new).into_iter().map(line).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn difference_keeps_the_longest_common_subsequence() {
        assert_eq!(script("a b c d e f", "a x c d f y"), "a -b +x c d -e f +y");
        assert_eq!(script("[ a ]", "[ a, b ]"), "[ a, +b ]");
        assert_eq!([script("", "a"), script("a a", "a")], ["+a", "a -a"]);
    }

    #[test]
    fn long_range_without_common_lines_is_replaced() {
        let [old, new, removed, added] = ["a ", "b ", "-a ", "+b "].map(|line| line.repeat(3000));
        assert_eq!(script(&format!("x {old}y"), &format!("x {new}y")), format!("x {removed}{added}y"));
    }
}

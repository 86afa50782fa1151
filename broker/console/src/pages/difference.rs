//! Shows the difference between two texts, line by line. Does no I/O.

use maud::{Html, html};

/// The number of unchanged lines to show before and after a change.
const CONTEXT_LINES: usize = 4;
/// The largest table for the longest common subsequence. A larger changed range is shown as replaced entirely.
const CELLS_MAX: usize = 4 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    Same,
    Removed,
    Added,
}

/// A line of JSON gains a comma when an item is added after it, which is no change of its own.
fn is_same(old: &str, new: &str) -> bool {
    old.trim_end_matches(',') == new.trim_end_matches(',')
}

/// Entry `[i][j]` is the length of the longest common subsequence of `old[..i]` and `new[..j]`.
fn common_lengths(old: &[&str], new: &[&str]) -> Vec<Vec<u16>> {
    let mut rows = Vec::new();
    let mut previous = vec![0; new.len() + 1];
    for old in old {
        let mut row = vec![0];
        let mut length = 0;
        row.extend(new.iter().zip(previous.array_windows()).map(|(new, &[diagonal, above])| {
            length = if is_same(old, new) { diagonal + 1 } else { u16::max(length, above) };
            length
        }));
        rows.push(std::mem::replace(&mut previous, row));
    }
    rows.push(previous);
    rows
}

fn compare<'a>(old: &'a str, new: &'a str) -> Vec<(Change, &'a str)> {
    let mut old: Vec<_> = old.lines().collect();
    let mut new: Vec<_> = new.lines().collect();
    let prefix = old.iter().zip(&new).take_while(|(old, new)| is_same(old, new)).count();
    old.drain(..prefix);
    let mut lines: Vec<_> = new.drain(..prefix).map(|line| (Change::Same, line)).collect();
    // The loop runs from the end, and builds the table only after it has passed the common suffix.
    let mut reversed = Vec::new();
    let mut table = None;
    while let (Some(last_old), Some(last_new)) = (old.last(), new.last()) {
        if is_same(last_old, last_new) {
            old.pop();
            reversed.extend(new.pop().map(|line| (Change::Same, line)));
            continue;
        }
        if old.len().saturating_mul(new.len()) > CELLS_MAX {
            break;
        }
        let table = table.get_or_insert_with(|| common_lengths(&old, &new));
        let length = |i: usize, j: usize| table.get(i)?.get(j).copied();
        reversed.extend(match length(old.len(), new.len() - 1) >= length(old.len() - 1, new.len()) {
            true => new.pop().map(|line| (Change::Added, line)),
            false => old.pop().map(|line| (Change::Removed, line)),
        });
    }
    lines.extend(old.into_iter().map(|line| (Change::Removed, line)));
    lines.extend(new.into_iter().map(|line| (Change::Added, line)));
    lines.extend(reversed.into_iter().rev());
    lines
}

pub(super) fn difference(old: &str, new: &str) -> Html {
    let lines = compare(old, new);
    let is_change = |(change, _): &(Change, &str)| *change != Change::Same;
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
                    Change::Removed => { del.critical { (line) } }
                    Change::Added => { ins.good { (line) } }
                    Change::Same => {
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
        let line = |(change, line): (Change, &str)| format!("{}{line}", ["", "-", "+"][change as usize]);
        compare(&old, &new).into_iter().map(line).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn difference_keeps_the_longest_common_subsequence() {
        assert_eq!(script("a b c d e f", "a x c d f y"), "a -b +x c d -e f +y");
        assert_eq!(script("[ a ]", "[ a, b ]"), "[ a, +b ]");
        assert_eq!([script("", "a"), script("a a", "a")], ["+a", "a -a"]);
    }

    #[test]
    fn range_beyond_the_table_is_replaced() {
        let [old, new, removed, added] = ["a ", "b ", "-a ", "+b "].map(|line| line.repeat(3000));
        assert_eq!(script(&format!("x {old}y"), &format!("x {new}y")), format!("x {removed}{added}y"));
    }
}

//! Checks differences against the list of intended ones, `wanted.txt`.

use super::comparison::Difference;
use anyhow::{Context as _, Result, bail, ensure};

/// Intended differences of one API that share a reason.
#[derive(Debug, Default)]
pub(crate) struct Allowance {
    /// The API's name, or `-` for differences in connection handling.
    pub(crate) api: String,
    /// The reason for the differences.
    pub(crate) reason: String,
    pub(crate) rows: Vec<Row>,
}

/// A pattern for one difference. In each column, `*` is a wildcard.
#[derive(Debug)]
pub(crate) struct Row {
    /// `*`, one version, or a range such as `3-11`. The difference must occur in a range's first and last version.
    pub(crate) versions: String,
    /// Scenario and case.
    pub(crate) case: String,
    pub(crate) field: String,
    pub(crate) apache: String,
    pub(crate) cairn: String,
}

/// The list next to this file.
pub(crate) fn load() -> Result<Vec<Allowance>> {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/external/kafka_oracle/wanted.txt");
    parse(&std::fs::read_to_string(path).context(path)?)
}

/// Parses the list. The file's header describes the format.
fn parse(text: &str) -> Result<Vec<Allowance>> {
    let mut allowed: Vec<Allowance> = Vec::new();
    for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with("# ") && *line != "#") {
        if let Some(api) = line.strip_prefix("## ") {
            allowed.push(Allowance { api: api.to_owned(), ..Default::default() });
            continue;
        }
        let last = allowed.last_mut().context("an API comes first")?;
        if last.reason.is_empty() {
            line.clone_into(&mut last.reason);
            continue;
        }
        let cells: Vec<&str> = line.split(" | ").collect();
        let [versions, case, field, apache, cairn] = cells[..] else { bail!("not a row: {line}") };
        let [versions, case, field, apache, cairn] =
            [versions, case, field, apache, cairn].map(str::to_owned);
        ensure!(versions == "*" || bounds(&versions).is_some(), "no versions: {line}");
        last.rows.push(Row { versions, case, field, apache, cairn });
    }
    Ok(allowed)
}

/// The result of checking differences against the list.
#[derive(Debug)]
pub(crate) struct CheckResult {
    pub(crate) unexpected: Vec<Difference>,
    /// Rows that do not occur, or not in all of their versions.
    pub(crate) stale: Vec<String>,
}

/// Checks the differences found against the list. Each difference counts for the first row that matches it.
pub(crate) fn check(found: &[Difference], allowed: &[Allowance]) -> CheckResult {
    let rows: Vec<(&str, &Row)> =
        allowed.iter().flat_map(|entry| entry.rows.iter().map(|row| (entry.api.as_str(), row))).collect();
    let mut seen: Vec<Vec<i16>> = vec![Vec::new(); rows.len()];
    let mut unexpected = Vec::new();
    for difference in found {
        let (api, version, case) = parse_label(&difference.label);
        let index = rows.iter().position(|(row_api, row)| {
            *row_api == api
                && in_range(&row.versions, version)
                && matches(&row.case, case)
                && matches(&row.field, &difference.field)
                && matches(&row.apache, &difference.apache)
                && matches(&row.cairn, &difference.cairn)
        });
        match index {
            Some(index) => seen[index].push(version),
            None => unexpected.push(difference.clone()),
        }
    }
    let occurs = |row: &Row, seen: &[i16]| {
        let ends = bounds(&row.versions).map_or_else(Vec::new, |(first, last)| vec![first, last]);
        !seen.is_empty() && ends.iter().all(|version| seen.contains(version))
    };
    let stale = rows.iter().zip(&seen).filter(|((_, row), seen)| !occurs(row, seen));
    let stale = stale.map(|((api, row), seen)| format!("{api} {row:?}, seen in {seen:?}")).collect();
    CheckResult { unexpected, stale }
}

/// API, version and case of `Metadata 12 / topics / a bad name`.
fn parse_label(label: &str) -> (&str, i16, &str) {
    let (head, case) = label.split_once(" / ").unwrap_or((label, ""));
    let (api, version) = head.split_once(' ').unwrap_or((head, ""));
    (api, version.parse().unwrap_or(-1), case)
}

fn bounds(versions: &str) -> Option<(i16, i16)> {
    let (first, last) = versions.split_once('-').unwrap_or((versions, versions));
    Some((first.parse().ok()?, last.parse().ok()?))
}

fn in_range(versions: &str, version: i16) -> bool {
    versions == "*" || bounds(versions).is_some_and(|(first, last)| (first..=last).contains(&version))
}

/// Returns whether a text matches a pattern.
fn matches(pattern: &str, text: &str) -> bool {
    match pattern.split_once('*') {
        None => pattern == text,
        Some((before, after)) => text.strip_prefix(before).is_some_and(|rest| {
            rest.char_indices().map(|(at, _)| &rest[at..]).chain([""]).any(|rest| matches(after, rest))
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn difference(label: &str, apache: &str, cairn: &str) -> Difference {
        Difference {
            label: label.into(),
            field: "x.error_code".into(),
            apache: apache.into(),
            cairn: cairn.into(),
        }
    }

    fn sample_list() -> Vec<Allowance> {
        parse("# A comment\n\n## A\nit is better\n1-3 | s / * | *.error_code | 1 | 2\n").unwrap()
    }

    #[test]
    fn only_listed_differences_are_accepted() {
        let all = [1, 2, 3].map(|version| difference(&format!("A {version} / s / case"), "1", "2"));
        let result = check(&all, &sample_list());
        assert!(result.unexpected.is_empty() && result.stale.is_empty(), "{result:?}");
        for other in [
            difference("B 1 / s / case", "1", "2"),
            difference("A 4 / s / case", "1", "2"),
            difference("A 1 / other / case", "1", "2"),
            difference("A 1 / s / case", "1", "3"),
            difference("A 1 / s / case", "0", "2"),
        ] {
            let found = [&all[..], std::slice::from_ref(&other)].concat();
            assert_eq!(check(&found, &sample_list()).unexpected, [other]);
        }
    }

    #[test]
    fn stale_rows_are_found() {
        assert_eq!(check(&[], &sample_list()).stale.len(), 1);
        let some = [1, 2].map(|version| difference(&format!("A {version} / s / case"), "1", "2"));
        assert_eq!(check(&some, &sample_list()).stale.len(), 1, "not in version 3");
    }

    #[test]
    fn malformed_list_is_rejected() {
        for text in ["1 | s | f | a | c", "## A\nwhy\n1 | s | f | a", "## A\nwhy\nx | s | f | a | c"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn star_matches_anything() {
        assert!(
            matches("*", "") && matches("a*c", "abc") && matches("a*", "a") && matches("*[*].x", "t[1].x")
        );
        assert!(!matches("a*c", "abd") && !matches("a", "ab") && !matches("", "a"));
    }
}

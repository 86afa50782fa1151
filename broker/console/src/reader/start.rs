//! Parses where a reader starts or a group is reset to, and which partitions it concerns. Does no I/O.

use super::cursor::PARTITIONS_MAX;
use crate::problem::{Problem, Result};
use std::collections::BTreeSet;

/// A position that is resolved separately for each partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Start {
    Beginning,
    End,
    Offset(i64),
    /// A distance from the end for a reader, and from the committed offset for a reset.
    Relative(i64),
    /// The first record at or after this time, in Unix milliseconds.
    Time(i64),
    /// The committed offsets of a group.
    Group(String),
}

impl Start {
    pub(crate) fn parse(text: &str, now_ms: i64) -> Result<Self> {
        if let Some(group) = text.strip_prefix("group:") {
            return Ok(Self::Group(group.into()));
        }
        let text = text.trim();
        Ok(match (text, text.parse()) {
            ("beginning" | "earliest", _) => Self::Beginning,
            ("end" | "latest", _) => Self::End,
            (_, Ok(distance)) if text.starts_with(['-', '+']) => Self::Relative(distance),
            (_, Ok(offset)) => Self::Offset(offset),
            _ => Self::Time(cairn_values::timestamp_ms(text, now_ms).map_err(|error| {
                Problem::invalid(format!(
                    "invalid position: {error}. A position is beginning, end, an offset such as 42, -N, a time such as \
                     2026-01-31T09:30:00Z, or an age such as 2h"
                ))
            })?.max(0)),
        })
    }
}

pub(super) fn too_many_partitions() -> Problem {
    Problem::invalid(format!(
        "a reader has at most {PARTITIONS_MAX} partitions: select them with partitions=0-{}",
        PARTITIONS_MAX - 1
    ))
}

/// Parses a list such as `0,4-7`.
pub(super) fn parse_partitions(text: &str) -> Result<Vec<u32>> {
    let mut partitions = BTreeSet::new();
    for part in text.split(',') {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let range = first.trim().parse::<u32>().ok().zip(last.trim().parse().ok());
        let (first, last) = range
            .filter(|(first, last)| first <= last)
            .ok_or_else(|| Problem::invalid("partitions is a list of numbers and ranges, such as 0,4-7"))?;
        partitions.extend((first..=last).take(PARTITIONS_MAX + 1));
        if partitions.len() > PARTITIONS_MAX {
            return Err(too_many_partitions());
        }
    }
    Ok(partitions.into_iter().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_of_position_parses() {
        let parse = |text| Start::parse(text, 10_000_000).ok();
        assert_eq!(parse(" end "), Some(Start::End));
        assert_eq!(
            [parse("42"), parse("-5"), parse("+5")],
            [Start::Offset(42), Start::Relative(-5), Start::Relative(5)].map(Some)
        );
        assert_eq!(
            [parse("2h"), parse("1970-01-01T00:00:01Z")],
            [Start::Time(2_800_000), Start::Time(1000)].map(Some)
        );
        assert_eq!(parse("group: a:b"), Some(Start::Group(" a:b".into())));
        assert_eq!([parse(""), parse("--1"), parse("soon")], [None, None, None]);
    }

    #[test]
    fn partition_lists_are_bounded() {
        assert_eq!(parse_partitions("5, 0-2,1").unwrap(), [0, 1, 2, 5]);
        assert_eq!(parse_partitions("0-255").unwrap().len(), 256);
        for text in ["", "a", "3-1", "-1", "0-256", "0-4294967295"] {
            assert!(parse_partitions(text).is_err(), "{text}");
        }
    }
}

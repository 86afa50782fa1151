//! Parses where a reader starts, and which partitions it reads. Does no I/O.

use super::cursor::PARTITIONS_MAX;
use crate::problem::{Problem, Result};
use cairn_values::{Position, ValueError};
use std::collections::BTreeSet;

/// Where a reader starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Start {
    At(Position),
    /// The committed offsets of a group.
    Group(String),
}

impl Start {
    pub(super) fn parse(text: &str, now_ms: i64) -> Result<Self> {
        match text.strip_prefix("group:") {
            Some(group) => Ok(Self::Group(group.into())),
            None => Position::parse(text, now_ms).map(Self::At).map_err(invalid_position),
        }
    }
}

pub(crate) fn invalid_position(error: ValueError) -> Problem {
    Problem::invalid(format!("invalid position: {error}").replace('\n', ". "))
}

pub(super) fn too_many_partitions() -> Problem {
    Problem::invalid(format!(
        "a reader has at most {PARTITIONS_MAX} partitions: select them with partitions=0-{}",
        PARTITIONS_MAX - 1
    ))
}

/// Parses a list such as `0,4-7`.
pub(crate) fn parse_partitions(text: &str) -> Result<Vec<u32>> {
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
        for (text, position) in [
            (" end ", Position::End),
            ("OLDEST", Position::Beginning),
            ("20260131", Position::Offset(20_260_131)),
            ("-5", Position::Last(5)),
            ("2h", Position::Time(2_800_000)),
            ("1970-01-01T00:00:01Z", Position::Time(1000)),
        ] {
            assert_eq!(parse(text), Some(Start::At(position)), "{text}");
        }
        assert_eq!(parse("group: a:b"), Some(Start::Group(" a:b".into())));
        for text in ["", "--1", "soon", "+5", "@20260131"] {
            assert_eq!(parse(text), None, "{text}");
        }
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

//! Plans a reset of a group's committed offsets. The caller looks up each partition's offsets and commits the result.

use crate::{Position, ProbableTime, ValueError};

/// Where a reset moves a group. It is resolved separately for each partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// The log start offset.
    Beginning,
    /// The last stable offset, so that the group does not receive only the later records of an open transaction.
    End,
    /// An absolute offset.
    Offset(i64),
    /// A distance from the committed offset.
    Shift(i64),
    /// The first record at or after this time, in Unix milliseconds.
    Time(i64),
}

impl Target {
    /// Parses a [`Position`] or `+N`. Both `+N` and `-N` count from the committed offset.
    ///
    /// # Errors
    /// See [`Position::parse`].
    pub fn parse(text: &str, now_ms: i64) -> Result<Self, ValueError> {
        if let Some(count) = text.trim().strip_prefix('+').and_then(|count| count.parse::<u64>().ok()) {
            return Ok(Self::Shift(0_i64.saturating_add_unsigned(count)));
        }
        Position::parse(text, now_ms).map(Self::from)
    }
}

impl From<Position> for Target {
    fn from(position: Position) -> Self {
        match position {
            Position::Beginning => Self::Beginning,
            Position::End => Self::End,
            Position::Offset(offset) => Self::Offset(offset),
            Position::Last(count) => Self::Shift(0_i64.saturating_sub_unsigned(count)),
            Position::Time(timestamp_ms) => Self::Time(timestamp_ms),
        }
    }
}

/// The offsets of one partition before a reset.
#[derive(Clone, Copy, Debug)]
pub struct PartitionOffsets<'a> {
    /// The topic's name.
    pub topic: &'a str,
    /// The partition's number.
    pub partition: u32,
    /// The group's committed offset, if it has one.
    pub committed: Option<i64>,
    /// The log start offset.
    pub log_start: i64,
    /// Look this up before `found`. The other order would skip a record that arrives between the two lookups.
    pub high_watermark: i64,
    /// For [`Target::End`], the last stable offset. For [`Target::Time`], the offset of the first matching record below
    /// the high watermark, if there is one. Other targets ignore it.
    pub found: Option<i64>,
}

/// The old and new committed offset of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OffsetChange<'a> {
    /// The topic's name.
    pub topic: &'a str,
    /// The partition's number.
    pub partition: u32,
    /// The committed offset before the reset.
    pub from: Option<i64>,
    /// The offset to commit.
    pub to: i64,
    /// The requested offset, before it was clamped to the log.
    pub requested: i64,
}

/// Why a reset is rejected. The caller adds advice in the terms of its own interface.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Rejection<'a> {
    /// The target is a shift, but the group has no committed offset in a partition.
    NoCommittedOffset {
        /// The topic's name.
        topic: &'a str,
        /// The partition's number.
        partition: u32,
    },
    /// The target is an offset that would skip every record, and was probably meant as a time.
    ProbableTime(ProbableTime),
}

/// Returns one change for each partition, in order. Each new offset is between the log start and the high watermark.
///
/// # Errors
/// See [`Rejection`].
pub fn plan<'a>(
    target: Target,
    partitions: &[PartitionOffsets<'a>],
    now_ms: i64,
) -> Result<Vec<OffsetChange<'a>>, Rejection<'a>> {
    let ends = partitions.iter().map(|offsets| offsets.high_watermark);
    if let Target::Offset(offset) = target
        && let Some(probable) = ProbableTime::detect(offset, ends, now_ms)
    {
        return Err(Rejection::ProbableTime(probable));
    }
    partitions.iter().map(|offsets| change(target, *offsets)).collect()
}

/// Plans the first offsets of a new group. Unless `start` is a time, `found` must be the last stable offset, from which `-N` counts.
///
/// # Errors
/// See [`Rejection::ProbableTime`].
pub fn plan_start(
    start: Position,
    mut partitions: Vec<PartitionOffsets<'_>>,
    now_ms: i64,
) -> Result<Vec<OffsetChange<'_>>, Rejection<'_>> {
    for offsets in &mut partitions {
        offsets.committed = Some(offsets.found.unwrap_or(offsets.high_watermark));
    }
    plan(start.into(), &partitions, now_ms)
}

fn change(target: Target, offsets: PartitionOffsets<'_>) -> Result<OffsetChange<'_>, Rejection<'_>> {
    let PartitionOffsets { topic, partition, committed, log_start, high_watermark, found } = offsets;
    let requested = match (target, committed) {
        (Target::Beginning, _) => log_start,
        (Target::Offset(offset), _) => offset,
        (Target::Shift(count), Some(committed)) => committed.saturating_add(count),
        (Target::Shift(_), None) => return Err(Rejection::NoCommittedOffset { topic, partition }),
        (Target::End | Target::Time(_), _) => found.unwrap_or(high_watermark),
    };
    let to = requested.clamp(log_start, high_watermark.max(log_start));
    Ok(OffsetChange { topic, partition, from: committed, to, requested })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2026-12-25T10:00:00Z.
    const NOW_MS: i64 = 1_798_192_800_000;
    const LOG: PartitionOffsets<'static> = PartitionOffsets {
        topic: "t",
        partition: 3,
        committed: Some(15),
        log_start: 10,
        high_watermark: 20,
        found: None,
    };

    fn reset<'a>(to: &str, partitions: &[PartitionOffsets<'a>]) -> Result<Vec<i64>, Rejection<'a>> {
        let changes = plan(Target::parse(to, NOW_MS).unwrap(), partitions, NOW_MS)?;
        Ok(changes.iter().map(|change| change.to).collect())
    }

    #[test]
    fn reset_stays_within_the_log() {
        for (to, expected) in
            [("beginning", 10), ("5", 10), ("25", 20), ("-3", 12), (" +2 ", 17), ("+9223372036854775807", 20)]
        {
            assert_eq!(reset(to, &[LOG]), Ok(vec![expected]), "{to}");
        }
        let clamped = OffsetChange { topic: "t", partition: 3, from: Some(15), to: 20, requested: 25 };
        assert_eq!(plan(Target::Offset(25), &[LOG], NOW_MS), Ok(vec![clamped]));
        assert_eq!(reset("end", &[PartitionOffsets { log_start: 30, ..LOG }]), Ok(vec![30]));
    }

    #[test]
    fn only_end_stops_at_the_last_stable_offset() {
        let open_transaction = [PartitionOffsets { found: Some(16), ..LOG }];
        for (to, expected) in [("end", 16), ("18", 18), ("+9", 20)] {
            assert_eq!(reset(to, &open_transaction), Ok(vec![expected]), "{to}");
        }
    }

    #[test]
    fn time_selects_its_record_or_the_high_watermark() {
        assert_eq!(reset("2h", &[PartitionOffsets { found: Some(12), ..LOG }, LOG]), Ok(vec![12, 20]));
    }

    #[test]
    fn shift_needs_a_committed_offset_in_every_partition() {
        let partitions = [LOG, PartitionOffsets { partition: 4, committed: None, ..LOG }];
        assert_eq!(reset("+1", &partitions), Err(Rejection::NoCommittedOffset { topic: "t", partition: 4 }));
    }

    #[test]
    fn probable_time_is_rejected_unless_a_partition_has_reached_it() {
        for (offset, time) in
            [(20_260_131, "2026-01-31"), (NOW_MS / 1000, "@1798192800000"), (NOW_MS, "@1798192800000")]
        {
            let with_end = |high_watermark| {
                reset(&offset.to_string(), &[LOG, PartitionOffsets { topic: "u", high_watermark, ..LOG }])
            };
            let probable = ProbableTime { offset, time: time.into() };
            assert_eq!(with_end(offset - 1), Err(Rejection::ProbableTime(probable)));
            assert_eq!(with_end(offset), Ok(vec![20, offset]));
        }
        assert_eq!(reset("9223372036854775807", &[LOG]), Ok(vec![20]));
        assert_eq!(reset("20260131", &[]), Ok(vec![]));
    }

    #[test]
    fn every_form_parses() {
        assert_eq!(Target::parse("beginning", NOW_MS), Ok(Target::Beginning));
        assert_eq!(Target::parse("end", NOW_MS), Ok(Target::End));
        assert_eq!(Target::parse("42", NOW_MS), Ok(Target::Offset(42)));
        assert_eq!(Target::parse("+3", NOW_MS), Ok(Target::Shift(3)));
        assert_eq!(Target::parse("-3", NOW_MS), Ok(Target::Shift(-3)));
        assert_eq!(Target::parse("@1970-01-01T00:00:01Z", NOW_MS), Ok(Target::Time(1000)));
        assert!(matches!(Target::parse("2h", NOW_MS), Ok(Target::Time(_))));
    }

    #[test]
    fn parse_errors_list_the_valid_forms() {
        for text in ["", "-", "+", "--1", "1.5", "h", "é"] {
            assert!(Target::parse(text, NOW_MS).unwrap_err().to_string().contains("beginning"), "{text}");
        }
        assert!(Target::parse("9999999999999999999", NOW_MS).unwrap_err().to_string().contains("at most"));
        assert!(Target::parse("@yesterday", NOW_MS).unwrap_err().to_string().contains("2026-01-31"));
    }
}

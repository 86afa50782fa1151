//! Decides which part of a log may be compacted, whether compaction is due, and which segments are merged. Reads no
//! clock and does no I/O.

use crate::state::tombstones::Tombstones;
use crate::{Cleaning, CompactionOptions, state::LogState};
use cairn_base::ids::Offset;

/// A log that is due for compaction. The greatest value has the highest priority.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Candidate {
    /// Whether a record has exceeded the maximum compaction lag.
    is_overdue: bool,
    /// Share of uncompacted bytes, in millionths.
    dirty_millionths: u32,
    /// Everything below this offset, the end of a segment, may be compacted.
    pub(super) end: Offset,
    pub(super) task: Task,
}

/// What a job does with the segments below [`Candidate::end`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Task {
    /// Compacts them.
    Round,
    /// Only reads, to find the tombstones.
    Survey,
    /// Removes the records below this log start from the first segment.
    Erase(Offset),
}

impl Candidate {
    /// Returns work of the lowest priority.
    fn lowest_priority(end: Offset, task: Task) -> Self {
        Self { is_overdue: false, dirty_millionths: 0, end, task }
    }

    /// Returns work that has reached a time limit.
    pub(super) fn overdue(end: Offset, task: Task) -> Self {
        Self { is_overdue: true, ..Self::lowest_priority(end, task) }
    }
}

/// Whether a log is due for compaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Decision {
    Due(Candidate),
    /// Time or the high watermark may make it due.
    Later,
    /// Only an append, a floor or a target may make it due.
    Idle,
}

/// The properties of a segment that the decision uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct SegmentInfo {
    end: Offset,
    bytes: u64,
    first_append_ms: i64,
    last_append_ms: i64,
}

/// Decides whether a log is due. `now_ms` is the time for deletion by age, if there is one. The maximum lag follows `wall_ms`,
/// because it must hold while a jump awaits confirmation, and an early round loses nothing.
pub(super) fn decide(state: &LogState, cleaning: Cleaning, now_ms: Option<i64>, wall_ms: i64) -> Decision {
    let Some(options) = &state.options.compaction else { return Decision::Idle };
    let Some((active, closed)) = state.segments.split_last() else { return Decision::Idle };
    let compacted_to = state.compacted_to.max(state.round_to);
    // On an idle partition no append closes the active segment. It would hold back the floor, and exceed the maximum lag.
    let is_targeted = cleaning.target.max(state.compacted_to) > active.base.max(state.start);
    let lag_max_ms = options.lag_max_ms.filter(|_| state.has_uncompacted());
    let is_overdue =
        lag_max_ms.is_some_and(|lag_max_ms| is_older(active.first_append_ms, lag_max_ms, Some(wall_ms)));
    let includes_active = active.bytes > 0 && (is_targeted || is_overdue);
    let infos: Vec<SegmentInfo> = (if includes_active { state.segments.as_slice() } else { closed })
        .iter()
        .map(|segment| SegmentInfo {
            end: segment.end,
            bytes: segment.bytes,
            first_append_ms: segment.first_append_ms,
            last_append_ms: segment.index.last_append_ms(),
        })
        .collect();
    let bound = state.producers.transactions.decided_below(state.high_watermark);
    if let Some(end) = state.forced_round_end().filter(|end| *end <= bound) {
        return Decision::Due(Candidate::overdue(end, Task::Round));
    }
    let by_records = decide_by_ratio_and_lag(&infos, compacted_to, bound, options, now_ms, wall_ms);
    if matches!(by_records, Decision::Due(_)) {
        return by_records;
    }
    let ready_to = eligible_segments(&infos, compacted_to, bound, options, now_ms)
        .last()
        .map_or(Offset::ZERO, |last| last.end);
    let tombstones = state.cleaning.tombstones.as_ref();
    let expired = tombstones.and_then(|tombstones| tombstones.first_expired(now_ms));
    let can_drop = expired.is_some_and(|first| first < drop_limit(state, cleaning).min(ready_to));
    if can_drop || compacted_to < cleaning.target.min(ready_to) {
        return Decision::Due(Candidate::lowest_priority(ready_to, Task::Round));
    }
    match tombstones {
        None if state.compacted_to > state.start => {
            Decision::Due(Candidate::lowest_priority(state.compacted_to, Task::Survey))
        }
        Some(tombstones) if tombstones.has_pending_expiry(now_ms) => Decision::Later,
        _ if lag_max_ms.is_some() => Decision::Later,
        _ => by_records,
    }
}

/// Returns the offset below which a round may drop tombstones. The log's last record always stays: some clients cannot get past
/// an empty batch at the end of a log.
pub(super) fn drop_limit(state: &LogState, cleaning: Cleaning) -> Offset {
    cleaning.floor.min(state.compacted_to).min(Offset(state.end.get() - 1))
}

/// Returns the floor that the log's first expired tombstone needs; 0 if there is none.
pub(super) fn floor_wanted(state: &LogState, now_ms: Option<i64>) -> Offset {
    let tombstones = state.cleaning.tombstones.as_ref().filter(|_| state.options.compaction.is_some());
    let first = tombstones.and_then(|tombstones| Tombstones::first_expired(tombstones, now_ms));
    first.map(|first| first.advance(1)).filter(|wanted| *wanted < state.end).unwrap_or_default()
}

fn is_older(append_ms: i64, than_ms: i64, now_ms: Option<i64>) -> bool {
    now_ms.is_some_and(|now_ms| now_ms.saturating_sub(append_ms) >= than_ms)
}

/// Returns the first segments that a round may compact now. The arguments are those of [`decide_by_ratio_and_lag`].
fn eligible_segments<'a>(
    closed: &'a [SegmentInfo],
    compacted_to: Offset,
    bound: Offset,
    options: &CompactionOptions,
    now_ms: Option<i64>,
) -> &'a [SegmentInfo] {
    let is_eligible = |info: &&SegmentInfo| {
        let is_young = options.lag_min_ms > 0 && !is_older(info.last_append_ms, options.lag_min_ms, now_ms);
        info.end <= bound && (info.end <= compacted_to || !is_young)
    };
    closed.get(..closed.iter().take_while(is_eligible).count()).unwrap_or_default()
}

/// Decides by dirty ratio and lag. `closed` are the segments that a round may replace, oldest first. `compacted_to` is
/// the offset that the last round reached, and `bound` is the end of the committed records.
fn decide_by_ratio_and_lag(
    closed: &[SegmentInfo],
    compacted_to: Offset,
    bound: Offset,
    options: &CompactionOptions,
    now_ms: Option<i64>,
    wall_ms: i64,
) -> Decision {
    let ready = eligible_segments(closed, compacted_to, bound, options, now_ms);
    let is_blocked = ready.len() < closed.len();
    let (clean, dirty) = ready.split_at(ready.partition_point(|info| info.end <= compacted_to));
    let bytes = |facts: &[SegmentInfo]| facts.iter().map(|facts| u128::from(facts.bytes)).sum::<u128>();
    let (Some(first), Some(last)) = (dirty.first(), dirty.last()) else {
        return if is_blocked { Decision::Later } else { Decision::Idle };
    };
    let ratio = bytes(dirty) * 1_000_000 / (bytes(clean) + bytes(dirty)).max(1);
    let dirty_millionths = u32::try_from(ratio).unwrap_or(u32::MAX);
    let is_overdue = options
        .lag_max_ms
        .is_some_and(|lag_max_ms| is_older(first.first_append_ms, lag_max_ms, Some(wall_ms)));
    if is_overdue || dirty_millionths > options.dirty_ratio_min_millionths {
        Decision::Due(Candidate { is_overdue, dirty_millionths, end: last.end, task: Task::Round })
    } else if is_blocked || options.lag_max_ms.is_some() {
        Decision::Later
    } else {
        Decision::Idle
    }
}

/// Returns whether a segment can be merged into the current output: the size and the offset span must fit in one
/// segment even if all of its records are kept.
pub(super) fn can_merge(
    first_base: Offset,
    output_bytes: u64,
    end: Offset,
    bytes: u64,
    segment_bytes_max: u64,
) -> bool {
    let span = end.get().saturating_sub(first_base.get());
    output_bytes.saturating_add(bytes) <= segment_bytes_max && span <= i64::from(i32::MAX)
}

#[cfg(test)]
mod tests;

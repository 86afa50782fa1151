//! Tests when a log is due for compaction, and up to which offset.

use super::*;

fn options() -> CompactionOptions {
    CompactionOptions {
        dirty_ratio_min_millionths: 500_000,
        lag_min_ms: 0,
        lag_max_ms: None,
        delete_retention_ms: 0,
    }
}

/// Segments of ten offsets and a hundred bytes each, appended one a second.
fn closed_segments(count: i64) -> Vec<SegmentInfo> {
    let segment = |number: i64| SegmentInfo {
        end: Offset(10 * number),
        bytes: 100,
        first_append_ms: 1_000 * (number - 1),
        last_append_ms: 1_000 * number - 1,
    };
    (1..=count).map(segment).collect()
}

fn end_of(decision: Decision) -> Option<i64> {
    match decision {
        Decision::Due(due) => Some(due.end.get()),
        _ => None,
    }
}

#[test]
fn log_is_due_only_above_the_minimum_dirty_ratio() {
    let at = |compacted_to, ratio| {
        let options = CompactionOptions { dirty_ratio_min_millionths: ratio, ..options() };
        decide_by_ratio_and_lag(
            &closed_segments(4),
            Offset(compacted_to),
            Offset(100),
            &options,
            Some(5_000),
            5_000,
        )
    };
    assert_eq!(end_of(at(0, 500_000)), Some(40));
    assert_eq!(end_of(at(10, 500_000)), Some(40));
    assert_eq!(at(20, 500_000), Decision::Idle, "half is not more than half");
    assert_eq!(end_of(at(20, 499_999)), Some(40));
    assert_eq!(end_of(at(35, 0)), Some(40), "the last round ended inside a segment");
    assert_eq!(at(40, 0), Decision::Idle);
    assert_eq!(at(0, 1_000_000), Decision::Idle, "the ratio cannot exceed 100%");
}

#[test]
fn uncommitted_segments_are_not_compacted() {
    let at = |bound| {
        decide_by_ratio_and_lag(&closed_segments(4), Offset(0), Offset(bound), &options(), Some(5_000), 5_000)
    };
    assert_eq!(end_of(at(39)), Some(30));
    assert_eq!(at(9), Decision::Later);
    assert_eq!(decide_by_ratio_and_lag(&[], Offset(0), Offset(9), &options(), None, 0), Decision::Idle);
}

#[test]
fn minimum_lag_delays_and_maximum_lag_forces_compaction() {
    let young = CompactionOptions { lag_min_ms: 2_000, ..options() };
    let at = |options: &CompactionOptions, compacted_to, now_ms: Option<i64>| {
        let wall_ms = now_ms.unwrap_or(5_000);
        decide_by_ratio_and_lag(
            &closed_segments(4),
            Offset(compacted_to),
            Offset(100),
            options,
            now_ms,
            wall_ms,
        )
    };
    assert_eq!(end_of(at(&young, 0, Some(5_000))), Some(30));
    assert_eq!(at(&young, 30, Some(5_000)), Decision::Later);
    assert_eq!(at(&young, 0, None), Decision::Later, "without a clock nothing is old enough");
    let late = CompactionOptions { lag_max_ms: Some(2_000), ..options() };
    assert_eq!(at(&late, 30, Some(4_999)), Decision::Later);
    assert_eq!(end_of(at(&late, 30, Some(5_000))), Some(40));
    assert_eq!(end_of(at(&late, 30, None)), Some(40), "the maximum needs no confirmed time");
}

#[test]
fn overdue_log_goes_first_then_highest_dirty_ratio() {
    let due = |is_late, dirty_millionths| Candidate {
        is_overdue: is_late,
        dirty_millionths,
        end: Offset(1),
        task: Task::Round,
    };
    assert!(due(true, 1) > due(false, 900_000) && due(false, 3) > due(false, 2));
}

#[test]
fn segments_merge_only_within_size_and_offset_limits() {
    let at = |end, bytes| can_merge(Offset(100), 40, Offset(end), bytes, 100);
    assert!(at(200, 60) && !at(200, 61));
    assert!(at(100 + i64::from(i32::MAX), 1) && !at(101 + i64::from(i32::MAX), 1));
}

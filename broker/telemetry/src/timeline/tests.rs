//! Tests of the timeline's bounds, cursors and files.

use super::{
    files::{CURRENT, PREVIOUS},
    *,
};
use cairn_disk::{Caching, OpenMode, OsDisk};
use std::{ops::Range, path::Path};

fn open(directory: &Path) -> (Timeline, Writer) {
    Timeline::open_with(Box::leak(Box::new(Queue::new())), OsDisk::shared(), directory.to_owned())
}

fn record(timeline: &Timeline, times: Range<i64>) {
    for time_ms in times {
        let level = "INFO".into();
        let kind = "test".into();
        let message = "x".repeat(1000);
        timeline.queue.push(Event { time_ms, level, kind, message, fields: BTreeMap::new() });
    }
}

fn times(timeline: &Timeline, since_ms: i64, cursor: Cursor) -> Vec<i64> {
    timeline.list(since_ms, cursor, usize::MAX).0.iter().map(|event| event.time_ms).collect()
}

fn stored_times(directory: &Path) -> Vec<i64> {
    times(&open(directory).0, 0, Cursor::default())
}

#[test]
fn cursor_selects_newer_events_only_in_its_own_process() {
    let directory = tempfile::tempdir().expect("a directory");
    let (timeline, mut writer) = open(directory.path());
    record(&timeline, 0..3);
    let (_, cursor) = timeline.list(0, Cursor::default(), usize::MAX);
    record(&timeline, 3..5);
    assert_eq!(times(&timeline, 0, cursor), [3, 4]);
    writer.store();
    assert_eq!(times(&open(directory.path()).0, 2, cursor), [2, 3, 4]);
}

#[test]
fn limit_selects_the_newest_events() {
    let directory = tempfile::tempdir().expect("a directory");
    let (timeline, _writer) = open(directory.path());
    record(&timeline, 0..5);
    let (events, cursor) = timeline.list(0, Cursor::default(), 2);
    assert_eq!(events.iter().map(|event| event.time_ms).collect::<Vec<_>>(), [3, 4]);
    assert_eq!(cursor.position, 5);
}

#[test]
fn files_and_memory_keep_the_newest_events_within_their_limits() {
    let directory = tempfile::tempdir().expect("a directory");
    let (timeline, mut writer) = open(directory.path());
    for round in 0..5 {
        record(&timeline, round * 1500..(round + 1) * 1500);
        writer.store();
    }
    assert!(timeline.recent.lock().bytes <= MEMORY_BYTES_MAX);
    for name in [CURRENT, PREVIOUS] {
        assert!(directory.path().join(name).metadata().expect("exists").len() <= FILE_BYTES_MAX as u64);
    }
    let stored = stored_times(directory.path());
    assert!(stored.len() > 900, "{}", stored.len());
    assert_eq!(stored, (stored[0]..7500).collect::<Vec<_>>());
}

#[test]
fn torn_line_loses_only_its_own_event() {
    let directory = tempfile::tempdir().expect("a directory");
    let (timeline, mut writer) = open(directory.path());
    record(&timeline, 0..3);
    writer.store();
    let path = directory.path().join(CURRENT);
    let file = OsDisk::shared().open(&path, OpenMode::ReadWrite, Caching::Buffered).expect("exists");
    file.set_len(file.len().expect("a length") - 20).expect("truncated");
    let (timeline, mut writer) = open(directory.path());
    record(&timeline, 3..4);
    writer.store();
    assert_eq!(stored_times(directory.path()), [0, 1, 3]);
}

#[test]
fn events_are_served_while_the_disk_is_full_and_stored_afterwards() {
    let directory = tempfile::tempdir().expect("a directory");
    let (timeline, mut writer) = open(directory.path());
    let path = directory.path().join(CURRENT);
    std::os::unix::fs::symlink("/dev/full", &path).expect("linked");
    record(&timeline, 0..2);
    writer.store();
    assert!(writer.is_failing);
    assert_eq!(times(&timeline, 0, Cursor::default()), [0, 1]);
    OsDisk::shared().remove_file(&path).expect("removed");
    writer.store();
    assert_eq!(stored_times(directory.path()), [0, 1]);
}

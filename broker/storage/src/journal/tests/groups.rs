//! Commit groups, sync markers and listener notifications.

use super::*;

#[test]
fn queued_frames_form_one_group_with_one_notification_per_log() {
    let fixture = Fixture::new();
    let journal = fixture.start(0);
    let frames = [append(7, 0, 100), append(3, 0, 100), append(7, 1, 100), truncate(7, 1)];
    let last = commit(&journal, frames);
    assert_eq!(last, 3);
    let notifications = fixture.recorder.synced.lock().clone();
    let at = |sequence, end| JournalEnd::At { sequence, end: Offset(end) };
    assert_eq!(notifications, [(4, vec![(LogId(3), at(1, 1)), (LogId(7), at(3, 1))])]);
    assert!(!journal.step(), "nothing is left to do");
}

#[test]
fn log_start_after_an_append_does_not_hide_the_new_end() {
    let fixture = Fixture::new();
    let journal = fixture.start(0);
    let cause = crate::DeletionCause::Retention;
    let start = Frame { log: LogId(7), body: FrameBody::LogStart { start: Offset(1), cause } };
    commit(&journal, [append(7, 4, 10), start]);
    let notifications = fixture.recorder.synced.lock().clone();
    assert_eq!(notifications, [(2, vec![(LogId(7), JournalEnd::At { sequence: 0, end: Offset(5) })])]);
}

#[test]
fn group_is_bounded_and_block_aligned() {
    let fixture = Fixture::new();
    let journal = fixture.start(0);
    for offset in 0..30 {
        journal.enqueue(append(1, offset, 1000)).unwrap();
    }
    assert!(journal.step());
    let first = journal.synced();
    assert!((10..=15).contains(&first), "a group of 16 KiB holds {first} frames");
    while journal.step() {}
    assert_eq!(journal.synced(), 30);
    let content = content_of(&fixture.path_of(0));
    let starts: Vec<usize> = (8192..content.len())
        .step_by(4096)
        .filter(|at| content[*at + 10] & 1 == 1 && content[*at + 8] == 1)
        .collect();
    assert_eq!(starts.len(), 3, "groups begin at {starts:?}");
    assert_eq!(sequences(&fixture.replayed(0)), (0..30).collect::<Vec<_>>());
}

#[test]
fn oversized_frame_forms_its_own_group() {
    let fixture = Fixture::new();
    let journal = fixture.start(0);
    commit(&journal, [append(1, 0, 40_000)]);
    journal.enqueue(append(1, 1, 10)).unwrap();
    journal.enqueue(append(1, 2, 40_000)).unwrap();
    assert!(journal.step());
    assert_eq!(journal.synced(), 2);
}

#[test]
fn last_group_gets_one_sync_marker_and_then_writes_stop() {
    let fixture = Fixture::new();
    let journal = fixture.start(0);
    commit(&journal, [append(1, 0, 10)]);
    assert!(!journal.step(), "too early for a sync marker");
    fixture.clock.advance(Duration::from_millis(5));
    assert!(journal.step());
    let before = content_of(&fixture.path_of(0));
    fixture.clock.advance(Duration::from_secs(3600));
    assert!(!journal.step(), "a sync marker needs no sync marker");
    assert_eq!(before, content_of(&fixture.path_of(0)));
    let frames = fixture.replayed(0);
    assert!(matches!(frames[1].1.body, FrameBody::Synced), "{frames:?}");
}

#[test]
fn journal_thread_commits_writes_the_sync_marker_and_sleeps() {
    let mut fixture = Fixture::new();
    // Nothing prepares files in this test.
    fixture.options.file_bytes_at_start = 2 << 20;
    fixture.options.file_bytes_first = 2 << 20;
    fixture.options.ring_bytes_max = 2 << 20;
    let clock = cairn_base::clock::SystemClock::shared();
    let journal = Journal::open(JournalSetup { clock, ..fixture.setup() }, &fixture.scan(0)).unwrap();
    journal.start_thread(Arc::clone(&fixture.recorder) as Arc<dyn CommitListener>).unwrap();
    let sequence = journal.enqueue(append(1, 0, 10)).unwrap();
    assert!(journal.wait_synced(sequence + 1).unwrap());
    assert!(journal.wait_synced(sequence + 2).unwrap(), "the sync marker");
    let notifications = fixture.recorder.synced.lock().len();
    std::thread::sleep(Duration::from_millis(50));
    assert_eq!(fixture.recorder.synced.lock().len(), notifications, "an idle journal writes nothing");
    for offset in 1..200 {
        assert_eq!(journal.wait_for_room().unwrap(), Room::Free);
        journal.enqueue(append(1, offset, 500)).unwrap();
    }
    journal.close().unwrap();
    journal.close().unwrap();
    assert_eq!(journal.synced(), journal.next_sequence());
    assert!(journal.enqueue(append(1, 200, 1)).is_err(), "a closed journal accepts nothing");
    let appends =
        fixture.replayed(0).into_iter().filter(|(_, frame)| !matches!(frame.body, FrameBody::Synced));
    assert_eq!(appends.count(), 200);
}

//! Groups that no caller waits for are written immediately and synced later.

use super::*;

fn deferring_journal() -> (Fixture, Journal) {
    let fixture = Fixture::new();
    fixture.recorder.defers_sync.store(true, Ordering::Relaxed);
    let journal = fixture.start(0);
    (fixture, journal)
}

/// Writes one group.
fn write(journal: &Journal, frame: Frame) {
    journal.enqueue(frame).unwrap();
    assert!(journal.step());
}

fn at(sequence: u64, end: i64) -> JournalEnd {
    JournalEnd::At { sequence, end: Offset(end) }
}

#[test]
fn unawaited_groups_share_a_delayed_sync_with_one_notification_per_log() {
    let (fixture, journal) = deferring_journal();
    write(&journal, append(7, 0, 100));
    fixture.clock.advance(Duration::from_millis(100));
    write(&journal, append(3, 0, 100));
    write(&journal, append(7, 1, 100));
    assert_eq!(
        *fixture.recorder.written.lock(),
        [(LogId(7), at(0, 1)), (LogId(3), at(1, 1)), (LogId(7), at(2, 2))]
    );
    fixture.clock.advance(Duration::from_millis(99));
    assert!(!journal.step(), "neither a sync nor a sync marker is due");
    assert_eq!((journal.synced(), fixture.recorder.synced.lock().len()), (0, 0));
    fixture.clock.advance(Duration::from_millis(1));
    assert!(journal.step());
    assert_eq!(*fixture.recorder.synced.lock(), [(3, vec![(LogId(3), at(1, 1)), (LogId(7), at(2, 2))])]);
    fixture.clock.advance(Duration::from_millis(5));
    assert!(journal.step(), "the sync marker");
    fixture.clock.advance(Duration::from_secs(1));
    assert!(!journal.step());
}

#[test]
fn waiter_control_frame_size_or_close_brings_the_sync_forward() {
    let (_fixture, journal) = deferring_journal();
    write(&journal, append(1, 0, 100));
    assert!(journal.wait_synced(1).unwrap());
    write(&journal, append(1, 1, 100));
    assert_eq!(journal.synced(), 1);
    write(&journal, truncate(1, 1));
    assert_eq!(journal.synced(), 3, "only appends may delay their sync");
    write(&journal, append(1, 1, 9_000));
    assert_eq!(journal.synced(), 3);
    write(&journal, append(1, 2, 9_000));
    assert_eq!(journal.synced(), 5, "two groups have more than 16 KiB");
    write(&journal, append(1, 3, 100));
    journal.close().unwrap();
    assert_eq!(journal.synced(), journal.next_sequence());
}

#[test]
fn awaited_group_also_syncs_earlier_groups() {
    let (fixture, journal) = deferring_journal();
    write(&journal, append(1, 0, 100));
    fixture.recorder.defers_sync.store(false, Ordering::Relaxed);
    write(&journal, append(2, 0, 100));
    assert_eq!(*fixture.recorder.synced.lock(), [(2, vec![(LogId(1), at(0, 1)), (LogId(2), at(1, 1))])]);
}

#[test]
fn new_generation_begins_only_after_the_previous_one_is_synced() {
    let (fixture, journal) = deferring_journal();
    while journal.prepare().unwrap() {}
    for offset in 0..20 {
        let before = journal.0.shared.ring.lock().end();
        write(&journal, append(1, offset, 7_000));
        if journal.0.shared.ring.lock().end().generation != before.generation {
            assert!(journal.synced() >= before.sequence, "a later sync would cover a different file");
        }
    }
    drop(journal);
    let scan = fixture.scan(0);
    assert!(scan.live.len() > 1 && scan.damage.is_empty(), "{scan:?}");
    assert_eq!(sequences(&frames_of(&scan)), (0..20).collect::<Vec<_>>());
}

#[test]
fn missing_unsynced_group_is_not_corruption() {
    for missing in 1..4 {
        let (fixture, journal) = deferring_journal();
        commit_synced(&journal, append(1, 0, 100));
        for offset in 1..4 {
            write(&journal, append(1, offset, 100));
        }
        drop(journal);
        fixture.corrupt(0, |content| content[8192 + missing * 4096..][..4096].fill(0));
        let scan = fixture.scan(0);
        assert!(scan.damage.is_empty(), "without group {missing}: {scan:?}");
        assert_eq!(sequences(&frames_of(&scan)), (0..missing as u64).collect::<Vec<_>>());
    }
    let (fixture, journal) = deferring_journal();
    commit_synced(&journal, append(1, 0, 100));
    write(&journal, append(1, 1, 100));
    drop(journal);
    fixture.corrupt(0, |content| content[8192..][..4096].fill(0));
    assert_eq!(fixture.scan(0).damage.len(), 1, "the second group records that the first was synced");
}

fn commit_synced(journal: &Journal, frame: Frame) {
    let sequence = journal.enqueue(frame).unwrap();
    assert!(journal.wait_synced(sequence + 1).unwrap());
}

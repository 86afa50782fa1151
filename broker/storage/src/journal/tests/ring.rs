//! The ring's growth, recycling, and behaviour when full.

use super::*;

/// Prepares files until none is needed, as a maintenance round does.
fn prepare_all(journal: &Journal) {
    while journal.prepare().unwrap() {}
}

fn files_and_bytes(fixture: &Fixture) -> (usize, u64) {
    let names = fixture.disk.read_dir(&fixture.directory()).unwrap();
    let bytes = names.iter().map(|entry| content_of(&fixture.directory().join(&entry.name)).len() as u64);
    (names.len(), bytes.sum())
}

#[test]
fn file_sizes_double_within_the_file_and_ring_limits() {
    let fixture = Fixture::new();
    let journal = fixture.start(0);
    for offset in 0.. {
        prepare_all(&journal);
        if journal.wait_for_room().unwrap() == Room::RingFull {
            break;
        }
        journal.enqueue(append(1, offset, 9000)).unwrap();
    }
    assert!(journal.is_ring_full());
    let (files, bytes) = files_and_bytes(&fixture);
    assert!((4..=5).contains(&files), "{files} files");
    assert!(
        bytes <= fixture.options.ring_bytes_max && bytes > fixture.options.ring_bytes_max / 2,
        "{bytes} bytes"
    );
    assert!(!journal.wants_prepare());
}

#[test]
fn full_ring_accepts_control_frames_and_resumes_after_a_checkpoint() {
    let fixture = Fixture::new();
    let journal = fixture.start(0);
    prepare_all(&journal);
    let mut offset = 0;
    while journal.wait_for_room().unwrap() == Room::Free {
        journal.enqueue(append(1, offset, 9000)).unwrap();
        offset += 1;
        prepare_all(&journal);
    }
    let mut control = 0;
    while control < 8 {
        journal.enqueue(truncate(1, 0)).unwrap();
        assert!(journal.step(), "control frame {control} did not fit");
        control += 1;
    }
    assert_eq!(journal.wait_for_room().unwrap(), Room::RingFull);
    assert_eq!(journal.synced(), journal.next_sequence());
    journal.recycle(journal.synced());
    assert_eq!(journal.wait_for_room().unwrap(), Room::Free);
    // Three more rounds: the same files, in new generations.
    let before = files_and_bytes(&fixture);
    for _ in 0..300 {
        if journal.wait_for_room().unwrap() == Room::RingFull {
            journal.recycle(journal.synced());
        }
        journal.enqueue(append(1, offset, 9000)).unwrap();
        offset += 1;
    }
    assert!(journal.wait_synced(journal.next_sequence()).unwrap());
    assert_eq!(files_and_bytes(&fixture), before);
    let covered = journal.synced() - 3;
    drop(journal);
    let scan = fixture.scan(covered);
    assert!(scan.damage.is_empty() && scan.torn_tail.is_none(), "{scan:?}");
    assert_eq!(sequences(&frames_of(&scan)), [covered, covered + 1, covered + 2]);
}

#[test]
fn single_file_is_reused_once_fully_covered() {
    let mut fixture = Fixture::new();
    fixture.options.ring_bytes_max = fixture.options.file_bytes_first;
    let journal = fixture.start(0);
    let mut generations = 0;
    for offset in 0..60 {
        if journal.wait_for_room().unwrap() == Room::RingFull {
            journal.recycle(journal.synced());
            generations += 1;
            assert_eq!(journal.wait_for_room().unwrap(), Room::Free);
        }
        commit(&journal, [append(1, offset, 3000)]);
    }
    assert!(generations >= 3, "{generations} generations");
    assert_eq!(files_and_bytes(&fixture).0, 1);
    let covered = journal.synced() - 1;
    drop(journal);
    let scan = fixture.scan(covered);
    assert!(scan.damage.is_empty(), "{scan:?}");
    assert_eq!(sequences(&frames_of(&scan)), [covered]);
}

#[test]
fn two_files_alternate() {
    let mut fixture = Fixture::new();
    fixture.options.ring_bytes_max = 2 * fixture.options.file_bytes_first;
    let journal = fixture.start(0);
    prepare_all(&journal);
    assert_eq!(files_and_bytes(&fixture), (2, fixture.options.ring_bytes_max));
    let mut checkpoints = 0;
    for offset in 0..100 {
        while journal.wait_for_room().unwrap() == Room::RingFull {
            journal.recycle(journal.synced());
            checkpoints += 1;
            assert!(checkpoints < 30, "a checkpoint makes no room at append {offset}");
        }
        commit(&journal, [append(1, offset, 3000)]);
    }
    assert!(checkpoints >= 4, "{checkpoints} checkpoints");
}

#[test]
fn file_is_not_free_until_its_last_frame_is_covered() {
    let fixture = Fixture::new();
    let journal = fixture.start(0);
    prepare_all(&journal);
    let mut offset = 0;
    while fixture.scan(0).live.len() < 2 {
        commit(&journal, [append(1, offset, 12_000)]);
        offset += 1;
    }
    let last_of_first = u64::try_from(offset).unwrap() - 2;
    journal.recycle(last_of_first);
    let free = journal.0.shared.ring.lock().free_count();
    journal.recycle(last_of_first + 1);
    assert_eq!(journal.0.shared.ring.lock().free_count(), free + 1);
}

#[test]
fn batch_larger_than_every_file_gets_a_file_that_fits() {
    let fixture = Fixture::new();
    let journal = fixture.start(0);
    prepare_all(&journal);
    journal.enqueue(append(1, 0, 300_000)).unwrap();
    assert!(!journal.step());
    assert!(journal.is_ring_full() && journal.wants_prepare());
    prepare_all(&journal);
    assert!(journal.step());
    assert_eq!(frames_of(&fixture.scan(0)).len(), 1);
}

#[test]
fn consecutive_large_batches_reuse_the_only_large_file() {
    let fixture = Fixture::new();
    let journal = fixture.start(0);
    prepare_all(&journal);
    for offset in 0..4 {
        journal.enqueue(append(1, offset, 300_000)).unwrap();
        let mut rounds = 0;
        while !journal.step() {
            // What a maintenance round does about a full ring.
            journal.recycle(journal.synced());
            prepare_all(&journal);
            rounds += 1;
            assert!(rounds < 3, "batch {offset} waits indefinitely");
        }
    }
}

#[test]
fn uncovered_bytes_fall_with_a_checkpoint() {
    let fixture = Fixture::new();
    let journal = fixture.start(0);
    assert_eq!(journal.uncheckpointed_bytes(), 0);
    commit(&journal, [append(1, 0, 10)]);
    assert_eq!(journal.uncheckpointed_bytes(), 4096);
    journal.recycle(journal.synced());
    assert_eq!(journal.uncheckpointed_bytes(), 0);
    drop(journal);
    let journal = fixture.start(0);
    assert_eq!(journal.uncheckpointed_bytes(), 4096, "recovered frames count");
}

#[test]
fn unfinished_file_is_removed_at_the_next_startup() {
    let fixture = Fixture::new();
    let journal = fixture.start(0);
    assert!(journal.prepare().unwrap());
    assert_eq!(files_and_bytes(&fixture).0, 2);
    drop(journal);
    let _journal = fixture.start(0);
    let names = fixture.disk.read_dir(&fixture.directory()).unwrap();
    assert!(names.iter().all(|entry| entry.name.ends_with(".journal")), "{names:?}");
}

//! Journal corruption after the checkpoint. Recovery restores what the segments still hold. Offsets that are in neither
//! return an error that names them, at this and every later startup. All other records are served.

use super::*;
use std::path::PathBuf;

const OTHER: LogId = LogId(8);
const PRODUCER: i64 = 77;

/// Builds a killed store: three logs with frames that no checkpoint covers, rolled segments, an epoch change, a deleted
/// log, a log start and an idempotent producer.
fn build_killed_store(path: &Path) {
    let (store, _) = open(path);
    let log = store.create_log(LOG, Offset::ZERO, small_log()).expect("created");
    let other = store.create_log(OTHER, Offset::ZERO, small_log()).expect("created");
    let deleted = store.create_log(LogId(9), Offset::ZERO, small_log()).expect("created");
    for round in 0..12 {
        fill(&log, 7);
        if round < 10 {
            fill(&other, 3);
        }
        fill(&deleted, 1);
        store.sync().expect("synced");
    }
    store.delete_log(LogId(9), DeletionCause::TopicDelete).expect("deleted");
    log.append(&batch(84, 100), LeaderEpoch(4)).expect("appended");
    for sequence in 0..4 {
        let number = 30 + u64::try_from(sequence).expect("small");
        other.append(&idempotent(number, 100, Some((PRODUCER, 0, sequence))), EPOCH).expect("appended");
        store.sync().expect("synced");
    }
    fill(&store.create_log(LogId(10), Offset::ZERO, small_log()).expect("created"), 2);
    store.sync().expect("synced");
    // Wait for the last group's sync marker.
    std::thread::sleep(std::time::Duration::from_millis(10));
    assert!(store.step(), "the sync marker is written");
}

fn journal_file(path: &Path) -> PathBuf {
    let entries = std::fs::read_dir(path.join("journal")).expect("listed");
    let mut files: Vec<_> = entries.map(|entry| entry.expect("an entry").path()).collect();
    files.sort();
    files.remove(0)
}

/// Returns the byte ranges of the frames in a journal file, found by their length and checksum.
fn frames(content: &[u8]) -> Vec<std::ops::Range<usize>> {
    let mut frames = Vec::new();
    let mut at = 8192;
    while at + 64 <= content.len() {
        let length = u32::from_le_bytes(content[at + 4..at + 8].try_into().expect("four")) as usize;
        let stored = u32::from_le_bytes(content[at..at + 4].try_into().expect("four"));
        let fits = (64..1 << 20).contains(&length) && at + length <= content.len();
        // An append's checksum covers it only up to the end of the batch header.
        let covered = if content.get(at + 9) == Some(&1) { length.min(141) } else { length };
        if fits && crc32fast::hash(&content[at + 4..at + covered]) == stored {
            frames.push(at..at + length);
            let is_last = content[at + 10] & 2 != 0;
            at += length;
            if is_last {
                at = at.next_multiple_of(4096);
            }
        } else {
            at = (at + 1).next_multiple_of(4096);
        }
    }
    frames
}

pub(super) fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).expect("created");
    for entry in std::fs::read_dir(from).expect("listed") {
        let entry = entry.expect("an entry");
        let target = to.join(entry.file_name());
        if entry.file_type().expect("a type").is_dir() {
            copy(&entry.path(), &target);
        } else {
            std::fs::copy(entry.path(), target).expect("copied");
        }
    }
}

fn assert_intact(store: &Store) {
    for (log, end, latest) in [(LOG, 85, 4), (OTHER, 34, 3), (LogId(10), 2, 3)] {
        let log = store.log(log).expect("there");
        assert_eq!((log.start(), log.end(), log.durable()), (Offset(0), Offset(end), Offset(end)));
        assert_eq!(log.latest_epoch(), Some(LeaderEpoch(latest)));
        assert_eq!(check_all(&log), end);
        assert_eq!(log.damaged_ranges(), []);
    }
}

#[test]
fn flipped_bit_in_any_frame_is_recovered_from_the_segments() {
    let directory = tempfile::tempdir().expect("a directory");
    let good = directory.path().join("good");
    build_killed_store(&good);
    let content = std::fs::read(journal_file(&good)).expect("read");
    let frames = frames(&content);
    assert!(frames.len() > 140, "{} frames", frames.len());
    for (index, frame) in frames.iter().enumerate() {
        // Flip a bit in the header, the payload and the length, in rotation.
        let position = [frame.start + 20, frame.end - 1, frame.start + 5][index % 3];
        let path = directory.path().join("damaged");
        copy(&good, &path);
        let mut damaged = content.clone();
        damaged[position] ^= 0x08;
        std::fs::write(journal_file(&path), damaged).expect("written");
        for start in 0..3 {
            let (store, report) = open(&path);
            assert_intact(&store);
            if start == 0 && index + 1 < frames.len() {
                assert!(
                    report.problems.iter().any(|problem| problem.contains(".journal")),
                    "frame {index}: no problem was reported: {:?}",
                    report.problems
                );
            }
            if start == 1 {
                let other = store.log(OTHER).expect("there");
                let retry = other.append(&idempotent(33, 100, Some((PRODUCER, 0, 3))), EPOCH);
                let retry = retry.expect("a duplicate");
                assert!(retry.duplicate && retry.base_offset == Offset(33), "frame {index}: {retry:?}");
            }
        }
        std::fs::remove_dir_all(&path).expect("removed");
    }
}

#[test]
fn truncated_journal_file_is_recovered_from_the_segments() {
    let directory = tempfile::tempdir().expect("a directory");
    let good = directory.path().join("good");
    build_killed_store(&good);
    let content = std::fs::read(journal_file(&good)).expect("read");
    for frame in frames(&content).iter().step_by(20) {
        for length in [frame.start, frame.start + 100] {
            let path = directory.path().join("damaged");
            copy(&good, &path);
            std::fs::write(journal_file(&path), &content[..length]).expect("written");
            let (store, report) = open(&path);
            assert_intact(&store);
            let problems = report.problems;
            assert!(problems.iter().any(|problem| problem.contains("the file ends at")), "{problems:?}");
            drop(store);
            assert_intact(&open(&path).0);
            std::fs::remove_dir_all(&path).expect("removed");
        }
    }
}

#[test]
fn several_corrupt_frames_are_recovered_and_appends_continue() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    build_killed_store(&path);
    let file = journal_file(&path);
    let mut content = std::fs::read(&file).expect("read");
    let frames = frames(&content);
    for frame in frames.iter().skip(3).step_by(17) {
        content[frame.end - 1] ^= 1;
    }
    std::fs::write(&file, content).expect("written");
    let (store, report) = open(&path);
    assert_intact(&store);
    assert!(
        report.problems.iter().any(|problem| problem.contains("were recovered")),
        "{:?}",
        report.problems
    );
    let log = store.log(LOG).expect("there");
    log.append(&batch(85, 100), LeaderEpoch(5)).expect("appended");
    store.sync().expect("synced");
    drop((log, store));
    let (store, next) = open(&path);
    assert_eq!(next.problems, Vec::<String>::new(), "a checkpoint covers the corruption");
    assert_eq!(next.suspect_logs, report.suspect_logs, "the suspect logs have not been reported yet");
    assert_eq!(check_all(&store.log(LOG).expect("there")), 86);
}

/// Returns the offsets whose reads and lookups by time fail, and checks that all others are correct.
fn unreadable(log: &Log) -> Vec<i64> {
    let mut unreadable = Vec::new();
    for offset in 0..log.end().get() {
        let by_time = log.offset_for_timestamp(1_000 + offset, log.end());
        match log.read(Offset(offset), log.end(), 1, Residency::MayBlock) {
            Ok(run) => {
                let batch = Batch::parse(run.bytes).expect("one batch");
                assert!(batch.crc_ok() && batch.header().base_offset == offset);
                // The lost record before this one may have had the same timestamp.
                if unreadable.last() != Some(&(offset - 1)) {
                    assert_eq!(by_time.expect("searched").expect("found").offset, Offset(offset));
                }
            }
            Err(ReadError::Damaged { from, to, .. }) => {
                assert!(from.get() <= offset && offset < to.get(), "{from} {to} {offset}");
                assert!(matches!(by_time, Err(ReadError::Damaged { .. })), "offset {offset}: {by_time:?}");
                let bounded = log.offset_for_timestamp(1_000 + offset, to);
                assert!(matches!(bounded, Err(ReadError::Damaged { .. })), "offset {offset}: {bounded:?}");
                unreadable.push(offset);
            }
            Err(error) => panic!("offset {offset}: {error}"),
        }
    }
    unreadable
}

#[test]
fn offsets_in_neither_journal_nor_segment_fail_at_every_startup() {
    let directory = tempfile::tempdir().expect("a directory");
    let good = directory.path().join("good");
    build_killed_store(&good);
    let content = std::fs::read(journal_file(&good)).expect("read");
    let frames = frames(&content);
    let appends: Vec<_> = frames.iter().filter(|frame| content[frame.start + 9] == 1).collect();
    let source = directory.path().join("source");
    copy(&good, &source);
    let (replica, _) = open(&source);
    let mut lost_total = 0;
    for frame in appends.iter().step_by(5) {
        let field = |at: usize| {
            i64::from_le_bytes(content[frame.start + at..frame.start + at + 8].try_into().expect("eight"))
        };
        let log = LogId(u64::try_from(field(32)).expect("an id"));
        let offset = field(40);
        let segment = field(64);
        let position = usize::try_from(field(72)).expect("a position");
        if log == LogId(9) {
            continue;
        }
        let path = directory.path().join("damaged");
        copy(&good, &path);
        let mut damaged = content.clone();
        damaged[frame.end - 1] ^= 2;
        std::fs::write(journal_file(&path), damaged).expect("written");
        // The page of the segment never reached the disk.
        let file = path.join(format!("logs/{log}/{segment:020}.log"));
        let mut batches = std::fs::read(&file).expect("read");
        let length = frame.end - frame.start - 80;
        batches[position..position + length].fill(0);
        std::fs::write(&file, batches).expect("written");
        let is_last =
            offset + 1 == [85, 34, 2][[7, 8, 10].iter().position(|id| *id == log.get()).expect("known")];
        for start in 0..3 {
            if is_last && start > 0 {
                let verified = verify(&*OsDisk::shared(), &path, &mut |_| {}).expect("verified");
                assert!(verified.suspect_stores.contains(&path), "start {start}: {verified:?}");
            }
            let (store, report) = open(&path);
            for id in [LOG, OTHER, LogId(10)] {
                let log_read = store.log(id).expect("there");
                let expected = if id == log && !is_last { vec![offset] } else { Vec::new() };
                assert_eq!(unreadable(&log_read), expected, "start {start}, offset {offset} of log {log}");
            }
            if is_last {
                // Nothing has cleared the suspicion since.
                assert!(report.suspect_logs.contains(&log), "start {start}: {report:?}");
            }
            if start == 2 {
                report.suspect_logs.iter().for_each(|log| store.clear_suspect(*log));
                store.checkpoint().expect("a checkpoint");
            }
            lost_total += usize::from(!is_last);
            if start == 2 && !is_last {
                let log = store.log(log).expect("there");
                repair::repair_from(&log, &replica.log(log.id()).expect("there"));
            }
        }
        let (store, report) = open(&path);
        assert_eq!((report.problems, report.suspect_logs), (Vec::new(), Vec::new()));
        for id in [LOG, OTHER, LogId(10)] {
            assert_eq!(unreadable(&store.log(id).expect("there")), Vec::<i64>::new(), "log {id} is repaired");
        }
        std::fs::remove_dir_all(&path).expect("removed");
    }
    assert!(lost_total > 30, "{lost_total}");
}

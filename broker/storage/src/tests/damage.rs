//! Flipped bytes and missing files are detected, located and never served. All other records are served.

use super::*;
use std::path::PathBuf;

pub(super) fn closed_store(path: &Path) {
    let (store, _) = open(path);
    let log = store.create_log(LOG, Offset::ZERO, small_log()).expect("created");
    fill(&log, 200);
    store.close().expect("closed");
}

pub(super) fn segments(path: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(path.join("logs/7")).expect("listed");
    let mut paths: Vec<_> = entries.map(|entry| entry.expect("an entry").path()).collect();
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "log"));
    paths.sort();
    paths
}

pub(super) fn flip(file: &Path, position: usize) {
    let mut bytes = std::fs::read(file).expect("read");
    bytes[position] ^= 0x10;
    std::fs::write(file, bytes).expect("written");
}

/// Reads every offset separately, and returns the readable ones.
pub(super) fn readable(log: &Log) -> Vec<i64> {
    let bytes_max = 1;
    (0..log.end().get())
        .filter(|offset| match log.read(Offset(*offset), log.end(), bytes_max, Residency::MayBlock) {
            Ok(run) => {
                let read = Batch::parse(run.bytes).expect("one batch");
                assert!(read.crc_ok() && read.header().base_offset == *offset);
                true
            }
            Err(ReadError::Damaged { from, to, .. }) => {
                assert!(from.get() <= *offset && *offset < to.get(), "{from} {to} {offset}");
                false
            }
            Err(error) => panic!("{error}"),
        })
        .collect()
}

#[test]
fn any_flipped_segment_byte_is_detected_and_the_rest_is_served() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    closed_store(&path);
    let file = segments(&path)[1].clone();
    let intact = std::fs::read(&file).expect("read");
    for position in (0..intact.len()).step_by(83) {
        flip(&file, position);
        let (store, _) = open(&path);
        let log = store.log(LOG).expect("there");
        let found = readable(&log);
        assert!(found.len() < 200, "byte {position} was not found");
        assert!(found.len() >= 190, "byte {position} took {} offsets away", 200 - found.len());
        let damaged = log.damaged_ranges();
        assert_eq!(damaged[0].file, file, "byte {position}");
        drop((log, store));
        std::fs::write(&file, &intact).expect("written");
    }
}

#[test]
fn known_corruption_of_an_idle_log_survives_a_kill() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    closed_store(&path);
    let (store, _) = open(&path);
    store.maintain();
    flip(&segments(&path)[1], 100);
    let log = store.log(LOG).expect("there");
    assert!(readable(&log).len() < 200);
    let found = log.first_damaged().expect("found");
    store.maintain();
    drop((log, store));

    let (store, _) = open(&path);
    assert_eq!(store.log(LOG).expect("there").first_damaged(), Some(found));
}

#[test]
fn adjacent_corrupt_batches_affect_no_others() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    closed_store(&path);
    let file = segments(&path)[1].clone();
    let intact = std::fs::read(&file).expect("read");
    let mut position = 0;
    let mut lost = Vec::new();
    for at in 0..5 {
        let header = BatchHeader::parse(&intact[position..]).expect("a batch");
        if at >= 2 {
            // Corrupt the records, so that the header still parses.
            flip(&file, position + HEADER_BYTES + 2);
            lost.push(header.base_offset);
        }
        position += header.total_bytes();
    }
    let (store, _) = open(&path);
    let found = readable(&store.log(LOG).expect("there"));
    let missing: Vec<i64> = (0..200).filter(|offset| !found.contains(offset)).collect();
    assert_eq!(missing, lost);
}

#[test]
fn missing_segment_is_corruption_and_does_not_truncate_the_log() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    closed_store(&path);
    std::fs::remove_file(&segments(&path)[1]).expect("removed");
    let (store, report) = open(&path);
    assert_eq!(report.problems.len(), 1, "{:?}", report.problems);
    let log = store.log(LOG).expect("there");
    assert_eq!((log.start(), log.end()), (Offset(0), Offset(200)));
    let found = readable(&log);
    assert!(found.len() > 150 && found.len() < 200);
    assert_eq!(store.status().damaged.len(), 1);
}

#[test]
fn appends_continue_after_a_lost_segment_or_directory() {
    for everything in [false, true] {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("data");
        closed_store(&path);
        let lost = segments(&path);
        let last = lost.last().expect("a segment");
        if everything {
            std::fs::remove_dir_all(path.join("logs/7")).expect("removed");
        } else {
            std::fs::remove_file(last).expect("removed");
        }
        for restart in 0..3 {
            let (store, report) = open(&path);
            assert_eq!(
                report.problems.len(),
                if everything { lost.len() } else { 1 },
                "{:?}",
                report.problems
            );
            let log = store.log(LOG).expect("there");
            let end = 200 + restart * 5;
            assert_eq!(log.end(), Offset(end), "restart {restart}");
            fill(&log, 5);
            // The lost segment is the last one again.
            log.truncate(Offset(200)).expect("truncated");
            fill(&log, end + 5 - 200);
            store.checkpoint().expect("a checkpoint");
            let found = readable(&log);
            assert!(found.ends_with(&(200..end + 5).collect::<Vec<_>>()), "{found:?}");
            assert_eq!(found.len() < 100, everything, "{found:?}");
            if restart == 1 {
                store.close().expect("closed");
            }
        }
    }
}

#[test]
fn truncation_into_a_lost_segment_ends_the_log_before_it() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    closed_store(&path);
    let files = segments(&path);
    let lost = files.last().expect("a segment");
    let base: i64 = lost.file_stem().and_then(|name| name.to_str()?.parse().ok()).expect("its base");
    std::fs::remove_file(lost).expect("removed");
    let (store, _) = open(&path);
    let log = store.log(LOG).expect("there");
    log.truncate(Offset(199)).expect("truncated");
    assert_eq!((log.end(), log.first_damaged(), check_all(&log)), (Offset(base), None, base));
    fill(&log, 5);
    store.sync().expect("synced");
    drop((log, store));
    let (store, report) = open(&path);
    assert_eq!(report.problems, Vec::<String>::new());
    assert_eq!(check_all(&store.log(LOG).expect("there")), base + 5);
}

#[test]
fn short_segment_is_corrupt_from_its_end_on() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    closed_store(&path);
    let file = &segments(&path)[1];
    let intact = std::fs::read(file).expect("read");
    std::fs::write(file, &intact[..intact.len() / 2]).expect("written");
    let (store, _) = open(&path);
    let log = store.log(LOG).expect("there");
    for offset in 0..200 {
        let resident = log.read(Offset(offset), log.end(), 1, Residency::Required);
        assert!(!matches!(resident, Err(ReadError::Disk(_))), "a retry would not help: {resident:?}");
    }
    let found = readable(&log);
    assert!(found.len() > 180 && found.len() < 200, "{}", found.len());
}

#[test]
fn corrupt_index_loses_no_records() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    closed_store(&path);
    let entries = std::fs::read_dir(path.join("logs/7")).expect("listed");
    let mut indexes = 0;
    for entry in entries.map(|entry| entry.expect("an entry").path()) {
        if entry.extension().is_some_and(|extension| extension == "index") {
            flip(&entry, 30);
            indexes += 1;
        }
    }
    assert!(indexes > 3);
    let (store, _) = open(&path);
    assert_eq!(check_all(&store.log(LOG).expect("there")), 200);
}

#[test]
fn one_intact_checkpoint_copy_suffices_and_none_fails_startup() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    closed_store(&path);
    let file = path.join("checkpoint");
    flip(&file, 40);
    let (store, report) = open(&path);
    assert!(report.problems.iter().any(|problem| problem.contains("checkpoint")), "{:?}", report.problems);
    assert_eq!(check_all(&store.log(LOG).expect("there")), 200);
    drop(store);
    // Opening the store has written an intact checkpoint again.
    let length = std::fs::read(&file).expect("read").len();
    flip(&file, 40);
    flip(&file, length / 2 + 40);
    let setup = setup_on(OsDisk::shared(), &path, small_options());
    let error = Store::open(setup).expect_err("rejected");
    assert!(matches!(error, OpenError::Damaged { .. }), "{error}");
}

#[test]
fn corruption_below_the_log_start_loses_nothing() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    let (store, _) = open(&path);
    let log = store.create_log(LOG, Offset::ZERO, small_log()).expect("created");
    fill(&log, 60);
    log.advance_start(Offset(10), DeletionCause::DeleteRecords).expect("advanced");
    store.close().expect("closed");
    drop((log, store));
    let file = segments(&path)[0].clone();
    let intact = std::fs::read(&file).expect("read");
    let batch_bytes =
        12 + usize::try_from(i32::from_be_bytes(intact[8..12].try_into().expect("four"))).expect("small");
    for byte in 0..HEADER_BYTES + 10 {
        flip(&file, 9 * batch_bytes + byte);
        let (store, _) = open(&path);
        let log = store.log(LOG).expect("there");
        assert_eq!((check_all(&log), log.first_damaged()), (60, None), "byte {byte}");
        let found = log.offset_for_timestamp(1_012, log.end()).expect("looked up").expect("found");
        assert_eq!(found.offset, Offset(12), "byte {byte}");
        drop((log, store));
        std::fs::write(&file, &intact).expect("as it was");
    }
    for byte in [9, 24, 26, 70] {
        let copy = directory.path().join(format!("copy {byte}"));
        super::journal_salvage::copy(&path, &copy);
        flip(&segments(&copy)[0], 9 * batch_bytes + byte);
        for _ in 0..2 {
            let (store, _) = open(&copy);
            let log = store.log(LOG).expect("there");
            log.truncate(Offset(12)).expect("truncated");
            assert_eq!(
                (log.start(), log.end(), check_all(&log)),
                (Offset(10), Offset(12), 12),
                "byte {byte}"
            );
        }
    }
}

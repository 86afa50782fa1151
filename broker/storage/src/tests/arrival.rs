//! Records expire by when they arrived. Their timestamps are all in 1970.

use super::*;
use crate::engine::checkpointer::APPEND_AGE_MAX;
use cairn_base::testing::ManualClock;
use std::time::Duration;

const DAY: Duration = Duration::from_secs(86_400);

fn week() -> LogOptions {
    LogOptions { retention_ms: Some(7 * 86_400_000 - 1), ..small_log() }
}

fn start(path: &Path, clock: &Arc<ManualClock>, options: &LogOptions) -> (Store, Log) {
    let compaction = CompactorOptions { interval: Duration::ZERO, ..CompactorOptions::default() };
    let setup = setup_on(OsDisk::shared(), path, StoreOptions { compaction, ..small_options() });
    let (store, _) = Store::open(StoreSetup { clock: Arc::clone(clock) as _, ..setup }).expect("it opens");
    let log = store.create_log(LOG, Offset::ZERO, options.clone()).expect("created or there");
    log.set_options(options.clone());
    (store, log)
}

fn expired(log: &Log) -> i64 {
    log.expired_below(&week(), log.end()).map_or(0, Offset::get)
}

#[test]
fn records_stay_for_the_retention_time_through_restarts_and_compaction() {
    let compaction = CompactionOptions {
        dirty_ratio_min_millionths: 0,
        lag_min_ms: 0,
        lag_max_ms: None,
        delete_retention_ms: 0,
    };
    for compaction in [None, Some(compaction)] {
        let options = LogOptions { compaction, ..week() };
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("data");
        let clock = Arc::new(ManualClock::at(1_700_000_000_000));
        let (store, log) = start(&path, &clock, &options);
        fill(&log, 100);
        store.sync().expect("synced");
        // After a kill, the segments come from the journal.
        drop((log, store));
        for _ in 0..7 {
            let (store, log) = start(&path, &clock, &options);
            log.record_high_watermark(log.end());
            for _ in 0..50 {
                store.maintain();
            }
            assert_eq!(expired(&log), 0);
            store.close().expect("closed");
            clock.advance(DAY);
        }
        let (_store, log) = start(&path, &clock, &options);
        assert_eq!(log.compacted_to() > Offset::ZERO, options.compaction.is_some());
        assert_eq!(expired(&log), 100);
    }
}

#[test]
fn copy_expires_together_with_its_source() {
    let directory = tempfile::tempdir().expect("a directory");
    let clock = Arc::new(ManualClock::at(1_700_000_000_000));
    let (_source_store, source) = start(&directory.path().join("source"), &clock, &week());
    for _ in 0..3 {
        fill(&source, 2);
        source.roll_if_active_below(source.end());
        clock.advance(2 * DAY);
    }
    let (_store, copy) = start(&directory.path().join("copy"), &clock, &week());
    while copy.end() < source.end() {
        let run = source.read(copy.end(), source.end(), 1, Residency::MayBlock).expect("readable");
        let batch = Batch::parse(run.bytes).expect("one batch");
        copy.append_copied(&[batch], Urgency::Backlog, run.arrival).expect("appended");
    }
    assert_eq!(copy.segments_below(copy.end()), source.segments_below(source.end()));
    for expected in [0, 2, 2, 4, 4, 6] {
        assert_eq!([expired(&source), expired(&copy)], [expected; 2]);
        clock.advance(DAY);
    }
}

#[test]
fn import_rolls_by_its_own_segment_time() {
    let directory = tempfile::tempdir().expect("a directory");
    let clock = Arc::new(ManualClock::at(1_700_000_000_000));
    let never_rolls = LogOptions { segment_ms: None, ..week() };
    let (_source_store, source) = start(&directory.path().join("source"), &clock, &never_rolls);
    let rolls_daily = LogOptions { segment_ms: Some(86_400_000), ..week() };
    let (_store, copy) = start(&directory.path().join("copy"), &clock, &rolls_daily);
    for _ in 0..8 {
        fill(&source, 1);
        let run = source.read(copy.end(), source.end(), 1, Residency::MayBlock).expect("readable");
        let batch = Batch::parse(run.bytes).expect("one batch").stamp(copy.end().get(), EPOCH.get(), None);
        copy.append_imported(&[batch], run.arrival).expect("imported");
        clock.advance(DAY);
    }
    let ends: Vec<i64> = copy.segments_below(copy.end()).iter().map(|segment| segment.end.get()).collect();
    assert_eq!(ends, [2, 4, 6, 8]);
    assert_eq!([expired(&source), expired(&copy)], [0, 2]);
}

#[test]
fn records_of_a_quiet_store_keep_their_age_after_a_kill() {
    let directory = tempfile::tempdir().expect("a directory");
    let clock = Arc::new(ManualClock::at(1_700_000_000_000));
    let (store, log) = start(directory.path(), &clock, &week());
    fill(&log, 3);
    store.sync().expect("synced");
    let initial = store.status().checkpoints;
    assert_eq!(store.run_maintenance(MaintenanceJob::Checkpoint), Some(APPEND_AGE_MAX));
    for elapsed in [APPEND_AGE_MAX, 7 * DAY] {
        clock.advance(elapsed);
        store.run_maintenance(MaintenanceJob::Checkpoint);
        assert_eq!(store.status().checkpoints, initial + 1);
    }
    assert_eq!(store.run_maintenance(MaintenanceJob::Checkpoint), None);
    drop((log, store));
    let (_store, log) = start(directory.path(), &clock, &week());
    assert_eq!(expired(&log), 3);
}

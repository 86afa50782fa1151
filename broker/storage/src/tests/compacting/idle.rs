//! The maximum lag holds although no append closes the active segment.

use super::*;
use cairn_base::testing::ManualClock;

const LAG: Duration = Duration::from_secs(60);

fn start_at(path: &Path, clock: &Arc<ManualClock>, lag_min_ms: i64) -> (Store, Log) {
    let setup = StoreSetup { clock: Arc::clone(clock) as _, ..setup_on(OsDisk::shared(), path, options()) };
    let (store, _) = Store::open(setup).expect("the store opens");
    let compaction = CompactionOptions {
        dirty_ratio_min_millionths: 1_000_000,
        lag_min_ms,
        lag_max_ms: Some(60_000),
        delete_retention_ms: 86_400_000,
    };
    let options = LogOptions { compaction: Some(compaction), ..compacted() };
    let log = store.create_log(LOG, Offset::ZERO, options.clone()).expect("created or there");
    log.set_options(options);
    (store, log)
}

fn erase(log: &Log, key: &str) {
    for value in [Some("secret"), None] {
        log.append(&keyed(key, value), EPOCH).expect("appended");
    }
}

/// Lets time pass and compaction run. Returns whether a value is left.
fn has_value_after(elapsed: Duration, clock: &ManualClock, store: &Store, log: &Log) -> bool {
    store.sync().expect("synced");
    log.record_high_watermark(log.durable());
    clock.advance(elapsed);
    for _ in 0..50 {
        store.maintain();
    }
    read_all(log).values().any(Option::is_some)
}

#[test]
fn idle_log_is_compacted_at_the_maximum_lag_and_then_left_alone() {
    let directory = tempfile::tempdir().expect("a directory");
    let clock = Arc::new(ManualClock::at(1_700_000_000_000));
    // The second time, the appends go to the segment that was compacted before the restart.
    for key in ["first", "second"] {
        let (store, log) = start_at(&directory.path().join("data"), &clock, 0);
        assert!(!has_value_after(Duration::ZERO, &clock, &store, &log));
        erase(&log, key);
        if key == "first" {
            assert!(has_value_after(LAG / 2, &clock, &store, &log), "nothing is due yet");
        }
        assert!(!has_value_after(LAG / 2, &clock, &store, &log), "{key}");
        let rounds = store.status().compaction.rounds;
        has_value_after(LAG * 10, &clock, &store, &log);
        assert_eq!(store.status().compaction.rounds, rounds);
    }
}

#[test]
fn minimum_lag_still_protects_an_overdue_active_segment() {
    let directory = tempfile::tempdir().expect("a directory");
    let clock = Arc::new(ManualClock::at(1_700_000_000_000));
    let (store, log) = start_at(&directory.path().join("data"), &clock, 45_000);
    erase(&log, "first");
    clock.advance(LAG / 2);
    erase(&log, "second");
    assert!(has_value_after(LAG / 2, &clock, &store, &log));
    assert!(!has_value_after(LAG / 2, &clock, &store, &log));
}

#[test]
fn maximum_lag_holds_while_a_jump_of_the_clock_is_unconfirmed() {
    let directory = tempfile::tempdir().expect("a directory");
    let clock = Arc::new(ManualClock::at(1_700_000_000_000));
    let (store, log) = start_at(&directory.path().join("data"), &clock, 0);
    clock.jump_wall(86_400_000);
    erase(&log, "first");
    assert!(!has_value_after(LAG, &clock, &store, &log));
}

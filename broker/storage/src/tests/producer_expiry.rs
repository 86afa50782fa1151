//! Producers expire by their age, whether or not the log changes or the store restarts.

use super::*;
use cairn_base::{clock::Clock as _, testing::ManualClock};
use std::time::Duration;

#[test]
fn quiet_log_expires_producers_across_restarts() {
    const HOUR: Duration = Duration::from_secs(3600);
    let directory = tempfile::tempdir().unwrap();
    let clock = Arc::new(ManualClock::at(1_000));
    let open = || {
        let setup = setup_on(OsDisk::shared(), &directory.path().join("data"), small_options());
        Store::open(StoreSetup { clock: Arc::clone(&clock) as _, ..setup }).unwrap().0
    };
    let store = open();
    let log = store.create_log(LOG, Offset::ZERO, small_log()).unwrap();
    for producer_id in [1, 2] {
        log.append(&idempotent(0, 10, Some((producer_id, 0, 0))), LeaderEpoch(1)).unwrap();
        clock.advance(10 * HOUR);
    }
    store.close().unwrap();
    drop((log, store));
    // Neither a corrected clock nor an unconfirmed jump adds to an age.
    clock.correct_wall(1 << 40);
    clock.jump_wall(1 << 40);
    for (loaded, kept) in [(2, 2), (2, 1), (1, 0), (0, 0)] {
        let store = open();
        let log = store.log(LOG).unwrap();
        assert_eq!(log.producer_count(), loaded);
        log.expire_producers(&clock.ages().unwrap());
        assert_eq!((log.producer_count(), log.may_have_forgotten(1)), (kept, kept < 2));
        store.checkpoint().unwrap();
        store.close().unwrap();
        clock.advance(10 * HOUR);
    }
}

#[test]
fn crash_and_truncation_do_not_postpone_expiry() {
    const HOUR: Duration = Duration::from_secs(3600);
    let directory = tempfile::tempdir().unwrap();
    let clock = Arc::new(ManualClock::at(1_000));
    let open = || {
        let setup = setup_on(OsDisk::shared(), directory.path(), small_options());
        Store::open(StoreSetup { clock: Arc::clone(&clock) as _, ..setup }).unwrap().0
    };
    let store = open();
    let log = store.create_log(LOG, Offset::ZERO, small_log()).unwrap();
    for producer_id in [1, 2] {
        log.append(&idempotent(0, 10, Some((producer_id, 0, 0))), EPOCH).unwrap();
    }
    store.checkpoint().unwrap();
    drop((log, store));
    clock.advance(23 * HOUR);
    let store = open();
    let log = store.log(LOG).unwrap();
    // This rebuilds the first producer's state from its batch.
    log.truncate(Offset(1)).unwrap();
    for kept in [1, 0] {
        log.expire_producers(&clock.ages().unwrap());
        assert_eq!(log.producer_count(), kept);
        clock.advance(2 * HOUR);
    }
}

//! The scrubber finds corruption in unread data, keeps to its rate limit, and pauses between passes.

use super::{
    damage::{closed_store, flip, segments},
    *,
};
use cairn_base::{clock::Clock, testing::ManualClock};
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(60 * 60);
const RATE: u64 = 100_000;

#[derive(Default)]
struct DamageRecorder(Mutex<Vec<(LogId, Offset)>>, Mutex<Vec<LogId>>);

impl StoreListener for DamageRecorder {
    fn durable_advanced(&self, _advances: &[(LogId, Offset)]) {}
    fn damage_found(&self, log: LogId, range: &DamagedRange) {
        self.0.lock().push((log, range.from));
    }
    fn damage_cleared(&self, log: LogId) {
        self.1.lock().push(log);
    }
    fn store_failed(&self, _failure: &StoreFailure) {}
}

fn open_with_scrubber(path: &Path) -> (Store, Arc<ManualClock>, Arc<DamageRecorder>) {
    let clock = Arc::new(ManualClock::at(1_000_000));
    let recorder = Arc::new(DamageRecorder::default());
    let scrub = ScrubOptions { bytes_per_second: RATE, interval: INTERVAL };
    let setup = StoreSetup {
        disk: OsDisk::shared(),
        path: path.to_path_buf(),
        options: StoreOptions { scrub, ..small_options() },
        clock: Arc::clone(&clock) as _,
        driver: CommitDriver::Stepped,
        listener: Arc::clone(&recorder) as _,
    };
    (Store::open(setup).expect("opened").0, clock, recorder)
}

/// Runs maintenance whenever it is due, until a scrub pass ends. Returns the elapsed time.
fn run_pass(store: &Store, clock: &ManualClock) -> Duration {
    let passes = store.status().scrub.passes;
    let begun = clock.now();
    loop {
        let wait = store.maintain().expect("more to do");
        if store.status().scrub.passes > passes {
            return clock.now().since(begun);
        }
        clock.sleep(wait.max(Duration::from_millis(1)));
    }
}

#[test]
fn corruption_in_unread_data_is_found_reported_and_remembered() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    closed_store(&path);
    let files = segments(&path);
    flip(&files[1], 900);
    std::fs::remove_file(&files[3]).expect("removed");
    flip(files.last().expect("the active one"), 100);
    let (store, clock, recorder) = open_with_scrubber(&path);
    let log = store.log(LOG).expect("there");
    run_pass(&store, &clock);
    let damaged = log.damaged_ranges();
    assert_eq!(damaged.len(), 3, "{damaged:?}");
    assert_eq!(log.first_damaged(), Some(damaged[0].from));
    // Recovery has already found the missing file.
    assert_eq!(*recorder.0.lock(), [(LOG, damaged[0].from), (LOG, damaged[2].from)]);
    assert_eq!(store.status().scrub.damage_found, 2);
    run_pass(&store, &clock);
    assert_eq!((recorder.0.lock().len(), log.damaged_ranges()), (2, damaged.clone()), "reported once");
    store.close().expect("closed");
    drop((log, store));

    let (store, clock, recorder) = open_with_scrubber(&path);
    let log = store.log(LOG).expect("there");
    assert_eq!(log.first_damaged(), Some(damaged[0].from), "known without a scrub");
    // A range that is readable again is served again. The scrubber checks such ranges first.
    flip(&files[1], 900);
    assert!(run_pass(&store, &clock) < Duration::from_secs(60));
    assert_eq!(log.first_damaged(), Some(damaged[1].from));
    assert_eq!(*recorder.1.lock(), [LOG], "the listener learns that corruption is gone");
    log.advance_start(damaged[1].to, DeletionCause::Retention).expect("deleted");
    assert_eq!((log.first_damaged(), recorder.1.lock().len()), (Some(damaged[2].from), 2));
    log.truncate(damaged[2].from).expect("truncated");
    assert_eq!((log.first_damaged(), recorder.1.lock().len()), (None, 3));
}

#[test]
fn scrubber_keeps_its_rate_and_pauses_after_a_pass() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    let (store, clock, _) = open_with_scrubber(&path);
    let log = store.create_log(LOG, Offset::ZERO, small_log()).expect("created");
    store.sync().expect("synced");
    // Preparing the journal's next files takes several rounds.
    let is_idle = (0..100).any(|_| store.maintain().is_none());
    assert!(is_idle, "without data there is nothing to wait for");
    for number in 0..1_000 {
        log.append(&batch(number, 10_000), EPOCH).expect("appended");
        store.sync().expect("synced");
    }
    while store.maintain().is_some_and(|wait| wait < Duration::from_secs(60)) {
        clock.sleep(Duration::from_millis(50));
    }
    assert_eq!(store.status().scrub, ScrubStatus::default(), "the scrubber does not run right after startup");
    clock.sleep(Duration::from_secs(600));
    let took = run_pass(&store, &clock).as_secs();
    let scrubbed = store.status().scrub;
    assert_eq!(scrubbed.bytes_read, store.status().log_bytes);
    assert!((50..=105).contains(&took), "{took} s for {} bytes", scrubbed.bytes_read);
    assert!(store.maintain().is_some_and(|wait| wait > INTERVAL - Duration::from_secs(10)));
    assert_eq!(store.status().scrub, scrubbed);
}

#[test]
fn pass_ends_despite_continuous_appends() {
    let directory = tempfile::tempdir().expect("a directory");
    let (store, clock, _) = open_with_scrubber(&directory.path().join("data"));
    let log = store.create_log(LOG, Offset::ZERO, LogOptions::default()).expect("created");
    for number in 0..300 {
        log.append(&batch(number, 10_000), EPOCH).expect("appended");
    }
    clock.sleep(Duration::from_secs(600));
    let rounds = (1..200).find(|_| {
        fill(&log, 1);
        store.maintain();
        clock.sleep(Duration::from_secs(1));
        store.status().scrub.passes > 0
    });
    assert!(rounds.is_some_and(|rounds| rounds > 1), "{rounds:?}");
}

#[test]
fn pass_ends_although_segments_roll_faster_than_it_reads() {
    let directory = tempfile::tempdir().expect("a directory");
    let (store, clock, _) = open_with_scrubber(&directory.path().join("data"));
    let log = store.create_log(LOG, Offset::ZERO, small_log()).expect("created");
    let write = |count: u64| {
        for number in 0..count {
            // Each batch fills a segment.
            log.append(&batch(number, 100_000), EPOCH).expect("appended");
            store.sync().expect("synced");
        }
    };
    // More than the scrubber's burst allowance after a pause.
    write(60);
    clock.sleep(Duration::from_secs(600));
    let rounds = (1..60).find(|_| {
        write(2 * RATE / 100_000);
        store.maintain();
        clock.sleep(Duration::from_secs(1));
        store.status().scrub.passes > 0
    });
    assert!(rounds.is_some_and(|rounds| rounds > 10), "{rounds:?}");
}

/// A disk error may be transient, and a single broker has no replica to repair from.
#[test]
fn transient_corruption_is_served_again_within_minutes() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    closed_store(&path);
    let file = segments(&path).pop().expect("the active one");
    flip(&file, 100);
    let (store, clock, recorder) = open_with_scrubber(&path);
    let log = store.log(LOG).expect("there");
    run_pass(&store, &clock);
    assert!(log.first_damaged().is_some());
    flip(&file, 100);
    let from = clock.now();
    let read_before = store.status().scrub.bytes_read;
    while log.first_damaged().is_some() {
        assert!(clock.now().since(from) < Duration::from_secs(600), "the range is still withheld");
        fill(&log, 1);
        store.maintain();
        clock.sleep(Duration::from_secs(10));
    }
    let read_bytes = store.status().scrub.bytes_read - read_before;
    assert!(read_bytes < 1_000, "{read_bytes} bytes were read for one batch");
    assert_eq!((check_all(&log), recorder.1.lock().len()), (log.end().get(), 1));
}

#[test]
fn transient_corruption_is_served_again_while_its_segment_grows() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    let (store, _) = open(&path);
    let log = store.create_log(LOG, Offset::ZERO, LogOptions::default()).expect("created");
    // More than one round reads.
    for number in 0..300 {
        log.append(&batch(number, 10_000), EPOCH).expect("appended");
    }
    store.close().expect("closed");
    drop((log, store));
    let file = segments(&path)[0].clone();
    flip(&file, 100);
    let (store, clock, _) = open_with_scrubber(&path);
    run_pass(&store, &clock);
    store.close().expect("closed");
    drop(store);
    flip(&file, 100);
    let (store, clock, _) = open_with_scrubber(&path);
    let log = store.log(LOG).expect("there");
    assert_eq!(log.first_damaged(), Some(Offset(0)));
    while store.status().scrub.passes == 0 {
        fill(&log, 1);
        store.maintain();
        clock.sleep(Duration::from_secs(1));
    }
    assert!(log.end() > Offset(301), "it was read in one round");
    assert_eq!((log.first_damaged(), check_all(&log)), (None, log.end().get()));
}

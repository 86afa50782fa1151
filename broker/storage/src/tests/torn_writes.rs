//! Corruption of the last write before a crash looks like a torn write. Recovery keeps those bytes for a limited time.

use super::*;
use cairn_base::testing::ManualClock;
use std::time::Duration;

const HOUR: Duration = Duration::from_secs(60 * 60);

#[derive(Default)]
struct Fixture {
    clock: Arc<ManualClock>,
}

impl Fixture {
    fn open(&self, path: &Path) -> Store {
        let mut options = small_options();
        options.journal.file_bytes_at_start = 256 << 10;
        options.journal.file_bytes_first = 256 << 10;
        options.journal.file_bytes_max = 256 << 10;
        options.journal.in_place_bytes_min = 32 << 10;
        let setup =
            StoreSetup { clock: Arc::clone(&self.clock) as _, ..setup_on(OsDisk::shared(), path, options) };
        Store::open(setup).expect("opens").0
    }

    /// Syncs a batch, kills the store, flips a bit `before` bytes before the batch in its frame, and recovers.
    fn corrupt_last_write(&self, path: &Path, batch: &Batch, before: usize) -> Store {
        let store = self.open(path);
        let log = store.create_log(LOG, Offset::ZERO, LogOptions::default()).expect("created");
        fill(&log, 1);
        store.sync().expect("synced");
        let end = log.append(batch, EPOCH).expect("appended").base_offset;
        store.sync().expect("synced");
        drop((log, store));
        let stamped = batch.stamp(end.get(), EPOCH.get(), None);
        for entry in std::fs::read_dir(path.join("journal")).expect("listed") {
            let file = entry.expect("an entry").path();
            let mut bytes = std::fs::read(&file).expect("read");
            if let Some(at) = find(&bytes, stamped.header_bytes()) {
                bytes[at - before] ^= 1;
                std::fs::write(file, bytes).expect("written");
            }
        }
        self.clock.advance(HOUR);
        let store = self.open(path);
        assert_eq!(store.log(LOG).expect("there").end(), end, "the frame counts as torn");
        store
    }
}

fn find(bytes: &[u8], wanted: &[u8]) -> Option<usize> {
    bytes.windows(wanted.len()).position(|window| window == wanted)
}

fn quarantined(path: &Path) -> Vec<Vec<u8>> {
    let entries = std::fs::read_dir(path.join("quarantine")).into_iter().flatten();
    entries.map(|entry| std::fs::read(entry.expect("an entry").path()).expect("read")).collect()
}

#[test]
fn discarded_batch_is_kept_whether_it_was_copied_or_in_place() {
    // The frame's checksum, and its generation.
    for before in [80, 64] {
        for value_bytes in [10_000, 50_000] {
            let directory = tempfile::tempdir().expect("a directory");
            let batch = batch(42, value_bytes);
            Fixture::default().corrupt_last_write(directory.path(), &batch, before);
            let files = quarantined(directory.path());
            let is_kept =
                matches!(&files[..], [file] if find(file, &batch.bytes()[HEADER_BYTES..]).is_some());
            assert!(is_kept, "{value_bytes} bytes, corrupt {before} bytes before");
        }
    }
}

#[test]
fn clean_end_leaves_nothing_in_quarantine() {
    let directory = tempfile::tempdir().expect("a directory");
    let fixture = Fixture::default();
    for _ in 0..6 {
        let store = fixture.open(directory.path());
        fill(&store.create_log(LOG, Offset::ZERO, small_log()).expect("created"), 5);
        store.sync().expect("synced");
        store.checkpoint().expect("a checkpoint");
    }
    assert!(!directory.path().join("quarantine").exists());
}

#[test]
fn torn_writes_are_bounded_in_number_and_age_and_go_with_a_deleted_topic() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path();
    let fixture = Fixture::default();
    for number in 0..6 {
        fixture.corrupt_last_write(path, &batch(number, 200), 80);
    }
    assert_eq!(quarantined(path).len(), 4);
    let store = fixture.open(path);
    for (hours, files) in [(20, 4), (2, 2)] {
        fixture.clock.advance(hours * HOUR);
        store.maintain();
        assert_eq!(quarantined(path).len(), files);
    }
    store.delete_log(LOG, DeletionCause::TopicDelete).expect("deleted");
    store.maintain();
    assert_eq!(quarantined(path).len(), 0);
}

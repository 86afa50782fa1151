//! Fixtures: a journal in a temporary directory that the test steps, and helpers that corrupt the journal's files.

mod damage;
mod deferred_sync;
mod failure;
mod formats;
mod groups;
mod recovery;
mod ring;

use super::{
    frame::{Frame, FrameBody},
    *,
};
use bytes::Bytes;
use cairn_base::testing::ManualClock;
use cairn_disk::OsDisk;
use cairn_record::{Batch, BatchBuilder, BatchOptions};
use parking_lot::Mutex;
use std::{
    path::Path,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

/// A synced sequence and the log ends reported with it.
type SyncNotification = (u64, Vec<(LogId, JournalEnd)>);

/// Records the listener's notifications.
#[derive(Default)]
struct Recorder {
    /// Whether it counts written frames and does not wait for their sync.
    defers_sync: AtomicBool,
    written: Mutex<Vec<(LogId, JournalEnd)>>,
    synced: Mutex<Vec<SyncNotification>>,
    failed: Mutex<Vec<StoreFailure>>,
}

impl CommitListener for Recorder {
    fn wants_written(&self) -> bool {
        self.defers_sync.load(Ordering::Relaxed)
    }
    fn written(&self, ends: &[(LogId, JournalEnd)]) -> bool {
        self.written.lock().extend_from_slice(ends);
        true
    }
    fn synced(&self, below: u64, ends: &[(LogId, JournalEnd)]) {
        self.synced.lock().push((below, ends.to_vec()));
    }
    fn failed(&self, failure: &StoreFailure) {
        self.failed.lock().push(failure.clone());
    }
}

fn small_options() -> JournalOptions {
    JournalOptions {
        ring_bytes_max: 512 << 10,
        file_bytes_at_start: 64 << 10,
        file_bytes_first: 64 << 10,
        file_bytes_max: 128 << 10,
        group_bytes_max: 16 << 10,
        in_place_bytes_min: 4 << 10,
        queue_bytes_max: 64 << 10,
        sync_marker_delay: Duration::from_millis(5),
        random_plans: false,
    }
}

/// A journal directory that is kept across restarts.
struct Fixture {
    root: tempfile::TempDir,
    disk: SharedDisk,
    options: JournalOptions,
    clock: Arc<ManualClock>,
    recorder: Arc<Recorder>,
}

impl Fixture {
    fn new() -> Self {
        Self::with_disk(OsDisk::shared())
    }

    fn with_disk(disk: SharedDisk) -> Self {
        Self {
            root: tempfile::tempdir().unwrap(),
            disk,
            options: small_options(),
            clock: Arc::default(),
            recorder: Arc::default(),
        }
    }

    fn directory(&self) -> PathBuf {
        self.root.path().join("journal")
    }

    fn scan(&self, from: u64) -> Scan {
        Scan::read(&*self.disk, &self.directory(), from).unwrap()
    }

    fn setup(&self) -> JournalSetup {
        JournalSetup {
            planted: crate::options::Planted::default(),
            open_segments_max: 4,
            staged: Arc::default(),
            disk: Arc::clone(&self.disk),
            directory: self.directory(),
            options: self.options.clone(),
            clock: Arc::clone(&self.clock) as SharedClock,
        }
    }

    /// Opens the journal as a broker does at startup, in stepped mode.
    fn start(&self, from: u64) -> Journal {
        let journal = Journal::open(self.setup(), &self.scan(from)).unwrap();
        journal.start_stepped(Arc::clone(&self.recorder) as Arc<dyn CommitListener>);
        journal
    }

    /// Returns the sequences and frames that recovery would replay.
    fn replayed(&self, from: u64) -> Vec<(u64, Frame)> {
        frames_of(&self.scan(from))
    }

    fn path_of(&self, number: u32) -> PathBuf {
        self.directory().join(crate::segment::layout::journal_file_name(number))
    }

    /// Changes the bytes of a file.
    fn corrupt(&self, number: u32, change: impl FnOnce(&mut Vec<u8>)) {
        corrupt(&self.path_of(number), change);
    }
}

#[expect(clippy::disallowed_methods, reason = "a test spoils a file behind the disk's back")]
fn corrupt(path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut content = std::fs::read(path).unwrap();
    change(&mut content);
    std::fs::write(path, content).unwrap();
}

#[expect(clippy::disallowed_methods, reason = "a test looks at a file behind the disk's back")]
fn content_of(path: &Path) -> Vec<u8> {
    std::fs::read(path).unwrap()
}

fn frames_of(scan: &Scan) -> Vec<(u64, Frame)> {
    let mut frames = Vec::new();
    scan.replay(&mut |sequence, frame| {
        frames.push((sequence, frame));
        Ok(())
    })
    .unwrap();
    frames
}

fn sequences(frames: &[(u64, Frame)]) -> Vec<u64> {
    frames.iter().map(|(sequence, _)| *sequence).collect()
}

/// A batch of one record of that many bytes, at an offset.
fn append(log: u64, offset: i64, value_bytes: usize) -> Frame {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    let value = vec![u8::try_from(offset & 0xff).unwrap(); value_bytes];
    builder.append(1_000, None, Some(&value), &[]).unwrap();
    let batch = Batch::parse(builder.finish().unwrap()).unwrap().stamp(offset, 3, None);
    Frame { log: LogId(log), body: FrameBody::Append { segment_base: Offset(0), position: 77, batch } }
}

fn truncate(log: u64, end: i64) -> Frame {
    Frame {
        log: LogId(log),
        body: FrameBody::Truncate { end: Offset(end), position: 0, producers: Bytes::new() },
    }
}

/// Enqueues and commits one group.
fn commit(journal: &Journal, frames: impl IntoIterator<Item = Frame>) -> u64 {
    let mut last = 0;
    for frame in frames {
        last = journal.enqueue(frame).unwrap();
    }
    assert!(journal.step());
    assert_eq!(journal.synced(), last + 1);
    last
}

fn frames_equal(left: &Frame, right: &Frame) -> bool {
    format!("{left:?}") == format!("{right:?}")
}

fn bytes_of(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

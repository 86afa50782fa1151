//! Every size and time that the storage engine is given, with its default. Tests shrink them so that rolls, laps and
//! checkpoints happen in every test.

use crate::levels::FeatureLevel;
use std::time::Duration;

/// Of the journal's ring.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JournalOptions {
    /// All journal files together never exceed this.
    pub ring_bytes_max: u64,
    /// The file that a start makes when there is none to go on in: small, because the start waits for it.
    pub file_bytes_at_start: u64,
    /// Files made in the background double from this up to `file_bytes_max`.
    pub file_bytes_first: u64,
    /// The largest file.
    pub file_bytes_max: u64,
    /// One write and sync covers at most this many payload bytes.
    pub group_bytes_max: usize,
    /// A group with at least so much to append leaves it in the segments, and makes these durable, where it brings them at
    /// least an eighth of that. Of less a copy is written: one sync for all logs.
    pub in_place_bytes_min: usize,
    /// Appends wait while more than this is queued and not yet written.
    pub queue_bytes_max: usize,
    /// A group that nothing followed for this long gets a `synced` frame as its witness.
    pub witness_after: Duration,
}

impl Default for JournalOptions {
    fn default() -> Self {
        Self {
            ring_bytes_max: 1 << 30,
            file_bytes_at_start: 256 << 10,
            file_bytes_first: 4 << 20,
            file_bytes_max: 64 << 20,
            group_bytes_max: 8 << 20,
            in_place_bytes_min: 1 << 20,
            queue_bytes_max: 32 << 20,
            witness_after: Duration::from_millis(5),
        }
    }
}

/// Of the compaction of all logs of a store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CompactorOptions {
    /// The table of keys takes so much memory at most, while a log is being compacted. A round goes as far as it holds.
    pub memory_bytes: usize,
    /// Bytes that are read and written in a second at most.
    pub bytes_per_second: u64,
    /// How often the logs that may be due are looked at.
    pub interval: Duration,
}

impl Default for CompactorOptions {
    fn default() -> Self {
        Self { memory_bytes: 16 << 20, bytes_per_second: 64 << 20, interval: Duration::from_secs(15) }
    }
}

/// Of the scrubber, which reads every batch again to find damage while other copies can still heal it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScrubOptions {
    /// Bytes that are read in a second at most; 0: it never runs.
    pub bytes_per_second: u64,
    /// From the end of a pass over everything to the beginning of the next one. The first begins after ten minutes, or after
    /// this if it is less.
    pub interval: Duration,
}

impl Default for ScrubOptions {
    fn default() -> Self {
        Self { bytes_per_second: 16 << 20, interval: Duration::from_secs(7 * 24 * 60 * 60) }
    }
}

/// Of appends that go past the page cache: they gather in a buffer, the tail of their segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TailOptions {
    /// Segments that have a tail at a time, each with two buffers at most; 0: none.
    pub files_max: usize,
    /// Of one buffer.
    pub buffer_bytes: usize,
    /// A log that takes less has none.
    pub bytes_per_second_min: u64,
    /// Nor has one that was read less than this ago.
    pub unread_for: Duration,
    /// Whether a leader's appends go there too, not only a follower's. Consumers that come later read them from the disk.
    pub for_leaders: bool,
}

impl TailOptions {
    /// Everything goes through the page cache.
    pub fn none() -> Self {
        Self { files_max: 0, ..Self::default() }
    }
}

impl Default for TailOptions {
    fn default() -> Self {
        Self {
            files_max: 32,
            buffer_bytes: 2 << 20,
            bytes_per_second_min: 1 << 20,
            unread_for: Duration::from_secs(60),
            for_leaders: false,
        }
    }
}

/// The largest window that an append fills with zeros.
pub const WINDOW_BYTES_MAX: usize = 32 << 10;

/// Of a store: one directory's logs, journal and checkpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreOptions {
    /// The journal.
    pub journal: JournalOptions,
    /// A checkpoint begins when the journal holds this much that no checkpoint covers.
    pub checkpoint_after_bytes: u64,
    /// One index entry per so many bytes of a segment at most.
    pub index_interval_bytes: u64,
    /// Space is allocated ahead in doubling steps between these two.
    pub allocate_bytes_min: u64,
    /// The largest step.
    pub allocate_bytes_max: u64,
    /// An append into a new window of so many bytes fills it with zeros, once its segment holds as much: the page cache takes
    /// a window as one piece, and the appends that follow cost it half of what single pages do. At most
    /// [`WINDOW_BYTES_MAX`]; 0: none.
    pub window_bytes: usize,
    /// What goes past the page cache.
    pub tail: TailOptions,
    /// Open segment files (and maps) kept.
    pub open_segments_max: usize,
    /// Size of the reserve file that a full disk's checkpoint, truncation or start may use up.
    pub reserve_bytes: u64,
    /// Appends may use it up too: for a store whose appends are few, and a start or a deletion needs them.
    pub reserve_for_appends: bool,
    /// Idempotent producers that wrote nothing for this long are forgotten.
    pub producer_expiry_ms: i64,
    /// How compaction works.
    pub compaction: CompactorOptions,
    /// How the scrubber works.
    pub scrub: ScrubOptions,
    /// The level whose file formats the store may write, from recovery until [`Store::raise_level`](super::Store::raise_level).
    pub feature_level: FeatureLevel,
    /// What is wrong on purpose.
    #[cfg(feature = "planted-bugs")]
    pub plant: Option<StorePlant>,
}

/// Bugs for showing that the checkers find them. Never in a release.
#[cfg(feature = "planted-bugs")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StorePlant {
    /// A truncation queues a frame that says nothing.
    TruncateNotJournaled,
    /// Compaction removes what it has replaced at once, and not when a checkpoint knows it.
    ReplacedRemovedAtOnce,
    /// Compaction puts what it has written in place without a sync.
    CompactedNotSynced,
    /// What is given for damaged offsets is believed, whatever offsets it has.
    HealedUnchecked,
    /// Compaction drops the last record of a key now and then.
    LastOfKeyDropped,
    /// A batch stays in place, and nobody makes it durable there.
    InPlaceNotSynced,
    /// Nor its file's name.
    InPlaceNotNamed,
    /// A batch stays in place where a start may write an older one.
    InPlaceReused,
    /// A backlog passes for durable in its segment without a sync.
    BacklogNotSynced,
    /// A sync of a segment leaves its tail in memory.
    TailNotSynced,
    /// Of an idempotent producer one batch too few is known.
    FourBatchesKnown,
}

impl Default for StoreOptions {
    fn default() -> Self {
        Self {
            journal: JournalOptions::default(),
            checkpoint_after_bytes: 64 << 20,
            index_interval_bytes: 16 << 10,
            allocate_bytes_min: 64 << 10,
            allocate_bytes_max: 16 << 20,
            window_bytes: WINDOW_BYTES_MAX,
            tail: TailOptions::default(),
            open_segments_max: 400,
            reserve_bytes: 4 << 20,
            reserve_for_appends: false,
            feature_level: FeatureLevel::FIRST,
            producer_expiry_ms: 24 * 60 * 60 * 1000,
            compaction: CompactorOptions::default(),
            scrub: ScrubOptions::default(),
            #[cfg(feature = "planted-bugs")]
            plant: None,
        }
    }
}

/// When a log is compacted, and what of it goes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CompactionOptions {
    /// It is due once more than this share of the bytes in its closed segments was never compacted, in millionths.
    pub dirty_ratio_min_millionths: u32,
    /// Records that were appended less than this ago are left alone.
    pub lag_min_ms: i64,
    /// It is due, whatever the share, once a record that never was compacted was appended longer ago than this.
    pub lag_max_ms: Option<i64>,
    /// A record without a value stays so long behind the compaction that removed what it deletes.
    pub delete_retention_ms: i64,
}

/// Of one log; may change while it is open.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogOptions {
    /// A segment is rolled before it would exceed this.
    pub segment_bytes: u64,
    /// A segment is rolled at the first append after its first record is older than this.
    pub segment_ms: Option<i64>,
    /// Oldest segments are deleted while the log is larger than this.
    pub retention_bytes: Option<u64>,
    /// Segments are deleted once their newest record is older than this.
    pub retention_ms: Option<i64>,
    /// Of each key only the last record is kept.
    pub compaction: Option<CompactionOptions>,
    /// The largest batch that is appended.
    pub batch_bytes_max: usize,
    /// Whether the broker stamps batches with its own time (message.timestamp.type=LogAppendTime).
    pub stamp_append_time: bool,
    /// Whether appends are synced as soon as they are written, though nobody may wait for that
    /// ([`Log::count_written`](super::Log::count_written)).
    pub syncs_at_once: bool,
}

impl Default for LogOptions {
    fn default() -> Self {
        Self {
            segment_bytes: 256 << 20,
            segment_ms: Some(7 * 24 * 60 * 60 * 1000),
            retention_bytes: None,
            retention_ms: Some(7 * 24 * 60 * 60 * 1000),
            compaction: None,
            batch_bytes_max: 1 << 20,
            stamp_append_time: false,
            syncs_at_once: false,
        }
    }
}

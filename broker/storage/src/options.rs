//! The storage engine's sizes and intervals, with their defaults. Tests shrink them so that segment rolls, journal file
//! reuse and checkpoints happen in every test.

mod planted;
pub(crate) mod setup;

pub(crate) use planted::Planted;
pub use planted::StoreBug;

use cairn_base::levels::FeatureLevel;
use std::time::Duration;

/// Options for the journal's ring of files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JournalOptions {
    /// Maximum total size of all journal files.
    pub ring_bytes_max: u64,
    /// Size of the file that startup creates if it has none to continue in. Small, because startup waits for it.
    pub file_bytes_at_start: u64,
    /// Files created in the background double in size from this up to `file_bytes_max`.
    pub file_bytes_first: u64,
    /// Maximum size of one file.
    pub file_bytes_max: u64,
    /// One write and sync covers at most this many payload bytes, and fewer on a disk that would take long for them.
    pub group_bytes_max: usize,
    /// A commit group syncs the segments that receive an eighth of this each, if they receive this much together, and
    /// does not copy their batches into the journal. The disk's measured costs can lower both amounts, and a long
    /// latency raises the second.
    pub in_place_bytes_min: usize,
    /// Appends wait while more than this is queued and not yet written, or more than three groups on a slow disk.
    pub queue_bytes_max: usize,
    /// If no commit group follows within this time, the journal writes a sync marker (a `Synced` frame) after the last
    /// one.
    pub sync_marker_delay: Duration,
    /// For tests: each group gets arbitrary limits in place of the measured ones.
    pub random_plans: bool,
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
            sync_marker_delay: Duration::from_millis(5),
            random_plans: false,
        }
    }
}

/// Compaction options shared by all logs of a store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CompactorOptions {
    /// Maximum memory for the keys of all logs that are being compacted. Further keys spill to disk.
    pub memory_bytes: usize,
    /// Maximum bytes read and written per second.
    pub bytes_per_second: u64,
    /// Interval at which logs are checked for due compaction.
    pub interval: Duration,
}

impl Default for CompactorOptions {
    fn default() -> Self {
        Self { memory_bytes: 16 << 20, bytes_per_second: 64 << 20, interval: Duration::from_secs(15) }
    }
}

/// Options for the scrubber, which rereads every batch to find corruption while other replicas can still repair it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScrubOptions {
    /// Maximum bytes read per second. 0 disables the scrubber.
    pub bytes_per_second: u64,
    /// Time from the end of one full pass to the start of the next. The first pass starts after ten minutes, or after
    /// this interval if it is shorter.
    pub interval: Duration,
}

impl Default for ScrubOptions {
    fn default() -> Self {
        Self { bytes_per_second: 16 << 20, interval: Duration::from_secs(7 * 24 * 60 * 60) }
    }
}

/// Options for appends that bypass the page cache. They collect in a direct I/O write buffer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriteBufferOptions {
    /// Maximum number of segments with a write buffer at a time, each of which allocates at most twice
    /// `buffer_bytes`. 0 disables write buffers.
    pub files_max: usize,
    /// Size of one buffer.
    pub buffer_bytes: usize,
    /// A log with a lower append rate gets no write buffer.
    pub bytes_per_second_min: u64,
    /// A log that was read within this time gets no write buffer.
    pub unread_for: Duration,
    /// Whether a leader's appends also bypass the page cache, not only a follower's. Later consumers then read them
    /// from disk.
    pub for_leaders: bool,
}

impl WriteBufferOptions {
    /// Returns options that send all appends through the page cache.
    pub fn none() -> Self {
        Self { files_max: 0, ..Self::default() }
    }
}

impl Default for WriteBufferOptions {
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
pub(crate) const WINDOW_BYTES_MAX: usize = 32 << 10;

/// Options for a store: the logs, journal and checkpoint of one directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreOptions {
    /// Journal options.
    pub journal: JournalOptions,
    /// A checkpoint begins when the journal holds this much that no checkpoint covers.
    pub checkpoint_after_bytes: u64,
    /// The logs whose files a checkpoint syncs together.
    pub checkpoint_step_logs: usize,
    /// Minimum number of segment bytes between index entries.
    pub index_interval_bytes: u64,
    /// The smallest preallocation step. Steps double up to `allocate_bytes_max`.
    pub allocate_bytes_min: u64,
    /// The largest preallocation step.
    pub allocate_bytes_max: u64,
    /// An append that enters a new window of this size fills the window with zeros, once the segment is at least that
    /// large. The page cache then allocates the window as one unit, which halves its cost for the following appends
    /// compared with single pages. At most 32 KiB; 0 disables this. A sync would write the zeros too, so they are omitted
    /// in a segment that is synced in place, on a disk that lacks bandwidth, and at a low rate of appends.
    pub window_bytes: usize,
    /// Options for appends that bypass the page cache.
    pub write_buffer: WriteBufferOptions,
    /// Maximum number of segment files (and their maps) kept open.
    pub open_segments_max: usize,
    /// Size of the reserve file, whose space a checkpoint, a truncation or startup may use on a full disk.
    pub reserve_bytes: u64,
    /// Whether appends may use the reserve too. For a store with few appends, which startup or a deletion depends on.
    pub reserve_for_appends: bool,
    /// The state of an idempotent producer expires after it has written nothing for this long.
    pub producer_expiry_ms: i64,
    /// How long the log start may lie inside a segment before that segment is rewritten without its deleted records. A log
    /// therefore copies at most one segment in this time, and none if it deletes them faster. `None` rewrites nothing.
    pub erase_segment_after: Option<Duration>,
    /// Compaction options.
    pub compaction: CompactorOptions,
    /// Scrubber options.
    pub scrub: ScrubOptions,
    /// The level whose file formats the store may write, from recovery until [`Store::raise_level`](crate::Store::raise_level).
    pub feature_level: FeatureLevel,
    /// The planted bug to enable.
    #[cfg(feature = "planted-bugs")]
    pub planted_bug: Option<StoreBug>,
}

impl Default for StoreOptions {
    fn default() -> Self {
        Self {
            journal: JournalOptions::default(),
            checkpoint_after_bytes: 64 << 20,
            checkpoint_step_logs: 8,
            index_interval_bytes: 16 << 10,
            allocate_bytes_min: 64 << 10,
            allocate_bytes_max: 16 << 20,
            window_bytes: WINDOW_BYTES_MAX,
            write_buffer: WriteBufferOptions::default(),
            open_segments_max: 400,
            reserve_bytes: 4 << 20,
            reserve_for_appends: false,
            feature_level: FeatureLevel::FIRST,
            producer_expiry_ms: 24 * 60 * 60 * 1000,
            erase_segment_after: Some(Duration::from_hours(1)),
            compaction: CompactorOptions::default(),
            scrub: ScrubOptions::default(),
            #[cfg(feature = "planted-bugs")]
            planted_bug: None,
        }
    }
}

/// Determines when a log is compacted and which records are removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CompactionOptions {
    /// Compaction is due once the never-compacted share of the bytes in closed segments exceeds this, in millionths.
    pub dirty_ratio_min_millionths: u32,
    /// Records appended less than this long ago are not compacted.
    pub lag_min_ms: i64,
    /// Compaction is due regardless of the dirty ratio once a never-compacted record was appended longer ago than this.
    pub lag_max_ms: Option<i64>,
    /// How long a tombstone is kept after the compaction that removed the records it deletes.
    pub delete_retention_ms: i64,
}

/// Options for one log. They may change while the log is open.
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
    /// If set, the log is compacted: only the last record of each key is kept.
    pub compaction: Option<CompactionOptions>,
    /// Maximum size of an appended batch.
    pub batch_bytes_max: usize,
    /// Whether the broker stamps batches with its own time (message.timestamp.type=LogAppendTime).
    pub stamp_append_time: bool,
    /// Whether appends are synced as soon as they are written, even if no caller waits for the sync
    /// ([`Log::track_written`](crate::Log::track_written)).
    pub syncs_immediately: bool,
    /// Whether reads from disk never yield to commits, because a coordinator or the quorum waits for them.
    pub has_urgent_reads: bool,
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
            syncs_immediately: false,
            has_urgent_reads: false,
        }
    }
}

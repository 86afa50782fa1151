//! Sizes small enough that every run has segment rolls, journal file reuse, checkpoints and a full ring.

use cairn_storage::{
    CompactionOptions, CompactorOptions, JournalOptions, LogOptions, ScrubOptions, StoreOptions,
    WriteBufferOptions,
};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use std::time::Duration;

/// The size of a run.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Number of actions in a run.
    pub actions: usize,
    /// Number of logs that exist at the same time.
    pub logs: usize,
    /// The probability that no caller waits for a log's syncs, as with `durability=async`.
    pub async_share: f64,
    /// The store's sizes.
    pub store: StoreOptions,
}

impl Default for Settings {
    fn default() -> Self {
        let erase_segment_after = Some(Duration::from_millis(200));
        let store = StoreOptions { erase_segment_after, ..small_store_options() };
        Self { actions: 120, logs: 3, async_share: 0.4, store }
    }
}

/// A store of a few hundred KiB.
pub fn small_store_options() -> StoreOptions {
    StoreOptions {
        journal: JournalOptions {
            ring_bytes_max: 256 << 10,
            file_bytes_at_start: 32 << 10,
            file_bytes_first: 32 << 10,
            file_bytes_max: 64 << 10,
            group_bytes_max: 6 << 10,
            in_place_bytes_min: 1 << 10,
            queue_bytes_max: 12 << 10,
            sync_marker_delay: Duration::from_millis(5),
            random_plans: true,
        },
        checkpoint_after_bytes: 48 << 10,
        checkpoint_step_logs: 1,
        index_interval_bytes: 512,
        allocate_bytes_min: 4 << 10,
        allocate_bytes_max: 16 << 10,
        window_bytes: 1 << 10,
        // Fewer than the number of logs, so that both segment write paths are used.
        write_buffer: WriteBufferOptions {
            files_max: 2,
            buffer_bytes: 4 << 10,
            bytes_per_second_min: 0,
            unread_for: Duration::ZERO,
            for_leaders: true,
        },
        open_segments_max: 3,
        reserve_bytes: 48 << 10,
        reserve_for_appends: false,
        feature_level: cairn_base::levels::FeatureLevel::LATEST,
        producer_expiry_ms: 24 * 60 * 60 * 1000,
        // A map of at least 16 keys, and steps of 64 KiB, so that other actions interleave.
        scrub: ScrubOptions { bytes_per_second: 1 << 20, interval: Duration::from_secs(1) },
        compaction: CompactorOptions { memory_bytes: 0, bytes_per_second: 1 << 20, interval: Duration::ZERO },
        ..StoreOptions::default()
    }
}

/// Returns random log options.
pub(super) fn log_options(random: &mut ChaCha8Rng) -> LogOptions {
    LogOptions {
        segment_bytes: random.random_range(1_500..12_000),
        segment_ms: random.random_bool(0.3).then_some(60_000),
        retention_bytes: random.random_bool(0.5).then(|| random.random_range(2_000..12_000)),
        retention_ms: random.random_bool(0.3).then_some(120_000),
        compaction: random.random_bool(0.5).then(|| CompactionOptions {
            dirty_ratio_min_millionths: random.random_range(0..600_000),
            lag_min_ms: if random.random_bool(0.2) { 30_000 } else { 0 },
            lag_max_ms: random.random_bool(0.3).then_some(90_000),
            delete_retention_ms: random.random_range(0..60_000),
        }),
        batch_bytes_max: 1 << 20,
        stamp_append_time: random.random_bool(0.2),
        syncs_immediately: random.random_bool(0.2),
        has_urgent_reads: false,
    }
}

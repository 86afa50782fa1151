//! The settings and counters of remote reads.

use std::time::Duration;

/// The settings of remote reads.
#[derive(Clone, Copy, Debug)]
pub struct ReadOptions {
    /// The memory for cached items, downloads and unsent batches. An item that is larger is loaded alone.
    pub cache_bytes: usize,
    /// The most chunks that are downloaded ahead of one consumer.
    pub prefetch_chunks_max: usize,
    /// How long a requested chunk is protected from eviction, unless a consumer reads it to its end.
    pub unread_hold: Duration,
    /// How long the cache keeps an item that no read uses.
    pub idle_expiry: Duration,
    /// How long reads of an offset return its last error, before the next attempt.
    pub retry_delay: Duration,
    /// The most requests to the store at once.
    pub requests_max: usize,
    /// The most misses, prefetches and lookups in flight. Further ones fail with a retriable error.
    pub jobs_max: usize,
}

impl Default for ReadOptions {
    fn default() -> Self {
        Self {
            cache_bytes: 128 << 20,
            prefetch_chunks_max: 16,
            unread_hold: Duration::from_secs(2),
            idle_expiry: Duration::from_secs(60),
            retry_delay: Duration::from_millis(500),
            requests_max: 64,
            jobs_max: 4096,
        }
    }
}

/// The cache's usage and counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReadStats {
    /// The memory in use.
    pub cache_bytes: u64,
    /// The most memory that has been in use.
    pub cache_bytes_peak: u64,
    /// The budget.
    pub cache_bytes_max: u64,
    /// Reads that the cache served, including those that follow a miss.
    pub hits: u64,
    /// Reads that had to wait for a download.
    pub misses: u64,
    /// Downloads that are waiting for memory.
    pub waiting: u64,
}

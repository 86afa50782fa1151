//! What the partitions are opened with.

use crate::{
    clock::SharedClock,
    disk::SharedDisk,
    ids::BrokerId,
    storage::{CommitDriver, StoreOptions},
};
use std::{path::PathBuf, time::Duration};

/// Who validates and appends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lanes {
    /// So many threads of their own.
    Threads(usize),
    /// The caller of `produce`: tests and simulations.
    Inline,
}

/// Sizes and times of the partitions, with their defaults.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicasOptions {
    /// The store's.
    pub store: StoreOptions,
    /// Requests that may wait on one lane; one more is refused as overloaded.
    pub lane_requests_max: usize,
    /// A compressed batch is decompressed to at most this, only to check it.
    pub decompressed_bytes_max: usize,
    /// How often retention looks at the logs that have records.
    pub retention_interval: Duration,
    /// A follower that has not been caught up for so long leaves the ISR.
    pub lag_time: Duration,
    /// Bytes of records that may be under way to one follower: it tells what it took after each of its syncs.
    pub window_bytes: u64,
    /// What a leader reads from the disk for one follower that has to catch up; `None`: as fast as it goes.
    pub catch_up_bytes_per_second: Option<u64>,
    /// What is wrong on purpose.
    #[cfg(feature = "planted-bugs")]
    pub plant: Option<ReplicationPlant>,
}

/// Bugs for showing that the checkers find them. Never in a release.
#[cfg(feature = "planted-bugs")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicationPlant {
    /// The high watermark waits for the committed ISR only, not for who is proposed.
    CommittedIsrCounts,
    /// A follower reports what it has not synced yet.
    AckBeforeDurable,
    /// A new follower cuts its log to its high watermark, whatever the epochs say.
    TruncateToHighWatermark,
    /// A leader counts what a follower says before it knows that their logs agree.
    StateBeforeDivergence,
    /// A follower tells its leader's log start as its own before its own deletion is durable.
    LogStartCopied,
    /// A leader forgets a change of the ISR when it does not hear whether it was made.
    ChangeForgotten,
    /// The cleaning floor waits for the ISR only, not for all assigned replicas.
    FloorOverIsr,
    /// A log with deleted records accepts any sequence from an unknown producer.
    AnySequenceAfterDeletion,
    /// A producer that may have written before continues at any sequence, even if an earlier batch was rejected.
    RejectionsIgnored,
}

impl Default for ReplicasOptions {
    fn default() -> Self {
        Self {
            store: StoreOptions::default(),
            lane_requests_max: 65_536,
            decompressed_bytes_max: 32 << 20,
            retention_interval: Duration::from_secs(30),
            lag_time: Duration::from_secs(10),
            window_bytes: 32 << 20,
            catch_up_bytes_per_second: None,
            #[cfg(feature = "planted-bugs")]
            plant: None,
        }
    }
}

/// What the partitions need.
pub struct ReplicasSetup {
    /// The file system.
    pub disk: SharedDisk,
    /// The store's own directory, made if missing; its parent must exist (`<data-dir>/data`).
    pub path: PathBuf,
    /// Who this broker is.
    pub broker: BrokerId,
    /// Sizes and times.
    pub options: ReplicasOptions,
    /// The time.
    pub clock: SharedClock,
    /// Who syncs the journal.
    pub driver: CommitDriver,
    /// Who appends.
    pub lanes: Lanes,
}

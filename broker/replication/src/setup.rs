//! Options and dependencies for opening the partitions.

use cairn_base::{clock::SharedClock, ids::BrokerId};
use cairn_disk::SharedDisk;
use cairn_storage::{CommitDriver, StoreOptions};
use std::{path::PathBuf, time::Duration};

/// Which threads validate and append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AppendWorkers {
    /// This many dedicated worker threads.
    Threads(usize),
    /// The thread that calls `produce`. For tests and simulations.
    Inline,
}

/// Limits and timeouts of the partitions, with defaults.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicasOptions {
    /// Options of the store.
    pub store: StoreOptions,
    /// Queue capacity of one append worker. Further requests are rejected as overloaded.
    pub worker_requests_max: usize,
    /// Maximum decompressed size of a batch. Batches are decompressed only to validate them.
    pub decompressed_bytes_max: usize,
    /// How often retention checks the logs that have records.
    pub retention_interval: Duration,
    /// A follower that has not been caught up for this long leaves the ISR.
    pub lag_time: Duration,
    /// A follower's link is down once its stream has been silent for this long, or closed for half as long.
    pub link_timeout: Duration,
    /// Record bytes that may be in flight to one follower. The follower reports what it consumed after each sync.
    pub window_bytes: u64,
    /// Rate limit for a leader's disk reads for one follower that is catching up. `None` is unlimited.
    pub catch_up_bytes_per_second: Option<u64>,
    /// The planted bug to enable.
    #[cfg(feature = "planted-bugs")]
    pub plant: Option<ReplicationPlant>,
}

/// Deliberate bugs that show that the checkers detect them. Never in a release build.
#[cfg(feature = "planted-bugs")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicationPlant {
    /// The high watermark waits only for the committed ISR, not for proposed members.
    CommittedIsrCounts,
    /// A follower reports what it has not synced yet.
    AckBeforeDurable,
    /// A new follower truncates its log to its high watermark, regardless of the epochs.
    TruncateToHighWatermark,
    /// A leader uses a follower's position before it has checked that their logs match.
    StateBeforeDivergence,
    /// A follower reports the leader's log start as its own before its deletion is durable.
    LogStartCopied,
    /// A leader drops a pending ISR change whose outcome is unknown.
    ChangeForgotten,
    /// A leader waits the whole lag time for a follower whose link is down.
    DownLinkAwaited,
    /// The cleaning floor waits for the ISR only, not for all assigned replicas.
    FloorOverIsr,
    /// A leader reports corruption as final although a replica outside the ISR has the records.
    CorruptionFinalWithoutIsr,
    /// A broker deletes every log that the metadata does not assign to it.
    DeletionUnchecked,
    /// A log with deleted records accepts any sequence from an unknown producer.
    AnySequenceAfterDeletion,
    /// A producer that may have written before continues at any sequence, even if an earlier batch was rejected.
    RejectionsIgnored,
    /// A leader responds from memory without proving that it still leads.
    LeadershipNotProved,
    /// A leader compares an expected offset with the high watermark instead of the log end.
    ConditionOnHighWatermark,
    /// A leader reports a conflict before the records that cause it are committed.
    ConflictBeforeCommit,
    /// A leader rejects an invalid conditional batch without checking whether its offset is taken.
    ValidationBeforeCondition,
    /// A leader accepts a grant although the log has its transaction's marker.
    GrantNotRechecked,
    /// Deletion stops at a decided transaction even if its marker cannot be committed.
    DeletionAwaitsMarkers,
    /// A leader appends a marker again, which may end the producer's next transaction.
    MarkerRepeated,
    /// A leader confirms a repeated marker before the first copy is committed.
    RepeatedMarkerNotAwaited,
    /// A replica of a tiered partition deletes local records that no committed pointer covers.
    LocalDeletionBeforeCommit,
    /// A replica deletes uploaded records without a proof that the store still has them.
    DeletionWithoutProof,
    /// A leader serves although its log is behind its backup.
    BackupIgnored,
    /// A leader offers all its durable records for upload, whether or not they are committed.
    UploadAboveHighWatermark,
    /// Imported batches keep their source's producer ids.
    UnchangedProducerIds,
    /// A leader appends an import although its log does not end at the expected offset.
    ImportEndUnchecked,
    /// A leader accepts a link's imports after the topic's promotion.
    ImportAfterPromotion,
}

/// Whether `$holder.plant` enables a bug, given as a variant of `ReplicationPlant` or as the full path of another
/// crate's variant. Constant `false` without the feature `planted-bugs`, where neither the field nor the enum exists.
#[cfg(feature = "planted-bugs")]
macro_rules! is_planted {
    ($holder:expr, $bug:ident) => {
        $holder.plant == Some($crate::ReplicationPlant::$bug)
    };
    ($holder:expr, $bug:path) => {
        $holder.plant == Some($bug)
    };
}

#[cfg(not(feature = "planted-bugs"))]
macro_rules! is_planted {
    ($holder:expr, $bug:path) => {{
        let _ = $holder;
        false
    }};
}

pub(crate) use is_planted;

impl Default for ReplicasOptions {
    fn default() -> Self {
        Self {
            store: StoreOptions::default(),
            worker_requests_max: 65_536,
            decompressed_bytes_max: 128 << 20,
            retention_interval: Duration::from_secs(30),
            lag_time: Duration::from_secs(10),
            link_timeout: Duration::from_millis(2_500),
            window_bytes: 32 << 20,
            catch_up_bytes_per_second: None,
            #[cfg(feature = "planted-bugs")]
            plant: None,
        }
    }
}

/// Everything needed to open the partitions.
pub struct ReplicasSetup {
    /// The file system.
    pub disk: SharedDisk,
    /// The store's directory (`<data-dir>/data`). It is created if missing, but its parent must exist.
    pub path: PathBuf,
    /// This broker's id.
    pub broker: BrokerId,
    /// Limits and timeouts.
    pub options: ReplicasOptions,
    /// The clock.
    pub clock: SharedClock,
    /// Which thread commits the journal.
    pub driver: CommitDriver,
    /// Which threads append.
    pub workers: AppendWorkers,
}

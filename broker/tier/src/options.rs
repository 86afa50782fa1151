//! The tier's sizes and intervals. The simulator shrinks all of them.

use crate::read::ReadOptions;
use cairn_pacing::Backoff;
use std::time::Duration;

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);
/// An owner counts as stopped once it has missed this many claims.
const CLAIMS_WATCHED: u32 = 4;

/// A deliberate bug that the simulator must find.
#[cfg(feature = "planted-bugs")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TierPlant {
    /// The sweep also deletes unused objects that are newer than the committed manifest.
    SweepWithoutNameRule,
    /// A broker that has just started claims the store without watching for a running owner.
    ClaimWithoutWatch,
    /// A source ignores that another cluster has adopted its objects.
    FenceIgnored,
    /// The leader deletes what a new manifest drops before that manifest is committed.
    DeletionBeforeCommit,
}

/// The settings of one broker's tier.
#[derive(Clone, Debug)]
pub struct TierOptions {
    /// The size of a full log object. A partition uploads as soon as this much is waiting.
    pub object_bytes: usize,
    /// The size limit of a chunk, unless it holds a single batch.
    pub chunk_bytes: usize,
    /// The number of entries in a manifest's page.
    pub page_entries: usize,
    /// How many partitions upload at once.
    pub uploads_max: usize,
    /// Limits the bytes in flight to this many full objects.
    pub objects_in_flight: usize,
    /// Limits the average upload rate.
    pub upload_bytes_per_second: Option<u64>,
    /// How long a record waits for its object to fill.
    pub upload_interval: Duration,
    /// How often the owner extends its chain of claims, and each broker reads it.
    pub claim_interval: Duration,
    /// How many claims share an anchor. Copies of a cluster must agree on it, so that their claims compete for the same names.
    pub claims_per_anchor: u64,
    /// How often the broker checks its partitions for work.
    pub poll_interval: Duration,
    /// The shortest time between two commits, unless the first was full.
    pub commit_interval: Duration,
    /// The most partitions in one commit.
    pub commit_partitions_max: usize,
    /// The delay after a first failure. It doubles with each further one.
    pub retry_min: Duration,
    /// The longest delay after a failure.
    pub retry_max: Duration,
    /// How often the broker reads the marker, so that it notices a failed store while idle.
    pub probe_interval: Duration,
    /// The shortest time between two backups of the metadata.
    pub backup_interval: Duration,
    /// How long a record or a change of the metadata may be missing from the store before the broker reports it.
    pub backup_age_max: Option<Duration>,
    /// How long an object outlives the last manifest that used it, for readers and for the metadata's backup.
    pub deletion_delay: Duration,
    /// How often a leader lists a partition's objects to find unused ones.
    pub sweep_interval: Duration,
    /// How often a leader checks that the store has all objects of a partition.
    pub check_interval: Duration,
    /// The longest time between two checks of a partition with lost objects.
    pub recheck_max: Duration,
    /// How long a replica may delete records after the tier began to confirm their objects.
    pub proof_lifetime: Duration,
    /// How long a deleted topic's prefix must stay empty before the controller forgets the topic.
    pub empty_prefix_gap: Duration,
    /// The settings of remote reads.
    pub read: ReadOptions,
    /// A deliberate bug.
    #[cfg(feature = "planted-bugs")]
    pub plant: Option<TierPlant>,
}

impl TierOptions {
    /// Returns the defaults for an upload interval. No other step on the way to a commit takes longer than that interval.
    pub fn with_interval(upload_interval: Duration) -> Self {
        Self {
            object_bytes: 64 << 20,
            chunk_bytes: 1 << 20,
            page_entries: 1000,
            uploads_max: 16,
            objects_in_flight: 4,
            upload_bytes_per_second: None,
            upload_interval,
            claim_interval: (upload_interval.min(MINUTE) / CLAIMS_WATCHED).max(Duration::from_secs(1)),
            claims_per_anchor: 4096,
            poll_interval: (upload_interval / 2).clamp(Duration::from_millis(10), Duration::from_secs(1)),
            commit_interval: upload_interval.min(Duration::from_secs(10)),
            commit_partitions_max: 1000,
            retry_min: upload_interval.min(Duration::from_secs(1)),
            retry_max: upload_interval.min(MINUTE / 2),
            probe_interval: upload_interval.min(MINUTE / 2),
            backup_interval: upload_interval.min(MINUTE),
            backup_age_max: None,
            deletion_delay: 10 * MINUTE,
            sweep_interval: 24 * HOUR,
            check_interval: 6 * HOUR,
            recheck_max: upload_interval.saturating_mul(20).min(10 * MINUTE),
            proof_lifetime: MINUTE / 2,
            empty_prefix_gap: HOUR,
            read: ReadOptions::default(),
            #[cfg(feature = "planted-bugs")]
            plant: None,
        }
    }

    /// Like [`Self::with_interval`], but starts uploads in time for `backup_age_max`. Most of that time remains for the upload,
    /// its retries and its commit.
    pub fn with_backup_age(upload_interval: Duration, backup_age_max: Option<Duration>) -> Self {
        let in_time = backup_age_max.map_or(upload_interval, |age| (age / 4).max(Duration::from_millis(10)));
        Self { backup_age_max, ..Self::with_interval(upload_interval.min(in_time)) }
    }

    /// How long a cluster that has just started watches for a running owner before it claims the store.
    pub fn claim_watch(&self) -> Duration {
        self.claim_watch_for(0)
    }

    /// Like [`Self::claim_watch`], for an owner whose interval may be longer than this broker's.
    pub(crate) fn claim_watch_for(&self, interval_ms: u64) -> Duration {
        self.claim_interval.max(Duration::from_millis(interval_ms)).saturating_mul(CLAIMS_WATCHED)
    }

    /// Returns the delay after this many consecutive failures.
    pub(crate) fn backoff(&self, failures: u32) -> Duration {
        Backoff::new(self.retry_min, self.retry_max).delay(failures.saturating_sub(1))
    }
}

impl Default for TierOptions {
    fn default() -> Self {
        Self::with_interval(HOUR)
    }
}

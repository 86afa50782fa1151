//! Decides when a partition uploads, and how much. Reads no clock and does no I/O.

use crate::options::TierOptions;
use cairn_base::ids::Offset;
use cairn_metadata::{CopyLag, TierPointer};
use cairn_replication::Backlog;
use std::time::Duration;

/// The work of one job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Downloads the committed manifest.
    Load,
    /// Writes a manifest without the records below the start.
    Trim,
    /// Uploads up to `objects` objects, if their records have waited for `lag`, and writes a manifest.
    Upload { objects: usize, bytes_max: usize, lag: Option<CopyLag> },
    /// Uploads a compacted log again, and writes a manifest with only the new objects.
    Rewrite,
    /// Deletes the partition's objects from before this sequence number of the current leader epoch.
    DeleteBelow(u64),
    /// Checks that the store has the objects, and repairs a tier.
    Check,
}

/// The next object, which was read and found too recent for `remote.copy.lag.*`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Deferred {
    pub(super) start: Offset,
    pub(super) bytes: u64,
    pub(super) newest_ms: i64,
}

impl Deferred {
    pub(super) fn has_waited(&self, lag: CopyLag, backlog: &Backlog, now_ms: i64) -> bool {
        lag.has_passed(
            now_ms.saturating_sub(self.newest_ms),
            backlog.unuploaded_bytes.saturating_sub(self.bytes),
        )
    }
}

/// A partition's records that are not uploaded yet.
pub(super) struct Waiting<'a> {
    pub(super) backlog: &'a Backlog,
    /// How long the oldest of them has waited.
    pub(super) waited: Duration,
    pub(super) segment_bytes: u64,
    pub(super) holds_schemas: bool,
    pub(super) lag: Option<CopyLag>,
    pub(super) deferred: Option<Deferred>,
}

/// Returns the upload that is due, if any.
pub(super) fn upload(waiting: &Waiting<'_>, options: &TierOptions, now_ms: i64) -> Option<Step> {
    let backlog = waiting.backlog;
    let to_usize = |bytes| usize::try_from(bytes).unwrap_or(usize::MAX);
    let bytes = Some(to_usize(backlog.bytes)).filter(|bytes| *bytes > 0)?;
    // A disk that is filling can free only what is uploaded.
    let (lag, interval) = match backlog.is_disk_low {
        true => (None, options.commit_interval),
        // Restored records cannot be decoded without their schemas.
        false if waiting.holds_schemas => (waiting.lag, Duration::ZERO),
        false => (waiting.lag, options.upload_interval),
    };
    if let Some((lag, deferred)) = lag.zip(waiting.deferred) {
        let step = Step::Upload { objects: 1, bytes_max: to_usize(deferred.bytes), lag: None };
        return deferred.has_waited(lag, backlog, now_ms).then_some(step);
    }
    // Retention deletes whole objects, so a topic with small segments gets small objects.
    let object_bytes = to_usize(waiting.segment_bytes).max(options.chunk_bytes).min(options.object_bytes);
    let objects =
        if waiting.waited >= interval { bytes.div_ceil(object_bytes) } else { bytes / object_bytes };
    (objects > 0).then(|| Step::Upload {
        objects: objects.min(if lag.is_some() { 1 } else { options.objects_in_flight }),
        // The backlog's size is an estimate. A small upload reserves little, so that many can run at once.
        bytes_max: bytes.saturating_add(options.chunk_bytes).min(object_bytes),
        lag,
    })
}

/// Whether compaction has removed at least half of what a backup holds.
pub(super) fn is_bloated(backup: &TierPointer, backlog: &Backlog, options: &TierOptions) -> bool {
    backup.bytes >= backlog.local_bytes.saturating_mul(2).max(options.chunk_bytes as u64)
        && backlog.end >= backup.end
}

/// Whether a backup is larger than the same offsets of the log, and so has records that compaction has removed. The comparison is
/// exact once the whole log is uploaded.
pub(super) fn has_removed_records(backup: &TierPointer, backlog: &Backlog) -> bool {
    backup.bytes > backlog.local_bytes.saturating_sub(backlog.unuploaded_bytes) && backlog.end >= backup.end
}

/// Whether a compacted log does not continue the backup that an earlier leader wrote.
pub(super) fn is_diverged(backup: &TierPointer, backlog: &Backlog) -> bool {
    let epochs = backup.last_epoch.zip(backlog.epoch_before);
    backup.manifest.is_some_and(|manifest| manifest.epoch < backlog.leader_epoch)
        && (backlog.log_end < backup.end || epochs.is_some_and(|(uploaded, local)| uploaded != local))
}

//! What a leader offers to the uploader. Only records that no election or transaction can change are offered.

use crate::{
    Backlog, FetchError,
    partition::{Partition, read::fetch_error},
    setup::is_planted,
};
use cairn_base::ids::{LeaderEpoch, Offset};
use cairn_storage::{Log, UploadRange};
use std::ops::Range;

/// The part of a leader's log that may be uploaded. Each use fails if its leader epoch has ended.
pub(crate) struct Uploadable<'a> {
    partition: &'a Partition,
    log: &'a Log,
    leader_epoch: LeaderEpoch,
    /// The exclusive end of the records that are stable and synced.
    end: Offset,
}

impl<'a> Uploadable<'a> {
    /// Fails unless this broker leads the partition, in the epoch `sent` if one is given, and the topic is uploaded.
    pub(crate) fn of(partition: &'a Partition, sent: Option<LeaderEpoch>) -> Result<Self, FetchError> {
        let (log, view) = partition.read_view(sent, false)?;
        let has_policy = partition.tier().applied.is_some();
        // A new leader's log may be compacted beyond its high watermark. A backup that ended there would lack keys.
        if !has_policy || (view.visible_high_watermark.is_none() && !partition.tier().is_tiered()) {
            return Err(FetchError::NotAvailable);
        }
        let stable = if is_planted!(partition.shared, UploadAboveHighWatermark) {
            log.end()
        } else {
            log.stable_offset(view.high_watermark)
        };
        Ok(Self { partition, log, leader_epoch: view.leader_epoch, end: stable.min(log.durable()) })
    }

    /// See [`Replicas::read_upload`](crate::Replicas::read_upload).
    pub(crate) fn read(&self, offsets: Range<Offset>, bytes_max: usize) -> Result<UploadRange, FetchError> {
        let range =
            self.log.read_upload(offsets.start..offsets.end.min(self.end), bytes_max).map_err(fetch_error)?;
        // After a loss, a later epoch may have replaced the records during the read.
        self.partition.read_view(Some(self.leader_epoch), false)?;
        Ok(range)
    }

    /// See [`Replicas::backlog`](crate::Replicas::backlog).
    pub(crate) fn backlog(&self, from: Offset) -> Result<Backlog, FetchError> {
        let Self { partition, log, leader_epoch, end } = *self;
        let (_, view) = partition.read_view(Some(leader_epoch), false)?;
        if log.is_blocked() {
            return Err(FetchError::WouldBlock);
        }
        let bytes = log.estimate_bytes(from..end);
        let log_end = log.end();
        let expired_below =
            log.expired_below(&partition.settings().log, partition.deletable_end(log, view.high_watermark));
        let is_tiered = partition.tier().is_tiered();
        Ok(Backlog {
            leader_epoch,
            local_start: view.local_start,
            end,
            log_end,
            bytes,
            unuploaded_bytes: log.estimate_bytes(from..log_end),
            local_bytes: log.size_bytes(),
            oldest_append_ms: log.segment_started_ms(from).filter(|_| bytes > 0),
            epoch_before: log.epoch_before(from),
            expired_below: expired_below.filter(|expired| *expired > view.start),
            is_disk_low: is_tiered && partition.shared.tiers.has_exhausted_directory(),
            is_damaged: log.first_damaged().is_some(),
        })
    }
}

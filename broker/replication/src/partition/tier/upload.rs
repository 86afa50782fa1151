//! What a leader offers to the uploader. Only records that no election or transaction can change are offered.

use crate::{Backlog, FetchError, partition::Partition, setup::is_planted};
use cairn_base::ids::{LeaderEpoch, Offset};
use cairn_storage::Log;

impl Partition {
    /// Returns the leader's log, its epoch, and the end of what may be uploaded.
    pub(crate) fn upload_view(
        &self,
        sent: Option<LeaderEpoch>,
    ) -> Result<(&Log, LeaderEpoch, Offset), FetchError> {
        let (log, view) = self.read_view(sent, false)?;
        let has_policy = self.state.lock().tier.applied.is_some();
        // A new leader's log may be compacted beyond its high watermark. A backup that ended there would lack keys.
        if !has_policy || (view.visible_high_watermark.is_none() && !self.is_tiered()) {
            return Err(FetchError::NotAvailable);
        }
        let stable = if is_planted!(self.shared, UploadAboveHighWatermark) {
            log.end()
        } else {
            log.stable_offset(view.high_watermark)
        };
        Ok((log, view.leader_epoch, stable.min(log.durable())))
    }

    /// See [`Replicas::backlog`](crate::Replicas::backlog).
    pub(crate) fn backlog(&self, from: Offset) -> Result<Backlog, FetchError> {
        let (log, leader_epoch, end) = self.upload_view(None)?;
        let (_, view) = self.read_view(Some(leader_epoch), false)?;
        if log.is_blocked() {
            return Err(FetchError::WouldBlock);
        }
        let bytes = log.estimate_bytes(from..end);
        let log_end = log.end();
        let expired_below =
            log.expired_below(&self.settings().log, self.deletable_end(log, view.high_watermark));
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
            is_disk_low: self.is_tiered() && self.shared.tiers.has_exhausted_directory(),
            is_damaged: log.first_damaged().is_some(),
        })
    }
}

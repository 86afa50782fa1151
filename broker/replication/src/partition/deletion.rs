//! Deletes a leader's oldest records, by retention or on request.
//!
//! Deletion stops at the last stable offset, with one exception. On full disks, a marker may be impossible to commit
//! until records are deleted. While markers are blocked, deletion therefore passes the transactions that are decided.
//!
//! The start of a tiered partition is in its pointer. A deletion raises it there first, and the local start follows.
//!
//! Deleting past an undecided transaction would let a producer commit records that are gone.

use super::{Partition, Role, link::EpochLink};
use crate::{DeleteRecordsError, FetchError, setup::is_planted, stream::attention::Reason};
use cairn_base::ids::Offset;
use cairn_metadata::{Command, TierStart};
use cairn_storage::{DeletionCause, Log, TruncateError};
use std::sync::Arc;

impl Partition {
    /// Returns the offset below which records may be deleted. May block.
    pub(super) fn deletable_end(&self, log: &Log, high_watermark: Offset) -> Offset {
        let stable = log.stable_offset(high_watermark);
        if stable == high_watermark || is_planted!(self.shared, DeletionAwaitsMarkers) {
            return stable;
        }
        let open = log.open_transactions_blocking();
        let Role::Leader(leading) = &mut self.state.lock().role else { return stable };
        if !leading.rejected_markers.retain_open(&open) && !leading.state.is_below_min_isr() {
            return stable;
        }
        leading.rejected_markers.first_undecided(&open, high_watermark).max(stable)
    }

    /// Deletes old segments, unless the partition is tiered. Time-based retention is suspended while the wall clock is not trusted.
    pub(crate) fn apply_retention(self: &Arc<Self>) {
        self.foreign_transactions.retry_abort(self);
        let Ok((log, leader)) = self.read_view(None, false) else { return };
        if self.tier().is_tiered() {
            return;
        }
        match log.apply_retention(self.deletable_end(log, leader.high_watermark)) {
            Ok(None) => {}
            Ok(Some(_)) => self.notify_followers(),
            Err(error) => {
                tracing::warn!(topic_id = %self.id.topic, partition = self.id.partition.get(), %error,
                "retention is postponed")
            }
        }
    }

    /// Advances the log start to `before` or the high watermark, without waiting for durability. Without `before`, a
    /// request that fails still deletes what it can, because the disk may be full. The caller blocks appends.
    ///
    /// A `link` applies its source's start, which may also lie in a compacted log or in an open transaction.
    pub(crate) fn delete_before(
        self: &Arc<Self>,
        before: Option<Offset>,
        link: Option<&str>,
    ) -> Result<Offset, DeleteRecordsError> {
        let (log, leader) = self.read_view(None, false).map_err(|error| match error {
            FetchError::Offline(reason) => DeleteRecordsError::Offline(reason),
            FetchError::UnknownPartition => DeleteRecordsError::UnknownPartition,
            _ => DeleteRecordsError::NotLeader,
        })?;
        if link.is_some() && EpochLink::of(self).active_name() != link {
            // The import was accepted in an earlier epoch.
            return Err(DeleteRecordsError::NotLeader);
        }
        if link.is_none() && !self.settings().deletes {
            return Err(DeleteRecordsError::CompactOnly);
        }
        let start = leader.start;
        let high_watermark = leader.high_watermark;
        let deletable_end =
            if link.is_some() { high_watermark } else { self.deletable_end(log, high_watermark) };
        let raised =
            Some(before.unwrap_or(deletable_end)).filter(|end| start < *end && *end <= deletable_end);
        if let Some(start) = raised.filter(|_| self.tier().is_tiered()) {
            let starts = vec![TierStart { partition: self.id, leader_epoch: leader.leader_epoch, start }];
            let command = Box::new(Command::RaiseTierStarts { broker: self.shared.broker, starts });
            return Err(DeleteRecordsError::Tiered {
                command,
                before: before.or(leader.visible_high_watermark),
            });
        }
        let end = raised.unwrap_or(start.min(high_watermark));
        if end > leader.local_start {
            let moved = log.advance_start(end, DeletionCause::DeleteRecords);
            moved.map_err(|error| delete_error(error, high_watermark))?;
            self.notify_followers();
        }
        let offset = before.unwrap_or(high_watermark);
        if leader.visible_high_watermark.is_none() && before.is_none_or(|before| before > high_watermark) {
            return Err(self.unknown_high_watermark());
        }
        if offset > high_watermark || offset < Offset::ZERO {
            return Err(DeleteRecordsError::OutOfRange { offset, start, high_watermark });
        }
        if offset > deletable_end {
            return Err(DeleteRecordsError::OpenTransaction { offset, first_offset: deletable_end });
        }
        Ok(self.tier().starts(log).0)
    }

    /// Returns why a new leader does not know yet what its predecessor has committed.
    fn unknown_high_watermark(&self) -> DeleteRecordsError {
        match &self.state.lock().role {
            Role::Leader(leading) if leading.state.is_below_min_isr() => {
                let metadata = &leading.state.metadata;
                DeleteRecordsError::NotEnoughReplicas {
                    in_sync: metadata.isr.len(),
                    min_isr: metadata.min_isr,
                }
            }
            _ => DeleteRecordsError::NewLeader,
        }
    }

    /// Sends the new log start to the followers, even if no append follows to carry it.
    pub(super) fn notify_followers(self: &Arc<Self>) {
        let state = self.state.lock();
        if matches!(state.role, Role::Leader(_)) {
            self.shared.attention.push(self, Reason::Tick);
        }
    }
}

/// Converts a failure to advance the log start.
fn delete_error(error: TruncateError, high_watermark: Offset) -> DeleteRecordsError {
    match error {
        TruncateError::Failed(failure) => DeleteRecordsError::StorageFailed(failure.to_string()),
        TruncateError::NoSpace(error) => DeleteRecordsError::StorageFull(error.to_string()),
        TruncateError::OutOfRange { offset, start, .. } => {
            DeleteRecordsError::OutOfRange { offset, start, high_watermark }
        }
        TruncateError::Closed => DeleteRecordsError::UnknownPartition,
    }
}

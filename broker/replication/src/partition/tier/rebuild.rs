//! Brings a leader's log up to what the remote store holds, after a loss or a restore. A tiered log is reset to the end of
//! the tiered prefix, and a backed-up log is loaded batch by batch. Followers replicate either result as usual.

use crate::{
    Acks, FetchError, ProduceError,
    partition::{Effects, Partition, Role, leave_role, transactions::Grants},
    protocol::tiered_prefix::{self, ElectedLog, Reset},
    setup::is_planted,
};
use bytes::Bytes;
use cairn_base::ids::{LeaderEpoch, Offset, ProducerId};
use cairn_metadata::{PartitionRecord, TierKind};
use cairn_record::{Arrival, Batch};
use cairn_storage::{AppendError, Cleaning, DeletionCause, Log, TruncateError, Urgency};
use parking_lot::MutexGuard;
use std::sync::Arc;

/// The record under which a leader that waits for the remote store was elected. Only this module begins or completes that wait.
pub(crate) struct PendingReset(Box<PartitionRecord>);

impl PendingReset {
    /// Returns the leader epoch in which the partition waits for [`Rebuild::finish`], if it does.
    pub(crate) fn epoch_of(partition: &Partition) -> Option<LeaderEpoch> {
        match &partition.state.lock().role {
            Role::Resetting(Self(record)) => Some(record.leader_epoch),
            _ => None,
        }
    }
}

/// Exclusive access to the log of a waiting leader. It holds `appending`, so the role cannot change.
pub(crate) struct Rebuild<'a> {
    partition: &'a Arc<Partition>,
    log: &'a Log,
    record: Box<PartitionRecord>,
    appending: MutexGuard<'a, Grants>,
}

impl<'a> Rebuild<'a> {
    /// Fails unless the partition waits in this leader epoch.
    pub(crate) fn lock(partition: &'a Arc<Partition>, leader_epoch: LeaderEpoch) -> Result<Self, FetchError> {
        let appending = partition.appending.lock();
        match (&partition.log, &partition.state.lock().role) {
            (Some(log), Role::Resetting(PendingReset(record))) if record.leader_epoch == leader_epoch => {
                Ok(Self { partition, log, record: record.clone(), appending })
            }
            _ => Err(FetchError::NotLeader),
        }
    }

    /// See [`Replicas::reset_to_tier`](crate::Replicas::reset_to_tier).
    pub(crate) fn finish(self, end: Offset, producers: Option<Bytes>) -> Result<(), FetchError> {
        let Self { partition, log, record, mut appending } = self;
        let reset = match required_reset(partition, log, &record) {
            None => Ok(()),
            Some(Reset::Empty(start)) => reset_log(partition, log, start, None),
            Some(Reset::WithSnapshot(start)) if start == end => reset_log(partition, log, start, producers),
            Some(Reset::WithSnapshot(_) | Reset::FromBackup) => return Err(FetchError::NotAvailable),
        };
        reset.map_err(|error| FetchError::Storage(error.to_string()))?;
        // The leader's log is taken as complete from now on, so a crash must not undo the download.
        log.sync().map_err(|error| FetchError::Storage(error.to_string()))?;
        partition.lead_locked(&mut appending, &record);
        Ok(())
    }

    /// See [`Replicas::truncate_for_backup`](crate::Replicas::truncate_for_backup).
    pub(crate) fn truncate(&self, end: Offset, backup_start: Offset) -> Result<(), FetchError> {
        let log = self.log;
        let result = if log.start() < backup_start && end <= backup_start {
            reset_log(self.partition, log, backup_start, None)
        } else {
            log.truncate(end.max(log.start()))
        };
        log.trim_epochs();
        let mut state = self.partition.state.lock();
        state.last_high_watermark = state.last_high_watermark.min(log.end());
        result.map_err(|error| FetchError::Storage(error.to_string()))
    }
}

/// Returns whether the log may lead under `record`, which begins an epoch. If not, the partition serves nothing until
/// [`Rebuild::finish`]. The caller holds `appending`.
pub(in crate::partition) fn continue_tiered_prefix(
    partition: &Partition,
    log: &Log,
    record: &PartitionRecord,
) -> bool {
    let Some(reset) = required_reset(partition, log, record) else { return true };
    let role = Role::Resetting(PendingReset(Box::new(record.clone())));
    let mut effects = Effects::default();
    // Leave the old role before the reset, or it would serve reads with the discarded log's high watermark.
    leave_role(&mut partition.state.lock(), role, &mut effects, "the partition's leadership changed");
    effects.run();
    match reset {
        Reset::Empty(start) => reset_log(partition, log, start, None).is_ok(),
        Reset::WithSnapshot(_) => false,
        Reset::FromBackup => {
            // An epoch without records would reject the backup's batches, which have earlier ones.
            log.trim_epochs();
            log.set_cleaning(Cleaning::default());
            false
        }
    }
}

fn required_reset(partition: &Partition, log: &Log, record: &PartitionRecord) -> Option<Reset> {
    let state = partition.state.lock();
    let tier = state.tier.applied.as_ref()?;
    let is_restoring = state.tier.is_restoring();
    let pointer = tier.pointer?;
    if is_planted!(partition.shared, BackupIgnored) && pointer.kind != TierKind::Tier && !is_restoring {
        return None;
    }
    let consent = tier.consent;
    drop(state);
    let has_loss = !record.loss_events.is_empty();
    // A link imports the markers of foreign transactions again.
    let lacks_marker = has_loss
        && log
            .open_transactions_blocking()
            .iter()
            .any(|open| open.first_offset < pointer.end && !ProducerId(open.producer_id).is_foreign());
    let end = log.end();
    let epoch = log.epoch_before(pointer.end);
    let last_epoch = log.epoch_before(end);
    tiered_prefix::required_reset(
        &pointer,
        ElectedLog { end, epoch, has_loss, is_restoring, last_epoch, lacks_marker, consent },
    )
}

fn reset_log(
    partition: &Partition,
    log: &Log,
    start: Offset,
    producers: Option<Bytes>,
) -> Result<(), TruncateError> {
    let log_end = log.end();
    let producers = producers.unwrap_or_else(|| Log::snapshot_of_unknown_producers(start));
    log.reset(start, DeletionCause::Retention, producers)?;
    partition.state.lock().last_high_watermark = start;
    tracing::info!(topic_id = %partition.id.topic, partition = partition.id.partition.get(), before = log_end.get(), after = start.get(),
        "the new leader's log does not continue the records in the remote store, resetting it");
    Ok(())
}

/// See [`Replicas::append_restored`](crate::Replicas::append_restored).
pub(crate) fn append_restored(
    partition: &Arc<Partition>,
    leader_epoch: LeaderEpoch,
    batches: &[Batch],
    arrival: Option<Arrival>,
) -> Result<(), ProduceError> {
    let _appending = partition.appending.lock();
    let log = partition.log.as_ref().ok_or(ProduceError::NotLeader)?;
    let state = partition.state.lock();
    match &state.role {
        Role::Leader(leading) if state.tier.is_restoring() => {
            leading.state.admit(Some(leader_epoch), Acks::Leader)?;
        }
        Role::Resetting(PendingReset(record)) if record.leader_epoch == leader_epoch => {
            // The backup may lack the tombstones for values that a follower still has.
            if let Some(tier) =
                state.tier.applied.as_ref().filter(|_| state.settings.log.compaction.is_some())
            {
                log.set_cleaning(Cleaning { dropped_below: tier.uploaded_end(), ..Cleaning::default() });
            }
        }
        _ => return Err(ProduceError::NotLeader),
    }
    drop(state);
    let appended = log.append_copied(batches, Urgency::Backlog, arrival);
    let mut effects = Effects::default();
    if let Role::Leader(leading) = &mut partition.state.lock().role {
        leading.push_records(partition, &mut effects);
    }
    effects.run();
    appended.map_err(|error| match error {
        AppendError::NoSpace(error) => ProduceError::StorageFull(error.to_string()),
        error => ProduceError::StorageFailed(error.to_string()),
    })
}

//! Keeps the metadata's reports about this broker's leaders current, for the status of all brokers and for an adoption.

use crate::{context::Context, restore::commit};
use cairn_base::ids::{LeaderEpoch, Offset, TopicPartition};
use cairn_metadata::{
    ClusterState, Command, LogState, PartitionRecord, TierKind, TierPointer, TieringChange,
};
use std::collections::{BTreeMap, BTreeSet};

/// Whether a backup has records that its leader's log has lost. `epoch` is that of the log's record before the backup's end.
/// Without a loss, only a restore changes it.
pub(crate) fn has_lost_records(
    backup: &TierPointer,
    record: &PartitionRecord,
    log_end: Offset,
    epoch: Option<LeaderEpoch>,
) -> bool {
    let written_in = backup.manifest.map(|manifest| manifest.epoch);
    let is_after_loss = record.loss_events.last().map(|loss| loss.leader_epoch) > written_in;
    let differs = backup.last_epoch.zip(epoch).is_some_and(|(uploaded, local)| uploaded != local);
    backup.kind == TierKind::Backup
        && !backup.is_empty()
        && (log_end < backup.end || (is_after_loss && differs))
}

pub(super) async fn run(context: &Context) {
    loop {
        context.host.sleep(context.options.poll_interval).await;
        for reports in outdated(context).chunks(context.options.commit_partitions_max) {
            let command = Command::AlterTiering(TieringChange::ReportLogs(reports.to_vec()));
            if let Err(error) = commit(context, command).await {
                tracing::debug!("cannot report how the logs compare with the store: {error}");
                break;
            }
        }
    }
}

fn outdated(context: &Context) -> Vec<(TopicPartition, LeaderEpoch, LogState)> {
    let image = context.host.image();
    let waiting = BTreeMap::from_iter(context.replicas.pending_resets());
    let mut partitions: BTreeSet<_> = waiting.keys().chain(image.tiering.logs.keys()).copied().collect();
    partitions.extend(
        context
            .status
            .lock()
            .pending
            .iter()
            .filter(|upload| upload.is_diverged)
            .map(|upload| upload.partition),
    );
    if image.tiering.was_deposed || image.tiering.is_recovered {
        let led = context.replicas.uploaded_partitions();
        partitions.extend(led.into_iter().filter(|partition| image.adoption_needs_report(*partition)));
    }
    let report = |partition| {
        let record = image.partition(partition).filter(|record| record.leader == Some(context.broker))?;
        let state = match waiting.get(&partition) {
            Some(epoch) => (*epoch == record.leader_epoch).then_some(LogState::Behind)?,
            None => compare(context, &image, partition, record)?,
        };
        let is_current = match (state, image.log_state(partition)) {
            (LogState::Continues { .. }, _) if !image.adoption_needs_report(partition) => {
                !image.tiering.logs.contains_key(&partition)
            }
            (LogState::Continues { last_epoch, .. }, Some(LogState::Continues { last_epoch: known, .. })) => {
                last_epoch == known
            }
            (state, known) => Some(state) == known,
        };
        (!is_current).then_some((partition, record.leader_epoch, state))
    };
    partitions.into_iter().filter_map(report).collect()
}

/// Returns `None` unless the replica serves as the leader in the epoch of `record`.
fn compare(
    context: &Context,
    image: &ClusterState,
    partition: TopicPartition,
    record: &PartitionRecord,
) -> Option<LogState> {
    let log = context.replicas.log(partition).filter(|log| !log.is_blocked())?;
    let status = context.replicas.describe(partition)?;
    if !status.leading || status.leader_epoch != record.leader_epoch {
        return None;
    }
    let end = status.log_end;
    let backup = image.tiering.pointer(partition).filter(|_| !image.tiering.is_downloading(partition));
    if backup.is_some_and(|backup| has_lost_records(backup, record, end, log.epoch_before(backup.end))) {
        return Some(LogState::Diverged);
    }
    Some(LogState::Continues { last_epoch: log.epoch_before(end), end })
}

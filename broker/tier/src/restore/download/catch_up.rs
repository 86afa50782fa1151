//! Brings a new leader's log up to its backup, as if the leader were a follower of the store.
//!
//! The batches keep their leader epochs. The log is therefore always a prefix of the backup, and followers, consumers and the next
//! leader compare their positions with it as usual. Only a download that may skip records uses the current epoch.

use super::{Download, DownloadError};
use crate::{
    context::Context,
    error::TierError,
    format::{EpochStart, Kind, ObjectId, ObjectName},
    restore::{call::retry, inspect::Inspection},
};
use cairn_base::ids::{LeaderEpoch, Offset, TopicPartition};
use cairn_metadata::{LossConsent, TierPointer};
use cairn_replication::{AbortedTransaction, ProduceError};
use std::{collections::BTreeSet, sync::Arc};

/// What the attempts of one leader epoch share.
#[derive(Clone, Copy, Default)]
pub(crate) struct CatchUp {
    /// The manifest for which the log is already truncated.
    truncated_for: Option<ObjectId>,
}

impl CatchUp {
    /// Downloads what the log lacks. Without `has_store`, only extends the log, which needs the operator's consent.
    pub(crate) async fn attempt(
        &mut self,
        context: &Arc<Context>,
        partition: TopicPartition,
        epoch: LeaderEpoch,
        has_store: bool,
    ) -> Result<(), DownloadError> {
        let image = context.host.image();
        let skips = image.tiering.loss_consent(partition) == Some(LossConsent::SkipUnreadable);
        let is_current = image.partition(partition).is_some_and(|record| record.leader_epoch == epoch);
        let download = Download::new(context, &image, partition, epoch, skips).filter(|_| is_current);
        let (mut download, pointer) =
            download.zip(image.tiering.pointer(partition)).ok_or(ProduceError::NotLeader)?;
        download.kept_epoch = pointer.last_epoch.filter(|_| !skips);
        if skips && !has_store {
            return download.append_end(None).await;
        }
        let aborted = match self.append_backup(&download, pointer).await {
            Err(DownloadError::Store(error)) if skips && !matches!(error, TierError::Log(_)) => {
                tracing::warn!(topic_id = %partition.topic, partition = partition.partition.get(),
                    "continuing without the rest of the backup, as the operator has accepted: {error}");
                None
            }
            result => result?,
        };
        download.append_end(aborted).await
    }

    async fn append_backup(
        &mut self,
        download: &Download,
        pointer: &TierPointer,
    ) -> Result<Option<Vec<AbortedTransaction>>, DownloadError> {
        let Download { context, log, partition, epoch, accept_loss, .. } = download.clone();
        let Some(id) = pointer.manifest else { return Ok(None) };
        let mut found = Inspection::of(&context, partition, id, pointer.start..pointer.end).await?;
        retry(&context, || context.check_marker()).await?;
        let name = Kind::Manifest.name(partition, id);
        let lost = |name: &str| TierError::corrupt(name, "the leader needs its records: put it back");
        let epochs = found.manifest.ok_or_else(|| lost(&name))?.epochs;
        let mut from = log.end();
        let is_new = self.truncated_for != Some(id);
        if is_new {
            let download = download.clone();
            from = context.blocking(move || download.usable_end(&epochs)).await;
        }
        if accept_loss {
            // A failed request would end the download before the readable objects that follow.
            let missing: BTreeSet<_> = found
                .damaged
                .iter()
                .filter(|damage| damage.is_missing)
                .filter_map(|damage| Some(ObjectName::parse(&damage.object)?.id))
                .collect();
            found.objects.retain(|object| !missing.contains(&object.id));
        } else {
            let mut damaged = found.damaged.iter();
            if let Some(damage) =
                damaged.find(|damage| damage.range.as_ref().is_none_or(|range| range.offsets.end > from))
            {
                return Err(lost(&damage.object).into());
            }
            // The local records may be the only intact ones.
            let mut replacing = found.objects.clone();
            replacing.retain(|object| object.start.max(from) < object.end.min(log.end()));
            if !Inspection::are_intact(&context, partition, &replacing).await? {
                return Err(
                    TierError::corrupt(&name, "it lists a corrupt object: run `cairn tier verify`").into()
                );
            }
        }
        if is_new {
            tracing::info!(event = "backup_download", topic_id = %partition.topic, partition = partition.partition.get(),
                log_end = log.end().get(), from = from.get(), to = pointer.end.get(),
                "the new leader's log is behind its backup, downloading the records");
            let replicas = context.replicas.clone();
            let start = pointer.start;
            let truncate = move || replicas.truncate_for_backup(partition, epoch, from, start);
            context.blocking(truncate).await.map_err(TierError::Log)?;
            self.truncated_for = Some(id);
        }
        download.append_objects(&found.objects).await
    }
}

impl Download {
    /// Returns the end of the local records that may stay. `epochs` are the backup's. Blocks.
    fn usable_end(&self, epochs: &[EpochStart]) -> Offset {
        let log = &self.log;
        let differs = log.epoch_before(self.end).zip(self.kept_epoch).is_some_and(|(own, kept)| own != kept);
        if log.end() >= self.end && !differs {
            return log.end();
        }
        // The backup may no longer have the tombstone for a local value.
        let config = self.image.topic(self.partition.topic).and_then(|topic| topic.config().ok());
        if !self.accept_loss && config.is_none_or(|config| config.cleanup.compact) {
            return log.start();
        }
        let local_end = |epoch| {
            let (_, end) = log.end_offset_for(epoch)?;
            (log.epoch_before(end) == Some(epoch)).then_some(end)
        };
        shared_end(epochs, self.end, local_end).max(log.start())
    }
}

/// Returns where a log diverges from a backup that has `epochs` and ends at `end`. `local_end` returns the end of the log's
/// records of an epoch, if it has any.
fn shared_end(
    epochs: &[EpochStart],
    mut end: Offset,
    local_end: impl Fn(LeaderEpoch) -> Option<Offset>,
) -> Offset {
    for entry in epochs.iter().rev() {
        if let Some(local) = local_end(entry.epoch) {
            return local.min(end);
        }
        end = entry.start;
    }
    Offset::ZERO
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_diverge_where_their_last_common_epoch_first_ends() {
        let epochs = [(1, 0), (4, 10)]
            .map(|(epoch, start)| EpochStart { epoch: LeaderEpoch(epoch), start: Offset(start) });
        let shared = |epoch, end| {
            shared_end(&epochs, Offset(20), |wanted| (wanted == LeaderEpoch(epoch)).then_some(Offset(end)))
                .get()
        };
        assert_eq!([shared(1, 7), shared(1, 30), shared(4, 15), shared(2, 15)], [7, 10, 15, 0]);
    }
}

//! Downloads a backup into its leader's log, and runs the downloads of a restore.
//!
//! In a restore, a batch keeps its offset and gets the current leader epoch, so followers replicate it like any other. After a
//! restart or an election, the leader continues at its log end.

mod catch_up;

pub(crate) use catch_up::CatchUp;

use super::{
    call::{PARTITIONS_IN_FLIGHT, PARTITIONS_PER_COMMAND, check_none_archived, commit, if_intact, retry},
    inspect::read_chunks,
    verify::inspect_committed,
};
use crate::{
    context::Context,
    error::TierError,
    format::{Entry, Kind},
};
use bytes::Bytes;
use cairn_base::ids::{LeaderEpoch, Offset, ProducerId, TopicPartition};
use cairn_coordinator::{OFFSETS_TOPIC, restored_offsets};
use cairn_metadata::{ClusterState, Command, RestoreStep};
use cairn_record::{Arrival, Batch, BatchError, Marker};
use cairn_replication::{AbortedTransaction, ProduceError};
use cairn_storage::{Log, OpenTransaction, arrival_of_stored};
use futures_util::{StreamExt, stream};
use std::sync::Arc;

const ABORT: Marker = Marker { commits: false, coordinator_epoch: -1, number: 0 };

#[derive(Debug, thiserror::Error)]
pub(crate) enum DownloadError {
    #[error(transparent)]
    Store(#[from] TierError),
    #[error(transparent)]
    Batch(#[from] BatchError),
    #[error(transparent)]
    Append(#[from] ProduceError),
}

pub(crate) async fn run(context: Arc<Context>) {
    loop {
        let downloads = pending(&context);
        let results = stream::iter(downloads).map(Download::attempt).buffer_unordered(PARTITIONS_IN_FLIGHT);
        let results: Vec<_> = results.collect().await;
        // Record the end only once the batches are committed, or the next leader could serve a log that lacks some.
        let replicated = results.iter().flatten().filter(|download| download.is_replicated());
        let finished: Vec<_> = replicated.map(|download| (download.partition, download.epoch)).collect();
        for partitions in finished.chunks(PARTITIONS_PER_COMMAND) {
            if let Err(error) =
                commit(&context, Command::Restore(RestoreStep::Downloaded(partitions.to_vec()))).await
            {
                tracing::debug!("cannot record the end of a download: {error}");
            }
        }
        let options = &context.options;
        let has_failed = results.iter().any(Option::is_none);
        context.host.sleep(if has_failed { options.retry_max } else { options.poll_interval }).await;
    }
}

/// Returns the downloads of the partitions that this broker leads. They wait for all topics, whose ends cap the offsets.
fn pending(context: &Arc<Context>) -> Vec<Download> {
    let image = context.host.image();
    let Some(restore) = image.tiering.restore.as_ref().filter(|restore| restore.is_created) else {
        return Vec::new();
    };
    let download = |partition: &TopicPartition| {
        let status = context.replicas.describe(*partition).filter(|status| status.leading)?;
        Download::new(context, &image, *partition, status.leader_epoch, restore.accept_loss)
    };
    restore.pending.iter().filter_map(download).collect()
}

#[derive(Clone)]
struct Download {
    context: Arc<Context>,
    image: Arc<ClusterState>,
    log: Log,
    partition: TopicPartition,
    epoch: LeaderEpoch,
    /// The end of the backup.
    end: Offset,
    holds_offsets: bool,
    is_linked: bool,
    /// Whether to skip missing and corrupt objects.
    accept_loss: bool,
    /// If set, the batches keep their leader epochs, of which this is the last.
    kept_epoch: Option<LeaderEpoch>,
}

impl Download {
    fn new(
        context: &Arc<Context>,
        image: &Arc<ClusterState>,
        partition: TopicPartition,
        epoch: LeaderEpoch,
        accept_loss: bool,
    ) -> Option<Self> {
        let topic = image.topic(partition.topic)?;
        Some(Self {
            context: Arc::clone(context),
            image: Arc::clone(image),
            log: context.replicas.log(partition)?,
            partition,
            epoch,
            end: image.tiering.pointer(partition)?.end,
            holds_offsets: topic.name == OFFSETS_TOPIC,
            is_linked: topic.active_link().is_some(),
            accept_loss,
            kept_epoch: None,
        })
    }

    /// Returns `None` after a failure.
    async fn attempt(self) -> Option<Self> {
        let Err(error) = self.complete_log().await else { return Some(self) };
        let TopicPartition { topic, partition } = self.partition;
        tracing::warn!(topic_id = %topic, partition = partition.get(), "cannot restore the log yet, retrying: {error}");
        None
    }

    fn is_replicated(&self) -> bool {
        let status = self.context.replicas.describe(self.partition);
        status.is_some_and(|status| {
            status.leader_epoch == self.epoch && status.high_watermark >= status.log_end
        })
    }

    async fn complete_log(&self) -> Result<(), DownloadError> {
        let context = &*self.context;
        if self.log.end() >= self.end && self.open_transactions().await.is_empty() {
            return Ok(());
        }
        // Check before and after the inspection, or a folder that is unmounted during a part of it would pass for a loss
        // that the operator has accepted.
        context.check_marker().await?;
        let found = inspect_committed(context, self.partition).await?;
        context.check_marker().await?;
        let (objects, damaged) = found.map(|found| (found.objects, found.damaged)).unwrap_or_default();
        check_none_archived(&damaged)?;
        if let Some(damage) = damaged.first().filter(|_| !self.accept_loss) {
            return Err(TierError::corrupt(&damage.object, "repeat cairn cluster restore for details").into());
        }
        let aborted = self.append_objects(&objects).await?;
        self.append_end(aborted).await
    }

    /// Returns the open transactions that the backup decides.
    async fn open_transactions(&self) -> Vec<OpenTransaction> {
        let log = self.log.clone();
        let mut open = self.context.blocking(move || log.open_transactions_blocking()).await;
        // The link imports these markers. One from here would take the offset of the source's next record.
        open.retain(|open| !(self.is_linked && ProducerId(open.producer_id).is_foreign()));
        open.retain(|open| open.first_offset < self.end);
        open
    }

    /// Appends what the log lacks. Returns the aborted transactions of the last object, unless its index is lost.
    async fn append_objects(
        &self,
        objects: &[Entry],
    ) -> Result<Option<Vec<AbortedTransaction>>, DownloadError> {
        let mut aborted = None;
        for object in objects {
            if object.end > self.log.end() || object.end == self.end {
                aborted =
                    self.append_object(object, self.log.end()).await?.filter(|_| object.end >= self.end);
            }
        }
        Ok(aborted)
    }

    /// Extends the log to the end of the backup, and ends its open transactions. Without `aborted`, it aborts them all.
    async fn append_end(&self, aborted: Option<Vec<AbortedTransaction>>) -> Result<(), DownloadError> {
        let Self { context, log, .. } = self;
        let now_ms = context.clock.wall_ms();
        let mut batches = Vec::new();
        // Compaction may have removed the last batches, and their offsets must not be used again.
        if log.end() < self.end {
            batches.push(self.filler(self.end.get() - 1)?);
        }
        // The source had decided every uploaded transaction, and the last index lists those that it aborted.
        for (offset, open) in (log.end().max(self.end).get()..).zip(self.open_transactions().await) {
            let is_this = |listed: &AbortedTransaction| {
                listed.producer_id == open.producer_id && listed.marker_offset > open.first_offset
            };
            let commits = aborted.as_ref().is_some_and(|aborted| !aborted.iter().any(is_this));
            let marker = Marker { commits, ..ABORT }.to_batch(open.producer_id, open.epoch, now_ms);
            batches.push(stamped(&marker, offset, self.epoch)?);
        }
        let download = self.clone();
        context.blocking(move || download.append(batches, None)).await
    }

    /// Appends the object's batches from `from` on. Returns its aborted transactions, unless its index is lost.
    async fn append_object(
        &self,
        object: &Entry,
        from: Offset,
    ) -> Result<Option<Vec<AbortedTransaction>>, DownloadError> {
        let context = &*self.context;
        let index = retry(context, || context.index(self.partition, object)).await;
        let Some(mut index) = self.unless_lost(index).await? else {
            return Ok(None);
        };
        index.chunks.retain(|chunk| chunk.end > from);
        let name = Kind::Log.name(self.partition, object.id);
        let caps_offsets = self.holds_offsets && Some(object.id.cluster) != self.image.cluster;
        let mut chunks = read_chunks(context, &name, index.chunks);
        while let Some((_, bytes)) = chunks.next().await {
            let Some(bytes) = self.unless_lost(bytes).await? else { continue };
            let download = self.clone();
            let append_ms = object.last_append_ms;
            let arrival = arrival_of_stored(&*context.clock, Offset::ZERO, append_ms, append_ms);
            context.blocking(move || download.append_chunk(bytes, from, caps_offsets, arrival)).await?;
        }
        Ok(Some(index.aborted))
    }

    /// Skips a missing or corrupt object if the operator has accepted the loss.
    async fn unless_lost<T>(&self, result: Result<T, TierError>) -> Result<Option<T>, TierError> {
        if !self.accept_loss {
            return result.map(Some);
        }
        let intact = if_intact(result)?;
        if intact.is_none() {
            // The next append makes the gap permanent, and every object looks missing in an unmounted folder.
            self.context.check_marker().await?;
        }
        Ok(intact)
    }

    fn append_chunk(
        &self,
        mut bytes: Bytes,
        from: Offset,
        caps_offsets: bool,
        arrival: Arrival,
    ) -> Result<(), DownloadError> {
        let restored_end = |partition: TopicPartition| {
            let range =
                self.image.tiering.restore.as_ref().and_then(|restore| restore.ranges.get(&partition));
            range.map_or(Offset::ZERO, |(_, end)| *end)
        };
        let now_ms = self.context.clock.wall_ms();
        let mut batches = Vec::new();
        while let Some(batch) = Batch::split_first(&mut bytes)? {
            let batch =
                if caps_offsets { restored_offsets(&batch, now_ms, restored_end)? } else { Some(batch) };
            let Some(batch) = batch.filter(|batch| batch.header().next_offset() > from.get()) else {
                continue;
            };
            batches.push(match self.kept_epoch {
                Some(_) => batch,
                None => stamped(&batch, batch.header().base_offset, self.epoch)?,
            });
        }
        self.append(batches, Some(arrival))
    }

    /// Returns a batch without records.
    fn filler(&self, offset: i64) -> Result<Batch, BatchError> {
        let empty = ABORT.to_batch(0, 0, self.context.clock.wall_ms()).without_transaction().emptied();
        stamped(&empty.of_nobody(), offset, self.kept_epoch.unwrap_or(self.epoch))
    }

    /// Appends each batch at its base offset. Blocks.
    fn append(&self, mut batches: Vec<Batch>, arrival: Option<Arrival>) -> Result<(), DownloadError> {
        let end = self.log.end();
        // An epoch begins with its first batch. A follower would keep its own records in a gap before that batch.
        let begins_epoch = self.kept_epoch.is_none() && self.log.latest_epoch() < Some(self.epoch);
        if begins_epoch && batches.first().is_some_and(|first| first.header().base_offset > end.get()) {
            batches.insert(0, self.filler(end.get())?);
        }
        Ok(self.context.replicas.append_restored(self.partition, self.epoch, &batches, arrival)?)
    }
}

fn stamped(batch: &Batch, offset: i64, epoch: LeaderEpoch) -> Result<Batch, BatchError> {
    Batch::parse(batch.stamp(offset, epoch.get(), None).to_bytes())
}

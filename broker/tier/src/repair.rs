//! Supplies uploaded batches to the repair of a corrupt replica, and to that of the schema registry.
//!
//! A repair runs on a blocking thread, so each download is handed to the tier's executor while that thread waits.
//!
//! Invariants:
//! * All batches of one [`RemoteCopy`] come from one manifest. A later backup may lack the tombstone for a value in an earlier one.
//! * A copy is absent only if the store has the cluster's marker. Any other failure leaves open whether it has the records.
//!
//! A restored log may still use its source's backup. Those batches get the log's leader epochs, and group offsets are
//! capped as in the restore.
//!
//! After a loss event, a backup whose last leader epoch differs from the log's is no source.
//!
//! A segment is repaired as a whole, so it stays corrupt if another of its corrupt batches has no copy.

use crate::{
    context::Context,
    error::TierError,
    format::{Entry, Kind, Manifest},
};
use bytes::Bytes;
use cairn_base::ids::{LeaderEpoch, Offset, TopicPartition};
use cairn_coordinator::{OFFSETS_TOPIC, restored_offsets};
use cairn_metadata::{ClusterState, TierKind, TierPointer};
use cairn_record::{Batch, BatchError};
use cairn_replication::{RemoteBatches, RemoteCopies, RemoteCopy, RemoteCopyError};
use cairn_storage::Log;
use futures_util::{FutureExt, future::BoxFuture};
use std::{
    ops::Range,
    sync::{
        Arc, Weak,
        mpsc::{RecvTimeoutError, channel},
    },
    time::Duration,
};

/// How often a waiting thread checks for a shutdown.
const STOP_CHECK_INTERVAL: Duration = Duration::from_millis(100);
const ALL_OFFSETS: Offset = Offset(i64::MAX);

/// Starts a task on the executor that may use the store.
pub(crate) type Spawn = Arc<dyn Fn(BoxFuture<'static, ()>) + Send + Sync>;

pub(crate) struct StoredCopies {
    /// Weak, because the context owns the replicas that own this.
    pub(crate) context: Weak<Context>,
    pub(crate) spawn: Spawn,
}

impl RemoteCopies for StoredCopies {
    fn open(
        &self,
        partition: TopicPartition,
        leader_epoch: LeaderEpoch,
    ) -> Result<Box<dyn RemoteCopy>, RemoteCopyError> {
        let context = self.context.upgrade().ok_or_else(stopping)?;
        let image = context.host.image();
        let record = image.partition(partition).filter(|record| record.leader_epoch == leader_epoch);
        let Some((record, log)) = record.zip(context.replicas.log(partition)) else {
            return Err(RemoteCopyError::Unreadable("the partition's leader has changed".into()));
        };
        let pointer = image.tiering.pointer(partition).copied().filter(|pointer| !pointer.is_empty());
        let Some((pointer, id)) = pointer.and_then(|pointer| Some((pointer, pointer.manifest?))) else {
            return Err(absent(ALL_OFFSETS, "no records are uploaded"));
        };
        if !record.loss_events.is_empty() && has_diverged(&pointer, &log) {
            return Err(absent(ALL_OFFSETS, "its records differ from the log's since a loss event"));
        }
        let downloads = Downloads { context, spawn: Arc::clone(&self.spawn) };
        let manifest =
            downloads.wait(ALL_OFFSETS, |context| async move { context.manifest(partition, id).await })?;
        Ok(Box::new(StoredCopy { downloads, image, log, manifest }))
    }
}

/// Whether the log has other records than the backup. A tiered log always continues its objects.
fn has_diverged(pointer: &TierPointer, log: &Log) -> bool {
    pointer.kind == TierKind::Backup && log.epoch_before(pointer.end) != pointer.last_epoch
}

struct Downloads {
    context: Arc<Context>,
    spawn: Spawn,
}

impl Downloads {
    /// Waits for a download. If its object is missing or corrupt, the records are absent up to `end`.
    fn wait<T: Send + 'static, F>(
        &self,
        end: Offset,
        download: impl FnOnce(Arc<Context>) -> F,
    ) -> Result<T, RemoteCopyError>
    where
        F: Future<Output = Result<T, TierError>> + Send + 'static,
    {
        let context = Arc::clone(&self.context);
        let download = download(Arc::clone(&context));
        let (sender, receiver) = channel();
        let task = async move {
            let result = match download.await {
                Err(error @ TierError::Corrupt { .. }) => match context.check_marker().await {
                    Ok(()) => {
                        context.report(&error);
                        Err(absent(end, error))
                    }
                    Err(cause) => Err(RemoteCopyError::Unreadable(cause.to_string())),
                },
                result => result.map_err(|error| RemoteCopyError::Unreadable(error.to_string())),
            };
            drop(sender.send(result));
        };
        (self.spawn)(task.boxed());
        loop {
            match receiver.recv_timeout(STOP_CHECK_INTERVAL) {
                Ok(result) => return result,
                Err(RecvTimeoutError::Timeout) if !self.context.replicas.is_stopping() => {}
                Err(_) => return Err(stopping()),
            }
        }
    }
}

struct StoredCopy {
    downloads: Downloads,
    image: Arc<ClusterState>,
    log: Log,
    manifest: Manifest,
}

impl RemoteCopy for StoredCopy {
    fn end(&self) -> Offset {
        self.manifest.end
    }

    /// Reads one chunk.
    fn read(&self, offsets: Range<Offset>) -> Result<RemoteBatches, RemoteCopyError> {
        let partition = self.manifest.partition;
        let object = self.object_at(offsets.start)?;
        let index = self
            .downloads
            .wait(object.end, |context| async move { context.index(partition, &object).await })?;
        let chunk = index.chunks.iter().copied().find(|chunk| chunk.end > offsets.start);
        let next_offset = chunk.map_or(object.end, |chunk| chunk.end.min(object.end)).min(offsets.end);
        let Some(chunk) = chunk else {
            // Compaction has left no batch at the object's last offsets.
            return Ok(RemoteBatches { batches: Bytes::new(), next_offset, aborted: index.aborted });
        };
        let name = Kind::Log.name(partition, object.id);
        let bytes = self.downloads.wait(next_offset, |context| async move {
            match context.store.get_range(&name, chunk.range()).await {
                Ok(bytes) if chunk.matches(&bytes) => Ok(bytes),
                Ok(_) => Err(TierError::corrupt(&name, "a chunk fails its checksum")),
                Err(error) => Err(TierError::of_download(&name, error)),
            }
        })?;
        let batches = self.select(bytes, offsets.start..next_offset, &object);
        let batches = batches.map_err(|error| absent(next_offset, error))?;
        Ok(RemoteBatches { batches, next_offset, aborted: index.aborted })
    }
}

impl StoredCopy {
    fn object_at(&self, offset: Offset) -> Result<Entry, RemoteCopyError> {
        let partition = self.manifest.partition;
        let find = |entries: &[Entry]| {
            entries.iter().copied().find(|entry| (entry.start..entry.end).contains(&offset))
        };
        if offset < self.manifest.start {
            return Err(absent(self.manifest.start, "the records have expired"));
        }
        let object = match find(&self.manifest.pages) {
            Some(page) => {
                let download = |context: Arc<Context>| async move { context.page(partition, &page).await };
                find(&self.downloads.wait(page.end, download)?.objects)
            }
            None => find(&self.manifest.objects),
        };
        object.ok_or_else(|| absent(ALL_OFFSETS, "the records are not uploaded"))
    }

    /// Returns the batches of a chunk that overlap `offsets`.
    fn select(&self, mut chunk: Bytes, offsets: Range<Offset>, object: &Entry) -> Result<Bytes, BatchError> {
        let is_restored = self.manifest.is_backup && Some(object.id.cluster) != self.image.cluster;
        let mut selected = Vec::new();
        while let Some(batch) = Batch::split_first(&mut chunk)? {
            let header = batch.header();
            if header.next_offset() <= offsets.start.get() || header.base_offset >= offsets.end.get() {
                continue;
            }
            let bytes = if is_restored { self.as_restored(batch)? } else { batch.bytes().clone() };
            selected.extend_from_slice(&bytes);
        }
        Ok(selected.into())
    }

    /// Changes a batch of the source cluster's backup as the restore did. The result is empty if the restore dropped it.
    fn as_restored(&self, batch: Batch) -> Result<Bytes, BatchError> {
        let topic = self.image.topic(self.manifest.partition.topic);
        let batch = if topic.is_some_and(|topic| topic.name == OFFSETS_TOPIC) {
            let restored_end = |partition: TopicPartition| {
                let range =
                    self.image.tiering.restore.as_ref().and_then(|restore| restore.ranges.get(&partition));
                range.map_or(Offset::ZERO, |(_, end)| *end)
            };
            restored_offsets(&batch, self.downloads.context.clock.wall_ms(), restored_end)?
        } else {
            Some(batch)
        };
        let Some(batch) = batch else { return Ok(Bytes::new()) };
        let header = batch.header();
        let epoch = self.log.epoch_before(Offset(header.next_offset()));
        Ok(batch
            .stamp(header.base_offset, epoch.map_or(header.leader_epoch, LeaderEpoch::get), None)
            .to_bytes())
    }
}

fn absent(end: Offset, detail: impl ToString) -> RemoteCopyError {
    RemoteCopyError::Absent { end, detail: detail.to_string() }
}

fn stopping() -> RemoteCopyError {
    RemoteCopyError::Unreadable("the broker is shutting down".into())
}

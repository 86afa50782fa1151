//! One attempt to write a partition's next manifest and the objects that it adds.

use super::{
    head::Head,
    limits::Limits,
    object::{LogObject, inconsistent},
    plan::{Deferred, Step},
    repair::Checked,
};
use crate::{
    cleanup::{Deletions, delete_older},
    context::{Context, Receipt},
    error::TierError,
    format::{Entry, Kind, ObjectId, ObjectName},
};
use bytes::Bytes;
use cairn_base::ids::{ClusterId, LeaderEpoch, Offset, TopicPartition};
use cairn_metadata::{CopyLag, TierLoss, TierPointer};
use cairn_replication::FetchError;
use futures_util::future::try_join_all;
use parking_lot::Mutex;
use std::{
    collections::BTreeSet,
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

/// No limit on the offsets to read.
const LOG_END: Offset = Offset(i64::MAX);

/// What all jobs of a broker share.
pub(super) struct Shared {
    pub(super) context: Arc<Context>,
    pub(super) deletions: Arc<Deletions>,
    pub(super) limits: Limits,
    /// The next sequence number, for any partition and epoch.
    pub(super) sequence: AtomicU64,
}

/// The result of a job that did not fail.
pub(super) enum Done {
    Loaded(Head),
    /// The store has the manifest and all its objects. Once it is committed, `dropped` is garbage.
    Written {
        head: Head,
        dropped: Vec<ObjectName>,
        /// Whether the manifest omits corrupt batches.
        has_gap: bool,
    },
    Checked(Checked),
    Deferred(Deferred),
    /// The store no longer has the older objects.
    Deleted,
    /// Compaction has left no batch at the waiting offsets.
    Nothing,
}

pub(super) struct Job {
    pub(super) shared: Arc<Shared>,
    pub(super) cluster: ClusterId,
    pub(super) partition: TopicPartition,
    pub(super) epoch: LeaderEpoch,
    pub(super) is_backup: bool,
    /// Describes the manifest to build on, which is `head` if that is in memory.
    pub(super) uploaded: Option<TierPointer>,
    pub(super) head: Option<Arc<Head>>,
    /// The new manifest's start.
    pub(super) start: Offset,
    /// The partition's lost objects, for a check.
    pub(super) loss: Option<TierLoss>,
    /// Whether to leave a gap for corrupt batches, because no replica has repaired them in time.
    pub(super) skips_damage: bool,
    /// Every name that the job has tried to write.
    pub(super) attempted: Mutex<Vec<ObjectName>>,
}

impl Job {
    pub(super) async fn run(self, step: Step) -> Result<Done, TierError> {
        let result = self.execute(step).await;
        if let Err(error) = &result {
            self.context().report(error);
            // The objects with these names may be those of another copy of the cluster.
            if !matches!(error, TierError::NameTaken(_)) {
                self.shared.deletions.schedule(self.attempted.into_inner());
            }
        }
        result
    }

    async fn execute(&self, step: Step) -> Result<Done, TierError> {
        self.context().check_marker().await?;
        match step {
            Step::Rewrite => return self.rewrite().await,
            Step::DeleteBelow(sequence) => {
                let first = ObjectId { cluster: self.cluster, epoch: self.epoch, sequence };
                return delete_older(self.context(), self.partition, first).await.map(|()| Done::Deleted);
            }
            Step::Check => return self.check(self.loss.as_ref()).await,
            _ => {}
        }
        let mut head = self.load(self.uploaded.is_some_and(|uploaded| uploaded.end > self.start)).await?;
        if step == Step::Load {
            return Ok(Done::Loaded(head));
        }
        let dropped = self.trim(&mut head, self.start).await?;
        let mut has_gap = false;
        if let Step::Upload { objects, bytes_max, lag } = step {
            let _reserved = self.shared.limits.reserve(objects * bytes_max).await;
            let objects = self.read_after_damage(head.manifest.end, objects, bytes_max).await?;
            let Some(first) = objects.first() else { return Ok(Done::Nothing) };
            if let Some(deferred) = self.defer(&first.entry, lag)? {
                return Ok(Done::Deferred(deferred));
            }
            has_gap = first.entry.start > head.manifest.end;
            if has_gap {
                head.append(Entry::gap(self.next_id(), head.manifest.end, &first.entry), &[]);
            }
            self.upload(&mut head, objects).await?;
        }
        // Only after the objects are verified, because a restore takes the highest manifest even if it was never committed.
        self.write_manifest(&mut head).await?;
        Ok(Done::Written { head, dropped, has_gap })
    }

    /// Writes a manifest only once the new objects cover the whole log, because a restore takes the highest one.
    async fn rewrite(&self) -> Result<Done, TierError> {
        let Context { replicas, options, .. } = self.context();
        let dropped = self.trim(&mut self.load(false).await?, LOG_END).await?;
        // Compaction could otherwise remove a tombstone after this job has uploaded the value that it deletes.
        let _paused = replicas.pause_compaction(self.partition).ok_or(FetchError::UnknownPartition)?;
        let backlog = replicas.backlog(self.partition, Offset::ZERO)?;
        let mut head = Head::empty(self.partition, self.next_id(), self.is_backup, backlog.local_start);
        while head.manifest.end < backlog.end {
            let _reserved = self.shared.limits.reserve(options.object_bytes).await;
            let objects = self.read(head.manifest.end..LOG_END, 1, options.object_bytes).await?;
            if objects.is_empty() {
                break;
            }
            self.upload(&mut head, objects).await?;
        }
        self.write_manifest(&mut head).await?;
        Ok(Done::Written { head, dropped, has_gap: false })
    }

    /// Returns the manifest to build on. Unless its records are still needed, a corrupt one counts as empty, and the
    /// sweep finds its objects.
    pub(super) async fn load(&self, is_needed: bool) -> Result<Head, TierError> {
        if let Some(head) = &self.head {
            return Ok(Head::clone(head));
        }
        let empty = |start| Head::empty(self.partition, self.next_id(), self.is_backup, start);
        let Some(id) = self.uploaded.and_then(|uploaded| uploaded.manifest) else {
            return Ok(empty(self.start));
        };
        match self.context().manifest(self.partition, id).await {
            Ok(manifest) => {
                Ok(Head { first_page: self.page_objects(manifest.pages.first()).await?, manifest })
            }
            Err(TierError::Corrupt { .. }) if !is_needed => Ok(empty(Offset::ZERO)),
            Err(TierError::Corrupt { name, detail }) if !self.is_backup => {
                let local_start = self.context().replicas.backlog(self.partition, self.start)?.local_start;
                let detail = format!(
                    "{detail}; uploads wait until you put it back, or give up the records before offset {local_start} with \
                     `cairn topic delete-records`"
                );
                Err(TierError::Corrupt { name, detail })
            }
            Err(error) => Err(error),
        }
    }

    /// Returns no objects for a corrupt page, which then expires as a whole and does not stop uploads.
    pub(super) async fn page_objects(&self, page: Option<&Entry>) -> Result<Vec<Entry>, TierError> {
        let Some(page) = page else { return Ok(Vec::new()) };
        match self.context().page(self.partition, page).await {
            Err(error @ TierError::Corrupt { .. }) => {
                self.context().report(&error);
                Ok(Vec::new())
            }
            result => Ok(result?.objects),
        }
    }

    /// Raises the start. Returns what the next manifest does not use, including the previous manifest.
    pub(super) async fn trim(&self, head: &mut Head, start: Offset) -> Result<Vec<ObjectName>, TierError> {
        let previous = self.uploaded.and_then(|uploaded| uploaded.manifest);
        let mut dropped = Vec::from_iter(previous.map(|id| self.name(Kind::Manifest, id)));
        let mut objects = Vec::new();
        while head.manifest.pages.first().is_some_and(|page| page.end <= start) {
            dropped.push(self.name(Kind::Page, head.manifest.pages.remove(0).id));
            objects.append(&mut head.first_page);
            head.first_page = self.page_objects(head.manifest.pages.first()).await?;
        }
        objects.extend(head.trim(start));
        // A repair can leave two entries for one object.
        let used: BTreeSet<_> =
            head.first_page.iter().chain(&head.manifest.objects).map(|entry| entry.id).collect();
        for object in objects.into_iter().filter(|object| !used.contains(&object.id)) {
            dropped.extend([self.name(Kind::Log, object.id), self.name(Kind::Index, object.id)]);
        }
        Ok(dropped.into_iter().flat_map(|name| std::iter::once(name).chain(name.spare())).collect())
    }

    /// Like [`Self::read`], but the objects may begin after corrupt batches. A gap is never the end of a manifest, whose
    /// last object has the producer state and the leader epoch that a new leader needs.
    async fn read_after_damage(
        &self,
        from: Offset,
        count: usize,
        bytes_max: usize,
    ) -> Result<Vec<LogObject>, TierError> {
        let mut offsets = from..LOG_END;
        let mut skipped = None;
        loop {
            match self.read(offsets.clone(), count, bytes_max).await {
                // Corruption hides the outcome of later transactions, and the records before those are fine.
                Err(TierError::Log(FetchError::Damaged { from, .. }))
                    if offsets.start < from && from < offsets.end =>
                {
                    offsets.end = from
                }
                Err(error @ TierError::Log(FetchError::Damaged { to, .. }))
                    if self.skips_damage && to > offsets.start =>
                {
                    offsets = to..LOG_END;
                    skipped = Some(error);
                }
                Ok(objects) if objects.is_empty() => return skipped.map_or(Ok(objects), Err),
                result => return result,
            }
        }
    }

    /// Reads up to `count` consecutive objects from the local log.
    pub(super) async fn read(
        &self,
        offsets: Range<Offset>,
        count: usize,
        bytes_max: usize,
    ) -> Result<Vec<LogObject>, TierError> {
        let mut from = offsets.start;
        let context = Arc::clone(&self.shared.context);
        let partition = self.partition;
        let ids: Vec<ObjectId> = (0..count).map(|_| self.next_id()).collect();
        let is_tier = !self.is_backup;
        let read = move || {
            let mut objects = Vec::new();
            for id in ids {
                let range =
                    match context.replicas.read_upload(partition, id.epoch, from..offsets.end, bytes_max) {
                        Ok(range) if range.end > from => range,
                        Err(FetchError::OutOfRange { start, .. })
                            if is_tier && objects.is_empty() && from < start =>
                        {
                            return Err(TierError::Gap(from, start));
                        }
                        Err(error) if objects.is_empty() => return Err(error.into()),
                        _ => break,
                    };
                let start = std::mem::replace(&mut from, range.end);
                objects.push(LogObject::new(id, start, range, context.options.chunk_bytes)?);
            }
            Ok(objects)
        };
        self.context().blocking(read).await
    }

    fn defer(&self, entry: &Entry, lag: Option<CopyLag>) -> Result<Option<Deferred>, TierError> {
        let Some(lag) = lag else { return Ok(None) };
        let backlog = self.context().replicas.backlog(self.partition, entry.start)?;
        // As in Kafka, the lag counts from the timestamps. An active segment's append time would delay each of its objects again.
        let timestamp_ms = Some(entry.max_timestamp_ms).filter(|timestamp_ms| *timestamp_ms >= 0);
        let newest_ms = timestamp_ms.unwrap_or(i64::MAX).min(entry.last_append_ms);
        let deferred = Deferred { start: entry.start, bytes: entry.bytes, newest_ms };
        Ok((!deferred.has_waited(lag, &backlog, self.context().clock.wall_ms())).then_some(deferred))
    }

    pub(super) async fn upload(&self, head: &mut Head, objects: Vec<LogObject>) -> Result<(), TierError> {
        let mut puts = Vec::new();
        for LogObject { entry, runs, index, epochs } in objects {
            head.append(entry, &epochs);
            puts.extend([self.put(Kind::Log, entry.id, runs), self.put(Kind::Index, entry.id, vec![index])]);
        }
        while let Some(page) = head.split_page(self.context().options.page_entries, || self.next_id()) {
            puts.extend([Kind::Page, Kind::Spare].map(|kind| self.put(kind, page.id, vec![page.encode()])));
        }
        self.verify(try_join_all(puts).await?).await
    }

    pub(super) async fn write_manifest(&self, head: &mut Head) -> Result<(), TierError> {
        head.manifest.id = self.next_id();
        head.manifest.validate().map_err(inconsistent)?;
        let bytes = head.manifest.encode();
        let puts =
            [Kind::Manifest, Kind::Spare].map(|kind| self.put(kind, head.manifest.id, vec![bytes.clone()]));
        self.verify(try_join_all(puts).await?).await
    }

    pub(super) async fn put(
        &self,
        kind: Kind,
        id: ObjectId,
        parts: Vec<Bytes>,
    ) -> Result<Receipt, TierError> {
        let bytes = parts.iter().map(|part| part.len() as u64).sum();
        if kind == Kind::Log {
            self.shared.limits.throttle(self.context(), bytes).await;
        }
        // Record the name first: a request that fails may still have stored the object.
        self.attempted.lock().push(self.name(kind, id));
        self.context().put(kind.name(self.partition, id), parts).await
    }

    /// If a folder was unmounted during the uploads, then either the marker is missing now, or the folder is back and
    /// the objects are missing.
    pub(super) async fn verify(&self, receipts: Vec<Receipt>) -> Result<(), TierError> {
        self.context().check_marker().await?;
        let checks: Vec<_> = receipts.into_iter().map(|receipt| self.context().verify(receipt)).collect();
        try_join_all(checks).await.map(drop)
    }

    pub(super) fn context(&self) -> &Context {
        &self.shared.context
    }

    pub(super) fn name(&self, kind: Kind, id: ObjectId) -> ObjectName {
        ObjectName { partition: self.partition, id, kind }
    }

    pub(super) fn next_id(&self) -> ObjectId {
        let sequence = self.shared.sequence.fetch_add(1, Ordering::Relaxed);
        ObjectId { cluster: self.cluster, epoch: self.epoch, sequence }
    }
}

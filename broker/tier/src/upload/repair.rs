//! The job that checks a partition's objects, and replaces the lost ones that a replica can upload again.
//!
//! A replacement has a new name, so no object is overwritten. The new manifest keeps the entry of every offset that it does
//! not replace, because the operator may still put that object back.

use super::{
    head::Head,
    job::{Done, Job},
    object::LogObject,
};
use crate::{
    error::TierError,
    format::{Entry, FIRST_OFFER, Index, Kind, ObjectId, ObjectName, Page},
    restore::{Inspection, list},
};
use cairn_base::ids::Offset;
use cairn_metadata::{CompleteCheck, LossReport, LostOffsets, OffsetSet, TierLoss};
use cairn_replication::FetchError;
use futures_util::future::try_join_all;
use std::{cmp::Reverse, collections::BTreeSet, ops::Range};

/// One job replaces at most this many objects, so that the partition's uploads continue.
const REPLACEMENTS_MAX: usize = 64;

/// The result of a check.
pub(super) struct Checked {
    /// Whether any object was missing or corrupt, even one with a spare copy.
    pub(super) is_damaged: bool,
    /// A manifest with replacements, and the objects that it drops.
    pub(super) repaired: Option<(Head, Vec<ObjectName>)>,
}

impl Job {
    /// Lists the objects, and downloads those that `known` reports as corrupt.
    pub(super) async fn check(&self, known: Option<&TierLoss>) -> Result<Done, TierError> {
        let context = self.context();
        let check =
            CompleteCheck { leader_epoch: self.epoch, includes: known.map(|known| known.reported_at) };
        let report = |offsets: LostOffsets| {
            if known.map_or(!offsets.is_empty(), |known| known.offsets != offsets) {
                context.losses.report(LossReport { partition: self.partition, offsets, check: Some(check) });
            }
        };
        let uploaded = self.uploaded.filter(|uploaded| uploaded.end > self.start);
        let Some((end, id)) = uploaded.and_then(|uploaded| Some((uploaded.end, uploaded.manifest?))) else {
            report(LostOffsets::default());
            return Ok(Done::Checked(Checked { is_damaged: false, repaired: None }));
        };
        let mut found = Inspection::of(context, self.partition, id, self.start..end).await?;
        let is_suspect = |entry: &Entry| {
            known.is_some_and(|known| known.offsets.corrupt.first_within(entry.start..entry.end).is_some())
        };
        found.read_selected(context, is_suspect, |_| {}).await?;
        let mut lost = found.lost_offsets();
        if let Some(known) = known.filter(|_| found.is_partial()) {
            // The check could not reach the objects of a lost manifest or page.
            lost.corrupt = lost.union(&known.offsets).corrupt;
        }
        found.check_copies(context).await?;
        // Between the inspection and the report, or a folder that was unmounted meanwhile would be reported as a loss.
        context.check_marker().await?;
        self.log_losses(&found, &lost, known);
        // The report comes first, so that the replicas keep their copies even if the repair fails.
        report(lost.clone());
        let is_damaged = !found.damaged.is_empty();
        // A compacted log is complete on disk, and its leader writes a whole new backup.
        let repaired =
            if is_damaged && !self.is_backup { self.repair(&found, lost.all(), id).await? } else { None };
        Ok(Done::Checked(Checked { is_damaged, repaired }))
    }

    fn log_losses(&self, found: &Inspection, lost: &LostOffsets, known: Option<&TierLoss>) {
        let is_new = !lost.is_empty() && known.is_none_or(|known| known.offsets != *lost);
        if let Some(first) = found.damaged.first().filter(|_| is_new) {
            tracing::warn!(
                event = "store_objects_lost",
                topic_id = %self.partition.topic,
                partition = self.partition.partition.get(),
                offsets = lost.all().count(),
                object = first.object,
                "the store has lost objects: brokers upload what a replica still has, and `cairn tier verify` lists the rest"
            );
        }
    }

    /// Returns `None` if no replica has anything that the store lacks.
    async fn repair(
        &self,
        found: &Inspection,
        lost: OffsetSet,
        id: ObjectId,
    ) -> Result<Option<(Head, Vec<ObjectName>)>, TierError> {
        let context = self.context();
        let local_start = context.replicas.backlog(self.partition, self.start)?.local_start;
        let end = self.uploaded.map_or(self.start, |uploaded| uploaded.end);
        if found.manifest.is_none() && self.head.is_none() {
            if local_start > self.start {
                return Ok(None);
            }
            let mut head = Head::empty(self.partition, id, false, self.start);
            while head.manifest.end < end {
                let _reserved = self.shared.limits.reserve(context.options.object_bytes).await;
                let object = self.read_one(head.manifest.end..end).await?;
                self.upload(&mut head, vec![object]).await?;
            }
            // The sweep finds the objects of the lost manifest.
            return self.write_repaired(head, Vec::new()).await.map(Some);
        }
        let mut head = self.load(true).await?;
        let dropped = self.trim(&mut head, self.start).await?;
        let damaged: BTreeSet<_> = found.damaged_ids().collect();
        let mut repair = Repair {
            job: self,
            // Until the next check, only the manifest is known to be lost.
            lost: if found.manifest.is_some() { lost } else { OffsetSet::default() },
            start: head.manifest.start,
            local_start,
            offers: self.offers().await?,
            is_changed: damaged.contains(&id),
            damaged,
            dropped,
            replacements: 0,
        };
        for (position, page) in head.manifest.pages.clone().into_iter().enumerate() {
            let in_memory =
                Some(head.first_page.clone()).filter(|objects| position == 0 && !objects.is_empty());
            if let Some(page) = repair.page(page, in_memory).await? {
                head.replace_page(position, page);
            }
        }
        head.manifest.objects = repair.entries(&head.manifest.objects).await?;
        if repair.is_changed { self.write_repaired(head, repair.dropped).await.map(Some) } else { Ok(None) }
    }

    async fn write_repaired(
        &self,
        mut head: Head,
        dropped: Vec<ObjectName>,
    ) -> Result<(Head, Vec<ObjectName>), TierError> {
        self.write_manifest(&mut head).await?;
        for name in &dropped {
            self.context().health.record_intact(&name.to_string());
        }
        tracing::info!(
            event = "store_objects_repaired",
            topic_id = %self.partition.topic,
            partition = self.partition.partition.get(),
            "uploaded replacements for lost objects"
        );
        Ok((head, dropped))
    }

    /// Reads one object from the start of `offsets`, which the pointer covers.
    async fn read_one(&self, offsets: Range<Offset>) -> Result<LogObject, TierError> {
        let mut objects = self.read(offsets, 1, self.context().options.object_bytes).await?;
        // A new leader may not know yet that the records are committed.
        Ok(objects.pop().ok_or(FetchError::NotAvailable)?)
    }

    /// Returns the entries of the complete objects that followers have offered in this epoch, without their append times.
    async fn offers(&self) -> Result<Vec<Entry>, TierError> {
        let context = self.context();
        let listing = list(context, self.cluster, self.partition).await?;
        let mut offers = Vec::new();
        for (&(id, kind), &index_bytes) in &listing {
            if kind != Kind::Index || id.sequence < FIRST_OFFER || id.epoch != self.epoch {
                continue;
            }
            let index = match context.load_copy(kind.name(self.partition, id), Index::decode, |_| true).await
            {
                Err(TierError::Corrupt { .. }) => continue,
                index => index?,
            };
            if listing.get(&(id, Kind::Log)) == Some(&index.log_bytes()) {
                offers.push(index.entry(id, index_bytes, 0));
            }
        }
        Ok(offers)
    }
}

/// The replacement of a manifest's damaged entries.
struct Repair<'a> {
    job: &'a Job,
    lost: OffsetSet,
    damaged: BTreeSet<ObjectId>,
    /// The manifest's start.
    start: Offset,
    local_start: Offset,
    offers: Vec<Entry>,
    dropped: Vec<ObjectName>,
    replacements: usize,
    is_changed: bool,
}

impl Repair<'_> {
    /// Writes a new page if this one or its objects need it. `in_memory` are its objects, if the leader has them.
    async fn page(&mut self, entry: Entry, in_memory: Option<Vec<Entry>>) -> Result<Option<Page>, TierError> {
        let job = self.job;
        let is_damaged = self.damaged.contains(&entry.id);
        if !is_damaged && self.lost.first_within(entry.start..entry.end).is_none() {
            return Ok(None);
        }
        let before = match in_memory {
            Some(objects) => objects,
            None => job.page_objects(Some(&entry)).await?,
        };
        let offsets = entry.start.max(self.start)..entry.end;
        let objects = if !before.is_empty() {
            self.entries(&before).await?
        } else if self.local_start <= offsets.start {
            self.upload(offsets).await?
        } else {
            Vec::new()
        };
        if objects.is_empty() || (objects == before && !is_damaged) {
            return Ok(None);
        }
        let page = Page { id: job.next_id(), objects };
        let puts = [Kind::Page, Kind::Spare].map(|kind| job.put(kind, page.id, vec![page.encode()]));
        job.verify(try_join_all(puts).await?).await?;
        self.dropped.extend([Kind::Page, Kind::Spare].map(|kind| job.name(kind, entry.id)));
        self.is_changed = true;
        Ok(Some(page))
    }

    /// Returns the entries with replacements for the damaged ones.
    async fn entries(&mut self, entries: &[Entry]) -> Result<Vec<Entry>, TierError> {
        let mut repaired = Vec::new();
        for &entry in entries {
            let is_due = self.damaged.contains(&entry.id) && self.replacements < REPLACEMENTS_MAX;
            let replacements = if is_due { self.replacements_of(&entry).await? } else { Vec::new() };
            let Some((first, last)) = replacements.first().zip(replacements.last()) else {
                repaired.push(entry);
                continue;
            };
            let before =
                (first.start > entry.start.max(self.start)).then_some(Entry { end: first.start, ..entry });
            let after = (last.end < entry.end).then_some(Entry { start: last.end, ..entry });
            repaired.extend(before.into_iter().chain(replacements).chain(after));
            self.replacements += 1;
            self.is_changed = true;
        }
        let used: BTreeSet<_> = repaired.iter().map(|entry| entry.id).collect();
        for entry in entries.iter().filter(|entry| !used.contains(&entry.id)) {
            self.dropped.extend([Kind::Log, Kind::Index].map(|kind| self.job.name(kind, entry.id)));
        }
        Ok(repaired)
    }

    /// Returns consecutive objects within `entry`, from the local log or else from the followers' offers.
    async fn replacements_of(&mut self, entry: &Entry) -> Result<Vec<Entry>, TierError> {
        let first = entry.start.max(self.start);
        let from = first.max(self.local_start);
        let readable = self.job.context().readable_locally(self.job.partition, from..entry.end).await;
        let useful = readable.into_iter().find(|part| self.lost.first_within(part.clone()).is_some());
        if let Some(offsets) = useful {
            let uploaded = self.upload(offsets).await?;
            if !uploaded.is_empty() {
                return Ok(uploaded);
            }
        }
        // An offer that has been found damaged is about to be deleted, even if it reads correctly now.
        self.offers.retain(|offer| !self.damaged.contains(&offer.id));
        let offered = offers_for(entry, &self.offers, &self.lost);
        let is_usable = Inspection::are_intact(self.job.context(), self.job.partition, &offered).await?;
        Ok(if is_usable { offered } else { Vec::new() })
    }

    /// Uploads `offsets` from the local log. Returns no entries if a batch among them is corrupt.
    async fn upload(&self, mut offsets: Range<Offset>) -> Result<Vec<Entry>, TierError> {
        let job = self.job;
        if job.context().readable_locally(job.partition, offsets.clone()).await != [offsets.clone()] {
            return Ok(Vec::new());
        }
        let mut entries = Vec::new();
        while !offsets.is_empty() {
            let _reserved = job.shared.limits.reserve(job.context().options.object_bytes).await;
            let LogObject { entry, runs, index, .. } = match job.read_one(offsets.clone()).await {
                Err(TierError::Log(FetchError::Damaged { .. })) => return Ok(Vec::new()),
                object => object?,
            };
            let puts = [job.put(Kind::Log, entry.id, runs), job.put(Kind::Index, entry.id, vec![index])];
            job.verify(try_join_all(puts).await?).await?;
            offsets.start = entry.end;
            entries.push(entry);
        }
        Ok(entries)
    }
}

/// Returns consecutive offers within `entry`, beginning with the first that has `lost` offsets.
fn offers_for(entry: &Entry, offers: &[Entry], lost: &OffsetSet) -> Vec<Entry> {
    let fitting = || offers.iter().filter(|offer| entry.start <= offer.start && offer.end <= entry.end);
    let useful = fitting().filter(|offer| lost.first_within(offer.start..offer.end).is_some());
    let first = useful.min_by_key(|offer| (offer.start, Reverse(offer.end)));
    let run = std::iter::successors(first, |last| {
        fitting().filter(|offer| offer.start == last.end).max_by_key(|offer| offer.end)
    });
    run.map(|offer| Entry { last_append_ms: entry.last_append_ms, ..*offer }).collect()
}

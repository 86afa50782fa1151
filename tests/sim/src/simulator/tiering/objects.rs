//! Compares objects with the committed log (R2), when a broker sends them and again when a committed manifest first uses them.
//! The checks read the bucket directly, and share only the decoders with the brokers.

use super::{Path, store::Bucket};
use crate::simulator::{consumer::headers, env::Env, oracle::PartitionOracle, world::World};
use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use cairn_base::ids::{BrokerId, Offset, TopicPartition};
use cairn_metadata::TierPointer;
use cairn_tier::format::{Entry, FIRST_OFFER, Index, Kind, Manifest, ObjectId, ObjectName, Page};
use std::collections::{BTreeMap, BTreeSet};

impl World {
    /// Checks the objects that the last event sent, and the affected broker's cache (R5).
    pub(in crate::simulator) fn check_uploads(&mut self, affected: Option<BrokerId>) -> Result<()> {
        self.check_local_deletions(affected)?;
        let env = &mut self.env;
        let Some(options) = &env.settings.tier else { return Ok(()) };
        if let Some(broker) =
            affected.and_then(|broker| self.machines.get(&broker)?.process.as_ref()?.tier.as_ref())
        {
            let peak = broker.reader().stats().cache_bytes_peak;
            let budget = options.read.cache_bytes;
            ensure!(peak <= budget as u64, "R5: a cache has used {peak} bytes, and its budget is {budget}");
        }
        for (name, bytes) in std::mem::take(&mut env.tiering.bucket.unchecked) {
            ensure!(env.tiering.bucket.sent.insert(name), "R2: {name} is written twice");
            // An adoption or a restore may use an object that no commit has named.
            if let Some(record) =
                env.quorum.latest().partition(name.partition).filter(|_| name.kind == Kind::Log)
            {
                env.tiering.coverage.record(Path::DeposedUpload, name.id.epoch < record.leader_epoch);
                check_batches(env.oracle.partition(name.partition), bytes, None)
                    .with_context(|| format!("R2: {name} is sent"))?;
            }
        }
        Ok(())
    }
}

/// Checks that `bytes` are consecutive committed batches, and that they cover `entry`.
fn check_batches(oracle: &PartitionOracle, bytes: Bytes, entry: Option<&Entry>) -> Result<()> {
    let found = headers(bytes)?;
    let start = found
        .first()
        .map(|first| Offset(first.base_offset))
        .into_iter()
        .chain(entry.map(|entry| entry.start))
        .min();
    let end = entry.map(|entry| entry.end).or(found.last().map(|last| Offset(last.next_offset())));
    let (start, end) = start.zip(end).unwrap_or_default();
    ensure!(
        end <= oracle.high_watermark,
        "it ends at {end}, above the high watermark {}",
        oracle.high_watermark
    );
    oracle.check(&found, start, end)
}

/// A committed manifest, and the entries of all its log objects.
pub(super) struct Contents<'a> {
    bucket: &'a Bucket,
    manifest: Manifest,
    pub(super) entries: Vec<Entry>,
}

fn get(bucket: &Bucket, partition: TopicPartition, kind: Kind, id: ObjectId) -> Result<Bytes> {
    if let Some(lost) = bucket.lost.get(&ObjectName { partition, id, kind }) {
        return Ok(lost.bytes.clone());
    }
    let name = kind.name(partition, id);
    let stored = bucket
        .objects
        .get(&name)
        .with_context(|| format!("R4: the committed manifest uses {name}, which does not exist"))?;
    Ok(stored.bytes.clone())
}

/// Whether a manifest has arrived too late for the sweep that deleted its objects. No broker can distinguish that from a
/// store that has lost them.
pub(super) fn has_orphaned_manifest(bucket: &Bucket) -> bool {
    let late = bucket.objects.values().filter(|stored| stored.is_late).filter_map(|stored| stored.name);
    late.filter(|name| name.kind == Kind::Manifest).any(|ObjectName { partition, id, .. }| {
        let exists = |entry: &Entry| {
            [Kind::Log, Kind::Index].iter().all(|kind| get(bucket, partition, *kind, entry.id).is_ok())
        };
        !Contents::load(bucket, partition, id).is_ok_and(|contents| contents.entries.iter().all(exists))
    })
}

impl<'a> Contents<'a> {
    pub(super) fn load(bucket: &'a Bucket, partition: TopicPartition, id: ObjectId) -> Result<Self> {
        let manifest = Manifest::decode(&get(bucket, partition, Kind::Manifest, id)?)?;
        let mut entries = Vec::new();
        for page in &manifest.pages {
            let objects = Page::decode(&get(bucket, partition, Kind::Page, page.id)?)?.objects;
            entries.extend(objects.into_iter().filter(|object| object.end > manifest.start));
        }
        entries.extend(&manifest.objects);
        Ok(Self { bucket, manifest, entries })
    }

    fn name(&self, kind: Kind, id: ObjectId) -> ObjectName {
        ObjectName { partition: self.manifest.partition, id, kind }
    }

    fn names(&self) -> BTreeSet<ObjectName> {
        let objects = self
            .entries
            .iter()
            .flat_map(|entry| [Kind::Log, Kind::Index].map(|kind| self.name(kind, entry.id)));
        let pages = self.manifest.pages.iter().map(|page| self.name(Kind::Page, page.id));
        let lists = pages.chain([self.name(Kind::Manifest, self.manifest.id)]);
        objects.chain(lists.flat_map(|name| [name, self.name(Kind::Spare, name.id)])).collect()
    }

    /// Checks a log object, and what a `read_committed` consumer would get from it.
    pub(super) fn check_object(&self, entry: &Entry, oracle: &PartitionOracle) -> Result<Index> {
        let get = |kind| get(self.bucket, self.manifest.partition, kind, entry.id);
        let batches = get(Kind::Log)?;
        let index = Index::decode(&get(Kind::Index)?)?;
        let context = || format!("R2: {} is committed", self.name(Kind::Log, entry.id));
        // An entry may use only a part of a damaged object.
        ensure!(
            index.start <= entry.start && entry.end <= index.end,
            "{}, and lacks offsets of its entry",
            context()
        );
        let entry = &Entry { start: index.start, end: index.end, ..*entry };
        check_batches(oracle, batches.clone(), Some(entry)).with_context(context)?;
        if oracle.has_transactions {
            let offsets = entry.start.max(self.manifest.start)..entry.end;
            oracle
                .model
                .check_read(batches, &index.aborted, offsets, oracle.is_compacted)
                .with_context(context)?;
        }
        Ok(index)
    }

    /// A restore from a backup must not revive a deleted key.
    fn check_deleted_keys(&self, oracle: &PartitionOracle) -> Result<()> {
        let mut last = BTreeMap::new();
        for entry in &self.entries {
            let found = headers(get(self.bucket, self.manifest.partition, Kind::Log, entry.id)?)?;
            let bases =
                found.iter().filter(|header| header.record_count > 0).map(|header| header.base_offset);
            last.extend(bases.filter_map(|base| Some((oracle.key_at(base)?, base))));
        }
        for (key, newest) in oracle.newest.iter().filter(|(_, newest)| **newest < self.manifest.end.get()) {
            let value = last.get(key).filter(|base| *base != newest && !oracle.is_tombstone(**base));
            ensure!(
                value.is_none(),
                "R2: the backup has key {key} at {value:?} without its tombstone at {newest}"
            );
        }
        Ok(())
    }
}

/// Checks that a pointer's manifest covers its offsets with objects that exist, and records which objects those are.
pub(super) fn check_commit(id: TopicPartition, pointer: Option<&TierPointer>, env: &mut Env) -> Result<()> {
    let oracle = env.oracle.partition(id);
    let coverage = &mut env.tiering.coverage;
    let known = std::mem::take(&mut oracle.tier.used);
    let Some((pointer, manifest)) = pointer.and_then(|pointer| Some((pointer, pointer.manifest?))) else {
        return Ok(());
    };
    let contents = match Contents::load(&env.tiering.bucket, id, manifest) {
        // A recovered pointer can name a deleted manifest. If all its records are deleted too, the leader replaces it later.
        Err(_) if pointer.is_empty() => return Ok(()),
        loaded => loaded?,
    };
    let mut covered = pointer.start;
    let mut added = 0;
    for entry in contents.entries.iter().filter(|entry| entry.end > pointer.start) {
        ensure!(entry.start <= covered, "R1: the manifest lacks offsets {covered} to {}", entry.start);
        covered = entry.end;
        coverage.record(Path::Gap, entry.is_gap());
        if !entry.is_gap() && !known.contains(&contents.name(Kind::Log, entry.id)) {
            coverage.record(Path::OfferUsed, entry.id.sequence >= FIRST_OFFER);
            let index = contents.check_object(entry, oracle)?;
            coverage.record(
                Path::SplitAbort,
                index.aborted.iter().any(|aborted| aborted.marker_offset >= entry.end),
            );
            added += 1;
        }
    }
    ensure!(covered == pointer.end, "R1: the manifest ends at {covered}");
    let is_backup = contents.manifest.is_backup;
    if is_backup && !oracle.newest.is_empty() && !contents.entries.iter().any(Entry::is_gap) {
        contents.check_deleted_keys(oracle)?;
    }
    coverage.record(if is_backup { Path::Backup } else { Path::Commit }, added > 0);
    coverage.record(Path::BackupRewrite, is_backup && !known.is_empty() && added == contents.entries.len());
    coverage.record(Path::Page, !contents.manifest.pages.is_empty());
    oracle.tier.used = contents.names();
    Ok(())
}

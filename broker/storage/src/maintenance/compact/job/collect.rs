//! The first phase of a round, which collects keys. It starts with an offset map of the uncompacted part. If the map fills up, it
//! starts again with a [`Spill`] of all records. If it cannot spill, the round ends at the first key that did not fit.

use super::{DECOMPRESS_LIMIT, Interruption, Job};
use crate::{
    engine::Engine,
    maintenance::compact::{
        Compactor,
        filter::Superseded,
        offset_map::{InsertResult, OffsetMap},
        recent::RecentBatches,
        spill::{BYTES_PER_RECORD, Layout, Spill},
    },
    options::StoreBug,
};
use cairn_base::ids::Offset;
use cairn_disk::DiskError;
use cairn_record::Batch;
use std::{collections::BTreeSet, sync::Arc};

/// The progress of the phase.
#[derive(Default)]
pub(super) struct Collection {
    /// Index of the current source.
    pub(super) at: usize,
    /// The records and bytes so far, from which the size of a spill is estimated.
    records: u64,
    bytes: u64,
    has_spill_failed: bool,
}

impl Job {
    /// Collects the keys of one batch, or advances to the next segment or towards the rewrite phase.
    pub(super) fn collect(&mut self, engine: &Engine, used_bytes: &mut u64) -> Result<(), Interruption> {
        let Some(source) = self.sources.get(self.collection.at).copied() else {
            match self.spill.as_mut().map_or(Ok(true), |spill| spill.join(engine)) {
                Ok(true) => self.begin_rewriting(self.spill.as_ref().and_then(|spill| spill.full_at)),
                Ok(false) => {}
                Err(error) => self.abandon_spill(&error),
            }
            return Ok(());
        };
        let is_needed = source.end > self.keys_from || self.spill.is_some();
        let next = if is_needed { self.next_batch(engine, &source, used_bytes)? } else { None };
        let Some(batch) = next else {
            self.reader = None;
            self.collection.at += 1;
            return Ok(());
        };
        let header = batch.header();
        self.collection.records += u64::from(header.record_count.unsigned_abs());
        self.collection.bytes += batch.total_bytes() as u64;
        if header.next_offset() > self.keys_from.get() && self.has_known_producer(&batch) {
            self.recent.record(header);
        }
        let is_aborted = self.round.is_aborted(&batch) && !engine.has_bug(StoreBug::AbortedSupersedes);
        if header.is_control() || is_aborted { Ok(()) } else { self.collect_keys(engine, &batch) }
    }

    fn collect_keys(&mut self, engine: &Engine, batch: &Batch) -> Result<(), Interruption> {
        let mut full_at = None;
        let mut spilled = Ok(());
        let visited = batch.visit_records(DECOMPRESS_LIMIT, |record| {
            let Some(key) = record.key.filter(|_| full_at.is_none() && spilled.is_ok()) else { return };
            let key = self.round.hasher.hash(key);
            let offset = Offset(record.offset);
            if let Some(spill) = &mut self.spill {
                spilled = spill.add(engine, key, offset);
            } else if let Superseded::ByKey(newest) = &mut self.round.superseded
                && offset >= self.keys_from
                && newest.insert(key, offset) == InsertResult::Full
            {
                full_at = Some(offset);
            }
        });
        if let Err(error) = spilled {
            self.abandon_spill(&error);
            return Ok(());
        }
        visited.map_err(|error| {
            Interruption::Damaged(format!("batch at {}: {error}", batch.header().base_offset))
        })?;
        if full_at.is_some() {
            match self.plan_spill(engine) {
                Some(layout) => self.begin_spill(engine, layout)?,
                None => self.begin_rewriting(full_at),
            }
        }
        Ok(())
    }

    /// Returns the layout of a spill, unless the spill would take more than half of the free space from producers.
    fn plan_spill(&self, engine: &Engine) -> Option<Layout> {
        let Collection { records, bytes, has_spill_failed, .. } = self.collection;
        let layout = Layout::new(self.memory_bytes, self.keys_max).filter(|_| !has_spill_failed)?;
        let log_bytes: u128 = self.sources.iter().map(|source| u128::from(source.bytes)).sum();
        let spill_bytes = log_bytes * u128::from(records * BYTES_PER_RECORD) / u128::from(bytes.max(1));
        (spill_bytes <= u128::from(Compactor::free_bytes(engine) / 2)).then_some(layout)
    }

    fn begin_spill(&mut self, engine: &Engine, layout: Layout) -> Result<(), Interruption> {
        self.restart_collection(Superseded::Listed(BTreeSet::new()));
        match Spill::create(engine, &self.core, Arc::clone(&self.counters), layout, self.keys_from) {
            Ok(spill) => self.spill = Some(spill.ok_or(Interruption::Stale)?),
            Err(error) => self.abandon_spill(&error),
        }
        Ok(())
    }

    /// Starts again with the map alone. The scratch file holds nothing durable, so its errors do not fence the directory.
    fn abandon_spill(&mut self, error: &DiskError) {
        let log = self.core.id;
        tracing::warn!(%log, %error, "compaction cannot spill keys to disk, and needs more rounds; free space or raise compaction-memory-bytes");
        self.spill = None;
        self.restart_collection(Superseded::ByKey(OffsetMap::new(self.memory_bytes, self.keys_max)));
        self.collection.has_spill_failed = true;
    }

    fn restart_collection(&mut self, superseded: Superseded) {
        self.round.superseded = superseded;
        self.collection = Collection::default();
        self.recent = RecentBatches::default();
        self.reader = None;
    }

    /// Ends the phase. The keys from `full_at` on are left for another round.
    fn begin_rewriting(&mut self, full_at: Option<Offset>) {
        self.is_collecting = false;
        self.reader = None;
        if let Some(full_at) = full_at {
            self.round.mapped_to = full_at;
            self.is_map_full = true;
        }
        self.sources.retain(|source| source.id.base < self.round.mapped_to);
    }
}

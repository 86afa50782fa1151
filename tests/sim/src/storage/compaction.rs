//! Checks the result of compaction. Batches and records may be missing, but never changed or moved. The last committed
//! record of each key must remain, unless it is a tombstone and all earlier records of the key are gone too.

use super::model::{LogModel, ModelBatch};
use anyhow::{Context, Result, ensure};
use cairn_record::{Batch, BatchHeader, DecompressLimit, Record};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

const LIMIT: DecompressLimit = DecompressLimit { bytes_max: 1 << 24 };

/// The part of a log that some bytes cover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Coverage {
    /// From the start to the end.
    Everything,
    /// From the batch at or after this offset.
    From(i64),
}

impl LogModel {
    /// Checks that a log in this state may contain these batches.
    pub(super) fn check_batches(&self, observed: &[u8], part: Coverage) -> Result<()> {
        let from = match part {
            Coverage::Everything => self.start,
            Coverage::From(offset) => offset,
        };
        let expected = self.batches.iter().filter(|batch| batch.end > from);
        let mut uncompacted: Vec<u8> =
            expected.clone().flat_map(|batch| batch.bytes.iter().copied()).collect();
        if let Some(first) = expected.clone().next().filter(|first| first.base < self.start)
            && let Some(erased) = erased_form(first, observed, self.start)
        {
            uncompacted.splice(..first.bytes.len(), erased.bytes().iter().copied());
        }
        let same = match part {
            Coverage::Everything => uncompacted == observed,
            Coverage::From(_) => uncompacted.starts_with(observed),
        };
        if same {
            return Ok(());
        }
        ensure!(self.may_be_compacted, "{} bytes where {} other ones are", observed.len(), uncompacted.len());
        let by_base: BTreeMap<i64, &Arc<ModelBatch>> = expected.map(|batch| (batch.base, batch)).collect();
        let mut last_base = None;
        let mut bases = BTreeSet::new();
        let mut offsets = BTreeSet::new();
        let mut rest = bytes::Bytes::copy_from_slice(observed);
        while let Some(batch) = Batch::split_first(&mut rest)? {
            let base = batch.header().base_offset;
            let original =
                by_base.get(&base).with_context(|| format!("a batch at {base}, where none was"))?;
            ensure!(last_base.is_none_or(|last| last < base), "batch {base} is out of order");
            last_base = Some(base);
            // A batch that has lost its producer id cannot be used to detect a duplicate.
            if !is_epoch_marker(batch.header()) {
                bases.insert(base);
            }
            offsets.extend(surviving_offsets(original, &batch).with_context(|| format!("batch {base}"))?);
        }
        if part == Coverage::Everything {
            self.check_missing(&by_base, &bases, &offsets)?;
        }
        Ok(())
    }

    fn check_missing(
        &self,
        by_base: &BTreeMap<i64, &Arc<ModelBatch>>,
        bases: &BTreeSet<i64>,
        offsets: &BTreeSet<i64>,
    ) -> Result<()> {
        let mut last_of_key: BTreeMap<&[u8], &Record> = BTreeMap::new();
        let mut records = Vec::new();
        for batch in by_base.values() {
            for record in original_records(batch)? {
                if let Some(key) = record.key.as_ref().filter(|_| record.offset < self.committed) {
                    last_of_key.insert(key, record);
                }
                records.push(record);
            }
        }
        // Records before the start offset are invisible, even if their batch spans it.
        for record in records.into_iter().filter(|record| record.offset >= self.start) {
            let is_present = offsets.contains(&record.offset);
            let last = record.key.as_ref().and_then(|key| last_of_key.get(&key[..]));
            let Some(last) = last.filter(|last| last.offset >= record.offset) else {
                ensure!(is_present, "record {} is missing, and nothing supersedes it", record.offset);
                continue;
            };
            let last_is_present = offsets.contains(&last.offset);
            ensure!(
                last_is_present || last.value.is_none(),
                "record {} is missing, the last of its key",
                last.offset
            );
            ensure!(
                last_is_present || !is_present,
                "record {} reappeared: its tombstone is gone",
                record.offset
            );
        }
        for producer_id in 1..4 {
            for batch in self.retriable_batches(producer_id) {
                let base = batch.base;
                ensure!(
                    bases.contains(&base),
                    "batch {base} is missing, and producer {producer_id} may repeat it"
                );
            }
        }
        Ok(())
    }
}

/// Returns the first batch of `observed` if it is `original` with all of its records from `start` on.
fn erased_form(original: &ModelBatch, observed: &[u8], start: i64) -> Option<Batch> {
    let first = Batch::split_first(&mut bytes::Bytes::copy_from_slice(observed)).ok()??;
    let offsets = surviving_offsets(original, &first).ok()?;
    let mut live = original_records(original).ok()?.iter().filter(|record| record.offset >= start);
    live.all(|record| offsets.contains(&record.offset)).then_some(first)
}

/// Returns the offsets of a batch's remaining records, and checks that each is unchanged.
fn surviving_offsets(original: &ModelBatch, observed: &Batch) -> Result<Vec<i64>> {
    if observed.bytes() == &original.bytes {
        return Ok(original_records(original)?.iter().map(|record| record.offset).collect());
    }
    ensure!(observed.crc_ok(), "its checksum is wrong");
    let old = BatchHeader::parse(&original.bytes)?;
    let new = observed.header();
    let kept = |header: &BatchHeader| {
        (header.base_offset, header.next_offset(), header.leader_epoch, header.timestamp_type())
    };
    let producer = |header: &BatchHeader| (header.producer_id, header.producer_epoch, header.base_sequence);
    ensure!(
        kept(&old) == kept(new) && (producer(&old) == producer(new) || is_epoch_marker(new)),
        "{new:?} was {old:?}"
    );
    let by_offset: BTreeMap<i64, &Record> =
        original_records(original)?.iter().map(|record| (record.offset, record)).collect();
    let remaining = records_of(observed)?;
    for record in &remaining {
        ensure!(by_offset.get(&record.offset) == Some(&record), "record {} has changed", record.offset);
    }
    Ok(remaining.into_iter().map(|record| record.offset).collect())
}

/// Whether the batch has no records and no producer, and only marks the start of an epoch.
fn is_epoch_marker(header: &BatchHeader) -> bool {
    header.record_count == 0
        && (header.producer_id, header.producer_epoch, header.base_sequence) == (-1, -1, -1)
}

fn original_records(batch: &ModelBatch) -> Result<&[Record]> {
    if let Some(records) = batch.records.get() {
        return Ok(records);
    }
    let records = records_of(&Batch::parse(batch.bytes.clone())?)?;
    Ok(batch.records.get_or_init(|| records))
}

fn records_of(batch: &Batch) -> Result<Vec<Record>> {
    batch.records(LIMIT)?.map(|record| record.context("a record")).collect()
}

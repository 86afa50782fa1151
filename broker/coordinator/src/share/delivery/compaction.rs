//! Finds the offsets that compaction has removed from inside batches. A batch's header shows only that it has such holes,
//! so the batch must be decoded. That may decompress it, and must not happen under a queue's lock.

use super::{DECOMPRESS_LIMIT, dead_letters::DeadLetter};
use bytes::Bytes;
use cairn_base::ids::Offset;
use cairn_record::{Batch, BatchHeader};
use cairn_replication::Read;
use std::{collections::BTreeSet, ops::Range};

/// The most runs in a scan. It bounds the scan's memory, and the work of an acquisition.
pub(super) const RUNS_MAX: usize = 4096;

/// The offsets that have records, for those batches of one read that have holes.
#[derive(Clone, Debug, Default)]
pub struct Scan(Vec<ScannedBatch>);

#[derive(Clone, Debug)]
pub(super) struct ScannedBatch {
    base_offset: i64,
    /// Changes when compaction rewrites the batch again.
    crc: u32,
    /// The part of the batch that `runs` describes.
    pub(super) covered: Range<Offset>,
    /// The runs of consecutive records, in ascending order.
    pub(super) runs: Vec<Range<Offset>>,
}

pub(super) fn has_holes(header: &BatchHeader) -> bool {
    header.record_count <= header.last_offset_delta
}

fn split(mut batches: Bytes) -> impl Iterator<Item = Batch> {
    std::iter::from_fn(move || Batch::split_first(&mut batches).ok().flatten())
}

fn needs_decoding(batch: &Batch) -> bool {
    batch.header().record_count > 0 && has_holes(batch.header())
}

impl Scan {
    /// Whether [`Self::of`] would decode any batch of this read. Reads only the headers.
    pub fn is_needed(read: &Read) -> bool {
        split(read.batches.clone()).any(|batch| needs_decoding(&batch))
    }

    /// Decodes the batches with holes of a read at offset `from`. It may stop early, but not before the first record.
    pub fn of(read: &Read, from: Offset) -> Self {
        let mut scanned = Vec::new();
        let mut runs_left = RUNS_MAX;
        for batch in split(read.batches.clone()).filter(needs_decoding) {
            let next = ScannedBatch::of(&batch, from, runs_left);
            runs_left = runs_left.saturating_sub(next.runs.len());
            scanned.push(next);
            if runs_left == 0 {
                break;
            }
        }
        Self(scanned)
    }

    /// Returns the result for this version of a batch, if it covers the offset.
    pub(super) fn get(&self, header: &BatchHeader, offset: Offset) -> Option<&ScannedBatch> {
        let index = self.0.binary_search_by_key(&header.base_offset, |batch| batch.base_offset).ok()?;
        self.0.get(index).filter(|batch| batch.crc == header.crc && batch.covered.contains(&offset))
    }
}

impl ScannedBatch {
    fn of(batch: &Batch, from: Offset, runs_max: usize) -> Self {
        let header = batch.header();
        let start = from.max(Offset(header.base_offset));
        let mut end = Offset(header.next_offset());
        let mut runs: Vec<Range<Offset>> = Vec::new();
        let decoded = batch.visit_records(DECOMPRESS_LIMIT, |record| {
            let offset = Offset(record.offset);
            if !(start..end).contains(&offset) {
                return;
            }
            if let Some(run) = runs.last_mut().filter(|run| run.end == offset) {
                run.end = offset.next();
            } else if runs.len() < runs_max {
                runs.push(offset..offset.next());
            } else {
                end = offset;
            }
        });
        if decoded.is_err() {
            // Any offset may have a record, so none is skipped.
            runs.clear();
            runs.push(start..end);
        }
        Self { base_offset: header.base_offset, crc: header.crc, covered: start..end, runs }
    }
}

/// Returns the letters whose records compaction has removed, as far as `source` shows. That is a read at the first
/// letter's offset.
pub fn removed_letters(letters: &[DeadLetter], source: &Read) -> Vec<DeadLetter> {
    let covered = source.log_start..source.next_offset;
    let offsets = letters.iter().map(|letter| letter.offset);
    let mut missing: BTreeSet<Offset> = offsets.filter(|offset| covered.contains(offset)).collect();
    for batch in split(source.batches.clone()) {
        let offsets = Offset(batch.header().base_offset)..Offset(batch.header().next_offset());
        if missing.range(offsets.clone()).next().is_none() {
            continue;
        }
        let is_decoded = has_holes(batch.header())
            && batch
                .visit_records(DECOMPRESS_LIMIT, |record| _ = missing.remove(&Offset(record.offset)))
                .is_ok();
        if !is_decoded {
            missing.retain(|offset| !offsets.contains(offset));
        }
    }
    letters.iter().filter(|letter| missing.contains(&letter.offset)).copied().collect()
}

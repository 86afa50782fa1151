//! Rebuilds a log's producer and transaction state from a snapshot and the batches after it.

use super::truncate::{Found, for_each_batch};
use crate::{
    segment::{Segment, files::SegmentFiles, layout::LogFile},
    state::{LogState, producers::Producers},
};
use cairn_base::ids::{LogId, Offset};
use cairn_disk::{DiskErrorKind, DiskResult, read_file};

/// A snapshot of a million producers is smaller than this.
const SNAPSHOT_BYTES_MAX: usize = 1 << 30;

/// Rebuilds the producer state as of log end offset `end`. Uses the newest readable snapshot, the batches after it, and
/// the current state's entries for deleted batches. Corrupt batches are skipped, so their producers may duplicate a batch;
/// the corruption report is the sign of that. If any batch is unavailable, every producer counts as possibly forgotten.
pub(crate) fn rebuild_producers(
    files: &SegmentFiles,
    log: LogId,
    state: &mut LogState,
    end: Offset,
    now_ms: i64,
) -> DiskResult<Producers> {
    let (mut producers, from) = newest_snapshot(files, log, state, end)?;
    let first_stored = state.segments.first().map_or(state.start, |first| first.base);
    let mut is_complete = from >= first_stored && state.compacted_to <= from.max(state.start);
    if !is_complete {
        // Their markers may have been deleted or compacted away.
        producers.transactions.forget_open();
    }
    let holes = state.holes.iter().filter(|hole| hole.to > from && hole.from < end);
    let mut holes = holes.map(|hole| hole.from..hole.to.min(end)).peekable();
    let is_needed = |segment: &&mut Segment| segment.end > from && segment.base < end;
    for segment in state.segments.iter_mut().filter(is_needed) {
        while let Some(hole) = holes.next_if(|hole| hole.start < segment.base) {
            producers.transactions.skip_lost(hole);
        }
        let open = match segment.file(files, log) {
            Err(error) if error.kind == DiskErrorKind::NotFound => {
                tracing::error!(%log, %error, "producer state is built without a missing segment");
                producers.transactions.skip_lost(segment.base..segment.end.min(end));
                is_complete = false;
                continue;
            }
            other => other?,
        };
        let (first_offset, first_position) = segment.index.lookup(from);
        for_each_batch(segment, &open, first_offset, first_position, |_, found| match found {
            Found::Batch(batch, _) => {
                let header = batch.header();
                if header.base_offset >= from.get() && header.next_offset() <= end.get() {
                    producers.record(header, now_ms);
                    producers.transactions.record(header, batch.marker(), now_ms);
                }
            }
            Found::Damage(bad, to) if bad.offset < end => {
                let offset = bad.offset;
                let position = bad.position;
                let detail = &bad.detail;
                tracing::error!(%log, %offset, position, detail, "producer state is built without the damaged batches");
                if to > from {
                    producers.transactions.skip_lost(offset..to.min(end));
                }
                is_complete = false;
            }
            Found::Damage(..) => {}
        })?;
    }
    holes.for_each(|hole| producers.transactions.skip_lost(hole));
    if !is_complete {
        producers.merge(Producers::lost());
    }
    producers.merge(state.producers.as_of(end, usize::MAX));
    producers.transactions.on_high_watermark(state.high_watermark);
    producers.transactions.forget_foreign_below(state.start);
    producers.transactions.forget_aborted_below(state.start.max(state.compacted_to));
    Ok(producers)
}

fn newest_snapshot(
    files: &SegmentFiles,
    log: LogId,
    state: &LogState,
    bound: Offset,
) -> DiskResult<(Producers, Offset)> {
    let newest_on_disk = state.snapshots.iter().filter(|end| **end <= bound).max();
    let recent = state.recent_snapshots.all().iter().filter(|(end, _)| Some(end) > newest_on_disk);
    // A snapshot that no checkpoint has written yet is newer than those on disk.
    let in_memory = state.snapshots_due.iter().chain(recent).filter(|(end, _)| *end <= bound);
    if let Some((end, content)) = in_memory.max_by_key(|(end, _)| *end)
        && let Ok(producers) = Producers::decode_snapshot(content, *end)
    {
        return Ok((producers, *end));
    }
    for end in state.snapshots.iter().rev().filter(|end| **end <= bound) {
        let path = files.file(log, LogFile::Producers(*end));
        let decoded = match read_file(&*files.disk, &path, SNAPSHOT_BYTES_MAX) {
            Ok(content) => Producers::decode_snapshot(&content, *end).map_err(|error| error.to_string()),
            Err(error) if error.implies_corruption() => Err(error.to_string()),
            Err(error) => return Err(error),
        };
        match decoded {
            Ok(producers) => return Ok((producers, *end)),
            Err(problem) => {
                tracing::warn!(file = %path.display(), problem, "skipping an unusable producer snapshot")
            }
        }
    }
    Ok((Producers::default(), Offset::ZERO))
}

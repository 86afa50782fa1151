//! Verifies the batches of [deferred frames](crate::journal) that no sync is known to cover. A missing one is a torn write.
//!
//! Recovery rewrites the intact batches before it syncs them, because a failed sync leaves its pages readable and marked
//! clean.

use crate::{
    OpenError,
    engine::reserve::Reserve,
    journal::{Scan, frame::FrameBody},
    options::StoreBug,
    segment::{
        files::SegmentFiles,
        layout::{JOURNAL_DIRECTORY, SegmentId},
        scan::read_batch,
    },
    state::LogState,
};
use cairn_base::ids::{LogId, Offset};
use cairn_disk::{DiskErrorKind, DiskResult, OpenMode};
use cairn_record::BatchHeader;
use std::collections::BTreeMap;

/// A batch as its deferred frame describes it.
#[derive(Clone, Copy)]
struct DeferredBatch {
    log: LogId,
    segment_base: Offset,
    sequence: u64,
    position: u64,
    header: BatchHeader,
}

/// Scans the journal from sequence `from`, and ends it before the first deferred frame whose batch is torn.
pub(super) fn scan_journal(
    files: &SegmentFiles,
    reserve: &Reserve,
    logs: &BTreeMap<LogId, LogState>,
    from: u64,
) -> Result<Scan, OpenError> {
    let directory = files.path.join(JOURNAL_DIRECTORY);
    let scan = Scan::read(&*files.disk, &directory, from)?;
    let mut batches = Vec::new();
    scan.replay_from(scan.synced, &mut |sequence, frame| {
        let log = frame.log;
        if let FrameBody::InPlace { segment_base, position, header, is_deferred: true } = frame.body
            && logs.get(&log).is_none_or(|state| sequence >= state.covers)
        {
            batches.push(DeferredBatch { log, segment_base, sequence, position, header });
        }
        Ok(())
    })?;
    batches.sort_by_key(|batch| (batch.log, batch.segment_base, batch.sequence));
    let mut missing: Vec<DeferredBatch> = Vec::new();
    for segment in batches.chunk_by(|a, b| (a.log, a.segment_base) == (b.log, b.segment_base)) {
        missing.extend(make_durable(files, reserve, segment)?);
    }
    // After corruption the journal has no single end. A missing batch is then reported as corrupt when it is read.
    if scan.damage.iter().any(|damage| !damage.is_known) || files.planted.is(StoreBug::DeferredNotVerified) {
        missing.clear();
    }
    let Some(torn) = missing.iter().map(|batch| batch.sequence).min() else { return Ok(scan) };
    drop(scan);
    Scan::read_before(&*files.disk, &directory, from, torn)
}

/// Makes the intact batches of one segment durable, because the next generation declares them so. Returns the others.
fn make_durable(
    files: &SegmentFiles,
    reserve: &Reserve,
    batches: &[DeferredBatch],
) -> DiskResult<Vec<DeferredBatch>> {
    let Some(first) = batches.first() else { return Ok(Vec::new()) };
    let file =
        match files.open_unshared(first.log, SegmentId::original(first.segment_base), OpenMode::ReadWrite) {
            // The file's name was durable, so this is no torn write. The sweep or a later read reports the loss.
            Err(error) if error.kind == DiskErrorKind::NotFound => return Ok(Vec::new()),
            opened => opened?,
        };
    let mut missing = Vec::new();
    for batch in batches {
        match read_batch(&*file, batch.position, &batch.header) {
            // A failed sync marks its pages clean. They stay readable, but no later sync would write them.
            Ok(Some(intact)) => reserve.with_space(|| file.write_at(batch.position, &[&**intact.bytes()]))?,
            Ok(None) => missing.push(*batch),
            // An unreadable batch is corruption, which a later read reports.
            Err(error) if error.implies_corruption() => {}
            Err(error) => return Err(error),
        }
    }
    if !files.planted.is(StoreBug::DeferredNotSyncedAtStartup) {
        file.sync_data()?;
    }
    Ok(missing)
}

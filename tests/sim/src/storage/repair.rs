//! Corrupts a segment, detects the corruption by reading, and repairs it from the model, as a broker would from a
//! replica. Power may fail at any step; the run that next opens the store then repairs the log first.

use super::{
    Run, Tolerance,
    model::{LogModel, Model},
};
use anyhow::{Result, bail, ensure};
use bytes::Bytes;
use cairn_base::ids::{LogId, Offset};
use cairn_record::{Batch, HEADER_BYTES};
use cairn_storage::{Log, MissingRange, ReadError, RepairError, Residency, Store};
use rand::{RngExt, seq::IndexedRandom};
use rand_chacha::ChaCha8Rng;
use std::{ops::Range, path::PathBuf};

/// Maximum number of repair attempts, including those restarted because the log changed.
const ATTEMPTS_MAX: usize = 50;

impl Run {
    /// Flips bits in a sealed segment and repairs it.
    pub(super) fn corrupt_and_repair(&mut self, id: u64) -> Result<()> {
        let Some(faulty_disk) = self.faulty_disk.clone().filter(|_| self.tolerance != Tolerance::Rejections)
        else {
            return Ok(());
        };
        self.sync()?;
        self.checkpoint()?;
        let directory = self.path.join("logs").join(id.to_string());
        let mut segments: Vec<(PathBuf, u64)> = faulty_disk.files();
        segments.retain(|(path, length)| {
            *length > 0 && path.starts_with(&directory) && path.extension().is_some_and(|kind| kind == "log")
        });
        segments.sort();
        // Skip the active segment: recent writes are in memory and are not verified again.
        segments.pop();
        let Some((path, length)) = segments.choose(&mut self.random).cloned() else { return Ok(()) };
        if self.model.0.lock().failed() {
            return Ok(());
        }
        let may_be_compacted = self.state(id)?.may_be_compacted;
        self.model.0.lock().damaged = Some(id);
        let batches = batch_ranges(&faulty_disk.content(&path)?);
        for _ in 0..self.random.random_range(1..4_u8) {
            // Headers are a small part of a segment, but scans act on them before any checksum is verified.
            let position = match batches.choose(&mut self.random).filter(|_| self.random.random_bool(0.5)) {
                Some(batch) => batch.start + self.random.random_range(0..HEADER_BYTES as u64),
                None => self.random.random_range(0..length),
            };
            let bit = self.random.random_range(0..8);
            if !may_be_compacted || !may_be_base_offset(&batches, position) {
                faulty_disk.flip_bit(&path, position, bit)?;
            }
        }
        // Release the model's lock before using the disk, because disk calls notify the model.
        let store = self.store()?.clone();
        let model = self.model.0.lock().clone();
        let repaired = repair(&store, id, &model, &mut self.random);
        match repaired {
            Ok(()) => {}
            Err(error) => match error.downcast_ref() {
                Some(RepairError::Failed(failure)) => return self.check_failure(&failure.clone()),
                _ => return Err(error),
            },
        }
        self.model.0.lock().damaged = None;
        self.compare(id)
    }
}

/// Returns the byte ranges of a segment's batches, up to the first corrupt one.
fn batch_ranges(segment: &[u8]) -> Vec<Range<u64>> {
    let mut rest = Bytes::copy_from_slice(segment);
    let mut ranges = Vec::new();
    let mut start = 0;
    while let Some(batch) = Batch::split_first(&mut rest).ok().flatten().filter(Batch::crc_ok) {
        let end = start + batch.total_bytes() as u64;
        ranges.push(start..end);
        start = end;
    }
    ranges
}

/// Whether `position` may be within a base offset, which no checksum covers. The store cannot detect a batch that has moved
/// within the gaps of a compacted log. Batch boundaries are unknown after corruption that needed no repair.
fn may_be_base_offset(batches: &[Range<u64>], position: u64) -> bool {
    !batches.iter().any(|batch| (batch.start + 8..batch.end).contains(&position))
}

/// Reads a whole log and repairs any corruption.
pub(super) fn repair(store: &Store, id: u64, model: &Model, random: &mut ChaCha8Rng) -> Result<()> {
    let Some(log) = store.log(LogId(id)) else { return Ok(()) };
    let states: Vec<LogModel> = model.allowed(id);
    find_damage(&log)?;
    for _ in 0..ATTEMPTS_MAX {
        match repair_part(store, &log, &states, random) {
            Ok(true) => {}
            Ok(false) => {
                ensure!(log.first_damaged().is_none(), "log {id} is still corrupt after repair");
                return Ok(());
            }
            Err(error) if matches!(error.downcast_ref(), Some(RepairError::Stale)) => {}
            Err(error) => return Err(error),
        }
    }
    bail!("log {id} is not repaired after {ATTEMPTS_MAX} attempts: {:?}", log.damaged_ranges())
}

fn find_damage(log: &Log) -> Result<()> {
    let mut offset = log.start();
    while offset < log.end() {
        offset = match log.read(offset, log.end(), 4_096, Residency::MayBlock) {
            Ok(run) => run.next_offset,
            Err(ReadError::Damaged { to, .. }) => to,
            Err(error) => return Err(error.into()),
        };
    }
    Ok(())
}

/// Repairs one corrupt part of the log. Returns `false` if there is none.
fn repair_part(store: &Store, log: &Log, states: &[LogModel], random: &mut ChaCha8Rng) -> Result<bool> {
    let Some(mut session) = log.start_repair()? else { return Ok(false) };
    while let Some(gap) = session.next_missing() {
        if random.random_bool(0.2) {
            store.maintain();
        }
        if random.random_bool(0.3)
            && let Some(other) =
                states.iter().flat_map(|state| &state.batches).find(|b| b.base >= gap.to.get())
        {
            // Simulate a replica that sends a batch outside the requested range.
            match session.supply(other.bytes.clone(), gap.to) {
                Ok(()) | Err(RepairError::Rejected { .. }) => {}
                Err(error) => return Err(error.into()),
            }
            if session.next_missing() != Some(gap) {
                continue;
            }
        }
        // Another allowed state may have different batches at these offsets, from another epoch.
        let mut rejections = Vec::new();
        let accepted = states.iter().any(|state| {
            let (bytes, to) = missing_batches(state, gap, random);
            session.supply(bytes.into(), to).map_err(|error| rejections.push(error.to_string())).is_ok()
        });
        ensure!(accepted, "{gap:?} cannot be repaired: {rejections:?}");
    }
    session.finish()?;
    Ok(true)
}

/// Returns some or all of the missing batches, and their end offset.
fn missing_batches(state: &LogModel, gap: MissingRange, random: &mut ChaCha8Rng) -> (Vec<u8>, Offset) {
    let MissingRange { from, to } = gap;
    let missing = state.batches.iter().filter(|batch| batch.end > from.get() && batch.end <= to.get());
    let count = missing.clone().count();
    let taken = if random.random_bool(0.5) { count } else { random.random_range(0..=count).max(1) };
    let bytes = missing.clone().take(taken).flat_map(|batch| batch.bytes.iter().copied()).collect();
    let end = missing.take(taken).last().filter(|_| taken < count).map_or(to, |last| Offset(last.end));
    (bytes, end)
}

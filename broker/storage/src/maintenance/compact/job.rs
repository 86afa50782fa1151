//! One compaction round over one log, run in steps. It first collects the keys of the never-compacted part. It then
//! rewrites every closed segment, from the oldest to the last one that the key map covers. A round may stop at any
//! point: the segments swapped in so far remain valid.

mod bounds;
mod reading;
mod survey;

use super::{
    Tombstones,
    choose::joins,
    fate::{DECOMPRESSED, Round},
    offset_map::Noted,
    recent::RecentBatches,
};
use crate::{
    StoreFailure,
    engine::{Engine, LogCore},
    log::rewrite::{Output, Source},
};
use cairn_base::ids::Offset;
use cairn_disk::{DiskError, DiskErrorKind};
use cairn_record::{Batch, Retained};
use reading::Reading;
use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering},
};

/// The state of a round after a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    Working,
    /// The round is complete.
    Finished,
    /// A survey has found the log's tombstones.
    Surveyed,
    /// The round stopped early: the log changed or was deleted, or there is no space.
    Ended,
}

/// The reason why a step was interrupted.
enum Stop {
    /// A batch cannot be read.
    Damaged(String),
    /// There is no space, or a read failed. A later round may succeed.
    Refused(DiskError),
    /// The log changed concurrently.
    Overtaken,
    Failed(DiskError),
}

/// The group of segments that is being merged into one output file.
struct Rewriting {
    /// Index of its first source.
    from: usize,
    /// Index of the source being read.
    at: usize,
    output: Option<Output>,
    /// Whether compaction changed anything in the current group.
    is_changed: bool,
}

/// One compaction round or survey.
pub(super) struct Job {
    core: Arc<LogCore>,
    sources: Vec<Source>,
    /// Where the keys are collected from: the beginning of the uncompacted part, unless `is_resumed`.
    keys_from: Offset,
    /// It continues a round that skipped a segment and filled its key map, so it does not know all uncompacted keys.
    is_resumed: bool,
    is_survey: bool,
    /// The log's count of truncations and repairs when the job began.
    rewinds: u32,
    /// The tombstones that stay, and that a later round may drop.
    tombstones: Tombstones,
    segment_bytes_max: u64,
    round: Round,
    recent: RecentBatches,
    reading: Option<Reading>,
    /// Sources in which a batch cannot be read, by index.
    left_alone: BTreeSet<usize>,
    /// Whether the key map filled up. The round then ends before the first key that did not fit.
    is_map_full: bool,
    /// Index of the current source, while keys are being collected.
    collecting: Option<usize>,
    rewriting: Rewriting,
}

impl Job {
    /// Processes `budget_bytes`, rounded up to the end of a batch. Returns the bytes read and written, and the round's
    /// state.
    ///
    /// # Errors
    /// The directory is fenced.
    pub(super) fn step(
        &mut self,
        engine: &Engine,
        budget_bytes: u64,
    ) -> Result<(u64, Progress), StoreFailure> {
        let (mut used_bytes, mut progress) = (0, Progress::Working);
        while used_bytes < budget_bytes && progress == Progress::Working {
            let is_over = {
                let state = self.core.state.lock();
                state.closed || state.options.compaction.is_none()
            };
            let done = if is_over {
                Err(Stop::Overtaken)
            } else if self.is_survey {
                self.survey(engine, &mut used_bytes)
            } else if self.collecting.is_some() {
                self.collect(engine, &mut used_bytes).map(|()| Progress::Working)
            } else {
                self.rewrite(engine, &mut used_bytes)
            };
            progress = match done {
                Ok(progress) => progress,
                Err(stop) => self.stopped(engine, stop)?,
            };
        }
        Ok((used_bytes, progress))
    }

    /// Handles an interruption. Corruption skips one segment and discards the current group's output. Anything else
    /// ends the round.
    fn stopped(&mut self, engine: &Engine, stop: Stop) -> Result<Progress, StoreFailure> {
        self.reading = None;
        self.discard_output(engine)?;
        let log = self.core.id;
        match stop {
            Stop::Damaged(detail) => {
                tracing::error!(%log, detail, "compaction is skipping a damaged segment");
                engine.compactor.done.segments_left_alone.fetch_add(1, Ordering::Relaxed);
                match &mut self.collecting {
                    // The keys of a skipped segment supersede nothing.
                    Some(at) => {
                        self.left_alone.insert(*at);
                        *at += 1;
                    }
                    // Redo the earlier segments of the group without the corrupt one.
                    None => {
                        self.left_alone.insert(self.rewriting.at);
                        self.next_group(self.rewriting.from);
                    }
                }
                Ok(Progress::Working)
            }
            Stop::Refused(error) => {
                tracing::warn!(%log, %error, "compaction is postponed");
                if error.kind == DiskErrorKind::NoSpace {
                    engine.note_refusal(log);
                }
                Ok(Progress::Ended)
            }
            Stop::Overtaken => Ok(Progress::Ended),
            Stop::Failed(error) => Err(engine.fail(error)),
        }
    }

    fn discard_output(&mut self, engine: &Engine) -> Result<(), StoreFailure> {
        let discarded = self.rewriting.output.take().map_or(Ok(()), |output| output.discard(engine));
        discarded.map_err(|error| engine.fail(error))
    }

    fn next_group(&mut self, from: usize) {
        (self.rewriting.from, self.rewriting.at, self.rewriting.is_changed) = (from, from, false);
    }

    /// Collects the keys of one batch, or advances to the next segment or to the rewrite phase.
    fn collect(&mut self, engine: &Engine, used_bytes: &mut u64) -> Result<(), Stop> {
        let Some(at) = self.collecting else { return Ok(()) };
        let Some(source) = self.sources.get(at).copied() else {
            self.begin_rewriting();
            return Ok(());
        };
        let from = self.keys_from;
        let next = if source.end <= from { None } else { self.next_batch(engine, &source, from)? };
        let Some(batch) = next else {
            (self.reading, self.collecting) = (None, Some(at + 1));
            return Ok(());
        };
        *used_bytes += batch.total_bytes() as u64;
        engine.compactor.done.bytes_read.fetch_add(batch.total_bytes() as u64, Ordering::Relaxed);
        if self.is_of_a_known_producer(&batch) {
            self.recent.note(batch.header());
        }
        if !Round::looks_into(&batch) {
            return Ok(());
        }
        let (newest, mut full_at) = (&mut self.round.newest, None);
        let collected = batch.visit_records(DECOMPRESSED, |record| {
            let offset = Offset(record.offset);
            if let Some(key) = record.key.filter(|_| full_at.is_none() && offset >= from)
                && newest.note(key, offset) == Noted::Full
            {
                full_at = Some(offset);
            }
        });
        collected.map_err(|error| {
            Stop::Damaged(format!("{} at {}: {error}", source.id.base, batch.header().base_offset))
        })?;
        if let Some(full_at) = full_at {
            // Leave the remaining keys for another round.
            (self.round.known_to, self.is_map_full) = (full_at, true);
            self.begin_rewriting();
        }
        Ok(())
    }

    fn is_of_a_known_producer(&self, batch: &Batch) -> bool {
        let producer_id = batch.header().producer_id;
        producer_id >= 0 && self.core.state.lock().producers.know(producer_id)
    }

    /// Returns whether the batch begins a leader epoch. A replica of this log derives its epochs from the batches
    /// alone.
    fn begins_an_epoch(&self, batch: &Batch) -> bool {
        self.core.state.lock().epochs.begins_with(batch.header())
    }

    fn begin_rewriting(&mut self) {
        (self.collecting, self.reading) = (None, None);
        let known_to = self.round.known_to;
        self.sources.retain(|source| source.id.base < known_to);
    }

    /// Rewrites one batch, or ends a segment, a group or the round.
    fn rewrite(&mut self, engine: &Engine, used_bytes: &mut u64) -> Result<Progress, Stop> {
        let at = self.rewriting.at;
        let Some(source) = self.sources.get(at).copied() else {
            self.end_group(engine)?;
            self.finish(engine);
            return Ok(Progress::Finished);
        };
        if !self.goes_into_the_group(at, &source) {
            self.end_group(engine)?;
            // Lost offsets may be restored from a replica, including records that a later tombstone deletes.
            self.round.keeps_tombstones |= self.follows_lost_offsets(at, &source);
            if self.left_alone.contains(&at) {
                self.round.keeps_tombstones = true;
                self.next_group(at + 1);
                return Ok(Progress::Working);
            }
        }
        if self.rewriting.output.is_none() {
            let created = Output::create(engine, &self.core, source.id, source.first_append_ms);
            self.rewriting.output = Some(created.map_err(stop_of)?.ok_or(Stop::Overtaken)?);
        }
        let Some(batch) = self.next_batch(engine, &source, Offset(i64::MIN))? else {
            (self.reading, self.rewriting.at) = (None, at + 1);
            return Ok(Progress::Working);
        };
        *used_bytes += batch.total_bytes() as u64;
        engine.compactor.done.bytes_read.fetch_add(batch.total_bytes() as u64, Ordering::Relaxed);
        *used_bytes += self.rewrite_batch(engine, &source, &batch)?;
        Ok(Progress::Working)
    }

    /// Returns whether a source belongs to the current group or can join it.
    fn goes_into_the_group(&self, at: usize, source: &Source) -> bool {
        let Some(output) = &self.rewriting.output else { return !self.left_alone.contains(&at) };
        let is_begun = self.reading.is_some();
        let fits = joins(output.so_far(), (source.end, source.bytes), self.segment_bytes_max);
        let may_join = || fits && !self.left_alone.contains(&at) && !self.follows_lost_offsets(at, source);
        is_begun || at == self.rewriting.from || may_join()
    }

    /// Returns whether offsets are lost between a source and the previous one. A merged file would read without error,
    /// so the lost offsets would appear to be deleted.
    fn follows_lost_offsets(&self, at: usize, source: &Source) -> bool {
        let before = at.checked_sub(1).and_then(|before| self.sources.get(before));
        let is_between = |end: Offset| {
            let state = self.core.state.lock();
            state.damaged.iter().any(|range| range.from < source.id.base && range.to > end)
        };
        before.is_some_and(|before| is_between(before.end))
    }

    /// Writes what compaction keeps of a batch. Returns the number of bytes written.
    fn rewrite_batch(&mut self, engine: &Engine, source: &Source, batch: &Batch) -> Result<u64, Stop> {
        let fate = self.round.fate(batch).map_err(|error| {
            Stop::Damaged(format!("segment {} at {}: {error}", source.id.base, batch.header().base_offset))
        })?;
        #[cfg(feature = "planted-bugs")]
        let fate = match engine.options.plant {
            Some(crate::options::StorePlant::LastOfKeyDropped) if batch.header().base_offset % 11 == 0 => {
                Retained::Nothing
            }
            _ => fate,
        };
        // A later tombstone may delete a record of this transaction, which is kept.
        self.round.keeps_tombstones |= !Round::looks_into(batch);
        let stays = match fate {
            Retained::Whole => Some(batch.clone()),
            Retained::Rewritten(rewritten) => Some(rewritten),
            Retained::Nothing
                if self.recent.may_hold(batch.header()) && self.is_of_a_known_producer(batch) =>
            {
                Some(batch.emptied())
            }
            Retained::Nothing if self.begins_an_epoch(batch) => Some(batch.emptied().of_nobody()),
            Retained::Nothing => None,
        };
        if let Some(stays) = stays.as_ref().filter(|stays| self.round.may_drop_later(stays)) {
            let added = self.tombstones.add_batch(stays);
            added.map_err(|error| Stop::Damaged(format!("segment {}: {error}", source.id.base)))?;
        }
        let Rewriting { output: Some(output), is_changed, .. } = &mut self.rewriting else { return Ok(0) };
        *is_changed |= stays.as_ref().is_none_or(|stays| stays.bytes() != batch.bytes());
        match stays {
            Some(stays) => {
                output.push(engine, &stays, source.last_append_ms).map_err(stop_of)?;
                Ok(stays.total_bytes() as u64)
            }
            None => {
                output.skip(batch.emptied());
                Ok(0)
            }
        }
    }

    /// Replaces the current group with its output file, if there is one and it differs from the group.
    fn end_group(&mut self, engine: &Engine) -> Result<(), Stop> {
        let (from, at) = (self.rewriting.from, self.rewriting.at);
        let Some(output) = self.rewriting.output.take() else { return Ok(()) };
        let members = self.sources.get(from..at).unwrap_or_default();
        if !self.rewriting.is_changed && members.len() < 2 {
            output.discard(engine).map_err(Stop::Failed)?;
            self.next_group(at);
            return Ok(());
        }
        let append_ms = members.last().map_or(0, |last| last.last_append_ms);
        let before: u64 = members.iter().map(|source| source.bytes).sum();
        let id = output.id();
        let first_append_ms = members.iter().map(|source| source.first_append_ms).min().unwrap_or(0);
        let finished = output.finish(engine, (first_append_ms, append_ms));
        let in_place = finished.map(|segment| {
            let after = segment.bytes;
            engine.put_in_place(&self.core, members, segment).then_some(after)
        });
        if !matches!(in_place, Ok(Some(_))) {
            let name = crate::segment::layout::LogFile::Segment(id);
            engine.files.remove(self.core.id, name).map_err(Stop::Failed)?;
        }
        let after = in_place.map_err(stop_of)?.ok_or(Stop::Overtaken)?;
        let done = &engine.compactor.done;
        done.bytes_written.fetch_add(after, Ordering::Relaxed);
        done.bytes_freed.fetch_add(before.saturating_sub(after), Ordering::Relaxed);
        self.next_group(at);
        Ok(())
    }
}

/// Classifies an I/O error: lack of space before a write is retryable, and any other error fences the directory.
fn stop_of(error: DiskError) -> Stop {
    match error.kind {
        DiskErrorKind::NoSpace if error.operation != "sync" && error.operation != "write" => {
            Stop::Refused(error)
        }
        _ => Stop::Failed(error),
    }
}

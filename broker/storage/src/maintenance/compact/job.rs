//! One compaction round over one log, run in steps. It first collects the keys of the never-compacted part. It then
//! rewrites every closed segment, from the oldest to the last one that the key map covers. A round may stop at any
//! point: the segments swapped in so far remain valid.

mod bounds;
mod reader;
mod survey;

use super::{
    Counters,
    choose::can_merge,
    filter::{DECOMPRESS_LIMIT, Round},
    offset_map::InsertResult,
    recent::RecentBatches,
};
use crate::{
    StoreFailure,
    engine::{Engine, LogCore},
    log::rewrite::{Output, Source},
    options::StoreBug,
    state::tombstones::Tombstones,
};
use cairn_base::ids::{LogId, Offset};
use cairn_disk::{DiskError, DiskErrorKind};
use cairn_record::{Batch, Retained};
use reader::SourceReader;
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
    /// The round stopped early: the log changed or was deleted, or a read failed.
    Aborted,
    /// The round stopped early for lack of space, and has released the space it used.
    OutOfSpace,
}

/// The reason why a step was interrupted.
enum Interruption {
    /// A batch cannot be read.
    Damaged(String),
    /// There is no space, or a read failed. A later round may succeed.
    Postponed(DiskError),
    /// The log changed concurrently.
    Stale,
    Failed(DiskError),
}

/// The group of segments that is being merged into one output file.
struct RewriteGroup {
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
    counters: Arc<Counters>,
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
    reader: Option<SourceReader>,
    /// Sources in which a batch cannot be read, by index.
    skipped_sources: BTreeSet<usize>,
    /// Whether the key map filled up. The round then ends before the first key that did not fit.
    is_map_full: bool,
    /// Index of the current source, while keys are being collected.
    collecting: Option<usize>,
    rewriting: RewriteGroup,
}

impl Job {
    pub(super) fn log(&self) -> LogId {
        self.core.id
    }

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
        let mut used_bytes = 0;
        let mut progress = Progress::Working;
        while used_bytes < budget_bytes && progress == Progress::Working {
            let is_cancelled = {
                let state = self.core.state.lock();
                state.closed || state.options.compaction.is_none() || self.core.is_compaction_paused()
            };
            let result = if is_cancelled {
                Err(Interruption::Stale)
            } else if self.is_survey {
                self.survey(engine, &mut used_bytes)
            } else if self.collecting.is_some() {
                self.collect(engine, &mut used_bytes).map(|()| Progress::Working)
            } else {
                self.rewrite(engine, &mut used_bytes)
            };
            progress = match result {
                Ok(progress) => progress,
                Err(interruption) => self.handle_interruption(engine, interruption)?,
            };
        }
        Ok((used_bytes, progress))
    }

    /// Handles an interruption. Corruption skips one segment and discards the current group's output. Anything else
    /// ends the round.
    fn handle_interruption(
        &mut self,
        engine: &Engine,
        interruption: Interruption,
    ) -> Result<Progress, StoreFailure> {
        self.reader = None;
        self.discard_output(engine)?;
        let log = self.core.id;
        match interruption {
            Interruption::Damaged(detail) => {
                tracing::error!(%log, detail, "compaction is skipping a damaged segment");
                self.counters.segments_left_alone.fetch_add(1, Ordering::Relaxed);
                match &mut self.collecting {
                    // The keys of a skipped segment supersede nothing.
                    Some(at) => {
                        self.skipped_sources.insert(*at);
                        *at += 1;
                    }
                    // Redo the earlier segments of the group without the corrupt one.
                    None => {
                        self.skipped_sources.insert(self.rewriting.at);
                        self.next_group(self.rewriting.from);
                    }
                }
                Ok(Progress::Working)
            }
            Interruption::Postponed(error) => {
                tracing::warn!(%log, %error, "compaction is postponed");
                Ok(if error.kind == DiskErrorKind::NoSpace {
                    Progress::OutOfSpace
                } else {
                    Progress::Aborted
                })
            }
            Interruption::Stale => Ok(Progress::Aborted),
            Interruption::Failed(error) => Err(engine.fail(error)),
        }
    }

    fn discard_output(&mut self, engine: &Engine) -> Result<(), StoreFailure> {
        let discarded = self.rewriting.output.take().map_or(Ok(()), |output| output.discard(engine));
        discarded.map_err(|error| engine.fail(error))
    }

    fn next_group(&mut self, from: usize) {
        self.rewriting.from = from;
        self.rewriting.at = from;
        self.rewriting.is_changed = false;
    }

    /// Collects the keys of one batch, or advances to the next segment or to the rewrite phase.
    fn collect(&mut self, engine: &Engine, used_bytes: &mut u64) -> Result<(), Interruption> {
        let Some(at) = self.collecting else { return Ok(()) };
        let Some(source) = self.sources.get(at).copied() else {
            self.begin_rewriting();
            return Ok(());
        };
        let from = self.keys_from;
        let next = if source.end <= from { None } else { self.next_batch(engine, &source, from)? };
        let Some(batch) = next else {
            self.reader = None;
            self.collecting = Some(at + 1);
            return Ok(());
        };
        *used_bytes += batch.total_bytes() as u64;
        self.counters.bytes_read.fetch_add(batch.total_bytes() as u64, Ordering::Relaxed);
        if self.has_known_producer(&batch) {
            self.recent.record(batch.header());
        }
        let is_aborted = self.round.is_aborted(&batch) && !engine.has_bug(StoreBug::AbortedSupersedes);
        if batch.header().is_control() || is_aborted {
            return Ok(());
        }
        let newest = &mut self.round.newest;
        let mut full_at = None;
        let collected = batch.visit_records(DECOMPRESS_LIMIT, |record| {
            let offset = Offset(record.offset);
            if let Some(key) = record.key.filter(|_| full_at.is_none() && offset >= from)
                && newest.insert(key, offset) == InsertResult::Full
            {
                full_at = Some(offset);
            }
        });
        collected.map_err(|error| {
            Interruption::Damaged(format!("{} at {}: {error}", source.id.base, batch.header().base_offset))
        })?;
        if let Some(full_at) = full_at {
            // Leave the remaining keys for another round.
            self.round.mapped_to = full_at;
            self.is_map_full = true;
            self.begin_rewriting();
        }
        Ok(())
    }

    /// Returns whether the log knows the producer of this data batch.
    fn has_known_producer(&self, batch: &Batch) -> bool {
        let producer_id = batch.header().producer_id;
        producer_id >= 0
            && !batch.header().is_control()
            && self.core.state.lock().producers.contains(producer_id)
    }

    /// Returns whether the batch begins a leader epoch. A replica of this log derives its epochs from the batches
    /// alone.
    fn starts_epoch(&self, batch: &Batch) -> bool {
        self.core.state.lock().epochs.begins_with(batch.header())
    }

    fn begin_rewriting(&mut self) {
        self.collecting = None;
        self.reader = None;
        let known_to = self.round.mapped_to;
        self.sources.retain(|source| source.id.base < known_to);
    }

    /// Rewrites one batch, or ends a segment, a group or the round.
    fn rewrite(&mut self, engine: &Engine, used_bytes: &mut u64) -> Result<Progress, Interruption> {
        let at = self.rewriting.at;
        let Some(source) = self.sources.get(at).copied() else {
            self.end_group(engine)?;
            self.finish(engine);
            return Ok(Progress::Finished);
        };
        if !self.belongs_to_group(at, &source) {
            self.end_group(engine)?;
            // Lost offsets may be restored from a replica, including records that a later tombstone deletes.
            self.round.keeps_tombstones |= self.follows_lost_offsets(at, &source);
            if self.skipped_sources.contains(&at) {
                self.round.keeps_tombstones = true;
                self.next_group(at + 1);
                return Ok(Progress::Working);
            }
        }
        if self.rewriting.output.is_none() {
            let created = Output::create(engine, &self.core, source.id, source.first_append_ms);
            self.rewriting.output = Some(created.map_err(classify_error)?.ok_or(Interruption::Stale)?);
        }
        let Some(batch) = self.next_batch(engine, &source, Offset(i64::MIN))? else {
            self.reader = None;
            self.rewriting.at = at + 1;
            return Ok(Progress::Working);
        };
        *used_bytes += batch.total_bytes() as u64;
        self.counters.bytes_read.fetch_add(batch.total_bytes() as u64, Ordering::Relaxed);
        *used_bytes += self.rewrite_batch(engine, &source, &batch)?;
        Ok(Progress::Working)
    }

    /// Returns whether a source belongs to the current group or can join it.
    fn belongs_to_group(&self, at: usize, source: &Source) -> bool {
        let Some(output) = &self.rewriting.output else { return !self.skipped_sources.contains(&at) };
        let is_begun = self.reader.is_some();
        let (base, output_bytes) = output.base_and_size();
        let fits = can_merge(base, output_bytes, source.end, source.bytes, self.segment_bytes_max);
        let may_join =
            || fits && !self.skipped_sources.contains(&at) && !self.follows_lost_offsets(at, source);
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
    fn rewrite_batch(
        &mut self,
        engine: &Engine,
        source: &Source,
        batch: &Batch,
    ) -> Result<u64, Interruption> {
        let retained = self.round.filter_batch(batch).map_err(|error| {
            Interruption::Damaged(format!(
                "segment {} at {}: {error}",
                source.id.base,
                batch.header().base_offset
            ))
        })?;
        let retained = if engine.has_bug(StoreBug::LastOfKeyDropped) && batch.header().base_offset % 11 == 0 {
            Retained::Nothing
        } else {
            retained
        };
        let kept = match retained {
            Retained::Whole => Some(batch.clone()),
            Retained::Rewritten(rewritten) => Some(rewritten),
            Retained::Nothing
                if self.recent.may_be_recent(batch.header()) && self.has_known_producer(batch) =>
            {
                Some(emptied(batch))
            }
            Retained::Nothing if self.starts_epoch(batch) => Some(emptied(batch).of_nobody()),
            Retained::Nothing => None,
        };
        if let Some(kept) = kept.as_ref().filter(|kept| self.round.may_drop_later(kept)) {
            let added = self.tombstones.add_batch(kept, DECOMPRESS_LIMIT);
            added.map_err(|error| Interruption::Damaged(format!("segment {}: {error}", source.id.base)))?;
        }
        let RewriteGroup { output: Some(output), is_changed, .. } = &mut self.rewriting else { return Ok(0) };
        *is_changed |= kept.as_ref().is_none_or(|kept| kept.bytes() != batch.bytes());
        match kept {
            Some(kept) => {
                output.push(engine, &kept, source.last_append_ms).map_err(classify_error)?;
                Ok(kept.total_bytes() as u64)
            }
            None => {
                output.skip(emptied(batch));
                Ok(0)
            }
        }
    }

    /// Replaces the current group with its output file, if there is one and it differs from the group.
    fn end_group(&mut self, engine: &Engine) -> Result<(), Interruption> {
        let from = self.rewriting.from;
        let at = self.rewriting.at;
        let Some(output) = self.rewriting.output.take() else { return Ok(()) };
        let members = self.sources.get(from..at).unwrap_or_default();
        if !self.rewriting.is_changed && members.len() < 2 {
            output.discard(engine).map_err(Interruption::Failed)?;
            self.next_group(at);
            return Ok(());
        }
        let append_ms = members.last().map_or(0, |last| last.last_append_ms);
        let before: u64 = members.iter().map(|source| source.bytes).sum();
        let id = output.id();
        let first_append_ms = members.iter().map(|source| source.first_append_ms).min().unwrap_or(0);
        // Sync before the swap: the next checkpoint lists the new file without syncing it, and removes the old ones.
        let finished = output.finish(engine, first_append_ms, append_ms);
        let installed = finished.map(|segment| {
            let after = segment.bytes;
            engine.install_segment(&self.core, members, segment).then_some(after)
        });
        if !matches!(installed, Ok(Some(_))) {
            let name = crate::segment::layout::LogFile::Segment(id);
            engine.files.remove(self.core.id, name).map_err(Interruption::Failed)?;
        }
        let after = installed.map_err(classify_error)?.ok_or(Interruption::Stale)?;
        let counters = &self.counters;
        counters.bytes_written.fetch_add(after, Ordering::Relaxed);
        counters.bytes_freed.fetch_add(before.saturating_sub(after), Ordering::Relaxed);
        self.next_group(at);
        Ok(())
    }
}

/// Returns a batch without its records, which belongs to no transaction.
fn emptied(batch: &Batch) -> Batch {
    batch.emptied().without_transaction()
}

/// Classifies an I/O error: lack of space before a write is retryable, and any other error fences the directory.
fn classify_error(error: DiskError) -> Interruption {
    match error.kind {
        DiskErrorKind::NoSpace if error.operation != "sync" && error.operation != "write" => {
            Interruption::Postponed(error)
        }
        _ => Interruption::Failed(error),
    }
}

//! One compaction round over one log, run in steps. It first collects the keys of the never-compacted part. It then
//! reads every closed segment, from the oldest to the last one that the keys cover, and rewrites those that change or can be
//! merged. A round may stop at any point: the segments swapped in so far remain valid.

mod bounds;
mod collect;
mod erase;
mod reader;
mod survey;

use super::{
    Counters,
    choose::{Task, can_merge},
    filter::{DECOMPRESS_LIMIT, Round, Superseded},
    recent::RecentBatches,
    spill::Spill,
};
use crate::{
    StoreFailure,
    engine::{Engine, LogCore},
    log::rewrite::{Output, Source},
    options::StoreBug,
    state::{LogState, tail_readers::TailPin, tombstones::Tombstones},
};
use cairn_base::ids::{LogId, Offset};
use cairn_disk::{DiskError, DiskErrorKind};
use cairn_record::{Batch, Retained};
use collect::Collection;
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
    /// An erasure has ended.
    Erased,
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
    /// `None` while the group is one segment in which nothing has changed.
    output: Option<Output>,
}

/// One compaction round, survey or erasure.
pub(super) struct Job {
    core: Arc<LogCore>,
    counters: Arc<Counters>,
    sources: Vec<Source>,
    /// Where the keys are collected from: the beginning of the uncompacted part, unless `is_resumed`.
    keys_from: Offset,
    /// An upper bound of the number of keys from there on.
    keys_max: u64,
    /// The job's part of the compactor's memory.
    pub(super) memory_bytes: usize,
    spill: Option<Spill>,
    /// It continues a round that skipped a segment and filled its key map, so it does not know all uncompacted keys.
    is_resumed: bool,
    task: Task,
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
    is_collecting: bool,
    collection: Collection,
    rewriting: RewriteGroup,
    /// Whether the job has replaced segments since the compactor last cleared this.
    pub(super) has_replaced: bool,
    /// A survey reads whole segments, and so may read uncommitted batches.
    _pin: Option<TailPin>,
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
            let is_allowed = self.is_allowed(&self.core.state.lock());
            let result = match self.task {
                _ if !is_allowed => Err(Interruption::Stale),
                Task::Erase(start) => self.erase(engine, start, &mut used_bytes),
                _ if self.core.is_compaction_paused() => Err(Interruption::Stale),
                Task::Survey => self.survey(engine, &mut used_bytes),
                Task::Round if self.is_collecting => {
                    self.collect(engine, &mut used_bytes).map(|()| Progress::Working)
                }
                Task::Round => self.rewrite(engine, &mut used_bytes),
            };
            used_bytes += self.spill.as_mut().map_or(0, Spill::take_used_bytes);
            progress = match result {
                Ok(progress) => progress,
                Err(interruption) => self.handle_interruption(engine, interruption)?,
            };
        }
        Ok((used_bytes, progress))
    }

    /// Returns whether the log still lets this job remove records.
    fn is_allowed(&self, state: &LogState) -> bool {
        !state.closed
            && match self.task {
                Task::Round | Task::Survey => state.options.compaction.is_some(),
                Task::Erase(start) => start <= state.start,
            }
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
            Interruption::Damaged(detail) if let Task::Erase(start) = self.task => {
                tracing::error!(%log, detail, "cannot erase the deleted records of a corrupt segment");
                self.counters.segments_left_alone.fetch_add(1, Ordering::Relaxed);
                Ok(self.end_erasure(start))
            }
            Interruption::Damaged(detail) => {
                let at = if self.is_collecting { self.collection.at } else { self.rewriting.at };
                if self.skipped_sources.insert(at) {
                    tracing::error!(%log, detail, "compaction is skipping a damaged segment");
                    self.counters.segments_left_alone.fetch_add(1, Ordering::Relaxed);
                }
                if self.is_collecting {
                    // The remaining keys of a skipped segment supersede nothing.
                    self.collection.at += 1;
                } else {
                    // Redo the earlier segments of the group without the corrupt one.
                    self.next_group(self.rewriting.from);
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

    /// Rewrites one batch, or ends a segment, a group or the round.
    fn rewrite(&mut self, engine: &Engine, used_bytes: &mut u64) -> Result<Progress, Interruption> {
        let at = self.rewriting.at;
        let Some(source) = self.sources.get(at).copied() else {
            self.end_group(engine)?;
            self.finish(engine);
            return Ok(Progress::Finished);
        };
        if self.reader.is_none() && !self.continues_output(at) {
            self.end_group(engine)?;
            // Lost offsets may be restored from a replica, including records that a later tombstone deletes.
            self.round.keeps_tombstones |= self.follows_lost_offsets(at, &source);
            if self.skipped_sources.contains(&at) {
                self.round.keeps_tombstones = true;
                self.next_group(at + 1);
                return Ok(Progress::Working);
            }
            self.next_group(at);
            if self.can_join(at + 1, source.id.base, source.bytes) {
                self.begin_output(engine, &source)?;
            }
        }
        let Some(batch) = self.next_batch(engine, &source, used_bytes)? else {
            self.reader = None;
            self.rewriting.at = at + 1;
            return Ok(Progress::Working);
        };
        if self.load_superseded(&batch)? {
            *used_bytes += self.rewrite_batch(engine, &source, &batch)?;
        } else if let Some(reader) = &mut self.reader {
            reader.put_back(batch);
        }
        Ok(Progress::Working)
    }

    /// Reads at most one block of the spill. Returns whether the round knows all superseded records of the batch.
    fn load_superseded(&mut self, batch: &Batch) -> Result<bool, Interruption> {
        let Some(spill) = &mut self.spill else { return Ok(true) };
        let Superseded::Listed(window) = &mut self.round.superseded else { return Ok(true) };
        let offsets = batch.header().base_offset..batch.header().next_offset();
        spill.load_superseded(offsets, window).map_err(Interruption::Postponed)
    }

    /// Creates the group's output, and returns to the beginning of its first source.
    fn begin_output(&mut self, engine: &Engine, source: &Source) -> Result<(), Interruption> {
        let created = Output::create(engine, &self.core, source.id, source.first_append_ms);
        self.rewriting.output = Some(created.map_err(classify_error)?.ok_or(Interruption::Stale)?);
        self.reader = None;
        Ok(())
    }

    /// Returns whether a source goes into the output that is being written.
    fn continues_output(&self, at: usize) -> bool {
        let output = self.rewriting.output.as_ref().map(Output::base_and_size);
        output.is_some_and(|(base, bytes)| at == self.rewriting.from || self.can_join(at, base, bytes))
    }

    /// Returns whether a source can join a group that has this base offset and size.
    fn can_join(&self, at: usize, base: Offset, bytes: u64) -> bool {
        self.sources.get(at).is_some_and(|source| {
            can_merge(base, bytes, source.end, source.bytes, self.segment_bytes_max)
                && !self.skipped_sources.contains(&at)
                && !self.follows_lost_offsets(at, source)
        })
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

    /// Writes what compaction keeps of a batch, or begins the output at a segment's first change. Returns the bytes written.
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
        let Some(output) = &mut self.rewriting.output else {
            // An output would end with this batch's header in any case.
            let is_last = self.reader.as_ref().is_some_and(|reader| reader.is_at_end(source));
            let kept = kept.or_else(|| is_last.then(|| emptied(batch)));
            if kept.is_none_or(|kept| kept.bytes() != batch.bytes()) {
                self.begin_output(engine, source)?;
            }
            return Ok(0);
        };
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

    /// Replaces the current group with its output file, if there is one.
    fn end_group(&mut self, engine: &Engine) -> Result<(), Interruption> {
        let from = self.rewriting.from;
        let at = self.rewriting.at;
        let Some(output) = self.rewriting.output.take() else { return Ok(()) };
        let members = self.sources.get(from..at).unwrap_or_default();
        let append_ms = members.last().map_or(0, |last| last.last_append_ms);
        let before: u64 = members.iter().map(|source| source.bytes).sum();
        let id = output.id();
        let first_append_ms = members.iter().map(|source| source.first_append_ms).min().unwrap_or(0);
        // Sync before the swap: the next checkpoint lists the new file without syncing it, and removes the old ones.
        let finished = output.finish(engine, first_append_ms, append_ms);
        let installed = finished.map(|segment| {
            let after = segment.bytes;
            engine
                .install_segment(&self.core, members, segment, |state| self.is_allowed(state))
                .then_some(after)
        });
        if !matches!(installed, Ok(Some(_))) {
            let name = crate::segment::layout::LogFile::Segment(id);
            engine.files.remove(self.core.id, name).map_err(Interruption::Failed)?;
        }
        let after = installed.map_err(classify_error)?.ok_or(Interruption::Stale)?;
        self.has_replaced = true;
        let counters = &self.counters;
        counters.bytes_written.fetch_add(after, Ordering::Relaxed);
        counters.bytes_freed.fetch_add(before.saturating_sub(after), Ordering::Relaxed);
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

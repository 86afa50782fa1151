//! The output files of a repair. Nothing refers to them until they are swapped in, and dropping them removes them.

use crate::{
    RepairError,
    engine::{Engine, LogCore},
    log::rewrite::Output,
    segment::{
        Segment,
        layout::{LogFile, SegmentId},
    },
};
use cairn_base::ids::Offset;
use cairn_disk::{DiskError, DiskErrorKind, DiskResult};
use cairn_record::Batch;
use std::sync::Arc;

/// Properties that the new files inherit from the replaced segments.
#[derive(Clone, Copy, Debug)]
pub(super) struct Replaced {
    /// Base offset of the first replaced segment, and the highest version among the replaced segments.
    pub(super) first: SegmentId,
    /// Append times of the first and the last replaced batch.
    pub(super) appended_ms: (i64, i64),
    /// Maximum size of an output file.
    pub(super) segment_bytes_max: u64,
}

/// A sequence of output files, written in order.
pub(super) struct Outputs {
    engine: Arc<Engine>,
    core: Arc<LogCore>,
    replaced: Replaced,
    finished: Vec<Segment>,
    writing: Option<Output>,
}

impl Outputs {
    pub(super) fn new(engine: &Arc<Engine>, core: &Arc<LogCore>, replaced: Replaced) -> Self {
        let engine = Arc::clone(engine);
        let core = Arc::clone(core);
        Self { engine, core, replaced, finished: Vec::new(), writing: None }
    }

    /// Appends a batch.
    ///
    /// # Errors
    /// An I/O operation failed, or the log was deleted.
    pub(super) fn push(&mut self, batch: &Batch) -> Result<(), RepairError> {
        let Replaced { first, appended_ms: (first_ms, last_ms), segment_bytes_max } = self.replaced;
        let is_full = |output: &Output| {
            let (_, bytes) = output.base_and_size();
            bytes > 0 && bytes.saturating_add(batch.total_bytes() as u64) > segment_bytes_max
        };
        if self.writing.as_ref().is_some_and(is_full) {
            self.finish()?;
        }
        let mut output = match self.writing.take() {
            Some(output) => output,
            None => {
                let base =
                    if self.finished.is_empty() { first.base } else { Offset(batch.header().base_offset) };
                let id = SegmentId { base, ..first };
                let created = Output::create(&self.engine, &self.core, id, first_ms);
                created.map_err(|error| self.classify_error(error))?.ok_or(RepairError::Closed)?
            }
        };
        let pushed = output.push(&self.engine, batch, last_ms);
        self.writing = Some(output);
        pushed.map_err(|error| self.classify_error(error))
    }

    /// Returns the end offset of the last batch.
    pub(super) fn end(&self) -> Option<Offset> {
        self.writing.as_ref().map(Output::end).or(self.finished.last().map(|last| last.end))
    }

    fn end_file(&mut self) -> DiskResult<()> {
        let Some(output) = self.writing.take() else { return Ok(()) };
        let id = output.id();
        let (first_ms, last_ms) = self.replaced.appended_ms;
        match output.finish(&self.engine, first_ms, last_ms) {
            Ok(segment) => {
                self.finished.push(segment);
                Ok(())
            }
            Err(error) => {
                self.remove(id);
                Err(error)
            }
        }
    }

    /// Writes and syncs the remaining data.
    ///
    /// # Errors
    /// An I/O operation failed.
    pub(super) fn finish(&mut self) -> Result<(), RepairError> {
        self.end_file().map_err(|error| self.classify_error(error))
    }

    /// Classifies an I/O error: lack of space before a write is retryable, and any other error fences the directory.
    fn classify_error(&self, error: DiskError) -> RepairError {
        match error.kind {
            DiskErrorKind::NoSpace if error.operation != "sync" && error.operation != "write" => {
                RepairError::NoSpace(Arc::new(error))
            }
            _ => RepairError::Failed(self.engine.fail(error)),
        }
    }

    /// Returns whether there are no completed files.
    pub(super) fn is_empty(&self) -> bool {
        self.finished.is_empty()
    }

    /// Transfers the files to the log, so that dropping `self` no longer removes them.
    pub(super) fn take_finished(&mut self) -> Vec<Segment> {
        std::mem::take(&mut self.finished)
    }

    fn remove(&self, id: SegmentId) {
        if let Err(error) = self.engine.files.remove(self.core.id, LogFile::Segment(id)) {
            // No checkpoint lists the file, so the next startup removes it.
            tracing::debug!(%error, "cannot remove an unused repair file, leaving it until the next startup");
        }
    }
}

impl Drop for Outputs {
    fn drop(&mut self) {
        let writing = self.writing.take().map(|output| output.id());
        for id in writing.into_iter().chain(self.finished.iter().map(Segment::id)) {
            self.remove(id);
        }
    }
}

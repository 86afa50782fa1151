//! Writes the checkpoint file, and syncs the files that it depends on.

use super::plan::{CheckpointPlan, DirtySegment};
use crate::{
    engine::Engine,
    load::PIECE_BYTES,
    segment::{
        layout::{LOGS_DIRECTORY, TEMPORARY_SUFFIX},
        unsynced::VERIFY,
    },
    state::checkpoint::{CHECKPOINT_FILE, Checkpoint},
};
use cairn_disk::{Caching, DiskCall, DiskError, DiskErrorKind, DiskResult, OpenMode};
use std::path::Path;

/// The committer has started the write-back of all but about this many bytes of a segment.
const UNSTARTED_BYTES: u64 = 64 << 10;

/// Whether a later checkpoint may repeat what failed.
pub(super) fn is_retryable(error: &DiskError) -> bool {
    match error.kind {
        DiskErrorKind::NoSpace | DiskErrorKind::TooLarge => error.operation != "sync",
        DiskErrorKind::NoMemory => error.operation == VERIFY,
        _ => false,
    }
}

impl Engine {
    /// Makes the files in the logs' directories durable. The syncs run together, so that they share the file system's commits.
    pub(super) fn make_durable(&self, plans: &[CheckpointPlan]) -> DiskResult<()> {
        // Fence at once, because the call may return another log's error, which may be retryable.
        let fence = |error: &DiskError| {
            if !is_retryable(error) {
                self.fail(error.clone());
            }
        };
        let calls = plans
            .iter()
            .filter(|plan| plan.has_files())
            .map(|plan| -> DiskCall<'_> { Box::new(move || self.sync_log(plan).inspect_err(fence)) });
        self.files.disk.together(&calls.collect::<Vec<_>>())
    }

    /// Replaces the checkpoint file. With `needs_dir_sync`, first makes the names of the logs' directories durable.
    pub(super) fn write_checkpoint_file(
        &self,
        checkpoint: &Checkpoint,
        needs_dir_sync: bool,
    ) -> DiskResult<()> {
        let store = &self.files.path;
        checkpoint.check_size(store)?;
        if needs_dir_sync {
            self.files.disk.sync_dir(&store.join(LOGS_DIRECTORY))?;
        }
        let content = checkpoint.encode_file();
        self.reserve.with_space(|| {
            self.replace_file(store, CHECKPOINT_FILE, &content)?;
            self.files.disk.sync_dir(store)
        })
    }

    /// Replaces a file atomically. The caller syncs the directory.
    fn replace_file(&self, directory: &Path, name: &str, content: &[u8]) -> DiskResult<()> {
        let temporary = directory.join(format!("{name}{TEMPORARY_SUFFIX}"));
        let file = self.files.disk.open(&temporary, OpenMode::CreateOrTruncate, Caching::Buffered)?;
        file.allocate(0, content.len() as u64)?;
        // A commit waits for all that the disk has accepted, so the disk gets one piece at a time.
        for (index, piece) in content.chunks(PIECE_BYTES).enumerate() {
            let position = (index * PIECE_BYTES) as u64;
            file.write_at(position, &[piece])?;
            if piece.len() == PIECE_BYTES {
                file.start_writeback(position, piece.len() as u64)?;
                file.finish_writeback(position, piece.len() as u64)?;
            }
        }
        self.journal.monitor().record_transfer(content.len() as u64);
        // Sync before the rename, or a power failure could replace a file that the last checkpoint needs with a torn one.
        file.sync_data()?;
        self.files.disk.rename(&temporary, &directory.join(name))
    }

    fn sync_log(&self, plan: &CheckpointPlan) -> DiskResult<()> {
        for dirty in &plan.dirty {
            self.sync_segment(plan, dirty)?;
        }
        if !plan.small_files.is_empty() {
            // A log that was reset has producer state before it has a record.
            let mut state = plan.core.state.lock();
            self.reserve.with_space(|| self.files.ensure_directory(plan.log, &mut state.has_directory))?;
        }
        let directory = self.files.directory(plan.log);
        for (file, content) in &plan.small_files {
            self.reserve.with_space(|| self.replace_file(&directory, &file.name(), content))?;
        }
        if plan.needs_dir_sync {
            self.files.disk.sync_dir(&directory)?;
        }
        Ok(())
    }

    /// Syncs the file that currently holds a segment. If the file is gone, it was truncated or deleted concurrently, or
    /// is known to be missing; a frame or a corrupt range records that.
    fn sync_segment(&self, plan: &CheckpointPlan, dirty: &DirtySegment) -> DiskResult<()> {
        let open = match dirty.open.upgrade() {
            Some(open) => open,
            None => match self.files.open_segment(plan.log, dirty.id) {
                Err(error) if error.kind == DiskErrorKind::NotFound => return Ok(()),
                other => other.inspect(|open| self.files.evict(open))?,
            },
        };
        if dirty.sealed && open.file.len()? > dirty.bytes {
            open.file.set_len(dirty.bytes)?;
        }
        if !open.is_in_place() {
            self.journal.monitor().record_transfer(dirty.unsynced_bytes.min(UNSTARTED_BYTES));
        }
        open.sync()?;
        dirty.writes.verify(&open.file, &(dirty.id.base..dirty.end)).or_else(|error| {
            // A new segment may have taken the name of a deleted one.
            let state = plan.core.state.lock();
            if state.closed || dirty.end <= state.start { Ok(()) } else { Err(error) }
        })
    }
}

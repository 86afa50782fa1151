//! Shortens the file of the segment that a truncation splits. Bytes that a reader may hold are never overwritten. If
//! [no reader](crate::state::tail_readers) can hold the removed batches, the file is shortened in place. Otherwise its retained
//! prefix is copied to a new file, which takes the old file's name.
//!
//! The copy is always allocated before the truncate frame, when a full disk can still reject the truncation, because a reader may
//! arrive while the frame is synced. If it is already needed, it is also filled then, with the log's state unlocked.

use super::prefix::copy_prefix;
use crate::{
    TruncateError,
    engine::Engine,
    segment::{Segment, layout::TEMPORARY_SUFFIX},
    state::LogState,
};
use cairn_base::ids::{LogId, Offset};
use cairn_disk::{Caching, DiskFile, DiskResult, OpenMode};
use parking_lot::MutexGuard;
use std::sync::{Arc, Weak};

/// A prepared shortening of one segment.
pub(super) struct Shortening {
    /// It has a temporary name, so the next startup removes it at the latest.
    copy: Arc<dyn DiskFile>,
    /// Whether the copy has the retained prefix, and is synced.
    is_filled: bool,
}

impl Shortening {
    /// Prepares a truncation to offset `end`, at byte `position`. Returns `None` if it splits no segment. The caller holds the log's
    /// write lock, which keeps the segment unchanged while `state` is unlocked.
    ///
    /// # Errors
    /// The disk is full, or has failed.
    pub(super) fn prepare(
        engine: &Engine,
        log: LogId,
        state: &mut MutexGuard<'_, LogState>,
        end: Offset,
        position: u64,
    ) -> Result<Option<Self>, TruncateError> {
        let files = &engine.files;
        let high_watermark = state.high_watermark;
        let has_readers = state.tail_readers.may_reach(end, high_watermark);
        let is_split = |segment: &&mut Segment| segment.base < end && end < segment.end;
        let kept = state.segments.iter_mut().find(is_split).filter(|_| position > 0);
        let Some(segment) = kept else { return Ok(None) };
        let path = files.directory(log).join(format!("{}{TEMPORARY_SUFFIX}", segment.name().name()));
        let allocated = engine.reserve.with_space(|| {
            let source = segment.file(files, log)?;
            let copy = files.disk.open(&path, OpenMode::CreateOrTruncate, Caching::Buffered)?;
            copy.allocate(0, position)?;
            Ok((source, copy))
        });
        let prepared = allocated.and_then(|(source, copy)| {
            // Shortening a file in place rewrites its last page, which must be readable.
            let is_filled = has_readers || source.file.prefault(position - 1, 1).is_err();
            if is_filled {
                // A checkpoint that waited for this log would delay every other log's truncation.
                MutexGuard::unlocked(state, || fill(engine, &*copy, &*source.file, position))?;
            }
            Ok(Some(Self { copy, is_filled }))
        });
        prepared.map_err(|error| {
            if let Err(error) = files.disk.remove_file(&path) {
                tracing::debug!(%error, "cannot remove the copy made for a rejected truncation");
            }
            engine.truncate_error(error)
        })
    }

    /// Durably reduces the segment's file to its published length, which the caller has lowered. The caller syncs the directory.
    pub(super) fn apply(
        self,
        engine: &Engine,
        log: LogId,
        segment: &mut Segment,
        has_readers: bool,
    ) -> DiskResult<()> {
        let Self { copy, is_filled } = self;
        let files = &engine.files;
        let open = segment.file(files, log)?;
        if is_filled || has_readers {
            if !is_filled {
                fill(engine, &*copy, &*open.file, segment.bytes)?;
            }
            files.disk.rename(copy.path(), &files.file(log, segment.name()))?;
            segment.writes.record_copy();
        } else {
            // Free the copy first, because a copy-on-write file needs space for its last page.
            files.disk.remove_file(copy.path())?;
            drop(copy);
            engine.reserve.with_space(|| open.file.set_len(segment.bytes))?;
            open.sync()?;
            segment.writes.record_sync();
        }
        files.evict(&open);
        segment.open = Weak::new();
        segment.generation = files.next_generation();
        segment.synced_bytes = segment.bytes;
        Ok(())
    }
}

/// Needs the reserve only on a full file system that ignores allocation, such as ZFS.
fn fill(engine: &Engine, copy: &dyn DiskFile, source: &dyn DiskFile, bytes: u64) -> DiskResult<()> {
    engine.reserve.with_space(|| {
        copy_prefix(source, copy, bytes)?;
        copy.sync_data()
    })
}

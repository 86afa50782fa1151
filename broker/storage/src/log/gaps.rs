//! Finds the [checksums](crate::segment::index::gaps) that a scan of a segment with gaps needs. They are in the log's state, in the
//! open segment's index, or only in the index file.

use super::rewrite::Source;
use crate::{
    engine::{Engine, LogCore},
    segment::{
        INDEX_BYTES_MAX,
        files::SegmentFiles,
        index::{Index, gaps::Interval},
        layout::{LogFile, SegmentId},
        scan::{Paging, WalkError},
    },
};
use cairn_base::ids::LogId;
use cairn_disk::{DiskResult, read_file};
use std::sync::OnceLock;

/// The checksums of one segment, as it was when a scan began.
pub(crate) struct GapChecksums {
    source: Source,
    /// The index file, once this scan has needed it. `None` if it is corrupt.
    from_file: OnceLock<Option<Box<Index>>>,
}

impl GapChecksums {
    pub(crate) fn new(source: Source) -> Self {
        Self { source, from_file: OnceLock::new() }
    }

    /// Returns the interval that holds `position`, or `None` if it has no checksums. The log's state must not be locked.
    ///
    /// # Errors
    /// `WouldBlock` also if the segment was replaced.
    pub(crate) fn interval_at(
        &self,
        engine: &Engine,
        core: &LogCore,
        paging: Paging,
        position: u64,
    ) -> Result<Option<Interval>, WalkError> {
        let Some(end) = self.source.end_boundary else { return Ok(None) };
        let mut state = match paging {
            Paging::Resident => core.try_lock_state().ok_or(WalkError::WouldBlock)?,
            Paging::Read => core.state.lock(),
        };
        let segment = state.segment_of_base(self.source.id.base);
        let segment =
            segment.filter(|segment| self.source.is_prefix_of(segment)).ok_or(WalkError::WouldBlock)?;
        let first_in_memory = segment.index.boundary(0);
        if segment.index_complete
            || segment.index.gap_checksum().is_none()
            || first_in_memory.is_some_and(|first| first.position <= position)
        {
            return Ok(segment.index.interval_at(position, end));
        }
        let end = first_in_memory.filter(|first| first.position < end.position).unwrap_or(end);
        let entries_on_disk = segment.index_on_disk;
        let open = segment.opened();
        drop(state);
        // The file may have grown since an earlier read cached it.
        let is_current = |index: &&Index| index.len() >= entries_on_disk;
        if let Some(cached) =
            open.as_ref().and_then(|open| open.index.get()).map(|index| &**index).filter(is_current)
        {
            return Ok(cached.interval_at(position, end));
        }
        if self.from_file.get().is_none() {
            if paging == Paging::Resident {
                return Err(WalkError::WouldBlock);
            }
            let mut index = read_index(&engine.files, core.id, self.source.id).map_err(WalkError::Disk)?;
            // The file may have extra entries: see `Segment::load_index`.
            let index = index.take_if(|index| index.keep_first(entries_on_disk));
            self.from_file.get_or_init(|| index.map(Box::new));
        }
        let from_file = self.from_file.get().and_then(Option::as_deref).filter(is_current);
        Ok(from_file.and_then(|index| index.interval_at(position, end)))
    }
}

/// Reads a segment's index file. Returns `None` if it is missing or corrupt.
///
/// # Errors
/// An I/O error that does not imply corruption.
pub(super) fn read_index(files: &SegmentFiles, log: LogId, id: SegmentId) -> DiskResult<Option<Index>> {
    let path = files.file(log, LogFile::Index(id));
    let problem = match read_file(&*files.disk, &path, INDEX_BYTES_MAX) {
        Ok(content) => match Index::decode_file(&content, id.base, files.index_interval_bytes) {
            Ok((index, _)) => return Ok(Some(index)),
            Err(error) => error.to_string(),
        },
        Err(error) if error.implies_corruption() => error.to_string(),
        Err(error) => return Err(error),
    };
    tracing::warn!(file = %path.display(), problem, "cannot load the index file, rebuilding the index from the batches");
    Ok(None)
}

//! Copies batches to quarantine before a truncation that may drop acknowledged records.

use crate::{
    Log, ReadError, Residency, TruncateError, Urgency,
    engine::reserve::{CHUNK_BYTES_MIN, Claim},
    segment::layout::{LogFile, QUARANTINE_DIRECTORY, SegmentId, TEMPORARY_SUFFIX},
};
use cairn_base::ids::{LeaderEpoch, Offset};
use cairn_disk::{Caching, DiskError, DiskResult, OpenMode};
use std::path::{Path, PathBuf};

/// Bytes read per step.
const READ_BYTES: usize = 4 << 20;

impl Log {
    /// Durably copies the batches from `from` on to quarantine, but at most those of the last segment, so that a long tail
    /// needs little extra space. Returns the first offset of the copy, and its file. `leader_epoch` is the current one, and
    /// distinguishes the copies of one offset. The caller must prevent appends.
    ///
    /// The copy is permanent, so it may use the reserve only if it is short and the partition waits for this replica. The
    /// deletions that would free space wait too.
    ///
    /// # Errors
    /// The copy is incomplete. The log is unchanged.
    pub fn quarantine_tail(
        &self,
        from: Offset,
        leader_epoch: LeaderEpoch,
        urgency: Urgency,
    ) -> Result<(Offset, PathBuf), TruncateError> {
        let engine = &*self.engine;
        let disk = &*engine.files.disk;
        let state = self.core.state.lock();
        let last = state.segments.iter().rfind(|segment| segment.base < state.end);
        let from = last.map_or(from, |segment| segment.base.max(from)).max(state.start);
        drop(state);
        let quarantine = engine.files.path.join(QUARANTINE_DIRECTORY);
        let directory = quarantine.join(format!("truncated-{}-epoch-{leader_epoch}", self.core.id));
        let name = LogFile::Segment(SegmentId::original(from)).name();
        let file = directory.join(&name);
        let temporary = directory.join(format!("{name}{TEMPORARY_SUFFIX}"));
        let claim = match urgency {
            Urgency::Backlog => None,
            Urgency::Awaited => Some(Claim::Marker),
            Urgency::BlocksDecisions => Some(Claim::Decision),
        };
        let write = || {
            self.with_claim(claim, CHUNK_BYTES_MIN, || disk.create_dir(&quarantine))?;
            self.with_claim(claim, CHUNK_BYTES_MIN, || disk.create_dir(&directory))?;
            // The file exists if the truncation failed after an earlier call.
            if !disk.exists(&file)? {
                self.copy_batches(from, &temporary, claim)?;
                self.with_claim(claim, 0, || disk.rename(&temporary, &file))?;
            }
            [&directory, &quarantine, &engine.files.path].into_iter().try_for_each(|path| disk.sync_dir(path))
        };
        if let Err(cause) = write() {
            if let Err(error) = disk.remove_file(&temporary) {
                tracing::debug!(%error, "cannot remove an incomplete copy from quarantine");
            }
            return Err(engine.truncate_error(cause));
        }
        Ok((from, file))
    }

    /// Writes the readable batches from `offset` on to a new file, and syncs it.
    fn copy_batches(&self, mut offset: Offset, path: &Path, claim: Option<Claim>) -> DiskResult<()> {
        let create = || self.engine.files.disk.open(path, OpenMode::CreateOrTruncate, Caching::Buffered);
        let target = self.with_claim(claim, CHUNK_BYTES_MIN, create)?;
        let end = self.end();
        let mut position = 0;
        while offset < end {
            let next = match self.read(offset, end, READ_BYTES, Residency::MayBlock) {
                Ok(run) if run.bytes.is_empty() => run.next_offset,
                Ok(run) => {
                    let bytes = run.bytes.len() as u64;
                    // A copy that fails later would leave the reserved space to other programs.
                    let claim = claim.filter(|_| run.next_offset >= end);
                    self.with_claim(claim, bytes, || target.allocate(position, bytes))?;
                    target.write_at(position, &[&run.bytes])?;
                    position += bytes;
                    run.next_offset
                }
                Err(ReadError::Damaged { to, .. }) => to,
                Err(ReadError::OutOfRange { start, .. }) => start,
                Err(ReadError::Disk(error)) => return Err(DiskError::clone(&error)),
                Err(ReadError::Closed | ReadError::WouldBlock) => end,
            };
            offset = if next > offset { next } else { end };
        }
        target.sync_data()
    }

    /// `run` must not read the log, because the reserve is locked after a log's state.
    fn with_claim<T>(
        &self,
        claim: Option<Claim>,
        bytes: u64,
        mut run: impl FnMut() -> DiskResult<T>,
    ) -> DiskResult<T> {
        match claim {
            Some(claim) => self.engine.reserve.with_claim(claim, bytes, run),
            None => run(),
        }
    }
}

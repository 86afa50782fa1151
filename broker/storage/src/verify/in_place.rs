//! Verifies in-place batches, for which the journal's tail holds only the location and header. Each must be in its
//! segment as its frame describes.

use super::Verification;
use crate::{
    OpenError, VerifyDamage,
    journal::frame::FrameBody,
    segment::layout::{LogFile, SegmentId, log_directory},
};
use bytes::Bytes;
use cairn_base::ids::{LogId, Offset};
use cairn_disk::{Caching, DiskError, DiskErrorKind, DiskFile, OpenMode};
use cairn_record::{Batch, BatchHeader};
use std::{path::Path, sync::Arc};

/// An in-place batch as described by its frame.
pub(super) struct InPlaceBatch {
    pub(super) log: LogId,
    pub(super) sequence: u64,
    segment_base: Offset,
    position: u64,
    header: BatchHeader,
}

impl InPlaceBatch {
    /// Returns the batch if `body` is an in-place frame.
    pub(super) fn of(log: LogId, sequence: u64, body: &FrameBody) -> Option<Self> {
        let FrameBody::InPlace { segment_base, position, header } = *body else { return None };
        Some(Self { log, sequence, segment_base, position, header })
    }

    /// Returns whether a log with this start and end still contains the batch.
    pub(super) fn is_within(&self, start: Offset, end: Offset) -> bool {
        self.header.next_offset() > start.get() && self.header.base_offset < end.get()
    }

    fn is_intact_in(&self, file: &dyn DiskFile) -> Result<bool, DiskError> {
        let mut bytes = vec![0; self.header.total_bytes()];
        let read = file.read_at(self.position, &mut bytes)?;
        bytes.truncate(read);
        let batch = Batch::parse(Bytes::from(bytes));
        Ok(batch.is_ok_and(|batch| *batch.header() == self.header && batch.crc_ok()))
    }
}

/// Reads and verifies the batches, which are in frame order.
pub(super) fn verify<'a>(
    verification: &mut Verification<'_>,
    store: &Path,
    batches: impl Iterator<Item = &'a InPlaceBatch>,
) -> Result<(), OpenError> {
    let mut last: Option<Arc<dyn DiskFile>> = None;
    for batch in batches {
        let name = LogFile::Segment(SegmentId::original(batch.segment_base)).name();
        let path = log_directory(store, batch.log).join(name);
        let open = || verification.disk.open(&path, OpenMode::Read, Caching::Buffered);
        let file = match last.take().filter(|file| file.path() == path).map_or_else(open, Ok) {
            Err(error) if error.kind == DiskErrorKind::NotFound => None,
            other => Some(other?),
        };
        let is_intact = file.as_ref().map_or(Ok(false), |file| batch.is_intact_in(&**file))?;
        last = file;
        if is_intact {
            verification.report.batches += 1;
        } else {
            let from = Offset(batch.header.base_offset);
            let to = Offset(batch.header.next_offset());
            verification.report.damage.push(VerifyDamage {
                file: path.clone(),
                position: batch.position,
                offsets: Some((from, to)),
                detail: "the batch does not match its journal frame".to_string(),
            });
        }
        verification.read_bytes(&path, batch.header.total_bytes() as u64);
    }
    Ok(())
}

//! Holes: acknowledged offsets that are now missing or corrupt in this directory. They are never reassigned.
//!
//! Holes are persisted with the log for two reasons: those left by a corrupt journal could not be found again by
//! reading, and a replica with corruption must rank lower from the moment the broker starts.

use super::{
    files::SegmentFiles,
    layout::{LogFile, SegmentId},
};
use crate::DamagedRange;
use cairn_base::ids::{LogId, Offset};

/// The description reported for a hole.
pub(crate) const HOLE_DETAIL: &str = "these offsets were lost or damaged when they were last checked";

/// A range of offsets that is missing on this replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Hole {
    pub(crate) from: Offset,
    pub(crate) to: Offset,
    /// Base offset of the segment that held the offsets. `position` is their byte position in it.
    pub(crate) segment: Offset,
    pub(crate) position: u64,
}

impl Hole {
    /// Converts the hole to the range that is reported to callers.
    pub(crate) fn range(&self, files: &SegmentFiles, log: LogId) -> DamagedRange {
        let file = files.file(log, LogFile::Segment(SegmentId::original(self.segment)));
        let detail = HOLE_DETAIL.to_string();
        DamagedRange { from: self.from, to: self.to, file, position: self.position, detail }
    }
}

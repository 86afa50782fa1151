//! Compares a segment's gaps with their [checksums](crate::segment::index::gaps), as a scan enters each interval of the index.
//!
//! A mismatch does not show which batch has moved, so the whole interval counts as corrupt. An interval with an unreadable
//! header cannot be compared, and the scan reports only that batch when it reaches it.

use super::{BadBatch, ByteRange, Intervals, Pages, Walk, WalkError};
use crate::segment::index::gaps::{Interval, add_gap};
use cairn_base::ids::Offset;

impl<'a, P: Pages + ?Sized> Walk<'a, P> {
    /// Makes the scan reject batches that have moved within the gaps beside them.
    pub(crate) fn checking_gaps(self, intervals: Intervals<'a>) -> Self {
        Self { intervals: (!self.byte_range.gapless).then_some(intervals), ..self }
    }

    /// Fails if the interval at the cursor has a batch that has moved.
    pub(super) fn check_gaps(&mut self) -> Result<(), WalkError> {
        let is_due = (self.gaps_checked_to..self.byte_range.trusted_from).contains(&self.position);
        let Some(intervals) = self.intervals.filter(|_| is_due) else { return Ok(()) };
        let Some(interval) = intervals(self.position)? else {
            self.intervals = None;
            return Ok(());
        };
        let Interval { from, to } = interval;
        if from.position != self.position {
            // A file that buffers one range at a time drops this scan's to load the earlier bytes.
            self.ready = self.position;
        }
        let differs = match self.gap_checksum(interval) {
            Ok(checksum) => checksum != to.checksum,
            Err(WalkError::Bad(_)) => false,
            Err(error) => return Err(error),
        };
        if differs {
            return Err(WalkError::Bad(Box::new(BadBatch {
                position: self.position,
                offset: self.offset,
                header: None,
                detail: format!(
                    "a batch between bytes {} and {} has wrong offsets",
                    from.position, to.position
                ),
                resume_at: Some((to.offset, to.position)),
            })));
        }
        self.gaps_checked_to = to.position;
        Ok(())
    }

    /// Computes the checksum at an interval's end from its headers.
    fn gap_checksum(&self, Interval { from, to }: Interval) -> Result<u32, WalkError> {
        let mut walk = self.fork(ByteRange {
            position: from.position,
            offset: from.offset,
            limit: to.position,
            trusted_from: u64::MAX,
            ..self.byte_range
        });
        if from.position == self.position {
            walk.ready = self.ready;
        }
        let mut checksum = from.checksum;
        while let Some(header) = walk.peek_unchecked()? {
            checksum = add_gap(checksum, walk.position, walk.offset, Offset(header.base_offset));
            walk.advance(&header);
        }
        Ok(checksum)
    }
}

//! Decides when a partly deleted segment is rewritten, and what remains of its batches. Does no I/O.
//!
//! Only records below the log start are removed. Every batch keeps its header and every marker stays, so the segment has the same
//! offsets, epochs, producers and transactions as before. The result has the format of a compacted segment without gaps.

use super::{
    choose::{Candidate, Decision, Task},
    filter::{DECOMPRESS_LIMIT, REWRITTEN_BYTES_MAX},
};
use crate::state::LogState;
use cairn_base::{clock::Monotonic, ids::Offset};
use cairn_record::{Batch, BatchError, Retained};
use std::time::Duration;

/// Decides whether the first segment has been partly deleted for `delay`. Starts that wait, and closes the segment at its end.
pub(super) fn decide_erasure(state: &mut LogState, now: Monotonic, delay: Duration) -> Decision {
    let Some(offsets) = state.partly_deleted().map(|first| first.base..first.end) else {
        state.cleaning.unerased_since = None;
        return Decision::Idle;
    };
    let waiting = &mut state.cleaning.unerased_since;
    waiting.take_if(|(base, _)| *base != offsets.start);
    let (_, since) = *waiting.get_or_insert((offsets.start, now));
    if now.since(since) < delay {
        return Decision::Later;
    }
    // The high watermark may never reach the end of a segment that keeps growing.
    state.roll_due |= state.segments.len() == 1;
    let end = offsets.end;
    if end > state.high_watermark || state.damage_within(offsets).is_some() {
        return Decision::Later;
    }
    Decision::Due(Candidate::overdue(end, Task::Erase(state.start)))
}

/// Returns the batch without its records below `start`, or `None` if it has none there.
///
/// # Errors
/// The batch contains `start` and cannot be decoded, or recompression makes it too large to replicate.
pub(super) fn erase_below(batch: &Batch, start: Offset) -> Result<Option<Batch>, BatchError> {
    let header = batch.header();
    if header.base_offset >= start.get() || header.record_count == 0 || header.is_control() {
        return Ok(None);
    }
    if header.next_offset() <= start.get() {
        return Ok(Some(batch.emptied()));
    }
    match batch.retain(DECOMPRESS_LIMIT, None, |record| record.offset >= start.get())? {
        Retained::Whole => Ok(None),
        Retained::Nothing => Ok(Some(batch.emptied())),
        Retained::Rewritten(kept) if kept.total_bytes() > REWRITTEN_BYTES_MAX => {
            Err(BatchError::Full { record_count: kept.header().record_count, bytes: kept.total_bytes() })
        }
        Retained::Rewritten(kept) => Ok(Some(kept)),
    }
}

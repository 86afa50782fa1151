//! Collects what recovery discards after the journal's last complete frame. Corruption of the last write before a crash looks like a
//! torn write, so these bytes may hold acknowledged records.

use super::{
    file_bytes::FileBytes,
    frame::Frame,
    frame_codec::{FRAME_HEADER_BYTES, FrameHead, decode},
    header::FileHeader,
    walk::{Stop, WalkResult},
};
use bytes::Bytes;

/// The most bytes that are kept of one torn write. By default, twice as many as may be unsynced.
pub(crate) const TORN_BYTES_MAX: usize = 16 << 20;

/// The discarded end of a journal.
#[derive(Debug, Default)]
pub(crate) struct TornWrite {
    /// The bytes as they were in the file. Empty if the journal ended cleanly.
    pub(crate) bytes: Bytes,
    /// The frames that still decode. Their checksums are not verified.
    pub(crate) frames: Vec<Frame>,
}

impl TornWrite {
    /// Collects the frames of this generation from the end of a walk on. The bytes after them belong to earlier generations, and
    /// may hold deleted records.
    pub(super) fn after(file: &mut FileBytes, header: &FileHeader, walked: &WalkResult) -> Self {
        let block = header.block_bytes as usize;
        let start = walked.position;
        let limit = file.len().min(start.saturating_add(TORN_BYTES_MAX));
        let mut heads = Vec::new();
        let mut end = start;
        // Either field may be the corrupt one.
        while let Some(head) = file.get(end, FRAME_HEADER_BYTES).and_then(FrameHead::parse)
            && end < limit
            && (head.position.generation == header.generation
                || head.position.sequence == walked.sequence + heads.len() as u64)
        {
            heads.push((end - start, head));
            end = end.saturating_add(head.length);
            if head.position.last {
                end = end.next_multiple_of(block);
            }
        }
        if matches!(walked.stop, Stop::Torn(_)) {
            end = end.max(start + 1).next_multiple_of(block);
        }
        let end = walked.later.spans.iter().map(|span| span.end).fold(end, usize::max).min(limit);
        let bytes = Bytes::copy_from_slice(file.get(start, end.saturating_sub(start)).unwrap_or_default());
        let frames = heads.iter().filter_map(|(at, head)| decode(head, &bytes.slice(at..)).ok()).collect();
        Self { bytes, frames }
    }
}

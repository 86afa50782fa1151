//! A scanned journal file that a checkpoint has not freed yet, and the replay of its frames.

use super::{
    file::{RingFile, write_header},
    frame::Frame,
    frame_codec::{FRAME_VERSION, FrameError, FrameHead, decode},
    header::FileHeader,
    walk::Span,
};
use crate::OpenError;
use bytes::Bytes;
use cairn_disk::DiskResult;
use std::ops::Range;

/// A file that is not free yet.
pub(super) struct LiveFile {
    pub(super) file: RingFile,
    /// A checkpoint that covers all frames below this sequence frees the file.
    pub(super) free_at: u64,
    pub(super) bytes: Bytes,
    pub(super) spans: Vec<Span>,
    pub(super) header: FileHeader,
}

impl LiveFile {
    /// Bytes of accepted frames, or the whole capacity if the file was not read.
    pub(super) fn bytes_used(&self) -> u64 {
        let used = self.spans.last().map(|span| (span.end as u64).saturating_sub(self.file.data_start()));
        used.unwrap_or_else(|| self.file.capacity())
    }

    pub(super) fn replay(
        &self,
        from: u64,
        on_frame: &mut dyn FnMut(u64, Frame) -> Result<(), OpenError>,
    ) -> Result<(), OpenError> {
        for (head, range) in self.spans.iter().flat_map(|span| self.frames(*span, from)) {
            let frame = decode(&head, &self.bytes.slice(range.clone()));
            on_frame(head.position.sequence, frame.map_err(|error| self.malformed(range.start, error))?)?;
        }
        Ok(())
    }

    /// Writes the blocks that no sync is known to cover again, unchanged. The frames below `synced` are covered.
    pub(super) fn rewrite_unsynced(&self, synced: u64) -> DiskResult<()> {
        let file = &self.file.file;
        // Any frame proves that the header was synced. On a disk with larger blocks, the header's block may hold frames.
        if self.bytes_used() == 0 && self.file.data_start() == self.header.data_start() {
            return write_header(&**file, &self.header);
        }
        // The frames after corruption record later syncs.
        let frames = self.spans.iter().flat_map(|span| self.frames(*span, synced));
        let from = frames.map(|(head, _)| head.position.synced).fold(synced, u64::max);
        let block = file.block_bytes();
        for span in &self.spans {
            let ranges = self.frames(*span, from).map(|(_, range)| range);
            let Some(frames) = ranges.reduce(|first, last| first.start..last.end) else { continue };
            let start = frames.start - frames.start % block;
            let blocks = self.bytes.get(start..frames.end.next_multiple_of(block)).unwrap_or_default();
            file.write_at(start as u64, &[blocks])?;
        }
        Ok(())
    }

    /// Returns a span's frames from the sequence `from`, with their byte ranges.
    fn frames(&self, span: Span, from: u64) -> impl Iterator<Item = (FrameHead, Range<usize>)> {
        let mut position = span.start;
        let all = std::iter::from_fn(move || {
            let start = Some(position).filter(|start| *start < span.end)?;
            let head = FrameHead::parse(self.bytes.get(start..)?)?;
            let end = start.saturating_add(head.length).min(self.bytes.len());
            position =
                if head.position.last { end.next_multiple_of(self.header.block_bytes as usize) } else { end };
            Some((head, start..end))
        });
        // A search after corruption may find frames that an earlier recovery discarded. The next generation has reused their
        // sequence numbers.
        all.filter(move |(head, _)| (from..self.free_at).contains(&head.position.sequence))
    }

    fn malformed(&self, position: usize, error: FrameError) -> OpenError {
        let file = self.file.file.path().to_path_buf();
        match error {
            FrameError::Newer { found } => {
                OpenError::NewerFormat { file, found: u32::from(found), known: u32::from(FRAME_VERSION) }
            }
            FrameError::Malformed(reason) => {
                let detail = format!("a frame with a valid checksum is malformed: {reason}");
                OpenError::Damaged { file, position: position as u64, detail }
            }
        }
    }
}

//! Rewrites segments for compaction, erasure and repair. A file is never modified: the new file has its own name and replaces
//! the old ones in the log atomically, and the old files stay until a checkpoint lists the new one.
//!
//! A rewrite changes nothing that journal replay needs, so it has no frame. A crash before the checkpoint discards it. A
//! truncation waits for that checkpoint, because its frame may name a position in the new file.

mod output;
mod source;
mod swap;
mod writer;

pub(crate) use output::Output;
pub(crate) use source::Source;
pub(crate) use writer::PieceWriter;

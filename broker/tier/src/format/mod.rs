//! The names and contents of the objects in the store, as described in `docs/internals/bucket.md`. Does no I/O.
//!
//! For any input, a decoder returns an error or a value whose offsets are in order, in memory proportional to the input.

mod codec;
#[doc(hidden)]
pub mod fuzz;
mod index;
mod manifest;
mod names;
#[cfg(test)]
mod tests;

pub use codec::FormatError;
pub use index::{Chunk, Index};
pub use manifest::{Entry, EpochStart, Manifest, Page};
pub use names::{
    FIRST_OFFER, Kind, ObjectId, ObjectName, marker_content, marker_name, partition_prefix, topic_prefix,
};

//! What the cache holds, and under which keys.

use super::cache::Permit;
use crate::format::{Chunk, EpochStart, Index, Kind, Manifest, ObjectId, ObjectName, Page};
use bytes::Bytes;
use cairn_base::{
    clock::Monotonic,
    ids::{LeaderEpoch, Offset, TopicPartition},
};
use cairn_replication::AbortedTransaction;
use std::sync::{Arc, OnceLock};

/// The allowance for an item's keys and headers.
pub(super) const ITEM_OVERHEAD_BYTES: usize = 512;

/// A partition during one leader epoch. Its tiered records are final, because discarding or replacing them raises the epoch.
pub(super) type Source = (TopicPartition, LeaderEpoch);

/// A partition's committed prefix in the store.
#[derive(Clone, Copy, Debug)]
pub(super) struct Prefix {
    pub(super) source: Source,
    pub(super) manifest: ObjectId,
    pub(super) start: Offset,
    /// The manifest's end.
    pub(super) end: Offset,
    /// The records from here on are also on disk.
    pub(super) local_start: Offset,
}

impl Prefix {
    pub(super) fn name(&self, kind: Kind, id: ObjectId) -> ObjectName {
        ObjectName { partition: self.source.0, id, kind }
    }
}

/// Chunks are found by offset, so a hit needs no other item. Even a cache with room for one item therefore makes progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Key {
    Metadata(ObjectName),
    Chunk { source: Source, end: Offset, start: Offset },
}

impl Key {
    /// The first key from this one on is that of the chunk with `offset`, if there is one.
    pub(super) fn search(source: Source, offset: Offset) -> Self {
        Self::Chunk { source, end: offset, start: Offset(i64::MAX) }
    }

    /// Returns the chunk's end if it contains `offset`.
    pub(super) fn end_if_contains(self, wanted: Source, offset: Offset) -> Option<Offset> {
        let Self::Chunk { source, end, start } = self else { return None };
        (source == wanted && (start..end).contains(&offset)).then_some(end)
    }
}

/// Where a chunk is, and what its readers need from the manifest and the index.
#[derive(Clone, Debug)]
pub(super) struct Located {
    pub(super) key: Key,
    pub(super) object: ObjectName,
    pub(super) chunk: Chunk,
    pub(super) last_append_ms: i64,
    pub(super) aborted: Vec<AbortedTransaction>,
    pub(super) epochs: Vec<EpochStart>,
}

impl Located {
    /// The memory that the cached chunk takes.
    pub(super) fn bytes(&self) -> usize {
        self.chunk.bytes as usize
            + size_of_val(&*self.aborted)
            + size_of_val(&*self.epochs)
            + ITEM_OVERHEAD_BYTES
    }
}

/// A verified chunk.
#[derive(Debug)]
pub(super) struct Loaded {
    pub(super) located: Located,
    pub(super) batches: Bytes,
    /// The time of its first read, and how many chunks that read prefetched.
    pub(super) first_read: OnceLock<(Monotonic, usize)>,
}

/// A value and its memory.
#[derive(Debug)]
pub(super) struct Counted<T> {
    pub(super) value: T,
    pub(super) permit: Permit,
}

/// A cached value of any type. Its key determines the type.
pub(super) type Item = Arc<dyn std::any::Any + Send + Sync>;
pub(super) type CachedChunk = Arc<Counted<Loaded>>;

/// Keeps a chunk counted while a response has a slice of it.
pub(super) struct Lease(pub(super) CachedChunk);

impl AsRef<[u8]> for Lease {
    fn as_ref(&self) -> &[u8] {
        &self.0.value.batches
    }
}

/// A value that the cache can hold.
pub(super) trait Cacheable: Send + Sync + 'static {
    /// The memory that it takes.
    fn memory_bytes(&self) -> usize;
}

impl Cacheable for Loaded {
    fn memory_bytes(&self) -> usize {
        self.located.bytes()
    }
}

impl Cacheable for Manifest {
    fn memory_bytes(&self) -> usize {
        size_of_val(&*self.epochs)
            + size_of_val(&*self.pages)
            + size_of_val(&*self.objects)
            + ITEM_OVERHEAD_BYTES
    }
}

impl Cacheable for Page {
    fn memory_bytes(&self) -> usize {
        size_of_val(&*self.objects) + ITEM_OVERHEAD_BYTES
    }
}

impl Cacheable for Index {
    fn memory_bytes(&self) -> usize {
        size_of_val(&*self.chunks) + size_of_val(&*self.aborted) + self.producers.len() + ITEM_OVERHEAD_BYTES
    }
}

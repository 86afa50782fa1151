//! A partition's manifest, and the pages that hold its older entries.

use super::{
    codec::{self, Cursor, FormatError, require},
    names::ObjectId,
};
use bytes::{BufMut, Bytes};
use cairn_base::ids::{ClusterId, LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition};
use cairn_metadata::{TierKind, TierPointer};
use std::collections::BTreeMap;

const MANIFEST_MAGIC: [u8; 4] = *b"CTMF";
const PAGE_MAGIC: [u8; 4] = *b"CTPG";
const ENTRY_BYTES: usize = 76;
const EPOCH_BYTES: usize = 12;

/// Describes one log object, or sums up the entries of one page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Names the log object and its index, or the page.
    pub id: ObjectId,
    /// The first offset that it covers, which is the previous entry's end.
    pub start: Offset,
    /// The exclusive end of the offsets that it covers. A damaged object may have earlier and later ones, which were uploaded
    /// again. Two entries can therefore have the same id, but only in the same page or manifest.
    pub end: Offset,
    /// The size of its batches.
    pub bytes: u64,
    /// The size of the index, or of the page.
    pub index_bytes: u64,
    /// The greatest timestamp of its batches; negative if none has one.
    pub max_timestamp_ms: i64,
    /// No batch arrived later than this, by the uploader's wall clock. Retention measures an object's age from it. For a page
    /// it is the greatest of its objects, but releases up to 0.3.0 stored an earlier time if the records' timestamps were older.
    pub last_append_ms: i64,
}

impl Entry {
    /// Stands for offsets that the leader could not read, and so has not uploaded. No object has the id, so readers treat
    /// the offsets as lost. `next` is the entry that follows.
    pub(crate) fn gap(id: ObjectId, start: Offset, next: &Self) -> Self {
        // A listing finds the loss by comparing the size of the index.
        Self { id, start, end: next.start, bytes: 0, index_bytes: 1, max_timestamp_ms: -1, ..*next }
    }

    /// Returns the bytes that the store frees when each of these log entries is dropped, oldest first. An object with several
    /// entries counts once, at its last.
    pub(crate) fn stored_bytes(objects: &[Self]) -> impl Iterator<Item = u64> {
        let may_repeat = !objects.is_sorted_by(|earlier, later| earlier.id < later.id);
        let last_starts: BTreeMap<_, _> =
            objects.iter().filter(|_| may_repeat).map(|entry| (entry.id, entry.start)).collect();
        objects.iter().map(move |entry| match last_starts.get(&entry.id) {
            Some(last) if *last != entry.start => 0,
            _ => entry.bytes,
        })
    }

    /// Whether the records were never uploaded, because they were corrupt on the leader's disk.
    pub fn is_gap(&self) -> bool {
        self.bytes == 0
    }

    fn write(&self, out: &mut Vec<u8>) {
        write_id(self.id, out);
        out.put_i64_le(self.start.get());
        out.put_i64_le(self.end.get());
        out.put_u64_le(self.bytes);
        out.put_u64_le(self.index_bytes);
        out.put_i64_le(self.max_timestamp_ms);
        out.put_i64_le(self.last_append_ms);
    }

    fn read(cursor: &mut Cursor<'_>) -> Result<Self, FormatError> {
        Ok(Self {
            id: read_id(cursor)?,
            start: cursor.offset()?,
            end: cursor.offset()?,
            bytes: cursor.u64()?,
            index_bytes: cursor.u64()?,
            max_timestamp_ms: cursor.i64()?,
            last_append_ms: cursor.i64()?,
        })
    }
}

/// A leader epoch and the offset of its first uploaded batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochStart {
    /// The leader epoch.
    pub epoch: LeaderEpoch,
    /// Where it begins. The first epoch may begin before the manifest's start.
    pub start: Offset,
}

/// The content of a `.manifest` object. Its pages and then its objects cover `start..end` without a gap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Manifest {
    /// The partition that it describes.
    pub partition: TopicPartition,
    /// Its own id, which is higher than that of any object that a leader of the same cluster wrote for it.
    pub id: ObjectId,
    /// Whether it is the backup of a compacted log.
    pub is_backup: bool,
    /// The log start offset when it was written, which may be inside the first object. The pointer's may be higher.
    pub start: Offset,
    /// The exclusive end of the uploaded offsets.
    pub end: Offset,
    /// The leader epochs, in ascending order.
    pub epochs: Vec<EpochStart>,
    /// The pages, oldest first. The first page may still list deleted objects, which end at or below `start`. Its entry
    /// here omits them.
    pub pages: Vec<Entry>,
    /// The log objects after the last page, oldest first. Empty only if there are no pages either.
    pub objects: Vec<Entry>,
}

impl Manifest {
    /// Returns the entries of the pages and then those of the later objects.
    pub fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.pages.iter().chain(&self.objects)
    }

    /// Returns the size of all log objects.
    pub fn bytes(&self) -> u64 {
        self.pages.iter().map(|page| page.bytes).chain(Entry::stored_bytes(&self.objects)).sum()
    }

    /// Returns the leader epoch of the last batch.
    pub fn last_epoch(&self) -> Option<LeaderEpoch> {
        self.epochs.last().map(|last| last.epoch)
    }

    /// Returns the pointer that commits this manifest.
    pub fn pointer(&self) -> TierPointer {
        let times = || self.entries().map(|entry| entry.last_append_ms);
        TierPointer {
            kind: if self.is_backup { TierKind::Backup } else { TierKind::Tier },
            manifest: Some(self.id),
            start: self.start,
            end: self.end,
            last_epoch: self.last_epoch(),
            bytes: self.bytes(),
            newest_timestamp_ms: times().max(),
            oldest_timestamp_ms: times().next(),
        }
    }

    /// Returns the object's bytes.
    pub fn encode(&self) -> Bytes {
        codec::encode(MANIFEST_MAGIC, |out| {
            out.put_slice(self.partition.topic.as_bytes());
            out.put_u32_le(self.partition.partition.get());
            write_id(self.id, out);
            out.put_u8(self.is_backup.into());
            out.put_i64_le(self.start.get());
            out.put_i64_le(self.end.get());
            codec::put_list(out, &self.epochs, |entry, out| {
                out.put_i32_le(entry.epoch.get());
                out.put_i64_le(entry.start.get());
            });
            codec::put_list(out, &self.pages, Entry::write);
            codec::put_list(out, &self.objects, Entry::write);
        })
    }

    /// Decodes an object. The caller must compare its partition and id with the name that it requested.
    ///
    /// # Errors
    /// The object is corrupt, or has a later format.
    pub fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        let manifest = codec::decode(MANIFEST_MAGIC, bytes, |cursor| {
            Ok(Self {
                partition: TopicPartition {
                    topic: TopicId(cursor.uuid()?),
                    partition: PartitionIndex(cursor.u32()?),
                },
                id: read_id(cursor)?,
                is_backup: cursor.bool()?,
                start: cursor.offset()?,
                end: cursor.offset()?,
                epochs: cursor.list(EPOCH_BYTES, |cursor| {
                    Ok(EpochStart { epoch: LeaderEpoch(cursor.i32()?), start: cursor.offset()? })
                })?,
                pages: cursor.list(ENTRY_BYTES, Entry::read)?,
                objects: cursor.list(ENTRY_BYTES, Entry::read)?,
            })
        })?;
        manifest.validate().map(|()| manifest)
    }

    /// Checks the invariants that readers rely on.
    pub(crate) fn validate(&self) -> Result<(), FormatError> {
        require_contiguous(self.entries())?;
        let is_covered = match (self.entries().next(), self.objects.last()) {
            (Some(first), Some(last)) => {
                (first.start..first.end).contains(&self.start) && last.end == self.end
            }
            (first, _) => first.is_none() && self.start == self.end,
        };
        require(is_covered, "the entries do not cover the offset range")?;
        let ascend = self
            .epochs
            .is_sorted_by(|earlier, later| earlier.epoch < later.epoch && earlier.start < later.start);
        require(ascend, "leader epochs are out of order")
    }
}

/// The content of a `.page` object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page {
    /// Its own id.
    pub id: ObjectId,
    /// Consecutive log objects, oldest first. Never empty.
    pub objects: Vec<Entry>,
}

impl Page {
    /// Returns the object's bytes.
    pub fn encode(&self) -> Bytes {
        codec::encode(PAGE_MAGIC, |out| {
            write_id(self.id, out);
            codec::put_list(out, &self.objects, Entry::write);
        })
    }

    /// Decodes an object. The caller must check it with [`Page::matches`].
    ///
    /// # Errors
    /// The object is corrupt, or has a later format.
    pub fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        codec::decode(PAGE_MAGIC, bytes, |cursor| {
            let page = Self { id: read_id(cursor)?, objects: cursor.list(ENTRY_BYTES, Entry::read)? };
            require(!page.objects.is_empty(), "empty page")?;
            require_contiguous(page.objects.iter()).map(|()| page)
        })
    }

    /// Whether this is the page that a manifest's entry describes.
    pub fn matches(&self, entry: &Entry) -> bool {
        self.id == entry.id
            && self.objects.iter().any(|object| object.start == entry.start)
            && self.objects.last().is_some_and(|last| last.end == entry.end)
    }
}

/// Also checks that the sizes can be added up.
fn require_contiguous<'a>(entries: impl Iterator<Item = &'a Entry>) -> Result<(), FormatError> {
    let mut end = None;
    let mut bytes = 0_u64;
    for entry in entries {
        let follows = end.is_none_or(|end| end == entry.start);
        require(follows && entry.start < entry.end, "entries overlap or leave a gap")?;
        end = Some(entry.end);
        bytes = bytes.saturating_add(entry.bytes).saturating_add(entry.index_bytes);
    }
    require(bytes < 1 << 62, "impossible size")
}

fn write_id(id: ObjectId, out: &mut Vec<u8>) {
    out.put_slice(id.cluster.as_bytes());
    out.put_i32_le(id.epoch.get());
    out.put_u64_le(id.sequence);
}

fn read_id(cursor: &mut Cursor<'_>) -> Result<ObjectId, FormatError> {
    Ok(ObjectId {
        cluster: ClusterId(cursor.uuid()?),
        epoch: LeaderEpoch(cursor.i32()?),
        sequence: cursor.u64()?,
    })
}

//! Checks the objects of one manifest.

use super::call::{Damage, PartitionRange, if_intact, retry};
use crate::{
    context::Context,
    error::TierError,
    format::{Chunk, Entry, Kind, Manifest, ObjectId, ObjectName, Page, partition_prefix},
};
use bytes::Bytes;
use cairn_base::ids::{ClusterId, Offset, TopicPartition};
use cairn_metadata::{LossReport, LostOffsets};
use futures_util::{StreamExt, stream, stream::BoxStream};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

/// How many chunks of one object are downloaded at once.
const CHUNKS_IN_FLIGHT: usize = 4;

/// The sizes of a partition's objects.
pub(crate) type Listing = BTreeMap<(ObjectId, Kind), u64>;

/// Lists the objects that `cluster` wrote for a partition.
pub(crate) async fn list(
    context: &Context,
    cluster: ClusterId,
    partition: TopicPartition,
) -> Result<Listing, TierError> {
    let prefix = partition_prefix(cluster, partition);
    let objects = retry(context, || context.store.list(&prefix)).await?;
    let parsed = objects.iter().filter_map(|object| Some((ObjectName::parse(&object.name)?, object.size)));
    Ok(parsed.map(|(name, size)| ((name.id, name.kind), size)).collect())
}

/// Downloads and verifies chunks of the log object `name`, in order.
pub(super) fn read_chunks<'a>(
    context: &'a Context,
    name: &'a str,
    chunks: Vec<Chunk>,
) -> BoxStream<'a, (Chunk, Result<Bytes, TierError>)> {
    let read = move |chunk| async move { (chunk, retry(context, || read_chunk(context, name, chunk)).await) };
    stream::iter(chunks).map(read).buffered(CHUNKS_IN_FLIGHT).boxed()
}

async fn read_chunk(context: &Context, name: &str, chunk: Chunk) -> Result<Bytes, TierError> {
    let bytes = context
        .store
        .get_range(name, chunk.range())
        .await
        .map_err(|error| TierError::of_download(name, error))?;
    if chunk.matches(&bytes) {
        Ok(bytes)
    } else {
        Err(TierError::corrupt(name, "a chunk fails its checksum"))
    }
}

/// The condition of a manifest and its objects.
pub(crate) struct Inspection {
    partition: TopicPartition,
    /// Records below this offset are deleted, so their objects need not exist.
    start: Offset,
    /// `None` if it is missing or corrupt.
    pub(crate) manifest: Option<Manifest>,
    /// The log objects, without those of damaged pages.
    pub(super) objects: Vec<Entry>,
    pub(crate) damaged: Vec<Damage>,
}

impl Inspection {
    /// Downloads a manifest and its pages, and checks that its objects exist with their sizes. `known` are the offsets of
    /// the partition's pointer.
    pub(crate) async fn of(
        context: &Context,
        partition: TopicPartition,
        id: ObjectId,
        known: Range<Offset>,
    ) -> Result<Self, TierError> {
        let mut found =
            Self { partition, start: known.start, manifest: None, objects: Vec::new(), damaged: Vec::new() };
        let Some(manifest) = if_intact(retry(context, || context.manifest(partition, id)).await)? else {
            let is_missing = !list(context, id.cluster, partition).await?.contains_key(&(id, Kind::Manifest));
            found.add_damage(Kind::Manifest, id, known, is_missing);
            return Ok(found);
        };
        let start = known.start.max(manifest.start);
        found.start = start;
        let pages: Vec<_> = manifest.pages.iter().filter(|page| page.end > start).collect();
        let mut damaged_pages = Vec::new();
        for entry in pages {
            match if_intact(retry(context, || context.page(partition, entry)).await)? {
                Some(page) => found.objects.extend(page.objects),
                None => damaged_pages.push(*entry),
            }
        }
        found.objects.extend(&manifest.objects);
        found.objects.retain(|object| object.end > start);
        let writers: BTreeSet<_> =
            found.objects.iter().chain(&damaged_pages).map(|entry| entry.id.cluster).collect();
        let mut listing = Listing::new();
        for cluster in writers {
            listing.append(&mut list(context, cluster, partition).await?);
        }
        for page in damaged_pages {
            found.add_damage(
                Kind::Page,
                page.id,
                page.start..page.end,
                !listing.contains_key(&(page.id, Kind::Page)),
            );
        }
        for object in found.objects.clone() {
            for (kind, expected) in [(Kind::Log, object.bytes), (Kind::Index, object.index_bytes)] {
                let size = listing.get(&(object.id, kind)).copied();
                if size.unwrap_or(0) != expected {
                    found.add_damage(kind, object.id, object.start..object.end, size.is_none());
                }
            }
        }
        found.manifest = Some(manifest);
        Ok(found)
    }

    /// Downloads objects, and returns whether all pass their checksums.
    pub(crate) async fn are_intact(
        context: &Context,
        partition: TopicPartition,
        objects: &[Entry],
    ) -> Result<bool, TierError> {
        let mut found = Self {
            partition,
            start: Offset::ZERO,
            manifest: None,
            objects: objects.to_vec(),
            damaged: Vec::new(),
        };
        found.read_objects(context, |_| {}).await?;
        Ok(found.damaged.is_empty())
    }

    /// Whether a lost manifest or page hides objects.
    pub(crate) fn is_partial(&self) -> bool {
        let mut names = self.damaged.iter().filter_map(|damage| ObjectName::parse(&damage.object));
        names.any(|name| matches!(name.kind, Kind::Manifest | Kind::Page))
    }

    /// Downloads the objects and verifies their checksums. Passes the size of each verified part to `on_bytes`.
    pub(super) async fn read_objects(
        &mut self,
        context: &Context,
        on_bytes: impl Fn(u64),
    ) -> Result<(), TierError> {
        self.read_selected(context, |_| true, on_bytes).await
    }

    /// Like [`Self::read_objects`], for some of the objects.
    pub(crate) async fn read_selected(
        &mut self,
        context: &Context,
        is_selected: impl Fn(&Entry) -> bool,
        on_bytes: impl Fn(u64),
    ) -> Result<(), TierError> {
        let partition = self.partition;
        let start = self.start;
        let known: BTreeSet<_> = self.damaged_ids().collect();
        let unchecked: Vec<_> = self
            .objects
            .iter()
            .filter(|object| is_selected(object) && !known.contains(&object.id))
            .copied()
            .collect();
        for object in unchecked {
            let Some(mut index) = if_intact(retry(context, || context.index(partition, &object)).await)?
            else {
                self.add_damage(Kind::Index, object.id, object.start..object.end, false);
                continue;
            };
            index.chunks.retain(|chunk| chunk.end > start.max(object.start) && chunk.start < object.end);
            let name = Kind::Log.name(partition, object.id);
            let mut chunks = read_chunks(context, &name, index.chunks);
            let mut corrupt = None::<Range<Offset>>;
            while let Some((chunk, bytes)) = chunks.next().await {
                if if_intact(bytes)?.is_none() {
                    corrupt.get_or_insert(chunk.start.max(object.start)..chunk.end).end =
                        chunk.end.min(object.end);
                }
                on_bytes(chunk.bytes.into());
            }
            match corrupt {
                Some(offsets) => self.add_damage(Kind::Log, object.id, offsets, false),
                None => context.health.record_intact(&name),
            }
        }
        Ok(())
    }

    /// Returns the manifest and the pages that are in use and readable.
    pub(super) fn lists(&self) -> Vec<(Kind, ObjectId)> {
        let Some(manifest) = &self.manifest else { return Vec::new() };
        let damaged: BTreeSet<_> = self.damaged_ids().collect();
        let pages = manifest.pages.iter().filter(|page| page.end > self.start && !damaged.contains(&page.id));
        pages.map(|page| (Kind::Page, page.id)).chain([(Kind::Manifest, manifest.id)]).collect()
    }

    /// Checks both copies of each of [`Self::lists`]. One damaged copy makes no offset unreadable.
    pub(crate) async fn check_copies(&mut self, context: &Context) -> Result<(), TierError> {
        let partition = self.partition;
        for (kind, id) in self.lists() {
            let decode_id: fn(&[u8]) -> _ = match kind {
                Kind::Page => |bytes| Page::decode(bytes).map(|page| page.id),
                _ => |bytes| Manifest::decode(bytes).map(|manifest| manifest.id),
            };
            for copy in [kind, Kind::Spare] {
                let load =
                    || context.load_copy(copy.name(partition, id), decode_id, move |found| *found == id);
                if if_intact(retry(context, load).await)?.is_none() {
                    let is_missing = !list(context, id.cluster, partition).await?.contains_key(&(id, copy));
                    self.add_damage(copy, id, self.start..self.start, is_missing);
                }
            }
        }
        Ok(())
    }

    /// Returns the offsets that the damage makes unreadable.
    pub(crate) fn lost_offsets(&self) -> LostOffsets {
        let offsets = |is_missing| {
            let damaged = self.damaged.iter().filter(|damage| damage.is_missing == is_missing);
            damaged.filter_map(|damage| Some(damage.range.as_ref()?.offsets.clone())).collect()
        };
        LostOffsets { missing: offsets(true), corrupt: offsets(false) }
    }

    /// Returns the report that makes the leader check the partition, unless it has neither new nor known damage. The
    /// operator may have put lost objects back.
    pub(super) fn report(&self, context: &Context) -> Option<LossReport> {
        let is_known = context.losses.recorded(&context.host.image(), self.partition).is_some();
        let report = LossReport { partition: self.partition, offsets: self.lost_offsets(), check: None };
        (is_known || !self.damaged.is_empty()).then_some(report)
    }

    pub(crate) fn damaged_ids(&self) -> impl Iterator<Item = ObjectId> {
        self.damaged.iter().filter_map(|damage| Some(ObjectName::parse(&damage.object)?.id))
    }

    fn add_damage(&mut self, kind: Kind, id: ObjectId, offsets: Range<Offset>, is_missing: bool) {
        let partition = self.partition;
        let offsets = offsets.start.max(self.start)..offsets.end;
        let range = Some(PartitionRange { partition, offsets });
        self.damaged.push(Damage { object: kind.name(partition, id), is_missing, range });
    }
}

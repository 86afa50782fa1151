//! Checks the objects of one manifest.

use super::call::{Damage, PartitionRange, retry};
use crate::{
    context::Context,
    error::TierError,
    format::{Chunk, Entry, Kind, Manifest, ObjectId, ObjectName, Page, partition_prefix},
};
use bytes::Bytes;
use cairn_base::ids::{ClusterId, Offset, TopicPartition};
use cairn_metadata::{LossReport, LostOffsets};
use cairn_objects::{Object, StorageClass};
use futures_util::{StreamExt, future::try_join_all, stream, stream::BoxStream};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

/// How many chunks of one object are downloaded at once.
const CHUNKS_IN_FLIGHT: usize = 4;
/// How many objects are tested at once for being archived.
const PROBES_IN_FLIGHT: usize = 16;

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

/// Lists a partition's objects by name. Starts at the lowest of `ids`, after the delete markers of expired objects.
async fn list_from(
    context: &Context,
    partition: TopicPartition,
    ids: Vec<ObjectId>,
) -> Result<BTreeMap<String, Object>, TierError> {
    let writers: BTreeSet<_> = ids.iter().map(|id| id.cluster).collect();
    let mut listing = BTreeMap::new();
    for cluster in writers {
        let prefix = partition_prefix(cluster, partition);
        let lowest =
            ids.iter().filter(|id| id.cluster == cluster).map(|id| Kind::Log.name(partition, *id)).min();
        let stem =
            lowest.as_deref().and_then(|name| name.rsplit_once('.')).map_or(&*prefix, |(stem, _)| stem);
        let objects = retry(context, || context.store.list_after(&prefix, stem)).await?;
        listing.extend(objects.into_iter().map(|object| (object.name.clone(), object)));
    }
    Ok(listing)
}

/// Why an object cannot be used.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Defect {
    Missing,
    Archived,
    Corrupt,
}

impl Defect {
    /// Separates an object's defect from a failure of the store. A download reports a missing object as corrupt.
    fn of<T>(download: Result<T, TierError>) -> Result<Result<T, Self>, TierError> {
        match download {
            Err(TierError::Corrupt { .. }) => Ok(Err(Self::Corrupt)),
            Err(error) if error.is_archived() => Ok(Err(Self::Archived)),
            result => result.map(Ok),
        }
    }

    fn if_listed(self, is_listed: bool) -> Self {
        if is_listed { self } else { Self::Missing }
    }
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
    /// Downloads a manifest and its pages, and checks that its objects exist with their sizes and are not archived.
    /// `known` are the offsets of the partition's pointer.
    pub(crate) async fn of(
        context: &Context,
        partition: TopicPartition,
        id: ObjectId,
        known: Range<Offset>,
    ) -> Result<Self, TierError> {
        let mut found =
            Self { partition, start: known.start, manifest: None, objects: Vec::new(), damaged: Vec::new() };
        let manifest = match Defect::of(retry(context, || context.manifest(partition, id)).await)? {
            Ok(manifest) => manifest,
            Err(defect) => {
                let is_listed =
                    list(context, id.cluster, partition).await?.contains_key(&(id, Kind::Manifest));
                found.add_damage(Kind::Manifest, id, known, defect.if_listed(is_listed));
                return Ok(found);
            }
        };
        let start = known.start.max(manifest.start);
        found.start = start;
        let pages: Vec<_> = manifest.pages.iter().filter(|page| page.end > start).collect();
        let mut damaged_pages = Vec::new();
        for entry in pages {
            match Defect::of(retry(context, || context.page(partition, entry)).await)? {
                Ok(page) => found.objects.extend(page.objects),
                Err(defect) => damaged_pages.push((*entry, defect)),
            }
        }
        found.objects.extend(&manifest.objects);
        found.objects.retain(|object| object.end > start);
        let ids = found
            .objects
            .iter()
            .chain(damaged_pages.iter().map(|(page, _)| page))
            .map(|entry| entry.id)
            .collect();
        let listing = list_from(context, partition, ids).await?;
        for (page, defect) in damaged_pages {
            let is_listed = listing.contains_key(&Kind::Page.name(partition, page.id));
            found.add_damage(Kind::Page, page.id, page.start..page.end, defect.if_listed(is_listed));
        }
        let mut doubtful = Vec::new();
        for entry in found.objects.clone() {
            for (kind, expected) in [(Kind::Log, entry.bytes), (Kind::Index, entry.index_bytes)] {
                let listed = listing.get(&kind.name(partition, entry.id));
                if listed.map_or(0, |object| object.size) != expected {
                    found.add_damage(
                        kind,
                        entry.id,
                        entry.start..entry.end,
                        Defect::Corrupt.if_listed(listed.is_some()),
                    );
                } else if let Some(object) = listed.filter(|object| object.class != StorageClass::Online) {
                    doubtful.push((kind, entry, object));
                }
            }
        }
        found.find_archived(context, &doubtful).await?;
        found.manifest = Some(manifest);
        Ok(found)
    }

    /// Tests the objects that may be archived. Once one is, an archive class is enough for the others, because the leader repeats
    /// its check of a damaged partition often.
    async fn find_archived(
        &mut self,
        context: &Context,
        doubtful: &[(Kind, Entry, &Object)],
    ) -> Result<(), TierError> {
        let mut has_found = false;
        for group in doubtful.chunks(PROBES_IN_FLIGHT) {
            let mut probes = Vec::new();
            for &(_, _, object) in group {
                probes.push(async move {
                    if has_found && object.class == StorageClass::Archive {
                        return Ok(true);
                    }
                    retry(context, || context.store.is_archived(object)).await
                });
            }
            let results = try_join_all(probes).await?;
            for ((kind, entry, _), is_archived) in group.iter().zip(results) {
                if is_archived {
                    self.add_damage(*kind, entry.id, entry.start..entry.end, Defect::Archived);
                    has_found = true;
                }
            }
        }
        Ok(())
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
            let mut index = match Defect::of(retry(context, || context.index(partition, &object)).await)? {
                Ok(index) => index,
                Err(defect) => {
                    self.add_damage(Kind::Index, object.id, object.start..object.end, defect);
                    continue;
                }
            };
            index.chunks.retain(|chunk| chunk.end > start.max(object.start) && chunk.start < object.end);
            let name = Kind::Log.name(partition, object.id);
            let mut chunks = read_chunks(context, &name, index.chunks);
            let mut corrupt = None::<(Range<Offset>, Defect)>;
            while let Some((chunk, bytes)) = chunks.next().await {
                if let Err(defect) = Defect::of(bytes)? {
                    let (offsets, _) =
                        corrupt.get_or_insert((chunk.start.max(object.start)..chunk.end, defect));
                    offsets.end = chunk.end.min(object.end);
                }
                on_bytes(chunk.bytes.into());
            }
            match corrupt {
                Some((offsets, defect)) => self.add_damage(Kind::Log, object.id, offsets, defect),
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
                if let Err(defect) = Defect::of(retry(context, load).await)? {
                    let is_listed = list(context, id.cluster, partition).await?.contains_key(&(id, copy));
                    self.add_damage(copy, id, self.start..self.start, defect.if_listed(is_listed));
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
        let is_known = context.host.image().tiering.lost.contains_key(&self.partition);
        let report = LossReport { partition: self.partition, offsets: self.lost_offsets(), check: None };
        (is_known || !self.damaged.is_empty()).then_some(report)
    }

    pub(crate) fn damaged_ids(&self) -> impl Iterator<Item = ObjectId> {
        self.damaged.iter().filter_map(|damage| Some(ObjectName::parse(&damage.object)?.id))
    }

    fn add_damage(&mut self, kind: Kind, id: ObjectId, offsets: Range<Offset>, defect: Defect) {
        let partition = self.partition;
        let offsets = offsets.start.max(self.start)..offsets.end;
        let range = Some(PartitionRange { partition, offsets });
        self.damaged.push(Damage {
            object: kind.name(partition, id),
            is_missing: defect != Defect::Corrupt,
            is_archived: defect == Defect::Archived,
            range,
        });
    }
}

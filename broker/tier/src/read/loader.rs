//! Loads manifests, pages, indexes and chunks through the cache. Concurrent callers share one download, and only verified
//! bytes are cached. These futures use the store, so only the tier's threads may poll them.
//!
//! A caller must drop one item before it loads the next, or a small cache would deadlock.

use super::{
    batches::overlapping,
    cache::{Cache, Class, Permit},
    items::{
        Cacheable, CachedChunk, Counted, ITEM_OVERHEAD_BYTES, Item, Key, Loaded, Located, Prefix, Source,
    },
    settings::ReadOptions,
};
use crate::{
    format::{Entry, FormatError, Index, Kind, Manifest, ObjectName, Page},
    health::Health,
    host::Host,
    losses::Losses,
};
use bytes::Bytes;
use cairn_base::{clock::SharedClock, ids::Offset};
use cairn_objects::{ErrorKind, Store};
use cairn_replication::FetchError;
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    fmt::Display,
    ops::Range,
    sync::{Arc, OnceLock},
};
use tokio::sync::{OnceCell, Semaphore};

/// A manifest's size is unknown before its download. This covers a thousand entries and thousands of epochs.
const MANIFEST_BYTES_EXPECTED: usize = 256 << 10;
/// How often a download is attempted while the responses are corrupt.
const ATTEMPTS_MAX: u32 = 2;
/// How many cached chunks a lookup considers.
const OVERLAPPING_MAX: usize = 8;
const WRONG_CONTENT: FormatError = FormatError::Corrupt("it holds the content of another object");

pub(super) type Result<T, E = FetchError> = std::result::Result<T, E>;

/// Returns the retriable error for any failure of a remote read.
pub(super) fn unavailable(reason: impl Display) -> FetchError {
    FetchError::Remote(format!(
        "cannot read from the remote store: {reason}; retry, and check `cairn tier status`"
    ))
}

struct Download {
    key: Key,
    class: Class,
    object: ObjectName,
    range: Option<Range<u64>>,
    /// The offsets that are unreadable without it.
    offsets: Range<Offset>,
    /// The memory to reserve, unless `permit` already holds it.
    bytes: usize,
    permit: Option<Permit>,
}

impl Download {
    fn metadata(object: ObjectName, offsets: Range<Offset>, bytes: usize) -> Self {
        let bytes = bytes.saturating_add(ITEM_OVERHEAD_BYTES);
        Self {
            key: Key::Metadata(object),
            class: Class::Metadata,
            object,
            range: None,
            offsets,
            bytes,
            permit: None,
        }
    }

    /// Decoding at most doubles the size of a page or index.
    fn of_entry(prefix: &Prefix, kind: Kind, entry: &Entry) -> Self {
        let bytes = usize::try_from(entry.index_bytes).unwrap_or(usize::MAX);
        Self::metadata(prefix.name(kind, entry.id), entry.start..entry.end, bytes.saturating_mul(2))
    }
}

/// The cache and its downloads.
pub(super) struct Loader {
    pub(super) cache: Cache<Key, Item>,
    pub(super) host: Arc<dyn Host>,
    pub(super) clock: SharedClock,
    pub(super) options: ReadOptions,
    store: Arc<dyn Store>,
    health: Arc<Health>,
    /// Receives the offsets that a read finds lost.
    pub(super) losses: Arc<Losses>,
    requests: Semaphore,
    in_flight: Mutex<BTreeMap<Key, Arc<OnceCell<Result<Item>>>>>,
}

impl Loader {
    pub(super) fn new(
        store: Arc<dyn Store>,
        health: Arc<Health>,
        host: Arc<dyn Host>,
        clock: SharedClock,
        options: ReadOptions,
    ) -> Self {
        let cache = Cache::new(options, Arc::clone(&clock));
        let requests = Semaphore::new(options.requests_max);
        Self {
            cache,
            host,
            clock,
            options,
            store,
            health,
            losses: Arc::default(),
            requests,
            in_flight: Mutex::default(),
        }
    }

    /// Returns the cached chunk that contains `offset`.
    pub(super) fn cached(&self, source: Source, offset: Offset) -> Option<CachedChunk> {
        // The chunks of a repair may lie within one of the damaged object, and then come first.
        let mut after = offset;
        for _ in 0..OVERLAPPING_MAX {
            let (key, item) = self.cache.first_from(Key::search(source, after))?;
            match key {
                _ if key.end_if_contains(source, offset).is_some() => return item.downcast().ok(),
                Key::Chunk { source: found, end, .. } if found == source => after = end,
                _ => return None,
            }
        }
        None
    }

    /// Returns the end of the chunk that contains `offset`, if that is cached or in flight.
    pub(super) fn requested_end(&self, source: Source, offset: Offset) -> Option<Offset> {
        let in_flight =
            self.in_flight.lock().range(Key::search(source, offset)..).next().map(|(key, _)| *key);
        let end = in_flight.and_then(|key| key.end_if_contains(source, offset));
        end.or_else(|| Some(self.cached(source, offset)?.value.located.chunk.end))
    }

    /// Moves a chunk to `class`.
    pub(super) fn classify(&self, chunk: &CachedChunk, class: Class) {
        self.cache.insert(chunk.value.located.key, chunk.clone(), chunk.permit.bytes(), class);
    }

    /// Finds the first chunk that ends after `offset` and whose greatest timestamp is at least `timestamp_ms`.
    pub(super) async fn locate(
        &self,
        prefix: &Prefix,
        mut offset: Offset,
        timestamp_ms: i64,
    ) -> Result<Option<Located>> {
        loop {
            let first = move |entries: &[Entry]| {
                entries
                    .iter()
                    .find(|entry| entry.end > offset && entry.max_timestamp_ms >= timestamp_ms)
                    .copied()
            };
            let (page, mut object, epochs) = {
                let manifest = &self.manifest(prefix).await?.value;
                (first(&manifest.pages), first(&manifest.objects), manifest.epochs.clone())
            };
            if let Some(page) = page {
                object = first(&self.page(prefix, page).await?.value.objects);
                if object.is_none() {
                    offset = page.end;
                    continue;
                }
            }
            let Some(entry) = object else { return Ok(None) };
            if entry.is_gap() {
                return Err(FetchError::Remote(format!(
                    "offsets {} to {} (exclusive) were corrupt on disk before their upload, and no replica has repaired \
                     them: to go on without them, move the consumer to {}",
                    entry.start, entry.end, entry.end
                )));
            }
            let index = &self.index(prefix, entry).await?.value;
            let found =
                index.chunks.iter().take_while(|chunk| chunk.start < entry.end).find(|chunk| {
                    chunk.end > offset.max(entry.start) && chunk.max_timestamp_ms >= timestamp_ms
                });
            if let Some(&chunk) = found {
                let key = Key::Chunk { source: prefix.source, end: chunk.end, start: chunk.start };
                let aborted = overlapping(&index.aborted, chunk.start..chunk.end);
                return Ok(Some(Located {
                    key,
                    object: prefix.name(Kind::Log, entry.id),
                    chunk,
                    last_append_ms: entry.last_append_ms,
                    aborted,
                    epochs,
                }));
            }
            offset = entry.end;
        }
    }

    /// Loads the manifest, and checks that it covers the prefix. Offsets without a chunk therefore have no records.
    pub(super) async fn manifest(&self, prefix: &Prefix) -> Result<Arc<Counted<Manifest>>> {
        let object = prefix.name(Kind::Manifest, prefix.manifest);
        let decode = |bytes: Bytes| {
            let manifest = Manifest::decode(&bytes)?;
            (manifest.partition == object.partition && manifest.id == object.id)
                .then_some(manifest)
                .ok_or(WRONG_CONTENT)
        };
        let bytes = MANIFEST_BYTES_EXPECTED.min(self.options.cache_bytes / 4);
        let manifest =
            self.load(prefix, Download::metadata(object, prefix.start..prefix.end, bytes), decode).await?;
        if manifest.value.start > prefix.start || manifest.value.end < prefix.end {
            return Err(unavailable(format_args!(
                "{object} does not cover offsets {} to {}",
                prefix.start, prefix.end
            )));
        }
        Ok(manifest)
    }

    pub(super) async fn page(&self, prefix: &Prefix, entry: Entry) -> Result<Arc<Counted<Page>>> {
        let decode = |bytes: Bytes| {
            Some(Page::decode(&bytes)?).filter(|page| page.matches(&entry)).ok_or(WRONG_CONTENT)
        };
        self.load(prefix, Download::of_entry(prefix, Kind::Page, &entry), decode).await
    }

    /// Loads an index without its producer snapshot.
    pub(super) async fn index(&self, prefix: &Prefix, entry: Entry) -> Result<Arc<Counted<Index>>> {
        let decode = |bytes: Bytes| {
            let index = Index { producers: Bytes::new(), ..Index::decode(&bytes)? };
            index.matches(&entry).then_some(index).ok_or(WRONG_CONTENT)
        };
        self.load(prefix, Download::of_entry(prefix, Kind::Index, &entry), decode).await
    }

    /// Loads a chunk. A prefetch passes the memory that it has reserved.
    pub(super) async fn chunk(
        &self,
        prefix: &Prefix,
        located: Located,
        permit: Option<Permit>,
    ) -> Result<CachedChunk> {
        let Located { key, object, chunk, .. } = located;
        let class = if permit.is_some() { Class::Prefetched } else { Class::Consumed };
        let download = Download {
            key,
            class,
            object,
            range: Some(chunk.range()),
            offsets: chunk.start..chunk.end,
            bytes: located.bytes(),
            permit,
        };
        let verify = |batches: Bytes| match chunk.matches(&batches) {
            true => Ok(Loaded { located: located.clone(), batches, first_read: OnceLock::new() }),
            false => Err(FormatError::Corrupt("checksum mismatch")),
        };
        self.load(prefix, download, verify).await
    }

    async fn load<T: Cacheable>(
        &self,
        prefix: &Prefix,
        mut download: Download,
        decode: impl Fn(Bytes) -> Result<T, FormatError>,
    ) -> Result<Arc<Counted<T>>> {
        let key = download.key;
        let class = download.class;
        if let Some(cached) = self.cache.get(key).and_then(|item| item.downcast::<Counted<T>>().ok()) {
            if class == Class::Metadata {
                self.cache.insert(key, cached.clone(), cached.permit.bytes(), class);
            }
            return Ok(cached);
        }
        let shared = {
            let mut in_flight = self.in_flight.lock();
            if in_flight.contains_key(&key) {
                // The earlier download may be waiting for this memory.
                download.permit = None;
            }
            Arc::clone(in_flight.entry(key).or_default())
        };
        let first = || async move {
            let result = self.download(prefix, download, decode).await;
            self.in_flight.lock().remove(&key);
            result.map(|counted| {
                let bytes = counted.permit.bytes();
                let item = Arc::new(counted) as Item;
                self.cache.insert(key, Arc::clone(&item), bytes, class);
                item
            })
        };
        let item = shared.get_or_init(first).await.clone()?;
        item.downcast().map_err(|_other| unavailable("a cached item has the wrong type"))
    }

    async fn download<T: Cacheable>(
        &self,
        prefix: &Prefix,
        mut download: Download,
        decode: impl Fn(Bytes) -> Result<T, FormatError>,
    ) -> Result<Counted<T>> {
        let mut name = download.object.to_string();
        let mut failures = 0;
        loop {
            let mut permit = match download.permit.take() {
                Some(permit) => permit,
                None => self.cache.reserve(download.bytes, &*self.host).await,
            };
            let _request = self.requests.acquire().await;
            let response = match download.range.clone() {
                Some(range) => self.store.get_range(&name, range).await,
                None => self.store.get(&name).await,
            };
            let problem = match response.map(&decode).map_err(|error| error.kind()) {
                Ok(Ok(value)) if value.memory_bytes() > permit.bytes() => {
                    download.bytes = value.memory_bytes();
                    continue;
                }
                Ok(Ok(value)) => {
                    self.health.record_intact(&name);
                    permit.shrink_to(value.memory_bytes());
                    return Ok(Counted { value, permit });
                }
                Ok(Err(FormatError::Corrupt(problem))) => problem,
                Ok(Err(unsupported)) => return Err(unavailable(format_args!("{name}: {unsupported}"))),
                Err(ErrorKind::NotFound) => "it is missing",
                Err(ErrorKind::Corrupt) => "it is incomplete",
                Err(ErrorKind::Archived) => "it is archived",
                // The store's own message names its address, which is for operators.
                Err(kind) => return Err(unavailable(format_args!("a request failed ({kind})"))),
            };
            failures += 1;
            if failures == ATTEMPTS_MAX {
                let error = self.report_corrupt(prefix, &download, problem);
                download.object = download.object.spare().ok_or(error)?;
                name = download.object.to_string();
                failures = 0;
            }
            download.permit = Some(permit);
        }
    }

    fn report_corrupt(&self, prefix: &Prefix, download: &Download, problem: &str) -> FetchError {
        let name = download.object.to_string();
        let image = self.host.image();
        // The objects of a replaced manifest or a deleted topic may rightly be gone.
        let current = image.tiering.pointer(prefix.source.0).and_then(|pointer| pointer.manifest);
        if current == Some(prefix.manifest) {
            self.health.record_corrupt(&name, problem);
            match download.object.spare() {
                Some(_) => self.losses.request_check(prefix.source.0),
                None => self.losses.suspect(&image, prefix.source.0, download.offsets.clone()),
            }
        }
        unavailable(format_args!("the object {name} is unusable ({problem})"))
    }
}

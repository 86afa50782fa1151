//! What the tier's tasks share, and their checked downloads and uploads.

use crate::{
    error::TierError,
    format::{Entry, FormatError, Index, Kind, Manifest, ObjectId, ObjectName, Page, marker_content},
    gate::{Gate, claims::Position},
    health::Health,
    host::Host,
    losses::Losses,
    options::TierOptions,
    status::{MarkerState, Ownership, TierStatus},
};
use bytes::Bytes;
use cairn_base::{
    clock::SharedClock,
    ids::{BrokerId, ClusterId, Offset, StoreId, TopicPartition},
};
use cairn_metadata::Claim;
use cairn_objects::{ErrorKind, Store};
use cairn_replication::Replicas;
use parking_lot::Mutex;
use std::{ops::Range, sync::Arc};

/// How much of an object's end is read back after its upload.
const READ_BACK_BYTES: usize = 16 << 10;

/// The components of one broker's tier.
pub struct Context {
    /// This broker.
    pub broker: BrokerId,
    /// The store, which rejects changes unless this cluster owns the objects. `health` observes every request.
    pub store: Arc<dyn Store>,
    /// Timers, metadata and threads.
    pub host: Arc<dyn Host>,
    /// This broker's partition replicas.
    pub replicas: Replicas,
    /// The source of time.
    pub clock: SharedClock,
    /// Sizes and intervals.
    pub options: TierOptions,
    /// The store's condition.
    pub health: Arc<Health>,
    pub(crate) gate: Arc<Gate>,
    pub(crate) losses: Arc<Losses>,
    pub(crate) status: Mutex<TierStatus>,
}

/// An upload that the store has acknowledged. Pass it to [`Context::verify`].
#[must_use]
pub(crate) struct Receipt {
    name: String,
    size: u64,
    tail: Bytes,
}

impl Context {
    /// Runs work that may wait for a disk or use much CPU time.
    pub async fn blocking<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        self.host.blocking(work).await
    }

    /// Whether the last periodic checks found the marker, and that this cluster owns the objects.
    pub fn is_store_usable(&self) -> bool {
        self.gate.ownership() == Ownership::Owner && self.has_marker()
    }

    /// Whether the last periodic check found the marker, and no other owner.
    pub(crate) fn has_marker(&self) -> bool {
        let status = self.status.lock();
        status.marker == MarkerState::Matches && status.marker_error.is_none()
    }

    /// Reads the marker. Without it, a missing object proves nothing, and an upload may land in the wrong place.
    pub async fn check_marker(&self) -> Result<(), TierError> {
        let tiering = Arc::clone(&self.host.image().tiering);
        if let Some(restore) = tiering.restore.as_ref().filter(|_| tiering.store.is_none()) {
            return self.check_source(restore.source).await;
        }
        self.health.record_intact(&self.gate.read_marker().await?);
        Ok(())
    }

    /// Checks that the store has the source of a restore, which identifies it for a cluster that cannot write a marker.
    pub(crate) async fn check_source(&self, source: ClusterId) -> Result<(), TierError> {
        if self.store.list_prefixes(&source.to_string()).await?.is_empty() {
            return Err(TierError::SourceMissing(source));
        }
        Ok(())
    }

    /// Creates a marker with a conditional write, which some buckets require.
    pub(crate) async fn create_marker(&self, name: &str, id: StoreId) -> Result<(), TierError> {
        self.create_verified_in(&*self.gate.ungated, name, vec![marker_content(id).into()]).await
    }

    /// Replaces a marker or a fence and reads it back. Neither needs the proof of ownership, which builds on them.
    pub(crate) async fn put_marker(&self, name: &str, content: &str) -> Result<(), TierError> {
        let tail = Bytes::from(content.to_owned());
        let store = &self.gate.ungated;
        match store.put(name, vec![tail.clone()]).await {
            // A store may forbid overwriting.
            Err(error) if error.kind() == ErrorKind::Denied => recreate(&**store, name, &tail).await?,
            result => result?,
        }
        self.verify(Receipt { name: name.to_owned(), size: tail.len() as u64, tail }).await
    }

    pub(crate) fn new_claim(&self, previous: Option<Claim>, number: u64) -> Claim {
        let position = Position::in_chain(previous, number, self.options.claims_per_anchor);
        Claim {
            anchor: Some(position.anchor),
            number,
            nonce: self.host.random_id().as_u64_pair().1,
            follows: previous.map(|claim| claim.nonce),
            interval_ms: u64::try_from(self.options.claim_interval.as_millis()).unwrap_or(u64::MAX),
        }
    }

    /// Reports a corrupt object to [`Health`]. Call it only for objects that the cluster still needs.
    pub(crate) fn report(&self, error: &TierError) {
        if let TierError::Corrupt { name, detail } = error {
            self.health.record_corrupt(name, detail);
        }
    }

    /// Uploads a new object. It never replaces one, and succeeds if an earlier attempt has stored the same bytes.
    pub(crate) async fn put(&self, name: String, parts: Vec<Bytes>) -> Result<Receipt, TierError> {
        create(&*self.store, name, parts).await
    }

    /// Reads back the end of an object, which exposes a store that dropped or truncated it.
    pub(crate) async fn verify(&self, receipt: Receipt) -> Result<(), TierError> {
        let Receipt { name, size, tail } = receipt;
        let stored = match size {
            0 => self.store.get(&name).await,
            _ => self.store.get_range(&name, size - tail.len() as u64..size).await,
        };
        match stored {
            Ok(stored) if stored == tail => Ok(()),
            Err(error) if !matches!(error.kind(), ErrorKind::NotFound | ErrorKind::Corrupt) => {
                Err(error.into())
            }
            _ => Err(TierError::NotStored(name)),
        }
    }

    /// Uploads an object and reads back its end.
    pub async fn put_verified(&self, name: &str, parts: Vec<Bytes>) -> Result<(), TierError> {
        self.create_verified_in(&*self.store, name, parts).await
    }

    pub(crate) async fn create_verified_in(
        &self,
        store: &dyn Store,
        name: &str,
        parts: Vec<Bytes>,
    ) -> Result<(), TierError> {
        self.verify(create(store, name.to_string(), parts).await?).await
    }

    /// Like [`Self::put_verified`], for a name that nothing refers to yet. Deletes what an interrupted call left there.
    pub(crate) async fn put_over_leftover(&self, name: &str, parts: Vec<Bytes>) -> Result<(), TierError> {
        match self.put_verified(name, parts.clone()).await {
            Err(TierError::NameTaken(_)) => self.store.delete(name).await?,
            result => return result,
        }
        self.put_verified(name, parts).await
    }

    /// Returns `offsets` without those that are corrupt in this broker's replica.
    pub(crate) async fn readable_locally(
        &self,
        partition: TopicPartition,
        offsets: Range<Offset>,
    ) -> Vec<Range<Offset>> {
        let Some(log) = self.replicas.log(partition) else { return Vec::new() };
        let damaged = self.blocking(move || log.damaged_ranges()).await;
        let starts = std::iter::once(offsets.start).chain(damaged.iter().map(|range| range.to));
        let ends = damaged.iter().map(|range| range.from).chain([offsets.end]);
        let parts = starts.zip(ends).map(|(start, end)| start.max(offsets.start)..end.min(offsets.end));
        parts.filter(|part| !part.is_empty()).collect()
    }

    /// Downloads a manifest.
    pub async fn manifest(&self, partition: TopicPartition, id: ObjectId) -> Result<Manifest, TierError> {
        let is_expected = |manifest: &Manifest| (manifest.partition, manifest.id) == (partition, id);
        self.load(ObjectName { partition, id, kind: Kind::Manifest }, Manifest::decode, is_expected).await
    }

    /// Downloads the page of one of [`Manifest::pages`], and omits the objects that the manifest has dropped.
    pub async fn page(&self, partition: TopicPartition, entry: &Entry) -> Result<Page, TierError> {
        let is_expected = |page: &Page| page.matches(entry);
        let name = ObjectName { partition, id: entry.id, kind: Kind::Page };
        let mut page = self.load(name, Page::decode, is_expected).await?;
        page.objects.retain(|object| object.start >= entry.start);
        Ok(page)
    }

    /// Downloads the index of a log object.
    pub async fn index(&self, partition: TopicPartition, entry: &Entry) -> Result<Index, TierError> {
        let is_expected = |index: &Index| index.matches(entry);
        self.load(ObjectName { partition, id: entry.id, kind: Kind::Index }, Index::decode, is_expected).await
    }

    /// Returns all log objects that a manifest uses, oldest first.
    pub async fn objects(&self, manifest: &Manifest) -> Result<Vec<Entry>, TierError> {
        let mut objects = Vec::new();
        for page in &manifest.pages {
            objects.extend(self.page(manifest.partition, page).await?.objects);
        }
        objects.extend(&manifest.objects);
        Ok(objects)
    }

    /// Downloads an object, or its spare copy if the object is missing or corrupt.
    async fn load<T>(
        &self,
        name: ObjectName,
        decode: fn(&[u8]) -> Result<T, FormatError>,
        is_expected: impl Fn(&T) -> bool,
    ) -> Result<T, TierError> {
        let first = self.load_copy(name.to_string(), decode, &is_expected).await;
        let (Err(TierError::Corrupt { .. }), Some(spare)) = (&first, name.spare()) else { return first };
        match self.load_copy(spare.to_string(), decode, is_expected).await {
            Err(TierError::Corrupt { .. }) => first,
            second => second,
        }
    }

    pub(crate) async fn load_copy<T>(
        &self,
        name: String,
        decode: fn(&[u8]) -> Result<T, FormatError>,
        is_expected: impl FnOnce(&T) -> bool,
    ) -> Result<T, TierError> {
        let bytes = self.store.get(&name).await.map_err(|error| TierError::of_download(&name, error))?;
        let value = decode(&bytes).map_err(|error| match error {
            FormatError::Corrupt(detail) => TierError::corrupt(&name, detail),
            FormatError::Unsupported(_) => TierError::Unsupported(name.clone(), error),
        })?;
        if !is_expected(&value) {
            return Err(TierError::corrupt(&name, "it has the content of another object"));
        }
        self.health.record_intact(&name);
        Ok(value)
    }
}

/// The suffix of the object that exists while a marker or a heartbeat is deleted and created again.
pub(crate) const MARKER_STAND_IN: &str = ".new";

/// Replaces an object in a store that accepts only conditional writes. The store may also deny all writes, so a stand-in comes
/// first. If the call is interrupted, an adoption finds the stand-in.
pub(crate) async fn recreate(store: &dyn Store, name: &str, content: &Bytes) -> Result<(), TierError> {
    let stand_in = format!("{name}{MARKER_STAND_IN}");
    for name in [&stand_in, name] {
        store.delete(name).await?;
        store.create(name, vec![content.clone()]).await?;
    }
    Ok(store.delete(&stand_in).await?)
}

async fn create(store: &dyn Store, name: String, parts: Vec<Bytes>) -> Result<Receipt, TierError> {
    let size = parts.iter().map(|part| part.len() as u64).sum();
    let last = parts.iter().rfind(|part| !part.is_empty()).cloned().unwrap_or_default();
    let tail = last.slice(last.len().saturating_sub(READ_BACK_BYTES)..);
    match store.create(&name, parts.clone()).await {
        Err(error) if error.kind() == ErrorKind::Exists => {
            let stored = store.get(&name).await?;
            let rest = parts.iter().try_fold(&stored[..], |rest, part| rest.strip_prefix(&part[..]));
            if rest.is_none_or(|rest| !rest.is_empty()) {
                return Err(TierError::NameTaken(name));
            }
        }
        result => result?,
    }
    Ok(Receipt { name, size, tail })
}

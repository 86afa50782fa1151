//! What the tier's tasks share, and their checked downloads and uploads.

use crate::{
    error::TierError,
    format::{
        Entry, FormatError, Index, Kind, Manifest, ObjectId, ObjectName, Page, marker_content, marker_name,
    },
    health::Health,
    host::Host,
    options::TierOptions,
    status::{MarkerState, TierStatus},
};
use bytes::Bytes;
use cairn_base::{
    clock::SharedClock,
    ids::{BrokerId, TopicPartition},
};
use cairn_objects::{ErrorKind, Store};
use cairn_replication::Replicas;
use parking_lot::Mutex;
use std::sync::Arc;

/// How much of an object's end is read back after its upload.
const READ_BACK_BYTES: usize = 16 << 10;

/// The components of one broker's tier.
pub struct Context {
    /// This broker.
    pub broker: BrokerId,
    /// The store. `health` observes every request.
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

    /// Whether the last periodic check found the marker.
    pub fn is_store_usable(&self) -> bool {
        let status = self.status.lock();
        status.marker == MarkerState::Matches && status.marker_error.is_none()
    }

    /// Reads the marker. Without it, a missing object proves nothing, and an upload may land in the wrong place.
    pub async fn check_marker(&self) -> Result<(), TierError> {
        let image = self.host.image();
        let (cluster, marker) = image.cluster.zip(image.tiering.store).ok_or(TierError::NoStore)?;
        let name = marker_name(cluster, marker);
        match self.store.get(&name).await {
            Ok(content) if content == marker_content(marker) => {
                self.health.record_intact(&name);
                Ok(())
            }
            Ok(_) => Err(TierError::corrupt(&name, "the marker has the wrong content")),
            Err(error) if error.kind() == ErrorKind::NotFound => Err(TierError::MarkerMissing(name)),
            Err(error) => Err(error.into()),
        }
    }

    /// Reports a corrupt object to [`Health`]. Call it only for objects that the cluster still needs.
    pub(crate) fn report(&self, error: &TierError) {
        if let TierError::Corrupt { name, detail } = error {
            self.health.record_corrupt(name, detail);
        }
    }

    pub(crate) async fn put(&self, name: String, parts: Vec<Bytes>) -> Result<Receipt, TierError> {
        let size = parts.iter().map(|part| part.len() as u64).sum();
        let last = parts.iter().rfind(|part| !part.is_empty()).cloned().unwrap_or_default();
        let tail = last.slice(last.len().saturating_sub(READ_BACK_BYTES)..);
        self.store.put(&name, parts).await?;
        Ok(Receipt { name, size, tail })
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
        let receipt = self.put(name.to_string(), parts).await?;
        self.verify(receipt).await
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
        let is_expected = |index: &Index| {
            (index.start, index.end, index.log_bytes()) == (entry.start, entry.end, entry.bytes)
        };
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

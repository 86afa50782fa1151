//! The gate that every write and deletion passes (R8). It is the store that all other modules get, and it lets a change
//! through only while this broker has a recent proof that its cluster owns the objects. Reads always pass.
//!
//! The task in `owner` obtains the first proof and extends the chain of claims. Only the writes that establish ownership
//! bypass the gate: the marker, the claims and an adoption.

pub(crate) mod claims;
mod observation;
mod originals;

pub(crate) use observation::Observation;

use crate::{
    error::TierError,
    format::{marker_content, marker_name},
    host::Host,
    options::TierOptions,
    status::Ownership,
};
use bytes::Bytes;
use cairn_base::{
    clock::{Monotonic, SharedClock},
    ids::ClusterId,
};
use cairn_metadata::Claim;
use cairn_objects::{Error, ErrorKind, Object, Store, StoreFuture};
use claims::{Chain, Position};
use parking_lot::Mutex;
use std::{fmt, ops::Range, sync::Arc, time::Duration};

const ADOPTED_BY: &str = "adopted by ";

/// What an adoption writes over the marker of each cluster that loses its objects. Every release that finds other
/// content in its marker stops writing and deleting.
pub(crate) fn fence_content(adopter: ClusterId) -> String {
    format!("{ADOPTED_BY}{adopter}\n")
}

/// Returns the adopter that a marker names.
pub(crate) fn parse_fence(content: &[u8]) -> Option<ClusterId> {
    str::from_utf8(content).ok()?.strip_prefix(ADOPTED_BY)?.strip_suffix('\n')?.parse().ok().map(ClusterId)
}

#[derive(Default)]
struct State {
    ownership: Ownership,
    /// The `inherited` of [`Chain::proves_ownership`].
    inherited: u64,
    confirmed_at: Option<Monotonic>,
    /// The cluster that the marker named when it was last read.
    adopter: Option<ClusterId>,
}

pub(crate) struct Gate {
    /// The store behind the gate.
    pub(crate) ungated: Arc<dyn Store>,
    host: Arc<dyn Host>,
    clock: SharedClock,
    options: TierOptions,
    state: Mutex<State>,
}

impl fmt::Debug for Gate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Gate").finish_non_exhaustive()
    }
}

impl Gate {
    pub(crate) fn new(
        ungated: Arc<dyn Store>,
        host: Arc<dyn Host>,
        clock: SharedClock,
        options: TierOptions,
    ) -> Self {
        Self { ungated, host, clock, options, state: Mutex::default() }
    }

    pub(crate) fn ownership(&self) -> Ownership {
        let image = self.host.image();
        let state = self.state.lock();
        if image.tiering.is_recovered && image.tiering.store.is_some() {
            return Ownership::Recovered;
        }
        if let Some(adopter) = state.adopter {
            return Ownership::NotOwner(format!("cluster {adopter} has adopted this cluster's objects"));
        }
        state.ownership.clone()
    }

    /// Opens the gate, after a check of the store.
    pub(crate) fn open(&self, inherited: u64) {
        let mut state = self.state.lock();
        state.ownership = Ownership::Owner;
        state.inherited = inherited;
        state.confirmed_at = Some(self.clock.now());
    }

    pub(crate) fn close(&self, ownership: Ownership) {
        self.state.lock().ownership = ownership;
    }

    /// Makes the next change check the store first.
    pub(crate) fn expire(&self) {
        self.state.lock().confirmed_at = None;
    }

    /// Whether the last call of [`Self::close`] named another owner.
    pub(crate) fn is_deposed(&self) -> bool {
        matches!(self.state.lock().ownership, Ownership::NotOwner(_))
    }

    pub(crate) fn is_adopted(&self) -> bool {
        self.state.lock().adopter.is_some()
    }

    /// Checks that the store has the marker, and returns its name. A fence counts, because it is in the right store.
    pub(crate) async fn read_marker(&self) -> Result<String, TierError> {
        let image = self.host.image();
        let (cluster, marker) = image.cluster.zip(image.tiering.store).ok_or(TierError::NoStore)?;
        let name = marker_name(cluster, marker);
        let content = match self.ungated.get(&name).await {
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::Archived) => {
                return Err(TierError::MarkerMissing(name));
            }
            result => result?,
        };
        let adopter = parse_fence(&content);
        if adopter.is_none() && content != marker_content(marker) {
            return Err(TierError::corrupt(&name, "the marker has the wrong content"));
        }
        #[cfg(feature = "planted-bugs")]
        let adopter = adopter.filter(|_| self.options.plant != Some(crate::options::TierPlant::FenceIgnored));
        self.state.lock().adopter = adopter;
        Ok(name)
    }

    /// Reads the claims and then the marker, since an unmounted folder has no claims either.
    pub(crate) async fn observe(&self) -> Result<Observation, TierError> {
        let image = self.host.image();
        let found = self.read_claims(image.cluster.ok_or(TierError::NoStore)?, image.tiering.claim).await?;
        self.read_marker().await?;
        Ok(found)
    }

    /// Reads the claims of any cluster, without the marker.
    pub(crate) async fn read_claims(
        &self,
        cluster: ClusterId,
        known: Option<Claim>,
    ) -> Result<Observation, Error> {
        Observation::read(&*self.ungated, cluster, known, self.options.claims_per_anchor).await
    }

    /// Writes a committed claim unless its name is taken. Only [`Self::observe`] shows whose claim the store has.
    pub(crate) async fn write_claim(&self, cluster: ClusterId, claim: Claim) -> Result<(), TierError> {
        let name = Position::of(claim).name(cluster);
        match self.ungated.create(&name, vec![claims::content(claim.nonce).into()]).await {
            Err(error) if error.kind() != ErrorKind::Exists => Err(error.into()),
            _ => Ok(()),
        }
    }

    /// Returns the ownership. While it is unproven, waits long enough for a broker that has just started.
    pub(crate) async fn wait(&self) -> Ownership {
        let started = self.clock.now();
        while self.ownership() == Ownership::Unproven
            && self.clock.now().since(started) < 3 * self.options.claim_watch()
        {
            self.host.sleep(self.options.poll_interval).await;
        }
        self.ownership()
    }

    /// A write replaces no records, so it may rely on an older proof than a deletion.
    async fn admit_write(&self) -> Result<(), Error> {
        self.admit(self.options.claim_watch()).await
    }

    /// Call it before a batch of deletions, so that they share one check of the store.
    pub(crate) async fn admit_deletion(&self) -> Result<(), Error> {
        self.admit(self.options.poll_interval).await
    }

    async fn admit(&self, age_max: Duration) -> Result<(), Error> {
        let result = match self.wait().await {
            Ownership::Owner => self.confirm(age_max).await,
            other => Err(other.into()),
        };
        result.map_err(|error| match error {
            TierError::Store(error) => error,
            other => Error::new(ErrorKind::Rejected, other.to_string()),
        })
    }

    /// Checks the store again, unless the last check is recent.
    async fn confirm(&self, age_max: Duration) -> Result<(), TierError> {
        if self.state.lock().confirmed_at.is_some_and(|at| self.clock.now().since(at) <= age_max) {
            return Ok(());
        }
        // Read the store first. It may reveal a fence, and with an earlier image the cluster's own next claim
        // would look foreign.
        let highest = self.observe().await?.highest;
        let chain = Chain::compare(self.host.image().tiering.claim, highest);
        let ownership = self.ownership();
        if ownership != Ownership::Owner {
            return Err(ownership.into());
        }
        let mut state = self.state.lock();
        if !chain.proves_ownership(state.inherited) {
            return Err(Ownership::Unproven.into());
        }
        state.confirmed_at = Some(self.clock.now());
        Ok(())
    }
}

impl Store for Gate {
    fn put<'a>(&'a self, name: &'a str, parts: Vec<Bytes>) -> StoreFuture<'a, ()> {
        Box::pin(async move {
            self.admit_write().await?;
            self.ungated.put(name, parts).await
        })
    }

    fn create<'a>(&'a self, name: &'a str, parts: Vec<Bytes>) -> StoreFuture<'a, ()> {
        Box::pin(async move {
            self.admit_write().await?;
            self.ungated.create(name, parts).await
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> StoreFuture<'a, ()> {
        Box::pin(async move {
            self.admit_deletion().await?;
            self.ungated.delete(name).await
        })
    }

    fn get<'a>(&'a self, name: &'a str) -> StoreFuture<'a, Bytes> {
        Box::pin(async move {
            // An image from after the read could already record a copy that the read has missed.
            let image = self.host.image();
            match self.ungated.get(name).await {
                Err(error) if error.kind() == ErrorKind::NotFound => {
                    originals::read(&*self.ungated, &image, name).await?.ok_or(error)
                }
                result => result,
            }
        })
    }

    fn get_range<'a>(&'a self, name: &'a str, range: Range<u64>) -> StoreFuture<'a, Bytes> {
        self.ungated.get_range(name, range)
    }

    fn list<'a>(&'a self, prefix: &'a str) -> StoreFuture<'a, Vec<Object>> {
        self.ungated.list(prefix)
    }

    fn list_after<'a>(&'a self, prefix: &'a str, after: &'a str) -> StoreFuture<'a, Vec<Object>> {
        self.ungated.list_after(prefix, after)
    }

    fn is_archived<'a>(&'a self, object: &'a Object) -> StoreFuture<'a, bool> {
        self.ungated.is_archived(object)
    }

    fn list_prefixes<'a>(&'a self, prefix: &'a str) -> StoreFuture<'a, Vec<String>> {
        self.ungated.list_prefixes(prefix)
    }
}

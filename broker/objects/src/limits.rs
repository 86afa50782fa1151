//! Bounds the duration and the concurrency of requests, and the form of names.

use std::sync::Arc;
use std::time::Duration;

use object_store::path::Path;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::{Error, ErrorKind};

pub(crate) const READ_CONNECTIONS: usize = 64;
pub(crate) const WRITE_CONNECTIONS: usize = 32;
/// The files and sockets that one store uses for its requests.
pub const OPEN_FILES_MAX: usize = READ_CONNECTIONS + WRITE_CONNECTIONS;
/// The limit of all three providers.
const NAME_BYTES_MAX: usize = 1024;

/// The limits of either reads or writes. Each has its own, so that uploads never delay a consumer.
#[derive(Clone, Debug)]
pub(crate) struct Limit {
    slots: Arc<Semaphore>,
    /// How long a request may make no progress.
    pub(crate) timeout: Duration,
}

impl Limit {
    pub(crate) fn reads(concurrent: usize) -> Self {
        Self { slots: Arc::new(Semaphore::new(concurrent)), timeout: Duration::from_secs(15) }
    }

    pub(crate) fn writes(concurrent: usize) -> Self {
        Self { slots: Arc::new(Semaphore::new(concurrent)), timeout: Duration::from_secs(60) }
    }

    /// Waits for a free slot.
    pub(crate) async fn admit(&self) -> Result<OwnedSemaphorePermit, Error> {
        let slot = within(self.timeout, Arc::clone(&self.slots).acquire_owned()).await?;
        slot.map_err(Error::unavailable)
    }
}

pub(crate) async fn within<T>(timeout: Duration, future: impl Future<Output = T>) -> Result<T, Error> {
    tokio::time::timeout(timeout, future).await.map_err(|_elapsed| {
        Error::new(ErrorKind::Timeout, format!("the store did not respond within {} s", timeout.as_secs()))
    })
}

/// Parses a name or a prefix. The result is relative and has no `..`, so it cannot lead out of the store.
pub(crate) fn checked(name: &str) -> Result<Path, Error> {
    let path = Path::parse(name).ok().filter(|_| name.len() <= NAME_BYTES_MAX);
    path.ok_or_else(|| Error::rejected("the name is not valid"))
}

//! Limits the memory of responses with plain records, which are copies, unlike fetched batches. A response's size is unknown
//! until it is encoded, so a read is admitted with an estimate, and its encoded response then counts until it is sent.

use bytes::Bytes;
use cairn_tier::{Tier, read::Reader};
use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    sync::{Mutex, Notify},
    time::sleep,
};

/// A response up to this size is part of the estimate for its call.
const UNCOUNTED_BYTES_MAX: usize = 8 << 10;
/// While reads wait for memory, a connection that holds some must accept this many bytes in each [`CHECKS`] checks.
const PROGRESS_BYTES: usize = 32 << 10;
/// A pause of this process counts as one check, however long it lasts.
const CHECKS: u32 = 10;
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The memory for the responses of all listeners.
#[derive(Debug, Default)]
pub struct ResponseMemory {
    bytes_max: usize,
    bytes: AtomicUsize,
    released: Notify,
    /// Orders the waiting reads. The first one holds the lock.
    queue: Mutex<()>,
}

impl ResponseMemory {
    pub(crate) fn new(bytes_max: usize) -> Arc<Self> {
        Arc::new(Self { bytes_max, ..Self::default() })
    }

    /// Waits until the usage is below the limit, and adds `bytes` to it.
    pub async fn reserve(self: &Arc<Self>, bytes: usize) -> ResponsePermit {
        let _first = self.queue.lock().await;
        while self.is_full() {
            self.released.notified().await;
        }
        self.add(bytes)
    }

    /// Like [`Self::reserve`], but returns `None` instead of waiting.
    pub fn try_reserve(self: &Arc<Self>, bytes: usize) -> Option<ResponsePermit> {
        let _first = self.queue.try_lock().ok()?;
        (!self.is_full()).then(|| self.add(bytes))
    }

    /// Counts an encoded response until its last slice is dropped. `connection` is `None` for a call within this process.
    pub fn track(self: &Arc<Self>, bytes: Bytes, connection: Option<&SendProgress>) -> Bytes {
        if bytes.len() <= UNCOUNTED_BYTES_MAX {
            return bytes;
        }
        let unsent = connection.map(|connection| {
            connection.memory.get_or_init(|| Arc::clone(self));
            connection.add_unsent()
        });
        Bytes::from_owner(TrackedBytes { _permit: Some(self.add(bytes.len())), _unsent: unsent, bytes })
    }

    fn add(self: &Arc<Self>, bytes: usize) -> ResponsePermit {
        self.bytes.fetch_add(bytes, Relaxed);
        ResponsePermit { memory: Arc::clone(self), bytes }
    }

    fn is_full(&self) -> bool {
        self.bytes.load(Relaxed) >= self.bytes_max
    }

    fn is_contended(&self) -> bool {
        self.is_full() && self.queue.try_lock().is_err()
    }
}

/// Reserved response memory, released on drop.
#[derive(Debug)]
pub struct ResponsePermit {
    memory: Arc<ResponseMemory>,
    bytes: usize,
}

impl Drop for ResponsePermit {
    fn drop(&mut self) {
        self.memory.bytes.fetch_sub(self.bytes, Relaxed);
        self.memory.released.notify_one();
    }
}

struct TrackedBytes {
    bytes: Bytes,
    _permit: Option<ResponsePermit>,
    _unsent: Option<Arc<()>>,
}

impl AsRef<[u8]> for TrackedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Detects that a connection holds response memory or cached remote batches, and its client has stopped reading.
#[derive(Debug, Default)]
pub struct SendProgress {
    /// Set by the first tracked response, because listeners accept connections before the broker has started.
    memory: OnceLock<Arc<ResponseMemory>>,
    /// Set by the first response with remote batches.
    remote: OnceLock<Reader>,
    /// Each tracked response holds a clone.
    unsent: Arc<()>,
    queued: Notify,
    bytes_written: AtomicUsize,
}

impl SendProgress {
    /// Records that the connection holds memory of the remote cache until `batches` are sent.
    pub fn track_remote(&self, batches: Bytes, tier: &Tier) -> Bytes {
        Bytes::from_owner(TrackedBytes {
            _permit: None,
            _unsent: Some(self.hold_remote(tier)),
            bytes: batches,
        })
    }

    /// Records that the connection holds memory of the remote cache until the result is dropped.
    pub fn hold_remote(&self, tier: &Tier) -> Arc<()> {
        self.remote.get_or_init(|| tier.reader().clone());
        self.add_unsent()
    }

    fn add_unsent(&self) -> Arc<()> {
        let unsent = Arc::clone(&self.unsent);
        self.queued.notify_one();
        unsent
    }

    fn blocks_others(&self) -> bool {
        self.memory.get().is_some_and(|memory| memory.is_contended())
            || self.remote.get().is_some_and(|reader| reader.stats().waiting > 0)
    }

    /// Records that the socket has accepted `bytes`.
    pub fn record(&self, bytes: usize) {
        self.bytes_written.fetch_add(bytes, Relaxed);
    }

    /// Completes when the caller must close the connection, because other reads wait for its memory.
    pub async fn stalled(&self) {
        let mut checks = 0_u32;
        loop {
            if Arc::strong_count(&self.unsent) == 1 {
                checks = 0;
                self.queued.notified().await;
            } else if self.bytes_written.load(Relaxed) >= PROGRESS_BYTES {
                checks = 0;
                self.bytes_written.store(0, Relaxed);
            } else if checks >= CHECKS && self.blocks_others() {
                return;
            }
            sleep(CHECK_INTERVAL).await;
            checks = checks.saturating_add(1);
        }
    }
}

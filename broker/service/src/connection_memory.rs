//! Divides `connection-memory-bytes-max` into pools that all client listeners share. Each use has its own pool, so that a client
//! never waits for a pool of which it already holds a part. Connections between brokers use none of them.

use futures_util::future::BoxFuture;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The estimated state and buffers of a connection, and of a gRPC call without its window.
const CONNECTION_BYTES: usize = 20 << 10;
const CALL_BYTES: usize = 12 << 10;
/// The upper end is HTTP/2's default window.
const BASE_WINDOW_BYTES: std::ops::RangeInclusive<u32> = 16 << 10..=65_535;
/// The calls that the connections of the local reserve may run together. Their memory is in addition to the budget.
const LOCAL_CALLS_MAX: usize = 32;

/// Reserved memory, released on drop.
pub type Reservation = OwnedSemaphorePermit;

/// A number of bytes, granted in the order of the requests.
#[derive(Debug)]
pub struct Pool {
    free: Arc<Semaphore>,
    bytes: usize,
    /// Each pending [`Self::reserve`] holds a clone.
    waiters: Arc<()>,
}

impl Pool {
    fn new(bytes: usize) -> Self {
        Self { free: Arc::new(Semaphore::new(bytes)), bytes, waiters: Arc::new(()) }
    }

    /// Waits for `bytes`, or for the whole pool if that is smaller. Never returns `None`, because no pool is closed.
    pub fn reserve(&self, bytes: usize) -> BoxFuture<'static, Option<Reservation>> {
        let permits = u32::try_from(bytes.min(self.bytes)).unwrap_or(u32::MAX);
        let free = Arc::clone(&self.free);
        let waiter = Arc::clone(&self.waiters);
        Box::pin(async move {
            let _waiter = waiter;
            free.acquire_many_owned(permits).await.ok()
        })
    }

    /// Whether a caller is waiting in [`Self::reserve`].
    pub fn is_contended(&self) -> bool {
        Arc::strong_count(&self.waiters) > 1 && self.free.available_permits() == 0
    }

    fn try_reserve(&self, bytes: usize, headroom: usize) -> Option<Reservation> {
        let permits =
            u32::try_from(bytes).ok().filter(|_| self.free.available_permits() >= bytes + headroom)?;
        Arc::clone(&self.free).try_acquire_many_owned(permits).ok()
    }
}

/// The kinds of gRPC calls that use memory differently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallKind {
    /// A produce stream.
    Produce,
    /// A fetch stream or a metadata watch.
    Subscription,
    /// `Records.Send`, whose request may wait for earlier calls to be acknowledged.
    Send,
    /// Any other call.
    Other,
}

/// The memory budget of all client connections.
#[derive(Debug)]
pub struct ConnectionMemory {
    /// The flow-control window that every gRPC call has.
    pub base_window_bytes: u32,
    /// For gRPC connections that use the configured windows instead.
    pub windows: Pool,
    /// For open connections and calls.
    open: Pool,
    /// For the calls of local connections that were accepted although `open` was used up.
    local_calls: Pool,
    batches: Pool,
    large_batches: Pool,
    plain_records: Pool,
    other_messages: Pool,
}

impl ConnectionMemory {
    /// Divides a budget of `bytes`.
    pub fn new(bytes: usize) -> Self {
        let share = |parts: usize| Pool::new(bytes / 32 * parts);
        let base_window_bytes = u32::try_from(bytes / 8192).unwrap_or(u32::MAX);
        let base_window_bytes = base_window_bytes.clamp(*BASE_WINDOW_BYTES.start(), *BASE_WINDOW_BYTES.end());
        Self {
            base_window_bytes,
            windows: share(3),
            open: share(22),
            local_calls: Pool::new(LOCAL_CALLS_MAX * (CALL_BYTES + base_window_bytes as usize)),
            batches: share(4),
            large_batches: share(1),
            plain_records: share(1),
            other_messages: share(1),
        }
    }

    /// Reserves a connection's memory, unless that would leave too little for the calls of open connections.
    pub fn admit_connection(&self) -> Option<Reservation> {
        self.open.try_reserve(CONNECTION_BYTES, self.open.bytes / 16)
    }

    /// Reserves the memory of a call's state and of its base window. Calls that last or carry records leave room for the others,
    /// such as heartbeats.
    pub fn admit_call(&self, kind: CallKind, header_bytes: usize) -> Option<(Reservation, Reservation)> {
        let headroom = if kind == CallKind::Other { 0 } else { self.open.bytes / 64 };
        self.reserve_call(&self.open, header_bytes, headroom)
    }

    /// Like [`Self::admit_call`], from the reserve that keeps the broker reachable from its own host.
    pub fn admit_local_call(&self, header_bytes: usize) -> Option<(Reservation, Reservation)> {
        self.reserve_call(&self.local_calls, header_bytes, 0)
    }

    fn reserve_call(
        &self,
        pool: &Pool,
        header_bytes: usize,
        headroom: usize,
    ) -> Option<(Reservation, Reservation)> {
        let window_bytes = self.base_window_bytes as usize;
        let mut state = pool.try_reserve(CALL_BYTES + header_bytes + window_bytes, headroom)?;
        // A call drops its headers no later than its request body.
        let request = state.split(header_bytes + window_bytes)?;
        Some((state, request))
    }

    /// The pool for a gRPC message of `bytes` while it arrives.
    pub fn messages(&self, kind: CallKind, bytes: usize) -> &Pool {
        match kind {
            CallKind::Produce if bytes > self.batches.bytes / 4 => &self.large_batches,
            CallKind::Produce => &self.batches,
            CallKind::Send => &self.plain_records,
            CallKind::Subscription | CallKind::Other => &self.other_messages,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;
    use std::iter::from_fn;

    #[test]
    fn connections_leave_room_for_streams_and_streams_for_short_calls() {
        let memory = ConnectionMemory::new(16 << 20);
        let connections: Vec<_> = from_fn(|| memory.admit_connection()).collect();
        let streams: Vec<_> = from_fn(|| memory.admit_call(CallKind::Produce, 0)).collect();
        assert!(!connections.is_empty() && !streams.is_empty());
        assert!(memory.admit_call(CallKind::Other, 0).is_some());
    }

    #[test]
    fn local_calls_have_a_bounded_reserve_of_their_own() {
        let memory = ConnectionMemory::new(16 << 20);
        let calls: Vec<_> = from_fn(|| memory.admit_call(CallKind::Other, 0)).collect();
        let local: Vec<_> = from_fn(|| memory.admit_local_call(0)).collect();
        assert!(!calls.is_empty());
        assert_eq!(local.len(), LOCAL_CALLS_MAX);
    }

    #[test]
    fn message_larger_than_its_pool_arrives_alone() {
        let pool = Pool::new(100);
        let large = pool.reserve(1000).now_or_never().unwrap();
        assert!(!pool.is_contended());
        let mut small = pool.reserve(1);
        assert!(small.as_mut().now_or_never().is_none() && pool.is_contended());
        drop(large);
        assert!(small.now_or_never().is_some());
    }
}

//! Accepts connections up to the configured limits, and leaves enough file descriptors for storage: a data directory
//! that cannot open its files fails permanently. An excess connection is closed immediately, so its client does not
//! wait for a timeout. A failed `accept` is retried after a pause. When the memory budget is used up, each listener still
//! accepts a few connections from the broker's own host, so that an operator can act. Before a listener rejects
//! a connection, it closes a silent one to make room.

mod silent;

pub use silent::SilentConnections;

use crate::{
    connection_memory::{ConnectionMemory, Reservation},
    security::{Client, Security},
    socket::BoundListener,
};
use cairn_proto::v1::FailureCause;
use cairn_telemetry::metrics::Metrics;
use futures_util::{StreamExt as _, stream::select_all};
use prometheus_client::metrics::gauge::Gauge;
use silent::SilentConnection;
use std::{
    future::pending,
    io,
    net::{IpAddr, SocketAddr},
    os::fd::{AsFd as _, AsRawFd as _},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Sleep, sleep},
};
use tokio_stream::Stream;
use tokio_util::sync::WaitForCancellationFutureOwned;

/// The pause after a failed accept.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// The connections from the broker's own host that a listener accepts beyond the memory budget.
const LOCAL_CONNECTIONS_MAX: usize = 8;

/// Limits of a listener's connections.
#[derive(Clone, Debug)]
pub struct ConnectionLimits {
    /// Maximum concurrent connections.
    pub connections_max: usize,
    /// Each connection also takes a permit from this pool, which listeners may share.
    pub pool: Arc<Semaphore>,
    /// Each connection also reserves its memory here. `None` for other brokers, whom clients must not lock out.
    pub memory: Option<Arc<ConnectionMemory>>,
    /// The connections that give way to new ones. Listeners that share `pool` share these too.
    pub silent: SilentConnections,
    /// No connection is accepted while the process has this many files open.
    pub open_files_max: usize,
    /// How long a client has to complete the protocol handshake.
    pub handshake_timeout: Duration,
}

/// An endless stream of accepted connections.
pub struct Acceptor {
    listeners: Vec<TcpListener>,
    limits: ConnectionLimits,
    rejection: Vec<u8>,
    /// Sent instead of `rejection` if the memory budget is used up.
    memory_rejection: Vec<u8>,
    permits: Arc<Semaphore>,
    local_reserve: Arc<Semaphore>,
    /// Records for the doctor that a limit was reached. `None` on the listener for other brokers.
    security: Option<Security>,
    has_warned: bool,
    has_warned_of_memory: bool,
    metrics: Metrics,
    pause: Option<Pin<Box<Sleep>>>,
    successor: Option<Successor>,
}

/// An accepted connection that waits for an evicted one to close. The listener accepts no other meanwhile, so that a burst
/// cannot use up the file descriptors.
struct Successor {
    stream: TcpStream,
    peer: SocketAddr,
    vacated: Pin<Box<WaitForCancellationFutureOwned>>,
}

impl Acceptor {
    /// Accepts from bound sockets. `rejection` is sent to each excess connection.
    pub fn new(
        listeners: Vec<TcpListener>,
        limits: ConnectionLimits,
        rejection: Vec<u8>,
        metrics: Metrics,
    ) -> Self {
        let permits = Arc::new(Semaphore::new(limits.connections_max));
        Self {
            listeners,
            limits,
            memory_rejection: rejection.clone(),
            rejection,
            permits,
            local_reserve: Arc::new(Semaphore::new(LOCAL_CONNECTIONS_MAX)),
            security: None,
            has_warned: false,
            has_warned_of_memory: false,
            metrics,
            pause: None,
            successor: None,
        }
    }

    /// Polls the connection that waits for room, or else each socket for a new one.
    fn poll_accept(&mut self, context: &mut Context<'_>) -> Poll<io::Result<(TcpStream, SocketAddr)>> {
        if let Some(successor) = &mut self.successor {
            ready!(successor.vacated.as_mut().poll(context));
        }
        if let Some(Successor { stream, peer, .. }) = self.successor.take() {
            let stream =
                if self.leaves_files(&stream) { Ok(stream) } else { with_lowest_descriptor(&stream) };
            return Poll::Ready(stream.map(|stream| (stream, peer)));
        }
        let mut polled = self.listeners.iter().map(|listener| listener.poll_accept(context));
        polled.find(Poll::is_ready).unwrap_or(Poll::Pending)
    }

    /// Whether enough file descriptors remain with this connection open. The kernel assigns the lowest free descriptor,
    /// so at least that many files are open.
    fn leaves_files(&self, stream: &TcpStream) -> bool {
        usize::try_from(stream.as_raw_fd()).is_ok_and(|number| number < self.limits.open_files_max)
    }

    /// Evicts a silent connection if `stream` exceeds a limit. The result completes when the caller should check again.
    fn make_room(&self, stream: &TcpStream) -> Option<WaitForCancellationFutureOwned> {
        let is_listener_full = self.permits.available_permits() == 0;
        let is_short = is_listener_full
            || self.limits.pool.available_permits() == 0
            || !self.leaves_files(stream)
            || self.limits.memory.as_ref().is_some_and(|memory| memory.admit_connection().is_none());
        if !is_short {
            return None;
        }
        Some(self.limits.silent.evict(is_listener_full.then_some(&self.permits))?.cancelled_owned())
    }

    /// Like [`Self::leaves_files`], and warns of the first shortage.
    fn has_spare_files(&mut self, stream: &TcpStream) -> bool {
        let is_enough = self.leaves_files(stream);
        if !is_enough && !std::mem::replace(&mut self.has_warned, true) {
            tracing::warn!(
                "rejecting connections: {} files are open, and the remaining file descriptors are reserved for data files; raise the limit (ulimit -n)",
                self.limits.open_files_max
            );
        }
        is_enough
    }

    /// Reserves a connection's memory. Returns `None` if the budget is used up, and the local reserve cannot take the connection.
    fn reserve_memory(&mut self, stream: &TcpStream, peer: SocketAddr) -> Option<SlotMemory> {
        let Some(memory) = &self.limits.memory else { return Some(SlotMemory::default()) };
        if let Some(reservation) = memory.admit_connection() {
            return Some(SlotMemory { _reservation: Some(reservation), is_local_reserve: false });
        }
        if !std::mem::replace(&mut self.has_warned_of_memory, true) {
            tracing::warn!(
                "rejecting connections: open connections and calls have used up connection-memory-bytes-max; give the broker more memory"
            );
        }
        self.record_exhaustion(
            FailureCause::ConnectionMemory,
            "this broker has no memory for another connection (connection-memory-bytes-max)",
        );
        if !is_same_host(peer.ip(), stream.local_addr().ok()?.ip()) {
            return None;
        }
        let permit = Arc::clone(&self.local_reserve).try_acquire_owned().ok()?;
        Some(SlotMemory { _reservation: Some(permit), is_local_reserve: true })
    }

    fn record_exhaustion(&self, cause: FailureCause, reason: &str) {
        if let Some(security) = &self.security {
            security.record_exhaustion(cause, reason);
        }
    }
}

/// Duplicates a socket to the lowest free file descriptor, such as that of an evicted connection.
fn with_lowest_descriptor(stream: &TcpStream) -> io::Result<TcpStream> {
    TcpStream::from_std(stream.as_fd().try_clone_to_owned()?.into())
}

/// A local client that follows the advertised address does not use loopback. The kernel gives it that address as its source.
fn is_same_host(peer: IpAddr, own: IpAddr) -> bool {
    peer.to_canonical().is_loopback() || peer == own
}

/// Accepts from all of `listeners`. Each has its own connection limit. An excess connection receives one of the two rejections.
pub fn accept_clients(
    listeners: Vec<BoundListener>,
    limits: &ConnectionLimits,
    rejection: &[u8],
    memory_rejection: &[u8],
    metrics: &Metrics,
    security: &Security,
) -> impl Stream<Item = (TcpStream, ConnectionSlot, Arc<Client>)> + Unpin + use<> {
    select_all(listeners.into_iter().map(|BoundListener { policy, sockets }| {
        let identify = move |(stream, slot): (TcpStream, ConnectionSlot)| {
            let client = Client::new(Arc::clone(&policy), stream.peer_addr().ok()?);
            Some((stream, slot, client))
        };
        let mut accepted = Acceptor::new(sockets, limits.clone(), rejection.to_vec(), metrics.clone());
        accepted.memory_rejection = memory_rejection.to_vec();
        accepted.security = Some(security.clone());
        accepted.filter_map(move |accepted| std::future::ready(accepted.ok().and_then(&identify)))
    }))
}

/// A connection slot. The connection counts against the limits while this is held.
#[derive(Debug)]
pub struct ConnectionSlot {
    open: Gauge,
    /// From the listener and from the pool.
    permits: (OwnedSemaphorePermit, OwnedSemaphorePermit),
    memory: SlotMemory,
    /// This is the last field, so that the permits and the memory are free when its drop wakes the listener.
    silent: Option<SilentConnection>,
}

/// A connection's part of the memory budget or of the local reserve. Empty on a listener without a budget.
#[derive(Debug, Default)]
struct SlotMemory {
    _reservation: Option<Reservation>,
    is_local_reserve: bool,
}

impl ConnectionSlot {
    /// Whether the connection was accepted beyond the memory budget, because it comes from the broker's own host.
    pub fn is_local_reserve(&self) -> bool {
        self.memory.is_local_reserve
    }

    /// Lets a new connection take this slot. The caller must wait for [`Self::evicted`] until it calls [`Self::mark_active`].
    pub fn mark_silent(&mut self, limits: &ConnectionLimits) {
        self.silent = Some(limits.silent.add(self.permits.0.semaphore()));
    }

    /// Keeps the slot for its connection, even if an eviction has begun.
    pub fn mark_active(&mut self) {
        self.silent = None;
    }

    /// Completes when the caller must close its silent connection, and then drop the slot.
    pub async fn evicted(&self) {
        match &self.silent {
            Some(silent) => silent.evicted.cancelled().await,
            None => pending().await,
        }
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        self.open.dec();
    }
}

impl Stream for Acceptor {
    type Item = io::Result<(TcpStream, ConnectionSlot)>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            if let Some(pause) = &mut self.pause {
                ready!(pause.as_mut().poll(context));
                self.pause = None;
            }
            let (stream, peer) = match ready!(self.poll_accept(context)) {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::warn!("cannot accept a connection, retrying: {error}");
                    self.pause = Some(Box::pin(sleep(ACCEPT_PAUSE)));
                    continue;
                }
            };
            if let Some(vacated) = self.make_room(&stream) {
                self.successor = Some(Successor { stream, peer, vacated: Box::pin(vacated) });
                continue;
            }
            let leaves_files = self.has_spare_files(&stream);
            let acquire = |permits: &Arc<Semaphore>| Arc::clone(permits).try_acquire_owned().ok();
            let permits = acquire(&self.permits).zip(acquire(&self.limits.pool));
            if permits.is_none() || !leaves_files {
                self.record_exhaustion(
                    FailureCause::ConnectionLimit,
                    "this broker has reached its connection limit",
                );
            }
            let memory = self.reserve_memory(&stream, peer);
            let rejection = if memory.is_some() { &self.rejection } else { &self.memory_rejection };
            let Some((permits, memory)) = permits.filter(|_| leaves_files).zip(memory) else {
                self.metrics.connections_rejected.inc();
                // Best effort: write what the socket accepts at once. A client that has already sent data may not see
                // it.
                let _ = stream.try_write(rejection);
                tracing::debug!(%peer, leaves_files, "connection rejected: this listener accepts at most {}", self.limits.connections_max);
                continue;
            };
            if let Err(error) = stream.set_nodelay(true) {
                tracing::debug!(%peer, "connection lost before its first byte: {error}");
                continue;
            }
            let open = self.metrics.connections.clone();
            open.inc();
            return Poll::Ready(Some(Ok((stream, ConnectionSlot { open, permits, memory, silent: None }))));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::AsyncReadExt as _;

    #[tokio::test]
    async fn connection_is_rejected_when_too_many_files_are_open() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("bound");
        let address = listener.local_addr().expect("bound");
        let limits = ConnectionLimits {
            connections_max: 10,
            pool: Arc::new(Semaphore::new(10)),
            memory: None,
            silent: SilentConnections::default(),
            open_files_max: 0,
            handshake_timeout: ACCEPT_PAUSE,
        };
        let mut accept = Acceptor::new(vec![listener], limits, b"too many".to_vec(), Metrics::new());
        let mut rejected = TcpStream::connect(address).await.expect("connected");
        let mut received = Vec::new();
        tokio::select! {
            accepted = accept.next() => panic!("{accepted:?}"),
            read = rejected.read_to_end(&mut received) => assert_eq!(read.expect("closed"), 8),
        }
        assert_eq!(received, b"too many");
        accept.limits.open_files_max = usize::MAX;
        let _client = TcpStream::connect(address).await.expect("connected");
        let accepted = accept.next().await.expect("it has no end");
        assert_eq!(accepted.expect("taken").0.local_addr().expect("an address"), address);
    }

    #[tokio::test]
    async fn few_local_connections_are_accepted_beyond_the_memory_budget() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("bound");
        let address = listener.local_addr().expect("bound");
        let limits = ConnectionLimits {
            connections_max: 100,
            pool: Arc::new(Semaphore::new(100)),
            memory: Some(Arc::new(ConnectionMemory::new(0))),
            silent: SilentConnections::default(),
            open_files_max: usize::MAX,
            handshake_timeout: ACCEPT_PAUSE,
        };
        let mut accept = Acceptor::new(vec![listener], limits, Vec::new(), Metrics::new());
        let mut open = Vec::new();
        for _ in 0..LOCAL_CONNECTIONS_MAX {
            let client = TcpStream::connect(address).await.expect("connected");
            let (_, slot) = accept.next().await.expect("it has no end").expect("taken");
            assert!(slot.is_local_reserve());
            open.push((client, slot));
        }
        let mut rejected = TcpStream::connect(address).await.expect("connected");
        tokio::select! {
            accepted = accept.next() => panic!("{accepted:?}"),
            read = rejected.read_u8() => assert!(read.is_err()),
        }
        open.pop();
        let _client = TcpStream::connect(address).await.expect("connected");
        assert!(accept.next().await.expect("it has no end").is_ok());
    }

    #[tokio::test]
    async fn new_connection_waits_until_an_evicted_one_has_closed() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("bound");
        let address = listener.local_addr().expect("bound");
        let limits = ConnectionLimits {
            connections_max: 10,
            pool: Arc::new(Semaphore::new(10)),
            memory: None,
            silent: SilentConnections::default(),
            open_files_max: usize::MAX,
            handshake_timeout: ACCEPT_PAUSE,
        };
        let mut accept = Acceptor::new(vec![listener], limits.clone(), Vec::new(), Metrics::new());
        let _silent = TcpStream::connect(address).await.expect("connected");
        let (_stream, mut slot) = accept.next().await.expect("it has no end").expect("taken");
        slot.mark_silent(&limits);
        accept.limits.open_files_max = 0;
        let client = TcpStream::connect(address).await.expect("connected");
        tokio::select! {
            accepted = accept.next() => panic!("{accepted:?}"),
            () = slot.evicted() => {}
        }
        accept.limits.open_files_max = usize::MAX;
        assert!(futures_util::FutureExt::now_or_never(accept.next()).is_none());
        drop(slot);
        let (stream, _) = accept.next().await.expect("it has no end").expect("taken");
        let moved = with_lowest_descriptor(&stream).expect("duplicated");
        drop(stream);
        assert_eq!(moved.peer_addr().expect("open"), client.local_addr().expect("open"));
    }

    #[test]
    fn loopback_and_own_address_are_the_same_host() {
        let own = IpAddr::from([192, 0, 2, 1]);
        for (peer, expected) in
            [("127.0.0.1", true), ("::ffff:127.0.0.1", true), ("192.0.2.1", true), ("192.0.2.2", false)]
        {
            assert_eq!(is_same_host(peer.parse().expect("an address"), own), expected, "{peer}");
        }
    }
}

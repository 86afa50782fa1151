//! Accepts connections up to the configured limits, and leaves enough file descriptors for storage: a data directory
//! that cannot open its files fails permanently. An excess connection is closed immediately, so its client does not
//! wait for a timeout. A failed `accept` is retried after a pause.

use crate::{
    connection_memory::{ConnectionMemory, Reservation},
    security::Client,
    socket::BoundListener,
};
use cairn_telemetry::metrics::Metrics;
use futures_util::{StreamExt as _, stream::select_all};
use prometheus_client::metrics::gauge::Gauge;
use std::{
    io,
    net::SocketAddr,
    os::fd::AsRawFd as _,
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

/// The pause after a failed accept.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Limits of a listener's connections.
#[derive(Clone, Debug)]
pub struct ConnectionLimits {
    /// Maximum concurrent connections.
    pub connections_max: usize,
    /// Each connection also takes a permit from this pool, which listeners may share.
    pub pool: Arc<Semaphore>,
    /// Each connection also reserves its memory here. `None` for other brokers, whom clients must not lock out.
    pub memory: Option<Arc<ConnectionMemory>>,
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
    has_warned: bool,
    has_warned_of_memory: bool,
    metrics: Metrics,
    pause: Option<Pin<Box<Sleep>>>,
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
            has_warned: false,
            has_warned_of_memory: false,
            metrics,
            pause: None,
        }
    }

    /// Polls each socket for a new connection.
    fn poll_accept(&self, context: &mut Context<'_>) -> Poll<io::Result<(TcpStream, SocketAddr)>> {
        let mut polled = self.listeners.iter().map(|listener| listener.poll_accept(context));
        polled.find(Poll::is_ready).unwrap_or(Poll::Pending)
    }

    /// Whether enough file descriptors remain with this connection open. The kernel assigns the lowest free descriptor,
    /// so at least that many files are open.
    fn has_spare_files(&mut self, stream: &TcpStream) -> bool {
        let is_enough =
            usize::try_from(stream.as_raw_fd()).is_ok_and(|number| number < self.limits.open_files_max);
        if !is_enough && !std::mem::replace(&mut self.has_warned, true) {
            tracing::warn!(
                "rejecting connections: {} files are open, and the remaining file descriptors are reserved for data files; raise the limit (ulimit -n)",
                self.limits.open_files_max
            );
        }
        is_enough
    }

    /// Reserves a connection's memory, if this listener has a budget. Returns `None` if the budget is used up.
    fn reserve_memory(&mut self) -> Option<Option<Reservation>> {
        let Some(memory) = &self.limits.memory else { return Some(None) };
        let reservation = memory.admit_connection();
        if reservation.is_none() && !std::mem::replace(&mut self.has_warned_of_memory, true) {
            tracing::warn!(
                "rejecting connections: open connections and calls have used up connection-memory-bytes-max; give the broker more memory"
            );
        }
        reservation.map(Some)
    }
}

/// Accepts from all of `listeners`. Each has its own connection limit. An excess connection receives one of the two rejections.
#[doc(hidden)]
pub fn accept_clients(
    listeners: Vec<BoundListener>,
    limits: &ConnectionLimits,
    rejection: &[u8],
    memory_rejection: &[u8],
    metrics: &Metrics,
) -> impl Stream<Item = (TcpStream, ConnectionSlot, Arc<Client>)> + Unpin + use<> {
    select_all(listeners.into_iter().map(|BoundListener { policy, sockets }| {
        let identify = move |(stream, slot): (TcpStream, ConnectionSlot)| {
            let client = Client::new(Arc::clone(&policy), stream.peer_addr().ok()?);
            Some((stream, slot, client))
        };
        let mut accepted = Acceptor::new(sockets, limits.clone(), rejection.to_vec(), metrics.clone());
        accepted.memory_rejection = memory_rejection.to_vec();
        accepted.filter_map(move |accepted| std::future::ready(accepted.ok().and_then(&identify)))
    }))
}

/// A connection slot. The connection counts against the limits while this is held.
#[derive(Debug)]
pub struct ConnectionSlot {
    open: Gauge,
    /// From the listener and from the pool.
    _permits: (OwnedSemaphorePermit, OwnedSemaphorePermit),
    _memory: Option<Reservation>,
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
            let leaves_files = self.has_spare_files(&stream);
            let acquire = |permits: &Arc<Semaphore>| Arc::clone(permits).try_acquire_owned().ok();
            let permits = acquire(&self.permits).zip(acquire(&self.limits.pool));
            let memory = self.reserve_memory();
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
            return Poll::Ready(Some(Ok((
                stream,
                ConnectionSlot { open, _permits: permits, _memory: memory },
            ))));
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
}

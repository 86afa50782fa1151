//! Takes connections off listening sockets, as many as are allowed, and as leave enough open files to everything else: a data
//! directory that cannot open its files fails for good. One too many is closed at once, so that its client learns it now and not
//! by a timeout; a failing `accept` is waited out.

use crate::telemetry::metrics::Metrics;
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

/// After a failed accept, the next one is tried this much later.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Limits of a listener's connections.
#[derive(Clone, Debug)]
pub struct ConnectionLimits {
    /// At a time.
    pub connections_max: usize,
    /// Each connection also takes a permit from this pool, which listeners may share.
    pub pool: Arc<Semaphore>,
    /// No connection is accepted while the process has this many files open.
    pub open_files_max: usize,
    /// Until the client has said what it speaks.
    pub handshake_timeout: Duration,
}

/// A stream of accepted connections; it has no end.
pub struct Accept {
    listeners: Vec<TcpListener>,
    limits: ConnectionLimits,
    refusal: Vec<u8>,
    permits: Arc<Semaphore>,
    has_warned: bool,
    metrics: Metrics,
    pause: Option<Pin<Box<Sleep>>>,
}

impl Accept {
    /// From bound sockets; `refusal` is what a connection too many is told.
    pub fn new(
        listeners: Vec<TcpListener>,
        limits: ConnectionLimits,
        refusal: Vec<u8>,
        metrics: Metrics,
    ) -> Self {
        let permits = Arc::new(Semaphore::new(limits.connections_max));
        Self { listeners, limits, refusal, permits, has_warned: false, metrics, pause: None }
    }

    /// From whichever socket has one.
    fn poll_accept(&self, context: &mut Context<'_>) -> Poll<io::Result<(TcpStream, SocketAddr)>> {
        let mut polled = self.listeners.iter().map(|listener| listener.poll_accept(context));
        polled.find(Poll::is_ready).unwrap_or(Poll::Pending)
    }

    /// Whether enough files are left with this connection. The system gives each the lowest number that is free: so many are open.
    fn leaves_files(&mut self, stream: &TcpStream) -> bool {
        let is_enough =
            usize::try_from(stream.as_raw_fd()).is_ok_and(|number| number < self.limits.open_files_max);
        if !is_enough && !std::mem::replace(&mut self.has_warned, true) {
            tracing::warn!(
                "connections are refused: {} files are open, and the rest of what this process may open is kept for the data; raise the limit (ulimit -n)",
                self.limits.open_files_max
            );
        }
        is_enough
    }
}

/// A connection's place among those that are allowed, counted as long as it is held.
#[derive(Debug)]
pub struct Place {
    open: Gauge,
    /// From the listener and from the pool.
    _permits: (OwnedSemaphorePermit, OwnedSemaphorePermit),
}

impl Drop for Place {
    fn drop(&mut self) {
        self.open.dec();
    }
}

impl Stream for Accept {
    type Item = io::Result<(TcpStream, Place)>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            if let Some(pause) = &mut self.pause {
                ready!(pause.as_mut().poll(context));
                self.pause = None;
            }
            let (stream, peer) = match ready!(self.poll_accept(context)) {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::warn!("a connection could not be accepted, trying again: {error}");
                    self.pause = Some(Box::pin(sleep(ACCEPT_PAUSE)));
                    continue;
                }
            };
            let leaves_files = self.leaves_files(&stream);
            let acquire = |permits: &Arc<Semaphore>| Arc::clone(permits).try_acquire_owned().ok();
            let permits = acquire(&self.permits).zip(acquire(&self.limits.pool));
            let Some(permits) = permits.filter(|_| leaves_files) else {
                self.metrics.connections_refused.inc();
                // As much as the socket takes at once; a client that has sent something already may not see it.
                let _ = stream.try_write(&self.refusal);
                tracing::debug!(%peer, leaves_files, "connection rejected: this listener accepts at most {}", self.limits.connections_max);
                continue;
            };
            if let Err(error) = stream.set_nodelay(true) {
                tracing::debug!(%peer, "connection lost before its first byte: {error}");
                continue;
            }
            let open = self.metrics.connections.clone();
            open.inc();
            return Poll::Ready(Some(Ok((stream, Place { open, _permits: permits }))));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::AsyncReadExt as _;
    use tokio_stream::StreamExt as _;

    #[tokio::test]
    async fn with_too_many_open_files_a_connection_is_told_and_closed() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("bound");
        let address = listener.local_addr().expect("bound");
        let limits = ConnectionLimits {
            connections_max: 10,
            pool: Arc::new(Semaphore::new(10)),
            open_files_max: 0,
            handshake_timeout: ACCEPT_PAUSE,
        };
        let mut accept = Accept::new(vec![listener], limits, b"too many".to_vec(), Metrics::new());
        let mut refused = TcpStream::connect(address).await.expect("connected");
        let mut told = Vec::new();
        tokio::select! {
            taken = accept.next() => panic!("{taken:?}"),
            read = refused.read_to_end(&mut told) => assert_eq!(read.expect("closed"), 8),
        }
        assert_eq!(told, b"too many");
        accept.limits.open_files_max = usize::MAX;
        let _client = TcpStream::connect(address).await.expect("connected");
        let taken = accept.next().await.expect("it has no end");
        assert_eq!(taken.expect("taken").0.local_addr().expect("an address"), address);
    }
}

//! Admits a limited number of HTTP connections. When all slots are taken, a new connection evicts the one that has been idle
//! longest, so idle or stalled clients cannot keep a probe waiting. A connection whose request is being handled is never evicted.

use axum::{
    extract::{ConnectInfo, Request, connect_info::Connected},
    middleware::Next,
    response::Response,
    serve::IncomingStream,
};
use cairn_base::clock::{Monotonic, SharedClock};
use cairn_service::{
    Certificates, ListenerPolicy,
    security::Client,
    socket::{LazySocket, accept_tls},
};
use parking_lot::Mutex;
use std::{
    fmt, io,
    pin::Pin,
    sync::{Arc, Weak},
    task::{Context, Poll, Waker},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::{TcpListener, TcpStream},
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Sleep, sleep, timeout},
};

/// A connection is closed after this long without a complete request or progress with a response.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// A connection must be idle this long before it is evicted, which gives a new connection time to deliver its request.
const IDLE_MIN: Duration = Duration::from_millis(10);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause after a failed accept.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// A listening socket that enforces the connection limit.
pub(super) struct LimitedListener {
    listener: TcpListener,
    policy: Arc<ListenerPolicy>,
    certificates: Certificates,
    clock: SharedClock,
    slots: Arc<Semaphore>,
    open: Vec<Weak<Mutex<Usage>>>,
}

impl LimitedListener {
    /// Serves `connections_max` connections at a time. One more may be accepted and wait for a slot.
    pub(super) fn new(
        listener: TcpListener,
        connections_max: usize,
        policy: Arc<ListenerPolicy>,
        certificates: Certificates,
        clock: SharedClock,
    ) -> Self {
        Self {
            listener,
            policy,
            certificates,
            clock,
            slots: Arc::new(Semaphore::new(connections_max)),
            open: Vec::new(),
        }
    }

    async fn admit(&mut self, stream: TcpStream) -> LimitedConnection {
        let slot = loop {
            if self.slots.available_permits() == 0 {
                self.evict_longest_idle();
            }
            if let Ok(Ok(slot)) = timeout(IDLE_MIN / 4, Arc::clone(&self.slots).acquire_owned()).await {
                break slot;
            }
        };
        // A failure costs only latency.
        let _ = stream.set_nodelay(true);
        let usage = Usage { idle_since: Some(self.clock.now()), is_evicted: false, waker: None };
        let activity = Activity { usage: Arc::new(Mutex::new(usage)), clock: Arc::clone(&self.clock) };
        self.open.retain(|usage| usage.strong_count() > 0);
        self.open.push(Arc::downgrade(&activity.usage));
        LimitedConnection { stream, activity, idle_check: Box::pin(sleep(IDLE_MAX)), _slot: slot }
    }

    fn evict_longest_idle(&self) {
        let now = self.clock.now();
        let idle = self.open.iter().filter_map(Weak::upgrade).filter_map(|usage| {
            let since = usage.lock().idle_since?;
            (now.since(since) >= IDLE_MIN).then_some((since, usage))
        });
        let Some((_, usage)) = idle.min_by_key(|(since, _)| *since) else { return };
        let mut usage = usage.lock();
        usage.is_evicted = true;
        if let Some(waker) = usage.waker.take() {
            waker.wake();
        }
    }
}

impl axum::serve::Listener for LimitedListener {
    type Io = LazySocket<LimitedConnection>;
    type Addr = Origin;

    async fn accept(&mut self) -> (Self::Io, Self::Addr) {
        loop {
            match self.listener.accept().await {
                Ok((stream, peer)) => {
                    let (connection, certificates) = (self.admit(stream).await, self.certificates.clone());
                    let client = Client::new(Arc::clone(&self.policy), peer);
                    let origin =
                        Origin { activity: connection.activity.clone(), client: Arc::clone(&client) };
                    let opening = async move { accept_tls(connection, &client, &certificates).await };
                    return (LazySocket::new(opening, HANDSHAKE_TIMEOUT), origin);
                }
                Err(error) => {
                    tracing::warn!("an HTTP connection could not be accepted, trying again: {error}");
                    sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    fn local_addr(&self) -> io::Result<Origin> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

struct Usage {
    /// When the connection was accepted, or last made progress with a response. `None` while a handler runs. Reading part of a request
    /// does not count as progress.
    idle_since: Option<Monotonic>,
    /// The connection closes as soon as its socket would block.
    is_evicted: bool,
    waker: Option<Waker>,
}

/// The usage of one connection, shared by its socket and its requests.
#[derive(Clone)]
struct Activity {
    usage: Arc<Mutex<Usage>>,
    clock: SharedClock,
}

/// The connection that a request arrived on.
#[derive(Clone)]
pub(super) struct Origin {
    activity: Activity,
    pub(super) client: Arc<Client>,
}

impl fmt::Debug for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.client.address.fmt(f)
    }
}

impl Connected<IncomingStream<'_, LimitedListener>> for Origin {
    fn connect_info(stream: IncomingStream<'_, LimitedListener>) -> Self {
        stream.remote_addr().clone()
    }
}

/// Middleware that protects a connection from eviction while its request is handled.
pub(super) async fn track_request(
    ConnectInfo(Origin { activity, .. }): ConnectInfo<Origin>,
    request: Request,
    next: Next,
) -> Response {
    activity.usage.lock().idle_since = None;
    let response = next.run(request).await;
    activity.usage.lock().idle_since = Some(activity.clock.now());
    response
}

/// A connection that fails its reads and writes once it is evicted or idle for too long.
pub(super) struct LimitedConnection {
    stream: TcpStream,
    activity: Activity,
    idle_check: Pin<Box<Sleep>>,
    _slot: OwnedSemaphorePermit,
}

impl LimitedConnection {
    fn poll_io<T>(
        &mut self,
        context: &mut Context<'_>,
        operation: impl FnOnce(Pin<&mut TcpStream>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        let closed = |reason| Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, reason)));
        while self.idle_check.as_mut().poll(context).is_ready() {
            let since = self.activity.usage.lock().idle_since;
            let idle = since.map_or(Duration::ZERO, |since| self.activity.clock.now().since(since));
            if idle >= IDLE_MAX {
                return closed("the connection was idle for too long");
            }
            self.idle_check.set(sleep(IDLE_MAX - idle));
        }
        let polled = operation(Pin::new(&mut self.stream), context);
        let mut usage = self.activity.usage.lock();
        if polled.is_ready() {
            // A request may have arrived just as the connection was chosen.
            usage.is_evicted = false;
        } else if usage.is_evicted && usage.idle_since.is_some() {
            return closed("the idle connection was evicted for a new one");
        } else {
            usage.waker = Some(context.waker().clone());
        }
        polled
    }
}

impl AsyncRead for LimitedConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.poll_io(context, |stream, context| stream.poll_read(context, buffer))
    }
}

impl AsyncWrite for LimitedConnection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = self.poll_io(context, |stream, context| stream.poll_write(context, bytes));
        if written.is_ready()
            && let Some(since) = &mut self.activity.usage.lock().idle_since
        {
            *since = self.activity.clock.now();
        }
        written
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

//! Admits a limited number of HTTP connections. When all slots are taken, a new connection evicts the one that has been idle
//! longest, so idle or stalled clients cannot keep a probe waiting. A connection whose request is being handled is never evicted.

use axum::{
    Router,
    extract::{ConnectInfo, Request},
    http::{HeaderValue, header::CONNECTION},
    middleware::Next,
    response::Response,
};
use cairn_base::clock::{Monotonic, SharedClock};
use cairn_service::{
    Certificates, ListenerPolicy,
    response_memory::SendProgress,
    security::Client,
    socket::{LazySocket, accept_tls},
};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use std::{
    io,
    pin::{Pin, pin},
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
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tonic::codegen::Service as _;

/// A connection is closed after this long without a complete request or progress with a response.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// A connection must be idle this long before it is evicted, which gives a new connection time to deliver its request.
const IDLE_MIN: Duration = Duration::from_millis(10);
/// The pause after a failed accept.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// A listening socket that enforces the connection limit.
pub(super) struct LimitedListener {
    listener: TcpListener,
    policy: Arc<ListenerPolicy>,
    certificates: Certificates,
    clock: SharedClock,
    handshake_timeout: Duration,
    slots: Arc<Semaphore>,
    open: Vec<Weak<Mutex<Usage>>>,
}

impl LimitedListener {
    /// Serves `connections_max` connections at a time. One more may be accepted and wait for a slot.
    pub(super) fn new(
        listener: TcpListener,
        connections_max: usize,
        handshake_timeout: Duration,
        policy: Arc<ListenerPolicy>,
        certificates: Certificates,
        clock: SharedClock,
    ) -> Self {
        Self {
            listener,
            policy,
            certificates,
            clock,
            handshake_timeout,
            slots: Arc::new(Semaphore::new(connections_max)),
            open: Vec::new(),
        }
    }

    async fn admit(&mut self, stream: TcpStream, client: Arc<Client>) -> LimitedConnection {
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
        let activity = Activity {
            usage: Arc::new(Mutex::new(usage)),
            clock: Arc::clone(&self.clock),
            client,
            opened: self.clock.now(),
            handshake_timeout: self.handshake_timeout,
        };
        self.open.retain(|usage| usage.strong_count() > 0);
        self.open.push(Arc::downgrade(&activity.usage));
        let idle_check = Box::pin(sleep(activity.idle_max()));
        LimitedConnection { stream, activity, idle_check, progress: Arc::default(), _slot: slot }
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

    /// Serves until `stop` is cancelled and the last response is sent.
    pub(super) async fn serve(mut self, router: Router, stop: CancellationToken) {
        let connections = TaskTracker::new();
        while let Some((socket, origin)) = stop.run_until_cancelled(self.accept()).await {
            let router = router.clone();
            let stop = stop.clone();
            let Origin { client, progress, .. } = origin.clone();
            let service = service_fn(move |mut request: Request<Incoming>| {
                request.extensions_mut().insert(ConnectInfo(origin.clone()));
                router.clone().call(request)
            });
            let connection = http1::Builder::new()
                .max_buf_size(self.policy.login_bytes_max())
                .serve_connection(TokioIo::new(socket), service);
            connections.spawn(async move {
                let mut connection = pin!(connection);
                tokio::select! {
                    biased;
                    () = stop.cancelled() => {
                        connection.as_mut().graceful_shutdown();
                        // A failure concerns only this client.
                        let _ = connection.await;
                    }
                    _ = connection.as_mut() => {}
                    () = progress.stalled() => {
                        tracing::warn!(
                            client_address = %client.address,
                            "closing an HTTP connection: it has stopped reading a response, and other clients wait for its memory"
                        );
                    }
                }
            });
        }
        drop(self);
        connections.close();
        connections.wait().await;
    }

    async fn accept(&mut self) -> (LazySocket<LimitedConnection>, Origin) {
        loop {
            match self.listener.accept().await {
                Ok((stream, peer)) => {
                    let client = Client::new(Arc::clone(&self.policy), peer);
                    let connection = self.admit(stream, Arc::clone(&client)).await;
                    let certificates = self.certificates.clone();
                    let origin = Origin {
                        activity: connection.activity.clone(),
                        client: Arc::clone(&client),
                        progress: Arc::clone(&connection.progress),
                    };
                    let opening = async move { accept_tls(connection, &client, &certificates).await };
                    return (LazySocket::new(opening, self.handshake_timeout), origin);
                }
                Err(error) => {
                    tracing::warn!("an HTTP connection could not be accepted, trying again: {error}");
                    sleep(ACCEPT_PAUSE).await;
                }
            }
        }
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
    client: Arc<Client>,
    opened: Monotonic,
    handshake_timeout: Duration,
}

impl Activity {
    fn lacks_login(&self) -> bool {
        !self.client.listener.auth.is_none() && self.client.session().is_none()
    }

    fn idle_max(&self) -> Duration {
        if self.lacks_login() { self.handshake_timeout.min(IDLE_MAX) } else { IDLE_MAX }
    }
}

/// The connection that a request arrived on.
#[derive(Clone)]
pub(super) struct Origin {
    activity: Activity,
    pub(super) client: Arc<Client>,
    pub(super) progress: Arc<SendProgress>,
}

/// Middleware that protects a connection from eviction while its request is handled. After the handshake timeout, a
/// response is the last one unless the client has logged in.
pub(super) async fn track_request(
    ConnectInfo(Origin { activity, .. }): ConnectInfo<Origin>,
    request: Request,
    next: Next,
) -> Response {
    activity.usage.lock().idle_since = None;
    let mut response = next.run(request).await;
    if activity.lacks_login() && activity.clock.now().since(activity.opened) >= activity.handshake_timeout {
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
    activity.usage.lock().idle_since = Some(activity.clock.now());
    response
}

/// A connection that fails its reads and writes once it is evicted or idle for too long.
pub(super) struct LimitedConnection {
    stream: TcpStream,
    activity: Activity,
    idle_check: Pin<Box<Sleep>>,
    progress: Arc<SendProgress>,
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
            let idle_max = self.activity.idle_max();
            if idle >= idle_max {
                return closed("the connection was idle for too long");
            }
            self.idle_check.set(sleep(idle_max - idle));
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
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[io::IoSlice::new(bytes)])
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = self.poll_io(context, |stream, context| stream.poll_write_vectored(context, parts));
        if let Poll::Ready(Ok(count)) = written {
            self.progress.record(count);
        }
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

//! The HTTP/2 server of the client listeners. It drives `h2` directly, because the memory budget changes the flow-control windows
//! of open connections.
//!
//! Polling a request body reserves shared memory, so a handler must wait for its stream's own limits before it polls.

mod boundaries;
mod request_body;
mod response;
mod windows;

pub(super) use request_body::{MessageMemory, UNRESERVED_BYTES_MAX};

use super::{
    FRAME_BYTES_MAX, GrpcOptions,
    connection::{self, Connection, Origin, ReadGate, ServerSocket},
    data_path,
};
use bytes::Bytes;
use cairn_service::{
    Security,
    accept::accept_clients,
    admin_threads,
    connection_memory::CallKind,
    response_memory::SendProgress,
    security::Client,
    socket::{BoundListener, LazySocket},
};
use cairn_telemetry::metrics::Metrics;
use h2::{Ping, PingPong, RecvStream, server::SendResponse};
use parking_lot::Mutex;
use request_body::{Inbound, RequestBody};
use std::{
    future::poll_fn,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};
use tokio::{
    task::JoinSet,
    time::{Sleep, sleep},
};
use tokio_stream::StreamExt as _;
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tonic::{
    Status,
    codegen::{Service as _, http},
    service::Routes,
};
use windows::Windows;

type Http2 = h2::server::Connection<ServerSocket, Bytes>;

/// The interval of the checks of a connection that holds a window lease or memory for a message.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Before its login, a connection may use this much memory in addition to one header list. The server then stops reading.
const LOGIN_BYTES_MAX: usize = 128 << 10;
/// What a running call counts toward that limit.
const LOGIN_CALL_BYTES: usize = 16 << 10;
/// A few bytes start a call, so the server checks that limit each time it has read this many.
const LOGIN_READ_BYTES: usize = 512;
/// The memory of a decoded header, without its text.
const HEADER_BYTES: usize = 128;
/// The most calls that a client may have cancelled before the server reads them, as when deadlines pass during a stall. More
/// close the connection, which fails its other calls. Each holds its headers, so this equals the default limit of open calls.
const UNREAD_CANCELLATIONS_MAX: usize = 256;

/// The services and limits of the client listeners.
pub(super) struct Server {
    pub(super) routes: Routes,
    pub(super) options: GrpcOptions,
    pub(super) security: Security,
}

impl Server {
    /// Serves until `until` completes and the last call has ended. Dropping the future also closes the connections gracefully.
    pub(super) async fn run(self, listeners: Vec<BoundListener>, metrics: &Metrics, until: impl Future) {
        let server = Arc::new(Self { routes: self.routes.prepare(), ..self });
        let options = &server.options;
        let limits = &server.options.connections;
        let rejection = connection::goaway_frame(limits.connections_max);
        let memory_rejection = connection::memory_goaway_frame();
        let mut accepted =
            accept_clients(listeners, limits, &rejection, &memory_rejection, metrics, &server.security);
        let connections = TaskTracker::new();
        let closing = CancellationToken::new();
        let close = closing.drop_guard_ref();
        let mut until = pin!(until);
        loop {
            let (stream, slot, client) = tokio::select! {
                biased;
                _ = &mut until => break,
                Some(next) = accepted.next() => next,
            };
            let is_local_reserve = slot.is_local_reserve();
            let stream = Connection::new(stream, slot, limits.handshake_timeout)
                .with_silence_timeout(options.keepalive_interval + options.keepalive_timeout);
            let security = server.security.clone();
            let socket =
                LazySocket::of_client(stream, Arc::clone(&client), security, limits.handshake_timeout);
            // Boxed to keep an idle connection's future small.
            let opening = Box::pin(Driver::open(Arc::clone(&server), socket, client, is_local_reserve));
            let closing = closing.child_token();
            connections.spawn(async move {
                let Some(opened) = closing.run_until_cancelled(opening).await else { return };
                if let Err(error) = async { opened?.run(&closing).await }.await {
                    tracing::debug!("gRPC connection closed: {error}");
                }
            });
        }
        drop(close);
        connections.close();
        connections.wait().await;
    }
}

/// The state of one connection's task.
struct Driver {
    server: Arc<Server>,
    client: Arc<Client>,
    /// The connection was accepted beyond the memory budget, and its calls may use the local reserve too.
    is_local_reserve: bool,
    http2: Http2,
    gate: Arc<ReadGate>,
    progress: Arc<SendProgress>,
    calls: JoinSet<()>,
    inbound: Arc<Mutex<Inbound>>,
    windows: Windows,
    /// The bytes received and decoded since the connection last finished all its calls. `None` after the login.
    login_bytes: Option<usize>,
    next_check: Option<Pin<Box<Sleep>>>,
}

impl Driver {
    async fn open(
        server: Arc<Server>,
        socket: LazySocket<Connection>,
        client: Arc<Client>,
        is_local_reserve: bool,
    ) -> Result<Box<Self>, h2::Error> {
        let options = &server.options;
        let socket = ServerSocket::new(socket);
        let gate = Arc::clone(&socket.gate);
        let progress = Arc::clone(&socket.progress);
        gate.allow(LOGIN_READ_BYTES);
        let http2 = h2::server::Builder::new()
            .initial_window_size(options.memory.base_window_bytes)
            .max_concurrent_streams(options.streams_per_connection_max)
            .max_pending_accept_reset_streams(UNREAD_CANCELLATIONS_MAX)
            .max_header_list_size(u32::try_from(client.listener.login_bytes_max()).unwrap_or(u32::MAX))
            .max_frame_size(FRAME_BYTES_MAX)
            .handshake(socket)
            .await?;
        Ok(Box::new(Self {
            inbound: Arc::new(Mutex::new(Inbound::new(Arc::clone(&options.memory)))),
            windows: Windows::new(options),
            calls: JoinSet::new(),
            login_bytes: Some(0),
            next_check: None,
            server,
            client,
            is_local_reserve,
            http2,
            gate,
            progress,
        }))
    }

    async fn run(&mut self, closing: &CancellationToken) -> Result<(), h2::Error> {
        let progress = Arc::clone(&self.progress);
        let pings = send_pings(self.http2.ping_pong(), self.server.options.keepalive_interval);
        tokio::select! {
            biased;
            closed = poll_fn(|context| self.poll(context)) => return closed,
            () = closing.cancelled() => {}
            _ = pings => {}
            () = progress.stalled() => {
                tracing::warn!(
                    client_address = %self.client.address,
                    "closing a gRPC connection: it has stopped reading a response, and other clients wait for its memory"
                );
                return Ok(());
            }
        }
        self.http2.graceful_shutdown();
        poll_fn(|context| self.poll(context)).await
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Result<(), h2::Error>> {
        while let Poll::Ready(call) = self.http2.poll_accept(context) {
            let Some((request, responder)) = call.transpose()? else { return Poll::Ready(Ok(())) };
            self.start_call(request, responder);
        }
        while let Poll::Ready(Some(_)) = self.calls.poll_join_next(context) {
            if self.calls.is_empty() {
                self.login_bytes = self.login_bytes.and(Some(0));
            }
        }
        self.limit_until_login(context);
        if self.login_bytes.is_none() {
            self.manage_memory(context)?;
        }
        Poll::Pending
    }

    /// Pauses reading instead of failing, because a client may send many calls before the first one is authenticated.
    fn limit_until_login(&mut self, context: &Context<'_>) {
        let Some(bytes) = &mut self.login_bytes else { return };
        // An authenticated call either polls its body or ends, and both wake this task.
        self.inbound.lock().wake_on_poll(context.waker());
        let allowance = if self.client.session().is_some() {
            self.login_bytes = None;
            usize::MAX
        } else {
            *bytes += self.gate.take_bytes_read();
            let used = *bytes + self.calls.len() * LOGIN_CALL_BYTES;
            // Each call has also reserved its window, although the server will not read that much.
            let windows = self.calls.len() * self.server.options.memory.base_window_bytes as usize;
            self.client.set_login_request_bytes(used + windows);
            (LOGIN_BYTES_MAX + self.client.listener.login_bytes_max())
                .saturating_sub(used)
                .min(LOGIN_READ_BYTES)
        };
        if self.gate.allow(allowance) == 0 && allowance > 0 {
            context.waker().wake_by_ref();
        }
    }

    fn manage_memory(&mut self, context: &mut Context<'_>) -> Result<(), h2::Error> {
        let options = &self.server.options;
        let mut inbound = self.inbound.lock();
        if self.next_check.take_if(|timer| timer.as_mut().poll(context).is_ready()).is_some() {
            if inbound.check_for_stall(self.gate.take_bytes_read()) {
                tracing::warn!(
                    client_address = %self.client.address,
                    "closing a gRPC connection: its request has stopped arriving, and other clients wait for its memory"
                );
                return Err(h2::Reason::ENHANCE_YOUR_CALM.into());
            }
            self.windows.check(&mut inbound, options);
        }
        self.windows.advance(&mut self.http2, &mut inbound, options, context);
        if self.next_check.is_none() && (self.windows.is_wide() || inbound.has_reservations()) {
            self.next_check = Some(Box::pin(sleep(CHECK_INTERVAL)));
            context.waker().wake_by_ref();
        }
        if !self.windows.is_wide() {
            inbound.wake_on_poll(context.waker());
        }
        Ok(())
    }

    fn start_call(&mut self, mut request: http::Request<RecvStream>, mut responder: SendResponse<Bytes>) {
        let kind = match request.uri().path() {
            "/cairn.v1.Log/Produce" | "/cairn.v1.Imports/Import" => CallKind::Produce,
            "/cairn.v1.Log/Fetch" | "/cairn.v1.Cluster/Watch" => CallKind::Subscription,
            "/cairn.v1.Records/Send" | "/cairn.v1.Appends/Append" => CallKind::Send,
            _ => CallKind::Other,
        };
        let headers = request.headers();
        self.login_bytes = self.login_bytes.map(|bytes| bytes + headers.len() * HEADER_BYTES);
        let header_bytes = headers.values().map(|value| HEADER_BYTES + value.len()).sum();
        let budget = &self.server.options.memory;
        let admitted = match budget.admit_call(kind, header_bytes) {
            None if self.is_local_reserve => budget.admit_local_call(header_bytes),
            admitted => admitted,
        };
        let Some((state, window)) = admitted else {
            // Clients treat this code as proof that the call had no effect, and retry.
            let status =
                Status::resource_exhausted(format!("{}: retry later", connection::no_memory_for("call")));
            let status = cairn_proto::v1::FailureCause::ConnectionMemory.attach_to(status);
            // This fails only if the client has cancelled the call.
            let _ = responder.send_response(status.into_http(), true);
            return;
        };
        let is_data_path = data_path::includes(request.uri().path());
        let timeout = super::call::timeout_of(headers);
        request.extensions_mut().insert(Origin(Some(Arc::clone(&self.client))));
        request.extensions_mut().insert(Arc::clone(&self.progress));
        let mut request = request.map(|stream| RequestBody::new(stream, kind, window, &self.inbound));
        let memory = request.body().memory();
        request.extensions_mut().insert(memory);
        let call = Box::pin(response::within(timeout, self.server.routes.clone().call(request)));
        let task = async move {
            if let Err(error) = response::send(call, responder).await {
                tracing::debug!("cannot send a gRPC response: {error}");
            }
            drop(state);
        };
        if is_data_path {
            self.calls.spawn(task);
        } else {
            self.calls.spawn(admin_threads::run(Box::pin(task)));
        }
    }
}

/// Makes an idle client send bytes, until the connection fails. A ping needs no timeout: [`Connection`] detects silence.
async fn send_pings(pings: Option<PingPong>, interval: Duration) -> Option<()> {
    let mut pings = pings?;
    loop {
        sleep(interval).await;
        pings.ping(Ping::opaque()).await.ok()?;
    }
}

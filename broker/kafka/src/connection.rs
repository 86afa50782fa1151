//! One client connection. Consecutive produce requests can be in flight together, and so can consecutive offset commits. As in
//! Kafka, any other request completes before the next is processed. Responses are sent in request order.

use super::{
    Shared,
    call::{Body, Call, DispatchError},
    close_reason::CloseReason,
    data_path,
    dispatch::{Reply, Request, Throttle, context},
    frame_reader::{FrameReader, ReadLimits, ReceivedFrame},
    handlers::produce::PendingProduce,
    metadata_refresh::{RefreshTracker, RequestKind},
    pending_commits::{COMMIT_BYTES_MAX, PendingCommits},
    timer::LazyTimer,
};
use bytes::{BufMut as _, BytesMut};
use cairn_base::{clock::Monotonic, ids::TopicPartition};
use cairn_proto::kafka::{ExtendedRequest, Frame};
use cairn_service::{
    AdmissionError, Context, Principal,
    accept::ConnectionSlot,
    admin_threads,
    response_memory::SendProgress,
    security::Client,
    socket::{Socket, accept_client},
};
use futures_util::{FutureExt as _, future::BoxFuture};
use std::{
    collections::VecDeque,
    future::pending,
    io,
    pin::pin,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::{io::AsyncWriteExt as _, net::TcpStream, sync::watch, time::timeout};
use tokio_util::sync::CancellationToken;

/// Maximum produce requests in flight. Reading pauses at this limit.
const PENDING_MAX: usize = 256;
/// Responses that are ready together are written together, up to about this size.
const REPLY_BYTES: usize = 64 << 10;
/// How long a connection stays open after a failed login. Some clients drop an error response that arrives together with the close.
const FAILED_LOGIN_LINGER: Duration = Duration::from_millis(500);
/// For this long, a new connection to a cut-off broker may request metadata, so that the client learns the other brokers.
const CUT_OFF_GRACE: Duration = Duration::from_secs(1);

/// The state of one client connection.
pub(super) struct Connection {
    /// Higher for each new connection.
    number: u64,
    opened: Monotonic,
    pub(super) shared: Arc<Shared>,
    pub(super) stream: Socket<TcpStream>,
    pub(super) client: Arc<Client>,
    pub(super) frames: FrameReader,
    /// While this is set, no request is read.
    throttle: Option<Box<Throttle>>,
    pending: VecDeque<PendingProduce>,
    /// Empty while `pending` is not.
    commits: PendingCommits,
    /// Times out the oldest pending request.
    produce_timer: LazyTimer,
    /// The principal and the latest client id.
    context: Arc<Context>,
    draining: CancellationToken,
    /// Set once the client has acted as a consumer, which makes a controlled shutdown wait for it.
    consumer: Option<watch::Receiver<()>>,
    refresh: RefreshTracker,
    /// See [`Call::starved`].
    starved: Option<TopicPartition>,
}

/// The part of a request's handling that waits. Boxed to keep an idle connection's future small.
type Remainder<'a> = BoxFuture<'a, Result<(), CloseReason>>;

/// The next event on the connection.
enum Event {
    Completed,
    Received(Option<ReceivedFrame>),
    Resumed,
    Sweep,
    Closing,
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.shared.fetch_sessions.end_connection(self.number);
        self.shared.share_sessions.end_connection(self.number);
    }
}

impl Connection {
    fn new(shared: Arc<Shared>, stream: Socket<TcpStream>, client: Arc<Client>) -> Self {
        let options = &shared.options;
        let limits = ReadLimits {
            frame_bytes_max: options.request_bytes_max,
            idle_timeout: options.idle_timeout,
            frame_timeout: options.request_timeout,
        };
        let [idle_timer, produce_timer] =
            std::array::from_fn(|_| LazyTimer::new(Arc::clone(shared.broker.clock())));
        let frames = FrameReader::new(limits, idle_timer);
        // A token of its own, because every wait takes its token's lock.
        let draining = shared.broker.admission().draining().child_token();
        Self {
            number: shared.connections.fetch_add(1, Ordering::Relaxed),
            opened: shared.broker.clock().now(),
            shared,
            stream,
            client,
            frames,
            throttle: None,
            pending: VecDeque::new(),
            commits: PendingCommits::default(),
            produce_timer,
            context: context(Principal::Anonymous),
            draining,
            consumer: None,
            refresh: RefreshTracker::default(),
            starved: None,
        }
    }

    /// Serves the client until the connection ends.
    pub(super) async fn run(
        shared: Arc<Shared>,
        stream: TcpStream,
        client: Arc<Client>,
        slot: &mut ConnectionSlot,
    ) {
        let peer = client.address;
        // Boxed to keep an idle connection's future small.
        let opened = Box::pin(Self::open(&shared, stream, client, slot)).await;
        match async { opened?.serve().await }.await {
            // The client receives no error and retries indefinitely, so warn the operator.
            Err(reason) if reason.needs_warning() && shared.should_warn(&reason) => {
                tracing::warn!(%peer, "Kafka connection closed: {reason}")
            }
            Err(reason) => tracing::debug!(%peer, "Kafka connection closed: {reason}"),
            Ok(()) => {}
        }
    }

    /// Runs the TLS handshake, waits for the client's first bytes, and runs the login.
    async fn open(
        shared: &Arc<Shared>,
        stream: TcpStream,
        client: Arc<Client>,
        slot: &mut ConnectionSlot,
    ) -> Result<Box<Self>, CloseReason> {
        let first_bytes = async {
            let stream = accept_client(stream, &client, shared.broker.security()).await?;
            let mut connection = Box::new(Self::new(Arc::clone(shared), stream, Arc::clone(&client)));
            connection.frames.await_bytes(&mut connection.stream).await?;
            Ok::<_, CloseReason>(connection)
        };
        let open = async {
            let mut connection = tokio::select! {
                biased;
                connection = first_bytes => connection?,
                () = slot.evicted() => return Err(CloseReason::Evicted),
            };
            slot.mark_active();
            while client.session().is_none() {
                let request = connection.next_login_request().await?;
                let handled = match connection.start(request)? {
                    Some(rest) => rest.await,
                    None => Ok(()),
                };
                if let Err(CloseReason::Login(_)) = handled {
                    let _ =
                        timeout(FAILED_LOGIN_LINGER, connection.frames.disconnected(&mut connection.stream))
                            .await;
                }
                handled?;
            }
            Ok(connection)
        };
        tokio::select! {
            biased;
            opened = open => opened,
            () = client.login_overdue(shared.options.connections.handshake_timeout) => Err(CloseReason::LoginOverdue),
            () = shared.broker.admission().draining().cancelled() => Err(DispatchError::from(AdmissionError::ShuttingDown).into()),
        }
    }

    pub(super) async fn next_login_request(&mut self) -> Result<Request, CloseReason> {
        let bytes = self
            .frames
            .next_of_login(&mut self.stream, &self.client)
            .await?
            .ok_or(CloseReason::Disconnected)?;
        self.decode(ReceivedFrame { bytes, memory: None })
    }

    fn decode(&self, frame: ReceivedFrame) -> Result<Request, CloseReason> {
        let bytes = frame.bytes.clone();
        Request::decode(frame)
            .map_err(|error| CloseReason::from_request(error, &bytes))
            .inspect_err(|reason| reason.record_problem(&self.client, self.shared.broker.security()))
    }

    async fn serve(&mut self) -> Result<(), CloseReason> {
        let shared = Arc::clone(&self.shared);
        let draining = self.draining.clone();
        loop {
            let session = self.client.session().ok_or(CloseReason::NotLoggedIn)?;
            self.context = context(Principal::Session(Arc::clone(&session)));
            // Created once for each login, because registering these waits costs more than a small request.
            let mut closing =
                pin!(draining.run_until_cancelled(shared.broker.security().user_deleted(&session)));
            loop {
                let frame = match self.next_event(closing.as_mut()).await? {
                    Event::Completed => {
                        self.send_completed().await?;
                        continue;
                    }
                    Event::Resumed => {
                        self.throttle = None;
                        continue;
                    }
                    Event::Sweep if self.should_prompt_by_closing() => {
                        return Err(CloseReason::RefreshNeeded);
                    }
                    Event::Sweep => continue,
                    Event::Received(Some(frame)) => frame,
                    // A half-closed client still receives the responses to its in-flight requests.
                    Event::Received(None) | Event::Closing => return self.flush_pending().await,
                };
                let Some(rest) = self.start(self.decode(frame)?)? else { continue };
                rest.await?;
                if !self.client.session().is_some_and(|current| Arc::ptr_eq(&current, &session)) {
                    break;
                }
            }
        }
    }

    /// Closing ends the connection's share sessions, so one with locks stays open. Its records would be delivered again.
    /// A connection is not idle while a request is arriving or waits for memory, or while a quota keeps its requests unread.
    fn should_prompt_by_closing(&self) -> bool {
        let Shared { broker, frozen_brokers, share_sessions, .. } = &*self.shared;
        self.refresh.should_close(frozen_brokers.latest(), broker.clock().now())
            && !self.frames.has_unread_bytes()
            && self.throttle.is_none()
            && !share_sessions.holds_locks(self.number)
    }

    /// Waits until the oldest request completes, a new one arrives, a pause ends, or the connection may have to close.
    async fn next_event(&mut self, closing: impl Future) -> Result<Event, CloseReason> {
        let Self {
            shared,
            stream,
            frames,
            pending: in_flight,
            commits,
            produce_timer,
            throttle,
            refresh,
            ..
        } = self;
        let may_read = in_flight.len() < PENDING_MAX && !commits.is_full() && throttle.is_none();
        let busy = !in_flight.is_empty() || !commits.is_empty();
        let broker = &shared.broker;
        let security = shared.broker.security();
        let completed = async {
            match in_flight.front_mut() {
                Some(oldest) => oldest.wait(produce_timer).await,
                None => commits.wait().await,
            }
        };
        let resumed = async {
            match throttle {
                Some(throttle) => Box::pin(security.pause(&throttle.context, Some(throttle.end))).await,
                None => pending().await,
            }
        };
        tokio::select! {
            biased;
            () = completed => Ok(Event::Completed),
            _ = closing => Ok(Event::Closing),
            frame = frames.next(stream, broker.admission(), busy), if may_read => Ok(Event::Received(frame?)),
            () = resumed => Ok(Event::Resumed),
            () = shared.frozen_brokers.next_sweep(), if refresh.is_closable() => Ok(Event::Sweep),
        }
    }

    /// Starts a request. Returns what must complete before the next one starts, which for most produce requests is nothing.
    fn start(&mut self, request: Request) -> Result<Option<Remainder<'_>>, CloseReason> {
        let is_commit = request.is_commit_within(COMMIT_BYTES_MAX);
        if !is_commit && !self.commits.is_empty() {
            return Ok(Some(Box::pin(async move {
                self.flush_pending().await?;
                let Some(rest) = self.start(request)? else { return Ok(()) };
                rest.await
            })));
        }
        if let Body::Extended(
            sasl @ (ExtendedRequest::SaslHandshake(_) | ExtendedRequest::SaslAuthenticate(_)),
        ) = &request.body
        {
            let header = request.header;
            let sasl = sasl.clone();
            return Ok(Some(Box::pin(async move {
                self.flush_pending().await?;
                self.log_in(header, sasl).await
            })));
        }
        if let Err(reason) = self.check(&request) {
            return Ok(Some(Box::pin(async move { self.flush_pending().await.and(Err(reason)) })));
        }
        if self.consumer.is_none() && request.is_from_consumer() {
            self.consumer = Some(self.shared.broker.admission().track_consumer());
        }
        let kind = request.refresh_kind();
        let now = self.shared.broker.clock().now();
        self.refresh.record(kind, now);
        Ok(match request.start(&self.shared, &mut self.context, self.number)? {
            Reply::Pending(produce, throttle) => {
                self.pending.push_back(produce);
                throttle.is_some().then(|| self.apply_throttle(throttle).map(Ok).boxed())
            }
            Reply::Deferred(call, body) if is_commit => Some(Box::pin(async move {
                // A commit may acknowledge the input of the preceding batches, so it must not overtake them.
                if !self.pending.is_empty() {
                    self.flush_pending().await?;
                }
                self.commits.start(call, body).await;
                Ok(())
            })),
            Reply::Deferred(mut call, body) => {
                if kind == RequestKind::ShareHeartbeat {
                    call.assignment = self.refresh.next_assignment(self.shared.frozen_brokers.latest(), now);
                }
                Some(Box::pin(self.respond(call, body)))
            }
        })
    }

    /// Fails if the connection must close instead of serving this request.
    fn check(&self, request: &Request) -> Result<(), CloseReason> {
        let broker = &self.shared.broker;
        match self.context.principal.session() {
            Some(session) => broker.security().check_session(session)?,
            None if request.is_api_versions() => {}
            None => return Err(CloseReason::NotLoggedIn),
        }
        // Clients send these requests on any open connection, and no error code makes them choose another.
        let is_stuck = request.is_for_any_broker()
            && broker.partitions().is_cut_off()
            && broker.clock().now().since(self.opened) >= CUT_OFF_GRACE;
        if is_stuck { Err(CloseReason::CutOff) } else { Ok(()) }
    }

    async fn respond(&mut self, mut call: Call, body: Body) -> Result<(), CloseReason> {
        self.flush_pending().await?;
        *call.starved.get_mut() = self.starved;
        let disconnected = self.frames.disconnected(&mut self.stream);
        let Handled { frame, throttle, reads_remote, starved } = if data_path::includes(&call, &body) {
            handle(call, body, disconnected).await?
        } else {
            handle_on_admin_threads(call, body, disconnected).await?
        };
        self.starved = starved;
        self.apply_throttle(throttle).await;
        if reads_remote { Box::pin(self.write_remote(frame)).await } else { self.write(frame).await }
    }

    /// Like [`Self::write`], but also fails if the client stops reading while others wait for the remote cache.
    async fn write_remote(&mut self, frame: impl bytes::Buf) -> Result<(), CloseReason> {
        let progress = SendProgress::default();
        let _unsent = self.shared.broker.tier().map(|tier| progress.hold_remote(tier));
        tokio::select! {
            biased;
            written = self.write_recorded(frame, Some(&progress)) => written,
            () = progress.stalled() => Err(CloseReason::HoldsRemoteCache),
        }
    }

    async fn apply_throttle(&mut self, throttle: Option<Box<Throttle>>) {
        match throttle {
            Some(throttle) if throttle.delays_response => {
                let pause = self.shared.broker.security().pause(&throttle.context, Some(throttle.end));
                Box::pin(self.draining.run_until_cancelled(pause)).await;
            }
            throttle => self.throttle = throttle,
        }
    }

    /// Writes the response to the oldest request, and to the completed requests that follow it.
    async fn send_completed(&mut self) -> Result<(), CloseReason> {
        let mut replies = BytesMut::new();
        if let Some(throttle) = self.commits.take_completed(&mut replies)? {
            self.throttle = Some(throttle);
        }
        let mut oldest = self.pending.pop_front();
        while let Some(complete) = oldest {
            if let Some(frame) = complete.reply(&self.shared.broker)? {
                replies.put(frame);
            }
            let more = replies.len() < REPLY_BYTES;
            oldest = self.pending.pop_front_if(|next| more && next.is_complete());
        }
        self.write(replies).await
    }

    /// Waits for all in-flight requests and writes their responses.
    async fn flush_pending(&mut self) -> Result<(), CloseReason> {
        while let Some(oldest) = self.pending.front_mut() {
            oldest.wait(&mut self.produce_timer).await;
            self.send_completed().await?;
        }
        while !self.commits.is_empty() {
            self.commits.wait().await;
            self.send_completed().await?;
        }
        Ok(())
    }

    /// Writes all of `bytes`, without copying slices of a log's memory map. Fails if the client reads nothing for the
    /// idle timeout, or for the request timeout if its later requests hold memory.
    pub(super) fn write(&mut self, bytes: impl bytes::Buf) -> impl Future<Output = Result<(), CloseReason>> {
        self.write_recorded(bytes, None)
    }

    async fn write_recorded(
        &mut self,
        mut bytes: impl bytes::Buf,
        progress: Option<&SendProgress>,
    ) -> Result<(), CloseReason> {
        // A small response nearly always fits in the socket's buffer, and then needs no timer.
        if bytes.has_remaining()
            && bytes.chunk().len() == bytes.remaining()
            && let Some(count) = self.stream.write(bytes.chunk()).now_or_never()
        {
            bytes.advance(count?);
        }
        if !bytes.has_remaining()
            && let Some(flushed) = self.stream.flush().now_or_never()
        {
            return Ok(flushed?);
        }
        let options = &self.shared.options;
        let holds_memory = self.frames.holds_memory() || !self.commits.is_empty();
        let limit = if holds_memory { options.request_timeout } else { options.idle_timeout };
        while bytes.has_remaining() {
            let written = timeout(limit, self.stream.write_buf(&mut bytes)).await;
            let count = written.map_err(|_elapsed| CloseReason::WriteTimeout)??;
            if count == 0 {
                return Err(io::Error::from(io::ErrorKind::WriteZero).into());
            }
            if let Some(progress) = progress {
                progress.record(count);
            }
        }
        Ok(timeout(limit, self.stream.flush()).await.map_err(|_elapsed| CloseReason::WriteTimeout)??)
    }
}

/// A response, and its effects on the connection.
struct Handled {
    frame: Frame,
    throttle: Option<Box<Throttle>>,
    reads_remote: bool,
    starved: Option<TopicPartition>,
}

/// Runs a request's handler. A disconnection ends only its waits.
async fn handle(
    call: Call,
    body: Body,
    disconnected: impl Future<Output = ()>,
) -> Result<Handled, CloseReason> {
    let (frame, throttle) = tokio::select! {
        biased;
        response = call.respond(body) => response?,
        () = disconnected => return Err(CloseReason::Disconnected),
    };
    Ok(Handled {
        frame,
        throttle,
        reads_remote: call.reads_remote.into_inner(),
        starved: call.starved.into_inner(),
    })
}

/// Like [`handle`]. Waits for the handler to stop, so that it cannot store a session after its connection has ended.
async fn handle_on_admin_threads(
    call: Call,
    body: Body,
    disconnected: impl Future<Output = ()>,
) -> Result<Handled, CloseReason> {
    let cancel = CancellationToken::new();
    let mut handler =
        pin!(admin_threads::run(Box::pin(handle(call, body, cancel.clone().cancelled_owned()))));
    tokio::select! {
        biased;
        handled = &mut handler => return handled,
        () = disconnected => cancel.cancel(),
    }
    handler.await
}

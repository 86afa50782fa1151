//! One client connection. Consecutive produce requests can be in flight together, and so can consecutive offset commits. As in
//! Kafka, any other request completes before the next is processed. Responses are sent in request order.

mod open;
mod respond;
mod write;

use super::{
    Shared,
    close_reason::CloseReason,
    dispatch::{Reply, Request, Throttle, context},
    frame_reader::{FrameReader, ReadLimits, ReceivedFrame},
    handlers::produce::PendingProduce,
    metadata_refresh::{RefreshTracker, RequestKind},
    pending_commits::{COMMIT_BYTES_MAX, PendingCommits},
    timer::LazyTimer,
};
use cairn_base::{clock::Monotonic, ids::TopicPartition};
use cairn_proto::kafka::RequestBody;
use cairn_service::{Context, Principal, accept::ConnectionSlot, security::Client, socket::Socket};
use futures_util::{FutureExt as _, future::BoxFuture};
use std::{
    collections::VecDeque,
    future::pending,
    pin::pin,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::{net::TcpStream, sync::watch};
use tokio_util::sync::CancellationToken;

/// Maximum produce requests in flight. Reading pauses at this limit.
const PENDING_MAX: usize = 256;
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
    /// The library that the client has announced. It does so before its login.
    software: Box<str>,
    draining: CancellationToken,
    /// Set once the client has acted as a consumer, which makes a controlled shutdown wait for it.
    consumer: Option<watch::Receiver<()>>,
    refresh: RefreshTracker,
    /// See [`Call::starved`](crate::call::Call::starved).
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
            software: Box::default(),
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
                pin!(draining.run_until_cancelled(shared.broker.security().login_revoked(&session)));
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
        if let sasl @ (RequestBody::SaslHandshake(_) | RequestBody::SaslAuthenticate(_)) = &request.body {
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
        self.identify(&request);
        Ok(match request.start(&self.shared, &self.context, self.number)? {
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

    /// Takes the client's id and library from a request. This does nothing for most requests.
    fn identify(&mut self, request: &Request) {
        let mut has_changed = request.update_context(&mut self.context);
        if let Some(software) = request.software() {
            self.software = software;
            has_changed = true;
        }
        if has_changed || !self.context.tracker.is_active() {
            let context = Arc::make_mut(&mut self.context);
            self.shared.broker.security().track_client(context, &self.client, self.software.as_bytes());
        }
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
            && (broker.partitions().is_stalled() || broker.clock().now().since(self.opened) >= CUT_OFF_GRACE);
        if is_stuck { Err(CloseReason::CutOff) } else { Ok(()) }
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
}

//! One client connection. Produce batches are queued immediately, so many can be in flight. As in Kafka, any other
//! request completes before the next is processed. Responses are sent in request order.

use super::{
    Shared,
    call::{Body, DispatchError},
    dispatch::{Reply, Request, Throttle},
    frame_reader::{FrameError, FrameReader, ReadLimits, ReceivedFrame},
    handlers::produce::PendingProduce,
};
use bytes::{Buf as _, BufMut as _, BytesMut};
use cairn_base::clock::Monotonic;
use cairn_proto::kafka::{DecodeError, ExtendedRequest};
use cairn_service::{
    AdmissionError, Principal, Session,
    security::{Client, LoginError, SessionEnd},
    socket::{Socket, accept_client},
};
use std::{collections::VecDeque, future::pending, io, sync::Arc, time::Duration};
use tokio::{io::AsyncWriteExt as _, net::TcpStream, sync::watch, time::timeout};
use tokio_util::sync::CancellationToken;

/// Maximum produce requests in flight. Reading pauses at this limit.
const PENDING_MAX: usize = 256;
/// Responses that are ready together are written together, up to about this size.
const REPLY_BYTES: usize = 64 << 10;
/// The client id follows the API key, the version and the correlation id.
const CLIENT_ID_POSITION: usize = 8;
const CLIENT_ID_BYTES_LOGGED: usize = 255;
/// How long a connection stays open after a failed login. Some clients drop an error response that arrives together with the close.
const FAILED_LOGIN_LINGER: Duration = Duration::from_millis(500);
/// For this long, a new connection to a cut-off broker may request metadata, so that the client learns the other brokers.
const CUT_OFF_GRACE: Duration = Duration::from_secs(1);

/// Why a connection ended other than by an orderly close.
#[derive(Debug, thiserror::Error)]
pub(super) enum CloseReason {
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error(transparent)]
    Dispatch(#[from] DispatchError),
    #[error("{error}; the client id is {client_id:?}")]
    Unsupported { error: DispatchError, client_id: String },
    #[error(
        "cannot decode a request of API {api} version {version}: {error}; the client id is {client_id:?}"
    )]
    Undecodable { api: i16, version: i16, error: Box<DecodeError>, client_id: String },
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("the client is not reading responses")]
    WriteTimeout,
    #[error("this broker is cut off from the cluster, so the client should use another one")]
    CutOff,
    #[error("the client disconnected")]
    Disconnected,
    #[error("the client did not log in in time (handshake-timeout-ms)")]
    LoginOverdue,
    #[error("the client must log in first: configure it for SASL")]
    NotLoggedIn,
    #[error("{0}")]
    Sasl(String),
    #[error(transparent)]
    Login(#[from] LoginError),
    #[error(transparent)]
    Session(#[from] SessionEnd),
}

impl CloseReason {
    /// Adds the client id to the error of an unsupported or undecodable request.
    fn from_request(error: DispatchError, request: &[u8]) -> Self {
        match error {
            DispatchError::Unsupported { .. } => {
                Self::Unsupported { error, client_id: client_id(request).unwrap_or_default() }
            }
            DispatchError::Decode(error) => {
                let mut header = request;
                Self::Undecodable {
                    api: header.try_get_i16().unwrap_or(-1),
                    version: header.try_get_i16().unwrap_or(-1),
                    error: Box::new(error),
                    client_id: client_id(request).unwrap_or_default(),
                }
            }
            error => Self::Dispatch(error),
        }
    }

    /// Whether a request was unsupported or undecodable, stalled, lacked a login, or exceeded a configurable size or count limit.
    fn needs_warning(&self) -> bool {
        matches!(
            self,
            Self::Frame(
                FrameError::TooLarge { .. }
                    | FrameError::Length { .. }
                    | FrameError::BeforeLogin(_)
                    | FrameError::Stalled
                    | FrameError::Rejected(AdmissionError::LimitExceeded { .. })
            ) | Self::Dispatch(DispatchError::Rejected(AdmissionError::LimitExceeded { .. }))
                | Self::Unsupported { .. }
                | Self::Undecodable { .. }
                | Self::NotLoggedIn
                | Self::Sasl(_)
        )
    }
}

fn decode(frame: ReceivedFrame) -> Result<Request, CloseReason> {
    let bytes = frame.bytes.clone();
    Request::decode(frame).map_err(|error| CloseReason::from_request(error, &bytes))
}

/// Reads the client id, which has the same position and encoding in the header of every API and version.
fn client_id(request: &[u8]) -> Option<String> {
    let (length, rest) = request.get(CLIENT_ID_POSITION..)?.split_first_chunk()?;
    let length = usize::try_from(i16::from_be_bytes(*length)).ok()?;
    Some(String::from_utf8_lossy(rest.get(..length.min(CLIENT_ID_BYTES_LOGGED))?).into_owned())
}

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
    draining: CancellationToken,
    /// Set once the client has acted as a consumer, which makes a controlled shutdown wait for it.
    consumer: Option<watch::Receiver<()>>,
}

/// The next event on the connection.
enum Event {
    Completed,
    Received(Option<ReceivedFrame>),
    Resumed,
    Closing,
}

impl Connection {
    fn new(shared: Arc<Shared>, stream: Socket<TcpStream>, client: Arc<Client>) -> Self {
        let options = &shared.options;
        let limits = ReadLimits {
            frame_bytes_max: options.request_bytes_max,
            idle_timeout: options.idle_timeout,
            frame_timeout: options.request_timeout,
        };
        let frames = FrameReader::new(limits, options.connections.handshake_timeout);
        // A token of its own, because every wait takes its token's lock.
        let draining = shared.broker.admission().draining().child_token();
        Self {
            number: shared.connections.fetch_add(1, std::sync::atomic::Ordering::Relaxed),
            opened: shared.broker.clock().now(),
            shared,
            stream,
            client,
            frames,
            throttle: None,
            pending: VecDeque::new(),
            draining,
            consumer: None,
        }
    }

    /// Serves the client until the connection ends.
    pub(super) async fn run(shared: Arc<Shared>, stream: TcpStream, client: Arc<Client>) {
        let peer = client.address;
        // Boxed to keep an idle connection's future small.
        let opened = Box::pin(Self::open(&shared, stream, client)).await;
        match async { opened?.serve().await }.await {
            // The client receives no error and retries indefinitely, so warn the operator.
            Err(reason) if reason.needs_warning() && shared.should_warn(&reason) => {
                tracing::warn!(%peer, "Kafka connection closed: {reason}")
            }
            Err(reason) => tracing::debug!(%peer, "Kafka connection closed: {reason}"),
            Ok(()) => {}
        }
    }

    /// Runs the TLS handshake and the login.
    async fn open(
        shared: &Arc<Shared>,
        stream: TcpStream,
        client: Arc<Client>,
    ) -> Result<Box<Self>, CloseReason> {
        let open = async {
            let stream = accept_client(stream, &client, shared.broker.security()).await?;
            let mut connection = Box::new(Self::new(Arc::clone(shared), stream, Arc::clone(&client)));
            while client.session().is_none() {
                let request = connection.next_login_request().await?;
                let handled = connection.handle(request, None).await;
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
        decode(ReceivedFrame { bytes, memory: None })
    }

    async fn serve(&mut self) -> Result<(), CloseReason> {
        loop {
            let session = self.client.session().ok_or(CloseReason::NotLoggedIn)?;
            match self.next_event(&session).await? {
                Event::Completed => self.send_completed().await?,
                Event::Resumed => self.throttle = None,
                // Boxed to keep an idle connection's future small.
                Event::Received(Some(frame)) => Box::pin(self.handle(decode(frame)?, Some(session))).await?,
                // A half-closed client still receives the responses to its in-flight requests.
                Event::Received(None) | Event::Closing => return self.flush_pending().await,
            }
        }
    }

    /// Waits until the oldest request completes, a new one arrives, a pause ends, or the connection must close.
    async fn next_event(&mut self, session: &Session) -> Result<Event, CloseReason> {
        let Self { shared, stream, frames, pending: in_flight, draining, throttle, .. } = self;
        let (may_read, busy) = (in_flight.len() < PENDING_MAX && throttle.is_none(), !in_flight.is_empty());
        let (broker, security) = (&shared.broker, shared.broker.security());
        let completed = async {
            match in_flight.front_mut() {
                Some(oldest) => oldest.wait(broker).await,
                None => pending().await,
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
            () = draining.cancelled() => Ok(Event::Closing),
            frame = frames.next(stream, broker.admission(), busy), if may_read => Ok(Event::Received(frame?)),
            () = resumed => Ok(Event::Resumed),
            () = security.user_deleted(session) => Ok(Event::Closing),
        }
    }

    async fn handle(&mut self, request: Request, session: Option<Arc<Session>>) -> Result<(), CloseReason> {
        if let Body::Extended(
            sasl @ (ExtendedRequest::SaslHandshake(_) | ExtendedRequest::SaslAuthenticate(_)),
        ) = &request.body
        {
            let (header, sasl) = (request.header, sasl.clone());
            drop(request);
            self.flush_pending().await?;
            return Box::pin(self.log_in(header, sasl)).await;
        }
        let principal = match session {
            Some(session) => {
                if let Err(end) = self.shared.broker.security().check_session(&session) {
                    self.flush_pending().await?;
                    return Err(end.into());
                }
                Principal::Session(session)
            }
            None if request.is_api_versions() => Principal::Anonymous,
            None => return Err(CloseReason::NotLoggedIn),
        };
        // Clients send these requests on any open connection, and no error code makes them choose another.
        let broker = &self.shared.broker;
        if broker.is_cut_off()
            && request.is_for_any_broker()
            && broker.clock().now().since(self.opened) >= CUT_OFF_GRACE
        {
            self.flush_pending().await?;
            return Err(CloseReason::CutOff);
        }
        if self.consumer.is_none() && request.is_from_consumer() {
            self.consumer = Some(self.shared.broker.admission().track_consumer());
        }
        match request.start(&self.shared, principal, self.number).await? {
            (Reply::Pending(produce), throttle) => {
                self.pending.push_back(produce);
                self.apply_throttle(throttle).await;
                Ok(())
            }
            (Reply::Deferred(call, body), _) => {
                self.flush_pending().await?;
                let (frame, throttle) = tokio::select! {
                    biased;
                    response = call.respond(body) => response?,
                    () = self.frames.disconnected(&mut self.stream) => return Err(CloseReason::Disconnected),
                };
                self.apply_throttle(throttle).await;
                self.write(frame).await
            }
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
            oldest.wait(&self.shared.broker).await;
            self.send_completed().await?;
        }
        Ok(())
    }

    /// Writes all of `bytes`, without copying slices of a log's memory map. Fails if the client reads nothing for the
    /// idle timeout, or for the request timeout if its next request holds memory.
    pub(super) async fn write(&mut self, mut bytes: impl bytes::Buf) -> Result<(), CloseReason> {
        let options = &self.shared.options;
        let limit = if self.frames.holds_memory() { options.request_timeout } else { options.idle_timeout };
        while bytes.has_remaining() {
            let written = timeout(limit, self.stream.write_buf(&mut bytes)).await;
            let count = written.map_err(|_elapsed| CloseReason::WriteTimeout)??;
            if count == 0 {
                return Err(io::Error::from(io::ErrorKind::WriteZero).into());
            }
        }
        Ok(timeout(limit, self.stream.flush()).await.map_err(|_elapsed| CloseReason::WriteTimeout)??)
    }
}

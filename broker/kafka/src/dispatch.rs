//! Turns a request frame into a response frame: decodes the header and body within limits, runs the handler and encodes
//! the result. An unsupported request closes the connection, except for `ApiVersions`, which every client must be able
//! to send.

use super::{
    Shared,
    frame_reader::ReceivedFrame,
    handlers::{
        self,
        produce::{self, PendingProduce},
    },
};
use crate::service::{
    Access, AdmissionError, Context, Denial, ListenerKind, MemoryPermit, Principal, admin::audit::Caller,
    security::ClusterView,
};
use bytes::Bytes;
use cairn_access::QuotaKey;
use cairn_base::clock::Monotonic;
use cairn_proto::kafka::{
    ApiKey, DecodeError, EncodeError, ExtendedApi, ExtendedRequest, ExtendedResponse, Frame, Reader,
    RequestBody, RequestHeader, ResponseBody, api_versions::ApiVersionsResponse, response_frame,
};
use parking_lot::Mutex;
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

/// A decoded request may use `DECODED_FACTOR` times its frame size plus `DECODED_BYTES`, up to `DECODED_BYTES_MAX`.
/// Batches do not count. The limit fits 200,000 partitions.
const DECODED_FACTOR: usize = 8;
const DECODED_BYTES: usize = 64 << 10;
const DECODED_BYTES_MAX: usize = 8 << 20;
/// The first versions in which a client pauses by itself when it is throttled (KIP-219).
const PRODUCE_PAUSES_SINCE: i16 = 6;
const FETCH_PAUSES_SINCE: i16 = 8;
/// Longer client ids are truncated.
const CLIENT_ID_CHARACTERS_MAX: usize = 255;

/// Why a request gets no response. The connection must close.
#[derive(Debug, thiserror::Error)]
pub(super) enum DispatchError {
    #[error("API {api} version {version} is not supported")]
    Unsupported { api: i16, version: i16 },
    #[error(transparent)]
    Decode(#[from] DecodeError),
    #[error("cannot encode the response: {0}")]
    Encode(#[from] EncodeError),
    #[error("a batch with acks=0 was rejected")]
    NoAckRejected,
    #[error("an EndTxn request came on an older connection than its transaction")]
    StaleConnection,
    #[error(transparent)]
    Rejected(#[from] AdmissionError),
}

/// Repairs librdkafka's `Metadata` request for all topics. It encodes the topic count as four zero bytes instead of a
/// one-byte varint, followed by two or three flags depending on the version (seen in 2.12 and 2.16). Apache Kafka
/// ignores trailing bytes. Cairn rejects them, so it needs this exception.
fn fix_librdkafka_all_topics(version: i16, body: &Bytes) -> Option<Bytes> {
    let is_match = match (version, &**body) {
        (9..=10, [0, 0, 0, 0, flags @ .., 0]) => flags.len() == 3 && flags.iter().all(|flag| *flag <= 1),
        (11.., [0, 0, 0, 0, flags @ .., 0]) => flags.len() == 2 && flags.iter().all(|flag| *flag <= 1),
        _ => false,
    };
    is_match.then(|| body.slice(3..))
}

/// The body of a request.
pub(super) enum Body {
    Original(RequestBody),
    Extended(ExtendedRequest),
    /// `ApiVersions` in a version that this broker does not know.
    UnknownApiVersions,
}

/// The body of a response.
pub(super) enum Response {
    Original(ResponseBody),
    Extended(ExtendedResponse),
}

impl Response {
    pub(super) fn frame(&self, header: ReplyHeader) -> Result<Frame, EncodeError> {
        match self {
            Self::Original(body) => body.frame(header.correlation_id, header.version),
            Self::Extended(body) => body.frame(header.correlation_id, header.version),
        }
    }
}

/// Identifies the request that a response belongs to.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReplyHeader {
    pub(super) correlation_id: i32,
    pub(super) version: i16,
}

/// A decoded request.
pub(super) struct Request {
    pub(super) header: ReplyHeader,
    pub(super) body: Body,
    api: i16,
    client_id: Option<String>,
    bytes: usize,
    memory: Option<MemoryPermit>,
}

/// How a request gets its response.
pub(super) enum Reply {
    /// A produce request whose batches are in flight.
    Pending(PendingProduce),
    /// A request to handle after the earlier ones.
    Deferred(Call, Body),
}

/// A pause that a quota imposes on a connection.
pub(super) struct Throttle {
    pub(super) context: Context,
    pub(super) end: Monotonic,
    /// The client's version does not pause by itself, so the response waits too.
    pub(super) delays_response: bool,
}

impl Throttle {
    fn new(shared: &Shared, context: &Context, delay: Duration, delays_response: bool) -> Option<Box<Self>> {
        let end = shared.broker.security().pause_for(delay)?;
        Some(Box::new(Self { context: context.clone(), end, delays_response }))
    }
}

/// The value of `throttle_time_ms`.
pub(super) fn throttle_time_ms(delay: Duration) -> i32 {
    i32::try_from(delay.as_millis()).unwrap_or(i32::MAX)
}

impl Request {
    pub(super) fn decode(frame: ReceivedFrame) -> Result<Self, DispatchError> {
        let (bytes, memory) = (frame.bytes.len(), frame.memory);
        let decoded_bytes_max = bytes.saturating_mul(DECODED_FACTOR).saturating_add(DECODED_BYTES);
        let mut reader = Reader::new(frame.bytes, decoded_bytes_max.min(DECODED_BYTES_MAX));
        let header = RequestHeader::decode(&mut reader)?;
        let RequestHeader { api_key, correlation_id, api_version: version, .. } = header;
        let body = match (header.api().filter(|api| handlers::serves(*api)), header.extended_api()) {
            (Some(api), _) => {
                if api == ApiKey::Metadata
                    && let Some(fixed) = fix_librdkafka_all_topics(version, &reader.rest())
                {
                    reader = Reader::new(fixed, DECODED_BYTES);
                }
                Body::Original(RequestBody::decode(api, version, &mut reader)?)
            }
            (None, Some(api)) if handlers::SERVED_EXTENDED.contains(&api) => {
                Body::Extended(ExtendedRequest::decode(api, version, &mut reader)?)
            }
            _ if api_key == ApiKey::ApiVersions.number() => Body::UnknownApiVersions,
            _ => return Err(DispatchError::Unsupported { api: api_key, version }),
        };
        Ok(Self {
            header: ReplyHeader { correlation_id, version },
            body,
            api: api_key,
            client_id: header.client_id,
            bytes,
            memory,
        })
    }

    /// Whether a client may send this request before it has logged in, apart from the login itself.
    pub(super) fn is_api_versions(&self) -> bool {
        self.api == ApiKey::ApiVersions.number()
    }

    /// Whether this is a request that a consumer repeats for as long as it runs.
    pub(super) fn is_from_consumer(&self) -> bool {
        matches!(
            self.body,
            Body::Original(RequestBody::Fetch(_) | RequestBody::Heartbeat(_) | RequestBody::OffsetCommit(_))
                | Body::Extended(ExtendedRequest::ConsumerGroupHeartbeat(_))
        )
    }

    /// Whether a client may send this request to any broker, and needs a current response to make progress.
    pub(super) fn is_for_any_broker(&self) -> bool {
        match &self.body {
            Body::Original(RequestBody::Metadata(_) | RequestBody::FindCoordinator(_)) => true,
            Body::Original(RequestBody::InitProducerId(request)) => request.transactional_id.is_none(),
            _ => false,
        }
    }

    /// Starts the request. Produce batches are passed to their partitions before this returns.
    pub(super) async fn start(
        self,
        shared: &Arc<Shared>,
        (principal, connection): (Principal, u64),
    ) -> Result<(Reply, Option<Box<Throttle>>), DispatchError> {
        let Self { header, body, api, client_id, bytes, memory } = self;
        let (context, security) = (context(client_id, principal), shared.broker.security());
        let Body::Original(RequestBody::Produce(request)) = body else {
            let (shared, memory) = (Arc::clone(shared), Mutex::new(memory));
            let call = Call {
                shared,
                context,
                version: header.version,
                correlation_id: header.correlation_id,
                connection,
                api,
                memory,
                is_stale: AtomicBool::new(false),
            };
            return Ok((Reply::Deferred(call, body), None));
        };
        let (pending, delay) = security
            .run_metered(&context, async { produce::start(&shared.broker, (&context, header), request) })
            .await;
        let delay = delay.max(security.charge_bytes(&context, QuotaKey::ProducerByteRate, bytes));
        let throttle = Throttle::new(shared, &context, delay, header.version < PRODUCE_PAUSES_SINCE);
        Ok((Reply::Pending(pending?.throttled_for(delay)), throttle))
    }
}

/// The context that a handler needs.
pub(super) struct Call {
    pub(super) shared: Arc<Shared>,
    pub(super) context: Context,
    pub(super) version: i16,
    /// A number that is higher for each new connection.
    pub(super) connection: u64,
    correlation_id: i32,
    api: i16,
    /// The request's memory permit, unless a handler has taken it.
    memory: Mutex<Option<MemoryPermit>>,
    is_stale: AtomicBool,
}

impl Call {
    /// The cluster as the client may see it.
    pub(super) fn view(&self) -> Result<ClusterView<'_>, AdmissionError> {
        self.shared.broker.view(&self.context)
    }

    /// The client's address as Kafka's tools display it for a group member.
    pub(super) fn client_host(&self) -> String {
        let address = self.context.principal.address();
        address.map(|peer| format!("/{}", peer.ip().to_canonical())).unwrap_or_default()
    }

    /// Checks a permission of the client.
    pub(super) fn authorize(&self, access: Access<'_>) -> Result<(), Box<Denial>> {
        self.shared.broker.security().permissions(&self.context.principal).check(access)
    }

    /// The call's context with the client's timeout as its deadline. A timeout of 0 or less sets no deadline.
    pub(super) fn context_with_timeout(&self, timeout_ms: i32) -> Context {
        let timeout = u64::try_from(timeout_ms).ok().filter(|timeout_ms| *timeout_ms > 0);
        let end =
            |timeout_ms| self.shared.broker.clock().now().0.saturating_add(Duration::from_millis(timeout_ms));
        Context { deadline: timeout.map(|timeout_ms| Monotonic(end(timeout_ms))), ..self.context.clone() }
    }

    /// Takes the request's memory permit, for a handler that passes it on with the request.
    pub(super) fn take_memory(&self) -> Option<MemoryPermit> {
        self.memory.lock().take()
    }

    /// Closes the connection instead of responding. A client that still uses it repeats the request on a new one.
    pub(super) fn close_connection(&self) {
        self.is_stale.store(true, Ordering::Relaxed);
    }

    /// Runs the handler, encodes its response and counts the request.
    pub(super) async fn respond(self, body: Body) -> Result<(Frame, Option<Box<Throttle>>), DispatchError> {
        let started = self.shared.broker.clock().now();
        let response = self.run_handler(body).await;
        let frame = response.as_ref().ok().map(|(frame, _)| frame);
        self.shared.meters.record(self.api, self.shared.broker.clock().now().since(started), frame);
        response
    }

    async fn run_handler(&self, body: Body) -> Result<(Frame, Option<Box<Throttle>>), DispatchError> {
        let security = self.shared.broker.security();
        let caller = Caller { context: self.context.clone(), audit_log: security.audit_log().clone() };
        let (response, mut delay) = match body {
            // Version 0 is one that every client can read, and it lists the versions to use.
            Body::UnknownApiVersions => {
                let body =
                    ApiVersionsResponse::unsupported_version().and_extended([ExtendedApi::ApiVersions]);
                return Ok((response_frame(self.correlation_id, 0, &body)?, None));
            }
            body => security.run_metered(&self.context, caller.scope(handlers::answer(self, body))).await,
        };
        if self.is_stale.load(Ordering::Relaxed) {
            return Err(DispatchError::StaleConnection);
        }
        let (mut response, is_fetch) = (response?, self.api == ApiKey::Fetch.number());
        if is_fetch {
            delay = delay.max(security.debt(&self.context, QuotaKey::ConsumerByteRate));
        }
        handlers::set_throttle_time(&mut response, throttle_time_ms(delay));
        let frame =
            response.frame(ReplyHeader { correlation_id: self.correlation_id, version: self.version })?;
        Ok((
            frame,
            Throttle::new(&self.shared, &self.context, delay, is_fetch && self.version < FETCH_PAUSES_SINCE),
        ))
    }
}

fn context(client_id: Option<String>, principal: Principal) -> Context {
    let client_id = client_id.unwrap_or_default();
    let client_id = client_id.chars().take(CLIENT_ID_CHARACTERS_MAX).collect::<String>();
    Context { principal, client_id: client_id.into(), listener: ListenerKind::Kafka, deadline: None }
}

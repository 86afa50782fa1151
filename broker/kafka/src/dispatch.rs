//! Turns a request frame into a response frame: decodes the header and body within limits, runs the handler and encodes
//! the result. An unsupported request closes the connection, except for `ApiVersions`, which every client must be able
//! to send.

use super::{
    Shared,
    call::{Call, DispatchError, ReplyHeader, throttle_time_ms},
    frame_reader::ReceivedFrame,
    handlers::{
        self,
        produce::{self, PendingProduce},
    },
    known_codes,
    metadata_refresh::{AssignmentMode, RequestKind},
    mutation_quota,
};
use cairn_access::QuotaKey;
use cairn_base::clock::Monotonic;
use cairn_proto::kafka::{
    ApiKey, Frame, Reader, RequestBody, RequestHeader,
    api_versions::{ApiVersionsRequest, ApiVersionsResponse},
    response_frame,
};
use cairn_service::{Context, ListenerKind, MemoryPermit, Principal, admin::audit::Caller};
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
const DECODED_BYTES_MAX: usize = 10 << 20;
/// The first versions in which a client pauses by itself when it is throttled (KIP-219).
const PRODUCE_PAUSES_SINCE: i16 = 6;
const FETCH_PAUSES_SINCE: i16 = 8;
/// Longer client ids are truncated.
const CLIENT_ID_CHARACTERS_MAX: usize = 255;
/// A connection keeps this much of its library's name and version.
const SOFTWARE_CHARACTERS_MAX: usize = 128;

/// A decoded request.
pub(super) struct Request {
    pub(super) header: ReplyHeader,
    /// Empty for an `ApiVersions` request of an unknown version.
    pub(super) body: RequestBody,
    api: i16,
    client_id: Option<String>,
    bytes: usize,
    memory: Option<MemoryPermit>,
}

/// How a request gets its response.
#[expect(clippy::large_enum_variant, reason = "a box would add an allocation to every fetch")]
pub(super) enum Reply {
    /// A produce request whose batches are in flight.
    Pending(PendingProduce, Option<Box<Throttle>>),
    /// A request to handle after the earlier ones.
    Deferred(Call, RequestBody),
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

impl Request {
    pub(super) fn decode(frame: ReceivedFrame) -> Result<Self, DispatchError> {
        let bytes = frame.bytes.len();
        let memory = frame.memory;
        let decoded_bytes_max = bytes.saturating_mul(DECODED_FACTOR).saturating_add(DECODED_BYTES);
        // Kafka ignores trailing bytes, and librdkafka and kafka-go send them in some requests.
        let mut reader =
            Reader::new(frame.bytes, decoded_bytes_max.min(DECODED_BYTES_MAX)).ignoring_trailing_bytes();
        let header = RequestHeader::decode(&mut reader)?;
        let RequestHeader { api_key, correlation_id, api_version: version, .. } = header;
        let body = if let Some(api) = header.api() {
            RequestBody::decode(api, version, &mut reader)?
        } else if api_key == ApiKey::ApiVersions.number() {
            ApiVersionsRequest::default().into()
        } else {
            return Err(DispatchError::Unsupported { api: api_key, version });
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

    /// Whether this is an offset commit of at most `bytes_max`.
    pub(super) fn is_commit_within(&self, bytes_max: usize) -> bool {
        self.api == ApiKey::OffsetCommit.number() && self.bytes <= bytes_max
    }

    /// Whether this is a request that a consumer repeats for as long as it runs.
    pub(super) fn is_from_consumer(&self) -> bool {
        matches!(
            self.body,
            RequestBody::Fetch(_)
                | RequestBody::Heartbeat(_)
                | RequestBody::OffsetCommit(_)
                | RequestBody::ConsumerGroupHeartbeat(_)
                | RequestBody::ShareFetch(_)
                | RequestBody::ShareGroupHeartbeat(_)
        )
    }

    /// Whether a client may send this request to any broker, and needs a current response to make progress.
    pub(super) fn is_for_any_broker(&self) -> bool {
        match &self.body {
            RequestBody::Metadata(_) | RequestBody::FindCoordinator(_) => true,
            RequestBody::InitProducerId(request) => request.transactional_id.is_none(),
            _ => false,
        }
    }

    /// Classifies the request for the prompts that follow the freeze of another broker.
    pub(super) fn refresh_kind(&self) -> RequestKind {
        match &self.body {
            body if is_unknown_api_versions(body, self.header.version) => RequestKind::Closable,
            RequestBody::ApiVersions(request) => {
                RequestKind::of_software(&request.client_software_name, &request.client_software_version)
            }
            RequestBody::Metadata(_) => RequestKind::Metadata,
            RequestBody::ShareGroupHeartbeat(_) => RequestKind::ShareHeartbeat,
            RequestBody::FindCoordinator(_)
            | RequestBody::ShareFetch(_)
            | RequestBody::ShareAcknowledge(_) => RequestKind::Closable,
            _ => RequestKind::Other,
        }
    }

    /// Returns the library that this request announces, as `NAME/VERSION` (KIP-511).
    pub(super) fn software(&self) -> Option<Box<str>> {
        let RequestBody::ApiVersions(request) = &self.body else { return None };
        let name = &request.client_software_name;
        let software = name.chars().chain(['/']).chain(request.client_software_version.chars());
        (!name.is_empty()).then(|| software.take(SOFTWARE_CHARACTERS_MAX).collect())
    }

    /// Gives `context` this request's client id, and returns whether that has changed. A client rarely changes it, so its requests
    /// share one context.
    pub(super) fn update_context(&self, context: &mut Arc<Context>) -> bool {
        let client_id = self.client_id.as_deref().unwrap_or_default();
        let has_changed = *context.client_id != *client_id;
        if has_changed {
            let client_id: String = client_id.chars().take(CLIENT_ID_CHARACTERS_MAX).collect();
            Arc::make_mut(context).client_id = client_id.into();
        }
        has_changed
    }

    /// Starts the request. Produce batches are passed to their partitions before this returns.
    pub(super) fn start(
        self,
        shared: &Arc<Shared>,
        context: &Arc<Context>,
        connection: u64,
    ) -> Result<Reply, DispatchError> {
        let Self { header, body, api, bytes, memory, .. } = self;
        let security = shared.broker.security();
        let request = match body {
            RequestBody::Produce(request) => request,
            body => {
                let shared = Arc::clone(shared);
                let memory = Mutex::new(memory);
                let call = Call {
                    shared,
                    context: Context::clone(context),
                    version: header.version,
                    correlation_id: header.correlation_id,
                    connection,
                    api,
                    request_bytes: bytes,
                    starved: Mutex::default(),
                    memory,
                    on_submitted: Mutex::default(),
                    reads_remote: false.into(),
                    is_stale: AtomicBool::new(false),
                    assignment: AssignmentMode::IfChanged,
                };
                return Ok(Reply::Deferred(call, body));
            }
        };
        let (pending, delay) =
            security.call_metered(context, || produce::start(&shared.broker, context, header, request));
        let delay = delay.max(security.charge_bytes(context, QuotaKey::ProducerByteRate, bytes));
        let throttle = Throttle::new(shared, context, delay, header.version < PRODUCE_PAUSES_SINCE);
        Ok(Reply::Pending(pending?.throttled_for(delay), throttle))
    }
}

impl Call {
    /// Runs the handler, encodes its response and counts the request.
    pub(super) async fn respond(
        &self,
        body: RequestBody,
    ) -> Result<(Frame, Option<Box<Throttle>>), DispatchError> {
        let started = self.shared.broker.clock().now();
        let response = self.run_handler(body).await;
        let frame = response.as_ref().ok().map(|(frame, _)| frame);
        self.shared.meters.record(self.api, self.shared.broker.clock().now().since(started), frame);
        response
    }

    async fn run_handler(&self, body: RequestBody) -> Result<(Frame, Option<Box<Throttle>>), DispatchError> {
        let security = self.shared.broker.security();
        let caller = Caller { context: self.context.clone(), audit_log: security.audit_log().clone() };
        let (response, mut delay) = match body {
            // Version 0 is one that every client can read, and it lists the versions to use.
            body if is_unknown_api_versions(&body, self.version) => {
                let body = ApiVersionsResponse::unsupported_version();
                return Ok((response_frame(self.correlation_id, 0, &body)?, None));
            }
            body if mutation_quota::is_paused_instead(self) => {
                let handler = Box::pin(mutation_quota::run_whole(self, handlers::answer(self, body)));
                security.run_metered(&self.context, caller.scope(handler)).await
            }
            body => security.run_metered(&self.context, caller.scope(handlers::answer(self, body))).await,
        };
        if self.is_stale.load(Ordering::Relaxed) {
            return Err(DispatchError::StaleConnection);
        }
        let mut response = response?;
        let is_fetch = self.api == ApiKey::Fetch.number();
        if is_fetch || self.api == ApiKey::ShareFetch.number() {
            delay = delay.max(security.debt(&self.context, QuotaKey::ConsumerByteRate));
        }
        delay = delay.max(mutation_quota::delay(self, &response));
        known_codes::replace_all(self.api, self.version, &mut response);
        handlers::set_throttle_time(&mut response, throttle_time_ms(delay));
        let frame = response.frame(self.correlation_id, self.version)?;
        Ok((
            frame,
            Throttle::new(&self.shared, &self.context, delay, is_fetch && self.version < FETCH_PAUSES_SINCE),
        ))
    }
}

/// Whether this is an `ApiVersions` request in a version that this broker does not know.
fn is_unknown_api_versions(body: &RequestBody, version: i16) -> bool {
    matches!(body, RequestBody::ApiVersions(_)) && !ApiKey::ApiVersions.served().contains(&version)
}

/// Returns the context for the requests of `principal` on one connection.
pub(super) fn context(principal: Principal) -> Arc<Context> {
    Arc::new(Context::new(principal, "", ListenerKind::Kafka))
}

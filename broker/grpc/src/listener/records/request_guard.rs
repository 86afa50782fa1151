//! Checks a `Send` request before the generated code decodes it. An empty record takes two bytes on the wire and over a
//! hundred in memory, so the size limit alone does not bound the decoded request.
//!
//! The messages of `Appends.Append` extend those of `Send` with the same field numbers, so they take the same path.

use super::{Failure, HEADERS_MAX, Handler, RECORDS_MAX, send};
use crate::listener::{SMALL_REQUEST_BYTES_MAX, Services, streams};
use axum::body::BodyDataStream;
use bytes::{Bytes, BytesMut};
use cairn_proto::{
    framing::PREFIX_BYTES,
    v1::{self, ErrorCode, appends_server::AppendsServer, records_server::RecordsServer},
};
use cairn_service::response_memory::SendProgress;
use futures_util::StreamExt as _;
use http_body_util::BodyExt as _;
use prost::Message as _;
use std::{
    sync::Arc,
    task::{Context, Poll},
};
use tokio::sync::{Semaphore, SemaphorePermit};
use tonic::{
    Status,
    body::Body,
    codec::{BufferSettings, EncodeBody, SingleMessageCompressionOverride},
    codegen::{BoxFuture, Service, http},
    server::NamedService,
};
use tonic_prost::ProstEncoder;

const SEND_PATH: &str = "/cairn.v1.Records/Send";
/// Upper bounds on the memory of a decoded record with its result, and of a decoded header.
const RECORD_BYTES: usize = 256;
const HEADER_BYTES: usize = 128;

/// A view of `SendRecordsRequest` that only counts the records. A vector of `()` allocates nothing.
#[derive(prost::Message)]
struct RecordCount {
    #[prost(message, repeated, tag = "2")]
    records: Vec<()>,
}

/// A view that counts all headers. Protobuf merges the occurrences of a field that is declared as singular.
#[derive(prost::Message)]
struct HeaderCount {
    #[prost(message, required, tag = "2")]
    records: MergedRecords,
}

#[derive(prost::Message)]
struct MergedRecords {
    #[prost(message, repeated, tag = "3")]
    headers: Vec<()>,
}

/// Returns the memory that a request needs while it is served.
fn memory_needed(message: &[u8]) -> Result<usize, Failure> {
    let malformed = |error| Failure::new(ErrorCode::InvalidRequest, format!("malformed request: {error}"));
    let records = RecordCount::decode(message).map_err(malformed)?.records.len();
    let headers = HeaderCount::decode(message).map_err(malformed)?.records.headers.len();
    if records > RECORDS_MAX || headers > HEADERS_MAX {
        let message = format!(
            "the request has {records} records and {headers} headers; the limits are {RECORDS_MAX} and \
             {HEADERS_MAX}: split it"
        );
        return Err(Failure::new(ErrorCode::InvalidRequest, message));
    }
    Ok(message.len() + records * RECORD_BYTES + headers * HEADER_BYTES)
}

/// Appends chunks to `received` until it has at least `bytes`, or the body ends.
async fn read_until(
    chunks: &mut BodyDataStream,
    received: &mut BytesMut,
    bytes: usize,
) -> Result<(), Status> {
    while received.len() < bytes {
        let Some(chunk) = chunks.next().await else { break };
        received.extend_from_slice(&chunk.map_err(|error| Status::from_error(error.into_inner()))?);
    }
    Ok(())
}

/// The `Records` service with admission control for `Send`, and memory accounting for the responses of `Read` and `Find`.
#[derive(Clone, Debug)]
pub(in crate::listener) struct RecordsService {
    handler: Arc<Handler>,
    /// The size limit of a `Send` request.
    bytes_max: usize,
    /// One permit per byte. A call holds them until it has its result, which may take until its deadline, so it must
    /// not draw on the pools that other requests need.
    memory: Arc<Semaphore>,
    memory_bytes_max: usize,
}

impl RecordsService {
    pub(in crate::listener) fn new(services: Services, bytes_max: usize) -> Self {
        let memory_bytes_max = services.broker.limits().request_memory_bytes_max;
        let memory = Arc::new(Semaphore::new(memory_bytes_max));
        Self { handler: Arc::new(Handler::new(services)), bytes_max, memory, memory_bytes_max }
    }

    /// Returns the `Appends` service, which shares this one's limits.
    pub(in crate::listener) fn appends(&self) -> AppendsService {
        AppendsService(self.clone())
    }

    fn server(&self, bytes_max: usize) -> RecordsServer<Handler> {
        RecordsServer::from_arc(Arc::clone(&self.handler)).max_decoding_message_size(bytes_max)
    }

    async fn send(self, request: http::Request<Body>) -> Result<http::Response<Body>, !> {
        let (head, body) = request.into_parts();
        let mut chunks = axum::body::Body::new(body).into_data_stream();
        let body = match self.receive(&mut chunks).await {
            Ok(received) => received,
            Err(status) => return Ok(status.into_http()),
        };
        let bytes = match body.split_at_checked(PREFIX_BYTES) {
            Some(([0, ..], message)) => match memory_needed(message) {
                Ok(bytes) => bytes,
                Err(failure) => return Ok(self.reject(failure)),
            },
            // The generated code rejects a truncated or compressed message.
            _ => 0,
        };
        let _memory = self.reserve(bytes).await;
        // Until here, the request counted against the memory budget of the connections.
        drop(chunks);
        let request = http::Request::from_parts(head, axum::body::Body::from(body));
        if request.uri().path() == SEND_PATH {
            return self.server(self.bytes_max).call(request).await;
        }
        AppendsServer::from_arc(Arc::clone(&self.handler))
            .max_decoding_message_size(self.bytes_max)
            .call(request)
            .await
    }

    async fn read(self, request: http::Request<Body>) -> Result<http::Response<Body>, !> {
        let connection = request.extensions().get::<Arc<SendProgress>>().cloned();
        let memory = Arc::clone(self.handler.services.broker.admission().response_memory());
        let track = move |frame: http_body::Frame<Bytes>| {
            frame.map_data(|data| memory.track(data, connection.as_deref()))
        };
        let response = self.server(SMALL_REQUEST_BYTES_MAX).call(request).await?;
        Ok(response.map(|body| Body::new(body.map_frame(track))))
    }

    async fn reserve(&self, bytes: usize) -> Option<SemaphorePermit<'_>> {
        let permits = u32::try_from(bytes.min(self.memory_bytes_max)).unwrap_or(u32::MAX);
        self.memory.acquire_many(permits).await.ok()
    }

    async fn receive(&self, chunks: &mut BodyDataStream) -> Result<Bytes, Status> {
        let mut received = BytesMut::new();
        read_until(chunks, &mut received, PREFIX_BYTES).await?;
        let declared = received.first_chunk::<PREFIX_BYTES>().map_or(0, |[_flag, length @ ..]| {
            usize::try_from(u32::from_be_bytes(*length)).unwrap_or(usize::MAX)
        });
        if declared > self.bytes_max {
            let message = format!("the request has {declared} bytes, more than request-bytes-max: split it");
            return Err(Status::out_of_range(message));
        }
        read_until(chunks, &mut received, PREFIX_BYTES + declared).await?;
        received.truncate(PREFIX_BYTES + declared);
        Ok(received.freeze())
    }

    fn reject(&self, failure: Failure) -> http::Response<Body> {
        self.handler.count_error("produce", failure.code);
        let response = tokio_stream::once(Ok::<v1::SendRecordsResponse, Status>(send::rejection(failure)));
        let encoder = ProstEncoder::new(BufferSettings::default());
        let uncompressed = SingleMessageCompressionOverride::default();
        streams::response(Body::new(EncodeBody::new_server(encoder, response, None, uncompressed, None)))
    }
}

impl Service<http::Request<Body>> for RecordsService {
    type Response = http::Response<Body>;
    type Error = !;
    type Future = BoxFuture<Self::Response, !>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<Result<(), !>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        match request.uri().path() {
            SEND_PATH => Box::pin(self.clone().send(request)),
            _ => Box::pin(self.clone().read(request)),
        }
    }
}

impl NamedService for RecordsService {
    const NAME: &'static str = v1::records_server::SERVICE_NAME;
}

/// The `Appends` service with the admission control of `Send`.
#[derive(Clone, Debug)]
pub(in crate::listener) struct AppendsService(RecordsService);

impl Service<http::Request<Body>> for AppendsService {
    type Response = http::Response<Body>;
    type Error = !;
    type Future = BoxFuture<Self::Response, !>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<Result<(), !>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        Box::pin(self.0.clone().send(request))
    }
}

impl NamedService for AppendsService {
    const NAME: &'static str = v1::appends_server::SERVICE_NAME;
}

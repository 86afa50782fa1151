//! Routes calls of the `Log` service. Its two streams carry batches, so this module decodes and encodes them without
//! the copies that generated code makes. All other calls go through the generated code.

use super::{SMALL_REQUEST_BYTES_MAX, Services, call::context_of, fetch, produce, push_body::PushBody};
use crate::peers::Messages;
use cairn_proto::v1::log_server::LogServer;
use cairn_service as service;
use std::{
    future::ready,
    task::{Context, Poll},
};
use tonic::{
    Status,
    body::Body,
    codec::{BufferSettings, EncodeBody, SingleMessageCompressionOverride},
    codegen::{BoxFuture, Service, http},
    metadata::MetadataMap,
    server::NamedService,
};
use tonic_prost::ProstEncoder;

const PRODUCE_PATH: &str = "/cairn.v1.Log/Produce";
const FETCH_PATH: &str = "/cairn.v1.Log/Fetch";
/// An upper bound on the encoded size of one offset query.
const QUERY_BYTES: usize = 64;
/// An upper bound on the encoded size of one subscription.
const SUBSCRIPTION_BYTES: usize = 160;

/// The `Log` service with custom handling of its streams.
#[derive(Clone, Debug)]
pub(super) struct LogService {
    services: Services,
    unary: LogServer<Services>,
    /// The message size limit.
    bytes_max: usize,
}

impl LogService {
    pub(super) fn new(services: Services, bytes_max: usize) -> Self {
        let queries_max = services.broker.limits().offset_queries_max;
        let unary_bytes_max =
            queries_max.saturating_mul(QUERY_BYTES).max(SMALL_REQUEST_BYTES_MAX).min(bytes_max);
        let unary = LogServer::new(services.clone()).max_decoding_message_size(unary_bytes_max);
        Self { services, unary, bytes_max }
    }

    fn produce(&self, request: http::Request<Body>) -> Result<Body, Status> {
        let memory = request.extensions().get().cloned();
        let (context, metadata, body) = split(request);
        let replies =
            produce::open(&self.services, context, &metadata, Messages::new(body, self.bytes_max), memory)?;
        let encoder = ProstEncoder::new(BufferSettings::default());
        let uncompressed = SingleMessageCompressionOverride::default();
        Ok(Body::new(EncodeBody::new_server(encoder, replies, None, uncompressed, None)))
    }

    fn fetch(&self, request: http::Request<Body>) -> Result<Body, Status> {
        let progress = request.extensions().get().cloned();
        let (context, _, body) = split(request);
        // Fetch requests carry no batches, so they need less than the limit for produce requests.
        let subscriptions_max = self.services.broker.limits().subscriptions_per_stream_max;
        let bytes_max = subscriptions_max.saturating_mul(SUBSCRIPTION_BYTES).max(SMALL_REQUEST_BYTES_MAX);
        let requests = Messages::new(body, bytes_max.min(self.bytes_max));
        let responses = fetch::open(&self.services, context, requests, progress)?;
        Ok(Body::new(PushBody::new(responses)))
    }
}

impl Service<http::Request<Body>> for LogService {
    type Response = http::Response<Body>;
    type Error = !;
    type Future = BoxFuture<Self::Response, !>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<Result<(), !>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let body = match request.uri().path() {
            PRODUCE_PATH => self.produce(request),
            FETCH_PATH => self.fetch(request),
            _ => return self.unary.call(request),
        };
        Box::pin(ready(Ok(body.map_or_else(Status::into_http, response))))
    }
}

impl NamedService for LogService {
    const NAME: &'static str = LogServer::<Services>::NAME;
}

fn split(request: http::Request<Body>) -> (service::Context, MetadataMap, Body) {
    let (head, body) = request.into_parts();
    (context_of(&head.extensions), MetadataMap::from_headers(head.headers), body)
}

pub(super) fn response(body: Body) -> http::Response<Body> {
    let mut response = http::Response::new(body);
    let content_type = http::HeaderValue::from_static("application/grpc");
    response.headers_mut().insert(http::header::CONTENT_TYPE, content_type);
    response
}

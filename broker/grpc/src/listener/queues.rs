//! The `Queues` and `QueueStarts` services. The coordinator serves membership and administration (`admin`, `dead_jobs`).
//! Leaders deliver records on a stream (`receive`), or through unary calls that any broker forwards to them (`take`, `acknowledge`).

mod acknowledge;
mod admin;
mod dead_jobs;
mod deliver;
mod receive;
mod take;

use super::{
    SMALL_REQUEST_BYTES_MAX, Services,
    call::{check_logged_in, while_logged_in},
    error_code::ToErrorCode,
    metering::record_error,
    service_macro::grpc_service,
};
use bytes::Bytes;
use cairn_proto::v1::{
    self, ErrorCode,
    queue_starts_server::{QueueStarts, QueueStartsServer},
    queues_server::{Queues, QueuesServer},
};
use cairn_service::response_memory::SendProgress;
use http_body_util::BodyExt as _;
use std::{
    sync::Arc,
    task::{Context, Poll},
};
use tokio::sync::Semaphore;
use tonic::{
    Request, Response, Status, Streaming,
    body::Body,
    codegen::{BoxFuture, Service, http},
    server::NamedService,
};

/// The most records in a response, and the most acknowledgements in a request.
const RECORDS_MAX: usize = 10_000;
/// The most deliveries that are decoded at the same time. Each may decompress a batch.
const CONVERSIONS_MAX: usize = 4;

/// Why a request, or a part of it, failed.
#[derive(Clone, Debug)]
struct Failure {
    code: ErrorCode,
    message: String,
}

impl Failure {
    fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }

    /// Returns the fields of a response, and counts the error for the current call's metrics.
    fn into_fields(self) -> (i32, String) {
        record_error(self.code);
        (self.code.into(), self.message)
    }
}

impl<E: ToErrorCode> From<E> for Failure {
    fn from(error: E) -> Self {
        Self::new(error.code(), error.to_string())
    }
}

/// State shared by all calls.
#[derive(Clone, Debug)]
pub(super) struct Handler {
    services: Services,
    conversions: Arc<Semaphore>,
}

/// The `Queues` service, with memory accounting for its responses.
#[derive(Clone, Debug)]
pub(super) struct QueuesService {
    services: Services,
    handler: Handler,
    server: QueuesServer<Handler>,
}

impl QueuesService {
    pub(super) fn new(services: Services) -> Self {
        let handler =
            Handler { services: services.clone(), conversions: Arc::new(Semaphore::new(CONVERSIONS_MAX)) };
        Self {
            services,
            server: QueuesServer::new(handler.clone()).max_decoding_message_size(SMALL_REQUEST_BYTES_MAX),
            handler,
        }
    }

    pub(super) fn starts(&self) -> QueueStartsServer<Handler> {
        QueueStartsServer::new(self.handler.clone()).max_decoding_message_size(SMALL_REQUEST_BYTES_MAX)
    }
}

impl Service<http::Request<Body>> for QueuesService {
    type Response = http::Response<Body>;
    type Error = !;
    type Future = BoxFuture<Self::Response, !>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<Result<(), !>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let connection = request.extensions().get::<Arc<SendProgress>>().cloned();
        let memory = Arc::clone(self.services.broker.admission().response_memory());
        let track = move |frame: http_body::Frame<Bytes>| {
            frame.map_data(|data| memory.track(data, connection.as_deref()))
        };
        let response = self.server.call(request);
        Box::pin(async move { Ok(response.await?.map(|body| Body::new(body.map_frame(track)))) })
    }
}

impl NamedService for QueuesService {
    const NAME: &'static str = v1::queues_server::SERVICE_NAME;
}

grpc_service! {
    impl Queues for Handler {
        type ReceiveStream = receive::Responses;
        fn heartbeat(v1::QueueHeartbeatRequest) -> v1::QueueHeartbeatResponse;
        fn receive(Streaming<v1::ReceiveRequest>) -> receive::Responses;
        fn take(v1::TakeRequest) -> v1::TakeResponse;
        fn acknowledge(v1::AcknowledgeRequest) -> v1::AcknowledgeResponse;
        fn list_queues(v1::ListQueuesRequest) -> v1::ListQueuesResponse;
        fn describe_queue(v1::DescribeQueueRequest) -> v1::DescribeQueueResponse;
        fn reset_queue(v1::ResetQueueRequest) -> v1::ResetQueueResponse;
        fn list_dead_jobs(v1::ListDeadJobsRequest) -> v1::ListDeadJobsResponse;
        fn redrive_dead_jobs(v1::DeadJobsRequest) -> v1::DeadJobsResponse;
        fn discard_dead_jobs(v1::DeadJobsRequest) -> v1::DeadJobsResponse;
        fn describe_queue_settings(v1::DescribeQueueSettingsRequest) -> v1::DescribeQueueSettingsResponse;
        fn alter_queue_settings(v1::AlterQueueSettingsRequest) -> v1::AlterQueueSettingsResponse;
    }
}

grpc_service! {
    impl QueueStarts for Handler {
        fn start_queue(v1::ResetQueueRequest) -> v1::ResetQueueResponse;
    }
}

/// Defines unary methods. Each calls a function that returns the response, or a [`Failure`] for its error fields.
macro_rules! unary_methods {
    ($(fn $method:ident($request:ty) -> $response:ty = $function:path;)*) => {
        impl Handler {
            $(async fn $method(&self, request: Request<$request>) -> Result<Response<$response>, Status> {
                let context = self.services.call_context(&request);
                let result = $function(self, &context, request.into_inner()).await;
                Ok(Response::new(result.unwrap_or_else(|failure| {
                    let mut response = <$response>::default();
                    (response.error, response.message) = failure.into_fields();
                    response
                })))
            })*
        }
    };
}

unary_methods! {
    fn heartbeat(v1::QueueHeartbeatRequest) -> v1::QueueHeartbeatResponse = admin::heartbeat;
    fn take_records(v1::TakeRequest) -> v1::TakeResponse = take::run;
    fn acknowledge(v1::AcknowledgeRequest) -> v1::AcknowledgeResponse = acknowledge::run;
    fn list_queues(v1::ListQueuesRequest) -> v1::ListQueuesResponse = admin::list;
    fn describe_queue(v1::DescribeQueueRequest) -> v1::DescribeQueueResponse = admin::describe;
    fn reset_queue(v1::ResetQueueRequest) -> v1::ResetQueueResponse = admin::reset;
    fn start_queue(v1::ResetQueueRequest) -> v1::ResetQueueResponse = admin::start;
    fn list_dead_jobs(v1::ListDeadJobsRequest) -> v1::ListDeadJobsResponse = dead_jobs::list;
    fn redrive_dead_jobs(v1::DeadJobsRequest) -> v1::DeadJobsResponse = dead_jobs::redrive;
    fn discard_dead_jobs(v1::DeadJobsRequest) -> v1::DeadJobsResponse = dead_jobs::discard;
    fn describe_queue_settings(v1::DescribeQueueSettingsRequest) -> v1::DescribeQueueSettingsResponse = admin::settings;
    fn alter_queue_settings(v1::AlterQueueSettingsRequest) -> v1::AlterQueueSettingsResponse = admin::alter_settings;
}

impl Handler {
    fn broker(&self) -> &cairn_service::Broker {
        &self.services.broker
    }

    async fn receive(
        &self,
        request: Request<Streaming<v1::ReceiveRequest>>,
    ) -> Result<Response<receive::Responses>, Status> {
        Ok(Response::new(receive::open(self, request)))
    }

    async fn take(&self, request: Request<v1::TakeRequest>) -> Result<Response<v1::TakeResponse>, Status> {
        let context = self.services.call_context(&request);
        let response = while_logged_in(self.broker(), &context, Box::pin(self.take_records(request))).await?;
        check_logged_in(self.broker(), &context)?;
        Ok(response)
    }
}

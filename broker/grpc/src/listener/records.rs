//! The `Records` service: sends and reads plain records by topic name, through any broker. It converts between records
//! and batches, and passes the batches to the partition's leader.

mod batches;
mod conditional;
pub(super) mod decode;
pub(super) mod leader;
mod read;
mod request_guard;
mod send;

pub(super) use conditional::append_on_leader;
pub(super) use request_guard::RecordsService;

use super::{
    Services,
    call::{check_logged_in, context_of, while_logged_in},
    error_code::ToErrorCode,
    service_macro::grpc_service,
};
use crate::peers::LeaderClient;
use cairn_access::{Operation, QuotaKey};
use cairn_base::clock::Monotonic;
use cairn_metadata::Topic;
use cairn_proto::v1::{self, ErrorCode, records_server::Records};
use cairn_service::{Access, Context, TopicAccessError};
use std::{
    sync::{Arc, atomic::AtomicU32},
    time::Duration,
};
use tokio::sync::Semaphore;
use tonic::{Request, Response, Status};

/// The most records in a request or response.
const RECORDS_MAX: usize = 10_000;
/// The most headers in a request or response. A decoded header can be 40 times as large as its encoding.
const HEADERS_MAX: usize = 100_000;
/// The most conversions between records and batches that run at the same time. Each may decompress a batch.
const CONVERSIONS_MAX: usize = 4;
/// The longest time that a call reserves before the client's deadline to deliver its response.
const RESPONSE_MARGIN_MAX: Duration = Duration::from_secs(1);

/// Why a request, or its part for one partition, failed.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Failure {
    code: ErrorCode,
    message: String,
}

impl Failure {
    fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }
}

impl<E: ToErrorCode> From<E> for Failure {
    fn from(error: E) -> Self {
        Self::new(error.code(), error.to_string())
    }
}

/// State shared by all calls.
#[derive(Debug)]
struct Handler {
    services: Services,
    leaders: LeaderClient,
    conversions: Arc<Semaphore>,
    /// Counts `Send` calls, to rotate the partition of records without a key.
    sends: AtomicU32,
}

impl Handler {
    fn new(services: Services) -> Self {
        let conversions = Arc::new(Semaphore::new(CONVERSIONS_MAX));
        let leaders = LeaderClient::new(&services.broker);
        Self { services, leaders, conversions, sends: AtomicU32::new(0) }
    }

    fn start_call<T>(&self, request: &Request<T>) -> Result<Call<'_>, Failure> {
        let broker = &self.services.broker;
        let context = self.services.call_context(request);
        let timeout = broker.admission().admit(&context, Access::Authenticated)?;
        let timeout = timeout.saturating_sub((timeout / 10).min(RESPONSE_MARGIN_MAX));
        Ok(Call {
            handler: self,
            context,
            deadline: Monotonic(broker.clock().now().0.saturating_add(timeout)),
        })
    }

    fn count_error(&self, operation: &'static str, code: ErrorCode) {
        if code != ErrorCode::None {
            super::metering::record_error(code);
            self.services.broker.metrics().count_error(operation, code.as_str_name());
        }
    }
}

/// One admitted call.
struct Call<'a> {
    handler: &'a Handler,
    context: Context,
    /// When to stop waiting for leaders. It precedes the client's deadline, so that the client learns the outcome.
    deadline: Monotonic,
}

impl Call<'_> {
    fn broker(&self) -> &cairn_service::Broker {
        &self.handler.services.broker
    }

    fn time_left(&self) -> Duration {
        self.deadline.since(self.broker().clock().now())
    }

    async fn topic(&self, operation: Operation, name: &str) -> Result<Arc<Topic>, Failure> {
        match self.broker().view(&self.context)?.topic(operation, name) {
            Err(TopicAccessError::Unknown) => {}
            found => return Ok(Arc::clone(found?)),
        }
        // This waits briefly for a topic that was just created through another broker.
        Ok(self.broker().admin().describe_topic(&self.context, name).await?.topic)
    }

    /// Waits until earlier calls are within the quota `key`.
    async fn await_quota(&self, key: QuotaKey) -> Result<(), Failure> {
        let waited =
            tokio::time::timeout(self.time_left(), self.broker().security().await_quota(&self.context, key))
                .await;
        waited.map_err(|_elapsed| {
            Failure::new(
                ErrorCode::Throttled,
                format!("this client exceeds its quota {key}; nothing was done"),
            )
        })
    }

    /// Runs a conversion on a blocking thread, because it may copy or decompress many megabytes.
    async fn convert<T: Send + 'static>(
        &self,
        conversion: impl FnOnce() -> Result<T, Failure> + Send + 'static,
    ) -> Result<T, Failure> {
        let permit = Arc::clone(&self.handler.conversions).acquire_owned().await;
        let task = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            conversion()
        });
        // The task is cancelled only when the process exits.
        task.await.unwrap_or_else(|_cancelled| Err(cairn_service::AdmissionError::ShuttingDown.into()))
    }
}

fn partition_count(topic: &Topic) -> u32 {
    super::convert::saturating_u32(topic.partitions.len())
}

fn unknown_partition(partition: u32, partitions: u32) -> Failure {
    let message = format!("the topic has no partition {partition}: it has {partitions}, numbered from 0");
    Failure::new(ErrorCode::UnknownTopicOrPartition, message)
}

grpc_service! {
    impl Records for Handler {
        fn send(v1::SendRecordsRequest) -> v1::SendRecordsResponse;
        fn read(v1::ReadRecordsRequest) -> v1::ReadRecordsResponse;
    }
}

impl Handler {
    async fn send(
        &self,
        request: Request<v1::SendRecordsRequest>,
    ) -> Result<Response<v1::SendRecordsResponse>, Status> {
        let call = self.start_call(&request);
        let response = async { call?.send(request.into_inner()).await }.await.unwrap_or_else(send::rejection);
        self.count_error("produce", response.error());
        Ok(Response::new(response))
    }

    async fn read(
        &self,
        request: Request<v1::ReadRecordsRequest>,
    ) -> Result<Response<v1::ReadRecordsResponse>, Status> {
        let call = self.start_call(&request);
        let broker = &self.services.broker;
        let context = context_of(request.extensions());
        let request = request.into_inner();
        let read = Box::pin(async { call?.read(&request).await });
        let outcome = while_logged_in(broker, &context, async { Ok(read.await) }).await?;
        check_logged_in(broker, &context)?;
        let response = outcome.unwrap_or_else(|failure| read::rejection(&request, failure));
        self.count_error("fetch", response.error());
        Ok(Response::new(response))
    }
}

//! The `Records` service: sends, reads and finds plain records by topic name, through any broker. It converts between records
//! and batches, and the service layer passes the batches to the partition's leader.

mod batches;
mod conditional;
pub(super) mod decode;
mod find;
mod key_filter;
mod read;
mod request_guard;
mod send;

pub(super) use request_guard::RecordsService;

use super::{
    Services,
    call::{check_logged_in, while_logged_in},
    service_macro::grpc_service,
};
use cairn_access::Operation;
use cairn_base::ids::{PartitionIndex, TopicPartition};
use cairn_metadata::Topic;
use cairn_proto::v1::{self, ErrorCode, records_server::Records};
use cairn_service::{
    Context,
    leaders::{Failure, LeaderCall},
};
use std::sync::{Arc, atomic::AtomicU32};
use tokio::sync::Semaphore;
use tonic::{Request, Response, Status};

/// The most records in a request or response.
const RECORDS_MAX: usize = 10_000;
/// The most headers in a request or response. A decoded header can be 40 times as large as its encoding.
const HEADERS_MAX: usize = 100_000;
/// The most conversions between records and batches that run at the same time. Each may decompress a batch.
const CONVERSIONS_MAX: usize = 4;
/// A conversion of this many uncompressed bytes takes well under a millisecond.
const INLINE_BYTES_MAX: usize = 256 << 10;

/// State shared by all calls.
#[derive(Debug)]
struct Handler {
    services: Services,
    conversions: Arc<Semaphore>,
    /// Counts `Send` calls, to rotate the partition of records without a key.
    sends: AtomicU32,
}

impl Handler {
    fn new(services: Services) -> Self {
        let conversions = Arc::new(Semaphore::new(CONVERSIONS_MAX));
        Self { services, conversions, sends: AtomicU32::new(0) }
    }

    fn start_call<'a>(&'a self, context: &'a Context) -> Result<Call<'a>, Failure> {
        Ok(Call { handler: self, context, leaders: self.services.broker.leaders().start_call(context)? })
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
    context: &'a Context,
    leaders: LeaderCall<'a>,
}

impl Call<'_> {
    fn broker(&self) -> &cairn_service::Broker {
        &self.handler.services.broker
    }

    async fn topic(&self, operation: Operation, name: &str) -> Result<Arc<Topic>, Failure> {
        self.broker().leaders().topic(self.context, operation, name).await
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

fn partition_of(topic: &Topic, partition: u32) -> Result<TopicPartition, Failure> {
    if partition >= partition_count(topic) {
        return Err(unknown_partition(partition, partition_count(topic)));
    }
    Ok(TopicPartition { topic: topic.id, partition: PartitionIndex(partition) })
}

fn no_offset() -> Failure {
    Failure::new(ErrorCode::OffsetNotAvailable, "the leader reported no offset: retry")
}

fn unknown_partition(partition: u32, partitions: u32) -> Failure {
    let message = format!("the topic has no partition {partition}: it has {partitions}, numbered from 0");
    Failure::new(ErrorCode::UnknownTopicOrPartition, message)
}

grpc_service! {
    impl Records for Handler {
        fn send(v1::SendRecordsRequest) -> v1::SendRecordsResponse;
        fn read(v1::ReadRecordsRequest) -> v1::ReadRecordsResponse;
        fn find(v1::FindRecordsRequest) -> v1::FindRecordsResponse;
    }
}

impl Handler {
    async fn send(
        &self,
        request: Request<v1::SendRecordsRequest>,
    ) -> Result<Response<v1::SendRecordsResponse>, Status> {
        let context = self.services.call_context(&request);
        let call = self.start_call(&context);
        let response = async { call?.send(request.into_inner()).await }.await.unwrap_or_else(send::rejection);
        self.count_error("produce", response.error());
        Ok(Response::new(response))
    }

    async fn read(
        &self,
        request: Request<v1::ReadRecordsRequest>,
    ) -> Result<Response<v1::ReadRecordsResponse>, Status> {
        let context = self.services.call_context(&request);
        let call = self.start_call(&context);
        let broker = &self.services.broker;
        let request = request.into_inner();
        let read = Box::pin(async { call?.read(&request).await });
        let outcome = while_logged_in(broker, &context, async { Ok(read.await) }).await?;
        check_logged_in(broker, &context)?;
        let response = outcome.unwrap_or_else(|failure| read::rejection(&request, failure));
        self.count_error("fetch", response.error());
        Ok(Response::new(response))
    }

    async fn find(
        &self,
        request: Request<v1::FindRecordsRequest>,
    ) -> Result<Response<v1::FindRecordsResponse>, Status> {
        let context = self.services.call_context(&request);
        let call = self.start_call(&context);
        let request = request.into_inner();
        let outcome = Box::pin(async { call?.find(&request).await }).await;
        check_logged_in(&self.services.broker, &context)?;
        let response = outcome.unwrap_or_else(|failure| find::rejection(&request, failure));
        self.count_error("fetch", response.error());
        Ok(Response::new(response))
    }
}

//! The `Appends` service: appends one batch at the offset that the request names (decision 069).

mod write;

use super::{Call, Failure, Handler, batches::PartitionBatch};
use crate::listener::{error_code::ToErrorCode as _, metering, service_macro::grpc_service};
use bytes::Bytes;
use cairn_access::{Operation, QuotaKey};
use cairn_base::ids::Offset;
use cairn_proto::v1::{self, appends_server::Appends};
use cairn_replication::{ProduceError, StoredWrite, identify_write};
use cairn_service::leaders::{ConditionalOutcome as Outcome, ConditionalWrite};
use std::{sync::Arc, time::Duration};
use tokio::time::timeout;
use tonic::{Request, Response, Status};
use write::{Write, invalid};

/// How long a request waits for its quota before the broker checks whether it repeats a stored write.
const THROTTLE_BEFORE_LOOKUP: Duration = Duration::from_secs(1);
/// The label of a conflict in the error metrics. A response reports it in `conflict`, and has no error code for it.
const CONFLICT: &str = "OFFSET_CONFLICT";

grpc_service! {
    impl Appends for Handler {
        fn append(v1::AppendRequest) -> v1::AppendResponse;
    }
}

impl Handler {
    async fn append(
        &self,
        request: Request<v1::AppendRequest>,
    ) -> Result<Response<v1::AppendResponse>, Status> {
        let context = self.services.call_context(&request);
        let call = self.start_call(&context);
        let response = async { call?.append_at(request.into_inner()).await }.await;
        let response = response.unwrap_or_else(|Failure { code, message }| v1::AppendResponse {
            error: code.into(),
            message,
            ..Default::default()
        });
        if response.conflict.is_some() {
            metering::record_error_name(CONFLICT);
            self.services.broker.metrics().count_error("produce", CONFLICT);
        } else {
            self.count_error("produce", response.error());
        }
        Ok(Response::new(response))
    }
}

impl Call<'_> {
    async fn append_at(&self, request: v1::AppendRequest) -> Result<v1::AppendResponse, Failure> {
        let topic = self.topic(Operation::Write, &request.topic).await?;
        let write = &Arc::new(Write::parse(request, &topic)?);
        // A throttled writer must be able to learn that its records are stored.
        let quota = QuotaKey::ProducerByteRate;
        if !matches!(timeout(THROTTLE_BEFORE_LOOKUP, self.leaders.await_quota(quota)).await, Ok(Ok(()))) {
            if let Ok(StoredWrite::Same(timestamps_ms)) = Box::pin(self.find_earlier_attempt(write)).await {
                return Ok(success(write, timestamps_ms));
            }
            self.leaders.await_quota(quota).await?;
        }
        if let Some(rejection) = &write.rejection {
            return match Box::pin(self.find_earlier_attempt(write)).await? {
                StoredWrite::Same(timestamps_ms) => Ok(success(write, timestamps_ms)),
                _ => Err(rejection.clone()),
            };
        }
        let PartitionBatch { batch, records, .. } = self.encode_write(write).await?;
        self.broker().security().charge_bytes(self.context, quota, batch.len());

        let expected = write.expected;
        let identify = |stored| self.identify(write, &batch, stored);
        match self.leaders.append_at(target(write), &batch, &identify).await? {
            Outcome::Appended { append_time_ms } => Ok(success(
                write,
                records.iter().map(|(_, sent_ms)| append_time_ms.unwrap_or(*sent_ms)).collect(),
            )),
            Outcome::Conflict { stored: StoredWrite::Same(timestamps_ms), .. } => {
                Ok(success(write, timestamps_ms))
            }
            Outcome::Conflict { stored: StoredWrite::ReusedId, .. } => Err(invalid(format!(
                "a write with this append_id and different records is stored at offset {expected}: use a new id for each write"
            ))),
            Outcome::Conflict { end_offset, stored } => Ok(conflict(expected, end_offset, &stored)),
        }
    }

    async fn encode_write(&self, write: &Arc<Write>) -> Result<PartitionBatch, Failure> {
        let write = Arc::clone(write);
        let now_ms = self.broker().clock().wall_ms();
        self.convert(move || write.encode(now_ms)).await
    }

    /// Identifies the write at the expected offset, without appending anything.
    async fn find_earlier_attempt(&self, write: &Arc<Write>) -> Result<StoredWrite, Failure> {
        let sent = &self.encode_write(write).await?.batch;
        self.leaders.find_write(target(write), &|stored| self.identify(write, sent, stored)).await
    }

    /// Compares the batch `sent` with the batches that are `stored` at the expected offset.
    async fn identify(&self, write: &Write, sent: &Bytes, stored: Bytes) -> Result<StoredWrite, Failure> {
        let sent = sent.clone();
        let digest = write.digest.clone();
        let expected = write.expected;
        self.convert(move || Ok(identify_write(sent, digest.as_deref(), expected, stored))).await
    }
}

fn target(write: &Write) -> ConditionalWrite {
    ConditionalWrite { partition: write.partition, expected: write.expected }
}

fn success(write: &Write, timestamps_ms: Vec<i64>) -> v1::AppendResponse {
    let partition = write.partition.partition.get();
    let results = (write.expected..).zip(timestamps_ms);
    let results = results.map(|(offset, timestamp_ms)| v1::SendResult {
        partition,
        offset,
        timestamp_ms,
        ..Default::default()
    });
    v1::AppendResponse { results: results.collect(), ..Default::default() }
}

fn conflict(expected: i64, end_offset: i64, stored: &StoredWrite) -> v1::AppendResponse {
    let error = ProduceError::OffsetConflict { expected: Offset(expected), end: Offset(end_offset) };
    let is_final = matches!(stored, StoredWrite::Other);
    v1::AppendResponse {
        error: error.code().into(),
        message: format!("{error}; this request wrote nothing"),
        results: Vec::new(),
        conflict: Some(v1::OffsetConflict { end_offset, is_final }),
    }
}

//! The `Appends` service: appends one batch at the offset that the request names (decision 069).
//!
//! The condition lets at most one attempt succeed, so this broker sends the batch again whenever an outcome is unknown. After
//! a conflict it reads the record at the expected offset, to learn whether an earlier attempt caused it.
//!
//! Invariant: while an attempt's outcome is unknown, the call reports only success, a final conflict or `OUTCOME_UNKNOWN`.

mod write;

use super::{
    Call, Failure, Handler,
    batches::PartitionBatch,
    leader::{Position, Route, check, forward_failure, is_rejection, topic_id},
};
use crate::listener::{convert, error_code::ToErrorCode as _, metering, service_macro::grpc_service};
use bytes::Bytes;
use cairn_access::{Operation, QuotaKey};
use cairn_base::ids::Offset;
use cairn_proto::{
    internal_v1::{ConditionalBatch, ConditionalResult},
    v1::{self, ErrorCode, appends_server::Appends},
};
use cairn_replication::{Isolation, ProduceError, StoredWrite, identify_write};
use cairn_service::{Broker, Context, audit::WriteAudit};
use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};
use tokio::time::timeout;
use tonic::{Request, Response, Status};
use write::{Write, invalid};

/// How long a request waits for its quota before the broker checks whether it repeats a stored write.
const THROTTLE_BEFORE_LOOKUP: Duration = Duration::from_secs(1);
/// The label of a conflict in the error metrics. The released enum of error codes cannot get a value for it.
const CONFLICT: &str = "OFFSET_CONFLICT";

/// What the leader decided about a valid batch.
enum Outcome {
    /// This attempt appended it.
    Appended { append_time_ms: Option<i64> },
    /// The partition ends elsewhere.
    Conflict { end_offset: i64, stored: StoredWrite },
}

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
        let call = self.start_call(&request);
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
        if !matches!(timeout(THROTTLE_BEFORE_LOOKUP, self.await_quota(quota)).await, Ok(Ok(()))) {
            if let Ok(StoredWrite::Same(timestamps_ms)) = Box::pin(self.find_earlier_attempt(write)).await {
                return Ok(success(write, timestamps_ms));
            }
            self.await_quota(quota).await?;
        }
        if let Some(rejection) = &write.rejection {
            return match Box::pin(self.find_earlier_attempt(write)).await? {
                StoredWrite::Same(timestamps_ms) => Ok(success(write, timestamps_ms)),
                _ => Err(rejection.clone()),
            };
        }
        let PartitionBatch { batch, records, .. } = self.encode_write(write).await?;
        self.broker().security().charge_bytes(&self.context, quota, batch.len());

        let expected = write.expected;
        match self.append_until_known(write, batch).await? {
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
        // No log ends at a negative offset, so the leader responds with a conflict, which has its proved and committed end.
        let probe = &ConditionalBatch { expected_offset: -1, ..leader_request(write, Bytes::new()) };
        let attempt = |route: Route| async move {
            match self.send_to_leader(route, probe.clone()).await {
                Ok(ConditionalResult { end_offset: Some(end), .. }) if end > write.expected => {
                    self.stored_write(write, sent.clone()).await
                }
                // A leader of an earlier release rejects the empty batch.
                Ok(_) | Err(Failure { code: ErrorCode::CorruptBatch, .. }) => Ok(StoredWrite::Unknown),
                Err(Failure { code: ErrorCode::OutcomeUnknown, .. }) => Err(leader_changed()),
                Err(failure) => Err(failure),
            }
        };
        self.on_leader(write.partition, attempt).await
    }

    /// Sends the batch to the current leader until its outcome is known or the deadline passes.
    async fn append_until_known(&self, write: &Write, batch: Bytes) -> Result<Outcome, Failure> {
        let expected = write.expected;
        // The attempts that may have appended the batch.
        let unresolved = &AtomicU32::new(0);
        let request = &leader_request(write, batch);
        let attempt = |route: Route| async move {
            unresolved.fetch_add(1, Ordering::Relaxed);
            let audit = match route {
                Route::Local => None,
                Route::Remote(_) => {
                    self.broker().partitions().audit_forwarded(&self.context, write.partition, &request.batch)
                }
            };
            let result = self.send_to_leader(route, request.clone()).await;
            let appended = result.clone().and_then(|result| match result.end_offset {
                None => Ok(()),
                Some(_) => Err(invalid(CONFLICT)),
            });
            WriteAudit::finish(audit, &appended, is_rejection);
            if result.as_ref().is_err_and(|failure| !is_rejection(failure)) {
                return Err(leader_changed());
            }
            unresolved.fetch_sub(1, Ordering::Relaxed);
            let ConditionalResult { append_time_ms, end_offset, .. } = result?;
            Ok(match end_offset {
                None => Outcome::Appended { append_time_ms },
                Some(end_offset) if end_offset < expected => {
                    Outcome::Conflict { end_offset, stored: StoredWrite::Unknown }
                }
                Some(end_offset) => {
                    let stored = self.stored_write(write, request.batch.clone()).await?;
                    Outcome::Conflict { end_offset, stored }
                }
            })
        };
        let reason = match self.on_leader(write.partition, attempt).await {
            outcome if unresolved.load(Ordering::Relaxed) == 0 => return outcome,
            Ok(Outcome::Conflict { stored: StoredWrite::Unknown, .. }) => {
                format!("the partition has no record at offset {expected}")
            }
            Ok(outcome) => return Ok(outcome),
            Err(failure) => failure.message,
        };
        let message = format!("outcome unknown ({reason}): repeat the request with the same append_id");
        Err(Failure::new(ErrorCode::OutcomeUnknown, message))
    }

    /// Makes one attempt. A conflict is not a failure.
    async fn send_to_leader(
        &self,
        route: Route,
        request: ConditionalBatch,
    ) -> Result<ConditionalResult, Failure> {
        let result = match route {
            Route::Local => append_on_leader(self.broker(), &self.context, request).await,
            Route::Remote(leader) => {
                let result = self.handler.leaders.append_at(&leader, request).await;
                result.map_err(|error| forward_failure(&leader.address, error))?
            }
        };
        if result.end_offset.is_none() {
            check(result.error, &result.message)?;
        }
        Ok(result)
    }

    /// Identifies the write at the expected offset, which a conflict has shown to be committed.
    async fn stored_write(&self, write: &Write, sent: Bytes) -> Result<StoredWrite, Failure> {
        let Write { partition, expected, .. } = *write;
        let position = Position { offset: expected, last_epoch: None };
        // An open transaction before that offset must not hide the record.
        let read =
            self.fetch_with(Isolation::ReadUncommitted, partition, position, 1, &|| Duration::ZERO).await?;
        let is_gone = read.error() == ErrorCode::Damaged || read.log_start_offset > expected;
        if read.batches.is_empty() && !is_gone {
            return Err(Failure::new(
                ErrorCode::OffsetNotAvailable,
                format!("cannot read offset {expected} yet"),
            ));
        }
        let digest = write.digest.clone();
        self.convert(move || Ok(identify_write(sent, digest.as_deref(), expected, read.batches))).await
    }
}

/// Runs one attempt on this broker, which should be the partition's leader.
pub(in crate::listener) async fn append_on_leader(
    broker: &Broker,
    context: &Context,
    request: ConditionalBatch,
) -> ConditionalResult {
    let outcome = async {
        let partition = convert::topic_partition(&request.topic_id, request.partition)?;
        Ok(broker
            .partitions()
            .produce_at(context, partition, Offset(request.expected_offset), request.batch)
            .await?)
    };
    let (Failure { code, message }, end_offset) = match outcome.await {
        Ok(Ok(produced)) => {
            return ConditionalResult { append_time_ms: produced.append_time_ms, ..Default::default() };
        }
        Ok(Err(error @ ProduceError::OffsetConflict { end, .. })) => {
            (Failure::new(error.code(), ""), Some(end.get()))
        }
        Ok(Err(error)) => (error.into(), None),
        Err(failure) => (failure, None),
    };
    ConditionalResult { error: code.into(), message, append_time_ms: None, end_offset }
}

fn leader_request(write: &Write, batch: Bytes) -> ConditionalBatch {
    ConditionalBatch {
        topic_id: topic_id(write.partition),
        partition: write.partition.partition.get(),
        expected_offset: write.expected,
        batch,
    }
}

fn leader_changed() -> Failure {
    Failure::new(ErrorCode::NotLeader, "the leader failed or changed")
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

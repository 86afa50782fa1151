//! The `Appends` service: appends one batch at the offset that the request names (decision 069).
//!
//! The condition lets at most one attempt succeed, so this broker sends the batch again whenever an outcome is unknown. After
//! a conflict it reads the record at the expected offset, to learn whether an earlier attempt caused it.
//!
//! Invariant: while an attempt's outcome is unknown, the call reports only success, a final conflict or `OUTCOME_UNKNOWN`.

use super::{
    Call, Failure, Handler,
    batches::{self, Defaults, PartitionBatch},
    leader::{Position, Route, check, forward_failure, topic_id},
    partition_count,
};
use crate::listener::{convert, error_code::ToErrorCode as _, metering, service_macro::grpc_service};
use bytes::Bytes;
use cairn_access::{Operation, QuotaKey};
use cairn_base::ids::{Offset, PartitionIndex, TopicPartition};
use cairn_proto::{
    internal_v1::{ConditionalBatch, ConditionalResult},
    v1::{self, ErrorCode, appends_server::Appends},
};
use cairn_replication::{APPEND_ID_HEADER, Isolation, ProduceError, StoredWrite, identify_write};
use cairn_service::{Broker, Context};
use std::{
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};
use tonic::{Request, Response, Status};

const APPEND_ID_BYTES_MAX: usize = 128;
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
        let v1::AppendRequest { topic, mut records, expected_offset, append_id } = request;
        let topic = self.topic(Operation::Write, &topic).await?;
        let expected = expected_offset.filter(|offset| *offset >= 0).ok_or_else(|| {
            invalid("set expected_offset to the offset that the first record must get: 0 or more")
        })?;
        let partitions = partition_count(&topic);
        let index = only_partition(&records, partitions)?;
        add_append_id(&mut records, append_id)?;
        if !self.broker().partitions().allows_conditional_appends().await {
            return Err(invalid("conditional appends need feature level 3: finish upgrading the cluster"));
        }
        self.await_quota(QuotaKey::ProducerByteRate).await?;
        let defaults =
            Defaults { partitions, keyless_partition: index, timestamp_ms: self.broker().clock().wall_ms() };
        let encoded = self.convert(move || batches::encode(&records, defaults)).await?.pop();
        let PartitionBatch { batch, records, .. } = encoded.ok_or_else(no_records)?;
        self.broker().security().charge_bytes(&self.context, QuotaKey::ProducerByteRate, batch.len());

        let partition = TopicPartition { topic: topic.id, partition: PartitionIndex(index) };
        let timestamps_ms = match self.append_until_known(partition, expected, batch).await? {
            Outcome::Appended { append_time_ms } => {
                records.iter().map(|(_, sent_ms)| append_time_ms.unwrap_or(*sent_ms)).collect()
            }
            Outcome::Conflict { stored: StoredWrite::Same(timestamps_ms), .. } => timestamps_ms,
            Outcome::Conflict { stored: StoredWrite::ReusedId, .. } => {
                return Err(invalid(format!(
                    "a write with this append_id and different records is stored at offset {expected}: use a new id for each write"
                )));
            }
            Outcome::Conflict { end_offset, stored } => return Ok(conflict(expected, end_offset, &stored)),
        };
        let result = |(offset, timestamp_ms)| v1::SendResult {
            partition: index,
            offset,
            timestamp_ms,
            ..Default::default()
        };
        Ok(v1::AppendResponse {
            results: (expected..).zip(timestamps_ms).map(result).collect(),
            ..Default::default()
        })
    }

    /// Sends the batch to the current leader until its outcome is known or the deadline passes.
    async fn append_until_known(
        &self,
        partition: TopicPartition,
        expected: i64,
        batch: Bytes,
    ) -> Result<Outcome, Failure> {
        // The attempts that may have appended the batch.
        let unresolved = &AtomicU32::new(0);
        let request = &ConditionalBatch {
            topic_id: topic_id(partition),
            partition: partition.partition.get(),
            expected_offset: expected,
            batch,
        };
        let attempt = |route: Route| async move {
            unresolved.fetch_add(1, Ordering::Relaxed);
            let result = self.send_to_leader(route, request.clone()).await;
            if let Err(Failure {
                code: ErrorCode::OutcomeUnknown | ErrorCode::NotEnoughReplicasAfterAppend,
                ..
            }) = result
            {
                return Err(Failure::new(ErrorCode::NotLeader, "the leader failed or changed"));
            }
            unresolved.fetch_sub(1, Ordering::Relaxed);
            let ConditionalResult { append_time_ms, end_offset, .. } = result?;
            Ok(match end_offset {
                None => Outcome::Appended { append_time_ms },
                Some(end_offset) if end_offset < expected => {
                    Outcome::Conflict { end_offset, stored: StoredWrite::Unknown }
                }
                Some(end_offset) => {
                    let stored = self.stored_write(partition, expected, request.batch.clone()).await?;
                    Outcome::Conflict { end_offset, stored }
                }
            })
        };
        let reason = match self.on_leader(partition, attempt).await {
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
                let result = self.handler.leaders.append_at(&leader.peer, request).await;
                result.map_err(|error| forward_failure(&leader.peer.address, error))?
            }
        };
        if result.end_offset.is_none() {
            check(result.error, &result.message)?;
        }
        Ok(result)
    }

    /// Identifies the write at `expected`, which a conflict has shown to be committed.
    async fn stored_write(
        &self,
        partition: TopicPartition,
        expected: i64,
        sent: Bytes,
    ) -> Result<StoredWrite, Failure> {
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
        self.convert(move || Ok(identify_write(sent, expected, read.batches))).await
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

/// Returns the partition of all records. A key does not select it, because a retry could then go to another one after the
/// topic has grown.
fn only_partition(records: &[v1::NewRecord], partitions: u32) -> Result<u32, Failure> {
    let mut named = records.iter().map(|record| record.partition.or((partitions == 1).then_some(0)));
    let first = named.next().ok_or_else(no_records)?;
    first.filter(|_| named.all(|partition| partition == first)).ok_or_else(|| {
        invalid(format!("a conditional append writes to one partition, and the topic has {partitions}: give every record the same partition"))
    })
}

fn add_append_id(records: &mut [v1::NewRecord], append_id: String) -> Result<(), Failure> {
    if !(1..=APPEND_ID_BYTES_MAX).contains(&append_id.len()) {
        return Err(invalid(format!(
            "set append_id to 1 to {APPEND_ID_BYTES_MAX} bytes that no other write uses, such as a UUID"
        )));
    }
    let header = v1::RecordHeader {
        key: APPEND_ID_HEADER.into(),
        value: Some(append_id.into()),
        ..Default::default()
    };
    records.first_mut().ok_or_else(no_records)?.headers.push(header);
    Ok(())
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

fn no_records() -> Failure {
    invalid("records is empty: send at least one record")
}

fn invalid(message: impl Into<String>) -> Failure {
    Failure::new(ErrorCode::InvalidRequest, message)
}

//! `Produce`: appends batches. They are queued before the next request is processed, so a connection's batches keep
//! their order. The response is sent when the last batch completes or the client's timeout expires.

use crate::{
    call::{DispatchError, ReplyHeader, throttle_time_ms},
    error_code::{ToErrorCode, api_error},
    known_codes,
    leader_hint::LeaderHints,
    names::{RequestedTopic, partition},
    timer::LazyTimer,
};
use bytes::Bytes;
use cairn_access::Operation;
use cairn_base::{
    clock::Monotonic,
    ids::{TopicId, TopicPartition},
};
use cairn_metadata::Topic;
use cairn_proto::{
    kafka::{
        ApiKey, ErrorCode, Frame,
        produce::{self as wire, BatchIndexAndErrorMessage, PartitionProduceResponse},
        response_frame,
    },
    record::{BatchError, BatchHeader, Compression},
};
use cairn_replication::{Acks, ProduceError, ProduceRequest, Produced, TransactionalWriter};
use cairn_service::{Access, Broker, Context, PendingBatches, TopicAccessError};
use std::{sync::Arc, time::Duration};

/// The first version that allows zstd (KIP-110).
const ZSTD_SINCE: i16 = 7;
/// The first version in which a batch adds its partition to the transaction (KIP-890).
const REGISTERS_SINCE: i16 = 12;
/// The first version that identifies topics by id.
const TOPIC_IDS_SINCE: i16 = 13;

type ApiError = (ErrorCode, String);

/// A produce request whose batches are in flight.
pub(crate) struct PendingProduce {
    reply_header: ReplyHeader,
    /// The producer expects no response (`acks=0`).
    no_ack: bool,
    received_at: Monotonic,
    deadline: Monotonic,
    /// How long a quota pauses the client, from `received_at` on.
    throttle: Duration,
    context: Arc<Context>,
    batches: PendingBatches,
    topics: Vec<PendingTopic>,
}

struct PendingTopic {
    requested: RequestedTopic,
    /// Each partition's index and validation result. Accepted partitions take their results from `batches` in order.
    partitions: Vec<(i32, Result<TopicPartition, ApiError>)>,
}

/// Validates the request and passes its batches to their partitions.
pub(crate) fn start(
    broker: &Broker,
    context: &Arc<Context>,
    reply_header: ReplyHeader,
    request: wire::ProduceRequest,
) -> Result<PendingProduce, DispatchError> {
    let received_at = broker.clock().now();
    let view = broker.view(context)?;
    let transaction = request
        .transactional_id
        .as_deref()
        .map(|id| view.permissions.check(Access::transactional_id(Operation::Write, id)));
    let acks = transaction.transpose().map_err(api_error).and_then(|_| acks(request.acks));
    let rules = Rules { version: reply_header.version };
    let mut batches =
        Vec::with_capacity(request.topic_data.iter().map(|topic| topic.partition_data.len()).sum());
    let mut topics = Vec::with_capacity(request.topic_data.len());
    for wire::TopicProduceData { name, topic_id, partition_data } in request.topic_data {
        let requested = RequestedTopic::new(reply_header.version >= TOPIC_IDS_SINCE, name, topic_id);
        let (topic, unknown) = match &requested {
            RequestedTopic::Name(name) => {
                (view.topic(Operation::Write, name), ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
            }
            RequestedTopic::Id(id) => {
                (view.topic_by_id(Operation::Write, TopicId(*id)), ErrorCode::UNKNOWN_TOPIC_ID)
            }
        };
        let mut handle_partition = |data: wire::PartitionProduceData| {
            let records = data.records.unwrap_or_default();
            let outcome = acks.clone().and_then(|acks| {
                let partition = resolve_partition(&topic, unknown, data.index)?;
                let batch = rules.check(records.clone())?;
                batches.push(ProduceRequest { partition, leader_epoch: None, acks, batch });
                Ok(partition)
            });
            if outcome.is_err() {
                broker.partitions().record_rejection(&records);
            }
            (data.index, outcome)
        };
        let partitions = partition_data.into_iter().map(&mut handle_partition).collect();
        topics.push(PendingTopic { requested, partitions });
    }
    let registers = reply_header.version >= REGISTERS_SINCE;
    let writer = request.transactional_id.map(|id| TransactionalWriter {
        transactional_id: id.into(),
        registers,
        is_internal: false,
    });
    let batches = broker.partitions().produce_batches_as(context, batches, writer.as_ref())?;
    Ok(PendingProduce {
        reply_header,
        no_ack: request.acks == 0,
        received_at,
        deadline: Monotonic(received_at.0.saturating_add(timeout(broker, request.timeout_ms))),
        throttle: Duration::ZERO,
        context: Arc::clone(context),
        batches,
        topics,
    })
}

impl PendingProduce {
    pub(crate) fn throttled_for(self, throttle: Duration) -> Self {
        Self { throttle, ..self }
    }

    /// Waits until all batches complete or the client's timeout expires. Cancel-safe.
    pub(crate) async fn wait(&mut self, timer: &mut LazyTimer) {
        tokio::select! {
            biased;
            () = self.batches.completed() => {}
            () = timer.until(self.deadline) => {}
        }
    }

    /// Whether every batch has completed.
    pub(crate) fn is_complete(&self) -> bool {
        self.batches.is_complete()
    }

    /// Builds the response, or `None` for `acks=0`. Incomplete batches are reported as timed out.
    ///
    /// # Errors
    /// An `acks=0` batch failed. Closing the connection is the only way to signal this to the producer.
    pub(crate) fn reply(self, broker: &Broker) -> Result<Option<Frame>, DispatchError> {
        let ReplyHeader { correlation_id, version } = self.reply_header;
        let mut outcomes = self.batches.take().into_iter();
        let mut first_error = None;
        let mut hints = LeaderHints::new(self.context.principal.listener_name());
        let mut encode = |(index, outcome): (i32, Result<TopicPartition, ApiError>)| {
            let mut response = match outcome {
                Ok(partition) => match outcomes.next().flatten() {
                    Some(Err(error)) => {
                        broker.partitions().record_invalid_batch(&self.context, partition.topic, &error);
                        let (code, current_leader) = hints.code_and_hint(broker, partition, &error);
                        PartitionProduceResponse { current_leader, ..not_appended(index, code, &error) }
                    }
                    outcome => partition_response(index, outcome),
                },
                Err((code, message)) => failed(index, code, message),
            };
            if let Some(name) = response.error_code.name().filter(|_| !response.error_code.is_none()) {
                first_error.get_or_insert(name);
                broker.metrics().count_error("produce", name);
            }
            known_codes::replace(ApiKey::Produce.number(), version, &mut response.error_code);
            response
        };
        let topics = self.topics.into_iter().map(|topic| {
            let (name, topic_id) = topic.requested.into_name_and_id();
            let partition_responses = topic.partitions.into_iter().map(&mut encode).collect();
            wire::TopicProduceResponse { name, topic_id, partition_responses }
        });
        let responses = topics.collect();
        let node_endpoints = hints.endpoints;
        let elapsed = broker.clock().now().since(self.received_at);
        let throttle_time_ms = throttle_time_ms(self.throttle.saturating_sub(elapsed));
        broker.reports().requests().kafka.produce.record(elapsed, first_error);
        match (self.no_ack, first_error.is_some()) {
            (true, true) => Err(DispatchError::NoAckRejected),
            (true, false) => Ok(None),
            (false, _) => {
                let response = wire::ProduceResponse { responses, throttle_time_ms, node_endpoints };
                Ok(Some(response_frame(correlation_id, version, &response)?))
            }
        }
    }
}

fn acks(acks: i16) -> Result<Acks, ApiError> {
    match acks {
        -1 => Ok(Acks::All),
        0 => Ok(Acks::None),
        1 => Ok(Acks::Leader),
        _ => Err((ErrorCode::INVALID_REQUIRED_ACKS, format!("acks is {acks}; expected -1, 0 or 1"))),
    }
}

/// Without a client timeout, the broker's request timeout applies.
fn timeout(broker: &Broker, timeout_ms: i32) -> Duration {
    let timeout = u64::try_from(timeout_ms).ok().filter(|timeout_ms| *timeout_ms > 0);
    timeout.map_or(broker.limits().request_timeout, Duration::from_millis)
}

fn resolve_partition(
    topic: &Result<&Arc<Topic>, TopicAccessError>,
    unknown: ErrorCode,
    index: i32,
) -> Result<TopicPartition, ApiError> {
    let found = match topic {
        Ok(topic) => partition(topic, index),
        Err(TopicAccessError::Denied(denial)) => return Err(api_error(denial.clone())),
        Err(TopicAccessError::Unknown) => Err(unknown),
    };
    found.map_err(|code| (code, "there is no such partition: refresh the metadata".into()))
}

/// The checks that depend on the enclosing request. The append path does all other checks.
#[derive(Clone, Copy)]
struct Rules {
    version: i16,
}

impl Rules {
    fn check(self, records: Bytes) -> Result<Bytes, ApiError> {
        if records.is_empty() {
            return Err((ErrorCode::INVALID_RECORD, "exactly one record batch must be sent".into()));
        }
        // The append path reports a malformed header with the precise error.
        let Ok(header) = BatchHeader::parse(&records) else { return Ok(records) };
        if self.version < ZSTD_SINCE && header.compression().is_ok_and(|codec| codec == Compression::Zstd) {
            let message = format!("zstd requires Produce version {ZSTD_SINCE} or later");
            return Err((ErrorCode::UNSUPPORTED_COMPRESSION_TYPE, message));
        }
        Ok(records)
    }
}

fn partition_response(
    index: i32,
    outcome: Option<Result<Produced, ProduceError>>,
) -> PartitionProduceResponse {
    match outcome {
        Some(Ok(produced)) => PartitionProduceResponse {
            index,
            base_offset: produced.base_offset.get(),
            log_append_time_ms: produced.append_time_ms.unwrap_or(-1),
            log_start_offset: produced.log_start.get(),
            ..Default::default()
        },
        Some(Err(error)) => not_appended(index, error.code(), &error),
        None => {
            let message = "not acknowledged in time; the batch may be in the log";
            failed(index, ErrorCode::REQUEST_TIMED_OUT, message.into())
        }
    }
}

fn not_appended(index: i32, code: ErrorCode, error: &ProduceError) -> PartitionProduceResponse {
    PartitionProduceResponse {
        record_errors: record_errors(error),
        // The Java client retries until it gets a log start offset. With 0 it treats the producer's state as lost and
        // starts again.
        log_start_offset: if code == ErrorCode::UNKNOWN_PRODUCER_ID { 0 } else { -1 },
        ..failed(index, code, error.to_string())
    }
}

/// Lists the individual records that caused a batch to be rejected.
fn record_errors(error: &ProduceError) -> Vec<BatchIndexAndErrorMessage> {
    let message = match error {
        ProduceError::Invalid(BatchError::Keyless { .. }) => "a record of a compacted topic needs a key",
        ProduceError::Schema(_) => "the record has no schema that is registered for the topic",
        _ => "the record's timestamp is outside the range that the topic allows",
    };
    let encode = |batch_index: &i32| BatchIndexAndErrorMessage {
        batch_index: *batch_index,
        batch_index_error_message: Some(message.into()),
    };
    let mut errors: Vec<_> = error.records().iter().map(encode).collect();
    // Clients show a record's message in place of the partition's, which has the id and the subject.
    if let (ProduceError::Schema(violation), Some(first)) = (error, errors.first_mut()) {
        first.batch_index_error_message = Some(violation.to_string());
    }
    errors
}

fn failed(index: i32, error_code: ErrorCode, message: String) -> PartitionProduceResponse {
    let error_message = Some(message);
    PartitionProduceResponse { index, error_code, base_offset: -1, error_message, ..Default::default() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_proto::record::{BatchBuilder, BatchOptions};

    fn batch(options: BatchOptions) -> Bytes {
        let mut builder = BatchBuilder::new(options);
        builder.append(1, None, Some(b"value"), &[]).expect("fits");
        builder.finish().expect("a batch")
    }

    fn check(version: i16, records: Bytes) -> Option<ErrorCode> {
        Rules { version }.check(records).err().map(|(code, _)| code)
    }

    #[test]
    fn empty_and_early_zstd_batches_are_rejected() {
        let plain = batch(BatchOptions::default());
        assert_eq!(check(3, plain), None);
        assert_eq!(check(11, Bytes::new()), Some(ErrorCode::INVALID_RECORD));
        assert_eq!(check(11, Bytes::from_static(b"no header")), None);
        let zstd = batch(BatchOptions { compression: Compression::Zstd, ..BatchOptions::default() });
        assert_eq!(check(6, zstd.clone()), Some(ErrorCode::UNSUPPORTED_COMPRESSION_TYPE));
        assert_eq!(check(7, zstd), None);
    }

    #[test]
    fn acks_must_be_minus_one_zero_or_one() {
        assert_eq!(acks(-1), Ok(Acks::All));
        assert_eq!(acks(1), Ok(Acks::Leader));
        assert_eq!(acks(0), Ok(Acks::None));
        assert_eq!(acks(2).expect_err("refused").0, ErrorCode::INVALID_REQUIRED_ACKS);
    }
}

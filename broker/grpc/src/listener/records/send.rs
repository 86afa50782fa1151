//! The `Send` call: appends one batch per partition and reports a result for every record.

use super::{
    Call, Failure, INLINE_BYTES_MAX,
    batches::{self, Defaults, PartitionBatch},
    partition_count,
};
use cairn_access::{Operation, QuotaKey};
use cairn_base::ids::{PartitionIndex, TopicPartition};
use cairn_metadata::Topic;
use cairn_proto::v1::{self, ErrorCode};
use cairn_service::leaders::Appended;
use futures_util::{StreamExt as _, stream};
use prost::Message as _;
use std::sync::atomic::Ordering;

/// The most partitions that one call appends to at the same time.
const PARTITIONS_IN_FLIGHT_MAX: usize = 64;

impl Call<'_> {
    /// Fails only if nothing was appended.
    pub(super) async fn send(
        &self,
        request: v1::SendRecordsRequest,
    ) -> Result<v1::SendRecordsResponse, Failure> {
        let v1::SendRecordsRequest { topic, records } = request;
        if records.is_empty() {
            return Err(Failure::new(
                ErrorCode::InvalidRequest,
                "records is empty: send at least one record",
            ));
        }
        let topic = self.topic(Operation::Write, &topic).await?;
        self.leaders.await_quota(QuotaKey::ProducerByteRate).await?;
        let defaults = Defaults {
            partitions: partition_count(&topic),
            keyless_partition: keyless_partition(&topic, self.handler.sends.fetch_add(1, Ordering::Relaxed)),
            timestamp_ms: self.broker().clock().wall_ms(),
        };
        let mut results = vec![v1::SendResult::default(); records.len()];
        let is_small = records.iter().map(v1::NewRecord::encoded_len).sum::<usize>() <= INLINE_BYTES_MAX;
        let encode = move || batches::encode(&records, defaults);
        let batches = if is_small { encode() } else { self.convert(encode).await }?;
        let bytes = batches.iter().map(|entry| entry.batch.len()).sum();
        self.broker().security().charge_bytes(self.context, QuotaKey::ProducerByteRate, bytes);
        let topic = topic.id;
        let append = |PartitionBatch { partition, batch, records }| async move {
            let outcome = self
                .leaders
                .append(TopicPartition { topic, partition: PartitionIndex(partition) }, batch)
                .await;
            (partition, records, outcome)
        };
        let mut outcomes = stream::iter(batches).map(append).buffer_unordered(PARTITIONS_IN_FLIGHT_MAX);
        while let Some((partition, records, outcome)) = outcomes.next().await {
            for (position, (index, timestamp_ms)) in (0..).zip(records) {
                if let Some(result) = results.get_mut(index) {
                    *result = v1::SendResult { partition, ..record_result(&outcome, position, timestamp_ms) };
                }
            }
        }
        let failed = results.iter().find(|result| result.error() != ErrorCode::None);
        let (error, message) =
            failed.map(|result| (result.error, result.message.clone())).unwrap_or_default();
        Ok(v1::SendRecordsResponse { error, message, results })
    }
}

/// The response to a request of which nothing was appended.
pub(super) fn rejection(failure: Failure) -> v1::SendRecordsResponse {
    v1::SendRecordsResponse { error: failure.code.into(), message: failure.message, results: Vec::new() }
}

/// Returns the first partition from `rotation` on that has a leader, or any partition if none has.
fn keyless_partition(topic: &Topic, rotation: u32) -> u32 {
    let partitions = partition_count(topic).max(1);
    let first = rotation % partitions;
    let has_leader =
        |index: &u32| topic.partition(PartitionIndex(*index)).is_some_and(|record| record.leader.is_some());
    (first..partitions).chain(0..first).find(has_leader).unwrap_or(first)
}

/// The result of the record at `position` in its batch, without the partition.
fn record_result(outcome: &Result<Appended, Failure>, position: i64, timestamp_ms: i64) -> v1::SendResult {
    match outcome {
        Ok(appended) => v1::SendResult {
            offset: appended.base_offset.saturating_add(position),
            timestamp_ms: appended.append_time_ms.unwrap_or(timestamp_ms),
            ..v1::SendResult::default()
        },
        Err(failure) => v1::SendResult {
            error: failure.code.into(),
            message: if position == 0 { failure.message.clone() } else { String::new() },
            offset: -1,
            timestamp_ms: -1,
            ..v1::SendResult::default()
        },
    }
}

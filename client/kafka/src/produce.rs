//! Appends batches that the caller has built.

use crate::{
    client::Client,
    cluster::TopicPartition,
    error::{Error, check},
    leaders::{Entries, LeaderCall, Routed, by_topic, entries},
};
use cairn_proto::{
    kafka::{
        init_producer_id::InitProducerIdRequest,
        produce::{
            PartitionProduceData, PartitionProduceResponse, ProduceRequest, ProduceResponse, TopicProduceData,
        },
    },
    record::Batch,
};

/// The `acks` value that waits for all in-sync replicas.
const ALL_REPLICAS: i16 = -1;

/// The identity of an idempotent producer. Its sequence starts at 0 in each partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Producer {
    /// The producer id.
    pub id: i64,
    /// The producer epoch.
    pub epoch: i16,
}

impl Client {
    /// Requests a new producer id. Needs `Write` on some topic, or `IdempotentWrite` on the cluster.
    ///
    /// # Errors
    /// No broker responds, or the broker rejects the request.
    pub async fn init_producer(&self) -> Result<Producer, Error> {
        self.retrying(|| self.try_init_producer()).await
    }

    async fn try_init_producer(&self) -> Result<Producer, Error> {
        let request =
            InitProducerIdRequest { transaction_timeout_ms: i32::MAX, ..InitProducerIdRequest::default() };
        let response = self.call_any(&request).await?;
        check("get a producer id", response.error_code, None)?;
        Ok(Producer { id: response.producer_id, epoch: response.producer_epoch })
    }

    /// Appends one batch with `acks=all`, and returns the offset of its first record. Needs `Write` on the topic.
    ///
    /// The batch must have base offset 0, consecutive records, and the id, epoch and next sequence of a [`Producer`]. Kafka then
    /// recognizes a repeated batch, and returns its original offset. Without a producer id, a retry can append the batch twice.
    ///
    /// # Errors
    /// After any error, the batch may still have been appended. Send the same bytes again to find out.
    pub async fn produce(&self, partition: &TopicPartition, batch: &Batch) -> Result<i64, Error> {
        let timeout_ms = i32::try_from(self.config().request_timeout.as_millis() / 2).unwrap_or(i32::MAX);
        let call = Append { batch: batch.clone(), timeout_ms };
        let mut results = self.call_leaders(std::slice::from_ref(partition), &call).await;
        results.pop().unwrap_or_else(|| Err(Error::protocol(format!("the response omits {partition}"))))
    }
}

pub(crate) struct Append {
    batch: Batch,
    timeout_ms: i32,
}

impl LeaderCall for Append {
    type Request = ProduceRequest;
    type Entry = PartitionProduceResponse;
    type Output = i64;

    fn request(&self, routed: &[Routed]) -> ProduceRequest {
        let topics = by_topic(routed, |one| PartitionProduceData {
            index: one.number(),
            records: Some(self.batch.bytes().clone()),
        });
        let topics = topics.into_iter().map(|(first, partition_data)| TopicProduceData {
            name: first.partition.topic.to_string(),
            partition_data,
            ..Default::default()
        });
        ProduceRequest {
            transactional_id: None,
            acks: ALL_REPLICAS,
            timeout_ms: self.timeout_ms,
            topic_data: topics.collect(),
        }
    }

    fn entries(response: ProduceResponse) -> Entries<Self::Entry> {
        let topics = response.responses.into_iter().map(|topic| (topic.name, topic.partition_responses));
        entries(topics, |entry: &Self::Entry| entry.index)
    }

    fn read(routed: &Routed, entry: Self::Entry) -> Result<i64, Error> {
        check(
            format_args!("produce to {}", routed.partition),
            entry.error_code,
            entry.error_message.as_deref(),
        )?;
        if entry.base_offset < 0 {
            return Err(Error::protocol(format!("a batch in {} has a negative offset", routed.partition)));
        }
        Ok(entry.base_offset)
    }
}

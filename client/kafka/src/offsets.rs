//! Looks up the bounds of partitions, the ends of leader epochs, and open transactions.

use crate::{
    client::Client,
    cluster::TopicPartition,
    error::{Error, check},
    leaders::{Entries, LeaderCall, Routed, by_topic, entries},
};
use cairn_proto::kafka::{
    describe_producers::{
        DescribeProducersRequest, DescribeProducersResponse, PartitionResponse, TopicRequest,
    },
    list_offsets::{
        ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse,
        ListOffsetsTopic,
    },
    offset_for_leader_epoch::{
        EpochEndOffset, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, OffsetForLeaderPartition,
        OffsetForLeaderTopic,
    },
};

/// The replica id of a client.
const CONSUMER: i32 = -1;

/// A bound of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetAt {
    /// The log start offset.
    Start,
    /// The last stable offset. It is below the high watermark while a transaction is open.
    LastStable,
    /// The high watermark.
    HighWatermark,
}

/// Where a leader epoch ends in the leader's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochEnd {
    /// The leader's highest epoch that is at most the requested one, or -1 if it knows none.
    pub epoch: i32,
    /// The offset after that epoch's last record, or -1 if the leader does not know it.
    pub end_offset: i64,
    /// The epoch of the leader that responded. The result holds for fetches with the same `leader_epoch`.
    pub leader_epoch: i32,
}

/// A transaction that has records in a partition, and no marker yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OpenTransaction {
    /// The producer's id.
    pub producer_id: i64,
    /// The offset of the transaction's first record.
    pub first_offset: i64,
    /// The timestamp of the producer's last batch, in milliseconds since 1970, or -1.
    pub last_timestamp_ms: i64,
}

impl Client {
    /// Looks up one bound of each partition. Needs `Describe` on the topics.
    pub async fn list_offsets(&self, partitions: &[TopicPartition], at: OffsetAt) -> Vec<Result<i64, Error>> {
        self.call_leaders(partitions, &at).await
    }

    /// Looks up where the given leader epoch of each partition ends (OffsetForLeaderEpoch). Needs `Describe` on the topics.
    pub async fn epoch_ends(&self, epochs: &[(TopicPartition, i32)]) -> Vec<Result<EpochEnd, Error>> {
        let (partitions, epochs): (Vec<TopicPartition>, Vec<i32>) = epochs.iter().cloned().unzip();
        self.call_leaders(&partitions, &EpochEnds(epochs)).await
    }

    /// Lists the open transactions of each partition (DescribeProducers). Needs `Read` on the topics.
    pub async fn open_transactions(
        &self,
        partitions: &[TopicPartition],
    ) -> Vec<Result<Vec<OpenTransaction>, Error>> {
        self.call_leaders(partitions, &OpenTransactions).await
    }
}

impl LeaderCall for OffsetAt {
    type Request = ListOffsetsRequest;
    type Entry = ListOffsetsPartitionResponse;
    type Output = i64;

    fn request(&self, routed: &[Routed]) -> ListOffsetsRequest {
        let (timestamp, isolation_level) = match self {
            Self::Start => (-2, 0),
            Self::LastStable => (-1, 1),
            Self::HighWatermark => (-1, 0),
        };
        let topics = by_topic(routed, |one| ListOffsetsPartition {
            partition_index: one.number(),
            current_leader_epoch: one.leader.epoch,
            timestamp,
            ..Default::default()
        });
        let topics = topics.into_iter().map(|(first, partitions)| ListOffsetsTopic {
            name: first.partition.topic.to_string(),
            partitions,
        });
        ListOffsetsRequest {
            replica_id: CONSUMER,
            isolation_level,
            topics: topics.collect(),
            ..Default::default()
        }
    }

    fn entries(response: ListOffsetsResponse) -> Entries<Self::Entry> {
        let topics = response.topics.into_iter().map(|topic| (topic.name, topic.partitions));
        entries(topics, |entry: &Self::Entry| entry.partition_index)
    }

    fn read(routed: &Routed, entry: Self::Entry) -> Result<i64, Error> {
        check(format_args!("list the offsets of {}", routed.partition), entry.error_code, None)?;
        if entry.offset < 0 {
            return Err(Error::protocol(format!("a bound of {} is negative", routed.partition)));
        }
        Ok(entry.offset)
    }
}

/// The epoch to look up, by position in the call's argument.
pub(crate) struct EpochEnds(Vec<i32>);

impl LeaderCall for EpochEnds {
    type Request = OffsetForLeaderEpochRequest;
    type Entry = EpochEndOffset;
    type Output = EpochEnd;

    fn request(&self, routed: &[Routed]) -> OffsetForLeaderEpochRequest {
        let topics = by_topic(routed, |one| OffsetForLeaderPartition {
            partition: one.number(),
            current_leader_epoch: one.leader.epoch,
            leader_epoch: self.0.get(one.index).copied().unwrap_or(-1),
        });
        let topics = topics.into_iter().map(|(first, partitions)| OffsetForLeaderTopic {
            topic: first.partition.topic.to_string(),
            partitions,
        });
        OffsetForLeaderEpochRequest { replica_id: CONSUMER, topics: topics.collect() }
    }

    fn entries(response: OffsetForLeaderEpochResponse) -> Entries<Self::Entry> {
        let topics = response.topics.into_iter().map(|topic| (topic.topic, topic.partitions));
        entries(topics, |entry: &Self::Entry| entry.partition)
    }

    fn read(routed: &Routed, entry: Self::Entry) -> Result<EpochEnd, Error> {
        check(format_args!("look up a leader epoch of {}", routed.partition), entry.error_code, None)?;
        Ok(EpochEnd {
            epoch: entry.leader_epoch,
            end_offset: entry.end_offset,
            leader_epoch: routed.leader.epoch,
        })
    }
}

pub(crate) struct OpenTransactions;

impl LeaderCall for OpenTransactions {
    type Request = DescribeProducersRequest;
    type Entry = PartitionResponse;
    type Output = Vec<OpenTransaction>;

    fn request(&self, routed: &[Routed]) -> DescribeProducersRequest {
        let topics = by_topic(routed, Routed::number).into_iter().map(|(first, partition_indexes)| {
            TopicRequest { name: first.partition.topic.to_string(), partition_indexes }
        });
        DescribeProducersRequest { topics: topics.collect() }
    }

    fn entries(response: DescribeProducersResponse) -> Entries<Self::Entry> {
        let topics = response.topics.into_iter().map(|topic| (topic.name, topic.partitions));
        entries(topics, |entry: &Self::Entry| entry.partition_index)
    }

    fn read(routed: &Routed, entry: Self::Entry) -> Result<Vec<OpenTransaction>, Error> {
        let action = format!("list the producers of {}", routed.partition);
        check(action, entry.error_code, entry.error_message.as_deref())?;
        let open =
            entry.active_producers.into_iter().filter(|producer| producer.current_txn_start_offset >= 0);
        let open = open.map(|producer| OpenTransaction {
            producer_id: producer.producer_id,
            first_offset: producer.current_txn_start_offset,
            last_timestamp_ms: producer.last_timestamp,
        });
        Ok(open.collect())
    }
}

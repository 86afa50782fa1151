//! Builds the requests that the tests of several parts send.

use super::fixture::{Fixture, TIMEOUT};
use crate::{ConfigChange, ConfigChanges, FetchOnce, NewTopic};
use bytes::Bytes;
use cairn_base::ids::{Offset, PartitionIndex, TopicPartition};
use cairn_coordinator::{
    CommittedOffsets,
    groups::{MemberRef, PartitionKey},
    record::CommittedOffset,
};
use cairn_proto::record::{Batch, BatchBuilder, BatchOptions, DecompressLimit};
use cairn_replication::{
    Acks, Isolation, ProduceError, ProduceRequest, Produced, ReadRequest, TransactionalWriter,
};
use std::collections::{BTreeMap, BTreeSet};

/// A topic with two partitions, on which the tests grant permissions.
pub(super) const OPEN: &str = "open";
/// A topic with two partitions, on which the tests withhold permissions.
pub(super) const SECRET: &str = "secret";
/// A partition that no topic has.
pub(super) const MISSING: u32 = 9;

pub(super) fn new_topic(name: &str) -> NewTopic {
    NewTopic {
        name: name.into(),
        partitions: None,
        replication_factor: None,
        assignment: Vec::new(),
        configs: BTreeMap::new(),
        validate_only: false,
    }
}

pub(super) fn set(name: &str, value: &str) -> ConfigChanges {
    ConfigChanges::Incremental(vec![(name.into(), ConfigChange::Set(value.into()))])
}

pub(super) fn names(names: &[&str]) -> BTreeSet<String> {
    names.iter().copied().map(String::from).collect()
}

/// The key of a group's offset in the topic's first partition.
pub(super) fn key(topic: &str) -> PartitionKey {
    (topic.into(), 0)
}

/// A client that commits offsets without joining the group.
pub(super) fn non_member() -> MemberRef {
    MemberRef { member_id: String::new(), instance_id: None, generation: -1 }
}

pub(super) fn produce_request(partition: TopicPartition, batch: Bytes) -> ProduceRequest {
    ProduceRequest { partition, leader_epoch: None, acks: Acks::All, batch }
}

pub(super) fn read_request(partition: TopicPartition, offset: i64) -> ReadRequest {
    ReadRequest {
        partition,
        offset: Offset(offset),
        leader_epoch: None,
        last_epoch: None,
        bytes_max: 1 << 20,
        from_follower: false,
        isolation: Isolation::ReadUncommitted,
    }
}

/// Decodes the values of the records in `batches`.
pub(super) fn values(mut batches: Bytes) -> Vec<String> {
    let mut values = Vec::new();
    while let Some(batch) = Batch::split_first(&mut batches).unwrap() {
        for record in batch.records(DecompressLimit { bytes_max: 1 << 20 }).unwrap() {
            values.push(String::from_utf8(record.unwrap().value.unwrap().to_vec()).unwrap());
        }
    }
    values
}

impl Fixture {
    pub(super) fn partition(&self, topic: &str, index: u32) -> TopicPartition {
        TopicPartition { topic: self.admin().base.image().names[topic], partition: PartitionIndex(index) }
    }

    pub(super) fn batch(&self, options: BatchOptions, values: &[&str]) -> Bytes {
        let mut builder = BatchBuilder::new(options);
        for value in values {
            builder.append(self.clock().wall_ms(), None, Some(value.as_bytes()), &[]).unwrap();
        }
        builder.finish().unwrap()
    }

    /// Sends one request with these batches, and waits for all results.
    pub(super) async fn append_all(
        &self,
        requests: Vec<ProduceRequest>,
        writer: Option<&TransactionalWriter>,
    ) -> Vec<Result<Produced, ProduceError>> {
        let mut pending = self.partitions().produce_batches_as(&self.root, requests, writer).unwrap();
        pending.wait(TIMEOUT).await;
        pending.take().into_iter().map(Option::unwrap).collect()
    }

    /// Appends one batch.
    pub(super) async fn append(&self, partition: TopicPartition, values: &[&str]) {
        let request = produce_request(partition, self.batch(BatchOptions::default(), values));
        self.append_all(vec![request], None).await.remove(0).unwrap();
    }

    /// Waits until the partition has a record at `offset`, and returns the values from there on.
    pub(super) async fn await_values(&self, partition: TopicPartition, offset: usize) -> Vec<String> {
        let partitions = vec![read_request(partition, offset.try_into().unwrap())];
        let fetch = FetchOnce { partitions, bytes_max: 1 << 20, bytes_min: 1, wait_max: TIMEOUT };
        let read = self.partitions().fetch_once(&self.root, fetch).await.unwrap().remove(0).unwrap();
        assert!(!read.batches.is_empty(), "no record arrived at offset {offset}");
        values(read.batches)
    }

    /// Offset 1 in the first partition of each topic.
    pub(super) fn offsets(&self, topics: &[&str]) -> CommittedOffsets {
        let committed = |topic: &str| CommittedOffset {
            topic: self.partition(topic, 0).topic,
            offset: 1,
            leader_epoch: None,
            metadata: String::new(),
            committed_ms: self.clock().wall_ms(),
        };
        topics.iter().map(|topic| (key(topic), committed(topic))).collect()
    }
}

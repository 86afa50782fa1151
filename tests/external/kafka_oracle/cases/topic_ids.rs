//! The versions that identify topics by id.

use super::{
    batches::batch,
    consumer_requests::Consumer,
    transaction_requests::{Producer, Protocol},
};
use crate::kafka_oracle::side::Side;
use anyhow::Result;
use cairn_proto::kafka::{
    offset_commit::{OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic},
    offset_fetch::{OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopics},
    produce::{PartitionProduceData, ProduceRequest, TopicProduceData},
    transactions::{TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic},
};
use uuid::Uuid;

const GROUP: &str = "by-id";

fn offsets(ids: &[Uuid], partition_index: i32, committed_offset: i64) -> Vec<OffsetCommitRequestTopic> {
    let partitions =
        || vec![OffsetCommitRequestPartition { partition_index, committed_offset, ..Default::default() }];
    ids.iter()
        .map(|id| OffsetCommitRequestTopic { topic_id: *id, partitions: partitions(), ..Default::default() })
        .collect()
}

fn fetch(ids: Option<&[Uuid]>, index: i32) -> OffsetFetchRequest {
    let topic = |id: &Uuid| OffsetFetchRequestTopics {
        topic_id: *id,
        partition_indexes: vec![index],
        ..Default::default()
    };
    let topics = ids.map(|ids| ids.iter().map(topic).collect());
    let group = OffsetFetchRequestGroup { group_id: GROUP.into(), topics, ..Default::default() };
    OffsetFetchRequest { groups: vec![group], require_stable: true, ..Default::default() }
}

fn commit_in(
    producer: &Producer,
    ids: &[Uuid],
    partition_index: i32,
    committed_offset: i64,
) -> TxnOffsetCommitRequest {
    let partitions =
        || vec![TxnOffsetCommitRequestPartition { partition_index, committed_offset, ..Default::default() }];
    let topic = |id: &Uuid| TxnOffsetCommitRequestTopic {
        topic_id: *id,
        partitions: partitions(),
        ..Default::default()
    };
    let topics = ids.iter().map(topic).collect();
    TxnOffsetCommitRequest {
        transactional_id: producer.name.clone(),
        group_id: GROUP.into(),
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        topics,
        ..Default::default()
    }
}

pub(crate) async fn topic_ids(side: &mut Side) -> Result<()> {
    let id = side.create_topic("by-id", 2, &[]).await?;
    let unknown = Uuid::from_u128(77);
    let cases: [(_, &[Uuid], _); 5] = [
        ("a known id", &[id], 0),
        ("an unknown partition", &[id], 9),
        ("an unknown id", &[unknown], 0),
        ("the nil id", &[Uuid::nil()], 0),
        ("known and unknown ids", &[unknown, id], 1),
    ];
    for (case, ids, index) in cases {
        let data = vec![PartitionProduceData { index, records: Some(batch(&[b"x"])?) }];
        let topics = ids.iter().map(|id| TopicProduceData {
            topic_id: *id,
            partition_data: data.clone(),
            ..Default::default()
        });
        let produce = ProduceRequest {
            acks: -1,
            timeout_ms: 10_000,
            topic_data: topics.collect(),
            ..Default::default()
        };
        side.call_any(case, 13, produce).await?;
        let commit = OffsetCommitRequest {
            group_id: GROUP.into(),
            topics: offsets(ids, index, 1),
            ..Default::default()
        };
        side.call_any(case, 10, commit).await?;
        side.call_any(case, 10, fetch(Some(ids), index)).await?;
    }
    let mut producer = Producer::init(side, "by-id", Protocol::V2).await?;
    for (case, ids, index) in cases {
        side.call_any(case, 6, commit_in(&producer, ids, index, 2)).await?;
    }
    side.call_any("all topics during a transaction", 10, fetch(None, 0)).await?;
    producer.finish(side, true).await?;
    side.call_any("all topics", 10, fetch(None, 0)).await?;

    let mut member = Consumer::new(1, GROUP, "member");
    member.send_unrecorded(side, member.join(&["by-id"])).await?;
    for (case, epoch) in [("a member", member.epoch), ("a wrong member epoch", member.epoch + 5)] {
        let commit = OffsetCommitRequest {
            group_id: GROUP.into(),
            member_id: "member".into(),
            generation_id_or_member_epoch: epoch,
            topics: offsets(&[id], 0, 3),
            ..Default::default()
        };
        side.call_any(case, 10, commit).await?;
        let mut commit = commit_in(&producer, &[id], 0, 4);
        commit.member_id = "member".into();
        commit.generation_id = epoch;
        side.call_any(case, 6, commit).await?;
    }
    producer.finish(side, false).await
}

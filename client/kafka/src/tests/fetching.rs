//! Fetches by name and by id, and the splitting of their batches.

use super::broker::{Broker, KAFKA_2_8, KAFKA_4_4, Reply, TOPIC_ID, metadata, reply};
use crate::{Error, ErrorCode, FetchOptions, Fetched, Position, TopicPartition, Uuid, fetch::split};
use bytes::Bytes;
use cairn_proto::{
    kafka::{
        RequestBody,
        fetch::{AbortedTransaction, FetchRequest, FetchResponse, FetchableTopicResponse, PartitionData},
    },
    record::{BatchBuilder, BatchOptions},
};

/// Returns a batch of two records.
pub(super) fn batch(base_offset: i64) -> Vec<u8> {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    for _ in 0..2 {
        builder.append(1, None, Some(b"value".as_slice()), &[]).unwrap();
    }
    let mut bytes = builder.finish().unwrap().to_vec();
    bytes[..8].copy_from_slice(&base_offset.to_be_bytes());
    bytes
}

fn base_offsets(records: &[Vec<u8>], offset: i64) -> Result<Vec<i64>, Error> {
    let batches = split(records.concat().into(), &TopicPartition::new("orders", 0), offset)?;
    Ok(batches.iter().map(|batch| batch.header().base_offset).collect())
}

#[test]
fn partial_last_batch_and_batches_before_the_offset_are_dropped() {
    for length in [0, 5, 17, 61, batch(9).len() - 1] {
        assert_eq!(
            base_offsets(&[batch(0), batch(2), batch(7), batch(9)[..length].to_vec()], 3),
            Ok(vec![2, 7])
        );
    }
}

#[test]
fn unusable_batch_is_an_error_once_it_is_first() {
    let mut corrupt = batch(2);
    *corrupt.last_mut().unwrap() ^= 1;
    let mut old = batch(2)[..34].to_vec();
    old[16] = 1;
    for unusable in [corrupt, batch(1), old.clone()] {
        let records = [batch(0), unusable, batch(4)];
        assert_eq!(base_offsets(&records, 0), Ok(vec![0]));
        assert!(!base_offsets(&records, 2).unwrap_err().is_retriable());
    }
    assert_eq!(
        base_offsets(&[old], 2),
        Err(Error::OldFormat { partition: "orders/0".into(), offset: 2, magic: 1 })
    );
}

/// Returns one batch at each requested offset.
fn respond(request: &FetchRequest) -> Reply {
    let topic = &request.topics[0];
    let partitions = topic.partitions.iter().map(|asked| {
        assert_eq!((request.isolation_level, asked.current_leader_epoch), (1, 5));
        let aborted = [9, 4].map(|first_offset| AbortedTransaction { producer_id: 1, first_offset });
        PartitionData {
            partition_index: asked.partition,
            high_watermark: 30,
            last_stable_offset: 20,
            log_start_offset: 1,
            aborted_transactions: Some(aborted.to_vec()),
            records: Some(Bytes::from(batch(asked.fetch_offset))),
            ..PartitionData::default()
        }
    });
    let topic = FetchableTopicResponse {
        topic: topic.topic.clone(),
        topic_id: topic.topic_id,
        partitions: partitions.collect(),
    };
    reply(FetchResponse { responses: vec![topic], ..FetchResponse::default() })
}

fn position(partition: u32, offset: i64) -> Position {
    Position { partition: TopicPartition::new("orders", partition), topic_id: Some(TOPIC_ID), offset }
}

#[tokio::test]
async fn fetch_goes_to_each_leader_and_keeps_the_order_of_the_positions() {
    for versions in [KAFKA_2_8, KAFKA_4_4] {
        let other = Broker::start(versions, |port, request| match request {
            RequestBody::Fetch(fetch) if fetch.topics[0].partitions[0].partition == 1 => respond(&fetch),
            _ => metadata(&[port], &[0], TOPIC_ID),
        })
        .await;
        let other_port = other.port;
        let broker = Broker::start(versions, move |port, request| match request {
            RequestBody::Fetch(fetch) if fetch.topics[0].partitions.len() == 2 => respond(&fetch),
            _ => metadata(&[port, other_port], &[0, 1, 0, -1], TOPIC_ID),
        })
        .await;
        let positions = [position(2, 12), position(1, 11), position(3, 13), position(0, 10)];
        let mut results = broker.client().fetch(&positions, &FetchOptions::default()).await;
        assert_eq!(results.remove(2).unwrap_err().code(), Some(ErrorCode::LEADER_NOT_AVAILABLE));
        assert_eq!(results.len(), 3);
        for (result, offset) in results.into_iter().zip([12, 11, 10]) {
            let Fetched {
                batches,
                aborted,
                log_start_offset,
                last_stable_offset,
                high_watermark,
                leader_epoch,
            } = result.unwrap();
            assert_eq!(batches[0].header().base_offset, offset);
            assert_eq!((aborted[0].first_offset, aborted[1].first_offset), (4, 9));
            assert_eq!((log_start_offset, last_stable_offset, high_watermark, leader_epoch), (1, 20, 30, 5));
        }
    }
}

#[tokio::test]
async fn fetch_by_name_returns_no_record_of_a_recreated_topic() {
    let mut topic_id = TOPIC_ID;
    let broker = Broker::start(KAFKA_2_8, move |port, request| match request {
        RequestBody::Fetch(fetch) => {
            topic_id = Uuid::from_u128(8);
            respond(&fetch)
        }
        _ => metadata(&[port], &[0], topic_id),
    })
    .await;
    let client = broker.client();
    let results = client.fetch(&[position(0, 0)], &FetchOptions::default()).await;
    assert_eq!(results[0].as_ref().unwrap_err().code(), Some(ErrorCode::INCONSISTENT_TOPIC_ID));
    let results = client.fetch(&[position(0, 0)], &FetchOptions::default()).await;
    assert_eq!(results, [Err(Error::Recreated { topic: "orders".into() })]);
}

#[tokio::test]
async fn leader_that_names_another_replica_is_read_in_an_older_version() {
    let mut is_first = true;
    let broker = Broker::start(KAFKA_4_4, move |port, request| match request {
        RequestBody::Fetch(fetch) if fetch.topics[0].topic_id.is_nil() => respond(&fetch),
        RequestBody::Fetch(_) => {
            assert!(std::mem::take(&mut is_first), "the client did not keep the older version");
            let partitions = vec![PartitionData { preferred_read_replica: 1, ..PartitionData::default() }];
            let topic = FetchableTopicResponse { topic: String::new(), topic_id: TOPIC_ID, partitions };
            reply(FetchResponse { responses: vec![topic], ..FetchResponse::default() })
        }
        _ => metadata(&[port], &[0], TOPIC_ID),
    })
    .await;
    let client = broker.client();
    for offset in [0, 2] {
        let fetched = client.fetch(&[position(0, offset)], &FetchOptions::default()).await.remove(0).unwrap();
        assert_eq!(fetched.batches[0].header().base_offset, offset);
    }
}

#[tokio::test]
async fn omitted_partition_is_an_error_and_retriable_only_if_throttled() {
    for (throttle_time_ms, is_retriable) in [(0, false), (1, true)] {
        let broker = Broker::start(KAFKA_4_4, move |port, request| match request {
            RequestBody::Fetch(_) => reply(FetchResponse { throttle_time_ms, ..FetchResponse::default() }),
            _ => metadata(&[port], &[0], TOPIC_ID),
        })
        .await;
        let results = broker.client().fetch(&[position(0, 0)], &FetchOptions::default()).await;
        assert_eq!(results[0].as_ref().unwrap_err().is_retriable(), is_retriable);
    }
}

//! Tests [`Partitions`](crate::Partitions). Its reads and appends check no topic: the listeners call `authorize_topic` first.

use super::{
    fixture::{Fixture, SUBSCRIPTIONS_MAX, TIMEOUT},
    permissions::{call, cluster, is_denial, topic, transactional_id},
    requests::{MISSING, OPEN, SECRET, produce_request, read_request, set, values},
};
use crate::{AdmissionError, DeleteError, Deletion, FetchOnce, OffsetRequest, Subscription, TopicError};
use cairn_access::Operation::{Delete, Describe, IdempotentWrite, Read, Write};
use cairn_base::ids::{Offset, PartitionIndex};
use cairn_coordinator::OFFSETS_TOPIC;
use cairn_proto::record::BatchOptions;
use cairn_replication::{DeleteRecordsError, FetchError, Isolation, OffsetQuery, ProduceError};
use std::{collections::BTreeMap, time::Duration};

fn deletion(topic: &str, partition: u32, before: i64) -> Deletion {
    Deletion { topic: topic.into(), partition: PartitionIndex(partition), before: Some(Offset(before)) }
}

#[tokio::test]
async fn calls_need_their_permissions() {
    let broker = Fixture::start().await;
    let partitions = broker.partitions();
    let open = broker.partition(OPEN, 0);
    broker.append(open, &["a"]).await;
    let calls = vec![
        call(&[topic(Read, OPEN)], async |user| broker.authorize_topic(user, Read, open.topic)),
        call(&[topic(Write, OPEN)], async |user| broker.authorize_topic(user, Write, open.topic)),
        call(&[cluster(IdempotentWrite)], async |user| partitions.init_producer_id(user, -1, -1).await),
        call(&[topic(Write, OPEN)], async |user| partitions.init_producer_id(user, -1, -1).await),
        call(&[transactional_id(Write, "t")], async |user| {
            partitions.produce_in_transactions(user, "t").unwrap().authorize(user)
        }),
        call(&[topic(Delete, OPEN)], async |user| {
            partitions.delete_records(user, vec![deletion(OPEN, 0, 1)]).await.unwrap().remove(0)
        }),
    ];
    broker.check_permissions(calls).await;
    broker.stop().await;
}

#[tokio::test]
async fn denial_by_id_names_only_a_describable_topic() {
    let broker = Fixture::start().await;
    let user = broker.user(&[topic(Describe, OPEN)]).await;
    for (name, is_named) in [(OPEN, true), (SECRET, false)] {
        let denial = broker.authorize_topic(&user, Read, broker.partition(name, 0).topic).unwrap_err();
        assert!(is_denial(&denial), "{denial}");
        assert_eq!(denial.to_string().contains(name), is_named, "{denial}");
    }
    broker.stop().await;
}

#[tokio::test]
async fn bad_batches_do_not_fail_the_others() {
    let broker = Fixture::start().await;
    broker.groups().find_coordinator(&broker.root, "g").await.unwrap();
    let limit = set("max.message.bytes", "1024");
    broker.admin().alter_topic_configs(&broker.root, OPEN, limit, false).await.unwrap();
    let open = broker.partition(OPEN, 0);
    let batch = |value: &str| broker.batch(BatchOptions::default(), &[value]);
    let mut corrupt = batch("corrupt").to_vec();
    *corrupt.last_mut().unwrap() ^= 1;
    let requests = vec![
        produce_request(open, batch("first")),
        produce_request(broker.partition(OPEN, MISSING), batch("unknown")),
        produce_request(open, corrupt.into()),
        produce_request(open, batch(&"large".repeat(500))),
        produce_request(broker.partition(OFFSETS_TOPIC, 0), batch("internal")),
        produce_request(open, batch("last")),
    ];
    let results = broker.append_all(requests, None).await;
    assert!(
        matches!(
            results[..],
            [
                Ok(_),
                Err(ProduceError::UnknownPartition),
                Err(ProduceError::Corrupt(_)),
                Err(ProduceError::TooLarge { .. }),
                Err(ProduceError::InternalTopic),
                Ok(_),
            ]
        ),
        "{results:?}"
    );
    assert_eq!(broker.await_values(open, 0).await, ["first", "last"]);
    broker.stop().await;
}

#[tokio::test]
async fn bad_partitions_do_not_fail_a_fetch_or_a_lookup() {
    let broker = Fixture::start().await;
    let open = broker.partition(OPEN, 0);
    let missing = broker.partition(OPEN, MISSING);
    broker.append(open, &["a", "b"]).await;

    let partitions =
        vec![read_request(missing, 0), read_request(broker.partition(OPEN, 1), 5), read_request(open, 0)];
    let fetch = FetchOnce { partitions, bytes_max: 1 << 20, bytes_min: 1, wait_max: TIMEOUT };
    let reads = broker.partitions().fetch_once(&broker.root, fetch).await.unwrap();
    let [Err(FetchError::UnknownPartition), Err(FetchError::OutOfRange { .. }), Ok(read)] = &reads[..] else {
        panic!("{reads:?}");
    };
    assert_eq!(values(read.batches.clone()), ["a", "b"]);

    let latest = |partition| OffsetRequest {
        partition,
        leader_epoch: None,
        query: OffsetQuery::Latest,
        isolation: Isolation::ReadUncommitted,
    };
    let found =
        broker.partitions().list_offsets(&broker.root, vec![latest(missing), latest(open)]).await.unwrap();
    let [Err(FetchError::UnknownPartition), Ok(end)] = &found[..] else { panic!("{found:?}") };
    assert_eq!(end.offset, Some(Offset(2)));
    broker.stop().await;
}

#[tokio::test]
async fn fetch_advances_only_the_partitions_that_fit() {
    let broker = Fixture::start().await;
    let all = [broker.partition(OPEN, 0), broker.partition(OPEN, 1), broker.partition(SECRET, 0)];
    for partition in all {
        broker.append(partition, &["a"]).await;
    }
    let size = broker.batch(BatchOptions::default(), &["a"]).len();
    // The first batch may exceed the limit, so that a consumer always makes progress.
    for (bytes_max, expected) in [(1, [1, 0, 0]), (3 * size - 1, [1, 1, 0]), (3 * size, [1, 1, 1])] {
        let partitions = all.map(|partition| read_request(partition, 0)).to_vec();
        let fetch = FetchOnce { partitions, bytes_max, bytes_min: 1, wait_max: Duration::ZERO };
        let reads = broker.partitions().fetch_once(&broker.root, fetch).await.unwrap();
        assert_eq!(reads.len(), all.len());
        for (read, records) in reads.into_iter().zip(expected) {
            let read = read.unwrap();
            assert_eq!(read.next_offset, Offset(records), "{bytes_max} bytes");
            assert_eq!(read.batches.is_empty(), records == 0, "{bytes_max} bytes");
        }
    }
    broker.stop().await;
}

#[tokio::test]
async fn tail_read_does_not_wait_for_the_permits_of_cold_reads() {
    let broker = Fixture::start().await;
    let open = broker.partition(OPEN, 0);
    broker.append(open, &["a"]).await;
    let mut permits = Vec::new();
    for _ in 0..broker.limits().cold_reads_max {
        permits.push(broker.admission().acquire_cold_read().await);
    }
    let partitions = broker.partitions();
    let read = tokio::time::timeout(TIMEOUT, partitions.read_blocking(read_request(open, 0))).await;
    assert_eq!(values(read.unwrap().unwrap().batches), ["a"]);
    drop(permits);
    broker.stop().await;
}

#[tokio::test]
async fn failed_or_excess_subscription_does_not_end_the_others() {
    let broker = Fixture::start().await;
    let open = broker.partition(OPEN, 0);
    broker.append(open, &["a"]).await;
    let subscription =
        |id, partition| Subscription { id, bytes_requested: 0, request: read_request(partition, 0) };
    let mut session = broker.partitions().fetch(&broker.root).unwrap();
    let max = u32::try_from(SUBSCRIPTIONS_MAX).unwrap();
    session.subscribe(subscription(0, broker.partition(OPEN, MISSING))).unwrap();
    for id in 1..max {
        session.subscribe(subscription(id, open)).unwrap();
    }
    assert!(matches!(session.subscribe(subscription(max, open)), Err(AdmissionError::LimitExceeded { .. })));

    session.add_credit(1 << 30);
    let mut outcomes = BTreeMap::new();
    for _ in 0..max {
        let push = tokio::time::timeout(TIMEOUT, session.next()).await.unwrap();
        outcomes.insert(push.subscription, push.outcome);
    }
    assert!(matches!(outcomes.remove(&0), Some(Err(FetchError::UnknownPartition))));
    for id in 1..max {
        assert_eq!(values(outcomes.remove(&id).unwrap().unwrap().batches), ["a"]);
    }
    // The failed subscription no longer counts against the limit.
    session.subscribe(subscription(max, open)).unwrap();
    drop(session);
    broker.stop().await;
}

#[tokio::test]
async fn deletion_applies_only_to_the_permitted_and_valid_partitions() {
    let broker = Fixture::start().await;
    let all = [broker.partition(SECRET, 0), broker.partition(OPEN, 1), broker.partition(OPEN, 0)];
    for partition in all {
        broker.append(partition, &["a", "b"]).await;
    }
    let user = broker.user(&[topic(Delete, OPEN)]).await;
    let deletions = vec![
        deletion(SECRET, 0, 1),
        deletion("absent", 0, 1),
        deletion(OPEN, MISSING, 1),
        deletion(OPEN, 1, 3),
        deletion(OPEN, 0, 1),
    ];
    let results = broker.partitions().delete_records(&user, deletions).await.unwrap();
    assert!(
        matches!(
            results[..],
            [
                Err(DeleteError::Topic(TopicError::Rejected(AdmissionError::Denied(_)))),
                Err(DeleteError::Topic(TopicError::Rejected(AdmissionError::Denied(_)))),
                Err(DeleteError::Partition(DeleteRecordsError::UnknownPartition)),
                Err(DeleteError::Partition(DeleteRecordsError::OutOfRange { .. })),
                Ok(Offset(1)),
            ]
        ),
        "{results:?}"
    );
    let starts = all.map(|partition| broker.admin().replicas.describe(partition).unwrap().log_start.get());
    assert_eq!(starts, [0, 0, 1]);
    broker.stop().await;
}

//! The producer's reports of unseen failures, its partitioners and its statistics.

use super::TIMEOUT;
use anyhow::{Context as _, Result, ensure};
use cairn_client::{Client, NewTopic, Partitioner, ProduceError, Producer, Record};
use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

/// Returns a producer that sends only when it is flushed.
async fn lingering(client: &Client) -> Result<Producer> {
    Ok(client.producer().linger(Duration::from_secs(100)).build().await?)
}

/// Returns the number of records that a `flush` or a `close` has reported.
fn undelivered(result: Result<(), ProduceError>) -> Result<u64> {
    match result {
        Err(ProduceError::Undelivered { records, .. }) => Ok(records),
        other => Ok(other.map(|()| 0)?),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn close_reports_records_that_failed_unawaited() -> Result<()> {
    let fixture = crate::fixture()?;
    let broker = fixture.broker().start()?;
    let client = Client::connect(broker.grpc_address()).await?;
    for topic in ["deleted", "kept"] {
        client.admin().create_topic(NewTopic::named(topic).partitions(1)).await?;
    }
    let producer = lingering(&client).await?;
    for _ in 0..5 {
        drop(producer.send(Record::to("deleted").value("v")).await?);
    }
    client.admin().delete_topic("deleted").await?;
    assert_eq!(undelivered(producer.close(TIMEOUT).await)?, 5);

    let producer = lingering(&client).await?;
    drop(producer.send(Record::to("kept").value("v")).await?);
    client.close().await;
    let expected = ProduceError::Undelivered { records: 1, first: Box::new(ProduceError::Closed) };
    assert_eq!(producer.close(TIMEOUT).await, Err(expected));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn flush_reports_unseen_failures_once_and_statistics_count_all() -> Result<()> {
    let fixture = crate::fixture()?;
    let broker = fixture.broker().start()?;
    let client = Client::connect(broker.grpc_address()).await?;
    // A compacted topic rejects records without a key.
    client
        .admin()
        .create_topic(NewTopic::named("t").partitions(1).config("cleanup.policy", "compact"))
        .await?;
    let invalid = || Record::to("t").value("v");
    let producer = lingering(&client).await?;
    let clone = producer.clone();
    drop(producer.send(invalid()).await?);
    drop(producer.send(invalid().key("k")).await?);
    let unread = producer.send(invalid()).await?;
    let statistics = producer.statistics();
    ensure!(statistics.buffered_records == 3 && statistics.buffered_bytes > 0, "{statistics:?}");

    assert_eq!(undelivered(producer.flush().await)?, 2);
    producer.flush().await?;
    assert_eq!(undelivered(clone.flush().await)?, 2);
    assert!(matches!(unread.await, Err(ProduceError::InvalidRecord { .. })));
    producer.close(TIMEOUT).await?;
    let statistics = producer.statistics();
    assert_eq!((statistics.buffered_records, statistics.buffered_bytes), (0, 0));
    assert_eq!((statistics.delivered_records, statistics.failed_records), (1, 2));
    ensure!(statistics.retries >= 1, "the valid record was sent again: {statistics:?}");

    let producer = client.producer().build().await?;
    producer.send_and_wait(invalid()).await.err().context("the record was accepted")?;
    producer.flush().await?;
    Ok(producer.close(TIMEOUT).await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn partitioners_place_records() -> Result<()> {
    let fixture = crate::fixture()?;
    let broker = fixture.broker().start()?;
    let client = Client::connect(broker.grpc_address()).await?;
    client.admin().create_topic(NewTopic::named("t").partitions(7)).await?;
    let keyed = |key: &str| Record::to("t").key_copy(key);
    // These are the partitions that librdkafka 2.17.0 chooses.
    for (partitioner, expected) in [(Partitioner::crc32(), 5), (Partitioner::default(), 1)] {
        let producer = client.producer().partitioner(partitioner).build().await?;
        assert_eq!(producer.send_and_wait(keyed("alice")).await?.partition, expected);
    }

    let own: Arc<OnceLock<Producer>> = Arc::default();
    let weak = Arc::downgrade(&own);
    let by_length = Partitioner::custom(move |topic, key, partitions| {
        assert_eq!((topic, partitions), ("t", 7));
        // This would deadlock if the partitioner ran under the producer's lock.
        let _ = weak.upgrade()?.get()?.statistics();
        u32::try_from(key?.len()).ok()
    });
    let producer = client.producer().partitioner(by_length).build().await?;
    let producer = own.get_or_init(|| producer);
    assert_eq!(producer.send_and_wait(keyed("abc")).await?.partition, 3);
    assert_eq!(producer.send_and_wait(keyed("abc").partition(6)).await?.partition, 6);
    producer.send_and_wait(Record::to("t")).await?;
    let error = producer.send(keyed("seven!!")).await.err().context("the record was queued")?;
    ensure!(error.to_string().contains("partitioner chose partition 7"), "{error}");
    Ok(producer.close(TIMEOUT).await?)
}

//! The ways in which a transaction ends, and what consumers see of each.

use super::{Scenario, TIMEOUT, expect_committed, readable, record, wait_for_markers, written};
use anyhow::{Context as _, Result};
use cairn_client::{Client, Isolation, NewTopic, ProduceError, Record, StartAt, TransactionError};
use futures_util::FutureExt as _;
use std::time::Duration;

#[tokio::test(flavor = "multi_thread")]
async fn only_committed_records_become_visible() -> Result<()> {
    let scenario = Scenario::start().await?;
    let client = &scenario.client;
    let mut producer = scenario.producer("p").await?;
    written(&mut producer, &["a", "b"]).await?.commit().await?;
    written(&mut producer, &["aborted 1", "aborted 2"]).await?.abort().await?;
    drop(written(&mut producer, &["dropped"]).await?);
    producer.begin().commit().await?;
    producer.begin().abort().await?;
    let mut transaction = producer.begin();
    let delivery = transaction.send_with_delivery(record("out", 1, "c")).await?;
    transaction.commit().await?;
    assert_eq!(delivery.await?.offset, 4, "two records and two markers precede it");
    expect_committed(client, &["a", "b", "c"]).await?;
    let all = readable(client, Isolation::ReadUncommitted).await?;
    assert_eq!(all, ["a", "aborted 1", "aborted 2", "b", "c", "dropped"]);
    Ok(producer.close().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn open_transaction_holds_back_later_records() -> Result<()> {
    let scenario = Scenario::start().await?;
    let client = &scenario.client;
    let mut producer = scenario.producer("p").await?;
    let transaction = written(&mut producer, &["a"]).await?;
    client.producer().build().await?.send_and_wait(record("out", 0, "plain")).await?;
    assert_eq!(readable(client, Isolation::ReadCommitted).await?, [""; 0]);
    let mut consumer = client.consumer().assign("out", [0]).from(StartAt::End).build().await?;
    let offsets =
        [consumer.position("out", 0), consumer.end_offset("out", 0), consumer.high_watermark("out", 0)];
    assert_eq!(offsets, [Some(0), Some(0), Some(2)]);
    assert!(tokio::time::timeout(Duration::from_millis(300), consumer.next_record()).await.is_err());
    transaction.commit().await?;
    for expected in ["a", "plain"] {
        let record = tokio::time::timeout(TIMEOUT, consumer.next_record()).await?.context("closed")??;
        assert_eq!(record.value_str()?, Some(expected));
    }
    wait_for_markers(client).await?;
    let mut consumer = client.consumer().assign("out", [0]).from(StartAt::Offset(1)).build().await?;
    tokio::time::timeout(TIMEOUT, consumer.next_record()).await?.context("closed")??;
    assert_eq!(consumer.position("out", 0), Some(3), "the position skips the marker");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn dropping_the_whole_client_still_aborts() -> Result<()> {
    let scenario = Scenario::start().await?;
    let client = Client::connect(scenario.broker.grpc_address()).await?;
    let builder = client.producer().transactional("p").transaction_timeout(Duration::from_secs(3600));
    let mut producer = builder.build().await?;
    drop(written(&mut producer, &["dropped"]).await?);
    drop((producer, client));
    expect_committed(&scenario.client, &[]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn new_instance_fences_the_old_one_and_aborts_its_transaction() -> Result<()> {
    let scenario = Scenario::start().await?;
    for sends_again in [false, true] {
        let mut old = scenario.producer("p").await?;
        let mut transaction = written(&mut old, &["old 1", "old 2"]).await?;
        let mut new = scenario.producer("p").await?;
        if sends_again {
            transaction.send(record("out", 0, "old 3")).await?;
        }
        let error = transaction.commit().await.unwrap_err();
        assert!(matches!(error, TransactionError::Fenced { may_have_committed: false, .. }), "{error:?}");
        let error = old.begin().send(record("out", 0, "old 4")).await.unwrap_err();
        assert!(matches!(error, TransactionError::Fenced { .. }), "{error:?}");
        written(&mut new, &["new"]).await?.commit().await?;
    }
    expect_committed(&scenario.client, &["new", "new"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn timed_out_transaction_is_aborted_and_its_producer_continues() -> Result<()> {
    let scenario = Scenario::start().await?;
    let builder = scenario.client.producer().transactional("p");
    let mut producer = builder.transaction_timeout(Duration::from_secs(3)).build().await?;
    for sends_again in [false, true] {
        let mut transaction = written(&mut producer, &["late"]).await?;
        wait_for_markers(&scenario.client).await?;
        if sends_again {
            transaction.send(record("out", 1, "later")).await?;
        }
        let error = transaction.commit().await.unwrap_err();
        assert!(matches!(error, TransactionError::Aborted { .. }), "{error:?}");
    }
    written(&mut producer, &["in time"]).await?.commit().await?;
    expect_committed(&scenario.client, &["in time"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_record_aborts_its_transaction() -> Result<()> {
    let scenario = Scenario::start().await?;
    let compacted = NewTopic::named("compacted").partitions(1).config("cleanup.policy", "compact");
    scenario.client.admin().create_topic(compacted).await?;
    let mut producer = scenario.producer("p").await?;

    let mut transaction = written(&mut producer, &["first"]).await?;
    let error = transaction.send(Record::to("missing")).await.unwrap_err();
    assert!(matches!(error, TransactionError::Produce(ProduceError::UnknownTopic { .. })), "{error:?}");
    assert_eq!(transaction.commit().await, Err(error));

    // Only the broker knows that a compacted topic needs keys.
    let mut transaction = written(&mut producer, &["second"]).await?;
    transaction.send(Record::to("compacted").value("no key")).await?;
    let error = transaction.commit().await.unwrap_err();
    assert!(matches!(error, TransactionError::Produce(ProduceError::InvalidRecord { .. })), "{error:?}");

    written(&mut producer, &["third"]).await?.commit().await?;
    expect_committed(&scenario.client, &["third"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn cancelled_commit_is_never_aborted_and_must_be_resolved() -> Result<()> {
    let scenario = Scenario::start().await?;
    let mut producer = scenario.producer("p").await?;
    let transaction = written(&mut producer, &["a", "b"]).await?;
    scenario.broker.signal(rustix::process::Signal::STOP)?;
    let polled = transaction.commit().now_or_never();
    scenario.broker.signal(rustix::process::Signal::CONT)?;
    assert_eq!(polled, None);
    let error = producer.begin().send(record("out", 0, "too early")).await.unwrap_err();
    assert!(matches!(error, TransactionError::OutcomeUnknown { .. }), "{error:?}");
    // The result is that of the newest transaction, whose record was not written.
    for _ in 0..2 {
        let result = producer.retry_commit().await;
        assert!(matches!(result, Err(TransactionError::Aborted { .. })), "{result:?}");
    }
    written(&mut producer, &["c"]).await?.commit().await?;
    producer.retry_commit().await?;
    expect_committed(&scenario.client, &["a", "b", "c"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_options_are_rejected() -> Result<()> {
    let scenario = Scenario::start().await?;
    let producer = || scenario.client.producer();
    for builder in [producer().transactional(""), producer().idempotent(false).transactional("p")] {
        assert!(matches!(builder.build().await, Err(TransactionError::InvalidOptions(_))));
    }
    let too_long = producer().transactional("p").transaction_timeout(Duration::from_secs(3601)).build().await;
    assert!(matches!(too_long, Err(TransactionError::Rejected { .. })), "{too_long:?}");
    Ok(())
}

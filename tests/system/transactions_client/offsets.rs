//! Consumer offsets in transactions: rewinding, rebalances, stable offsets, lag and the exactly-once example.

use super::{Scenario, TIMEOUT, exactly_once, expect_committed, readable, record, wait_for_markers, written};
use anyhow::{Context as _, Result, bail};
use cairn_client::{Client, GroupConsumer, GroupEvent, Isolation, TransactionError};
use cairn_tests::waiting::eventually;
use std::time::Duration;
use tokio::{task::JoinSet, time::timeout};

async fn member(client: &Client) -> Result<GroupConsumer> {
    Ok(client.consumer().group("g").topics(["in"]).manual_commit().build().await?)
}

/// Writes `count` records to each partition of "in".
async fn fill_input(client: &Client, count: u32) -> Result<()> {
    let producer = client.producer().build().await?;
    for number in 0..2 * count {
        producer.send_and_wait(record("in", number % 2, &number.to_string())).await?;
    }
    Ok(())
}

async fn next_event(consumer: &mut GroupConsumer) -> Result<GroupEvent> {
    Ok(timeout(TIMEOUT, consumer.next_event()).await?.context("closed")??)
}

/// Returns the sorted values of the next `count` records.
async fn take(consumer: &mut GroupConsumer, count: usize) -> Result<Vec<String>> {
    let mut values = Vec::new();
    while values.len() < count {
        if let GroupEvent::Record(record) = next_event(consumer).await? {
            values.push(record.value_str()?.context("a value")?.to_owned());
        }
    }
    values.sort();
    Ok(values)
}

async fn expect_offsets(client: &Client, expected: &[i64]) -> Result<()> {
    eventually("the committed offsets", async || {
        let offsets = client.admin().describe_group("g").await?.offsets;
        anyhow::ensure!(offsets.iter().map(|entry| &entry.offset).eq(expected), "{offsets:?}");
        Ok(Some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn rewind_returns_the_records_of_an_aborted_transaction_again() -> Result<()> {
    let scenario = Scenario::start().await?;
    let client = &scenario.client;
    let mut producer = scenario.producer("p").await?;
    let mut consumer = member(client).await?;
    // The first round has no committed offsets to rewind to.
    for round in 1..=2 {
        fill_input(client, 2).await?;
        for commits in [false, true] {
            assert_eq!(take(&mut consumer, 4).await?, ["0", "1", "2", "3"]);
            let mut transaction = producer.begin();
            transaction.commit_offsets(&consumer).await?;
            if commits {
                transaction.commit().await?;
            } else {
                drop(transaction);
                consumer.rewind().await?;
            }
        }
        expect_offsets(client, &[2 * round; 2]).await?;
    }
    let automatic = client.consumer().group("other").topics(["in"]).build().await?;
    let error = producer.begin().commit_offsets(&automatic).await.unwrap_err();
    assert!(matches!(error, TransactionError::InvalidOptions(_)), "{error:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn revoked_partition_aborts_the_transaction_even_if_it_is_regained() -> Result<()> {
    let scenario = Scenario::start().await?;
    let client = &scenario.client;
    let mut producer = scenario.producer("p").await?;
    fill_input(client, 1).await?;
    let mut consumer = member(client).await?;
    take(&mut consumer, 2).await?;
    let mut transaction = written(&mut producer, &["stale"]).await?;

    let mut other = member(client).await?;
    assert!(matches!(next_event(&mut consumer).await?, GroupEvent::Revoked(_)));
    let visit = async {
        take(&mut other, 1).await?;
        Ok(other.close().await?)
    };
    let (regained, ()) = tokio::try_join!(next_event(&mut consumer), visit)?;
    assert!(matches!(regained, GroupEvent::Assigned(_)), "{regained:?}");

    let error = transaction.commit_offsets(&consumer).await.unwrap_err();
    assert!(
        matches!(&error, TransactionError::Aborted { reason } if reason.contains("revoked")),
        "{error:?}"
    );
    drop(transaction);
    consumer.rewind().await?;
    assert_eq!(take(&mut consumer, 2).await?, ["0", "1"]);
    let mut transaction = written(&mut producer, &["fresh"]).await?;
    transaction.commit_offsets(&consumer).await?;
    transaction.commit().await?;
    expect_offsets(client, &[1, 1]).await?;
    expect_committed(client, &["fresh"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn next_owner_waits_for_the_offsets_of_an_open_transaction() -> Result<()> {
    let scenario = Scenario::start().await?;
    let client = &scenario.client;
    let mut producer = scenario.producer("p").await?;
    fill_input(client, 1).await?;
    let mut first = member(client).await?;
    take(&mut first, 2).await?;
    let mut second = member(client).await?;
    assert!(matches!(next_event(&mut first).await?, GroupEvent::Revoked(_)));
    let mut transaction = producer.begin();
    transaction.commit_offsets(&first).await?;
    first.close().await?;
    assert!(
        timeout(Duration::from_millis(1500), second.next_event()).await.is_err(),
        "the offsets are pending"
    );
    transaction.commit().await?;
    while second.assignment().len() < 2 {
        if let GroupEvent::Record(record) = next_event(&mut second).await? {
            bail!("{record:?} was returned twice");
        }
    }
    assert_eq!([second.position("in", 0), second.position("in", 1)], [Some(1); 2]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn lag_ignores_trailing_markers_and_aborted_records() -> Result<()> {
    let scenario = Scenario::start().await?;
    let admin = scenario.client.admin();
    let mut producer = scenario.producer("p").await?;
    written(&mut producer, &["a"]).await?.commit().await?;
    written(&mut producer, &["aborted"]).await?.abort().await?;
    wait_for_markers(&scenario.client).await?;
    admin.set_group_offsets("g", [("out".to_owned(), 0, 1)]).await?;
    let lag = async || {
        let lag = admin.group_lag(&admin.describe_group("g").await?).await?.remove(0);
        anyhow::Ok((lag.end, lag.records, lag.behind))
    };
    assert_eq!(lag().await?, (4, Some(0), Some(Duration::ZERO)));

    let mut transaction = producer.begin();
    transaction.send(record("out", 0, "open").timestamp_ms(1000)).await?;
    transaction.flush().await?;
    let (end, records, behind) = lag().await?;
    assert_eq!((end, records), (5, Some(4)));
    assert!(
        behind > Some(Duration::from_secs(86_400)),
        "the age is that of the open transaction's record: {behind:?}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn example_copies_each_record_once_while_instances_crash() -> Result<()> {
    let scenario = Scenario::start().await?;
    let start = async |instance: &'static str| {
        let client = Client::connect(scenario.broker.grpc_address()).await?;
        let mut task = JoinSet::new();
        let for_task = client.clone();
        task.spawn(async move { exactly_once::run(&for_task, "in", "out", instance).await });
        anyhow::Ok((client, task))
    };
    let (_steady, mut steady) = start("steady").await?;
    let producer = scenario.client.producer().build().await?;
    let mut expected = Vec::new();
    for round in 0..6 {
        let (client, _task) = start("crashing").await?;
        for number in 0..30 + 7 * round {
            let value = format!("r{round}n{number}");
            producer.send_and_wait(record("in", number % 2, &value)).await?;
            expected.push(value.to_uppercase());
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        // Closing the client stops its tasks, so that it neither aborts nor leaves.
        client.close().await;
    }
    let _last = start("crashing").await?;
    expected.sort();
    eventually("the whole output", async || {
        let found = readable(&scenario.client, Isolation::ReadCommitted).await?;
        Ok(expected.iter().all(|value| found.contains(value)).then_some(()))
    })
    .await?;
    assert!(steady.try_join_next().is_none(), "the steady instance is still running");
    expect_committed(&scenario.client, &expected.iter().map(String::as_str).collect::<Vec<_>>()).await
}

//! A transaction that ends without a commit keeps later commits from passing its input.

use super::TIMEOUT;
use anyhow::{Context as _, Result, ensure};
use cairn_client::{
    Client, ConsumedRecord, GroupConsumer, GroupError, NewTopic, Record, StartAt, TransactionError,
    TransactionalProducer,
};
use cairn_tests::{fixture::Fixture, process::BrokerProcess};
use tokio::{task::JoinSet, time::timeout};

/// One broker with the records "0" to "9" in the topic "in", and an empty topic "out".
struct Scenario {
    client: Client,
    broker: BrokerProcess,
    _fixture: Fixture,
}

impl Scenario {
    async fn start() -> Result<Self> {
        let fixture = crate::fixture()?;
        let broker = fixture.broker().expecting_warning("transaction").start()?;
        let client = Client::connect(broker.grpc_address()).await?;
        for topic in ["in", "out"] {
            client.admin().create_topic(NewTopic::named(topic).partitions(1)).await?;
        }
        let producer = client.producer().build().await?;
        for number in 0..10 {
            drop(producer.send(Record::to("in").value(number.to_string())).await?);
        }
        producer.close(TIMEOUT).await?;
        Ok(Self { client, broker, _fixture: fixture })
    }

    async fn producer(&self, id: &str) -> Result<TransactionalProducer> {
        Ok(self.client.producer().transactional(id).build().await?)
    }

    async fn consumer(&self, group: &str) -> Result<GroupConsumer> {
        Ok(self.client.consumer().group(group).topics(["in"]).manual_commit().build().await?)
    }
}

async fn next(consumer: &mut GroupConsumer) -> Result<ConsumedRecord> {
    Ok(timeout(TIMEOUT, consumer.next_record()).await?.context("closed")??)
}

/// Commits the consumer's offsets in a transaction of their own.
async fn commit(
    producer: &mut TransactionalProducer,
    consumer: &GroupConsumer,
) -> Result<(), TransactionError> {
    let mut transaction = producer.begin();
    transaction.commit_offsets(consumer).await?;
    transaction.commit().await
}

async fn expect_rewind_error(producer: &mut TransactionalProducer, consumer: &GroupConsumer) -> Result<()> {
    let result = commit(producer, consumer).await;
    ensure!(
        matches!(&result, Err(TransactionError::Aborted { reason }) if reason.contains("`rewind`")),
        "{result:?}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn loop_that_drops_a_transaction_loses_no_input() -> Result<()> {
    let scenario = Scenario::start().await?;
    let mut producer = scenario.producer("p").await?;
    let mut consumer = scenario.consumer("g").await?;
    let mut database_error = Some(anyhow::anyhow!("the database is down"));
    let mut rewinds = 0;
    loop {
        let input = next(&mut consumer).await?;
        let step = async {
            let mut transaction = producer.begin();
            transaction.send(Record::to("out").value(input.offset.to_string())).await?;
            database_error.take_if(|_| input.offset == 3).map_or(Ok(()), Err)?;
            transaction.commit_offsets(&consumer).await?;
            anyhow::Ok(transaction.commit().await?)
        };
        match step.await {
            Ok(()) if input.offset == 9 => break,
            Err(error) if matches!(error.downcast_ref(), Some(TransactionError::Aborted { .. })) => {
                consumer.rewind().await?;
                rewinds += 1;
            }
            Ok(()) => {}
            // The application ignores its own error.
            Err(error) => ensure!(error.to_string().contains("database"), "{error}"),
        }
    }
    assert_eq!(rewinds, 1);
    let mut output = scenario.client.consumer().assign_all("out").from(StartAt::Beginning).build().await?;
    for number in 0..10 {
        let record = timeout(TIMEOUT, output.next_record()).await?.context("closed")??;
        assert_eq!(record.value_str()?, Some(number.to_string().as_str()));
    }
    let statistics = producer.statistics();
    assert_eq!(
        (statistics.delivered_records + statistics.failed_records, statistics.buffered_records),
        (12, 0)
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_transaction_blocks_a_new_producer_and_plain_commits() -> Result<()> {
    let scenario = Scenario::start().await?;
    let mut consumer = scenario.consumer("g").await?;
    let mut producer = scenario.producer("first").await?;
    next(&mut consumer).await?;
    drop(producer.begin());
    producer = scenario.producer("second").await?;
    next(&mut consumer).await?;
    expect_rewind_error(&mut producer, &consumer).await?;
    expect_rewind_error(&mut producer, &consumer).await?;
    assert_eq!(consumer.commit().await, Err(GroupError::RewindRequired));
    consumer.close().await?;
    assert_eq!(next(&mut scenario.consumer("g").await?).await?.offset, 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn first_transaction_blocks_plain_commits_of_its_client() -> Result<()> {
    let scenario = Scenario::start().await?;
    let mut producer = scenario.producer("p").await?;
    let mut consumer = scenario.consumer("g").await?;
    next(&mut consumer).await?;
    JoinSet::from_iter([async move { drop(producer.begin()) }]).join_all().await;
    assert_eq!(consumer.commit().await, Err(GroupError::RewindRequired));
    consumer.rewind().await?;
    assert_eq!(next(&mut consumer).await?.offset, 0);

    let other = Client::connect(scenario.broker.grpc_address()).await?;
    let mut unrelated = other.producer().transactional("unrelated").build().await?;
    drop(unrelated.begin());
    Ok(consumer.commit().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn abort_needs_no_second_rewind_and_none_without_input() -> Result<()> {
    let scenario = Scenario::start().await?;
    let mut producer = scenario.producer("p").await?;
    let mut consumer = scenario.consumer("g").await?;
    next(&mut consumer).await?;
    commit(&mut producer, &consumer).await?;
    producer.begin().abort().await?;
    next(&mut consumer).await?;
    commit(&mut producer, &consumer).await?;

    next(&mut consumer).await?;
    let transaction = producer.begin();
    consumer.rewind().await?;
    drop(transaction);
    assert_eq!(next(&mut consumer).await?.offset, 2);
    commit(&mut producer, &consumer).await?;

    next(&mut consumer).await?;
    producer.begin().abort().await?;
    consumer.skip_rewind();
    commit(&mut producer, &consumer).await?;
    consumer.rewind().await?;
    assert_eq!(next(&mut consumer).await?.offset, 4);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn two_consumers_of_one_producer_rewind_once_each() -> Result<()> {
    let scenario = Scenario::start().await?;
    let mut producer = scenario.producer("p").await?;
    let mut consumers = [scenario.consumer("a").await?, scenario.consumer("b").await?];
    for consumer in &mut consumers {
        next(consumer).await?;
    }
    drop(producer.begin());
    for consumer in &mut consumers {
        expect_rewind_error(&mut producer, consumer).await?;
        consumer.rewind().await?;
        assert_eq!(next(consumer).await?.offset, 0);
    }
    for consumer in &consumers {
        commit(&mut producer, consumer).await?;
    }
    Ok(())
}

//! Transactions through the Rust client and the command line, against real brokers.

mod command_line;
mod deletion;
#[path = "../../client/examples/exactly_once.rs"]
mod exactly_once;
mod failover;
mod last_records;
mod offsets;
mod producer;

use anyhow::{Context as _, Result, ensure};
use cairn_client::{Client, Isolation, NewTopic, Record, StartAt, Transaction, TransactionalProducer};
use cairn_tests::{fixture::Fixture, process::BrokerProcess, waiting::eventually};
use std::time::Duration;

/// Long enough for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);

/// One broker with the topics "in" and "out", each with two partitions.
struct Scenario {
    client: Client,
    broker: BrokerProcess,
    fixture: Fixture,
}

impl Scenario {
    async fn start() -> Result<Self> {
        let fixture = crate::fixture()?;
        let broker = fixture.broker().expecting_warning("transaction").start()?;
        let client = Client::connect(broker.grpc_address()).await?;
        create_topics(&client).await?;
        Ok(Self { client, broker, fixture })
    }

    async fn producer(&self, id: &str) -> Result<TransactionalProducer> {
        Ok(self.client.producer().transactional(id).build().await?)
    }
}

async fn create_topics(client: &Client) -> Result<()> {
    for topic in ["in", "out"] {
        client.admin().create_topic(NewTopic::named(topic).partitions(2)).await?;
    }
    Ok(())
}

fn record(topic: &str, partition: u32, value: &str) -> Record {
    Record::to(topic).partition(partition).value_copy(value)
}

/// Begins a transaction whose `values` are in the log of "out", in alternating partitions.
async fn written<'a>(producer: &'a mut TransactionalProducer, values: &[&str]) -> Result<Transaction<'a>> {
    let mut transaction = producer.begin();
    for (index, value) in (0..).zip(values) {
        transaction.send(record("out", index % 2, value)).await?;
    }
    transaction.flush().await?;
    Ok(transaction)
}

/// Returns the sorted values that a consumer of "out" can read now.
async fn readable(client: &Client, isolation: Isolation) -> Result<Vec<String>> {
    let consumer = client.consumer().assign_all("out").from(StartAt::Beginning);
    let mut consumer = consumer.isolation(isolation).build().await?;
    let mut values = Vec::new();
    while (0..2).any(|partition| consumer.position("out", partition) < consumer.end_offset("out", partition))
    {
        for record in tokio::time::timeout(TIMEOUT, consumer.next_batch()).await?.context("closed")?? {
            values.push(record?.value_str()?.context("a value")?.to_owned());
        }
    }
    values.sort();
    Ok(values)
}

/// Waits until no transaction is open in a partition.
async fn wait_for_markers(client: &Client) -> Result<()> {
    eventually("all markers", async || {
        let ends = client.admin().list_offsets("out", &[0, 1], cairn_client::OffsetAt::Latest).await?;
        let stable = client.admin().last_stable_offsets("out", &[0, 1]).await?;
        let is_stable = ends.iter().zip(stable).all(|(end, stable)| end.offset <= stable.offset);
        Ok((is_stable && client.admin().open_transactions().await?.is_empty()).then_some(()))
    })
    .await
}

/// Waits until no transaction is open, and checks the sorted values that a read_committed consumer of "out" receives.
async fn expect_committed(client: &Client, expected: &[&str]) -> Result<()> {
    wait_for_markers(client).await?;
    let found = readable(client, Isolation::ReadCommitted).await?;
    ensure!(found == expected, "read {found:?}, expected {expected:?}");
    Ok(())
}

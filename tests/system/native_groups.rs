//! Tests consumer groups of the Rust client and the command line with real processes. Members join, leave and are killed,
//! and so is the broker. Every record must be read at least once, and each partition in order.

mod administration;
mod assignment;
mod delete_offsets;
mod with_kafka;

use crate::fixture;
use anyhow::{Context as _, Result, ensure};
use cairn_client::{Client, GroupConsumer, GroupConsumerBuilder, GroupEvent, NewTopic, Record};
use cairn_tests::{fixture::Fixture, process::BrokerProcess};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

const TOPIC: &str = "shared";
const GROUP: &str = "readers";
const PARTITIONS: u32 = 6;
/// A timeout that is long enough for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Broker options that allow short sessions and keep the offsets topic small, so that it loads quickly at startup.
const SHORT_TIMEOUTS: [&str; 4] =
    ["--group-session-timeout-min-ms", "1000", "--offsets-topic-partitions", "3"];
const SESSION_TIMEOUT: Duration = Duration::from_secs(6);

fn start(fixture: &Fixture, address: Option<&str>) -> Result<BrokerProcess> {
    let command =
        SHORT_TIMEOUTS.iter().fold(fixture.small_broker(), |command, argument| command.argument(*argument));
    tokio::task::block_in_place(|| match address {
        Some(address) => command.start_at(address),
        None => command.start_restartable(),
    })
}

async fn client(broker: &BrokerProcess) -> Result<Client> {
    let client = Client::connect(broker.grpc_address()).await?;
    client.admin().create_topic(NewTopic::named(TOPIC).partitions(PARTITIONS)).await?;
    Ok(client)
}

fn member(client: &Client) -> GroupConsumerBuilder {
    let member = client.consumer().group(GROUP).topics([TOPIC]);
    member.session_timeout(SESSION_TIMEOUT).auto_commit(Duration::from_millis(200))
}

/// Sends the numbers `from..to` to every partition and waits for the acknowledgements. Each number equals its offset.
async fn produce(client: &Client, from: i64, to: i64) -> Result<()> {
    let producer = client.producer().build().await?;
    let mut deliveries = Vec::new();
    for number in from..to {
        for partition in 0..PARTITIONS {
            let record = Record::to(TOPIC).partition(partition).value(number.to_string());
            deliveries.push((number, producer.send(record).await?));
        }
    }
    for (number, delivery) in deliveries {
        ensure!(delivery.await?.offset == number, "record {number} has the wrong offset");
    }
    Ok(())
}

/// Tracks what each consumer has read.
#[derive(Debug, Default)]
struct Reads {
    /// The offsets read from each partition.
    seen: BTreeMap<u32, BTreeSet<i64>>,
    /// The latest offset that each consumer has read from each partition since it was assigned.
    latest: BTreeMap<(usize, u32), i64>,
    /// The partitions that each consumer had revoked or lost.
    revoked: BTreeMap<usize, Vec<u32>>,
}

impl Reads {
    fn record(&mut self, reader: usize, partition: u32, offset: i64) -> Result<()> {
        if let Some(latest) = self.latest.insert((reader, partition), offset) {
            ensure!(
                offset == latest + 1,
                "reader {reader} read {offset} of partition {partition} after {latest}"
            );
        }
        self.seen.entry(partition).or_default().insert(offset);
        Ok(())
    }

    fn handle(&mut self, reader: usize, event: &GroupEvent) -> Result<()> {
        match event {
            GroupEvent::Record(record) => {
                let value = std::str::from_utf8(record.value.as_deref().context("a value")?)?;
                ensure!(value == record.offset.to_string(), "{value} at offset {}", record.offset);
                self.record(reader, record.partition, record.offset)?;
            }
            GroupEvent::Revoked(partitions) | GroupEvent::Lost(partitions) => {
                let numbers = partitions.iter().map(|entry| entry.partition);
                self.revoked.entry(reader).or_default().extend(numbers.clone());
                for partition in numbers {
                    self.latest.remove(&(reader, partition));
                }
            }
            GroupEvent::Assigned(_) => {}
        }
        Ok(())
    }

    /// Returns whether all offsets below `to` have been read from every partition.
    fn is_complete(&self, to: i64) -> bool {
        let all = |partition| {
            self.seen.get(&partition).is_some_and(|seen| (0..to).all(|offset| seen.contains(&offset)))
        };
        (0..PARTITIONS).all(all)
    }
}

/// Returns the next event of any member, with that member's index.
async fn next_group_event(members: &mut [GroupConsumer]) -> Result<(usize, GroupEvent)> {
    let events: Vec<_> = members.iter_mut().map(|member| Box::pin(member.next_event())).collect();
    let mut events = events;
    let (reader, event) = std::future::poll_fn(|context| {
        for (reader, event) in events.iter_mut().enumerate() {
            if let std::task::Poll::Ready(event) = event.as_mut().poll(context) {
                return std::task::Poll::Ready((reader, event));
            }
        }
        std::task::Poll::Pending
    })
    .await;
    Ok((reader, event.context("the client is closed")??))
}

/// Reads with all members until `done`.
async fn read(
    members: &mut [GroupConsumer],
    reads: &mut Reads,
    mut done: impl FnMut(&Reads, &[GroupConsumer]) -> bool,
) -> Result<()> {
    let reading = async {
        while !done(reads, members) {
            // Use a short timeout, because a member's state can change without an event.
            if let Ok(next) =
                tokio::time::timeout(Duration::from_millis(100), next_group_event(members)).await
            {
                let (reader, event) = next?;
                reads.handle(reader, &event)?;
            }
        }
        Ok(())
    };
    let outcome = tokio::time::timeout(TIMEOUT, reading).await;
    outcome.with_context(|| format!("timed out; {reads:?}"))?
}

/// Commits every returned record, including the last one, and leaves the group.
async fn commit_and_close(member: GroupConsumer) -> Result<()> {
    member.commit().await?;
    Ok(member.close().await?)
}

/// The number of partitions assigned to each member.
fn assignment_sizes(members: &[GroupConsumer]) -> Vec<usize> {
    members.iter().map(|member| member.assignment().len()).collect()
}

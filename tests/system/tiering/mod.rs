//! Tiered storage with real brokers, and a folder as their store.

mod consent;
mod elastic;
mod erasure;
mod faults;
mod queues;
mod reads;
mod restore;
mod retention;
mod sealed;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use cairn_client::{Client, NewTopic, Record};
use cairn_proto::kafka::list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use cairn_tests::{
    cluster::{Cluster, ClusterOptions},
    command_line::CommandLine,
    fixture::Fixture,
    kafka::KafkaConnection,
    reading::read_all,
    waiting::eventually,
};
use std::{
    fs,
    ops::Range,
    path::{Path, PathBuf},
};
use tokio::task::block_in_place;

/// The timestamps that request these offsets in `ListOffsets`.
const EARLIEST: i64 = -2;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;

/// A cluster with a store.
struct Tiered {
    client: Client,
    cluster: Cluster,
    /// The store's folder.
    bucket: PathBuf,
    fixture: Fixture,
}

impl Tiered {
    /// Starts brokers with these flags, which may replace those of [`options`].
    async fn start(brokers: u8, flags: &[(&str, &str)]) -> Result<Self> {
        let fixture = crate::fixture()?;
        let bucket = fixture.path().join("bucket");
        fs::create_dir(&bucket)?;
        let mut options = options(brokers, &bucket);
        options.arguments.retain(|(name, _)| flags.iter().all(|(flag, _)| flag != name));
        let options = flags.iter().fold(options, |all, (name, value)| all.argument(name, value));
        let cluster = block_in_place(|| Cluster::start(&fixture, &options))?;
        Ok(Self { client: cluster.client().await?, cluster, bucket, fixture })
    }

    fn cairn(&self) -> CommandLine {
        CommandLine::new(crate::programs::cairn(), self.cluster.addresses().join(","))
    }

    /// Moves the store's folder away, or back.
    fn set_store_up(&self, is_up: bool) -> Result<()> {
        let away = self.fixture.path().join("bucket-away");
        Ok(if is_up { fs::rename(away, &self.bucket) } else { fs::rename(&self.bucket, away) }?)
    }

    /// Returns the leader's response to `ListOffsets`.
    async fn offset(&self, topic: &str, partition: u32, timestamp: i64) -> Result<i64> {
        let partition_index = partition.try_into()?;
        let partitions = vec![ListOffsetsPartition {
            partition_index,
            current_leader_epoch: -1,
            timestamp,
            ..Default::default()
        }];
        let topics = vec![ListOffsetsTopic { name: topic.into(), partitions }];
        let request = ListOffsetsRequest { replica_id: -1, isolation_level: 0, topics, ..Default::default() };
        eventually("a leader returns the offset", async || {
            for broker in self.cluster.ids().into_iter().filter_map(|id| self.cluster.broker(id).ok()) {
                let response = KafkaConnection::open(broker.kafka_address()).await?.call(9, &request).await?;
                let found = &response.topics[0].partitions[0];
                if found.error_code.is_none() {
                    return Ok(Some(found.offset));
                }
            }
            Ok(None)
        })
        .await
    }

    /// Waits until the store has every offset below `end`.
    async fn wait_uploaded(&self, topic: &str, partition: u32, end: i64) -> Result<()> {
        let poll =
            async || Ok((self.offset(topic, partition, LATEST_TIERED).await? + 1 >= end).then_some(()));
        eventually("the records are uploaded", poll).await
    }

    /// Waits until the leader has deleted its copy of every offset below `end`. Returns the local start.
    async fn wait_remote_only(&self, topic: &str, partition: u32, end: i64) -> Result<i64> {
        let poll = async || {
            Ok(Some(self.offset(topic, partition, EARLIEST_LOCAL).await?).filter(|start| *start >= end))
        };
        eventually("the local records are deleted", poll).await
    }
}

/// Options for brokers that upload to `bucket` promptly, and may log warnings.
fn options(brokers: u8, bucket: &Path) -> ClusterOptions {
    ClusterOptions::of(brokers)
        .expecting_warnings()
        .argument("--remote-store", &format!("file://{}", bucket.display()))
        .argument("--remote-upload-interval-ms", "200")
}

/// A topic with one partition, which keeps at most two segments of 16 numbered records once they are uploaded.
fn tiered_topic(name: &str) -> NewTopic {
    NewTopic::named(name)
        .partitions(1)
        .config("remote.storage.enable", "true")
        .config("segment.bytes", "65536")
        .config("local.retention.bytes", "1")
}

/// The value of a numbered record: the number in eight digits, and text that does not compress. It has 4,000 bytes.
fn value(number: i64) -> Bytes {
    use rand::{RngExt as _, SeedableRng as _, distr::Alphanumeric, rngs::StdRng};
    let padding = StdRng::seed_from_u64(number.unsigned_abs()).sample_iter(Alphanumeric);
    format!("{number:08}").bytes().chain(padding).take(4000).collect()
}

/// Writes numbered records, in batches of up to eight.
async fn produce(client: &Client, topic: &str, partition: u32, numbers: Range<i64>) -> Result<()> {
    let producer = client.producer().build().await?;
    for batch in numbers.collect::<Vec<_>>().chunks(8) {
        let mut deliveries = Vec::new();
        for number in batch {
            deliveries
                .push(producer.send(Record::to(topic).partition(partition).value(value(*number))).await?);
        }
        for delivery in deliveries {
            delivery.await?;
        }
    }
    Ok(())
}

/// Checks that every partition has exactly these numbered records, each at the offset of its number.
async fn expect_records(client: &Client, topic: &str, numbers: Range<i64>) -> Result<()> {
    let partitions = client.admin().describe_topic(topic).await?.summary.partitions;
    let mut expected = vec![numbers; partitions as usize];
    for record in read_all(client, topic).await? {
        let number = expected[record.partition as usize].next().context("there are too many records")?;
        ensure!(record.offset == number, "read offset {} instead of {number}", record.offset);
        ensure!(record.value == Some(value(number)), "the record at offset {number} has another value");
    }
    ensure!(expected.iter().all(Range::is_empty), "records are missing: {expected:?}");
    Ok(())
}

//! Tests the real broker's Kafka listener with a raw client that sends exactly the requests that each test builds.

mod bad_input;
mod compaction;
mod configs;
mod consumer_groups;
mod consuming;
mod discovery;
mod earlier_versions;
mod groups;
mod idle;
mod invalid_requests;
mod limits;
mod log_dirs;
mod partitions;
mod pipelined_commits;
mod producing;
mod sequences;
mod share_groups;
mod share_members;
mod topics;
mod transactions;
mod traps;
mod wide_fetches;

use anyhow::Result;
use bytes::Bytes;
use cairn_proto::{
    kafka::ApiKey,
    record::{BatchOptions, Compression},
};
use cairn_tests::{
    fixture::{Fixture, stop_cleanly},
    kafka::KafkaConnection,
    process::BrokerProcess,
    wire,
};

/// The APIs for records, topics, classic groups and the cluster. A random request of another API may start a login, change a
/// permission or wait for a group, so only `bad_input` sends those.
const CORE_APIS: &[ApiKey] = &[
    ApiKey::Produce,
    ApiKey::Fetch,
    ApiKey::ListOffsets,
    ApiKey::Metadata,
    ApiKey::OffsetCommit,
    ApiKey::OffsetFetch,
    ApiKey::FindCoordinator,
    ApiKey::JoinGroup,
    ApiKey::Heartbeat,
    ApiKey::LeaveGroup,
    ApiKey::SyncGroup,
    ApiKey::DescribeGroups,
    ApiKey::ListGroups,
    ApiKey::ApiVersions,
    ApiKey::CreateTopics,
    ApiKey::DeleteTopics,
    ApiKey::DeleteRecords,
    ApiKey::InitProducerId,
    ApiKey::OffsetForLeaderEpoch,
    ApiKey::DescribeConfigs,
    ApiKey::AlterConfigs,
    ApiKey::DescribeLogDirs,
    ApiKey::CreatePartitions,
    ApiKey::DeleteGroups,
    ApiKey::ElectLeaders,
    ApiKey::IncrementalAlterConfigs,
    ApiKey::AlterPartitionReassignments,
    ApiKey::ListPartitionReassignments,
    ApiKey::OffsetDelete,
    ApiKey::DescribeQuorum,
    ApiKey::DescribeCluster,
    ApiKey::DescribeProducers,
    ApiKey::DescribeTopicPartitions,
];

/// A running broker and a Kafka connection to it.
struct TestServer {
    fixture: Fixture,
    broker: BrokerProcess,
    kafka: KafkaConnection,
}

impl TestServer {
    async fn start() -> Result<Self> {
        Self::start_with(&[]).await
    }

    async fn start_with(arguments: &[&str]) -> Result<Self> {
        let fixture = crate::fixture()?;
        // Many tests send unsupported and malformed requests on purpose, and some let a queue's records die.
        let command = fixture
            .small_broker()
            .expecting_warning("; the client id is")
            .expecting_warning("invalid frame length")
            .expecting_warning("queue_records_dead");
        let command = arguments.iter().fold(command, |command, argument| command.argument(*argument));
        let broker = tokio::task::block_in_place(|| command.start())?;
        let kafka = KafkaConnection::open(broker.kafka_address()).await?;
        Ok(Self { fixture, broker, kafka })
    }

    /// Opens another connection.
    async fn connect(&self) -> Result<KafkaConnection> {
        KafkaConnection::open(self.broker.kafka_address()).await
    }

    async fn stop(self) -> Result<()> {
        let Self { fixture, broker, kafka } = self;
        drop(kafka);
        tokio::task::block_in_place(|| {
            stop_cleanly(broker)?;
            fixture.verify_clean()
        })
    }
}

/// A batch of these values.
fn batch(values: &[&[u8]]) -> Result<Bytes> {
    Ok(wire::batch(BatchOptions::default(), values)?.into())
}

fn compressed(compression: Compression, values: &[&[u8]]) -> Result<Bytes> {
    Ok(wire::batch(BatchOptions { compression, ..BatchOptions::default() }, values)?.into())
}

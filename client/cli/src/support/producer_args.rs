//! Producer options shared by `produce` and `bench produce`, and the code that builds a producer from them.

use crate::support::{
    failure::Failure,
    values::{self, DurationArg},
};
use cairn_client::{Acks, Client, Compression, Partitioner, Producer};
use clap::{Args, ValueEnum};
use std::time::Duration;

/// What must have happened before a record counts as acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum AcksOption {
    /// Wait until every in-sync replica has stored the record durably; retries create no duplicates.
    #[default]
    #[value(alias = "-1")]
    All,
    /// Wait for the leader only; a retry may create a duplicate.
    #[value(alias = "1")]
    Leader,
    /// Do not wait for an acknowledgement.
    #[value(alias = "0")]
    None,
}

/// How batches are compressed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum CompressionOption {
    /// No compression.
    #[default]
    None,
    /// gzip
    Gzip,
    /// Snappy
    Snappy,
    /// LZ4
    Lz4,
    /// Zstandard
    Zstd,
}

/// How a key selects its partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum PartitionerOption {
    /// As Kafka's Java client, franz-go and Cairn's own APIs
    #[default]
    #[value(alias = "murmur2_random")]
    Murmur2,
    /// As librdkafka, and the clients that wrap it
    #[value(alias = "consistent_random")]
    Crc32,
    /// As Sarama
    #[value(alias = "fnv1a_random")]
    Fnv1a,
}

/// Options of a producer.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct SendingArgs {
    /// Acknowledgement level, also as -1, 1 or 0; leader and none disable idempotence
    #[arg(
        long,
        value_enum,
        ignore_case = true,
        allow_negative_numbers = true,
        default_value_t,
        value_name = "all|leader|none"
    )]
    pub(crate) acks: AcksOption,
    /// Compression codec for batches
    #[arg(short = 'z', long, value_enum, ignore_case = true, default_value_t, value_name = "CODEC")]
    pub(crate) compression: CompressionOption,
}

/// Additional producer options that only `produce` accepts.
#[derive(Clone, Copy, Debug, Default, Args)]
pub(crate) struct BatchingArgs {
    /// Hash that selects a key's partition; use the same one as the topic's other producers
    #[arg(
        long,
        value_enum,
        ignore_case = true,
        default_value_t,
        value_name = "HASH",
        conflicts_with_all = ["partition", "keep_partitions", "expect_offset"]
    )]
    pub(crate) partitioner: PartitionerOption,
    /// Milliseconds that a record waits for its batch to fill [default: 0 while no request is in flight, otherwise 5]
    #[arg(long, value_name = "N", value_parser = linger)]
    pub(crate) linger_ms: Option<Duration>,
    /// Send a batch once it reaches this many bytes [default: 262144]
    #[arg(long, value_name = "N", value_parser = |text: &str| values::size(text, 1..=16_777_216))]
    pub(crate) batch_bytes: Option<u32>,
    /// Time limit from reading a record to its acknowledgement, including retries [default: 2m]
    #[arg(long, value_name = "DURATION")]
    pub(crate) delivery_timeout: Option<DurationArg>,
}

fn linger(text: &str) -> Result<Duration, String> {
    values::duration(text, Duration::from_millis(1), Duration::ZERO..=Duration::from_secs(600))
}

impl SendingArgs {
    /// Builds a producer with these options.
    pub(crate) async fn producer(
        &self,
        client: &Client,
        batching: BatchingArgs,
    ) -> Result<Producer, Failure> {
        let acks = match self.acks {
            AcksOption::All => Acks::All,
            AcksOption::Leader => Acks::Leader,
            AcksOption::None => Acks::None,
        };
        let compression = match self.compression {
            CompressionOption::None => Compression::None,
            CompressionOption::Gzip => Compression::Gzip,
            CompressionOption::Snappy => Compression::Snappy,
            CompressionOption::Lz4 => Compression::Lz4,
            CompressionOption::Zstd => Compression::Zstd,
        };
        let partitioner = match batching.partitioner {
            PartitionerOption::Murmur2 => Partitioner::murmur2(),
            PartitionerOption::Crc32 => Partitioner::crc32(),
            PartitionerOption::Fnv1a => Partitioner::fnv1a(),
        };
        let idempotent = self.acks == AcksOption::All;
        let mut builder = client
            .producer()
            .acks(acks)
            .idempotent(idempotent)
            .compression(compression)
            .partitioner(partitioner);
        if let Some(linger) = batching.linger_ms {
            builder = builder.linger(linger);
        }
        if let Some(batch_bytes) = batching.batch_bytes.and_then(|bytes| usize::try_from(bytes).ok()) {
            builder = builder.batch_bytes(batch_bytes);
        }
        if let Some(DurationArg(timeout)) = batching.delivery_timeout {
            builder = builder.delivery_timeout(timeout);
        }
        Ok(builder.build().await?)
    }
}

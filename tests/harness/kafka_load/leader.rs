//! The connection to a partition's leader, discovered through any broker.

use crate::kafka::{KafkaConnection, metadata_request};
use anyhow::{Context as _, Result, bail, ensure};
use cairn_proto::kafka::metadata::MetadataResponse;
use std::{sync::Arc, time::Duration};
use tokio::time::timeout;

/// After this timeout the client tries another broker. That is safe because requests can be retried.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
const VERSION: i16 = 12;

/// The last known leader of one partition.
#[derive(Debug)]
pub(super) struct Leader {
    addresses: Arc<[String]>,
    pub(super) topic: Arc<str>,
    pub(super) partition: u32,
    connection: Option<KafkaConnection>,
    /// The highest leader epoch seen. Metadata with a lower epoch is stale and ignored.
    epoch: i32,
    /// Index of the next broker to query.
    next: usize,
}

impl Leader {
    pub(super) fn of(addresses: Arc<[String]>, topic: Arc<str>, partition: u32) -> Self {
        Self { addresses, topic, partition, connection: None, epoch: -1, next: 0 }
    }

    /// Returns the current connection, or looks up the leader and connects to it.
    pub(super) async fn connection(&mut self) -> Result<&mut KafkaConnection> {
        if self.connection.is_none() {
            self.connection = Some(timeout(LOOKUP_TIMEOUT, self.find()).await.context("no response")??);
        }
        self.connection.as_mut().context("just made")
    }

    /// The epoch of the connected leader.
    pub(super) fn epoch(&self) -> i32 {
        self.epoch
    }

    /// Drops the connection, so that the next request looks up the leader again.
    pub(super) fn disconnect(&mut self) {
        self.connection = None;
    }

    async fn find(&mut self) -> Result<KafkaConnection> {
        let address = self.addresses.get(self.next % self.addresses.len()).context("no address")?;
        self.next += 1;
        let mut bootstrap = KafkaConnection::open(address).await?;
        let known: MetadataResponse = bootstrap.call(VERSION, &metadata_request(&self.topic, false)).await?;
        let partitions = known.topics.iter().flat_map(|topic| &topic.partitions);
        let wanted = i32::try_from(self.partition)?;
        let partition = partitions.into_iter().find(|partition| partition.partition_index == wanted);
        let partition = partition.context("no such partition there")?;
        ensure!(partition.leader_epoch >= self.epoch, "stale leader epoch");
        self.epoch = partition.leader_epoch;
        let leader = partition.leader_id;
        match known.brokers.iter().find(|broker| broker.node_id == leader) {
            Some(broker) => KafkaConnection::open(&format!("{}:{}", broker.host, broker.port)).await,
            None => bail!("no leader"),
        }
    }
}

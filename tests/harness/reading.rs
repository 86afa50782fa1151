//! Reads back a whole topic with the Rust client.

use anyhow::Context as _;
use cairn_client::{Client, ConsumedRecord, OffsetAt, StartAt};
use std::time::Duration;

/// Maximum time without read progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// Reads all records that a topic currently holds.
///
/// # Errors
/// A read fails, or the consumer stalls before the end.
pub async fn read_all(client: &Client, topic: &str) -> anyhow::Result<Vec<ConsumedRecord>> {
    let count = client.admin().describe_topic(topic).await?.summary.partitions;
    let partitions: Vec<u32> = (0..count).collect();
    let ends = client.admin().list_offsets(topic, &partitions, OffsetAt::Latest).await?;
    let mut consumer = client.consumer().assign_all(topic).from(StartAt::Beginning).build().await?;
    let mut records = Vec::new();
    while ends.iter().any(|end| consumer.position(topic, end.partition) < end.offset) {
        let next = tokio::time::timeout(STALL_TIMEOUT, consumer.next_batch()).await;
        let run = next.context("the consumer stalled")?.context("the client is closed")??;
        for record in run {
            records.push(record?);
        }
    }
    Ok(records)
}

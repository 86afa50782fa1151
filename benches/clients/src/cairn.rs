//! Produces and consumes a workload with `cairn-client`.

use crate::workload::{BATCH_BYTES, LINGER, TURN_TIMEOUT, Workload};
use anyhow::{Context as _, Result};
use cairn_client::{Client, Delivery, Record};
use std::{collections::VecDeque, sync::Arc};

/// Produces with the defaults of `acks=all` and idempotence, and awaits every delivery.
pub(crate) async fn produce(address: &str, topic: &str, workload: &Workload) -> Result<()> {
    let client = Client::connect(address).await?;
    let builder = client.producer().linger(LINGER).batch_bytes(BATCH_BYTES);
    let producer = builder.compression(workload.compression).build().await?;
    let topic = Arc::<str>::from(topic);
    let window = workload.window();
    let mut deliveries = VecDeque::<Delivery>::with_capacity(window);
    for (key, value) in workload.records() {
        if deliveries.len() == window
            && let Some(oldest) = deliveries.pop_front()
        {
            oldest.await?;
        }
        // Copies the key and the value, as librdkafka does.
        let record = Record::to(Arc::clone(&topic)).key_copy(key).value_copy(value);
        deliveries.push_back(producer.send(record).await?);
    }
    for delivery in deliveries {
        delivery.await?;
    }
    producer.close(TURN_TIMEOUT).await?;
    client.close().await;
    Ok(())
}

/// Consumes as the only member of a new group, with automatic commits.
pub(crate) async fn consume(address: &str, topic: &str, group: &str, workload: &Workload) -> Result<()> {
    let client = Client::connect(address).await?;
    let mut consumer = client.consumer().group(group).topics([topic]).build().await?;
    let mut tally = workload.tally();
    while !tally.is_complete() {
        let record = consumer.next_record().await.context("the consumer has ended")??;
        tally.add(record.key.as_deref(), record.value.as_deref())?;
    }
    consumer.close().await?;
    client.close().await;
    Ok(())
}

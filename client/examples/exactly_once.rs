//! Copies the values of one topic to another in upper case, exactly once. Each transaction holds the output records and
//! the input offsets, so the program can be killed at any time. Run several instances, each with its own name, to share
//! the partitions.
//!
//! `cargo run -p cairn-client --example exactly_once -- 127.0.0.1:9095 INPUT OUTPUT INSTANCE`

use cairn_client::{
    Client, ConsumedRecord, Error, GroupConsumer, GroupEvent, Record, TransactionError, TransactionalProducer,
};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// A transaction takes at most this many input records.
const BATCH_RECORDS: usize = 500;
/// How long a batch waits for more records after its first.
const BATCH_WAIT: Duration = Duration::from_millis(50);

#[cfg_attr(test, allow(dead_code, reason = "a system test includes this file and calls `run`"))]
#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [address, input, output, instance] = arguments.as_slice() else {
        return Err("usage: exactly_once ADDRESS INPUT OUTPUT INSTANCE".into());
    };
    let client = Client::connect(address).await?;
    Ok(run(&client, input, output, instance).await?)
}

/// Processes records until the client is closed or an error is permanent.
pub(crate) async fn run(client: &Client, input: &str, output: &str, instance: &str) -> Result<(), Error> {
    let group = format!("{input}-to-{output}");
    // This aborts the transaction that the previous run of this instance left open.
    let mut producer = client.producer().transactional(format!("{group}-{instance}")).build().await?;
    // With an instance id, a restarted instance gets its partitions back at once.
    let consumer = client.consumer().group(group).topics([input]).instance_id(instance);
    let mut consumer = consumer.manual_commit().build().await?;
    while let Some(batch) = next_batch(&mut consumer).await? {
        let mut result = process(&mut producer, &consumer, &batch, output).await;
        while matches!(result, Err(TransactionError::OutcomeUnknown { .. })) {
            tokio::time::sleep(Duration::from_secs(1)).await;
            result = producer.retry_commit().await;
        }
        match result {
            // Nothing was committed, so the consumer must return the same records again.
            Err(TransactionError::Aborted { .. }) => consumer.rewind().await?,
            result => result?,
        }
    }
    Ok(())
}

/// Collects the input of one transaction. Returns `None` once the client is closed.
async fn next_batch(consumer: &mut GroupConsumer) -> Result<Option<Vec<ConsumedRecord>>, Error> {
    let mut batch = Vec::new();
    let mut deadline = Instant::now();
    while batch.len() < BATCH_RECORDS {
        let event = if batch.is_empty() {
            consumer.next_event().await
        } else {
            let Ok(event) = timeout_at(deadline, consumer.next_event()).await else { break };
            event
        };
        match event.transpose()? {
            Some(GroupEvent::Record(record)) => {
                if batch.is_empty() {
                    deadline = Instant::now() + BATCH_WAIT;
                }
                batch.push(record);
            }
            // Commit now: the next call to the consumer releases the partitions.
            Some(GroupEvent::Revoked(_)) => break,
            // If records of lost partitions are in the batch, `commit_offsets` aborts the transaction.
            Some(GroupEvent::Assigned(_) | GroupEvent::Lost(_)) => {}
            None => return Ok(None),
        }
    }
    Ok(Some(batch))
}

/// Writes the results of a batch and the consumer's offsets in one transaction.
async fn process(
    producer: &mut TransactionalProducer,
    consumer: &GroupConsumer,
    batch: &[ConsumedRecord],
    output: &str,
) -> Result<(), TransactionError> {
    let mut transaction = producer.begin();
    for record in batch {
        let value = record.value.as_deref().unwrap_or_default().to_ascii_uppercase();
        transaction.send(Record::to(output).value(value)).await?;
    }
    transaction.commit_offsets(consumer).await?;
    transaction.commit().await
}

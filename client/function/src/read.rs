//! Reads the committed definitions and status of a pool.

use crate::PoolError;
use cairn_client::{Client, ConsumeError, Consumer, OutOfRange, RecordRun, StartAt};
use cairn_pool::{DEFINITIONS_PARTITION, Pool, definitions_topic, status_topic};
use std::time::Duration;

/// How long a read waits for its next batch.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
pub(crate) const BUFFER_BYTES: usize = 4 << 20;

/// Reads a pool's definitions and status, with the errors that the caller may see. A pool that does not exist is empty.
///
/// # Errors
/// Fails if a topic cannot be read.
pub async fn read_pool(client: &Client, pool: &str) -> Result<Pool, PoolError> {
    let mut state = read_definitions(client, pool).await?;
    StatusReader::open(client, pool, &mut state).await?;
    // A failure must not hide the functions' states, and each error still has its summary.
    let _ = decrypt(client, &mut state, None).await;
    Ok(state)
}

/// Decrypts the errors and log lines of one function, or the errors of all if `function` is `None`. The texts of a function whose
/// input the caller may not read keep their summaries.
///
/// # Errors
/// Fails if no broker responds.
pub async fn decrypt(client: &Client, state: &mut Pool, function: Option<&str>) -> Result<(), PoolError> {
    let admin = client.admin();
    for batch in state.take_encrypted_texts(function) {
        let response = Box::pin(admin.decrypt_texts(batch.request())).await?;
        batch.on_decrypted(response);
    }
    Ok(())
}

/// Like [`read_pool`], without the status.
///
/// # Errors
/// Fails if the topic cannot be read.
pub async fn read_definitions(client: &Client, pool: &str) -> Result<Pool, PoolError> {
    read_definitions_before(client, pool, None).await
}

/// Reads the definitions before the offset `end`, or else up to the last stable offset.
pub(crate) async fn read_definitions_before(
    client: &Client,
    pool: &str,
    end: Option<i64>,
) -> Result<Pool, PoolError> {
    let topic = definitions_topic(pool);
    let mut state = Pool::default();
    let Some(mut consumer) = open(client, &topic, OutOfRange::Error).await? else { return Ok(state) };
    let end = end.or(consumer.end_offset(&topic, DEFINITIONS_PARTITION));
    while consumer.position(&topic, DEFINITIONS_PARTITION) < end {
        for record in next_run(&mut consumer, &topic).await? {
            let record = record?;
            state.apply_definition(record.key.as_deref(), record.value.as_deref());
        }
    }
    Ok(state)
}

/// Follows a pool's status topic.
#[derive(Debug)]
pub struct StatusReader(Consumer);

impl StatusReader {
    /// Applies the existing status records to `state`. Returns `None` if the pool has no status topic.
    ///
    /// # Errors
    /// Fails if the topic cannot be read.
    pub async fn open(client: &Client, pool: &str, state: &mut Pool) -> Result<Option<Self>, PoolError> {
        let topic = status_topic(pool);
        // Retention may delete the oldest records during the read.
        let Some(mut consumer) = open(client, &topic, OutOfRange::Earliest).await? else { return Ok(None) };
        let end = consumer.end_offset(&topic, 0);
        while consumer.position(&topic, 0) < end {
            apply_status(next_run(&mut consumer, &topic).await?, state)?;
        }
        Ok(Some(Self(consumer)))
    }

    /// Waits for further status records, and applies them to `state`. Cancel-safe.
    ///
    /// # Errors
    /// Fails if the topic cannot be read.
    pub async fn update(&mut self, state: &mut Pool) -> Result<(), PoolError> {
        apply_status(self.0.next_batch().await.unwrap_or(Err(ConsumeError::Closed))?, state)
    }
}

fn apply_status(run: RecordRun, state: &mut Pool) -> Result<(), PoolError> {
    for record in run {
        let record = record?;
        state.apply_status(record.key.as_deref(), record.value.as_deref(), record.timestamp_ms);
    }
    Ok(())
}

/// Starts a `read_committed` consumer at the beginning of partition 0. Returns `None` if the topic does not exist.
async fn open(client: &Client, topic: &str, policy: OutOfRange) -> Result<Option<Consumer>, PoolError> {
    let builder = client.consumer().assign(topic, [0]).from(StartAt::Beginning).out_of_range(policy);
    match Box::pin(builder.buffer_bytes(BUFFER_BYTES).build()).await {
        Err(ConsumeError::UnknownTopic { .. }) => Ok(None),
        consumer => Ok(Some(consumer?)),
    }
}

pub(crate) async fn next_run(consumer: &mut Consumer, topic: &str) -> Result<RecordRun, PoolError> {
    match tokio::time::timeout(READ_TIMEOUT, consumer.next_batch()).await {
        Ok(run) => Ok(run.unwrap_or(Err(ConsumeError::Closed))?),
        Err(_elapsed) => Err(PoolError::Timeout(topic.to_owned())),
    }
}

//! Serializes the changes to a pool's definitions.
//!
//! Every change takes over the pool's one transactional id, reads the definitions, and then writes in one transaction. If
//! another change starts in between, the coordinator fences this one, which starts again. A change therefore commits only if
//! the definitions that it read are still current.
//!
//! A function's group is outside that transaction. An interrupted deployment can leave a group without a function, and a
//! deployment that overtakes a deletion can lose its offsets, which stops the function. A killed editor's transaction stays
//! open until the next change or its timeout, and blocks redrives meanwhile.

use crate::{PoolError, read::read_definitions_before};
use cairn_client::{Client, GroupError, Record, Transaction, TransactionError, TransactionalProducer};
use cairn_pacing::Backoff;
use cairn_pool::{
    BARRIER_KEY, DEFINITIONS_PARTITION, Definition, Pool, TableDefinition, definitions_topic, deployer_id,
    table_key,
};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// A deployer that dies hides no committed change, because the next one aborts its transaction.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(300);
/// How long a change repeats after other changes have fenced it, or while the function's group has members.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(4));
/// How long a committed change waits to become visible to readers.
const VISIBILITY_TIMEOUT: Duration = Duration::from_secs(10);

/// One attempt to change a pool.
pub(crate) struct Editor<'a> {
    client: &'a Client,
    pool: &'a str,
    producer: TransactionalProducer,
}

impl<'a> Editor<'a> {
    /// Fences all earlier changes, and returns the definitions that they left.
    pub(crate) async fn open(client: &'a Client, pool: &'a str) -> Result<(Self, Pool), PoolError> {
        let builder = client.producer().transactional(deployer_id(pool));
        let mut producer = Box::pin(builder.transaction_timeout(TRANSACTION_TIMEOUT).build()).await?;
        let state = read_after_fencing(client, pool, &mut producer).await?;
        Ok((Self { client, pool, producer }, state))
    }

    /// Writes the chunks and the definition of the function `name` in one transaction. `None` deletes the definition.
    ///
    /// The definition gets the offset of the first chunk, if it has a module but no offset. `before_commit` runs once the
    /// leader has accepted the records, which shows that no other change had started by then.
    pub(crate) async fn commit(
        mut self,
        name: &str,
        mut definition: Option<Definition>,
        chunks: Vec<Record>,
        before_commit: impl Future<Output = Result<(), PoolError>>,
    ) -> Result<(), PoolError> {
        let mut transaction = self.producer.begin();
        let first_chunk = write(&mut transaction, chunks).await?;
        if let Some(definition) = definition.as_mut().filter(|definition| definition.spec.module().is_some())
        {
            definition.module_offset = definition.module_offset.or(first_chunk);
        }
        let record = definition_record(self.pool, name, definition.as_ref());
        let offset = write(&mut transaction, vec![record]).await?;
        if let Err(error) = before_commit.await {
            // The cause matters more than a failed abort, and the next change aborts the transaction too.
            let _ = transaction.abort().await;
            return Err(error);
        }
        let committed = transaction.commit().await;
        self.finish(committed, offset).await
    }

    /// Writes the definition of the table `name`. `None` deletes it.
    pub(crate) async fn commit_table(
        mut self,
        name: &str,
        definition: Option<&TableDefinition>,
    ) -> Result<(), PoolError> {
        let record = definition_record(self.pool, &table_key(name), None);
        let record = match definition {
            Some(definition) => record.value(definition.encode()),
            None => record,
        };
        let mut transaction = self.producer.begin();
        let offset = write(&mut transaction, vec![record]).await?;
        let committed = transaction.commit().await;
        self.finish(committed, offset).await
    }

    /// Resolves an unknown outcome, and waits until the record at `offset` is visible.
    async fn finish(
        &mut self,
        committed: Result<(), TransactionError>,
        offset: Option<i64>,
    ) -> Result<(), PoolError> {
        match committed {
            Err(TransactionError::OutcomeUnknown { .. }) => self.producer.retry_commit().await?,
            result => result?,
        }
        // The change is durable, whether or not the wait succeeds.
        let _ = timeout(VISIBILITY_TIMEOUT, wait_until_visible(self.client, self.pool, offset)).await;
        Ok(())
    }
}

/// Reads the definitions topic with everything that the predecessors of a new producer have committed.
///
/// A deposed leader may report an old end offset, but cannot acknowledge a write. The function therefore writes a record, aborts it,
/// and reads up to its offset.
async fn read_after_fencing(
    client: &Client,
    pool: &str,
    producer: &mut TransactionalProducer,
) -> Result<Pool, PoolError> {
    let mut transaction = producer.begin();
    let end = write(&mut transaction, vec![definition_record(pool, BARRIER_KEY, None)]).await?;
    transaction.abort().await?;
    read_definitions_before(client, pool, end).await
}

/// Waits for the commit marker, so that the caller's next command sees the change.
async fn wait_until_visible(client: &Client, pool: &str, offset: Option<i64>) {
    let admin = client.admin();
    let topic = definitions_topic(pool);
    while let Ok(stable) = admin.last_stable_offsets(&topic, &[DEFINITIONS_PARTITION]).await
        && stable.first().is_some_and(|stable| stable.offset <= offset)
    {
        sleep(Duration::from_millis(10)).await;
    }
}

fn definition_record(pool: &str, key: &str, definition: Option<&Definition>) -> Record {
    let record = Record::to(definitions_topic(pool)).partition(DEFINITIONS_PARTITION).key(key.to_owned());
    match definition {
        Some(definition) => record.value(definition.encode()),
        None => record,
    }
}

/// Sends the records and waits for their acknowledgements. Returns the offset of the first.
async fn write(transaction: &mut Transaction<'_>, records: Vec<Record>) -> Result<Option<i64>, PoolError> {
    let mut first = None;
    for record in records {
        let delivery = transaction.send_with_delivery(record).await?;
        first.get_or_insert(delivery);
    }
    transaction.flush().await?;
    let Some(first) = first else { return Ok(None) };
    Ok(Some(first.await.map_err(TransactionError::Produce)?.offset))
}

/// Repeats an idempotent change while a concurrent change or the function's last members are in its way.
pub(crate) async fn retrying<T, F>(mut attempt: impl FnMut() -> F) -> Result<T, PoolError>
where
    F: Future<Output = Result<T, PoolError>>,
{
    let deadline = Instant::now() + RETRY_TIMEOUT;
    let mut backoff = BACKOFF;
    loop {
        match Box::pin(attempt()).await {
            Err(
                PoolError::Transaction(TransactionError::Fenced { .. } | TransactionError::Aborted { .. })
                | PoolError::Group(GroupError::NotEmpty { .. }),
            ) if Instant::now() < deadline => {}
            result => return result,
        }
        // Without jitter, two changes could fence each other indefinitely.
        let mut random = [u8::MAX];
        let _ = aws_lc_rs::rand::fill(&mut random);
        sleep(backoff.next_delay() * u32::from(u8::from_le_bytes(random)) / 255).await;
    }
}

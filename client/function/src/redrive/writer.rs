//! Writes the records of retried letters, and the position after those letters, in one transaction.

use super::retry::Retry;
use crate::{
    PoolError,
    editor::{definition_record, read_after_fencing},
    records::Rejection,
};
use cairn_client::{Client, TransactionError, TransactionalProducer};
use cairn_pool::{Pool, RedrivePosition, redrive_id};
use std::time::Duration;

/// The most letters in one transaction.
pub(super) const LETTERS_MAX: usize = 1024;
/// The transaction of a killed redrive blocks the consumers of its topics for this long.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(20);
/// A redrive fails when this many consecutive transactions were aborted.
const ABORTS_MAX: u32 = 3;

/// The only producer that can move a function's redrive positions.
#[derive(Debug)]
pub(super) struct Writer {
    producer: TransactionalProducer,
    pool: String,
    /// The most letters in the next transaction.
    letters: usize,
}

impl Writer {
    /// Fences all earlier redrives of the function, and returns the pool with the positions that they left.
    pub(super) async fn open(client: &Client, pool: &str, name: &str) -> Result<(Self, Pool), PoolError> {
        let builder =
            client.producer().delivery_timeout(TRANSACTION_TIMEOUT).transactional(redrive_id(pool, name));
        let mut producer = Box::pin(builder.transaction_timeout(TRANSACTION_TIMEOUT).build()).await?;
        let state = Box::pin(read_after_fencing(client, pool, &mut producer)).await?;
        Ok((Self { producer, pool: pool.to_owned(), letters: LETTERS_MAX }, state))
    }

    /// Commits some of the first `retries`, and returns their number. It is zero only if there are none. `position_after` returns
    /// the position after that many, which is stored under `key`.
    ///
    /// If a topic rejects a record, the next transaction takes half of the letters, until one is left. That one gets other records.
    pub(super) async fn commit(
        &mut self,
        retries: &mut [Retry],
        key: &str,
        position_after: impl Fn(usize) -> RedrivePosition,
    ) -> Result<usize, PoolError> {
        let mut aborts = 0;
        loop {
            let count = retries.len().min(self.letters);
            let batch = retries.get_mut(..count).unwrap_or_default();
            let Err(error) = Box::pin(self.write(batch, key, position_after(count))).await else {
                self.letters = LETTERS_MAX.min(self.letters * 2);
                return Ok(count);
            };
            let can_continue = match (Rejection::of(&error), batch) {
                (Some(rejection), [retry]) => retry.on_rejection(&rejection.reason),
                (Some(_), _) => count > 1,
                (None, _) => {
                    aborts += 1;
                    error.retryable() && aborts < ABORTS_MAX
                }
            };
            if !can_continue {
                return Err(error.into());
            }
            self.letters = (count / 2).max(1);
        }
    }

    async fn write(
        &mut self,
        retries: &[Retry],
        key: &str,
        position: RedrivePosition,
    ) -> Result<(), TransactionError> {
        let mut transaction = self.producer.begin();
        for retry in retries {
            for record in retry.records() {
                transaction.send(record).await?;
            }
        }
        // An open transaction in the definitions topic delays the pool's changes, so it must not wait for a blocked output.
        transaction.flush().await?;
        transaction.send(definition_record(&self.pool, key, None).value(position.encode())).await?;
        match transaction.commit().await {
            Err(TransactionError::OutcomeUnknown { .. }) => self.producer.retry_commit().await,
            result => result,
        }
    }
}

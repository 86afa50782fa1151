//! Writes the records of retried letters, and the position after those letters, in one transaction.

use super::{marker, retry::Retry};
use crate::{PoolError, records::Rejection};
use cairn_client::{Client, GroupOffset, TransactionError, TransactionalProducer};
use std::time::Duration;

/// The most letters in one transaction.
pub(super) const LETTERS_MAX: usize = 1024;
/// The transaction of a killed redrive blocks the consumers of its topics for this long.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(20);
/// A redrive fails when this many consecutive transactions were aborted.
const ABORTS_MAX: u32 = 3;

/// Where the position of a function's redrives is stored.
#[derive(Debug)]
pub(super) struct Bookmark {
    pub(super) group: String,
    /// The dead-letter topic.
    pub(super) topic: String,
    /// Each offset has this as its metadata, because the topic may be recreated while a redrive runs.
    pub(super) topic_id: String,
}

impl Bookmark {
    /// Removes the group's offsets that belong to another topic.
    pub(super) fn select(&self, mut offsets: Vec<GroupOffset>) -> Vec<GroupOffset> {
        offsets.retain(|entry| entry.topic == self.topic && entry.metadata == self.topic_id);
        offsets
    }
}

/// The only producer that can move a function's redrive positions.
#[derive(Debug)]
pub(super) struct Writer {
    producer: TransactionalProducer,
    bookmark: Bookmark,
    /// The most letters in the next transaction.
    letters: usize,
    /// The last partition to which this writer has added its [marker].
    marked_partition: Option<u32>,
}

impl Writer {
    /// Fences all earlier redrives with this transactional id, and returns the position that they left.
    pub(super) async fn open(
        client: &Client,
        transactional_id: String,
        bookmark: Bookmark,
    ) -> Result<(Self, Vec<GroupOffset>), PoolError> {
        let builder = client.producer().delivery_timeout(TRANSACTION_TIMEOUT).transactional(transactional_id);
        let mut producer = Box::pin(builder.transaction_timeout(TRANSACTION_TIMEOUT).build()).await?;
        let offsets = Box::pin(producer.fetch_group_offsets(&bookmark.group, &bookmark.topic)).await?;
        let stored = bookmark.select(offsets);
        Ok((Self { producer, bookmark, letters: LETTERS_MAX, marked_partition: None }, stored))
    }

    pub(super) fn has_marked(&self, partition: u32) -> bool {
        self.marked_partition == Some(partition)
    }

    /// Writes the [marker] to a partition, once. It stores `position` first, so that a marker without a position means a lost one.
    pub(super) async fn mark(&mut self, partition: u32, position: &[i64]) -> Result<(), PoolError> {
        if self.has_marked(partition) {
            return Ok(());
        }
        Box::pin(self.commit(&mut [], |_| position.to_vec())).await?;
        let mut transaction = self.producer.begin();
        transaction.send(marker::record(&self.bookmark.topic, partition, &self.bookmark.group)).await?;
        transaction.flush().await?;
        transaction.abort().await?;
        self.marked_partition = Some(partition);
        Ok(())
    }

    /// Commits some of the first `retries`, and returns their number. It is zero only if there are none. `position_after` returns
    /// the position after that many.
    ///
    /// If a topic rejects a record, the next transaction takes half of the letters, until one is left. That one gets other records.
    pub(super) async fn commit(
        &mut self,
        retries: &mut [Retry],
        position_after: impl Fn(usize) -> Vec<i64>,
    ) -> Result<usize, PoolError> {
        let mut aborts = 0;
        loop {
            let count = retries.len().min(self.letters);
            let batch = retries.get_mut(..count).unwrap_or_default();
            let Err(error) = Box::pin(self.write(batch, position_after(count))).await else {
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

    async fn write(&mut self, retries: &[Retry], position: Vec<i64>) -> Result<(), TransactionError> {
        let Bookmark { group, topic, topic_id } = &self.bookmark;
        let mut offsets = Vec::new();
        for (partition, offset) in (0_u32..).zip(position) {
            offsets.push((topic.clone(), partition, offset, topic_id.clone()));
        }
        let mut transaction = self.producer.begin();
        for retry in retries {
            for record in retry.records() {
                transaction.send(record).await?;
            }
        }
        // A rejected record must be the error, because the caller then selects other records.
        transaction.flush().await?;
        transaction.set_group_offsets(group, offsets).await?;
        match transaction.commit().await {
            Err(TransactionError::OutcomeUnknown { .. }) => self.producer.retry_commit().await,
            result => result,
        }
    }
}

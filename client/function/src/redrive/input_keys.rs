//! Finds the last record that the input partition has for the key of a retried record.
//!
//! The first lookup reads the input from the retried record's timestamp on, for the keys of as
//! many of the remaining letters as fit in memory. Each later lookup for those keys reads only what the input has gained.

use super::{retry::Retry, stable_ranges};
use crate::{
    PoolError,
    letter::Letter,
    read::{BUFFER_BYTES, next_run},
};
use cairn_client::{AdminError, Client, ConsumedRecord, OffsetAt, StartAt};
use std::{
    collections::{BTreeMap, HashMap},
    ops::Range,
};

/// Limits the memory for the keys of letters that the redrive has yet to reach.
const KEYS_BYTES_MAX: usize = 16 << 20;
/// The cost of a key besides its content.
const ENTRY_BYTES: usize = 88;

/// A key's last record in the input.
#[derive(Clone, Copy, Debug)]
pub(super) struct Last {
    pub(super) offset: i64,
    pub(super) timestamp_ms: i64,
    pub(super) is_tombstone: bool,
    /// The offset from which all of the key's records have this timestamp.
    pub(super) tie_start: i64,
}

/// The tracked keys of one input partition.
#[derive(Debug)]
struct Keys {
    /// The next offset to read.
    next: i64,
    /// The lowest timestamp of the retried records, until `next` is moved back to it.
    since_ms: Option<i64>,
    last: HashMap<Vec<u8>, Option<Last>>,
}

/// The letters that follow those of a commit.
pub(super) struct Remaining<'a> {
    pub(super) topic: &'a str,
    pub(super) partition: u32,
    pub(super) offsets: Range<i64>,
    pub(super) function_group: &'a str,
}

/// Tracks the keys of a function's failed records in its input.
#[derive(Debug)]
pub(super) struct InputKeys {
    input: String,
    partitions: BTreeMap<u32, Keys>,
}

impl InputKeys {
    pub(super) fn new(input: String) -> Self {
        Self { input, partitions: BTreeMap::new() }
    }

    /// Brings [`Self::last`] up to date for these retries.
    pub(super) async fn read(
        &mut self,
        client: &Client,
        retries: &[&Retry],
        remaining: Remaining<'_>,
    ) -> Result<(), PoolError> {
        if retries.iter().all(|retry| retry.input_key.is_none()) {
            return Ok(());
        }
        if retries.iter().any(|retry| retry.input_key.is_some() && self.entry(retry).is_none()) {
            Box::pin(self.select_keys(client, retries, remaining)).await?;
        }
        Box::pin(self.read_input(client)).await
    }

    /// Returns `None` if the input partition no longer has the retried record's key.
    pub(super) fn last(&self, retry: &Retry) -> Option<Last> {
        *self.entry(retry)?
    }

    /// Returns `None` unless the retried record's key is tracked.
    fn entry(&self, retry: &Retry) -> Option<&Option<Last>> {
        self.partitions.get(&retry.letter.partition)?.last.get(retry.input_key.as_deref()?)
    }

    fn track(&mut self, letter: &Letter, key: &[u8]) {
        let new = || Keys { next: letter.offset, since_ms: None, last: HashMap::new() };
        let keys = self.partitions.entry(letter.partition).or_insert_with(new);
        keys.next = keys.next.min(letter.offset);
        keys.since_ms = keys.since_ms.into_iter().chain(letter.timestamp_ms.filter(|ms| *ms >= 0)).min();
        keys.last.insert(key.to_vec(), None);
    }

    /// Replaces the tracked keys with those of `retries` and of the next letters.
    async fn select_keys(
        &mut self,
        client: &Client,
        retries: &[&Retry],
        remaining: Remaining<'_>,
    ) -> Result<(), PoolError> {
        self.partitions.clear();
        for retry in retries {
            if let Some(key) = &retry.input_key {
                self.track(&retry.letter, key);
            }
        }
        let Remaining { topic, partition, offsets, function_group } = remaining;
        let mut bytes = 0;
        let visit = |record: ConsumedRecord| {
            if let Some(letter) = Letter::parse(record, function_group, &self.input)
                && let Some(key) = &letter.record.key
            {
                bytes += key.len() + ENTRY_BYTES;
                self.track(&letter, key);
            }
            bytes < KEYS_BYTES_MAX
        };
        Box::pin(scan(client, topic, partition, offsets, visit)).await
    }

    /// Reads each partition with tracked keys up to its last stable offset.
    async fn read_input(&mut self, client: &Client) -> Result<(), PoolError> {
        let admin = client.admin();
        let count = match Box::pin(admin.describe_topic(&self.input)).await {
            Err(AdminError::UnknownTopic { .. }) => return Ok(()),
            described => described?.summary.partitions,
        };
        let ranges = Box::pin(stable_ranges(client, &self.input, count)).await?;
        for (partition, range) in (0_u32..).zip(ranges) {
            let Some(keys) = self.partitions.get_mut(&partition) else { continue };
            if let Some(since_ms) = keys.since_ms.take() {
                let found =
                    admin.list_offsets(&self.input, &[partition], OffsetAt::Timestamp(since_ms)).await?;
                keys.next = found.iter().filter_map(|found| found.offset).fold(keys.next, i64::min);
            }
            let offsets = keys.next.max(range.start)..range.end;
            let visit = |record: ConsumedRecord| {
                if let Some(last) = record.key.as_deref().and_then(|key| keys.last.get_mut(key))
                    && last.is_none_or(|last| last.offset < record.offset)
                {
                    let tied = last.filter(|last| last.timestamp_ms == record.timestamp_ms);
                    *last = Some(Last {
                        offset: record.offset,
                        timestamp_ms: record.timestamp_ms,
                        is_tombstone: record.value.is_none(),
                        tie_start: tied.map_or(record.offset, |tied| tied.tie_start),
                    });
                }
                true
            };
            Box::pin(scan(client, &self.input, partition, offsets, visit)).await?;
            keys.next = keys.next.max(range.end);
        }
        Ok(())
    }
}

/// Passes the committed records at `offsets`, and possibly some later ones, to `visit` until it returns false.
pub(super) async fn scan(
    client: &Client,
    topic: &str,
    partition: u32,
    offsets: Range<i64>,
    mut visit: impl FnMut(ConsumedRecord) -> bool,
) -> Result<(), PoolError> {
    if offsets.is_empty() {
        return Ok(());
    }
    let builder = client.consumer().assign(topic, [partition]).from(StartAt::Offset(offsets.start));
    let mut consumer = Box::pin(builder.buffer_bytes(BUFFER_BYTES).build()).await?;
    while consumer.position(topic, partition).is_some_and(|position| position < offsets.end) {
        for record in next_run(&mut consumer, topic).await? {
            if !visit(record?) {
                return Ok(());
            }
        }
    }
    Ok(())
}

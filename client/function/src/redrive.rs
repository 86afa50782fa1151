//! Retries a function's dead letters with its current version, in the caller's process and with the caller's permissions.
//!
//! * A transaction holds the outputs of some letters, a new letter for each of them that still fails, and the position after
//!   exactly those letters. A letter therefore has one outcome, however a redrive ends.
//! * A redrive fences earlier ones of its function before it reads their position.
//! * A redrive ends at the offsets that the topic had at its start, so it never reads its own letters.
//!
//! Appending the letters to the input would repeat them for its other readers. A letter that fails is appended again,
//! because one offset cannot both pass it and keep it.

mod input_keys;
mod marker;
mod overwrites;
mod position;
mod retry;
mod trust;
mod writer;

pub use trust::RedriveTrust;

use crate::{
    PoolError,
    keyed_outputs::shared_outputs,
    letter::Letter,
    read::{BUFFER_BYTES, next_run},
    read_definitions,
};
use cairn_client::{
    AdminError, Client, GroupError, GroupOffset, OffsetAt, Record, StartAt,
    dead_letter::{Deleted, TrustedCopies},
};
use cairn_pool::{redrive_group, redrive_id};
use input_keys::Remaining;
use overwrites::Overwrites;
use position::Start;
use retry::{Outcome, Retry, Runner};
use serde::Serialize;
use std::{ops::Range, time::Duration};
use tokio::time::Instant;
use writer::{Bookmark, LETTERS_MAX, Writer};

/// A redrive commits once it holds this many bytes of records, or has worked for [`COMMIT_INTERVAL`].
const COMMIT_BYTES: usize = 4 << 20;
const COMMIT_INTERVAL: Duration = Duration::from_secs(1);
/// The number of failures that a summary describes.
const FAILURES_MAX: usize = 10;

/// What to redrive.
#[derive(Clone, Debug)]
pub struct RedriveOptions {
    /// The function's pool.
    pub pool: String,
    /// The function's name.
    pub name: String,
    /// Whether to run the code without writing anything.
    pub dry_run: bool,
    /// Whether to ignore the stored position, and so also retry the letters that earlier redrives have retried.
    pub all: bool,
    /// Of the letters that a mirror has copied from another cluster, retry those with this timestamp or a later one, and skip the
    /// others permanently. Without it or `all`, the redrive fails at the first such letter.
    pub mirrored_since_ms: Option<i64>,
    /// What the caller vouches for.
    pub trust: RedriveTrust,
}

/// What a redrive has committed so far. A dry run counts what it would commit.
#[derive(Clone, Debug, Default, Serialize)]
pub struct RedriveSummary {
    /// The topic with the letters.
    pub dead_letter_topic: String,
    /// The version of the function that runs.
    pub version: u64,
    /// Letters on which the function has succeeded.
    pub redriven: u64,
    /// The outputs of those letters.
    pub outputs: u64,
    /// Their other outputs, which were dropped because they would undo a later record with their key.
    pub superseded: u64,
    /// The first ten records that had such an output.
    pub superseded_records: Vec<SupersededRecord>,
    /// Letters that have failed again.
    pub failed: u64,
    /// Letters whose record is not in the input, and that are tombstones or have no trusted copy, and letters whose outputs
    /// might overwrite newer ones.
    pub missing: u64,
    /// Mirrored letters that are older than [`RedriveOptions::mirrored_since_ms`].
    pub skipped: u64,
    /// The first ten letters that failed again or are missing.
    pub failures: Vec<RedriveFailure>,
    /// The offsets that were deleted since the last redrive. They are known once the redrive is open.
    #[serde(skip)]
    pub deleted: Vec<Deleted>,
    /// How many offsets of the dead-letter topic the redrive has passed.
    #[serde(skip)]
    pub offsets_passed: u64,
    /// How many it must pass in all.
    #[serde(skip)]
    pub offsets_total: u64,
}

/// A record that remains a dead letter.
#[derive(Clone, Debug, Serialize)]
pub struct RedriveFailure {
    /// The record's partition in the input topic.
    pub partition: u32,
    /// The record's offset in the input topic.
    pub offset: i64,
    /// It can quote the record.
    pub reason: String,
}

/// A record of which a redrive has dropped an output.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct SupersededRecord {
    /// The record's partition in the input topic.
    pub partition: u32,
    /// The record's offset in the input topic.
    pub offset: i64,
}

impl RedriveSummary {
    fn add(&mut self, retry: Retry) {
        let reason = match retry.outcome {
            Outcome::Done(outputs) => {
                self.redriven += 1;
                self.outputs += outputs.len() as u64;
                self.superseded += retry.superseded;
                if retry.superseded > 0 && self.superseded_records.len() < FAILURES_MAX {
                    let Letter { partition, offset, .. } = retry.letter;
                    self.superseded_records.push(SupersededRecord { partition, offset });
                }
                return;
            }
            Outcome::Failed(reason) => {
                self.failed += 1;
                reason
            }
            Outcome::Missing(reason) => {
                self.missing += 1;
                reason
            }
        };
        if self.failures.len() < FAILURES_MAX {
            self.failures.push(RedriveFailure {
                partition: retry.letter.partition,
                offset: retry.letter.offset,
                reason,
            });
        }
    }
}

/// One pass over a function's dead letters.
#[derive(Debug)]
pub struct Redrive {
    client: Client,
    group: String,
    input: String,
    mirrored_since_ms: Option<i64>,
    runner: Runner,
    overwrites: Overwrites,
    /// `None` in a dry run.
    writer: Option<Writer>,
    /// The next offset in each partition.
    position: Vec<i64>,
    /// Where the redrive ends in each partition.
    ends: Vec<i64>,
    summary: RedriveSummary,
}

impl Redrive {
    /// Starts the function's code, and finds the letters to retry. Unless this is a dry run, it fences any running redrive of the function.
    ///
    /// # Errors
    /// See [`PoolError`].
    pub async fn open(client: &Client, options: &RedriveOptions) -> Result<Self, PoolError> {
        let RedriveOptions { pool, name, .. } = options;
        let mut state = Box::pin(read_definitions(client, pool)).await?;
        let definition =
            state.definitions.remove(name).ok_or_else(|| PoolError::UnknownFunction(name.clone()))??;
        let others = state.definitions.values().flatten().map(|other| &other.spec);
        let shared = shared_outputs(&definition.spec, others);
        let topic = definition.spec.dead_letter_topic.clone();
        let input = definition.spec.input.clone();
        let admin = client.admin();
        let described = Box::pin(admin.describe_topic(&topic)).await;
        let described = match described {
            Err(AdminError::UnknownTopic { .. }) => return Err(PoolError::NoDeadLetters(topic)),
            described => described?.summary,
        };
        Box::pin(options.trust.check_definition(&admin, pool, &definition.spec)).await?;
        let trusted_copies = Box::pin(options.trust.trusted_copies(&admin, &definition.spec)).await?;
        let group = cairn_pool::group(pool, name);
        let position_group = redrive_group(pool, name, &input);
        let bookmark =
            Bookmark { group: position_group.clone(), topic: topic.clone(), topic_id: described.topic_id };
        let (writer, mut stored) = if options.dry_run {
            (None, Box::pin(peek_position(client, &bookmark)).await?)
        } else {
            let (writer, stored) = Box::pin(Writer::open(client, redrive_id(pool, name), bookmark)).await?;
            (Some(writer), stored)
        };
        let partitions = Box::pin(stable_ranges(client, &topic, described.partitions)).await?;
        if options.all {
            stored.clear();
        } else if stored.is_empty() {
            let owner =
                marker::Owner { function_group: &group, input: &input, position_group: &position_group };
            if Box::pin(marker::follows_a_letter(client, &topic, &partitions, &owner)).await? {
                return Err(PoolError::MissingRedrivePosition { topic, group: position_group });
            }
        }
        let Start { position, deleted } = position::start(&stored, &partitions)
            .ok_or_else(|| PoolError::UnknownRedrivePosition(topic.clone()))?;
        let ends: Vec<i64> = partitions.iter().map(|range| range.end).collect();
        let summary = RedriveSummary {
            dead_letter_topic: topic,
            version: definition.version,
            deleted,
            offsets_total: position.iter().zip(&ends).map(|(start, end)| end.abs_diff(*start)).sum(),
            ..RedriveSummary::default()
        };
        let runner =
            Box::pin(Runner::start(client, pool, name, definition, &shared, trusted_copies, options.dry_run))
                .await?;
        let mirrored_since_ms = options.mirrored_since_ms.or(options.all.then_some(i64::MIN));
        let overwrites = Overwrites::new(input.clone(), options.trust.copies != TrustedCopies::None);
        Ok(Self {
            client: client.clone(),
            group,
            input,
            mirrored_since_ms,
            runner,
            overwrites,
            writer,
            position,
            ends,
            summary,
        })
    }

    /// Returns what the redrive has committed, also after an error.
    #[must_use]
    pub fn summary(&self) -> &RedriveSummary {
        &self.summary
    }

    /// Retries the letters, and calls `on_progress` at least once a second while it makes progress.
    ///
    /// # Errors
    /// See [`PoolError`]. After an error or a cancellation, another redrive continues after the last commit.
    pub async fn run(&mut self, on_progress: &impl Fn(&RedriveSummary)) -> Result<(), PoolError> {
        let ranges: Vec<Range<i64>> =
            self.position.iter().zip(&self.ends).map(|(start, end)| *start..*end).collect();
        for (partition, range) in (0_u32..).zip(ranges) {
            Box::pin(self.run_partition(partition, range, on_progress)).await?;
        }
        Ok(())
    }

    async fn run_partition(
        &mut self,
        partition: u32,
        range: Range<i64>,
        on_progress: &impl Fn(&RedriveSummary),
    ) -> Result<(), PoolError> {
        let topic = self.summary.dead_letter_topic.clone();
        let builder = self.client.consumer().assign(&*topic, [partition]).from(StartAt::Offset(range.start));
        let mut consumer = Box::pin(builder.buffer_bytes(BUFFER_BYTES).build()).await?;
        let mut retries = Vec::new();
        let mut bytes = 0;
        let mut commit_at = Instant::now() + COMMIT_INTERVAL;
        while consumer.position(&topic, partition).is_some_and(|position| position < range.end) {
            for record in next_run(&mut consumer, &topic).await? {
                let record = record?;
                let offset = record.offset;
                if offset >= range.end {
                    break;
                }
                if let Some(letter) = Letter::parse(record, &self.group, &self.input) {
                    match letter.is_due(self.mirrored_since_ms) {
                        Some(true) => {
                            let retry = Box::pin(self.runner.retry(letter)).await?;
                            bytes += retry.records().iter().map(Record::payload_bytes).sum::<usize>();
                            retries.push(retry);
                        }
                        Some(false) => self.summary.skipped += 1,
                        None => return Err(PoolError::MirroredLetters(topic.clone())),
                    }
                }
                if retries.len() >= LETTERS_MAX || bytes >= COMMIT_BYTES || Instant::now() >= commit_at {
                    Box::pin(self.commit(std::mem::take(&mut retries), partition, offset + 1)).await?;
                    on_progress(&self.summary);
                    bytes = 0;
                    commit_at = Instant::now() + COMMIT_INTERVAL;
                }
            }
        }
        Box::pin(self.commit(retries, partition, range.end)).await?;
        Box::pin(self.pass_marker(partition, range.end)).await
    }

    /// Moves the position past this redrive's marker, if nothing else follows `end`. The next redrive would otherwise report a
    /// deletion of the finished letters as a possible loss.
    async fn pass_marker(&mut self, partition: u32, end: i64) -> Result<(), PoolError> {
        let Some(writer) = self.writer.as_mut().filter(|writer| writer.has_marked(partition)) else {
            return Ok(());
        };
        let admin = self.client.admin();
        let topic = &self.summary.dead_letter_topic;
        // Without an open transaction, the log has both the marker and its abort.
        let after = end + 2;
        let stable = admin.last_stable_offsets(topic, &[partition]).await?;
        let latest = admin.list_offsets(topic, &[partition], OffsetAt::Latest).await?;
        if stable.iter().chain(&latest).all(|found| found.offset == Some(after))
            && let Some(offset) = self.position.get_mut(partition as usize)
        {
            *offset = after;
            Box::pin(writer.commit(&mut [], |_| self.position.clone())).await?;
        }
        Ok(())
    }

    /// Commits `retries`, which are all due letters from the position in `partition` up to `end`.
    async fn commit(&mut self, mut retries: Vec<Retry>, partition: u32, end: i64) -> Result<(), PoolError> {
        let remaining = Remaining {
            topic: &self.summary.dead_letter_topic,
            partition,
            offsets: end..self.ends.get(partition as usize).copied().unwrap_or(end),
            function_group: &self.group,
        };
        Box::pin(self.overwrites.check(&self.client, &mut retries, remaining)).await?;
        if let Some(writer) = self.writer.as_mut().filter(|_| !retries.is_empty()) {
            Box::pin(writer.mark(partition, &self.position)).await?;
        }
        loop {
            let offsets: Vec<i64> = retries.iter().map(|retry| retry.letter.record.offset).collect();
            let position_after = |count: usize| {
                let mut position = self.position.clone();
                if let Some(offset) = position.get_mut(partition as usize) {
                    *offset = offsets.get(count).copied().unwrap_or(end);
                }
                position
            };
            let count = match &mut self.writer {
                Some(writer) => writer.commit(&mut retries, position_after).await?,
                None => retries.len(),
            };
            let position = position_after(count);
            let moved = position.iter().zip(&self.position);
            self.summary.offsets_passed += moved.map(|(new, old)| new.abs_diff(*old)).sum::<u64>();
            self.position = position;
            for retry in retries.drain(..count) {
                self.summary.add(retry);
            }
            if retries.is_empty() {
                return Ok(());
            }
        }
    }
}

/// Reads the stored position without fencing a running redrive.
async fn peek_position(client: &Client, bookmark: &Bookmark) -> Result<Vec<GroupOffset>, GroupError> {
    let admin = client.admin();
    match admin.describe_group(&bookmark.group).await {
        Err(GroupError::Unknown { .. }) => Ok(Vec::new()),
        described => Ok(bookmark.select(described?.offsets)),
    }
}

/// Returns the offsets of each partition, up to its last stable one.
async fn stable_ranges(client: &Client, topic: &str, partitions: u32) -> Result<Vec<Range<i64>>, AdminError> {
    let admin = client.admin();
    let numbers = Vec::from_iter(0..partitions);
    let starts = admin.list_offsets(topic, &numbers, OffsetAt::Earliest).await?;
    let ends = admin.last_stable_offsets(topic, &numbers).await?;
    let mut ranges = Vec::new();
    for (start, end) in starts.iter().zip(&ends) {
        let start = start.offset.unwrap_or(0);
        ranges.push(start..start.max(end.offset.unwrap_or(0)));
    }
    Ok(ranges)
}

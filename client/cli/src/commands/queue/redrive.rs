//! `cairn queue redrive`: appends a queue's dead letters to the partitions that they came from.
//!
//! The consumer group `GROUP.redrive` stores the position in the dead-letter topic. The command commits it after the copies are
//! acknowledged, so an interrupted run may repeat some records, but loses none.

use crate::support::{
    exit::Exit,
    failure::Failure,
    session::Session,
    table::{counted, printable},
    values::{DurationArg, now_ms},
};
use cairn_client::{
    Client, ConsumeError, ConsumedRecord, GroupError, Isolation, OffsetAt, ProduceError, Producer,
    QueuePartition, Record, RecordRun, StartAt,
};
use serde_json::{Value, json};
use std::time::Duration;

const HEADER_PREFIX: &str = "__dlq.errors.";
/// How long a read of existing records may wait.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// The default of `offsets-retention-ms`. The position of a run that sent an older letter may have expired.
const POSITION_KEPT_FOR: Duration = Duration::from_secs(7 * 24 * 3600);

/// Arguments of `queue redrive`.
#[derive(Debug, clap::Args)]
pub(crate) struct RedriveArgs {
    /// Group name of the queue
    name: String,
    /// Count the dead letters without sending them
    #[arg(long)]
    dry_run: bool,
    /// Skip dead letters that are older than this, such as 3d, also in later runs
    #[arg(long, value_name = "DURATION")]
    max_age: Option<DurationArg>,
}

struct Redrive<'a> {
    args: &'a RedriveArgs,
    client: &'a Client,
    producer: Producer,
    redriven: u64,
    /// Dead letters without a copy, whose originals no longer exist.
    missing: u64,
    /// The partitions that the queue reads. Anyone who may write to the dead-letter topic can name others in a header.
    origins: Vec<QueuePartition>,
    skipped: Vec<Skipped>,
}

pub(super) async fn run(args: &RedriveArgs, session: &Session) -> Result<(), Failure> {
    let client = &session.client;
    let admin = session.client.admin();
    let queue = admin.describe_queue(&args.name).await?;
    let topic = queue.dead_letter_topic.ok_or_else(|| {
        Failure::new(Exit::NotFound, format!("queue '{}' has no dead-letter topic", args.name))
            .advise("to keep dead records from now on, see: cairn queue config --help")
    })?;
    let position_group = format!("{}.redrive", args.name);
    let committed = match admin.describe_group(&position_group).await {
        Ok(group) => group.offsets,
        Err(GroupError::Unknown { .. }) => Vec::new(),
        Err(error) => return Err(error.into()),
    };
    let partitions: Vec<u32> = (0..session.describe(&topic, None).await?.summary.partitions).collect();
    // Fix the ends first: a record that fails again must wait for the next run.
    let ends = admin.last_stable_offsets(&topic, &partitions).await?;
    let starts = admin.list_offsets(&topic, &partitions, OffsetAt::Earliest).await?;
    let producer = client.producer().build().await?;
    let origins = queue.partitions;
    let mut redrive =
        Redrive { args, client, producer, redriven: 0, missing: 0, origins, skipped: Vec::new() };
    for (start, end) in starts.iter().zip(&ends) {
        let partition = start.partition;
        let end = end.offset.unwrap_or(0);
        let committed = committed.iter().find(|entry| entry.topic == topic && entry.partition == partition);
        let mut position = committed.map(|entry| entry.offset).max(start.offset).unwrap_or(0);
        let reader = client.consumer().assign(&topic, [partition]).from(StartAt::Offset(position));
        let mut reader = reader.build().await?;
        while position < end {
            let letters = within_timeout(reader.next_batch()).await?;
            position = letters.next_offset().min(end);
            Box::pin(redrive.send(letters, end, committed.is_some()))
                .await
                .map_err(|failure| failure.detail("redriven", redrive.redriven))?;
            if !args.dry_run {
                admin.set_group_offsets(&position_group, [(topic.clone(), partition, position)]).await?;
            }
        }
    }
    report(redrive, &topic, session)
}

fn report(redrive: Redrive<'_>, topic: &str, session: &Session) -> Result<(), Failure> {
    let Redrive { args, redriven, missing, skipped, .. } = redrive;
    let value = json!({
        "group": args.name,
        "dead_letter_topic": topic,
        "redriven": redriven,
        "missing": missing,
        "skipped": skipped.iter().map(Skipped::json).collect::<Vec<_>>(),
        "dry_run": args.dry_run,
    });
    session.output.print(&value, || {
        let done = if args.dry_run { "would send" } else { "sent" };
        let sent = format!("{done} back {} from '{}'\n", counted(redriven, "dead letter"), printable(topic));
        let missing = (missing > 0).then(|| {
            format!(
                "skipped {}: no copy was kept, and the original is gone\n",
                counted(missing, "dead letter")
            )
        });
        let skipped = skipped.iter().map(|Skipped { partition, offset, reason }| {
            format!("skipped offset {offset} of partition {partition}: {}\n", printable(reason))
        });
        [sent].into_iter().chain(missing).chain(skipped).collect()
    })?;
    if skipped.is_empty() {
        return Ok(());
    }
    Err(Failure::failed(format!("{} cannot be sent back", counted(skipped.len() as u64, "dead letter")))
        .advise("they stay in the dead-letter topic, where cairn consume can read them"))
}

/// A dead letter that can never be sent back. Stopping at it would block all later ones.
struct Skipped {
    partition: u32,
    offset: i64,
    reason: String,
}

impl Skipped {
    fn json(&self) -> Value {
        json!({ "partition": self.partition, "offset": self.offset, "reason": self.reason })
    }
}

async fn within_timeout<T>(
    next: impl Future<Output = Option<Result<T, ConsumeError>>>,
) -> Result<T, ConsumeError> {
    let late = ConsumeError::Unreachable(format!("no record arrived within {READ_TIMEOUT:?}"));
    tokio::time::timeout(READ_TIMEOUT, next).await.or(Err(late))?.ok_or(ConsumeError::Closed)?
}

impl Redrive<'_> {
    /// Sends this queue's letters before `end`, and waits for their acknowledgements.
    async fn send(&mut self, letters: RecordRun, end: i64, has_position: bool) -> Result<(), Failure> {
        let mut deliveries = Vec::new();
        for letter in letters {
            let letter = letter?;
            let Some(origin) = Origin::of(&letter, &self.args.name).filter(|_| letter.offset < end) else {
                continue;
            };
            let age =
                Duration::from_millis(now_ms().saturating_sub(letter.timestamp_ms).try_into().unwrap_or(0));
            match self.args.max_age {
                Some(DurationArg(max)) if age > max => continue,
                None if !has_position && age > POSITION_KEPT_FOR => {
                    return Err(Failure::failed("some dead letters are over 7 days old, and an earlier run may have sent them")
                        .advise("pass --max-age with the time since the last redrive, or a longer time to send them all"));
                }
                _ => {}
            }
            let partition = letter.partition;
            let offset = letter.offset;
            let is_origin =
                |read: &&QueuePartition| (&read.topic, read.partition) == (&origin.topic, origin.partition);
            let Some(has_dead) =
                self.origins.iter().find(is_origin).map(|read| read.dead + read.unfinished > 0)
            else {
                let reason = format!("the queue does not read {}/{}", origin.topic, origin.partition);
                self.skip(partition, offset, reason);
                continue;
            };
            let record = match (&letter.key, &letter.value) {
                // A recreated topic has another record at that offset.
                (None, None) => {
                    let original = origin.read(self.client).await?;
                    original.filter(|original| has_dead && original.timestamp_ms <= letter.timestamp_ms)
                }
                _ => Some(letter),
            };
            match record {
                None => self.missing += 1,
                Some(_) if self.args.dry_run => self.redriven += 1,
                Some(record) => {
                    deliveries.push((partition, offset, self.producer.send(origin.copy(record)).await))
                }
            }
        }
        for (partition, offset, delivery) in deliveries {
            match async { delivery?.await }.await {
                Ok(_) => self.redriven += 1,
                Err(
                    error @ (ProduceError::RecordTooLarge { .. }
                    | ProduceError::InvalidRecord { .. }
                    | ProduceError::Refused { code: "BATCH_TOO_LARGE" | "INVALID_RECORD", .. }),
                ) => self.skip(partition, offset, error.to_string()),
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    fn skip(&mut self, partition: u32, offset: i64, reason: String) {
        self.skipped.push(Skipped { partition, offset, reason });
    }
}

/// The record that a dead letter stands for.
struct Origin {
    topic: String,
    partition: u32,
    offset: i64,
}

impl Origin {
    /// Returns `None` unless the record is a dead letter of `group`. Queues may share a dead-letter topic.
    fn of(letter: &ConsumedRecord, group: &str) -> Option<Self> {
        let header = |name: &str| {
            String::from_utf8(letter.headers.last(&format!("{HEADER_PREFIX}{name}"))?.value?.into()).ok()
        };
        header("group").filter(|found| found == group)?;
        let partition = header("partition")?.parse().ok()?;
        let offset = header("offset")?.parse().ok()?;
        Some(Self { topic: header("topic")?, partition, offset })
    }

    /// Reads the original record. Returns `None` if it was deleted.
    async fn read(&self, client: &Client) -> Result<Option<ConsumedRecord>, ConsumeError> {
        let reader =
            client.consumer().assign(&self.topic, [self.partition]).from(StartAt::Offset(self.offset));
        let first = async {
            let mut reader = reader.isolation(Isolation::ReadUncommitted).buffer_bytes(1).build().await?;
            within_timeout(reader.next_record()).await
        };
        match Box::pin(first).await {
            Ok(record) => Ok(Some(record).filter(|record| record.offset == self.offset)),
            Err(ConsumeError::OffsetOutOfRange { .. } | ConsumeError::UnknownTopic { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Copies a record for the original partition, without the headers of a dead letter.
    fn copy(self, source: ConsumedRecord) -> Record {
        let mut record = Record::to(self.topic).partition(self.partition);
        if let Some(key) = source.key {
            record = record.key(key);
        }
        if let Some(value) = source.value {
            record = record.value(value);
        }
        let headers =
            source.headers.iter().filter(|header| !header.key.starts_with(HEADER_PREFIX.as_bytes()));
        headers.fold(record, |record, header| match (String::from_utf8_lossy(&header.key), header.value) {
            (key, Some(value)) => record.header(key, value),
            (key, None) => record.null_header(key),
        })
    }
}

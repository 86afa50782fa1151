//! `cairn queue redrive`: appends a queue's dead letters to the partitions that they came from.
//!
//! `cairn_proto::dead_letter::redrive` has the loop, and states the guarantees. This module reads, sends and commits.

mod advice;
mod lock;
mod report;

use crate::support::{
    deleted_letters,
    exit::Exit,
    failure::Failure,
    output::Output,
    session::Session,
    values::{DurationArg, now_ms},
};
use advice::{no_topic, not_a_queue};
use cairn_client::{
    AdminError, Client, ConsumedRecord, Consumer, GroupOffset, OffsetAt, ProduceError, Producer, Record,
    StartAt,
    dead_letter::{
        Deleted, Origin, Original, REDRIVE_GROUP_SUFFIX, TrustedCopies, original_of, with_content,
    },
    group_lock::GroupLock,
    single_record::{next_run, read_at},
};
use cairn_proto::dead_letter::redrive::{
    Io, Letter, NeedsMaxAge, Options, Outgoing, Page, Pass, Position, Redrive, Report, Source,
    is_topic_deleted,
};
use std::collections::{BTreeMap, BTreeSet};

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
    /// Give up the dead letters that cannot be sent, instead of keeping them for the next run
    #[arg(long)]
    discard_unsent: bool,
    /// For a dead letter without a copy or a topic id, send the record at its offset even if the topic may have been recreated
    #[arg(long)]
    trust_offsets: bool,
    /// Use a dead letter's copy if its original has expired; with =all, use every copy without a comparison, as after a mirror or a restore has changed the offsets
    #[arg(long, value_name = "expired|all", num_args = 0..=1, require_equals = true, default_missing_value = "expired")]
    trust_copies: Option<TrustedCopies>,
}

struct Sender<'a> {
    client: &'a Client,
    producer: Producer,
    dead_letter_topic: &'a str,
    /// `None` in a dry run.
    lock: Option<&'a GroupLock>,
    output: Output,
    /// For each topic whose originals were needed, whether the client's routes are known to be current.
    has_current_routes: BTreeMap<String, bool>,
    /// The consumer that read the last page.
    reader: Option<Consumer>,
}

pub(super) async fn run(args: &RedriveArgs, session: &Session) -> Result<(), Failure> {
    let client = &session.client;
    let admin = session.client.admin();
    let queue = admin.describe_queue(&args.name).await.map_err(|error| not_a_queue(&args.name, error))?;
    let topic = queue.dead_letter_topic.ok_or_else(|| {
        Failure::new(Exit::NotFound, format!("queue '{}' has no dead-letter topic", args.name))
            .advise("to keep dead records from now on, see: cairn queue config --help")
    })?;
    let position_group = format!("{}{REDRIVE_GROUP_SUFFIX}", args.name);
    let described = admin.describe_topic(&topic).await;
    let partitions = described.map_err(|error| no_topic(&args.name, error))?.summary.partitions;
    let targets: BTreeSet<String> = queue.partitions.iter().map(|read| read.topic.clone()).collect();
    let restricted = Box::pin(admin.compare_writers(&topic, &[], &Vec::from_iter(targets))).await?;
    let producer = client.producer().build().await?;
    let lock = if args.dry_run {
        None
    } else {
        Some(Box::pin(lock::acquire(session, &position_group, &topic, partitions)).await?)
    };
    let options = Options {
        max_age: args.max_age.map(|age| age.0),
        discard_unsent: args.discard_unsent,
        trust_offsets: args.trust_offsets,
        trust_copies: args.trust_copies.unwrap_or_default(),
    };
    let sources = queue.partitions.into_iter().map(|read| Source {
        has_failures: read.dead + read.unfinished > 0,
        is_restricted: restricted.contains(&read.topic),
        topic: read.topic,
        partition: read.partition,
    });
    let redrive = Redrive { queue: args.name.clone(), options, sources: sources.collect() };
    let mut done = Report::default();
    // The future owns the producer, which must send nothing after the lock is released.
    let work = Box::pin(async {
        let group = lock::describe_group(client, &position_group).await?;
        let positions: Vec<Position> = (group.into_iter().flat_map(|group| group.offsets))
            .filter(|entry| entry.topic == topic)
            .map(|GroupOffset { partition, offset, metadata, .. }| Position { partition, offset, metadata })
            .collect();
        let numbers = Vec::from_iter(0..partitions);
        // Fix the ends first: a record that fails again must wait for the next run.
        let ends = admin.last_stable_offsets(&topic, &numbers).await?;
        let starts = admin.list_offsets(&topic, &numbers, OffsetAt::Earliest).await?;
        let logs =
            starts.iter().zip(&ends).map(|(start, end)| start.offset.unwrap_or(0)..end.offset.unwrap_or(0));
        let mut sender = Sender {
            client,
            producer,
            dead_letter_topic: &topic,
            lock: lock.as_ref(),
            output: session.output,
            has_current_routes: BTreeMap::new(),
            reader: None,
        };
        Box::pin(redrive.run(&mut sender, &positions, logs.collect(), &mut done)).await
    });
    let result = match &lock {
        Some(held) => tokio::select! {
            result = work => result,
            error = held.keep() => Err(lock::failure(error)),
        },
        None => work.await,
    };
    if let Some(lock) = lock {
        lock.release().await;
    }
    result.map_err(|failure| report::add_to(&done, failure))?;
    report::print(&done, &args.name, &topic, args.dry_run, session.output)?;
    if args.discard_unsent { Ok(()) } else { report::require_all_sent(&done) }
}

impl Sender<'_> {
    /// Returns whether the routes of `topic` are current. A cut-off broker may know only an earlier topic of that name.
    async fn sync_routes(&mut self, topic: &str) -> Result<bool, AdminError> {
        if let Some(is_current) = self.has_current_routes.get(topic) {
            return Ok(*is_current);
        }
        let is_current = match Box::pin(self.client.admin().sync_routes(topic)).await {
            // With brokers of an earlier release, a user who may not describe the cluster has to trust them.
            Err(AdminError::Refused { retryable: false, .. }) => true,
            synced => synced?,
        };
        self.has_current_routes.insert(topic.to_owned(), is_current);
        Ok(is_current)
    }
}

impl Io for Sender<'_> {
    type Error = Failure;

    fn needs_max_age(error: NeedsMaxAge) -> Failure {
        Failure::failed(error.to_string())
            .advise("pass --max-age with the time since the last redrive, or a longer time to send them all")
    }

    fn now_ms(&self) -> i64 {
        now_ms()
    }

    fn on_deleted(&self, deleted: &Deleted) {
        deleted_letters::warn(self.output, self.dead_letter_topic, deleted);
    }

    async fn read(&mut self, partition: u32, offset: i64) -> Result<Page<Failure>, Failure> {
        let topic = self.dead_letter_topic;
        let current = self.reader.take().filter(|reader| reader.position(topic, partition) == Some(offset));
        let builder = self.client.consumer().assign(topic, [partition]).from(StartAt::Offset(offset));
        let reader = if let Some(reader) = current { reader } else { Box::pin(builder.build()).await? };
        let run = Box::pin(next_run(self.reader.insert(reader))).await?;
        let next_offset = run.next_offset();
        let letters = run.map(|record| record.map(letter_of).map_err(Failure::from));
        Ok(Page { letters: Box::new(letters), next_offset })
    }

    async fn read_original(&mut self, origin: &Origin, _has_copy: bool) -> Result<Original, Failure> {
        let is_current = self.sync_routes(&origin.topic).await?;
        let topic_id = self.client.admin().routed_topic_id(&origin.topic).await?;
        let original = if is_topic_deleted(origin, topic_id.as_deref()) {
            Original::Absent
        } else {
            original_of(
                &Box::pin(read_at(self.client, &origin.topic, origin.partition, origin.offset)).await?,
            )
        };
        Ok(match original {
            Original::Expired | Original::Absent if !is_current => {
                Original::Unknown("its original was not found, but no reachable broker has a quorum".into())
            }
            original => original,
        })
    }

    async fn send(&mut self, records: Vec<Outgoing>, pass: &mut Pass<'_>) -> Result<(), Failure> {
        let mut first_error = None;
        let mut in_flight = Vec::new();
        for Outgoing { offset, topic, partition, content } in records {
            let Some(held) = self.lock else {
                pass.confirm(offset);
                continue;
            };
            if let Err(error) = Box::pin(held.confirm()).await {
                first_error = Some(lock::failure(error));
                break;
            }
            let record = with_content(Record::to(topic).partition(partition), content);
            in_flight.push((offset, self.producer.send(record).await));
        }
        for (offset, delivery) in in_flight {
            match async { delivery?.await }.await {
                Ok(_) => pass.confirm(offset),
                Err(
                    error @ (ProduceError::RecordTooLarge { .. }
                    | ProduceError::InvalidRecord { .. }
                    | ProduceError::Refused { code: "BATCH_TOO_LARGE" | "INVALID_RECORD", .. }),
                ) => pass.skip(offset, error.to_string()),
                Err(error) => first_error = first_error.or_else(|| Some(error.into())),
            }
        }
        first_error.map_or(Ok(()), Err)
    }

    async fn commit(&mut self, position: Position) -> Result<(), Failure> {
        let Some(held) = self.lock else { return Ok(()) };
        let Position { partition, offset, metadata } = position;
        held.commit(partition, offset, metadata).await.map_err(lock::failure)
    }
}

fn letter_of(record: ConsumedRecord) -> Letter {
    Letter::new(record.offset, record.timestamp_ms, record.key, record.value, record.headers)
}

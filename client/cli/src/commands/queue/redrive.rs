//! `cairn queue redrive`: appends a queue's dead letters to the partitions that they came from.
//!
//! `cairn_proto::dead_letter::redrive` makes the decisions, and states the guarantees. This module reads, sends and commits.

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
    AdminError, Client, ConsumedRecord, Delivery, OffsetAt, ProduceError, Producer, Record, RecordRun,
    StartAt,
    dead_letter::{Origin, REDRIVE_GROUP_SUFFIX, content_of, copy_content, is_copied, remove_mirror_headers},
    group_lock::GroupLock,
    single_record::{Stored, next_run, read_at},
};
use cairn_proto::dead_letter::redrive::{
    Choice, Letter, Options, Original, Pass, Position, Redrive, Report, Source, is_topic_deleted,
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
    /// Send the copies in the dead letters even if their topic no longer has the same records
    #[arg(long)]
    trust_copies: bool,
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
    /// The copies that await their acknowledgement, each with its letter's offset.
    in_flight: Vec<(i64, Result<Delivery, ProduceError>)>,
    redrive: Redrive,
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
        trust_copies: args.trust_copies,
    };
    let sources = queue.partitions.into_iter().map(|read| Source {
        has_failures: read.dead + read.unfinished > 0,
        is_restricted: restricted.contains(&read.topic),
        topic: read.topic,
        partition: read.partition,
    });
    let mut sender = Sender {
        client,
        producer,
        dead_letter_topic: &topic,
        lock: lock.as_ref(),
        output: session.output,
        has_current_routes: BTreeMap::new(),
        in_flight: Vec::new(),
        redrive: Redrive::new(&args.name, options, sources.collect()),
    };
    let work = Box::pin(sender.read_all(&position_group, partitions));
    let result = match &lock {
        Some(held) => tokio::select! {
            result = work => result,
            error = held.keep() => Err(lock::failure(error)),
        },
        None => work.await,
    };
    let done = sender.into_report();
    if let Some(lock) = lock {
        lock.release().await;
    }
    result.map_err(|failure| report::add_to(&done, failure))?;
    report::print(&done, &args.name, &topic, args.dry_run, session.output)?;
    if args.discard_unsent { Ok(()) } else { report::require_all_sent(&done) }
}

impl Sender<'_> {
    /// Drops the producer, so that it sends nothing after the lock is released.
    fn into_report(self) -> Report {
        self.redrive.report
    }

    /// Reads the stored position, which the lock keeps from changing, and sends the due letters of all partitions.
    async fn read_all(&mut self, position_group: &str, partitions: u32) -> Result<(), Failure> {
        let admin = self.client.admin();
        let topic = self.dead_letter_topic;
        let group = lock::describe_group(self.client, position_group).await?;
        let committed = group.into_iter().flat_map(|group| group.offsets);
        let positions: Vec<Position> = committed
            .filter(|entry| entry.topic == topic)
            .map(|entry| Position {
                partition: entry.partition,
                offset: entry.offset,
                metadata: entry.metadata,
            })
            .collect();
        let numbers = Vec::from_iter(0..partitions);
        // Fix the ends first: a record that fails again must wait for the next run.
        let ends = admin.last_stable_offsets(topic, &numbers).await?;
        let starts = admin.list_offsets(topic, &numbers, OffsetAt::Earliest).await?;
        for (start, end) in starts.iter().zip(&ends) {
            let log = start.offset.unwrap_or(0)..end.offset.unwrap_or(0);
            let pass = self.redrive.begin(start.partition, log, &positions);
            Box::pin(self.read(pass)).await?;
        }
        Ok(())
    }

    /// Sends the due letters of one partition, and commits its position after each run of records.
    async fn read(&mut self, mut pass: Pass) -> Result<(), Failure> {
        if let Some(deleted) = &pass.deleted {
            deleted_letters::warn(self.output, self.dead_letter_topic, deleted);
        }
        if pass.needs_commit {
            self.commit(pass.position()).await?;
        }
        let mut position = pass.first_due(0);
        let reader = self.client.consumer().assign(self.dead_letter_topic, [pass.partition]);
        let mut reader = reader.from(StartAt::Offset(position)).build().await?;
        while position < pass.end {
            let letters = next_run(&mut reader).await?;
            position = letters.next_offset();
            let stopped_at = Box::pin(self.send(letters, &mut pass)).await?;
            pass.advance(stopped_at.unwrap_or(position));
            self.commit(pass.position()).await?;
            if stopped_at.is_some() {
                break;
            }
        }
        Ok(())
    }

    async fn commit(&self, position: Position) -> Result<(), Failure> {
        let Some(held) = self.lock else { return Ok(()) };
        let Position { partition, offset, metadata } = position;
        held.commit(partition, offset, metadata).await.map_err(lock::failure)
    }

    /// Sends the due letters of one run, and waits for their copies. After an error it commits those that were confirmed.
    async fn send(&mut self, records: RecordRun, pass: &mut Pass) -> Result<Option<i64>, Failure> {
        let redriven = self.redrive.report.redriven;
        let started = Box::pin(self.start_copies(records, pass)).await;
        let awaited = self.await_copies(pass).await.map_err(Failure::from);
        let result = started.and_then(|stopped_at| awaited.map(|()| stopped_at));
        if result.is_err()
            && let Some(position) = self.redrive.position_after_error(pass, redriven)
        {
            // The first error matters more. Without the commit, the next run only repeats records.
            let _ = self.commit(position).await;
        }
        result
    }

    /// Returns the offset at which it stopped, if the list of unsent letters is full.
    async fn start_copies(&mut self, records: RecordRun, pass: &mut Pass) -> Result<Option<i64>, Failure> {
        for record in records {
            // Wait before the letter is taken, so that an error leaves it due.
            if pass.must_await(self.in_flight.len()) {
                self.await_copies(pass).await?;
            }
            let mut record = record?;
            remove_mirror_headers(&mut record.headers);
            let letter = Letter {
                offset: record.offset,
                timestamp_ms: record.timestamp_ms,
                content: content_of(&record),
                headers: record.headers.clone(),
            };
            let is_due = self.redrive.take(pass, &letter, now_ms()).map_err(|error| {
                Failure::failed(error.to_string()).advise(
                    "pass --max-age with the time since the last redrive, or a longer time to send them all",
                )
            })?;
            if !is_due {
                continue;
            }
            if self.redrive.stops_at(pass, letter.offset) {
                return Ok(Some(letter.offset));
            }
            let chosen = match self.redrive.choose(pass, &letter) {
                Some(Choice::Copy(origin)) => Some(copy(origin, &record)),
                Some(Choice::Original(origin)) => {
                    let original = Box::pin(self.copy_original(pass, &letter, origin)).await;
                    original.inspect_err(|_| pass.keep(letter.offset))?
                }
                None => None,
            };
            let Some(chosen) = chosen else { continue };
            match self.lock {
                Some(held) => {
                    held.confirm().await.inspect_err(|_| pass.keep(letter.offset)).map_err(lock::failure)?;
                    let delivery = self.producer.send(chosen).await;
                    self.in_flight.push((letter.offset, delivery));
                    pass.advance(letter.offset + 1);
                }
                None => self.redrive.report.redriven += 1,
            }
        }
        Ok(None)
    }

    /// Reads the record of a letter that has no trusted copy. Returns `None` if the redrive must not send it.
    async fn copy_original(
        &mut self,
        pass: &mut Pass,
        letter: &Letter,
        origin: Origin,
    ) -> Result<Option<Record>, Failure> {
        let is_current = self.sync_routes(&origin.topic).await?;
        let topic_id = self.client.admin().routed_topic_id(&origin.topic).await?;
        let stored = if is_topic_deleted(&origin, topic_id.as_deref()) {
            Stored::Absent
        } else {
            read_at(self.client, &origin.topic, origin.partition, origin.offset).await?
        };
        let found = match &stored {
            Stored::Record(record) => Original::Found(record.timestamp_ms, content_of(record)),
            Stored::Absent if is_current => Original::Gone,
            Stored::Absent => {
                Original::Unknown("its original was not found, but no reachable broker has a quorum".into())
            }
            Stored::Corrupt(error) => Original::Unknown(format!("cannot read its original: {error}")),
        };
        let is_accepted = self.redrive.accepts_original(pass, letter, &origin, found);
        Ok(match stored {
            Stored::Record(record) if is_accepted => Some(copy(origin, &record)),
            _ => None,
        })
    }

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

    /// Waits for all copies in flight. Returns the first error that is not about one record, and keeps the letters that got one.
    async fn await_copies(&mut self, pass: &mut Pass) -> Result<(), ProduceError> {
        let mut first_error = None;
        for (offset, delivery) in std::mem::take(&mut self.in_flight) {
            match async { delivery?.await }.await {
                Ok(_) => self.redrive.report.redriven += 1,
                Err(
                    error @ (ProduceError::RecordTooLarge { .. }
                    | ProduceError::InvalidRecord { .. }
                    | ProduceError::Refused { code: "BATCH_TOO_LARGE" | "INVALID_RECORD", .. }),
                ) => self.redrive.skip(pass, offset, error.to_string()),
                Err(error) => {
                    pass.keep(offset);
                    first_error = first_error.or(Some(error));
                }
            }
        }
        first_error.map_or(Ok(()), Err)
    }
}

/// Copies a record for the original partition, without the headers of a dead letter.
fn copy(origin: Origin, source: &ConsumedRecord) -> Record {
    copy_content(Record::to(origin.topic).partition(origin.partition), source, is_copied)
}

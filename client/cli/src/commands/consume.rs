//! `cairn consume`: prints records as they arrive, in order within each partition. Output is buffered while more records
//! are ready and flushed as soon as none is.

mod args;
mod buffer;
mod decode;
mod group_end;
mod grouped;
mod keyed;
mod limit;
mod queued;
mod render;

use crate::support::{
    closed_pipe, exit::Exit, failure::Failure, last_records, position, session::Session, values,
};
pub(crate) use args::ConsumeArgs;
use args::Selection;
use buffer::{BUFFER_BYTES, flush, ready_now};
use cairn_client::{ConsumeError, Consumer, Isolation, OffsetAt, RecordRun, StartAt};
use cairn_values::{Position, ProbableTime};
use group_end::note_open_transaction;
use limit::ReadLimit;
use render::Renderer;
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// Without a quorum, a read up to an end offset fails after this long without records, because open transactions cannot end.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);

/// Prints records until a stop condition is met, an error occurs or the user interrupts.
pub(crate) async fn run(args: &ConsumeArgs, session: &Session) -> Result<(), Failure> {
    let selection = session.unless_interrupted(select(args, session)).await?;
    if let Some(key) = args.key.search_key()? {
        return session.unless_interrupted(Box::pin(keyed::run(args, key, &selection, session))).await;
    }
    if let Some(group) = &args.group {
        return Box::pin(grouped::run(args, group, &selection, session)).await;
    }
    if let Some(group) = &args.queue {
        return Box::pin(queued::run(args, group, &selection, session)).await;
    }
    let mut consumer = session.client.consumer().from(start_at(args.from)).isolation(args.isolation());
    for (topic, partitions) in &selection {
        consumer = consumer.assign(&**topic, partitions.iter().copied());
    }
    let mut consumer = session.unless_interrupted(async { Ok(consumer.build().await?) }).await?;
    if consumer.started_without_quorum() {
        session.output.print_note(
            "warning: the reachable brokers have no quorum, so other brokers may have later records; see: cairn cluster status",
        );
    }
    // Each push from a broker updates the consumer's end offsets, but both positions must refer to the same ones.
    let readable = readable_ends(&consumer);
    let mut limit = ReadLimit::records(args.count);
    if let Some(until) = args.until.or(args.exit_at_end.then_some(Position::End)) {
        let ends = ends(until, args.isolation(), &selection, &readable, &consumer, session);
        limit = limit.ends(session.unless_interrupted(ends).await?);
    }
    if let Position::Last(count) = args.from {
        let seek = seek_to_last(count, args.isolation(), readable, &mut consumer, session);
        session.unless_interrupted(Box::pin(seek)).await?;
    }
    if args.until.is_some() || args.exit_at_end {
        for (topic, partition) in consumer.assignment() {
            if let Some(position) = consumer.position(&topic, partition) {
                require_in_range(&consumer, &topic, partition, position)?;
                limit.reached(&(topic, partition), position);
            }
        }
    }
    let renderer = args.renderer(session);
    let mut printer = Printer { consumer, limit, renderer, buffer: Vec::with_capacity(2 * BUFFER_BYTES) };
    let printed = tokio::select! {
        printed = printer.print() => printed,
        () = session.interrupt.pressed() => Err(Failure::interrupted()),
        () = closed_pipe::stdout_closed() => Err(closed_pipe::failure()),
    };
    // Flush the records that arrived before a failure, then report the failure.
    flush(&mut printer.buffer).and(printed)
}

/// Resolves the topic names and the pattern. Fails if a topic or partition does not exist, or if nothing is selected.
async fn select(args: &ConsumeArgs, session: &Session) -> Result<Selection, Failure> {
    // Each topic with its partition count, if the listing has provided it.
    let mut names: BTreeMap<String, Option<u32>> =
        args.topics.iter().map(|name| (name.clone(), None)).collect();
    if let Some(pattern) = &args.regex {
        let topics = session.client.admin().list_topics().await?.into_iter();
        let matching = topics.filter(|topic| !topic.internal && pattern.is_match(&topic.name));
        names.extend(matching.map(|topic| (topic.name, Some(topic.partitions))));
    }
    if names.is_empty() {
        return Err(Failure::new(Exit::NotFound, "no topic matches --regex").advise(
            "the pattern must match the whole name, as 'orders.*' does; list topics with: cairn topic list",
        ));
    }
    let mut selection = Selection::new();
    for (name, listed) in names {
        let count = match listed.filter(|count| args.partition.is_none_or(|only| only < *count)) {
            Some(count) => count,
            None => session.describe_reachable(&name, args.partition).await?.summary.partitions,
        };
        selection.insert(name.into(), args.partition.map_or_else(|| (0..count).collect(), |only| vec![only]));
    }
    Ok(selection)
}

fn readable_ends(consumer: &Consumer) -> BTreeMap<limit::Partition, i64> {
    let with_end = |(topic, partition): limit::Partition| {
        let end = consumer.end_offset(&topic, partition).unwrap_or_default();
        ((topic, partition), end)
    };
    consumer.assignment().into_iter().map(with_end).collect()
}

/// Resolves the stop position to an exclusive end offset for each partition, at most its readable end at startup.
async fn ends(
    until: Position,
    isolation: Isolation,
    selection: &Selection,
    readable: &BTreeMap<limit::Partition, i64>,
    consumer: &Consumer,
    session: &Session,
) -> Result<Vec<(limit::Partition, i64)>, Failure> {
    let mut ends = Vec::new();
    for (topic, partitions) in selection {
        let found = match until {
            Position::Time(time_ms) => {
                session.client.admin().list_offsets(topic, partitions, OffsetAt::Timestamp(time_ms)).await?
            }
            _ => Vec::new(),
        };
        for (index, partition) in partitions.iter().enumerate() {
            let readable = readable.get(&(Arc::clone(topic), *partition)).copied().unwrap_or_default();
            let end = match until {
                Position::Beginning => 0,
                Position::End | Position::Last(_) => readable,
                Position::Offset(offset) => offset,
                Position::Time(_) => found.get(index).and_then(|found| found.offset).unwrap_or(readable),
            };
            ends.push(((Arc::clone(topic), *partition), end.min(readable)));
            if until == Position::End
                && consumer.end_offset(topic, *partition) < consumer.high_watermark(topic, *partition)
            {
                note_open_transaction(session, topic, *partition, readable);
            }
        }
    }
    if let Position::Last(count) = until {
        let offsets = last_records::offsets(count, &ends, isolation, session).await?;
        return Ok(ends.into_iter().map(|(partition, _)| partition).zip(offsets).collect());
    }
    if let Position::Offset(offset) = until
        && let Some(probable) =
            ProbableTime::detect(offset, ends.iter().map(|(_, end)| *end), values::now_ms())
    {
        return Err(position::time_as_offset("--until", &probable));
    }
    Ok(ends)
}

/// Moves a consumer that starts `count` offsets before the end further back, where some of those offsets have no record.
async fn seek_to_last(
    count: u64,
    isolation: Isolation,
    readable: BTreeMap<limit::Partition, i64>,
    consumer: &mut Consumer,
    session: &Session,
) -> Result<(), Failure> {
    let ends = Vec::from_iter(readable);
    let starts = last_records::offsets(count, &ends, isolation, session).await?;
    for (((topic, partition), _), start) in ends.iter().zip(starts) {
        if consumer.position(topic, *partition) != Some(start) {
            consumer.seek(topic, *partition, StartAt::Offset(start)).await?;
        }
    }
    Ok(())
}

fn start_at(start: Position) -> StartAt {
    match start {
        Position::Beginning => StartAt::Beginning,
        Position::End => StartAt::End,
        Position::Offset(offset) => StartAt::Offset(offset),
        Position::Last(count) => StartAt::FromEnd(count),
        Position::Time(timestamp_ms) => StartAt::Timestamp(timestamp_ms),
    }
}

/// Rejects an offset after the high watermark, as the broker would on a fetch. Otherwise `--exit-at-end` would succeed
/// with no output.
fn require_in_range(
    consumer: &Consumer,
    topic: &str,
    partition: u32,
    offset: i64,
) -> Result<(), ConsumeError> {
    let high_watermark = consumer.high_watermark(topic, partition).unwrap_or(i64::MAX);
    if offset <= high_watermark {
        return Ok(());
    }
    let topic = topic.to_owned();
    Err(ConsumeError::OffsetOutOfRange { topic, partition, offset, log_start: -1, high_watermark })
}

struct Printer {
    consumer: Consumer,
    limit: ReadLimit,
    renderer: Renderer,
    buffer: Vec<u8>,
}

impl Printer {
    async fn print(&mut self) -> Result<(), Failure> {
        let may_stall = self.limit.has_ends() && self.consumer.started_without_quorum();
        while !self.limit.is_done() {
            let run = match ready_now(self.consumer.next_batch()).await {
                Some(run) => run,
                None if may_stall => {
                    flush(&mut self.buffer)?;
                    let next = tokio::time::timeout(STALL_TIMEOUT, self.consumer.next_batch()).await;
                    next.map_err(|_elapsed| {
                        Failure::new(
                            Exit::Unreachable,
                            "the remaining records are in an open transaction or on a broker that is down",
                        )
                        .advise("restore the quorum; see: cairn cluster status")
                    })?
                }
                None => {
                    flush(&mut self.buffer)?;
                    self.consumer.next_batch().await
                }
            };
            self.print_run(run.ok_or(ConsumeError::Closed)??).await?;
            if self.buffer.len() >= BUFFER_BYTES {
                flush(&mut self.buffer)?;
                // Yield so that Ctrl-C is handled even if records are always ready.
                tokio::task::yield_now().await;
            }
        }
        Ok(())
    }

    async fn print_run(&mut self, run: RecordRun) -> Result<(), Failure> {
        let partition = (Arc::clone(run.topic()), run.partition_number());
        let next_offset = run.next_offset();
        let end = self.limit.end_of(&partition);
        for record in run {
            let record = record?;
            if record.offset >= end || !self.limit.take_record() {
                break;
            }
            self.renderer.render(&record, &mut self.buffer).await?;
            if self.buffer.len() >= BUFFER_BYTES {
                flush(&mut self.buffer)?;
            }
        }
        self.limit.reached(&partition, next_offset);
        if next_offset >= end {
            self.consumer.pause(&partition.0, partition.1)?;
        }
        Ok(())
    }
}

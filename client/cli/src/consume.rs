//! `cairn consume`: prints records as they arrive, in order within each partition. Output is buffered while more records
//! are ready and flushed as soon as none is.

mod grouped;
mod limit;
mod render;

use crate::{
    closed_pipe,
    failure::Failure,
    format::{self, Template},
    output::{Output, print_bytes},
    session::Session,
    start::Start,
};
use cairn_client::{ConsumeError, Consumer, RecordRun, StartAt};
use clap::Args;
use limit::ReadLimit;
use render::Renderer;
use std::{future::poll_fn, pin::pin, task::Poll};

/// The buffer is flushed at this size, or earlier if no record is ready.
const BUFFER_BYTES: usize = 64 * 1024;

/// Arguments of `consume`.
#[derive(Debug, Args)]
pub(crate) struct ConsumeArgs {
    /// Topic to read
    topic: String,
    /// Read only this partition [default: all]
    #[arg(long, value_name = "P")]
    partition: Option<u32>,
    /// Join this consumer group: share the partitions with its members, resume from its committed offsets, and commit
    /// printed records
    #[arg(long, value_name = "NAME", conflicts_with_all = ["partition", "exit_at_end"])]
    group: Option<String>,
    /// With --group: static member ID; a process that restarts with the same ID keeps its partitions
    #[arg(long, value_name = "ID", requires = "group")]
    instance_id: Option<String>,
    /// With --group: remove this member from the group after this long without a heartbeat [default: 45]
    #[arg(long, value_name = "SECONDS", requires = "group", value_parser = clap::value_parser!(u64).range(1..=86_400))]
    session_timeout: Option<u64>,
    /// Start position in each partition; -N reads the last N records of each. With --group, only beginning and end are
    /// allowed, and they apply to partitions without a committed offset
    #[arg(
        long,
        value_name = "beginning|end|OFFSET|-N|@RFC3339",
        default_value = "beginning",
        allow_hyphen_values = true
    )]
    from: Start,
    /// Exit after N records
    #[arg(long, value_name = "N")]
    count: Option<u64>,
    /// Exit after reading the records that existed when the command started, instead of waiting for more
    #[arg(long)]
    exit_at_end: bool,
    #[arg(long, value_name = "TEMPLATE", help = format::HELP)]
    format: Option<Template>,
}

impl ConsumeArgs {
    /// Rejects incompatible options. Called before the command connects.
    pub(crate) fn check(&self, output: Output) -> Result<(), Failure> {
        if self.format.is_some() && output.is_json() {
            return Err(Failure::usage("--format cannot be used with --output json")
                .advise("remove one of the two options"));
        }
        if self.group.is_some() && !matches!(self.from, Start::Beginning | Start::End) {
            return Err(Failure::usage(
                "with --group, --from must be beginning or end; it applies to partitions without a committed offset",
            )
            .advise("to change a group's offsets, use: cairn group reset-offsets"));
        }
        Ok(())
    }
}

/// Prints records until a stop condition is met, an error occurs or the user interrupts.
pub(crate) async fn run(args: &ConsumeArgs, session: &Session) -> Result<(), Failure> {
    if let Some(group) = &args.group {
        return grouped::run(args, group, session).await;
    }
    let topic = session.unless_interrupted(session.describe(&args.topic, args.partition)).await?;
    let partitions = match args.partition {
        Some(partition) => partition..partition.saturating_add(1),
        None => 0..topic.summary.partitions,
    };
    let consumer =
        session.client.consumer().assign(&args.topic, partitions.clone()).from(start_at(args.from));
    let consumer = session.unless_interrupted(async { Ok(consumer.build().await?) }).await?;
    let mut limit = ReadLimit::records(args.count);
    if args.exit_at_end {
        let ends = partitions.map(|partition| consumer.high_watermark(&args.topic, partition));
        limit = limit.ends(args.partition.unwrap_or(0), ends.map(Option::unwrap_or_default));
        for (partition, position) in positions(&consumer) {
            require_in_range(&consumer, &args.topic, partition, position)?;
            limit.reached(partition, position);
        }
    }
    let renderer = Renderer::new(session.output, args.format.clone());
    let mut printer = Printer { consumer, limit, renderer, buffer: Vec::with_capacity(2 * BUFFER_BYTES) };
    let printed = tokio::select! {
        printed = printer.print() => printed,
        () = session.interrupt.pressed() => Err(Failure::interrupted()),
        () = closed_pipe::stdout_closed() => Err(closed_pipe::failure()),
    };
    // Flush the records that arrived before a failure, then report the failure.
    flush(&mut printer.buffer).and(printed)
}

fn start_at(start: Start) -> StartAt {
    match start {
        Start::Beginning => StartAt::Beginning,
        Start::End => StartAt::End,
        Start::Offset(offset) => StartAt::Offset(offset),
        Start::Last(count) => StartAt::FromEnd(count),
        Start::Time(timestamp_ms) => StartAt::Timestamp(timestamp_ms),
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

fn positions(consumer: &Consumer) -> Vec<(u32, i64)> {
    let assigned = consumer.assignment().into_iter();
    assigned
        .filter_map(|(topic, partition)| Some((partition, consumer.position(&topic, partition)?)))
        .collect()
}

struct Printer {
    consumer: Consumer,
    limit: ReadLimit,
    renderer: Renderer,
    buffer: Vec<u8>,
}

impl Printer {
    async fn print(&mut self) -> Result<(), Failure> {
        while !self.limit.is_done() {
            let run = match ready_now(self.consumer.next_batch()).await {
                Some(run) => run,
                None => {
                    flush(&mut self.buffer)?;
                    self.consumer.next_batch().await
                }
            };
            self.print_run(run.ok_or(ConsumeError::Closed)??)?;
            if self.buffer.len() >= BUFFER_BYTES {
                flush(&mut self.buffer)?;
                // Yield so that Ctrl-C is handled even if records are always ready.
                tokio::task::yield_now().await;
            }
        }
        Ok(())
    }

    fn print_run(&mut self, run: RecordRun) -> Result<(), Failure> {
        let (partition, next_offset) = (run.partition_number(), run.next_offset());
        let end = self.limit.end_of(partition);
        for record in run {
            let record = record?;
            if record.offset >= end || !self.limit.take_record() {
                break;
            }
            self.renderer.render(&record, &mut self.buffer)?;
            if self.buffer.len() >= BUFFER_BYTES {
                flush(&mut self.buffer)?;
            }
        }
        self.limit.reached(partition, next_offset);
        Ok(())
    }
}

/// Flushes the buffer. Clears it even if the write fails, so that nothing is printed twice.
fn flush(buffer: &mut Vec<u8>) -> Result<(), Failure> {
    if buffer.is_empty() {
        return Ok(());
    }
    let written = print_bytes(buffer);
    buffer.clear();
    written
}

/// Polls a cancel-safe future once and returns its output if it is ready.
async fn ready_now<Work: Future>(work: Work) -> Option<Work::Output> {
    let mut work = pin!(work);
    poll_fn(|context| match work.as_mut().poll(context) {
        Poll::Ready(output) => Poll::Ready(Some(output)),
        Poll::Pending => Poll::Ready(None),
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn ready_now_does_not_wait_for_a_pending_future() {
        assert_eq!(ready_now(std::future::pending::<()>()).await, None);
        assert_eq!(ready_now(async { 7 }).await, Some(7));
    }
}

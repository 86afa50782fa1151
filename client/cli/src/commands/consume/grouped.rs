//! `cairn consume --group`: prints the records of the partitions assigned to this group member. Offsets are committed
//! only after their records are flushed, so no record is lost. After a crash, the last records may be printed twice.

use super::{
    args::{ConsumeArgs, Selection},
    buffer::{BUFFER_BYTES, flush, ready_now},
    group_end::GroupEnd,
    render::Renderer,
};
use crate::support::{closed_pipe, failure::Failure, session::Session};
use cairn_checker::stopwatch::Stopwatch;
use cairn_client::{ConsumeError, ConsumedRecord, GroupConsumer, GroupError, GroupEvent, OffsetReset};
use cairn_values::Position;
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// How often flushed records are committed while records keep arriving.
const COMMIT_INTERVAL: Duration = Duration::from_secs(1);
/// How often an idle member checks whether it has reached the end.
const END_CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Prints records until a stop condition is met, then leaves the group.
pub(super) async fn run(
    args: &ConsumeArgs,
    group: &str,
    selection: &Selection,
    session: &Session,
) -> Result<(), Failure> {
    let end = match args.exit_at_end {
        true => {
            let end = Box::pin(GroupEnd::look_up(session, group, selection, args.isolation()));
            Some(session.unless_interrupted(end).await?)
        }
        false => None,
    };
    let topics = selection.keys().map(|topic| &**topic);
    let mut consumer =
        session.client.consumer().group(group).topics(topics).manual_commit().isolation(args.isolation());
    // A slow reader of the output can block a flush for any time. Leaving the group would print the same records again.
    consumer = consumer.processing_timeout(Duration::MAX);
    consumer = consumer.offset_reset(match args.from {
        Position::End => OffsetReset::Latest,
        _ => OffsetReset::Earliest,
    });
    if let Some(timeout) = args.session_timeout {
        consumer = consumer.session_timeout(timeout);
    }
    if let Some(instance) = &args.instance_id {
        consumer = consumer.instance_id(instance);
    }
    let consumer = session.unless_interrupted(Box::pin(async { Ok(consumer.build().await?) })).await?;
    let mut printer = Printer {
        consumer,
        renderer: args.renderer(session),
        left: args.count,
        end,
        buffer: Vec::with_capacity(2 * BUFFER_BYTES),
        printed: BTreeMap::new(),
        since_commit: Stopwatch::start(),
    };
    let mut has_reader = true;
    let printed = tokio::select! {
        printed = printer.print() => printed,
        () = session.interrupt.pressed() => Err(Failure::interrupted()),
        () = closed_pipe::stdout_closed() => {
            has_reader = false;
            Err(closed_pipe::failure())
        }
    };
    if !has_reader {
        printer.discard();
    }
    // Flush the records that arrived before a failure, and commit them if the flush succeeds.
    let written = printer.flush();
    let committed = printer.commit().await;
    let closed = printer.consumer.close().await.map_err(Failure::from);
    written.and(printed).and(committed).and(closed)
}

struct Printer<'a> {
    consumer: GroupConsumer,
    renderer: Renderer,
    /// The number of records left to print; `None` means no limit.
    left: Option<u64>,
    /// `None` means follow indefinitely.
    end: Option<GroupEnd<'a>>,
    buffer: Vec<u8>,
    /// For each partition, the uncommitted offset after the last buffered or flushed record.
    printed: BTreeMap<(Arc<str>, u32), i64>,
    since_commit: Stopwatch,
}

impl Printer<'_> {
    /// Flushes the buffer. If that fails, discards the uncommitted offsets.
    fn flush(&mut self) -> Result<(), Failure> {
        let written = flush(&mut self.buffer);
        if written.is_err() {
            self.discard();
        }
        written
    }

    /// Discards the buffer and the uncommitted offsets, so that the group reads those records again.
    fn discard(&mut self) {
        self.buffer.clear();
        self.printed.clear();
    }

    async fn print(&mut self) -> Result<(), Failure> {
        while self.left != Some(0) {
            let event = match ready_now(self.consumer.next_event()).await {
                Some(event) => event,
                None => {
                    self.flush()?;
                    if let Some(end) = &self.end
                        && Box::pin(end.is_reached(&self.consumer)).await?
                    {
                        break;
                    }
                    match self.next_or_commit().await? {
                        Some(event) => event,
                        None => continue,
                    }
                }
            };
            match event.ok_or(ConsumeError::Closed)?? {
                GroupEvent::Record(record) => self.print_record(&record).await?,
                GroupEvent::Revoked(_) => {
                    self.flush()?;
                    self.commit().await?;
                }
                GroupEvent::Lost(partitions) => {
                    self.printed.retain(|(topic, partition), _| {
                        !partitions.iter().any(|lost| lost.topic == *topic && lost.partition == *partition)
                    });
                }
                // Commit the start too. Otherwise each run with `--from end` would skip the records since the last one.
                GroupEvent::Assigned(partitions) if self.end.is_some() => {
                    for assigned in partitions {
                        let start = self.consumer.position(&assigned.topic, assigned.partition);
                        self.printed.extend(start.map(|start| ((assigned.topic, assigned.partition), start)));
                    }
                }
                GroupEvent::Assigned(_) => {}
            }
            if self.buffer.len() >= BUFFER_BYTES {
                self.flush()?;
                if self.since_commit.elapsed() >= COMMIT_INTERVAL {
                    self.commit().await?;
                }
                // Yield so that Ctrl-C is handled even if records are always ready.
                tokio::task::yield_now().await;
            }
        }
        self.skip_markers();
        Ok(())
    }

    /// Returns the next event, or commits and returns `None` if a commit or a check of the end is due first.
    async fn next_or_commit(&mut self) -> Result<Option<Option<Result<GroupEvent, ConsumeError>>>, Failure> {
        let wait = match self.end {
            Some(_) => END_CHECK_INTERVAL,
            None if self.printed.is_empty() => return Ok(Some(self.consumer.next_event().await)),
            None => COMMIT_INTERVAL.saturating_sub(self.since_commit.elapsed()),
        };
        match tokio::time::timeout(wait, self.consumer.next_event()).await {
            Ok(event) => Ok(Some(event)),
            Err(_elapsed) => {
                self.skip_markers();
                self.commit().await.map(|()| None)
            }
        }
    }

    /// Moves the offsets to commit past the transaction markers and aborted records that follow the printed records. Every
    /// record that the consumer has returned before the end must have been printed.
    fn skip_markers(&mut self) {
        for (partition, offset) in &mut self.printed {
            let position = self.consumer.position(&partition.0, partition.1).unwrap_or(*offset);
            *offset =
                self.end.as_ref().map_or(position, |end| position.min(end.offset(partition).max(*offset)));
        }
    }

    async fn print_record(&mut self, record: &ConsumedRecord) -> Result<(), Failure> {
        let partition = (Arc::clone(&record.topic), record.partition);
        if self.end.as_ref().is_some_and(|end| record.offset >= end.offset(&partition)) {
            return Ok(self.consumer.pause(&record.topic, record.partition)?);
        }
        self.renderer.render(record, &mut self.buffer).await?;
        self.printed.insert(partition, record.offset.saturating_add(1));
        if let Some(left) = &mut self.left {
            *left = left.saturating_sub(1);
        }
        Ok(())
    }

    /// Commits the flushed records. If a partition has moved to another member, that member reads them again.
    async fn commit(&mut self) -> Result<(), Failure> {
        self.since_commit = Stopwatch::start();
        let printed = std::mem::take(&mut self.printed);
        let offsets = printed.iter().map(|((topic, partition), offset)| (&**topic, *partition, *offset));
        if printed.is_empty() {
            return Ok(());
        }
        let committed = match self.consumer.commit_offsets(offsets) {
            Ok(commit) => commit.await,
            Err(error) => Err(error),
        };
        match committed {
            Ok(()) | Err(GroupError::NotAssigned { .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}

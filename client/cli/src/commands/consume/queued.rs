//! `cairn consume --queue`: prints records as a member of a queue. A record is accepted only after it is flushed, so none is lost.
//! After a crash or a failover, some may be printed twice.

use super::{
    args::{ConsumeArgs, Selection},
    buffer::{BUFFER_BYTES, flush, ready_now},
    render::Renderer,
};
use crate::support::{closed_pipe, exit::Exit, failure::Failure, session::Session, table::counted};
use cairn_client::{Ack, AckError, ConsumeError, OffsetAt, QueueConsumer, QueueMessage};
use cairn_values::Position;
use std::{collections::VecDeque, time::Duration};

/// How often an idle member checks whether the queue is empty.
const END_CHECK_INTERVAL: Duration = Duration::from_millis(200);
const OFFSET_RESET: &str = "share.auto.offset.reset";
/// Below this feature level, a queue's coordinator may run a release whose queues start at the end.
const STARTS_AT_BEGINNING_LEVEL: u32 = 6;

/// Prints records until a stop condition is met, then leaves the queue.
pub(super) async fn run(
    args: &ConsumeArgs,
    group: &str,
    selection: &Selection,
    session: &Session,
) -> Result<(), Failure> {
    let join = async {
        if args.from == Position::End {
            start_at_end(group, selection, session).await?;
        } else {
            Box::pin(start_at_beginning(group, selection, session)).await?;
        }
        Ok(session.client.queue(group).topics(selection.keys().map(|topic| &**topic)).build().await?)
    };
    let mut printer = Printer {
        queue: session.unless_interrupted(Box::pin(join)).await?,
        renderer: args.renderer(session),
        buffer: Vec::with_capacity(2 * BUFFER_BYTES),
        buffered: Vec::new(),
        rendering: None,
        acks: Acks::default(),
    };
    let is_empty = async || Ok(args.exit_at_end && is_empty(group, selection, session).await?);
    let printed = tokio::select! {
        printed = Box::pin(printer.print(args.count, is_empty)) => printed,
        () = session.interrupt.pressed() => Err(Failure::interrupted()),
        () = closed_pipe::stdout_closed() => Err(closed_pipe::failure()),
    };
    let written = printer.flush();
    drop(printer.rendering.map(QueueMessage::put_back));
    printer.queue.close().await;
    written.and(printed).and(printer.acks.finish().await)
}

/// Makes an older coordinator start the topics that the queue does not read yet at their oldest records, unless the queue's
/// settings name another start.
async fn start_at_beginning(group: &str, selection: &Selection, session: &Session) -> Result<(), Failure> {
    let admin = session.client.admin();
    // A member need not have the permissions for the level or the settings. The start below needs only its own.
    if admin.feature_level().await.is_ok_and(|level| level >= STARTS_AT_BEGINNING_LEVEL) {
        return Ok(());
    }
    let settings = admin.queue_settings(group).await.unwrap_or_default();
    if settings.iter().any(|setting| setting.name == OFFSET_RESET && !setting.is_default) {
        return Ok(());
    }
    let mut starts = Vec::new();
    for (topic, partitions) in selection {
        let found = admin.list_offsets(topic, partitions, OffsetAt::Earliest).await?.into_iter();
        starts.extend(found.map(|found| (topic.to_string(), found.partition, found.offset.unwrap_or(0))));
    }
    Ok(admin.start_queue(group, starts).await?)
}

/// Skips the existing records of the topics that the queue does not read yet, but not those of open transactions.
async fn start_at_end(group: &str, selection: &Selection, session: &Session) -> Result<(), Failure> {
    let admin = session.client.admin();
    let mut starts = Vec::new();
    for (topic, partitions) in selection {
        let found = admin.last_stable_offsets(topic, partitions).await?.into_iter();
        starts.extend(found.map(|found| (topic.to_string(), found.partition, found.offset.unwrap_or(0))));
    }
    Ok(admin.start_queue(group, starts).await?)
}

/// Returns whether every selected partition is known to have no waiting or unfinished record. Fails if only stopped partitions remain.
async fn is_empty(group: &str, selection: &Selection, session: &Session) -> Result<bool, Failure> {
    let partitions = session.client.admin().describe_queue(group).await?.partitions;
    let selected = partitions.iter().filter(|partition| {
        selection.get(partition.topic.as_str()).is_some_and(|all| all.contains(&partition.partition))
    });
    // The other partitions finish first.
    let mut unfinished =
        selected.clone().filter(|partition| partition.waiting != Some(0) || partition.unfinished > 0);
    if unfinished.clone().count() > 0
        && unfinished.all(|partition| partition.dead_jobs_full && partition.unfinished == 0)
    {
        let failure =
            Failure::failed(format!("queue '{group}' has too many dead jobs, and delivers no others"));
        return Err(failure.advise("run `cairn queue redrive` or `cairn queue discard`"));
    }
    let empty = selected.filter(|partition| partition.waiting == Some(0) && partition.unfinished == 0);
    Ok(empty.count() == selection.values().map(Vec::len).sum::<usize>())
}

struct Printer {
    queue: QueueConsumer,
    renderer: Renderer,
    buffer: Vec<u8>,
    /// The messages in the buffer.
    buffered: Vec<QueueMessage>,
    /// The message whose schema is being looked up. An interruption must not count as its failure.
    rendering: Option<QueueMessage>,
    acks: Acks,
}

impl Printer {
    async fn print(
        &mut self,
        mut left: Option<u64>,
        is_done: impl AsyncFn() -> Result<bool, Failure>,
    ) -> Result<(), Failure> {
        while left != Some(0) {
            let next = match ready_now(self.queue.next_message()).await {
                Some(next) => next,
                None => {
                    self.flush()?;
                    self.acks.collect().await;
                    match tokio::time::timeout(END_CHECK_INTERVAL, self.queue.next_message()).await {
                        Ok(next) => next,
                        Err(_elapsed) if is_done().await? => break,
                        Err(_elapsed) => continue,
                    }
                }
            };
            let message = self.rendering.insert(next.ok_or(ConsumeError::Closed)??);
            self.renderer.delivery_count = Some(message.delivery_count());
            self.renderer.render(message.record(), &mut self.buffer).await?;
            self.buffered.extend(self.rendering.take());
            left = left.map(|left| left - 1);
            if self.buffer.len() >= BUFFER_BYTES {
                self.flush()?;
                self.acks.collect().await;
                // Yield so that Ctrl-C is handled even if records are always ready.
                tokio::task::yield_now().await;
            }
        }
        Ok(())
    }

    /// Flushes the buffer and accepts its messages. If the write fails, puts them back.
    fn flush(&mut self) -> Result<(), Failure> {
        let written = flush(&mut self.buffer);
        match written {
            Ok(()) => self.acks.pending.extend(self.buffered.drain(..).map(QueueMessage::accept)),
            Err(_) => self.buffered.drain(..).for_each(|message| drop(message.put_back())),
        }
        written
    }
}

/// The results of the accepts.
#[derive(Default)]
struct Acks {
    pending: VecDeque<Ack>,
    failed: u64,
    last_error: Option<AckError>,
}

impl Acks {
    /// Takes the results that have arrived.
    async fn collect(&mut self) {
        while let Some(first) = self.pending.front_mut()
            && let Some(result) = ready_now(first).await
        {
            self.pending.pop_front();
            self.record(result);
        }
    }

    fn record(&mut self, result: Result<(), AckError>) {
        if let Err(error) = result {
            self.failed += 1;
            self.last_error = Some(error);
        }
    }

    /// Waits for all results. Fails if a printed record may be delivered again.
    async fn finish(mut self) -> Result<(), Failure> {
        while let Some(ack) = self.pending.pop_front() {
            self.record(ack.await);
        }
        let Some(error) = self.last_error else { return Ok(()) };
        let message =
            format!("{} printed without a confirmed accept: {error}", counted(self.failed, "record"));
        Err(Failure::new(Exit::OutcomeUnknown, message).detail("unconfirmed", self.failed))
    }
}

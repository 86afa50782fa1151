//! The consumer of manually assigned partitions. It reads each partition in order from a chosen offset and skips
//! nothing.
//!
//! ```text
//! one task per broker: subscribe, grant credit ─► pushes ─► checksum, order ─► events (bounded by the credit)
//! next_record / next_batch / Stream ◄── position moves, credit is returned ◄────┘
//! ```

mod aborted;
mod builder;
pub(crate) mod group;
mod moved;
mod peek;
mod position;
mod received;
pub(crate) mod responses;
mod run;
mod seeking;
mod session;
mod start;
mod state;
mod statistics;
mod truncation;
mod unfinished;
mod yielding;

pub use builder::ConsumerBuilder;
pub(crate) use peek::{Peeked, UnreadRange, peek};
pub use run::{ConsumedRecord, RecordRun};
pub(crate) use start::offsets_error;
pub use statistics::{ConsumerStatistics, PartitionStatistics};

use crate::{
    ConsumeError, Isolation, OutOfRange,
    client_core::{Core, Handle},
};
use cairn_proto::record::Batch;
use futures_core::Stream;
use moved::Moved;
use parking_lot::Mutex;
use position::{LogEnd, Position, Progress};
use state::{AssignedPartition, Event, State};
use std::{
    collections::HashMap,
    future::poll_fn,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use yielding::poll_cooperatively;

/// A stream of records from the assigned partitions. It ends only when the client is closed.
///
/// An error names one partition and stops that partition until the next [`seek`](Self::seek). The other partitions
/// continue.
///
/// The consumer returns buffered records immediately, but occasionally yields to other tasks. A single poll
/// (`now_or_never`) can therefore return nothing even though records are buffered. To detect the end of a partition,
/// compare [`position`](Self::position) with [`end_offset`](Self::end_offset) after each
/// [`next_batch`](Self::next_batch).
#[derive(Debug)]
pub struct Consumer {
    shared: Arc<Shared>,
    _client: Arc<Handle>,
    /// The index of each assigned partition, by topic and partition number.
    indexes: HashMap<Arc<str>, HashMap<u32, usize>>,
    /// Indexed like the state's partitions.
    positions: Vec<Progress>,
    /// The partitions whose position changed since a group consumer last committed them.
    moved: Mutex<Moved>,
    /// The run that `next_record` is reading from.
    current: Option<RecordRun>,
}

impl Drop for Consumer {
    fn drop(&mut self) {
        self.shared.close();
    }
}

/// How partitions are read.
#[derive(Clone, Debug)]
pub(crate) struct ReadOptions {
    /// Bytes that brokers may push ahead of the application.
    buffer_bytes: usize,
    policy: OutOfRange,
    isolation: Isolation,
    /// The consumer's rack, or empty if it has none.
    rack: String,
}

/// State shared by the consumer and its tasks.
#[derive(Debug)]
struct Shared {
    core: Arc<Core>,
    state: Mutex<State>,
    wakers: Mutex<session::FetchWakers>,
    /// A partition was added.
    installed: Notify,
    /// The consumer returns no more records. Set under the state lock, so that no poll can start waiting afterwards.
    closed: AtomicBool,
    stop: CancellationToken,
}

impl Shared {
    fn new(core: Arc<Core>, partitions: Vec<AssignedPartition>, options: ReadOptions) -> Self {
        Self {
            state: Mutex::new(State::new(partitions, options)),
            wakers: Mutex::new(session::FetchWakers::new()),
            installed: Notify::new(),
            closed: AtomicBool::new(false),
            stop: core.stop.child_token(),
            core,
        }
    }

    fn notify(&self, broker: u32) {
        if let Some(changed) = self.wakers.lock().get(&broker) {
            changed.notify_one();
        }
    }

    fn notify_all(&self) {
        self.wakers.lock().values().for_each(|changed| changed.notify_one());
    }

    fn close(&self) {
        let waker = {
            let mut state = self.state.lock();
            self.closed.store(true, Ordering::Relaxed);
            state.waker.take()
        };
        waker.into_iter().for_each(std::task::Waker::wake);
        self.stop.cancel();
    }

    fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Relaxed)
    }
}

impl Consumer {
    /// Returns the next record, or `None` once the client is closed. Cancel-safe.
    pub async fn next_record(&mut self) -> Option<Result<ConsumedRecord, ConsumeError>> {
        poll_fn(|context| self.poll_record(context)).await
    }

    /// Returns the next run of records that arrived together from one partition, or `None` once the client is closed.
    /// Cancel-safe.
    ///
    /// This is the most efficient way to read many records. The position advances past the whole run. A run is empty
    /// if its offsets hold only transaction markers and aborted records.
    ///
    /// # Examples
    /// ```no_run
    /// use cairn_client::StartAt;
    ///
    /// # async fn example(client: cairn_client::Client) -> Result<(), cairn_client::Error> {
    /// // Read a partition up to its current end.
    /// let mut consumer = client.consumer().assign("orders", [0]).from(StartAt::Beginning).build().await?;
    /// let end = consumer.end_offset("orders", 0);
    /// while consumer.position("orders", 0) < end {
    ///     let Some(run) = consumer.next_batch().await else { break };
    ///     for record in run? {
    ///         println!("{:?}", record?.value_str()?);
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub async fn next_batch(&mut self) -> Option<Result<RecordRun, ConsumeError>> {
        if let Some(run) = self.current.take_if(|_| !self.shared.is_closed()) {
            self.set_offset(run.index, run.next_offset());
            return Some(Ok(run));
        }
        let run = poll_fn(|context| poll_cooperatively(context, |context| self.poll_run(context))).await?;
        Some(run.inspect(|run| self.set_offset(run.index, run.next_offset())))
    }

    fn poll_record(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<ConsumedRecord, ConsumeError>>> {
        poll_cooperatively(context, |context| self.take_record(context))
    }

    fn take_record(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<ConsumedRecord, ConsumeError>>> {
        // After closing, buffered records are discarded.
        if self.shared.is_closed() {
            return Poll::Ready(None);
        }
        loop {
            let Some(run) = &mut self.current else {
                match self.poll_run(context) {
                    Poll::Ready(Some(Ok(run))) => self.current = Some(run),
                    Poll::Ready(Some(Err(error))) => return Poll::Ready(Some(Err(error))),
                    Poll::Ready(None) => return Poll::Ready(None),
                    Poll::Pending => return Poll::Pending,
                }
                continue;
            };
            let next = run.next();
            let index = run.index;
            let position = run.next_position();
            let end = run.next_offset();
            match &next {
                Some(Ok(_)) => {
                    if let Some(progress) = self.positions.get_mut(index) {
                        progress.offset = position;
                        progress.returned += 1;
                        self.moved.get_mut().insert(index);
                    }
                    return Poll::Ready(next);
                }
                Some(Err(_)) => {
                    // The position stays before the unreadable record.
                    self.current = None;
                    self.shared.state.lock().stop(index);
                    self.shared.notify_all();
                    return Poll::Ready(next);
                }
                None => {
                    self.set_offset(index, end);
                    self.current = None;
                }
            }
        }
    }

    fn poll_run(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<RecordRun, ConsumeError>>> {
        loop {
            let mut state = self.shared.state.lock();
            if self.shared.is_closed() {
                return Poll::Ready(None);
            }
            let Some((index, event, broker)) = state.pop() else {
                state.waker = Some(context.waker().clone());
                return Poll::Pending;
            };
            let name = state.partitions.get(index).map(|entry| (Arc::clone(&entry.topic), entry.partition));
            drop(state);
            broker.into_iter().for_each(|broker| self.shared.notify(broker));
            match event {
                Event::Reset(offset) => self.reset_progress(index, Position { offset, last_epoch: -1 }),
                Event::Failed(error) => return Poll::Ready(Some(Err(error))),
                Event::Rest(run) => return Poll::Ready(Some(Ok(*run))),
                Event::Records { batches, aborted, offsets, subscription, .. } => {
                    let Some((topic, partition)) = name else { continue };
                    if let Some(progress) = self.positions.get_mut(index) {
                        let headers = batches.iter().map(Batch::header);
                        headers.for_each(|header| {
                            progress.record_batch(header.base_offset, header.leader_epoch)
                        });
                    }
                    let run =
                        RecordRun::new(topic, partition, index, subscription, batches, aborted, offsets);
                    return Poll::Ready(Some(Ok(run)));
                }
            }
        }
    }

    fn set_offset(&mut self, index: usize, offset: i64) {
        if let Some(progress) = self.positions.get_mut(index).filter(|progress| progress.offset != offset) {
            progress.offset = offset;
            self.moved.get_mut().insert(index);
        }
    }

    /// Resets a partition's progress to `position`.
    fn reset_progress(&mut self, index: usize, position: Position) {
        if let Some(progress) = self.positions.get_mut(index) {
            progress.restart_at(position);
            self.moved.get_mut().insert(index);
        }
    }

    fn find(&self, topic: &str, partition: u32) -> Option<usize> {
        self.indexes.get(topic)?.get(&partition).copied()
    }

    /// Starts reading these partitions, each from its own position.
    fn start(client: Arc<Handle>, partitions: Vec<AssignedPartition>, options: ReadOptions) -> Self {
        let core = &client.core;
        // Copy the start positions before the session task can advance them.
        let positions = partitions.iter().map(|entry| Progress::starting_at(entry.position())).collect();
        let mut indexes: HashMap<Arc<str>, HashMap<u32, usize>> = HashMap::new();
        for (index, entry) in partitions.iter().enumerate() {
            indexes.entry(Arc::clone(&entry.topic)).or_default().insert(entry.partition, index);
        }
        let shared = Arc::new(Shared::new(Arc::clone(core), partitions, options));
        core.spawn(session::run(Arc::clone(&shared)));
        Self { shared, _client: client, indexes, positions, moved: Mutex::default(), current: None }
    }

    /// Adds a partition to the assignment.
    fn install(&mut self, assigned: AssignedPartition) {
        let position = assigned.position();
        let of_topic = self.indexes.entry(Arc::clone(&assigned.topic)).or_default();
        let partition = assigned.partition;
        let index = self.shared.state.lock().install(assigned);
        of_topic.insert(partition, index);
        self.positions.resize(self.positions.len().max(index + 1), Progress::default());
        self.reset_progress(index, position);
        self.shared.installed.notify_one();
    }

    /// Stops a partition until the next seek and queues `error` for the application.
    fn fail(&mut self, topic: &str, partition: u32, error: ConsumeError) {
        if let Some(index) = self.find(topic, partition) {
            self.shared.state.lock().fail(index, error);
        }
    }

    /// Removes a partition and discards its buffered records. Returns its position if it was assigned.
    fn uninstall(&mut self, topic: &str, partition: u32) -> Option<Position> {
        let of_topic = self.indexes.get_mut(topic)?;
        let index = of_topic.remove(&partition)?;
        if of_topic.is_empty() {
            self.indexes.remove(topic);
        }
        self.drop_current_run(index);
        self.shared.state.lock().remove(index);
        self.shared.notify_all();
        self.positions.get(index)?.position()
    }

    fn assigned_index(&self, topic: &str, partition: u32) -> Result<usize, ConsumeError> {
        self.find(topic, partition).ok_or_else(|| {
            ConsumeError::InvalidOptions(format!("{topic}/{partition} is not assigned to this consumer"))
        })
    }

    /// Drops the rest of the current run if it belongs to this partition.
    fn drop_current_run(&mut self, index: usize) {
        if self.current.as_ref().is_some_and(|run| run.index == index) {
            self.current = None;
        }
    }
}

impl Stream for Consumer {
    type Item = Result<ConsumedRecord, ConsumeError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.poll_record(context)
    }
}

//! The group consumer. The coordinator assigns partitions to the members and stores their committed offsets.
//!
//! ```text
//! session: heartbeats ◄──► coordinator        commits: sent one at a time  ──► coordinator
//!    │ assigned, revoked, lost                    ▲ offsets
//!    ▼                                            │
//! next_record / next_event / process ─────────────┘   releases revoked partitions at the application's next poll
//! ```
//!
//! A record is finished once the application has dropped it and polled again. Invariants:
//!
//! * A record is returned only while no other member can own its partition.
//! * A revoked partition is released only at the poll after the one that reported it.
//! * Automatic commits never pass an unfinished record.
//! * A position from before another member owned the partition is never committed.

mod builder;
mod commit_task;
mod committing;
mod membership;
mod positions;
mod process;
mod read_tracker;
mod session;
mod shared;
mod start_offsets;
mod subscription;
mod transactional;
mod watchdog;

pub use builder::GroupConsumerBuilder;
pub use commit_task::Commit;
pub(crate) use commit_task::OFFSETS_PER_REQUEST_MAX;
pub use process::{ErrorPolicy, HandlerError, Order, ProcessError, Processor};
pub(crate) use transactional::ConsumedOffsets;

use super::{ConsumedRecord, Consumer, position::Position, yielding::YieldTimer};
use crate::{ConsumeError, clock};
use commit_task::{CommitRequest, Offsets};
use committing::Commits;
use membership::{AssignmentId, PartitionKey};
use shared::{Inbound, Options, ResolvedPartition, Shared};
use std::{
    collections::BTreeMap,
    fmt,
    future::poll_fn,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Instant,
};
use tokio::sync::mpsc;

/// A partition that the group has assigned to this consumer.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GroupPartition {
    /// The topic name.
    pub topic: Arc<str>,
    /// The partition number.
    pub partition: u32,
}

impl fmt::Display for GroupPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.topic, self.partition)
    }
}

/// A record or an assignment change, as returned by [`GroupConsumer::next_event`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupEvent {
    /// A record from an assigned partition.
    Record(ConsumedRecord),
    /// These partitions were added to the assignment.
    Assigned(Vec<GroupPartition>),
    /// These partitions are moving to other members, which resume from the committed offsets.
    ///
    /// The consumer releases them when the application requests the next event. Until then, the application can finish
    /// its work and commit. The consumer waits for commits in flight before it releases the partitions.
    Revoked(Vec<GroupPartition>),
    /// These partitions already belong to other members, because this member timed out. The new owners read the
    /// uncommitted records again. This member now rejoins the group.
    Lost(Vec<GroupPartition>),
}

/// What a poll requests.
#[derive(Clone, Copy, Debug)]
struct Demand {
    /// Whether to return records. Commits and rebalances proceed either way.
    records: bool,
    /// Do not release the revoked partitions yet. Later assignment changes wait too, unless the membership has ended.
    keeps_revoked: bool,
}

/// Reads records from the partitions that the group assigns to this member, until the client is closed. Use
/// [`process`](Self::process) to handle them concurrently.
///
/// An error in one partition stops that partition, as with a [`Consumer`]. A [`ConsumeError::Group`] ends the
/// membership.
///
/// As with a [`Consumer`], a single poll can return `Pending` even though records are buffered.
///
/// Delivery is at least once: when a member stops, another member receives the records that it had not committed.
/// Dropping the consumer ends the membership without waiting or committing. Use [`close`](Self::close) for a clean
/// shutdown.
///
/// # When a record is finished
/// Automatic commits stop before each partition's first unfinished record. A record is finished once the application has
/// dropped it, its value and all their clones, and has polled [`next_record`](Self::next_record) or [`next_event`](Self::next_event)
/// afterwards. So finish a record's work before you poll again, or keep the record in the polling task until then.
///
/// Use [`process`](Self::process) to work on records concurrently: it commits by the handler's result. The consumer cannot see
/// the result of a task that you spawn, so a record that such a task drops after a later poll causes
/// [`ConsumeError::RecordDroppedElsewhere`]. It cannot see a task that has only data parsed from the record at all.
///
/// The consumer is not a `Stream`, whose combinators poll ahead of their handlers:
/// ```compile_fail,E0277
/// fn is_stream<T: futures_core::Stream>() {}
/// is_stream::<cairn_client::GroupConsumer>();
/// ```
///
/// A record that a panic drops, or that is kept for longer than the
/// [`processing_timeout`](GroupConsumerBuilder::processing_timeout), also causes an error. A rebalance does not wait for
/// unfinished records: the partition's next owner receives them again.
///
/// # Examples
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use cairn_client::{Client, GroupEvent};
///
/// let client = Client::connect("127.0.0.1:9095").await?;
/// let mut consumer = client.consumer().group("billing").topics(["orders"]).manual_commit().build().await?;
/// while let Some(event) = consumer.next_event().await {
///     match event? {
///         GroupEvent::Record(record) => println!("{:?}", record.value),
///         // Last chance to commit: the next call to `next_event` releases the partitions.
///         GroupEvent::Revoked(_) => consumer.commit().await?,
///         GroupEvent::Assigned(_) | GroupEvent::Lost(_) => {}
///     }
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct GroupConsumer {
    consumer: Consumer,
    shared: Arc<Shared>,
    commit_queue: mpsc::UnboundedSender<CommitRequest>,
    installed: BTreeMap<PartitionKey, AssignmentId>,
    /// Partitions reported as revoked, in order, to be released at the application's next poll.
    revoking: Option<(Vec<PartitionKey>, AssignmentId)>,
    commits: Commits,
    yield_timer: YieldTimer,
    failed: bool,
}

impl Drop for GroupConsumer {
    fn drop(&mut self) {
        *self.shared.client.lock() = Some(Arc::clone(&self.consumer._client));
        self.shared.stop.cancel();
    }
}

impl GroupConsumer {
    fn new(
        consumer: Consumer,
        shared: Arc<Shared>,
        commit_queue: mpsc::UnboundedSender<CommitRequest>,
    ) -> Self {
        Self {
            consumer,
            shared,
            commit_queue,
            installed: BTreeMap::new(),
            revoking: None,
            commits: Commits::default(),
            yield_timer: YieldTimer::default(),
            failed: false,
        }
    }

    /// Returns the next record, or `None` once the client is closed. Cancel-safe.
    ///
    /// Assignment changes are applied silently. Use [`next_event`](Self::next_event) to observe them.
    pub async fn next_record(&mut self) -> Option<Result<ConsumedRecord, ConsumeError>> {
        poll_fn(|context| self.poll_record(context)).await
    }

    /// Returns the next record or assignment change, or `None` once the client is closed. Cancel-safe.
    pub async fn next_event(&mut self) -> Option<Result<GroupEvent, ConsumeError>> {
        poll_fn(|context| self.poll_event(context)).await
    }

    fn poll_record(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<ConsumedRecord, ConsumeError>>> {
        loop {
            return match self.poll_event(context) {
                Poll::Ready(Some(Ok(GroupEvent::Record(record)))) => Poll::Ready(Some(Ok(record))),
                Poll::Ready(Some(Ok(_))) => continue,
                Poll::Ready(Some(Err(error))) => Poll::Ready(Some(Err(error))),
                Poll::Ready(None) => Poll::Ready(None),
                Poll::Pending => Poll::Pending,
            };
        }
    }

    fn poll_event(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<GroupEvent, ConsumeError>>> {
        self.poll_demand(Demand { records: true, keeps_revoked: false }, context)
    }

    /// Polls for the next event. Calling this finishes the records that the application has dropped.
    fn poll_demand(
        &mut self,
        mut demand: Demand,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<GroupEvent, ConsumeError>>> {
        self.shared.activity.on_poll();
        let now = clock::now();
        self.commit_if_due(now)?;
        let ends = |inbound: &Inbound| matches!(inbound, Inbound::Lost(_) | Inbound::Failed(_));
        demand.keeps_revoked = demand.keeps_revoked
            && self.revoking.is_some()
            && !self.shared.state.lock().inbox.iter().any(ends);
        if !demand.keeps_revoked {
            self.release_revoked();
        }
        ready!(self.yield_timer.poll(now, context));
        let next = self.take_event(demand, now, context);
        if next.is_pending() {
            self.yield_timer.reset();
        } else if let Poll::Ready(Some(Ok(GroupEvent::Record(_)))) = next {
            self.track_for_transactions();
        }
        next
    }

    fn take_event(
        &mut self,
        demand: Demand,
        now: Instant,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<GroupEvent, ConsumeError>>> {
        loop {
            if self.failed || self.consumer.shared.is_closed() {
                return Poll::Ready(None);
            }
            let may_read = {
                let mut state = self.shared.state.lock();
                match state.inbox.pop_front_if(|_| !demand.keeps_revoked) {
                    Some(inbound) => {
                        drop(state);
                        if let Some(event) = self.apply_inbound(inbound) {
                            return Poll::Ready(Some(event));
                        }
                        continue;
                    }
                    None => {
                        if state.waker.as_ref().is_none_or(|waker| !waker.will_wake(context.waker())) {
                            state.waker = Some(context.waker().clone());
                        }
                        demand.records && state.membership.is_alive(now)
                    }
                }
            };
            if !may_read {
                let mut state = self.consumer.shared.state.lock();
                // Closing takes this lock and wakes the stored waker, so the wakeup cannot be missed.
                if !self.consumer.shared.is_closed() {
                    state.waker = Some(context.waker().clone());
                    return Poll::Pending;
                }
            }
            let mut next = ready!(self.consumer.poll_record(context));
            if let Some(Ok(record)) = &mut next {
                self.track(record, now);
            }
            if next.as_ref().is_none_or(|next| self.admit(next)) {
                return Poll::Ready(next.map(|next| next.map(GroupEvent::Record)));
            }
        }
    }

    fn apply_inbound(&mut self, inbound: Inbound) -> Option<Result<GroupEvent, ConsumeError>> {
        match inbound {
            Inbound::Assigned(ready) => self.install_assigned(ready),
            // The group has already removed this member, so it is too late to commit.
            Inbound::Revoked(keys, epoch) if !self.shared.state.lock().membership.is_current(epoch) => {
                self.apply_inbound(Inbound::Lost(keys))
            }
            Inbound::Revoked(keys, epoch) => {
                let owned: Vec<PartitionKey> =
                    keys.into_iter().filter(|key| self.installed.contains_key(key)).collect();
                for key in &owned {
                    // Stop returning its records, but keep its position for the commit.
                    let _ = self.consumer.pause(&key.partition.topic, key.partition.partition);
                }
                let partitions = group_partitions(&owned);
                if partitions.is_empty() {
                    // The application never saw these partitions, so there is nothing to wait for.
                    self.confirm(Offsets::new(), epoch);
                    return None;
                }
                self.revoking = Some((owned, epoch));
                Some(Ok(GroupEvent::Revoked(partitions)))
            }
            Inbound::Lost(keys) => {
                let owned: Vec<PartitionKey> =
                    keys.into_iter().filter(|key| self.installed.contains_key(key)).collect();
                for key in &owned {
                    self.uninstall(key);
                }
                self.revoking = None;
                self.shared.state.lock().is_evicted = false;
                self.shared.changed.notify_one();
                Some(group_partitions(&owned))
                    .filter(|partitions| !partitions.is_empty())
                    .map(|partitions| Ok(GroupEvent::Lost(partitions)))
            }
            Inbound::Failed(error) => {
                let all: Vec<PartitionKey> = self.installed.keys().cloned().collect();
                for key in &all {
                    self.uninstall(key);
                }
                self.failed = true;
                Some(Err(error.into()))
            }
        }
    }

    fn install_assigned(
        &mut self,
        ready: Vec<ResolvedPartition>,
    ) -> Option<Result<GroupEvent, ConsumeError>> {
        let mut partitions = Vec::new();
        for ResolvedPartition { key, assignment, assigned, is_committed, needs_seek } in ready {
            if !self.shared.state.lock().membership.holds(&key, assignment) {
                continue;
            }
            let GroupPartition { topic, partition } = key.partition.clone();
            let position = assigned.position();
            self.consumer.install(assigned);
            if needs_seek {
                let error = ConsumeError::NoCommittedOffset { topic: topic.to_string(), partition };
                self.consumer.fail(&topic, partition, error);
            } else if let Some(index) = self.consumer.find(&topic, partition).filter(|_| is_committed) {
                // Skip commits until the position moves. A partition without a committed offset does get its start
                // position committed, so that the next owner starts there too.
                self.consumer.moved.get_mut().remove(index);
            }
            let returned = self.returned(&key);
            self.shared.reads.lock().assign(key.clone(), assignment, position, is_committed, returned);
            partitions.push(key.partition.clone());
            self.installed.insert(key, assignment);
        }
        Some(partitions)
            .filter(|partitions| !partitions.is_empty())
            .map(|partitions| Ok(GroupEvent::Assigned(partitions)))
    }

    /// Removes a partition. Returns the position that an automatic commit still has to cover, if any.
    fn uninstall(&mut self, key: &PartitionKey) -> Option<(AssignmentId, Position)> {
        let position = self.take_final_position(key);
        let returned = self.returned(key);
        self.shared.reads.lock().release(key, returned);
        self.consumer.uninstall(&key.partition.topic, key.partition.partition);
        self.installed.remove(key).zip(position)
    }

    /// Releases the revoked partitions, now that the application has polled again.
    fn release_revoked(&mut self) {
        let Some((keys, epoch)) = self.revoking.take() else { return };
        let mut offsets = Offsets::new();
        for key in keys {
            offsets.extend(self.uninstall(&key).map(|position| (key, position)));
        }
        if self.shared.options.auto_commit.is_none() {
            offsets.clear();
        }
        self.confirm(offsets, epoch);
    }

    fn confirm(&self, offsets: Offsets, epoch: AssignmentId) {
        self.shared.state.lock().released = Some((offsets, epoch));
        self.shared.changed.notify_one();
    }
}

fn group_partitions<'a>(keys: impl IntoIterator<Item = &'a PartitionKey>) -> Vec<GroupPartition> {
    keys.into_iter().map(|key| key.partition.clone()).collect()
}

//! The group consumer. The coordinator assigns partitions to the members and stores their committed offsets.
//!
//! ```text
//! session: heartbeats ◄──► coordinator        commits: sent one at a time  ──► coordinator
//!    │ assigned, revoked, lost                    ▲ offsets
//!    ▼                                            │
//! next_record / next_event / Stream ──────────────┘   releases revoked partitions at the application's next poll
//! ```
//!
//! A record counts as processed once the application polls again after receiving it. Invariants:
//!
//! * A record is returned only while no other member can own its partition.
//! * A partition is released only after all records returned from it are processed.
//! * Automatic commits cover only processed records.
//! * A position from before another member owned the partition is never committed.

mod builder;
mod commit_task;
mod committing;
mod membership;
mod positions;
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
pub(crate) use transactional::ConsumedOffsets;

use super::{ConsumedRecord, Consumer, position::Position, yielding::YieldTimer};
use crate::{ConsumeError, GroupError, clock};
use commit_task::{CommitRequest, Offsets};
use futures_core::Stream;
use membership::{AssignmentId, PartitionKey};
use shared::{Inbound, Options, ResolvedPartition, Shared};
use std::{
    collections::BTreeMap,
    fmt,
    future::poll_fn,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::{Duration, Instant},
};
use tokio::sync::mpsc;

/// How long `close` waits for the coordinator to acknowledge that the member left.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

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

/// A stream of records from the partitions that the group assigns to this member. It ends only when the client is
/// closed.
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
    /// Partitions reported as revoked, to be released at the application's next poll.
    revoking: Option<(Vec<PartitionKey>, AssignmentId)>,
    /// Offsets known to be committed, either automatically or before the partition was assigned to this member.
    committed: Offsets,
    /// The automatic commit in flight.
    committing: Option<(Offsets, Commit)>,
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
            committed: Offsets::new(),
            committing: None,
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

    /// Polls for the next event. Calling this marks all previously returned records as processed.
    fn poll_event(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<GroupEvent, ConsumeError>>> {
        self.shared.activity.on_poll();
        self.collect_commit_result();
        self.release_revoked();
        self.commit_if_due();
        let now = clock::now();
        ready!(self.yield_timer.poll(now, context));
        let next = self.take_event(now, context);
        if next.is_pending() {
            self.yield_timer.reset();
        } else if let Poll::Ready(Some(Ok(GroupEvent::Record(_)))) = next {
            self.track_for_transactions();
        }
        next
    }

    fn take_event(
        &mut self,
        now: Instant,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<GroupEvent, ConsumeError>>> {
        loop {
            if self.failed || self.consumer.shared.is_closed() {
                return Poll::Ready(None);
            }
            let may_read = {
                let mut state = self.shared.state.lock();
                match state.inbox.pop_front() {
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
                        state.membership.is_alive(now)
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
            let next = ready!(self.consumer.poll_record(context));
            if next.as_ref().is_none_or(|next| self.shared.admit(next)) {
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
            } else if is_committed {
                // Skip commits until the position moves. A partition without a committed offset does get its start
                // position committed, so that the next owner starts there too.
                self.committed.insert(key.clone(), (assignment, position));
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

    fn uninstall(&mut self, key: &PartitionKey) -> Option<(AssignmentId, Position)> {
        self.committed.remove(key);
        let returned = self.returned(key);
        self.shared.reads.lock().release(key, returned);
        let position = self.consumer.uninstall(&key.partition.topic, key.partition.partition);
        self.installed.remove(key).zip(position)
    }

    /// Releases the revoked partitions, now that the application has polled again.
    fn release_revoked(&mut self) {
        let Some((keys, epoch)) = self.revoking.take() else { return };
        let mut offsets = Offsets::new();
        for key in keys {
            let previous = self.committed.get(&key).copied();
            let position = self.uninstall(&key).filter(|position| Some(*position) != previous);
            offsets.extend(position.map(|position| (key, position)));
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

    /// Leaves the group cleanly.
    ///
    /// Commits the returned records (unless commits are manual), waits for commits in flight, and leaves the group so
    /// that the other members take over immediately. A static member keeps its assignment until the session timeout.
    ///
    /// # Errors
    /// Fails if the commit fails. The membership ends regardless.
    pub async fn close(mut self) -> Result<(), GroupError> {
        self.collect_commit_result();
        let offsets = match self.shared.options.auto_commit {
            Some(_) if !self.failed => self.uncommitted(),
            _ => Offsets::new(),
        };
        let has_offsets = !offsets.is_empty();
        // Queue the commit even if it is empty: commits complete in order, so this waits for the application's own.
        let outcome = Commit::new(&self.commit_queue, offsets).await;
        let committed = if has_offsets { outcome } else { Ok(()) };
        let shared = Arc::clone(&self.shared);
        // Keep the connections open until the coordinator has received the leave request.
        let _client = Arc::clone(&self.consumer._client);
        let leaves = shared.options.instance_id.is_none() && !self.failed;
        drop(self);
        if leaves {
            // If the coordinator is unreachable or too slow, the session expires instead.
            let _ = tokio::time::timeout(LEAVE_TIMEOUT, shared.left.notified()).await;
        }
        committed
    }
}

fn group_partitions<'a>(keys: impl IntoIterator<Item = &'a PartitionKey>) -> Vec<GroupPartition> {
    keys.into_iter().map(|key| key.partition.clone()).collect()
}

impl Stream for GroupConsumer {
    type Item = Result<ConsumedRecord, ConsumeError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.poll_record(context)
    }
}

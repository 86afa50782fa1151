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

mod begin;
mod builder;
mod commits;
mod committing;
mod membership;
mod session;
mod shared;

pub use builder::GroupConsumerBuilder;
pub use commits::Commit;

use super::{ConsumedRecord, Consumer, builder::resolve, pauses::Pauses, position::Position};
use crate::{ConsumeError, GroupError, StartAt, clock};
use commits::{Offsets, Wanted};
use futures_core::Stream;
use membership::{Place, Stay};
use shared::{Inbound, Options, Ready, Shared};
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
const LEAVE_WITHIN: Duration = Duration::from_secs(5);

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
    wanted: mpsc::UnboundedSender<Wanted>,
    installed: BTreeMap<Place, Stay>,
    /// Partitions reported as revoked, to be released at the application's next poll.
    revoking: Option<(Vec<Place>, Stay)>,
    /// Offsets known to be committed, either automatically or before the partition was assigned to this member.
    committed: Offsets,
    /// The automatic commit in flight.
    committing: Option<(Offsets, Commit)>,
    pauses: Pauses,
    failed: bool,
}

impl Drop for GroupConsumer {
    fn drop(&mut self) {
        *self.shared.client.lock() = Some(Arc::clone(&self.consumer._client));
        self.shared.stop.cancel();
    }
}

impl GroupConsumer {
    fn new(consumer: Consumer, shared: Arc<Shared>, wanted: mpsc::UnboundedSender<Wanted>) -> Self {
        Self {
            consumer,
            shared,
            wanted,
            installed: BTreeMap::new(),
            revoking: None,
            committed: Offsets::new(),
            committing: None,
            pauses: Pauses::default(),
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
        self.note_committed();
        self.give_up_revoked();
        self.commit_if_due();
        let now = clock::now();
        ready!(self.pauses.poll(now, context));
        let next = self.take_event(now, context);
        if next.is_pending() {
            self.pauses.pause();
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
                        if let Some(told) = self.take(inbound) {
                            return Poll::Ready(Some(told));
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
            return self
                .consumer
                .poll_record(context)
                .map(|next| next.map(|next| next.map(GroupEvent::Record)));
        }
    }

    fn take(&mut self, inbound: Inbound) -> Option<Result<GroupEvent, ConsumeError>> {
        match inbound {
            Inbound::Assigned(ready) => self.assigned(ready),
            // The group has already removed this member, so it is too late to commit.
            Inbound::Revoked(places, epoch) if !self.shared.state.lock().membership.goes_on(epoch) => {
                self.take(Inbound::Lost(places))
            }
            Inbound::Revoked(places, epoch) => {
                let ours: Vec<Place> =
                    places.into_iter().filter(|place| self.installed.contains_key(place)).collect();
                for place in &ours {
                    // Stop returning its records, but keep its position for the commit.
                    let _ = self.consumer.pause(&place.partition.topic, place.partition.partition);
                }
                let told = named(&ours);
                if told.is_empty() {
                    // The application never saw these partitions, so there is nothing to wait for.
                    self.confirm(Offsets::new(), epoch);
                    return None;
                }
                self.revoking = Some((ours, epoch));
                Some(Ok(GroupEvent::Revoked(told)))
            }
            Inbound::Lost(places) => {
                let ours: Vec<Place> =
                    places.into_iter().filter(|place| self.installed.contains_key(place)).collect();
                for place in &ours {
                    self.uninstall(place);
                }
                self.revoking = None;
                self.shared.state.lock().is_left_behind = false;
                self.shared.changed.notify_one();
                Some(named(&ours)).filter(|told| !told.is_empty()).map(|told| Ok(GroupEvent::Lost(told)))
            }
            Inbound::Failed(error) => {
                let all: Vec<Place> = self.installed.keys().cloned().collect();
                for place in &all {
                    self.uninstall(place);
                }
                self.failed = true;
                Some(Err(error.into()))
            }
        }
    }

    fn assigned(&mut self, ready: Vec<Ready>) -> Option<Result<GroupEvent, ConsumeError>> {
        let mut told = Vec::new();
        for Ready { place, stay, assigned, is_committed, is_refused } in ready {
            if !self.shared.state.lock().membership.holds(&place, stay) {
                continue;
            }
            let GroupPartition { topic, partition } = place.partition.clone();
            let position = assigned.position();
            self.consumer.install(assigned);
            if is_refused {
                let error = ConsumeError::NoCommittedOffset { topic: topic.to_string(), partition };
                self.consumer.refuse(&topic, partition, error);
            } else if is_committed {
                // Skip commits until the position moves. A partition without a committed offset does get its start
                // position committed, so that the next owner starts there too.
                self.committed.insert(place.clone(), (stay, position));
            }
            told.push(place.partition.clone());
            self.installed.insert(place, stay);
        }
        Some(told).filter(|told| !told.is_empty()).map(|told| Ok(GroupEvent::Assigned(told)))
    }

    fn uninstall(&mut self, place: &Place) -> Option<(Stay, Position)> {
        self.committed.remove(place);
        let position = self.consumer.uninstall(&place.partition.topic, place.partition.partition);
        self.installed.remove(place).zip(position)
    }

    /// Releases the revoked partitions, now that the application has polled again.
    fn give_up_revoked(&mut self) {
        let Some((places, epoch)) = self.revoking.take() else { return };
        let mut offsets = Offsets::new();
        for place in places {
            let earlier = self.committed.get(&place).copied();
            let position = self.uninstall(&place).filter(|position| Some(*position) != earlier);
            offsets.extend(position.map(|position| (place, position)));
        }
        if self.shared.options.auto_commit.is_none() {
            offsets.clear();
        }
        self.confirm(offsets, epoch);
    }

    fn confirm(&self, offsets: Offsets, epoch: Stay) {
        self.shared.state.lock().given_up = Some((offsets, epoch));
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
        self.note_committed();
        let offsets = match self.shared.options.auto_commit {
            Some(_) if !self.failed => self.uncommitted(),
            _ => Offsets::new(),
        };
        let has_some = !offsets.is_empty();
        // Queue the commit even if it is empty: commits complete in order, so this waits for the application's own.
        let outcome = Commit::new(&self.wanted, offsets).await;
        let committed = if has_some { outcome } else { Ok(()) };
        let shared = Arc::clone(&self.shared);
        // Keep the connections open until the coordinator has received the leave request.
        let _client = Arc::clone(&self.consumer._client);
        let leaves = shared.options.instance_id.is_none() && !self.failed;
        drop(self);
        if leaves {
            // If the coordinator is unreachable or too slow, the session expires instead.
            let _ = tokio::time::timeout(LEAVE_WITHIN, shared.left.notified()).await;
        }
        committed
    }

    /// Moves the position in one partition. Records buffered from the old position are discarded.
    ///
    /// # Errors
    /// Fails if the partition is not assigned or the offset lookup fails.
    pub async fn seek(&mut self, topic: &str, partition: u32, at: StartAt) -> Result<(), ConsumeError> {
        let index = self.consumer.assigned(topic, partition)?;
        let places = resolve(&self.consumer.shared.core, topic, &[partition], at).await?;
        // Unlike `Consumer::seek`, do not switch to a recreated topic: the group assigns its partitions separately.
        places.first().into_iter().for_each(|place| self.consumer.go_on(index, *place));
        Ok(())
    }

    /// Stops returning records from this partition until [`resume`](Self::resume) is called or the partition is
    /// revoked.
    ///
    /// # Errors
    /// Fails if the partition is not assigned.
    pub fn pause(&mut self, topic: &str, partition: u32) -> Result<(), ConsumeError> {
        self.consumer.pause(topic, partition)
    }

    /// Resumes a partition after [`pause`](Self::pause).
    ///
    /// # Errors
    /// Fails if the partition is not assigned.
    pub fn resume(&mut self, topic: &str, partition: u32) -> Result<(), ConsumeError> {
        let is_revoked =
            |place: &Place| *place.partition.topic == *topic && place.partition.partition == partition;
        if self.revoking.iter().flat_map(|(places, _)| places).any(is_revoked) {
            let text = format!("{topic}/{partition} is no longer assigned to this consumer");
            return Err(ConsumeError::InvalidOptions(text));
        }
        self.consumer.resume(topic, partition)
    }

    /// Returns the offset of the next record to be returned.
    ///
    /// Returns `None` if the partition is not assigned, or if it has no committed offset and is waiting for a
    /// [`seek`](Self::seek) ([`OffsetReset::None`](crate::OffsetReset::None)).
    #[must_use]
    pub fn position(&self, topic: &str, partition: u32) -> Option<i64> {
        self.consumer.position(topic, partition)
    }

    /// Returns the last known high watermark, or `None` if the partition is not assigned.
    #[must_use]
    pub fn high_watermark(&self, topic: &str, partition: u32) -> Option<i64> {
        self.consumer.high_watermark(topic, partition)
    }

    /// Returns the currently assigned partitions.
    #[must_use]
    pub fn assignment(&self) -> Vec<GroupPartition> {
        named(self.installed.keys())
    }
}

fn named<'a>(places: impl IntoIterator<Item = &'a Place>) -> Vec<GroupPartition> {
    places.into_iter().map(|place| place.partition.clone()).collect()
}

impl Stream for GroupConsumer {
    type Item = Result<ConsumedRecord, ConsumeError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.poll_record(context)
    }
}

//! A worker's session with this broker: the partitions that it fetches from, and the locks that it holds.
//!
//! Unlike a plain fetch, a session checks its permissions itself before each acquisition, because an acquisition counts as
//! a delivery. The listener charges the quota.
//!
//! A fetch can be cancelled between acquiring and responding. Its records then stay in the session, which returns them
//! uncounted if no later fetch takes them.
//!
//! Every read verifies its batches, so a queue sizes each read by the records that the worker wants.
//!
//! All queues together get one consumer's share of the remote cache's downloads.

mod acknowledge;
mod fetch;

use super::{
    Fetched,
    dormant::{Dormant, Subscriptions},
    durable::Proof,
    error::QueueError,
    observation::QueueEvent,
    queue::Queue,
    subscription::Subscription,
};
use crate::{Access, Context, Queues, TopicAccessError};
use cairn_access::Operation;
use cairn_base::{budget::Charge, clock::Monotonic, ids::TopicPartition};
use cairn_coordinator::share::delivery::Owner;
use cairn_replication::FetchError;
use std::{collections::BTreeMap, fmt, ops::Bound, sync::Arc, time::Duration};

/// The estimated memory of a session, and of each of its partitions.
const SESSION_BYTES: usize = 4096;
const SUBSCRIPTION_BYTES: usize = 384;

/// How long a session's locks last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Locks {
    /// Dropping the session releases them.
    Session,
    /// They outlast the session, and any detached session of the group can acknowledge them.
    Detached,
}

/// A worker's session. It is the owner of its locks.
pub struct QueueSession {
    queues: Queues,
    group: Arc<str>,
    owner: Owner,
    /// The partitions that a fetch visits.
    subscriptions: Subscriptions,
    dormant: Dormant,
    /// Covers the most partitions that the session has had.
    charge: Charge,
    /// Removed partitions, in which the session may still hold locks.
    removed: BTreeMap<TopicPartition, Arc<Queue>>,
    /// Where the next fetch begins, so that the partitions take turns.
    cursor: Bound<TopicPartition>,
    /// The results that a fetch has not returned yet. They stay here if it is cancelled.
    pending: Vec<Pending>,
}

struct Pending {
    fetched: Fetched,
    acquired_at: Monotonic,
    proof: Option<Proof>,
}

impl Queues {
    /// Opens a session without partitions.
    ///
    /// # Errors
    /// The caller may not read the group, or its id is invalid.
    pub fn queue_session(
        &self,
        context: &Context,
        group: &str,
        locks: Locks,
    ) -> Result<QueueSession, QueueError> {
        self.base.admission.admit(context, Access::group(Operation::Read, group))?;
        if group.is_empty() {
            return Err(QueueError::Invalid("the group id is empty".into()));
        }
        self.coordinator.partition_of(group).map_err(|error| QueueError::Invalid(error.to_string()))?;
        Ok(QueueSession {
            queues: self.clone(),
            group: group.into(),
            owner: if locks == Locks::Detached { Owner::DETACHED } else { Owner(self.table.next_id()) },
            subscriptions: BTreeMap::new(),
            dormant: Dormant::new(self),
            charge: self.base.admission.budgets().sessions.charge(0),
            removed: BTreeMap::new(),
            cursor: Bound::Unbounded,
            pending: Vec::new(),
        })
    }
}

impl QueueSession {
    /// Adds a partition to fetch from, unless the session has it.
    ///
    /// # Errors
    /// The partition is unknown, the caller may not read its topic, or the session has no room for it.
    pub fn add(&mut self, context: &Context, partition: TopicPartition) -> Result<(), QueueError> {
        self.queues.base.authorize_topic(context, Operation::Read, partition.topic)?;
        if self.subscriptions.contains_key(&partition) || self.dormant.subscriptions.contains_key(&partition)
        {
            return Ok(());
        }
        let count = self.subscriptions.len() + self.dormant.subscriptions.len() + 1;
        self.queues.base.admission.check_subscription_count(count)?;
        let image = self.queues.base.newest_image();
        let topic = image.topic(partition.topic).ok_or(TopicAccessError::Unknown)?;
        if topic.internal {
            return Err(QueueError::Invalid(format!(
                "the internal topic {} cannot be read as a queue",
                topic.name
            )));
        }
        image.partition(partition).ok_or(FetchError::UnknownPartition)?;
        let bytes = self.charge.bytes().max(SESSION_BYTES + count * SUBSCRIPTION_BYTES);
        self.charge
            .try_resize(&context.client(), bytes)
            .map_err(|error| QueueError::Unavailable(error.to_string()))?;
        self.removed.remove(&partition);
        let queue = self.queues.table.attach(&self.group, partition);
        let reading = context.tracker.start_reading(partition.topic);
        self.subscriptions.insert(partition, Subscription::new(queue, Some(reading)));
        Ok(())
    }

    /// Stops fetching from a partition. The session keeps its locks there, and can acknowledge them.
    pub fn remove(&mut self, partition: TopicPartition) {
        self.return_pending(|pending| pending.fetched.partition == partition);
        if let Some(subscription) =
            self.subscriptions.remove(&partition).or_else(|| self.dormant.subscriptions.remove(&partition))
            && subscription.queue.state.lock().open().is_some()
        {
            self.removed.insert(partition, Arc::clone(&subscription.queue));
        }
    }

    /// The partitions that the session fetches from.
    pub fn partitions(&self) -> impl Iterator<Item = TopicPartition> + '_ {
        self.subscriptions.keys().chain(self.dormant.subscriptions.keys()).copied()
    }

    /// Whether the session holds a lock, also in a partition that it no longer fetches from.
    pub fn holds_locks(&self) -> bool {
        self.attached_queues()
            .any(|queue| queue.state.lock().open().is_some_and(|open| open.delivery.holds_locks(self.owner)))
    }

    fn attached_queues(&self) -> impl Iterator<Item = &Arc<Queue>> {
        let subscriptions = self.subscriptions.values().chain(self.dormant.subscriptions.values());
        subscriptions.map(|subscription| &subscription.queue).chain(self.removed.values())
    }

    /// The group's current lock duration.
    pub fn lock_duration(&self) -> Duration {
        self.queues.base.image().share_settings(&self.group).lock_duration
    }
}

impl Drop for QueueSession {
    fn drop(&mut self) {
        self.return_pending(|_| true);
        if self.owner == Owner::DETACHED {
            return;
        }
        let now = self.queues.queue_time();
        for queue in self.attached_queues() {
            queue.change(&mut queue.state.lock(), |open| {
                open.delivery.release_all(self.owner, now);
                self.queues.observe(queue, open, now, || QueueEvent::Released(self.owner));
            });
        }
    }
}

impl fmt::Debug for QueueSession {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("QueueSession")
            .field("group", &self.group)
            .field("owner", &self.owner)
            .finish_non_exhaustive()
    }
}

//! A consumer's assigned partitions and buffered records, guarded by one briefly held lock. Does no I/O; it takes
//! messages and times, and returns requests and events.
//!
//! Invariants:
//!
//! * A partition's events are in offset order, with no gaps other than those in the log.
//! * Batches for an abandoned position (after a seek or a new subscription) are dropped.
//! * Buffered bytes plus outstanding credit exceed the buffer size by at most one batch per partition. The records that
//!   pauses keep have their own limit, [`KEPT_BUFFERS_MAX`].
//! * A partition subscribes again only after the application has taken its kept records.

mod assigned;
mod buffer;
mod control;
mod responses;
mod stall;
#[cfg(test)]
mod tests;

pub(super) use assigned::AssignedPartition;
pub(super) use buffer::Event;
pub(super) use responses::FetchAction;

use super::ReadOptions;
use crate::{ConsumeError, Isolation, OutOfRange, routing::RoutingTable};
use buffer::Buffer;
use cairn_proto::v1::{self, FetchRequest, Subscribe};
use std::{
    collections::{BTreeSet, HashMap},
    task::Waker,
    time::Instant,
};

/// Pauses keep at most this many times the buffer size. The credit shrinks as they approach it, because a push that
/// exceeds it evicts records, which are then fetched twice.
const KEPT_BUFFERS_MAX: usize = 2;
/// The credit never shrinks below the buffer size divided by this number.
const CREDIT_DIVISOR_MAX: usize = 16;

/// A partition's latest subscription on one fetch stream.
#[derive(Clone, Copy, Debug)]
struct Subscription {
    id: u32,
    /// The broker has been asked to end it. Pushes may still be in flight.
    is_cancelled: bool,
}

/// The state of the fetch stream to one broker.
#[derive(Debug, Default)]
struct FetchStream {
    /// Maps the subscription ids on the current connection to partition indexes.
    subscriptions: HashMap<u32, usize>,
    /// The same subscriptions by partition index.
    by_partition: HashMap<usize, Subscription>,
    /// Bytes granted and not yet pushed, counted as the broker counts them: it pushes whole batches and deducts any
    /// excess from later grants.
    credit_bytes: i64,
    /// The partitions whose subscriptions may need to be added or removed.
    stale: BTreeSet<usize>,
}

/// A consumer's partitions, buffered events and fetch streams.
#[derive(Debug)]
pub(super) struct State {
    pub(super) partitions: Vec<AssignedPartition>,
    /// The indexes of removed partitions.
    free_indexes: Vec<usize>,
    buffer: Buffer,
    streams: HashMap<u32, FetchStream>,
    /// The number of brokers that share the buffer.
    source_count: usize,
    /// The partitions that may be waiting to resubscribe.
    retrying: BTreeSet<usize>,
    next_subscription: u32,
    buffer_bytes: usize,
    policy: OutOfRange,
    pub(super) isolation: Isolation,
    /// The consumer's rack, or empty if it has none.
    rack: String,
    pub(super) waker: Option<Waker>,
    pub(super) received_bytes: u64,
    pub(super) reconnects: u64,
}

impl State {
    pub(super) fn new(partitions: Vec<AssignedPartition>, options: ReadOptions) -> Self {
        let ReadOptions { buffer_bytes, policy, isolation, rack } = options;
        let mut state = Self {
            partitions,
            free_indexes: Vec::new(),
            buffer: Buffer::default(),
            streams: HashMap::new(),
            source_count: 1,
            retrying: BTreeSet::new(),
            next_subscription: 1,
            buffer_bytes,
            policy,
            isolation,
            rack,
            waker: None,
            received_bytes: 0,
            reconnects: 0,
        };
        state.source_count = state.sources().len().max(1);
        state
    }

    pub(super) fn policy(&self) -> OutOfRange {
        self.policy
    }

    pub(super) fn buffered_bytes(&self) -> usize {
        self.buffer.total_bytes()
    }

    pub(super) fn is_paused(&self, index: usize) -> bool {
        self.buffer.is_paused(index)
    }

    /// Returns the brokers that serve at least one assigned partition.
    pub(super) fn sources(&self) -> Vec<u32> {
        let mut brokers: Vec<u32> = self.partitions.iter().filter_map(|entry| entry.source).collect();
        brokers.sort_unstable();
        brokers.dedup();
        brokers
    }

    /// Whether this broker serves any active partition.
    pub(super) fn is_needed(&self, broker: u32) -> bool {
        let mut partitions = self.partitions.iter().enumerate();
        partitions
            .any(|(index, entry)| entry.source == Some(broker) && !entry.stopped && !self.is_paused(index))
    }

    /// Resets the subscriptions and credit for a new connection to this broker.
    pub(super) fn begin_session(&mut self, broker: u32) {
        let stream = self.streams.entry(broker).or_default();
        stream.credit_bytes = 0;
        stream.stale = (0..self.partitions.len()).collect();
        stream.by_partition.clear();
        for (subscription, index) in stream.subscriptions.drain() {
            if let Some(entry) = self.partitions.get_mut(index)
                && entry.subscription == subscription
            {
                entry.subscription = 0;
            }
        }
    }

    /// Returns the next request for this broker, if one is needed.
    pub(super) fn next_request(&mut self, broker: u32, now: Instant) -> Option<FetchRequest> {
        let mut request = FetchRequest::default();
        for index in std::mem::take(&mut self.streams.entry(broker).or_default().stale) {
            self.unsubscribe_if_due(broker, index, &mut request);
            self.subscribe_if_due(broker, index, now, &mut request);
        }
        let window_bytes = self.buffer_bytes.saturating_sub(self.buffer.kept_bytes() / KEPT_BUFFERS_MAX);
        let window_bytes = window_bytes.max(self.buffer_bytes / CREDIT_DIVISOR_MAX);
        // Grant at least one byte: a broker pushes nothing without credit.
        let share_bytes = signed(window_bytes / self.source_count).max(1);
        let stream = self.streams.entry(broker).or_default();
        let missing_bytes = share_bytes - stream.credit_bytes - signed(self.buffer.pushed_bytes(broker));
        // Accumulate small grants, because each one costs a message.
        if missing_bytes > 0 && missing_bytes >= share_bytes / 4 {
            stream.credit_bytes += missing_bytes;
            request.add_credit_bytes = missing_bytes.unsigned_abs();
        }
        let is_empty =
            request.subscribe.is_empty() && request.unsubscribe.is_empty() && request.add_credit_bytes == 0;
        (!is_empty).then_some(request)
    }

    fn unsubscribe_if_due(&mut self, broker: u32, index: usize, request: &mut FetchRequest) {
        let Some(stream) = self.streams.get_mut(&broker) else { return };
        let Some(subscription) = stream.by_partition.get_mut(&index) else { return };
        let Some(entry) = self.partitions.get_mut(index) else { return };
        let id = subscription.id;
        let is_keeping = self.buffer.is_keeping(index);
        if entry.subscription == id && subscription.is_cancelled && !is_keeping {
            entry.subscription = 0;
        }
        // A paused partition stays subscribed until it has something to keep, so pausing an idle one costs nothing.
        let has_enough = is_keeping && !self.buffer.is_empty(index);
        if (entry.subscription != id || has_enough) && !subscription.is_cancelled {
            subscription.is_cancelled = true;
            request.unsubscribe.push(id);
        }
        if entry.subscription != id {
            stream.by_partition.remove(&index);
            stream.subscriptions.remove(&id);
        }
    }

    fn subscribe_if_due(&mut self, broker: u32, index: usize, now: Instant, request: &mut FetchRequest) {
        let Some(entry) = self.partitions.get_mut(index) else { return };
        if !entry.needs_subscription(broker, now) || self.buffer.is_keeping(index) {
            return;
        }
        let id = self.next_subscription;
        self.next_subscription = id.checked_add(1).unwrap_or(1);
        entry.subscription = id;
        entry.subscribed_route = entry.route;
        entry.retry_at = None;
        let stream = self.streams.entry(broker).or_default();
        stream.subscriptions.insert(id, index);
        stream.by_partition.insert(index, Subscription { id, is_cancelled: false });
        let isolation = match self.isolation {
            Isolation::ReadCommitted => v1::Isolation::ReadCommitted,
            Isolation::ReadUncommitted => v1::Isolation::ReadUncommitted,
        };
        request.subscribe.push(Subscribe {
            subscription_id: id,
            topic_id: entry.topic_id.clone(),
            partition: entry.partition,
            offset: entry.fetch_offset,
            leader_epoch: entry.route.leader_epoch,
            last_epoch: entry.epochs.last(),
            isolation: isolation.into(),
            from_follower: entry.source != entry.route.leader,
            ..Subscribe::default()
        });
    }

    /// Returns the earliest time at which one of this broker's partitions is due to resubscribe.
    pub(super) fn next_retry(&mut self, broker: u32) -> Option<Instant> {
        let partitions = &self.partitions;
        self.retrying.retain(|index| partitions.get(*index).is_some_and(|entry| entry.retry_at.is_some()));
        let waiting = self.retrying.iter().filter_map(|index| partitions.get(*index));
        waiting.filter(|entry| entry.source == Some(broker)).filter_map(|entry| entry.retry_at).min()
    }

    /// Handles the expiry of the time from [`next_retry`](Self::next_retry).
    pub(super) fn retry(&mut self, broker: u32) {
        self.streams.entry(broker).or_default().stale.extend(&self.retrying);
    }

    /// Removes the next event. Returns its partition's index, and the broker for which a request may now be due.
    pub(super) fn pop(&mut self) -> Option<(usize, Event, Option<u32>)> {
        let kept_bytes = self.buffer.kept_bytes();
        let (index, event) = self.buffer.pop()?;
        let broker = match &event {
            _ if self.buffer.kept_bytes() < kept_bytes => {
                self.mark_stale(index);
                self.partitions.get(index).and_then(|entry| entry.source)
            }
            Event::Records { broker, .. } => Some(*broker),
            _ => None,
        };
        Some((index, event, broker))
    }

    /// Applies leader and topic changes from the routing table.
    pub(super) fn reroute(&mut self, table: &RoutingTable) {
        for index in 0..self.partitions.len() {
            let Some(entry) = self.partitions.get_mut(index).filter(|entry| !entry.removed) else { continue };
            let gone = match table.topic(&entry.topic) {
                Some(topic) if topic.topic_id != entry.topic_id => true,
                Some(topic) => {
                    let route = topic.partition(entry.partition).unwrap_or(entry.route);
                    let source = table.fetch_source(topic, entry.partition, &self.rack);
                    if entry.update_route(route, source) {
                        self.mark_stale(index);
                    }
                    false
                }
                None => table.is_missing(&entry.topic),
            };
            if gone
                && let Some(entry) = self.partitions.get(index)
                && !entry.stopped
            {
                let error = ConsumeError::UnknownTopic { topic: entry.topic.to_string() };
                self.fail(index, error);
            }
        }
        self.source_count = self.sources().len().max(1);
    }
}

/// Converts a byte count for credit arithmetic, capped so that adding a few cannot overflow.
fn signed(bytes: usize) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX).min(i64::MAX / 4)
}

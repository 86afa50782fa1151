//! A consumer's assigned partitions and buffered records, guarded by one briefly held lock. Does no I/O; it takes
//! messages and times, and returns requests and events.
//!
//! Invariants:
//!
//! * A partition's events are in offset order, with no gaps other than those in the log.
//! * Batches for an abandoned position (after a seek, a pause or a new subscription) are dropped.
//! * Buffered bytes plus outstanding credit exceed the buffer size by at most one batch per partition.

mod assigned;
mod control;
mod responses;
mod stall;

pub(super) use assigned::AssignedPartition;
pub(super) use responses::FetchAction;

use super::ReadOptions;
use crate::{ConsumeError, Isolation, OutOfRange, routing::RoutingTable};
use cairn_proto::{
    record::Batch,
    v1::{self, AbortedTransaction, FetchRequest, Subscribe},
};
use std::{
    collections::{HashMap, VecDeque},
    task::Waker,
    time::Instant,
};

/// An entry in the queue that the application reads from.
#[derive(Debug)]
pub(super) enum Event {
    /// Batches of one partition, with the first wanted offset, the offset after the last record, and the broker whose
    /// credit they used.
    Records {
        index: usize,
        batches: Vec<Batch>,
        /// The aborted transactions that overlap the batches.
        aborted: Vec<AbortedTransaction>,
        offsets: (i64, i64),
        broker: u32,
        subscription: u32,
    },
    /// The out-of-range policy moved the partition to this offset.
    Reset {
        index: usize,
        offset: i64,
    },
    Failed {
        index: usize,
        error: ConsumeError,
    },
}

impl Event {
    fn index(&self) -> usize {
        match self {
            Self::Records { index, .. } | Self::Reset { index, .. } | Self::Failed { index, .. } => *index,
        }
    }
}

/// The state of the fetch stream to one broker.
#[derive(Debug, Default)]
struct FetchStream {
    /// Maps the subscription ids on the current connection to partition indexes.
    subscriptions: HashMap<u32, usize>,
    /// Bytes granted and not yet pushed, counted as the broker counts them: it pushes whole batches and deducts any
    /// excess from later grants.
    credit_bytes: i64,
    /// Bytes pushed and not yet taken by the application.
    buffered_bytes: usize,
    /// Subscriptions may need to be added or removed.
    stale: bool,
}

/// A consumer's partitions, buffered events and fetch streams.
#[derive(Debug)]
pub(super) struct State {
    pub(super) partitions: Vec<AssignedPartition>,
    events: VecDeque<Event>,
    streams: HashMap<u32, FetchStream>,
    /// The number of brokers that share the buffer.
    source_count: usize,
    /// Some partition may be waiting to resubscribe.
    retrying: bool,
    next_subscription: u32,
    buffer_bytes: usize,
    policy: OutOfRange,
    pub(super) isolation: Isolation,
    /// The consumer's rack, or empty if it has none.
    rack: String,
    pub(super) waker: Option<Waker>,
}

impl State {
    pub(super) fn new(partitions: Vec<AssignedPartition>, options: ReadOptions) -> Self {
        let ReadOptions { buffer_bytes, policy, isolation, rack } = options;
        let mut state = Self {
            partitions,
            events: VecDeque::new(),
            streams: HashMap::new(),
            source_count: 1,
            retrying: false,
            next_subscription: 1,
            buffer_bytes,
            policy,
            isolation,
            rack,
            waker: None,
        };
        state.source_count = state.sources().len().max(1);
        state
    }

    pub(super) fn policy(&self) -> OutOfRange {
        self.policy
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
        self.partitions.iter().any(|entry| entry.source == Some(broker) && !entry.paused && !entry.stopped)
    }

    /// Resets the subscriptions and credit for a new connection to this broker.
    pub(super) fn begin_session(&mut self, broker: u32) {
        let stream = self.streams.entry(broker).or_default();
        stream.credit_bytes = 0;
        stream.stale = true;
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
        // Grant at least one byte: a broker pushes nothing without credit.
        let share_bytes = signed(self.buffer_bytes / self.source_count).max(1);
        let stream = self.streams.entry(broker).or_default();
        let mut request = FetchRequest::default();
        if std::mem::take(&mut stream.stale) {
            let isolation = match self.isolation {
                Isolation::ReadCommitted => v1::Isolation::ReadCommitted,
                Isolation::ReadUncommitted => v1::Isolation::ReadUncommitted,
            };
            let partitions = &self.partitions;
            stream.subscriptions.retain(|subscription, index| {
                let serves = partitions.get(*index).is_some_and(|entry| entry.subscription == *subscription);
                if !serves {
                    request.unsubscribe.push(*subscription);
                }
                serves
            });
            for (index, entry) in self.partitions.iter_mut().enumerate() {
                if entry.needs_subscription(broker, now) {
                    entry.subscription = self.next_subscription;
                    entry.subscribed_route = entry.route;
                    entry.retry_at = None;
                    self.next_subscription = self.next_subscription.checked_add(1).unwrap_or(1);
                    stream.subscriptions.insert(entry.subscription, index);
                    request.subscribe.push(Subscribe {
                        subscription_id: entry.subscription,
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
            }
        }
        let missing_bytes = share_bytes - stream.credit_bytes - signed(stream.buffered_bytes);
        // Accumulate small grants, because each one costs a message.
        if missing_bytes > 0 && missing_bytes >= share_bytes / 4 {
            stream.credit_bytes += missing_bytes;
            request.add_credit_bytes = missing_bytes.unsigned_abs();
        }
        let is_empty =
            request.subscribe.is_empty() && request.unsubscribe.is_empty() && request.add_credit_bytes == 0;
        (!is_empty).then_some(request)
    }

    /// Returns the earliest time at which one of this broker's partitions is due to resubscribe.
    pub(super) fn next_retry(&mut self, broker: u32) -> Option<Instant> {
        if !self.retrying {
            return None;
        }
        self.retrying = self.partitions.iter().any(|entry| entry.retry_at.is_some());
        let served = self.partitions.iter().filter(|entry| entry.source == Some(broker));
        served.filter_map(|entry| entry.retry_at).min()
    }

    /// Handles the expiry of the time from [`next_retry`](Self::next_retry).
    pub(super) fn retry(&mut self, broker: u32) {
        self.streams.entry(broker).or_default().stale = true;
    }

    /// Removes the next event. Also returns the broker whose credit this frees, if any.
    pub(super) fn pop(&mut self) -> Option<(Event, Option<u32>)> {
        let event = self.events.pop_front()?;
        let Event::Records { batches, broker, .. } = &event else { return Some((event, None)) };
        let broker = *broker;
        let bytes: usize = batches.iter().map(Batch::total_bytes).sum();
        self.release_buffer(broker, bytes);
        Some((event, Some(broker)))
    }

    fn release_buffer(&mut self, broker: u32, bytes: usize) {
        let stream = self.streams.entry(broker).or_default();
        stream.buffered_bytes = stream.buffered_bytes.saturating_sub(bytes);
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

//! A consumer's assigned partitions and buffered records, guarded by one briefly held lock. Does no I/O; it takes
//! messages and times, and returns requests and events.
//!
//! Invariants:
//!
//! * A partition's events are in offset order, with no gaps other than those in the log.
//! * Batches for an abandoned position (after a seek, a pause or a new subscription) are dropped.
//! * Buffered bytes plus outstanding credit exceed the buffer size by at most one batch per partition.

mod arrived;
mod assigned;
mod control;

pub(super) use arrived::Then;
pub(super) use assigned::Assigned;

use super::ReadOptions;
use crate::{ConsumeError, OutOfRange, routing::RoutingTable};
use cairn_proto::{
    record::Batch,
    v1::{FetchRequest, Subscribe},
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
        offsets: (i64, i64),
        broker: u32,
    },
    /// The out-of-range policy moved the partition to this offset.
    Moved {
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
            Self::Records { index, .. } | Self::Moved { index, .. } | Self::Failed { index, .. } => *index,
        }
    }
}

/// The state of the fetch stream to one broker.
#[derive(Debug, Default)]
struct Lane {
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
    pub(super) partitions: Vec<Assigned>,
    events: VecDeque<Event>,
    lanes: HashMap<u32, Lane>,
    /// The number of brokers that share the buffer.
    reader_count: usize,
    /// Some partition may be waiting to resubscribe.
    retrying: bool,
    next_subscription: u32,
    buffer_bytes: usize,
    policy: OutOfRange,
    /// The consumer's rack, or empty if it has none.
    rack: String,
    pub(super) waker: Option<Waker>,
}

impl State {
    pub(super) fn new(partitions: Vec<Assigned>, options: ReadOptions) -> Self {
        let ReadOptions { buffer_bytes, policy, rack } = options;
        let mut state = Self {
            partitions,
            events: VecDeque::new(),
            lanes: HashMap::new(),
            reader_count: 1,
            retrying: false,
            next_subscription: 1,
            buffer_bytes,
            policy,
            rack,
            waker: None,
        };
        state.reader_count = state.readers().len().max(1);
        state
    }

    pub(super) fn policy(&self) -> OutOfRange {
        self.policy
    }

    /// Returns the brokers that serve at least one assigned partition.
    pub(super) fn readers(&self) -> Vec<u32> {
        let mut leaders: Vec<u32> = self.partitions.iter().filter_map(|one| one.reader).collect();
        leaders.sort_unstable();
        leaders.dedup();
        leaders
    }

    /// Whether this broker serves any active partition.
    pub(super) fn is_wanted(&self, broker: u32) -> bool {
        self.partitions.iter().any(|one| one.reader == Some(broker) && !one.paused && !one.stopped)
    }

    /// Resets the subscriptions and credit for a new connection to this broker.
    pub(super) fn begin_session(&mut self, broker: u32) {
        let lane = self.lanes.entry(broker).or_default();
        lane.credit_bytes = 0;
        lane.stale = true;
        for (subscription, index) in lane.subscriptions.drain() {
            if let Some(one) = self.partitions.get_mut(index)
                && one.subscription == subscription
            {
                one.subscription = 0;
            }
        }
    }

    /// Returns the next request for this broker, if one is needed.
    pub(super) fn plan(&mut self, broker: u32, now: Instant) -> Option<FetchRequest> {
        // Grant at least one byte: a broker pushes nothing without credit.
        let share_bytes = signed(self.buffer_bytes / self.reader_count).max(1);
        let lane = self.lanes.entry(broker).or_default();
        let mut request = FetchRequest::default();
        if std::mem::take(&mut lane.stale) {
            let partitions = &self.partitions;
            lane.subscriptions.retain(|subscription, index| {
                let serves = partitions.get(*index).is_some_and(|one| one.subscription == *subscription);
                if !serves {
                    request.unsubscribe.push(*subscription);
                }
                serves
            });
            for (index, one) in self.partitions.iter_mut().enumerate() {
                if one.wants(broker, now) {
                    one.subscription = self.next_subscription;
                    one.subscribed_at = one.route;
                    one.retry_at = None;
                    self.next_subscription = self.next_subscription.checked_add(1).unwrap_or(1);
                    lane.subscriptions.insert(one.subscription, index);
                    request.subscribe.push(Subscribe {
                        subscription_id: one.subscription,
                        topic_id: one.topic_id.clone(),
                        partition: one.partition,
                        offset: one.fetch_offset,
                        leader_epoch: one.route.leader_epoch,
                        last_epoch: one.epochs.last(),
                        from_follower: one.reader != one.route.leader,
                        ..Subscribe::default()
                    });
                }
            }
        }
        let missing_bytes = share_bytes - lane.credit_bytes - signed(lane.buffered_bytes);
        // Accumulate small grants, because each one costs a message.
        if missing_bytes > 0 && missing_bytes >= share_bytes / 4 {
            lane.credit_bytes += missing_bytes;
            request.add_credit_bytes = missing_bytes.unsigned_abs();
        }
        let silent =
            request.subscribe.is_empty() && request.unsubscribe.is_empty() && request.add_credit_bytes == 0;
        (!silent).then_some(request)
    }

    /// Returns the earliest time at which one of this broker's partitions is due to resubscribe.
    pub(super) fn next_retry(&mut self, broker: u32) -> Option<Instant> {
        if !self.retrying {
            return None;
        }
        self.retrying = self.partitions.iter().any(|one| one.retry_at.is_some());
        let mine = self.partitions.iter().filter(|one| one.reader == Some(broker));
        mine.filter_map(|one| one.retry_at).min()
    }

    /// Handles the expiry of the time from [`next_retry`](Self::next_retry).
    pub(super) fn retry(&mut self, broker: u32) {
        self.lanes.entry(broker).or_default().stale = true;
    }

    /// Removes the next event. Also returns the broker whose credit this frees, if any.
    pub(super) fn pop(&mut self) -> Option<(Event, Option<u32>)> {
        let event = self.events.pop_front()?;
        let Event::Records { batches, broker, .. } = &event else { return Some((event, None)) };
        let broker = *broker;
        let bytes: usize = batches.iter().map(Batch::total_bytes).sum();
        self.give_back(broker, bytes);
        Some((event, Some(broker)))
    }

    fn give_back(&mut self, broker: u32, bytes: usize) {
        let lane = self.lanes.entry(broker).or_default();
        lane.buffered_bytes = lane.buffered_bytes.saturating_sub(bytes);
    }

    /// Applies leader and topic changes from the routing table.
    pub(super) fn reroute(&mut self, table: &RoutingTable) {
        for index in 0..self.partitions.len() {
            let Some(one) = self.partitions.get_mut(index).filter(|one| !one.removed) else { continue };
            let gone = match table.topic(&one.topic) {
                Some(topic) if topic.topic_id != one.topic_id => true,
                Some(topic) => {
                    let route = topic.partition(one.partition).unwrap_or(one.route);
                    let reader = table.reader(topic, one.partition, &self.rack);
                    if one.moved(route, reader) {
                        self.touch(index);
                    }
                    false
                }
                None => table.is_missing(&one.topic),
            };
            if gone
                && let Some(one) = self.partitions.get(index)
                && !one.stopped
            {
                let error = ConsumeError::UnknownTopic { topic: one.topic.to_string() };
                self.fail(index, error);
            }
        }
        self.reader_count = self.readers().len().max(1);
    }
}

/// Converts a byte count for credit arithmetic, capped so that adding a few cannot overflow.
fn signed(bytes: usize) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX).min(i64::MAX / 4)
}

//! One client's recent traffic, in total and for each topic. Does no I/O.

use cairn_base::{clock::Monotonic, ids::TopicId};
use std::time::Duration;

/// How long a topic stays in a client's record after its last use.
pub(super) const RETENTION: Duration = Duration::from_hours(1);
/// A rate covers the current period and the previous one.
const PERIOD_SECONDS: u64 = 5;

fn period(time: Monotonic) -> u64 {
    time.0.as_secs() / PERIOD_SECONDS
}

/// Returns the time that [`Meter::recent`] covers.
pub(crate) fn rate_window(now: Monotonic) -> Duration {
    now.0.saturating_sub(Duration::from_secs(period(now).saturating_sub(1) * PERIOD_SECONDS))
}

/// An amount in the last two periods, and the time of its last addition.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Meter {
    last: Option<Monotonic>,
    /// The amount in the period of `last`.
    current: u64,
    previous: u64,
}

impl Meter {
    pub(super) fn add(&mut self, amount: usize, now: Monotonic) {
        self.include(Self { last: Some(now), current: amount as u64, previous: 0 });
    }

    fn include(&mut self, other: Self) {
        let Some(last) = self.last.max(other.last) else { return };
        let own = self.advanced_to(last);
        let other = other.advanced_to(last);
        *self = Self { current: own.current + other.current, previous: own.previous + other.previous, ..own };
    }

    fn advanced_to(self, now: Monotonic) -> Self {
        let last = Some(now);
        match self.last.map(|last| period(now).saturating_sub(period(last))) {
            Some(0) => Self { last, ..self },
            Some(1) => Self { last, current: 0, previous: self.current },
            _ => Self { last, current: 0, previous: 0 },
        }
    }

    /// Returns the amount during the [`rate_window`].
    pub(crate) fn recent(self, now: Monotonic) -> u64 {
        let meter = self.advanced_to(now);
        meter.current + meter.previous
    }

    /// Returns the time since the last addition, or `None` if there was none within the retention time.
    pub(crate) fn idle(self, now: Monotonic) -> Option<Duration> {
        self.last.map(|last| now.since(last)).filter(|idle| *idle < RETENTION)
    }
}

/// The bytes of one client in one topic.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TopicTraffic {
    pub(crate) topic: TopicId,
    pub(crate) produced: Meter,
    pub(crate) consumed: Meter,
    /// The subscriptions that wait for the topic's records. They use it without sending requests.
    pub(super) readers: u32,
}

impl TopicTraffic {
    pub(super) fn new(topic: TopicId) -> Self {
        Self { topic, produced: Meter::default(), consumed: Meter::default(), readers: 0 }
    }
}

/// The traffic of one client.
#[derive(Debug, Default)]
pub(crate) struct Traffic {
    /// Ordered by topic id.
    pub(crate) topics: Vec<TopicTraffic>,
    /// The bytes of produce requests.
    pub(super) produced: Meter,
    /// The bytes of reads that waited for a disk.
    pub(super) cold_read: Meter,
    /// The number of those requests and reads.
    pub(super) requests: Meter,
    /// The uses of topics for which `topics` had no room.
    pub(super) omitted: Meter,
}

impl Traffic {
    /// Returns the topic's position, or where to insert it.
    pub(super) fn find(&self, topic: TopicId) -> Result<usize, usize> {
        self.topics.binary_search_by_key(&topic, |entry| entry.topic)
    }

    /// Marks the topics that have readers as used, and removes those that have expired. Returns how many it removed.
    pub(super) fn refresh(&mut self, now: Monotonic) -> usize {
        let before = self.topics.len();
        self.topics.retain_mut(|entry| {
            if entry.readers > 0 {
                entry.consumed.add(0, now);
            }
            entry.produced.idle(now).or(entry.consumed.idle(now)).is_some()
        });
        self.topics.shrink_to(2 * self.topics.len());
        before - self.topics.len()
    }

    /// Returns the time of the last use of a topic.
    pub(super) fn last_use(&self) -> Option<Monotonic> {
        let uses = self.topics.iter().map(|entry| entry.produced.last.max(entry.consumed.last));
        uses.max().flatten().max(self.omitted.last)
    }

    /// Adds the traffic of another connection of the same client.
    pub(super) fn include(&mut self, other: Self) {
        self.produced.include(other.produced);
        self.cold_read.include(other.cold_read);
        self.requests.include(other.requests);
        self.omitted.include(other.omitted);
        self.topics.extend(other.topics);
        self.topics.sort_by_key(|entry| entry.topic);
        self.topics.dedup_by(|next, kept| {
            let is_same = next.topic == kept.topic;
            if is_same {
                kept.produced.include(next.produced);
                kept.consumed.include(next.consumed);
            }
            is_same
        });
    }
}

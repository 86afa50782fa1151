//! The record of one connection, and the handle through which calls count their traffic in it.

use super::{
    name::{Announcement, ClientName},
    traffic::{TopicTraffic, Traffic},
};
use bytes::Bytes;
use cairn_base::{
    clock::{Monotonic, SharedClock},
    ids::TopicId,
};
use parking_lot::Mutex;
use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
};

/// The topics in all records that are in use. Each takes about 100 bytes.
pub(super) const TOPICS_MAX: usize = 100_000;
/// The topics in one record, so that one connection cannot take the room of all others.
pub(super) const TOPICS_PER_RECORD_MAX: usize = 10_000;

/// What the records of one broker share.
pub(super) struct Shared {
    pub(super) clock: SharedClock,
    /// Counts towards [`TOPICS_MAX`].
    pub(super) topics: AtomicUsize,
}

/// The traffic of one connection under one name.
pub(super) struct Record {
    pub(super) name: ClientName,
    /// Whether the connection is open, and its latest request had this name.
    pub(super) is_connected: AtomicBool,
    pub(super) traffic: Mutex<Traffic>,
    pub(super) shared: Arc<Shared>,
}

impl Record {
    /// Changes a topic's entry, which it adds if necessary. Returns `false` if there is no room for it.
    fn update(&self, topic: TopicId, now: Monotonic, change: impl FnOnce(&mut TopicTraffic)) -> bool {
        let mut traffic = self.traffic.lock();
        let position = match traffic.find(topic) {
            Ok(position) => position,
            Err(position) => {
                let topics = &self.shared.topics;
                if traffic.topics.len() >= TOPICS_PER_RECORD_MAX || topics.load(Relaxed) >= TOPICS_MAX {
                    traffic.omitted.add(1, now);
                    return false;
                }
                topics.fetch_add(1, Relaxed);
                traffic.topics.insert(position, TopicTraffic::new(topic));
                position
            }
        };
        traffic.topics.get_mut(position).map(change).is_some()
    }
}

/// Counts the traffic of a call's client. The default counts nothing, and serves the calls of brokers. Cheap to clone.
///
/// Callers must have checked that the topic exists and that the client may use it.
#[derive(Clone, Default)]
pub struct ClientTracker(pub(super) Option<Arc<Record>>);

impl ClientTracker {
    /// Whether this tracker counts anything.
    pub fn is_active(&self) -> bool {
        self.0.is_some()
    }

    /// The client's library as `NAME/VERSION`, for a call that another broker runs.
    pub fn software(&self) -> Bytes {
        self.0.as_ref().map(|record| record.name.software.clone()).unwrap_or_default()
    }

    pub(super) fn has_name(&self, announced: &Announcement<'_>) -> bool {
        self.0.as_ref().is_some_and(|record| announced.matches(&record.name))
    }

    /// Counts a batch that the client sent to a topic.
    pub(crate) fn count_produced(&self, topic: TopicId, bytes: usize, now: Monotonic) {
        if let Some(record) = &self.0 {
            record.update(topic, now, |entry| entry.produced.add(bytes, now));
        }
    }

    /// Counts a read of a topic, which may be empty.
    pub(crate) fn count_consumed(&self, topic: TopicId, bytes: usize) {
        if let Some(record) = &self.0 {
            let now = record.shared.clock.now();
            record.update(topic, now, |entry| entry.consumed.add(bytes, now));
        }
    }

    /// Makes the client a consumer of the topic until the result is dropped.
    pub(crate) fn start_reading(&self, topic: TopicId) -> Reading {
        let add = |record: &&Arc<Record>| {
            record.update(topic, record.shared.clock.now(), |entry| entry.readers += 1)
        };
        Reading { record: self.0.as_ref().filter(add).cloned(), topic }
    }

    /// Counts a produce request towards the client's load on the disks.
    pub(crate) fn count_produce_request(&self, bytes: usize) {
        self.count_disk_request(|traffic, now| traffic.produced.add(bytes, now));
    }

    /// Counts a read that waited for a disk.
    pub(crate) fn count_cold_read(&self, bytes: usize) {
        self.count_disk_request(|traffic, now| traffic.cold_read.add(bytes, now));
    }

    fn count_disk_request(&self, add_bytes: impl FnOnce(&mut Traffic, Monotonic)) {
        let Some(record) = &self.0 else { return };
        let now = record.shared.clock.now();
        let mut traffic = record.traffic.lock();
        traffic.requests.add(1, now);
        add_bytes(&mut traffic, now);
    }
}

impl fmt::Debug for ClientTracker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ClientTracker").field(&self.0.as_ref().map(|record| &record.name)).finish()
    }
}

/// A subscription to a topic. It keeps an idle consumer in the list of clients.
pub(crate) struct Reading {
    record: Option<Arc<Record>>,
    topic: TopicId,
}

impl Drop for Reading {
    fn drop(&mut self) {
        let Some(record) = &self.record else { return };
        let now = record.shared.clock.now();
        record.update(self.topic, now, |entry| {
            entry.readers -= 1;
            entry.consumed.add(0, now);
        });
    }
}

/// A connection's current record, which counts as connected until this is dropped.
#[derive(Debug, Default)]
pub(crate) struct ConnectionRecord(pub(super) ClientTracker);

impl Drop for ConnectionRecord {
    fn drop(&mut self) {
        if let Some(record) = &self.0.0 {
            record.is_connected.store(false, Relaxed);
        }
    }
}

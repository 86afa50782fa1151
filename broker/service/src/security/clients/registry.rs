//! All records of one broker. A sweep merges the records that nothing uses any more by client, so an application that connects
//! for each request takes one entry.
//!
//! Memory is bounded: the records in use by the limits on connections and streams, their topics by `TOPICS_MAX`, and the merged
//! records by [`DEPARTED_ENTRIES_MAX`]. New client ids can displace only clients that have disconnected.

use super::{
    name::{Announcement, ClientName},
    tracker::{ClientTracker, ConnectionRecord, Record, Shared},
    traffic::{Meter, RETENTION, Traffic},
};
use cairn_base::clock::{Monotonic, SharedClock};
use parking_lot::Mutex;
use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashMap},
    sync::{Arc, atomic::Ordering::Relaxed},
};

/// The disconnected clients plus their topics. Beyond this, the clients that have been idle longest are dropped.
pub(super) const DEPARTED_ENTRIES_MAX: usize = 20_000;
/// At least this many records are added between two sweeps, unless a report causes one.
const SWEEP_INTERVAL_RECORDS: usize = 256;
/// The number of records for the calls that other brokers forward.
const FORWARDED_SLOTS: usize = 256;
/// The metric has this many libraries, and one series for all others.
pub(super) const LIBRARIES_MAX: usize = 100;

/// A user and a client id, as in quotas.
pub(crate) type LoadKey = (Arc<str>, Arc<str>);

/// A client's recent load on the disks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ClientLoad {
    pub(crate) produced_bytes: u64,
    pub(crate) read_bytes: u64,
    pub(crate) requests: u64,
}

impl ClientLoad {
    pub(crate) fn bytes(&self) -> u64 {
        self.produced_bytes + self.read_bytes
    }
}

/// The clients of one broker.
pub(crate) struct ClientRegistry {
    shared: Arc<Shared>,
    records: Mutex<Records>,
    /// A forwarded call has no connection here. It uses the slot that the client's port selects.
    forwarded: Vec<Mutex<ClientTracker>>,
}

#[derive(Default)]
struct Records {
    in_use: Vec<Arc<Record>>,
    /// The length of `in_use` after the last sweep.
    swept_length: usize,
    departed: HashMap<ClientName, Traffic>,
    /// The clients for which `departed` had no room.
    dropped: Meter,
}

impl ClientRegistry {
    pub(crate) fn new(clock: SharedClock) -> Self {
        Self {
            shared: Arc::new(Shared { clock, topics: 0.into() }),
            records: Mutex::default(),
            forwarded: std::iter::repeat_with(Mutex::default).take(FORWARDED_SLOTS).collect(),
        }
    }

    /// Returns the tracker for a request on a connection. The connection gets a new record if the request has another name.
    pub(crate) fn track(&self, current: &mut ConnectionRecord, announced: Announcement<'_>) -> ClientTracker {
        if !current.0.has_name(&announced) {
            *current = ConnectionRecord(self.add(announced, true));
        }
        current.0.clone()
    }

    /// Returns the tracker for a call that another broker has received from a client at `port`.
    pub(crate) fn track_forwarded(&self, port: u16, announced: Announcement<'_>) -> ClientTracker {
        let slot = self.forwarded.get(usize::from(port) % FORWARDED_SLOTS);
        let Some(mut current) = slot.map(Mutex::lock) else { return ClientTracker::default() };
        if !current.has_name(&announced) {
            *current = self.add(announced, false);
        }
        current.clone()
    }

    fn add(&self, announced: Announcement<'_>, is_connected: bool) -> ClientTracker {
        let record = Arc::new(Record {
            name: announced.to_name(),
            is_connected: is_connected.into(),
            traffic: Mutex::default(),
            shared: Arc::clone(&self.shared),
        });
        let mut records = self.records.lock();
        if records.in_use.len() >= 2 * records.swept_length + SWEEP_INTERVAL_RECORDS {
            records.sweep(&self.shared, self.shared.clock.now());
        }
        records.in_use.push(Arc::clone(&record));
        ClientTracker(Some(record))
    }

    /// Passes each record's name, whether it is connected, and its traffic to `visit`, which blocks new connections and must be
    /// quick. A client may have several records. Returns whether a limit has caused omissions within the retention time.
    pub(crate) fn visit(&self, now: Monotonic, mut visit: impl FnMut(&ClientName, bool, &Traffic)) -> bool {
        let mut records = self.records.lock();
        records.sweep(&self.shared, now);
        let mut is_truncated = records.dropped.idle(now).is_some();
        let mut visit = |name: &ClientName, is_connected, traffic: &Traffic| {
            is_truncated |= traffic.omitted.idle(now).is_some();
            visit(name, is_connected, traffic);
        };
        for record in &records.in_use {
            visit(&record.name, record.is_connected.load(Relaxed), &record.traffic.lock());
        }
        records.departed.iter().for_each(|(name, traffic)| visit(name, false, traffic));
        is_truncated
    }

    /// Returns the load that each client has put on the disks during the rate window.
    pub(crate) fn disk_loads(&self, now: Monotonic) -> HashMap<LoadKey, ClientLoad> {
        let mut loads = HashMap::<LoadKey, ClientLoad>::new();
        self.visit(now, |name, _, traffic| {
            let requests = traffic.requests.recent(now);
            if requests > 0 {
                let load =
                    loads.entry((Arc::clone(&name.principal), Arc::clone(&name.client_id))).or_default();
                load.produced_bytes += traffic.produced.recent(now);
                load.read_bytes += traffic.cold_read.recent(now);
                load.requests += requests;
            }
        });
        loads
    }

    /// Counts the open connections by the name and version of their library. Beyond the most common libraries, the name is
    /// `(other)`. No client can announce that.
    pub(crate) fn libraries(&self, now: Monotonic) -> Vec<([String; 2], usize)> {
        let mut counts = BTreeMap::<[String; 2], usize>::new();
        self.visit(now, |name, is_connected, _| {
            if is_connected {
                let label = |part: &str| if part.is_empty() { "unknown".into() } else { part.into() };
                *counts.entry(<[&str; 2]>::from(name.software_parts()).map(label)).or_default() += 1;
            }
        });
        let mut counts = Vec::from_iter(counts);
        if counts.len() > LIBRARIES_MAX {
            counts.sort_by_key(|(_, count)| Reverse(*count));
            let others = counts.drain(LIBRARIES_MAX..).map(|(_, count)| count).sum();
            counts.push((["(other)".into(), "unknown".into()], others));
        }
        counts
    }
}

impl Records {
    /// Removes expired topics, and moves the records that nothing uses any more to `departed`.
    fn sweep(&mut self, shared: &Shared, now: Monotonic) {
        let mut freed = 0;
        self.in_use.retain(|record| {
            // Check this before the lock: only then has the last user certainly counted all of its traffic.
            let is_used = Arc::strong_count(record) > 1;
            let mut traffic = record.traffic.lock();
            freed += traffic.refresh(now);
            if !is_used {
                freed += traffic.topics.len();
                self.departed.entry(record.name.clone()).or_default().include(std::mem::take(&mut *traffic));
            }
            is_used
        });
        shared.topics.fetch_sub(freed, Relaxed);
        self.swept_length = self.in_use.len();
        self.departed.retain(|_, traffic| {
            traffic.refresh(now);
            traffic.last_use().is_some_and(|last| now.since(last) < RETENTION)
        });
        self.limit_departed(now);
    }

    /// Frees a quarter of the room at once, so that a flood of new names seldom causes a sort.
    fn limit_departed(&mut self, now: Monotonic) {
        let entries = |traffic: &Traffic| 1 + traffic.topics.len();
        if self.departed.values().map(entries).sum::<usize>() <= DEPARTED_ENTRIES_MAX {
            return;
        }
        let mut clients = Vec::from_iter(self.departed.drain());
        clients.sort_by_cached_key(|(_, traffic)| Reverse(traffic.last_use()));
        let mut room = DEPARTED_ENTRIES_MAX / 4 * 3;
        for (name, traffic) in clients {
            if let Some(left) = room.checked_sub(entries(&traffic)) {
                room = left;
                self.departed.insert(name, traffic);
            }
        }
        self.dropped.add(1, now);
    }
}

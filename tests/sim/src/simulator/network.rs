//! The simulated network. Connections behave like TCP: each direction delivers a prefix of the sent messages in order,
//! and each end detects a break independently. Datagrams are connectionless requests that may be delayed, lost,
//! duplicated or reordered.

use super::event::Endpoint;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// A unique connection id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ConnectionId(u64);

impl ConnectionId {
    /// Returns the id, which increases with every connection.
    pub(super) fn get(self) -> u64 {
        self.0
    }
}

/// Network conditions. They return to normal when the faults are cleared.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Conditions {
    /// Minimum one-way delay.
    pub(super) delay_min: Duration,
    /// Maximum one-way delay.
    pub(super) delay_max: Duration,
    /// Probability that a datagram is lost.
    pub(super) loss: f64,
    /// Probability that a datagram is duplicated.
    pub(super) duplication: f64,
    /// Probability that a datagram is delayed by seconds.
    pub(super) long_delay: f64,
    /// Probability that a message breaks its connection.
    pub(super) breaks: f64,
}

impl Conditions {
    /// A healthy local network.
    pub(super) const HEALTHY: Self = Self {
        delay_min: Duration::from_micros(100),
        delay_max: Duration::from_micros(900),
        loss: 0.0,
        duplication: 0.0,
        long_delay: 0.0,
        breaks: 0.0,
    };

    /// Samples conditions, from healthy to very poor.
    pub(super) fn sample(random: &mut ChaCha8Rng) -> Self {
        let delay_max = Duration::from_micros(match random.random_range(0..4_u8) {
            0 => 900,
            1 => 5_000,
            2 => 40_000,
            _ => 250_000,
        });
        let mut probability =
            |max: f64| if random.random_bool(0.5) { 0.0 } else { random.random_range(0.0..max) };
        let loss = probability(0.3);
        let duplication = probability(0.2);
        let long_delay = probability(0.2);
        Self { delay_max, loss, duplication, long_delay, breaks: probability(0.01), ..Self::HEALTHY }
    }
}

/// The default of [`Network::keepalive`].
const KEEPALIVE: Duration = Duration::from_millis(1_500);

/// Maximum delay of a datagram.
const LONG_DELAY_MAX: Duration = Duration::from_secs(4);

struct Connection {
    /// The connecting and the accepting endpoint.
    ends: (Endpoint, Endpoint),
    /// Arrival time of the last message in each direction. Later messages cannot arrive earlier.
    arrivals: (Duration, Duration),
    /// Whether further messages are dropped.
    is_broken: bool,
    /// Whether the next message breaks the connection: its route has changed, or it fails the brokers' identity check.
    is_stale: bool,
}

/// The outcome of sending a message.
pub(super) enum SendOutcome {
    /// The message arrives at this time.
    Arrives(Duration),
    /// The connection breaks, and its two ends detect that at these times.
    Breaks(Duration, Duration),
    /// The message is dropped because the connection was already broken.
    Dropped,
}

/// All links.
pub(super) struct Network {
    pub(super) conditions: Conditions,
    blocked: BTreeSet<(Endpoint, Endpoint)>,
    /// Where the connections from one endpoint to another end up instead, if anywhere.
    routes: BTreeMap<(Endpoint, Endpoint), Option<Endpoint>>,
    /// Maximum time for an endpoint to detect a broken connection.
    pub(super) keepalive: Duration,
    /// Endpoints whose kernel refuses connections.
    closed: BTreeSet<Endpoint>,
    connections: BTreeMap<ConnectionId, Connection>,
    next: u64,
}

impl Network {
    pub(super) fn new() -> Self {
        Self {
            conditions: Conditions::HEALTHY,
            blocked: BTreeSet::new(),
            routes: BTreeMap::new(),
            keepalive: KEEPALIVE,
            closed: BTreeSet::new(),
            connections: BTreeMap::new(),
            next: 0,
        }
    }

    /// Drops traffic in one direction until the network is healed.
    pub(super) fn block(&mut self, from: Endpoint, to: Endpoint) {
        self.blocked.insert((from, to));
    }

    /// Makes new connections from `from` to `to` reach `target`, or nothing, and breaks the open ones. Connections that `to`
    /// opens still work in both directions.
    pub(super) fn reroute(&mut self, from: Endpoint, to: Endpoint, target: Option<Endpoint>) {
        self.routes.insert((from, to), target);
        for connection in self.connections.values_mut() {
            connection.is_stale |= connection.ends == (from, to);
        }
    }

    /// Whether the connections that `from` opens to `to` end up elsewhere or nowhere.
    pub(super) fn is_rerouted(&self, from: Endpoint, to: Endpoint) -> bool {
        self.routes.contains_key(&(from, to))
    }

    /// Whether `from` can open a connection that reaches `to`.
    pub(super) fn can_connect(&self, from: Endpoint, to: Endpoint) -> bool {
        self.is_connected(from, to) && !self.is_rerouted(from, to)
    }

    fn destination(&self, from: Endpoint, to: Endpoint) -> Option<Endpoint> {
        let target = self.routes.get(&(from, to)).copied().unwrap_or(Some(to));
        target.filter(|target| self.is_connected(from, *target))
    }

    /// Removes all blocks and restores normal conditions.
    pub(super) fn restore(&mut self) {
        self.blocked.clear();
        self.routes.clear();
        self.conditions = Conditions::HEALTHY;
    }

    /// Whether a message sent now would arrive.
    pub(super) fn can_send(&self, from: Endpoint, to: Endpoint) -> bool {
        !self.blocked.contains(&(from, to))
    }

    /// Whether traffic passes in both directions.
    pub(super) fn is_connected(&self, first: Endpoint, second: Endpoint) -> bool {
        self.can_send(first, second) && self.can_send(second, first)
    }

    /// Sets whether an endpoint's kernel refuses connections.
    pub(super) fn set_closed(&mut self, endpoint: Endpoint, is_closed: bool) {
        if is_closed {
            self.closed.insert(endpoint);
        } else {
            self.closed.remove(&endpoint);
        }
    }

    /// Whether a connection attempt from `from` to `to` is refused.
    pub(super) fn refuses(&self, from: Endpoint, to: Endpoint) -> bool {
        self.destination(from, to).is_some_and(|target| self.closed.contains(&target))
    }

    fn delay(&self, random: &mut ChaCha8Rng) -> Duration {
        random.random_range(self.conditions.delay_min..=self.conditions.delay_max)
    }

    /// Opens a connection; `None` if the endpoints cannot reach each other.
    pub(super) fn connect(&mut self, from: Endpoint, to: Endpoint) -> Option<ConnectionId> {
        // Clients, like released ones, do not check which broker they reached.
        let is_stale = self.is_rerouted(from, to) && matches!(from, Endpoint::Broker(_));
        let to = self.destination(from, to)?;
        self.next += 1;
        let id = ConnectionId(self.next);
        let arrivals = (Duration::ZERO, Duration::ZERO);
        self.connections.insert(id, Connection { ends: (from, to), arrivals, is_broken: false, is_stale });
        Some(id)
    }

    /// Returns the other end of a connection.
    pub(super) fn peer(&self, id: ConnectionId, local: Endpoint) -> Option<Endpoint> {
        let (from, to) = self.connections.get(&id)?.ends;
        Some(if local == from { to } else { from })
    }

    /// Sends on a connection.
    pub(super) fn send(
        &mut self,
        id: ConnectionId,
        from: Endpoint,
        now: Duration,
        random: &mut ChaCha8Rng,
    ) -> SendOutcome {
        let Some(peer) = self.peer(id, from) else { return SendOutcome::Dropped };
        let can_send = self.can_send(from, peer);
        let delay = self.delay(random);
        let breaks = random.random_bool(self.conditions.breaks);
        let Some(connection) = self.connections.get_mut(&id) else { return SendOutcome::Dropped };
        if connection.is_broken {
            return SendOutcome::Dropped;
        }
        if !can_send || breaks || connection.is_stale {
            connection.is_broken = true;
            let mut detected_at = || now + random.random_range(Duration::from_millis(1)..self.keepalive);
            return SendOutcome::Breaks(detected_at(), detected_at());
        }
        let is_first = connection.ends.0 == from;
        let last = if is_first { &mut connection.arrivals.0 } else { &mut connection.arrivals.1 };
        *last = (now + delay).max(*last + Duration::from_nanos(1));
        SendOutcome::Arrives(*last)
    }

    /// Closes all connections of an endpoint. Returns each with its other end.
    pub(super) fn close_all(&mut self, endpoint: Endpoint) -> Vec<(ConnectionId, Endpoint)> {
        let mut closed = Vec::new();
        for (id, connection) in &mut self.connections {
            let (from, to) = connection.ends;
            if from == endpoint || to == endpoint {
                closed.push((*id, if from == endpoint { to } else { from }));
            }
        }
        self.connections.retain(|id, _| closed.iter().all(|(closed_id, _)| closed_id != id));
        closed
    }

    /// Closes a connection and returns its ends.
    pub(super) fn close(&mut self, id: ConnectionId) -> Option<(Endpoint, Endpoint)> {
        Some(self.connections.remove(&id)?.ends)
    }

    /// Whether the connection still exists for a message that arrives now.
    pub(super) fn is_open(&self, id: ConnectionId) -> bool {
        self.connections.contains_key(&id)
    }

    /// Returns the arrival times of a datagram: none if it is lost, two if it is duplicated.
    pub(super) fn send_datagram(
        &self,
        from: Endpoint,
        to: Endpoint,
        now: Duration,
        random: &mut ChaCha8Rng,
    ) -> Vec<Duration> {
        if !self.can_send(from, to) || random.random_bool(self.conditions.loss) {
            return Vec::new();
        }
        let copies = if random.random_bool(self.conditions.duplication) { 2 } else { 1 };
        let arrival = |_| match random.random_bool(self.conditions.long_delay) {
            true => now + random.random_range(Duration::from_millis(100)..LONG_DELAY_MAX),
            false => now + self.delay(random),
        };
        (0..copies).map(arrival).collect()
    }
}

//! The controller's failure detector. Pure: the caller passes in events and the time. Its state is valid for one term,
//! and it errs towards "alive": a controller that has just started, or was itself paused, treats every broker as just
//! heard from.

use super::{
    reachability::{InboundLinks, Reachability},
    slow_brokers::{Delays, SlowBrokers},
    timeouts::Timeouts,
};
use crate::{ClusterState, Command, DiskCondition};
use cairn_base::{
    clock::Monotonic,
    ids::{BrokerEpoch, BrokerId, MetadataIndex},
    levels::{Feature, FeatureLevel},
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, time::Duration};

/// How long the controller waits for a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LivenessOptions {
    /// The timeouts for a silent broker, and for one that has not connected to this controller.
    pub timeouts: Timeouts,
    /// A broker that does not reconnect within this time is considered dead: its process exited.
    pub reconnect_grace: Duration,
    /// How long a broker must stay connected before it regains its preferred leaderships.
    pub preferred_leader_delay: Duration,
    /// A broker that is much slower than its peers for this long is demoted. `None` turns that off.
    pub slow_timeout: Option<Duration>,
    /// The replicas of a broker that is silent for this long are rebuilt on others. `None` turns that off.
    pub rebuild_after: Option<Duration>,
}

impl Default for LivenessOptions {
    fn default() -> Self {
        Self {
            timeouts: Timeouts::default(),
            reconnect_grace: Duration::from_millis(250),
            preferred_leader_delay: Duration::from_secs(5),
            slow_timeout: None,
            rebuild_after: None,
        }
    }
}

/// The usage of a broker's disk. A broker that reports none counts as full.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DiskLoad {
    /// Free space on the file system.
    pub free_bytes: u64,
    /// The size of all logs.
    pub log_bytes: u64,
}

/// A broker's periodic status report.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heartbeat {
    /// The sending broker.
    pub broker: BrokerId,
    /// Its broker epoch.
    pub epoch: BrokerEpoch,
    /// The last metadata index that it has applied.
    pub applied: MetadataIndex,
    /// The condition of its data directory.
    #[serde(default)]
    pub disk: DiskCondition,
    /// The highest feature level that it accepts. Builds of level 1 omit the field, and ignore it.
    #[serde(default)]
    pub level_max: FeatureLevel,
    /// The load of its disk. Builds of level 1 omit the field, and ignore it.
    #[serde(default)]
    pub load: DiskLoad,
}

/// A broker's liveness.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionStatus {
    /// Connected, with a heartbeat within the session timeout.
    Alive,
    /// Suspect: not connected, but not yet timed out.
    Suspect,
    /// To be fenced.
    Expired,
}

/// The session of one broker incarnation in this term.
#[derive(Clone, Copy, Debug)]
struct Session {
    epoch: BrokerEpoch,
    /// The connection whose end counts as a disconnect; `None` before the first one to this controller.
    stream_id: Option<u64>,
    last_contact: Monotonic,
    /// When that connection ended, unless a heartbeat has arrived since.
    disconnected_at: Option<Monotonic>,
    /// The start of the current uninterrupted connection.
    connected_since: Monotonic,
    last: Option<Heartbeat>,
    /// Whether its port refuses connections.
    is_port_closed: bool,
    /// Whether it has no vote. Matters only before its first heartbeat.
    is_observer: bool,
}

impl Session {
    fn is_connected(&self) -> bool {
        self.stream_id.is_some() && self.disconnected_at.is_none()
    }
}

/// The controller's liveness state for all brokers.
#[derive(Clone, Debug)]
pub struct Liveness {
    options: LivenessOptions,
    last_poll: Monotonic,
    /// No timeout expires before this time, because the controller was paused.
    protected_until: Monotonic,
    /// The voters at the start of the term; `None` if all brokers vote.
    voters: Option<Vec<BrokerId>>,
    sessions: BTreeMap<BrokerId, Session>,
    pub(crate) slow_brokers: SlowBrokers,
    pub(crate) reachability: Reachability,
}

impl Liveness {
    /// Creates the state for a new term.
    pub fn new(options: LivenessOptions, now: Monotonic) -> Self {
        Self {
            options,
            last_poll: now,
            protected_until: now,
            voters: None,
            sessions: BTreeMap::new(),
            slow_brokers: SlowBrokers::default(),
            reachability: Reachability::default(),
        }
    }

    /// Names the voters. The other brokers learn of this controller later, and get more time to connect.
    #[must_use]
    pub fn with_voters(self, voters: Vec<BrokerId>) -> Self {
        Self { voters: Some(voters), ..self }
    }

    /// Records the delays that arrived with a heartbeat, after [`Liveness::record_heartbeat`].
    pub fn record_delays(&mut self, heartbeat: &Heartbeat, delays: Delays) {
        if self.session(heartbeat.broker, heartbeat.epoch).is_some() {
            self.slow_brokers.record(heartbeat.broker, delays);
        }
    }

    /// Compares the brokers' latest delays, and returns the demotions that begin or end. Call it at every step.
    pub fn plan_demotions(&mut self, state: &ClusterState, now: Monotonic) -> Vec<Command> {
        if !state.feature_level.allows(Feature::MetadataFormat7) {
            return Vec::new();
        }
        match self.options.slow_timeout {
            Some(timeout) => self.slow_brokers.plan(state, timeout, now).into_iter().collect(),
            // The detection was turned off, and nothing else would end these demotions.
            None => {
                let from = Some(crate::Demotion::Slow);
                let demoted = state.brokers.iter().filter(|(_, record)| record.demotion == from);
                demoted.map(|(&broker, _)| Command::SetDemotion { broker, from, to: None }).collect()
            }
        }
    }

    /// Returns the worst delay that points at the broker and the delay among its peers, or `None` if it is idle.
    pub fn delays(&self, broker: BrokerId) -> Option<(Duration, Duration)> {
        self.slow_brokers.delays(broker)
    }

    pub(crate) fn rebuild_after(&self) -> Option<Duration> {
        self.options.rebuild_after
    }

    /// How long this controller has received no heartbeat from the broker.
    pub(crate) fn silent_for(&self, broker: BrokerId, epoch: BrokerEpoch, now: Monotonic) -> Duration {
        self.session(broker, epoch).map_or(Duration::ZERO, |session| now.since(session.last_contact))
    }

    /// Records a heartbeat on connection `stream_id`; later connections have higher numbers. It counts as contact at `now`,
    /// however long it was queued.
    pub fn record_heartbeat(&mut self, stream_id: u64, heartbeat: Heartbeat, now: Monotonic) {
        let Heartbeat { broker, epoch, .. } = heartbeat;
        let known = self.sessions.get(&broker).filter(|session| session.epoch == epoch).copied();
        if self.sessions.get(&broker).is_some_and(|session| session.epoch > epoch) {
            return;
        }
        let connected = known.filter(Session::is_connected);
        // A connection that the broker abandoned during a partition can arrive after its live one, and then end. The live one must
        // take over again despite its lower number.
        let current = connected.and_then(|session| session.stream_id);
        let session = Session {
            epoch,
            stream_id: current.max(Some(stream_id)),
            last_contact: now,
            disconnected_at: None,
            connected_since: connected.map_or(now, |session| session.connected_since),
            last: Some(heartbeat),
            is_port_closed: false,
            is_observer: false,
        };
        self.sessions.insert(broker, session);
    }

    /// Records the links that arrived with a heartbeat, after [`Liveness::record_heartbeat`]. Returns whether they changed.
    pub fn record_links(&mut self, heartbeat: &Heartbeat, links: InboundLinks, now: Monotonic) -> bool {
        let broker = heartbeat.broker;
        let epoch = heartbeat.epoch;
        self.session(broker, epoch).is_some() && self.reachability.record(broker, epoch, links, now)
    }

    /// Whether the controller and the voters that send it heartbeats form a majority of `voters`.
    pub fn hears_majority(&self, controller: BrokerId, voters: &[BrokerId], now: Monotonic) -> bool {
        let is_alive = |session: &Session| session.is_connected() && now < self.expiry(session);
        let is_heard =
            |voter: &&BrokerId| **voter == controller || self.sessions.get(*voter).is_some_and(is_alive);
        voters.iter().filter(is_heard).count() * 2 > voters.len()
    }

    pub(crate) fn preferred_leader_delay(&self) -> Duration {
        self.options.preferred_leader_delay
    }

    /// Records that a connection ended. Ignored if the broker has a newer one.
    pub fn record_disconnect(&mut self, stream_id: u64, broker: BrokerId, now: Monotonic) {
        if let Some(session) =
            self.sessions.get_mut(&broker).filter(|session| session.stream_id == Some(stream_id))
        {
            session.disconnected_at.get_or_insert(now);
        }
    }

    /// Records that this incarnation's port refuses connections: it has exited, so no timeout applies. Ignored if the
    /// broker has reconnected since.
    pub fn record_port_closed(&mut self, broker: BrokerId, epoch: BrokerEpoch) {
        let session = self.sessions.get_mut(&broker);
        if let Some(session) = session.filter(|session| session.epoch == epoch && !session.is_connected()) {
            session.is_port_closed = true;
        }
    }

    /// Returns the unfenced brokers that are suspect but not yet considered dead.
    pub fn suspects(&self, state: &ClusterState, now: Monotonic) -> Vec<(BrokerId, BrokerEpoch)> {
        let unfenced = state.brokers.iter().filter(|(_, record)| !record.fenced);
        let unfenced = unfenced.map(|(broker, record)| (*broker, record.epoch));
        unfenced
            .filter(|(broker, epoch)| self.status(*broker, *epoch, now) == SessionStatus::Suspect)
            .collect()
    }

    /// The maximum interval between calls to `poll`. A much longer gap means that the controller was paused.
    pub fn poll_interval(&self) -> Duration {
        self.options.timeouts.controller_pause() / 2
    }

    /// Call before every plan. Starts the timeouts of brokers that are new to this controller. If the controller was
    /// paused, restarts all timeouts, because heartbeats may still be queued.
    pub fn poll(&mut self, state: &ClusterState, now: Monotonic) {
        let gap = now.since(self.last_poll);
        let was_paused = gap > self.options.timeouts.controller_pause();
        self.last_poll = now;
        if was_paused {
            // Brokers gave up connections during the pause, and the controller has yet to see those end.
            self.protected_until = Monotonic(now.0.saturating_add(self.options.timeouts.session));
            let is_fenced = |broker: BrokerId| state.broker(broker).is_some_and(|record| record.fenced);
            // A fenced broker without a connection has no queued heartbeats, and its time until a rebuild keeps running.
            let may_be_queued = |broker, session: &Session| session.is_connected() || !is_fenced(broker);
            let affected =
                self.sessions.iter_mut().filter(|(broker, session)| may_be_queued(**broker, session));
            for (_, session) in affected {
                session.last_contact = now;
                session.disconnected_at = session.disconnected_at.map(|_| now);
            }
        }
        for (broker, record) in &state.brokers {
            if self.sessions.get(broker).is_none_or(|session| session.epoch < record.epoch) {
                let session = Session {
                    epoch: record.epoch,
                    stream_id: None,
                    last_contact: now,
                    disconnected_at: None,
                    connected_since: now,
                    last: None,
                    is_port_closed: false,
                    is_observer: self.voters.as_ref().is_some_and(|voters| !voters.contains(broker)),
                };
                self.sessions.insert(*broker, session);
            }
        }
        self.sessions.retain(|broker, _| state.brokers.contains_key(broker));
        self.reachability.prune(state);
    }

    /// Returns the liveness of this incarnation of a broker.
    pub fn status(&self, broker: BrokerId, epoch: BrokerEpoch, now: Monotonic) -> SessionStatus {
        let Some(session) = self.session(broker, epoch) else { return SessionStatus::Suspect };
        match self.expiry(session) {
            expiry if now >= expiry => SessionStatus::Expired,
            _ if session.is_connected() => SessionStatus::Alive,
            _ => SessionStatus::Suspect,
        }
    }

    /// Names the reason why the session of this incarnation expires, for operators.
    pub fn expiry_cause(&self, broker: BrokerId, epoch: BrokerEpoch) -> &'static str {
        match self.session(broker, epoch) {
            Some(session) if session.is_port_closed => "port_closed",
            Some(session) if session.is_connected() => "heartbeat_timeout",
            Some(session) if session.stream_id.is_some() => "connection_lost",
            _ => "never_connected",
        }
    }

    /// Returns the broker's latest heartbeat in this term.
    pub fn last_heartbeat(&self, broker: BrokerId, epoch: BrokerEpoch) -> Option<&Heartbeat> {
        self.sessions.get(&broker).filter(|session| session.epoch == epoch)?.last.as_ref()
    }

    /// How long the broker has been connected without an interruption.
    pub(crate) fn connected_for(&self, broker: BrokerId, epoch: BrokerEpoch, now: Monotonic) -> Duration {
        match self.session(broker, epoch) {
            Some(session) if session.is_connected() => now.since(session.connected_since),
            _ => Duration::ZERO,
        }
    }

    /// Returns the earliest time at which an unfenced broker times out without further heartbeats.
    pub fn next_expiry(&self, state: &ClusterState) -> Option<Monotonic> {
        let unfenced = state.brokers.iter().filter(|(_, record)| !record.fenced);
        unfenced.filter_map(|(broker, record)| Some(self.expiry(self.session(*broker, record.epoch)?))).min()
    }

    /// Returns the metadata index that all live brokers have applied.
    pub fn applied_everywhere(&self, state: &ClusterState, now: Monotonic) -> MetadataIndex {
        // A pause that the next poll will detect must not make brokers look dead.
        let now =
            now.min(Monotonic(self.last_poll.0.saturating_add(self.options.timeouts.controller_pause())));
        let live = state.brokers.iter().filter(|(broker, record)| {
            !record.fenced && self.status(**broker, record.epoch, now) != SessionStatus::Expired
        });
        let applied = |(broker, record): (&BrokerId, &crate::BrokerRecord)| {
            self.last_heartbeat(*broker, record.epoch).map_or(MetadataIndex(0), |last| last.applied)
        };
        live.map(applied).min().unwrap_or(state.index)
    }

    fn session(&self, broker: BrokerId, epoch: BrokerEpoch) -> Option<&Session> {
        self.sessions.get(&broker).filter(|session| session.epoch == epoch)
    }

    fn expiry(&self, session: &Session) -> Monotonic {
        let after = |from: Monotonic, timeout: Duration| Monotonic(from.0.saturating_add(timeout));
        let timeouts = self.options.timeouts;
        let expiry = match (session.stream_id, session.disconnected_at) {
            _ if session.is_port_closed => return session.last_contact,
            (None, _) if session.is_observer => after(session.last_contact, timeouts.observer_grace()),
            (None, _) => after(session.last_contact, timeouts.voter_grace()),
            (Some(_), Some(disconnected_at)) => after(disconnected_at, self.options.reconnect_grace),
            (Some(_), None) => after(session.last_contact, timeouts.session),
        };
        expiry.max(self.protected_until)
    }
}

#[cfg(test)]
mod tests;

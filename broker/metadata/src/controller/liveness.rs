//! The controller's failure detector. Pure: the caller passes in events and the time. Its state is valid for one term,
//! and it errs towards "alive": a controller that has just started, or was itself paused, treats every broker as just
//! heard from.

use super::preferred_backoff::Returns;
use crate::{ClusterState, DiskCondition};
use cairn_base::{
    clock::Monotonic,
    ids::{BrokerEpoch, BrokerId, MetadataIndex},
    levels::FeatureLevel,
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, time::Duration};

/// How long the controller waits for a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LivenessOptions {
    /// A connected broker that is silent for this long is considered dead: its host or the network failed.
    pub session_timeout: Duration,
    /// A broker that does not reconnect within this time is considered dead: its process exited.
    pub reconnect_grace: Duration,
    /// A broker that does not connect to a new controller within this time is considered dead: it failed together with
    /// the previous controller.
    pub takeover_grace: Duration,
}

impl Default for LivenessOptions {
    fn default() -> Self {
        Self {
            session_timeout: Duration::from_secs(2),
            reconnect_grace: Duration::from_millis(250),
            takeover_grace: Duration::from_secs(1),
        }
    }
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
}

/// A broker's liveness.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    /// Connected, with a heartbeat within the session timeout.
    Here,
    /// Suspect: not connected, but not yet timed out.
    Doubtful,
    /// To be fenced.
    Gone,
}

/// The session of one broker incarnation in this term.
#[derive(Clone, Copy, Debug)]
struct Session {
    epoch: BrokerEpoch,
    /// The newest connection; `None` before the first one to this controller.
    link: Option<u64>,
    heard: Monotonic,
    /// When the newest connection was lost.
    dropped: Option<Monotonic>,
    /// The start of the current uninterrupted connection.
    steady_since: Monotonic,
    last: Option<Heartbeat>,
    /// Whether its port refuses connections.
    closed: bool,
}

impl Session {
    fn is_connected(&self) -> bool {
        self.link.is_some() && self.dropped.is_none()
    }
}

/// The controller's liveness state for all brokers.
#[derive(Clone, Debug)]
pub struct Liveness {
    options: LivenessOptions,
    looked: Monotonic,
    sessions: BTreeMap<BrokerId, Session>,
    /// Recent preferred leader elections.
    pub(crate) returns: Returns,
}

impl Liveness {
    /// Creates the state for a new term.
    pub fn new(options: LivenessOptions, now: Monotonic) -> Self {
        Self { options, looked: now, sessions: BTreeMap::new(), returns: Returns::default() }
    }

    /// Records the preferred leader elections among the commands that are about to be proposed.
    pub fn record_planned(&mut self, state: &ClusterState, commands: &[crate::Command], now: Monotonic) {
        self.returns.note(state, commands, now);
    }

    /// Records a heartbeat on connection `link`; later connections have higher numbers. It counts as contact at `now`,
    /// however long it was queued.
    pub fn heard(&mut self, link: u64, heartbeat: Heartbeat, now: Monotonic) {
        let Heartbeat { broker, epoch, .. } = heartbeat;
        let known = self.sessions.get(&broker).filter(|session| session.epoch == epoch).copied();
        if self.sessions.get(&broker).is_some_and(|session| session.epoch > epoch) {
            return;
        }
        let was_here = known.filter(Session::is_connected);
        let newest = known.and_then(|session| session.link).is_none_or(|newest| link >= newest);
        let session = Session {
            epoch,
            link: if newest { Some(link) } else { known.and_then(|session| session.link) },
            heard: now,
            dropped: if newest { None } else { known.and_then(|session| session.dropped) },
            steady_since: was_here.map_or(now, |session| session.steady_since),
            last: Some(heartbeat),
            closed: false,
        };
        self.sessions.insert(broker, session);
    }

    /// Records that a connection ended. Ignored if the broker has a newer one.
    pub fn dropped(&mut self, link: u64, broker: BrokerId, now: Monotonic) {
        if let Some(session) = self.sessions.get_mut(&broker).filter(|session| session.link == Some(link)) {
            session.dropped.get_or_insert(now);
        }
    }

    /// Records that this incarnation's port refuses connections: it has exited, so no timeout applies. Ignored if the
    /// broker has reconnected since.
    pub fn closed(&mut self, broker: BrokerId, epoch: BrokerEpoch) {
        let session = self.sessions.get_mut(&broker);
        if let Some(session) = session.filter(|session| session.epoch == epoch && !session.is_connected()) {
            session.closed = true;
        }
    }

    /// Returns the unfenced brokers that are suspect but not yet considered dead.
    pub fn doubtful(&self, state: &ClusterState, now: Monotonic) -> Vec<(BrokerId, BrokerEpoch)> {
        let unfenced = state.brokers.iter().filter(|(_, record)| !record.fenced);
        let unfenced = unfenced.map(|(broker, record)| (*broker, record.epoch));
        unfenced.filter(|(broker, epoch)| self.presence(*broker, *epoch, now) == Presence::Doubtful).collect()
    }

    /// The maximum interval between calls to `look`. A much longer gap means that the controller was paused.
    pub fn look_every(&self) -> Duration {
        self.options.session_timeout / 4
    }

    /// Call before every plan. Starts the timeouts of brokers that are new to this controller. If the controller was
    /// paused, restarts all timeouts, because heartbeats may still be queued.
    pub fn look(&mut self, state: &ClusterState, now: Monotonic) {
        let was_paused =
            now.since(self.looked) > self.options.reconnect_grace.max(self.options.session_timeout / 2);
        self.looked = now;
        if was_paused {
            for session in self.sessions.values_mut() {
                session.heard = now;
                session.dropped = session.dropped.map(|_| now);
            }
        }
        for (broker, record) in &state.brokers {
            if self.sessions.get(broker).is_none_or(|session| session.epoch < record.epoch) {
                let session = Session {
                    epoch: record.epoch,
                    link: None,
                    heard: now,
                    dropped: None,
                    steady_since: now,
                    last: None,
                    closed: false,
                };
                self.sessions.insert(*broker, session);
            }
        }
        self.sessions.retain(|broker, _| state.brokers.contains_key(broker));
    }

    /// Returns the liveness of this incarnation of a broker.
    pub fn presence(&self, broker: BrokerId, epoch: BrokerEpoch, now: Monotonic) -> Presence {
        let Some(session) = self.session(broker, epoch) else { return Presence::Doubtful };
        match self.expiry(session) {
            expiry if now >= expiry => Presence::Gone,
            _ if session.is_connected() => Presence::Here,
            _ => Presence::Doubtful,
        }
    }

    /// Returns the broker's latest heartbeat in this term.
    pub fn last_heartbeat(&self, broker: BrokerId, epoch: BrokerEpoch) -> Option<&Heartbeat> {
        self.sessions.get(&broker).filter(|session| session.epoch == epoch)?.last.as_ref()
    }

    /// How long the broker has been connected without an interruption.
    pub fn steady_for(&self, broker: BrokerId, epoch: BrokerEpoch, now: Monotonic) -> Duration {
        match self.session(broker, epoch) {
            Some(session) if session.is_connected() => now.since(session.steady_since),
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
        let here = state.brokers.iter().filter(|(broker, record)| {
            !record.fenced && self.presence(**broker, record.epoch, now) != Presence::Gone
        });
        let applied = |(broker, record): (&BrokerId, &crate::BrokerRecord)| {
            self.last_heartbeat(*broker, record.epoch).map_or(MetadataIndex(0), |last| last.applied)
        };
        here.map(applied).min().unwrap_or(state.index)
    }

    fn session(&self, broker: BrokerId, epoch: BrokerEpoch) -> Option<&Session> {
        self.sessions.get(&broker).filter(|session| session.epoch == epoch)
    }

    fn expiry(&self, session: &Session) -> Monotonic {
        let after = |from: Monotonic, patience: Duration| Monotonic(from.0.saturating_add(patience));
        match (session.link, session.dropped) {
            _ if session.closed => session.heard,
            (None, _) => after(session.heard, self.options.takeover_grace),
            (Some(_), Some(dropped)) => after(dropped, self.options.reconnect_grace),
            (Some(_), None) => after(session.heard, self.options.session_timeout),
        }
    }
}

#[cfg(test)]
mod tests;

//! Which brokers are alive, as far as the controller can tell: events and times in, verdicts out, no clock. It is the memory
//! of one term, and it errs on the side of life: a controller that has just begun, or that was paused itself, treats every
//! broker as just heard.

use super::{ClusterState, DiskCondition, returns::Returns};
use crate::{
    clock::Monotonic,
    ids::{BrokerEpoch, BrokerId, MetadataIndex},
    levels::FeatureLevel,
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, time::Duration};

/// How long the controller waits for a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LivenessOptions {
    /// A connected broker that says nothing for so long is gone: its host is, or the way to it.
    pub session_timeout: Duration,
    /// A broker whose connection was lost and is not restored for so long is gone: its process ended.
    pub reconnect_grace: Duration,
    /// A broker that does not connect to a new controller within this is gone: it ended together with the last one.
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

/// What a broker says of itself, again and again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heartbeat {
    /// Who.
    pub broker: BrokerId,
    /// Its registration.
    pub epoch: BrokerEpoch,
    /// It acts on the metadata up to here.
    pub applied: MetadataIndex,
    /// What it can do with its data directory.
    #[serde(default)]
    pub disk: DiskCondition,
    /// The highest feature level that it accepts. Builds of level 1 omit the field, and ignore it.
    #[serde(default)]
    pub level_max: FeatureLevel,
}

/// Whether a broker is there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    /// Connected, and heard within the session timeout.
    Here,
    /// Not heard as it should be, and not yet long enough to call it gone.
    Doubtful,
    /// To be fenced.
    Gone,
}

/// One broker's process life, as seen in this term.
#[derive(Clone, Copy, Debug)]
struct Session {
    epoch: BrokerEpoch,
    /// The newest connection; `None` before the first one to this controller.
    link: Option<u64>,
    heard: Monotonic,
    /// When the newest connection was lost.
    dropped: Option<Monotonic>,
    /// Without an interruption since.
    steady_since: Monotonic,
    last: Option<Heartbeat>,
    /// Nobody listens where it was.
    closed: bool,
}

impl Session {
    fn is_connected(&self) -> bool {
        self.link.is_some() && self.dropped.is_none()
    }
}

/// The controller's memory of all brokers.
#[derive(Clone, Debug)]
pub struct Liveness {
    options: LivenessOptions,
    looked: Monotonic,
    sessions: BTreeMap<BrokerId, Session>,
    /// What came of leads that brokers got back.
    pub(super) returns: Returns,
}

impl Liveness {
    /// At the beginning of a term.
    pub fn new(options: LivenessOptions, now: Monotonic) -> Self {
        Self { options, looked: now, sessions: BTreeMap::new(), returns: Returns::default() }
    }

    /// A heartbeat arrived over a connection; later connections have greater numbers. However long it waited in a queue, it
    /// counts as contact.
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

    /// A connection ended. It says nothing if the broker has a newer one.
    pub fn dropped(&mut self, link: u64, broker: BrokerId, now: Monotonic) {
        if let Some(session) = self.sessions.get_mut(&broker).filter(|session| session.link == Some(link)) {
            session.dropped.get_or_insert(now);
        }
    }

    /// The broker's host said that nobody listens where this life of it did: it has ended, and nothing needs to be waited for. It
    /// says nothing of one that has connected since.
    pub fn closed(&mut self, broker: BrokerId, epoch: BrokerEpoch) {
        let session = self.sessions.get_mut(&broker);
        if let Some(session) = session.filter(|session| session.epoch == epoch && !session.is_connected()) {
            session.closed = true;
        }
    }

    /// Unfenced brokers that are not heard as they should be, and not yet called gone.
    pub fn doubtful(&self, state: &ClusterState, now: Monotonic) -> Vec<(BrokerId, BrokerEpoch)> {
        let unfenced = state.brokers.iter().filter(|(_, record)| !record.fenced);
        let unfenced = unfenced.map(|(broker, record)| (*broker, record.epoch));
        unfenced.filter(|(broker, epoch)| self.presence(*broker, *epoch, now) == Presence::Doubtful).collect()
    }

    /// Looks may be so far apart. A controller that comes much later was paused.
    pub fn look_every(&self) -> Duration {
        self.options.session_timeout / 4
    }

    /// To be called before every plan. Brokers that are new to this controller count from now; so do all if it was not able to
    /// look for a while, because their heartbeats may still be waiting.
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

    /// Whether this process life of a broker is there.
    pub fn presence(&self, broker: BrokerId, epoch: BrokerEpoch, now: Monotonic) -> Presence {
        let Some(session) = self.session(broker, epoch) else { return Presence::Doubtful };
        match self.expiry(session) {
            expiry if now >= expiry => Presence::Gone,
            _ if session.is_connected() => Presence::Here,
            _ => Presence::Doubtful,
        }
    }

    /// What the broker said last in this term.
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

    /// When the next unfenced broker will be gone if nothing more is heard.
    pub fn next_expiry(&self, state: &ClusterState) -> Option<Monotonic> {
        let unfenced = state.brokers.iter().filter(|(_, record)| !record.fenced);
        unfenced.filter_map(|(broker, record)| Some(self.expiry(self.session(*broker, record.epoch)?))).min()
    }

    /// All brokers that are there act on the metadata up to here.
    pub fn applied_everywhere(&self, state: &ClusterState, now: Monotonic) -> MetadataIndex {
        let here = state.brokers.iter().filter(|(broker, record)| {
            !record.fenced && self.presence(**broker, record.epoch, now) != Presence::Gone
        });
        let applied = |(broker, record): (&BrokerId, &super::BrokerRecord)| {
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

//! A model of the brokers without a vote. Each learns of commits and of the controller only from the voter that it follows, and
//! takes as long as a real broker to leave a silent one.

use super::{
    env::Env,
    event::{Datagram, Endpoint},
    settings::Settings,
};
use cairn_base::ids::BrokerId;
use cairn_metadata::Timeouts;
use rand::seq::IndexedRandom;
use std::time::Duration;

/// What one broker without a vote knows of the quorum.
#[derive(Clone, Copy, Default)]
pub(super) struct Observer {
    source: Option<BrokerId>,
    heard_at: Duration,
    controller: Option<BrokerId>,
}

impl Settings {
    /// Adds four brokers without a vote to three voters.
    pub(super) fn with_observers(self, has_observers: bool) -> Self {
        if has_observers { Self { brokers: 7, observers: 4, ..self } } else { self }
    }

    /// The voters, which have the lowest ids.
    pub(super) fn voters(&self) -> Vec<BrokerId> {
        (1..=self.brokers - self.observers).map(BrokerId).collect()
    }

    pub(super) fn is_voter(&self, broker: BrokerId) -> bool {
        broker.get() <= self.brokers - self.observers
    }
}

/// The broker to which `broker` sends its heartbeats and proposals.
pub(super) fn known_controller(broker: BrokerId, env: &Env) -> Option<BrokerId> {
    if env.settings.is_voter(broker) {
        env.quorum.leader
    } else {
        env.quorum.observers.get(&broker)?.controller
    }
}

/// Sends the commit index to an observer through its voter, which the observer first replaces if that is due.
pub(super) fn publish_to(broker: BrokerId, leader: BrokerId, env: &mut Env) {
    let local = Endpoint::Broker(broker);
    let mut observer = env.quorum.observers.get(&broker).copied().unwrap_or_default();
    let mut sources = env.quorum.running.clone();
    sources.retain(|voter| {
        env.network.can_connect(local, Endpoint::Broker(*voter))
            && (*voter == leader
                || env.network.can_connect(Endpoint::Broker(leader), Endpoint::Broker(*voter)))
    });
    let timeouts = Timeouts::default();
    let timeout = if env.settings.has_unrelated_timeouts {
        timeouts.election * 3
    } else {
        timeouts.observer_failover()
    };
    let is_closed = |source| env.network.refuses(local, Endpoint::Broker(source));
    if observer.source.is_none_or(is_closed) || env.now() >= observer.heard_at + timeout {
        observer.source = sources.choose(&mut env.random).copied();
    }
    if let Some(source) = observer.source.filter(|source| sources.contains(source)) {
        observer.heard_at = env.now();
        observer.controller = Some(leader);
        let index = env.quorum.latest().index;
        env.send_datagram(Endpoint::Broker(source), broker, &Datagram::Committed(index));
    }
    env.quorum.observers.insert(broker, observer);
}

//! The state that all simulated actors share: time, randomness, the network, the quorum's log, and the expected state
//! that only checkers read.

use super::{
    agenda::Agenda,
    event::{Event, Letter, Message, Place},
    network::{ConnectionId, Fate, Network},
    quorum::Quorum,
    settings::Settings,
    trace::Trace,
    truth::Truth,
};
use cairn_base::ids::BrokerId;
use rand::Rng;
use rand_chacha::ChaCha8Rng;
use std::{fmt, time::Duration};

/// The shared simulation state.
pub(super) struct Stage {
    pub(super) agenda: Agenda<Event>,
    pub(super) random: ChaCha8Rng,
    pub(super) network: Network,
    pub(super) quorum: Quorum,
    pub(super) trace: Trace,
    pub(super) truth: Truth,
    pub(super) settings: Settings,
    /// Whether a topic is deleted before the others are created, so that producers may have outlived it.
    pub(super) deletes_a_topic: bool,
}

impl Stage {
    /// Returns the current virtual time.
    pub(super) fn now(&self) -> Duration {
        self.agenda.now()
    }

    /// Adds a line to the trace.
    pub(super) fn note(&mut self, text: fmt::Arguments<'_>) {
        let now = self.now();
        self.trace.note(now, text);
    }

    /// Schedules an event after `delay`.
    pub(super) fn after(&mut self, delay: Duration, event: Event) {
        let moment = self.now() + delay;
        self.agenda.at(moment, event);
    }

    /// Schedules an event after a random delay within the given bounds.
    pub(super) fn between(&mut self, least_ms: u64, most_ms: u64, event: Event) {
        let micros = self.random.random_range(least_ms * 1_000..=most_ms * 1_000);
        self.after(Duration::from_micros(micros), event);
    }

    /// Sends on a connection. If it breaks, both ends are notified.
    pub(super) fn send(&mut self, connection: ConnectionId, from: Place, message: Message) {
        let now = self.now();
        let Some(to) = self.network.peer(connection, from) else { return };
        match self.network.send(connection, from, now, &mut self.random) {
            Fate::Arrives(moment) => self.agenda.at(moment, Event::Message { connection, to, message }),
            Fate::Breaks(one, other) => {
                self.agenda.at(one, Event::Broken { connection, at: from });
                self.agenda.at(other, Event::Broken { connection, at: to });
            }
            Fate::Vanishes => {}
        }
    }

    /// Sends a letter.
    pub(super) fn post(&mut self, from: Place, to: BrokerId, letter: &Letter) {
        let now = self.now();
        for moment in self.network.post(from, Place::Broker(to), now, &mut self.random) {
            self.agenda.at(moment, Event::Letter { from, to, letter: letter.clone() });
        }
    }

    /// Closes all connections of an endpoint. Peers notice sooner if its kernel is still running and reachable.
    pub(super) fn hang_up(&mut self, place: Place, silently: bool) {
        self.network.set_closed(place, !silently);
        for (connection, peer) in self.network.close_all(place) {
            let notice_ms = if silently || !self.network.carries(place, peer) { 1_500 } else { 2 };
            self.between(0, notice_ms, Event::Broken { connection, at: peer });
        }
    }

    /// One end closes a connection; the other one notices.
    pub(super) fn close(&mut self, connection: ConnectionId, at: Place) {
        let Some((from, to)) = self.network.close(connection) else { return };
        let peer = if from == at { to } else { from };
        let notice_ms = if self.network.carries(at, peer) { 2 } else { 1_500 };
        self.between(0, notice_ms, Event::Broken { connection, at: peer });
    }
}

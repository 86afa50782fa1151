//! The state that all simulated actors share: time, randomness, the network, the quorum's log, and the expected state
//! that only checkers read.

use super::{
    event::{Datagram, Endpoint, Event, Message},
    event_queue::EventQueue,
    network::{ConnectionId, Network, SendOutcome},
    oracle::Oracle,
    queues::SharedHistory,
    quorum::Quorum,
    settings::Settings,
    tiering::Tiering,
    trace::Trace,
    transactions::History,
};
use cairn_base::ids::BrokerId;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use std::{cell::RefCell, fmt, rc::Rc, time::Duration};

/// The shared simulation state.
pub(super) struct Env {
    pub(super) queue: EventQueue<Event>,
    pub(super) random: ChaCha8Rng,
    pub(super) network: Network,
    pub(super) quorum: Quorum,
    pub(super) trace: Trace,
    pub(super) oracle: Oracle,
    pub(super) history: Rc<RefCell<History>>,
    pub(super) queue_history: SharedHistory,
    pub(super) tiering: Tiering,
    pub(super) settings: Settings,
    /// Whether a topic is deleted before the others are created, so that producers may have outlived it.
    pub(super) deletes_a_topic: bool,
    /// Whether the quorum was recovered, and not all leaders have applied its adoption.
    pub(super) lacks_adoption: bool,
}

impl Env {
    /// Returns the current virtual time.
    pub(super) fn now(&self) -> Duration {
        self.queue.now()
    }

    /// Whether an adoption may still replace the logs, including what they have acknowledged since the recovery. Producers
    /// write meanwhile, but get no responses. Consumers and the checks of the replicas wait. Like `cairn tier adopt`, clients also
    /// wait until the leaders have applied the adoption.
    pub(super) fn is_outcome_open(&self) -> bool {
        self.settings.unclean_election && (self.quorum.latest().tiering.is_recovered || self.lacks_adoption)
    }

    /// Adds a line to the trace.
    pub(super) fn log(&mut self, text: fmt::Arguments<'_>) {
        let now = self.now();
        self.trace.log(now, text);
    }

    /// Schedules an event after `delay`.
    pub(super) fn schedule_after(&mut self, delay: Duration, event: Event) {
        let due = self.now() + delay;
        self.queue.schedule_at(due, event);
    }

    /// Schedules an event after a random delay within the given bounds.
    pub(super) fn schedule_between(&mut self, min_ms: u64, max_ms: u64, event: Event) {
        let micros = self.random.random_range(min_ms * 1_000..=max_ms * 1_000);
        self.schedule_after(Duration::from_micros(micros), event);
    }

    /// Schedules a client's first step. Most clients start at once, and the others at any moment.
    pub(super) fn schedule_start(&mut self, event: Event) {
        let ms_max = if self.random.random_bool(0.2) { self.settings.start_ms_max } else { 100 };
        self.schedule_between(0, ms_max, event);
    }

    /// Sends on a connection. If it breaks, both ends are notified.
    pub(super) fn send(&mut self, connection: ConnectionId, from: Endpoint, message: Message) {
        let now = self.now();
        let Some(to) = self.network.peer(connection, from) else { return };
        match self.network.send(connection, from, now, &mut self.random) {
            SendOutcome::Arrives(due) => {
                self.queue.schedule_at(due, Event::Message { connection, to, message })
            }
            SendOutcome::Breaks(sender_at, receiver_at) => {
                self.queue.schedule_at(sender_at, Event::Disconnected { connection, at: from });
                self.queue.schedule_at(receiver_at, Event::Disconnected { connection, at: to });
            }
            SendOutcome::Dropped => {}
        }
    }

    /// Sends a datagram.
    pub(super) fn send_datagram(&mut self, from: Endpoint, to: BrokerId, datagram: &Datagram) {
        // A proposal needs a connection that its sender opens. Results and commits can use one that the receiver opened.
        if matches!(datagram, Datagram::Propose { .. })
            && self.network.is_rerouted(from, Endpoint::Broker(to))
        {
            return;
        }
        let now = self.now();
        for due in self.network.send_datagram(from, Endpoint::Broker(to), now, &mut self.random) {
            self.queue.schedule_at(due, Event::Datagram { from, to, datagram: datagram.clone() });
        }
    }

    /// Closes all connections of an endpoint. Peers notice sooner if its kernel is still running and reachable.
    pub(super) fn close_all(&mut self, endpoint: Endpoint, silently: bool) {
        self.network.set_closed(endpoint, !silently);
        for (connection, peer) in self.network.close_all(endpoint) {
            let notice_ms = if silently || !self.network.can_send(endpoint, peer) { 1_500 } else { 2 };
            self.schedule_between(0, notice_ms, Event::Disconnected { connection, at: peer });
        }
    }

    /// Closes a connection at one end and notifies the other.
    pub(super) fn close(&mut self, connection: ConnectionId, at: Endpoint) {
        let Some((from, to)) = self.network.close(connection) else { return };
        let peer = if from == at { to } else { from };
        let notice_ms = if self.network.can_send(at, peer) { 2 } else { 1_500 };
        self.schedule_between(0, notice_ms, Event::Disconnected { connection, at: peer });
    }
}

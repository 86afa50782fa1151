//! A running broker. It runs the real service layer and partitions on the machine's disk, and models the rest of a node:
//! registration, the arrival of metadata and heartbeats.

mod images;
mod membership;
mod requests;
mod self_fencing;
mod startup;

use super::{
    broker_clock::BrokerClock,
    controller::Controller,
    env::Env,
    event::{Datagram, Endpoint, Event, Incarnation, Message, Work},
    listener::Listener,
    network::ConnectionId,
    observers::known_controller,
    proposals::{Proposals, Purpose},
    runtime::Runtime,
    streams::Streams,
    trace::summarize,
    transactions::Coordinators,
};
use cairn_base::{
    clock::Clock,
    ids::{BrokerEpoch, BrokerId, Offset, TopicPartition},
};
use cairn_disk::{DataDirectory, dir::ExtraDirectory};
use cairn_metadata::{ClusterState, Command, Delays, Registration};
use cairn_replication::Replicas;
use cairn_service::StallDetector;
use cairn_tier::Tier;
use images::Images;
use requests::Outbox;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::sync::watch;

/// Interval of a broker's periodic work.
const TICK_MS: u64 = 60;

/// A running broker.
pub(super) struct Process {
    pub(super) id: BrokerId,
    pub(super) incarnation: Incarnation,
    pub(super) replicas: Replicas,
    /// Set in a run with transactions.
    pub(super) coordinators: Option<Coordinators>,
    /// Set in a run with tiering.
    pub(super) tier: Option<Tier>,
    pub(super) listener: Listener,
    pub(super) runtime: Runtime,
    directory: DataDirectory,
    extra: Vec<ExtraDirectory>,
    registration: Registration,
    /// The broker epoch, set once it is durable. The broker may act only after that.
    pub(super) epoch: Option<BrokerEpoch>,
    /// The newest image. The broker may apply it later.
    pub(super) image: Arc<ClusterState>,
    pub(super) images: Images,
    stall_detector: StallDetector,
    /// When the detector's next sample is due.
    stall_sample_at: Duration,
    /// When the broker last acknowledged a batch, with any `acks`.
    acknowledged_at: Duration,
    /// When the quorum's leader last sent its commit index.
    quorum_contact_at: Duration,
    outbox: Outbox,
    pub(super) proposals: Proposals,
    /// Outgoing datagrams.
    datagrams: Vec<(BrokerId, Datagram)>,
    streams: Streams,
    isr_updates: watch::Receiver<u64>,
    /// Signals that the broker found corruption.
    damage_updates: watch::Receiver<u64>,
    /// The connection that carries this broker's heartbeats to the controller.
    heartbeats: Option<(BrokerId, ConnectionId)>,
    /// The latest measurement, which each heartbeat carries, and when the next one is due.
    delays: Delays,
    delays_due_at: Duration,
    /// The broker that sends heartbeats on each incoming connection.
    heartbeat_senders: BTreeMap<ConnectionId, BrokerId>,
    /// Set while this broker leads the quorum.
    controller: Option<Controller>,
    pub(super) clock: Arc<BrokerClock>,
    /// When the broker next polls the other brokers' clocks.
    pub(super) clock_poll_at: Duration,
    commit_scheduled: bool,
    /// Maximum sync latency of this broker's disk.
    sync_ms_max: u64,
}

impl Process {
    /// Why the broker's data directory is fenced, if it is.
    pub(super) fn failure(&self) -> Option<String> {
        self.replicas.status().failure
    }

    /// Whether the broker's data directory is fenced until a restart.
    pub(super) fn has_failed(&self) -> bool {
        self.replicas.has_failed()
    }

    /// Whether the broker knows of corrupt records.
    pub(super) fn is_damaged(&self) -> bool {
        !self.replicas.status().store.damaged.is_empty()
    }

    /// Returns the number of completed scrubber passes.
    pub(super) fn scrub_passes(&self) -> u64 {
        self.replicas.status().store.scrub.passes
    }

    /// Whether the broker has no records to scrub.
    pub(super) fn is_empty(&self) -> bool {
        self.replicas.status().store.log_bytes == 0
    }

    /// Returns the log start that the broker has reported to a leader as durable.
    pub(super) fn reported_start(&self, partition: TopicPartition) -> Offset {
        self.streams.reported_start(partition)
    }

    fn endpoint(&self) -> Endpoint {
        Endpoint::Broker(self.id)
    }

    /// Sends a command to the quorum leader, if there is one.
    pub(super) fn propose(&mut self, command: Command, purpose: Purpose, env: &mut Env) {
        let term = if let Purpose::Control(term) = purpose { Some(term) } else { None };
        let number = self.proposals.insert(command.clone(), purpose, env.now());
        if let Some(leader) = known_controller(self.id, env) {
            let datagram =
                Datagram::Propose { incarnation: self.incarnation, number, term, command: Box::new(command) };
            self.datagrams.push((leader, datagram));
        }
    }

    /// Runs background work that is due.
    pub(super) fn work(&mut self, work: Work, env: &mut Env) {
        match work {
            Work::Commit => {
                self.commit_scheduled = false;
                if self.replicas.step() {
                    self.schedule_commit(6, env);
                }
            }
            Work::Maintain => {
                let next = self.replicas.maintain().unwrap_or(Duration::from_millis(500));
                // Local retention or a reset may have moved a log start, or a leader may have aborted a foreign transaction.
                if self.tier.is_some() || env.settings.link {
                    self.schedule_commit(0, env);
                }
                let delay = next.clamp(Duration::from_millis(100), Duration::from_millis(500));
                let broker = self.id;
                let incarnation = self.incarnation;
                env.schedule_after(delay, Event::Work { broker, incarnation, work });
            }
            Work::Apply => self.apply_when_due(env),
            Work::Wake(timer) => timer.into_iter().for_each(|timer| self.runtime.on_timer(timer)),
            Work::Tick => {
                self.tick(env);
                let broker = self.id;
                let incarnation = self.incarnation;
                env.schedule_between(TICK_MS * 8 / 10, TICK_MS, Event::Work { broker, incarnation, work });
            }
        }
    }

    /// Schedules a journal commit for the queued writes.
    fn schedule_commit(&mut self, min_ms: u64, env: &mut Env) {
        if !std::mem::replace(&mut self.commit_scheduled, true) {
            let max_ms = min_ms + self.sync_ms_max.min(env.settings.sync_ms_max);
            let broker = self.id;
            let incarnation = self.incarnation;
            env.schedule_between(min_ms, max_ms, Event::Work { broker, incarnation, work: Work::Commit });
        }
    }

    fn tick(&mut self, env: &mut Env) {
        self.complete_proposals(env);
        if self.damage_updates.has_changed().unwrap_or(false) {
            self.damage_updates.mark_unchanged();
            env.schedule_between(
                0,
                TICK_MS,
                Event::Repair { broker: self.id, incarnation: self.incarnation },
            );
        }
        // The controller runs before registration too. Otherwise no broker could be admitted after all have crashed.
        self.run_controller(env);
        match self.epoch {
            None if !self.proposals.is_pending(&Purpose::Register) => {
                let known = self.image.broker(self.id).map_or(BrokerEpoch(0), |record| record.epoch);
                self.registration.follows.get_or_insert(known);
                self.registration.level_max =
                    self.image.level_to_register(env.settings.level_limit(env.now()));
                let command = Command::RegisterBroker(self.registration.clone());
                self.propose(command, Purpose::Register, env);
            }
            None => {}
            Some(epoch) => {
                self.reapply_image(env);
                self.detect_stall(env);
                self.request_unfence(epoch, env);
                self.replicas.tick();
                self.tick_proofs(env);
                self.propose_isr_changes(env);
                let applied = self.applied_image();
                self.streams.reconcile(self.id, epoch, &applied, &self.replicas, env);
                self.send_heartbeat(epoch, env);
                // A coordinator's timers may have appended.
                if self.coordinators.is_some() {
                    self.schedule_commit(0, env);
                }
            }
        }
    }

    fn complete_proposals(&mut self, env: &mut Env) {
        let completed = self.proposals.take_completed(self.image.index, env.now());
        for (command, purpose, response) in completed {
            // Registration is retried constantly, so its errors are not traced.
            if let Err(error) = &response
                && purpose != Purpose::Register
            {
                env.log(format_args!("b{} asked for {}: {error}", self.id, summarize(&command)));
            }
            match purpose {
                Purpose::Register => self.on_registered(&response, env),
                Purpose::Image => self.on_image_response(response.is_ok(), env),
                Purpose::Isr(change) => self.replicas.on_isr_response(&change, response),
                Purpose::Proof(proof) => {
                    self.replicas.on_quorum_proof(&proof, response.ok().map(|_| &*self.image))
                }
                Purpose::Task(number) => self.runtime.on_proposed(number, response),
                Purpose::Notify | Purpose::Unfence | Purpose::Control(_) => {}
            }
        }
    }

    /// The tier, once the broker may act.
    pub(super) fn registered_tier(&self) -> Option<Tier> {
        self.tier.clone().filter(|_| self.epoch.is_some())
    }

    /// Lets the tasks and the coordinators react to the last event, and to each other.
    pub(super) fn run_tasks(&mut self, env: &mut Env) {
        let mut host = self.runtime.host.0.lock();
        host.image = Arc::clone(&self.image);
        host.is_controller = self.controller.is_some();
        host.has_quorum_contact = self.has_quorum_contact(env);
        drop(host);
        self.runtime.run();
        while self.coordinators.as_mut().is_some_and(Coordinators::step) {
            self.schedule_commit(0, env);
            self.runtime.run();
        }
    }

    /// Handles a datagram.
    pub(super) fn receive(&mut self, from: Endpoint, datagram: Datagram, env: &mut Env) {
        if let Datagram::Committed(_) = datagram {
            self.quorum_contact_at = env.now();
        }
        match datagram {
            Datagram::Coordination(packet) => {
                if let Some(coordinators) = &mut self.coordinators {
                    coordinators.receive(from, packet, &self.runtime, env);
                }
                self.schedule_commit(0, env);
            }
            Datagram::Proposed { incarnation, number, response } if incarnation == self.incarnation => {
                self.proposals.on_response(number, response);
                self.complete_proposals(env);
            }
            Datagram::Committed(index) if index > self.image.index => {
                self.image = env.quorum.image(index);
                if self.epoch.is_some() {
                    self.schedule_apply(env);
                }
                self.complete_proposals(env);
            }
            _ => {}
        }
    }

    /// Handles a message on a connection.
    pub(super) fn message(&mut self, connection: ConnectionId, message: Message, env: &mut Env) {
        match message {
            Message::Request(number, request) => self.handle_request(connection, number, request, env),
            Message::Hello { follower, epoch } => {
                self.streams.accept_follower(connection, follower, epoch, &self.replicas);
            }
            Message::Heartbeat(heartbeat, links, delays) => {
                self.heartbeat_senders.insert(connection, heartbeat.broker);
                if let Some(controller) = &mut self.controller {
                    controller.on_heartbeat(connection.get(), heartbeat, links, delays, self.clock.now());
                }
            }
            Message::Report(report) => self.streams.report(connection, report),
            Message::Pushes(pushes) => {
                self.streams.on_pushes(connection, pushes);
                self.schedule_commit(0, env);
            }
            Message::Response(..) => {}
        }
    }

    /// Handles a lost connection.
    pub(super) fn on_disconnect(&mut self, connection: ConnectionId) {
        self.streams.on_disconnect(connection);
        self.heartbeats.take_if(|(_, known)| *known == connection);
        if let (Some(broker), Some(controller)) =
            (self.heartbeat_senders.remove(&connection), &mut self.controller)
        {
            controller.on_disconnect(connection.get(), broker, self.clock.now());
        }
    }

    fn propose_isr_changes(&mut self, env: &mut Env) {
        for change in self.replicas.isr_changes() {
            self.propose(change.command(), Purpose::Isr(change), env);
        }
    }

    /// Sends all pending messages, which makes the broker's actions externally visible.
    pub(super) fn flush(&mut self, env: &mut Env) {
        if self.isr_updates.has_changed().unwrap_or(false) {
            self.isr_updates.mark_unchanged();
            self.propose_isr_changes(env);
        }
        for (number, command) in self.runtime.flush(env) {
            self.propose(command, Purpose::Task(number), env);
        }
        self.streams.flush(self.id, env);
        self.coordinators.iter_mut().for_each(|coordinators| coordinators.flush(env));
        for (to, datagram) in std::mem::take(&mut self.datagrams) {
            env.send_datagram(self.endpoint(), to, &datagram);
        }
        self.send_responses(env);
    }
}

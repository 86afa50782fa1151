//! A whole cluster and its clients, on virtual time and in one thread. All activity runs as events from the agenda.
//! After each event, the invariants are checked on the partitions that changed.

use super::{
    Scenario,
    agenda::Agenda,
    consumer::Consumer,
    elections,
    event::{Event, Letter, Message, Place},
    invariants,
    machine::Machine,
    nemesis::Nemesis,
    network::{ConnectionId, Network},
    pipelined_producer::PipelinedProducer,
    producer::Producer,
    quorum::Quorum,
    settings::Settings,
    stage::Stage,
    trace::Trace,
    truth::Truth,
    view::View,
};
use anyhow::{Result, bail};
use cairn_base::ids::{BrokerId, ClusterId, MetadataIndex, TopicPartition};
use cairn_metadata::{ClusterState, Command};
use cairn_replication::PartitionStatus;
use rand::{Rng, SeedableRng, seq::IndexedRandom};
use rand_chacha::ChaCha8Rng;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use uuid::Uuid;

/// A simulated client.
pub(super) enum Client {
    Producer(Producer),
    Pipelined(PipelinedProducer),
    Consumer(Consumer),
}

/// The whole simulation.
pub(super) struct World {
    pub(super) stage: Stage,
    pub(super) machines: BTreeMap<BrokerId, Machine>,
    pub(super) clients: Vec<Client>,
    /// Partitions that have clients.
    pub(super) served: BTreeSet<TopicPartition>,
    pub(super) nemesis: Nemesis,
    /// Number of events processed.
    pub(super) events: u64,
    /// The last checked index of the quorum's log; `partitions` holds the partitions at that index.
    checked: MetadataIndex,
    partitions: Vec<TopicPartition>,
    /// The status of each replica at its last check.
    seen: BTreeMap<(BrokerId, TopicPartition), PartitionStatus>,
}

impl World {
    pub(super) fn new(seed: u64, scenario: &Scenario) -> Result<Self> {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let settings = Settings::sample(&mut random, scenario);
        let mut stage = Stage {
            deletes_a_topic: random.random_bool(0.25),
            agenda: Agenda::new(),
            random,
            network: Network::new(),
            quorum: Quorum::new(scenario.plants.metadata),
            trace: Trace::new(scenario.whole_trace),
            truth: Truth::default(),
            settings,
        };
        let cluster = ClusterId(Uuid::from_u128(stage.random.random()));
        stage.quorum.commit(&Command::FormCluster { cluster })?;
        let mut machines = BTreeMap::new();
        for id in (1..=stage.settings.brokers).map(BrokerId) {
            machines.insert(id, Machine::new(id, &mut stage));
            stage.between(0, 300, Event::Start(id));
        }
        stage.after(Duration::ZERO, Event::Election);
        stage.after(Duration::ZERO, Event::Administration);
        stage.between(2_500, 5_000, Event::Fault);
        Ok(Self {
            stage,
            machines,
            clients: Vec::new(),
            served: BTreeSet::new(),
            nemesis: Nemesis::default(),
            events: 0,
            checked: MetadataIndex(0),
            partitions: Vec::new(),
            seen: BTreeMap::new(),
        })
    }

    /// Processes events until the cluster has recovered from the last fault.
    pub(super) fn run(&mut self) -> Result<()> {
        while let Some(event) = self.stage.agenda.next() {
            self.events += 1;
            let touched = self.handle(event)?;
            self.machines.values().for_each(|machine| machine.disk.set_untouched(true));
            self.check(touched)?;
            self.machines.values().for_each(|machine| machine.disk.set_untouched(false));
            if self.is_over()? {
                return Ok(());
            }
        }
        bail!("the event queue is empty")
    }

    /// Returns all partitions.
    pub(super) fn partitions(&self) -> Vec<TopicPartition> {
        self.partitions.clone()
    }

    /// Handles an event. Returns the broker that it affected.
    fn handle(&mut self, event: Event) -> Result<Option<BrokerId>> {
        match event {
            Event::Message { connection, to: Place::Broker(broker), message } => {
                return Ok(self.message_to_broker(broker, connection, message));
            }
            Event::Message { connection, to: Place::Client(client), message } => {
                self.message_to_client(client, connection, message)?;
            }
            Event::Broken { connection, at: Place::Broker(broker) } => {
                let again = Event::Broken { connection, at: Place::Broker(broker) };
                return Ok(self.with_process(broker, again, |process, _| process.broken(connection)));
            }
            Event::Broken { connection, at: Place::Client(client) } => self.broken(connection, client),
            Event::Letter { from, to, letter } => return Ok(self.letter(from, to, letter)),
            Event::Work { broker, life, work } => {
                let again = Event::Work { broker, life, work };
                let touched = self.with_process(broker, again, |process, stage| {
                    if process.life == life {
                        process.work(work, stage);
                    }
                });
                return Ok(touched);
            }
            Event::Heal { broker, life } => return Ok(self.heal_copies(broker, life)),
            Event::Stop { broker, life } => {
                if let Some(machine) = self.machines.get_mut(&broker).filter(|machine| machine.life == life) {
                    machine.stop(&mut self.stage)?;
                }
            }
            Event::Start(broker) => {
                if let Some(machine) = self.machines.get_mut(&broker) {
                    machine.start(&mut self.stage);
                    if machine.take_sudden_end(&mut self.stage) {
                        self.stage.between(100, 1_000, Event::Start(broker));
                    }
                }
                return Ok(Some(broker));
            }
            Event::Client(client) => self.client_works(client)?,
            Event::Election => {
                elections::hold_election(&self.machines, &mut self.stage);
                elections::publish(&mut self.stage);
            }
            Event::Administration => self.administrate()?,
            Event::Fault => self.fault()?,
        }
        Ok(None)
    }

    /// Runs `does` on a running broker. If the broker is paused, reschedules `event` instead.
    pub(super) fn with_process(
        &mut self,
        broker: BrokerId,
        event: Event,
        does: impl FnOnce(&mut super::process::Process, &mut Stage),
    ) -> Option<BrokerId> {
        let (machine, stage) = (self.machines.get_mut(&broker)?, &mut self.stage);
        if machine.paused_until > stage.now() {
            stage.agenda.at(machine.paused_until, event);
            return None;
        }
        does(machine.process.as_mut()?, stage);
        if machine.take_sudden_end(stage) {
            stage.between(100, 3_000, Event::Start(broker));
        } else if let Some(process) = &mut machine.process {
            process.speak(stage);
        }
        Some(broker)
    }

    fn message_to_broker(
        &mut self,
        broker: BrokerId,
        connection: ConnectionId,
        message: Message,
    ) -> Option<BrokerId> {
        if !self.stage.network.is_open(connection) {
            return None;
        }
        if self.machines.get(&broker).is_none_or(|machine| machine.process.is_none()) {
            self.stage.close(connection, Place::Broker(broker));
            return None;
        }
        let again = Event::Message { connection, to: Place::Broker(broker), message: message.clone() };
        self.with_process(broker, again, |process, stage| process.message(connection, message, stage))
    }

    fn letter(&mut self, from: Place, to: BrokerId, letter: Letter) -> Option<BrokerId> {
        if let Some(delay) = self.ambush(&letter) {
            self.stage.after(delay, Event::Letter { from, to, letter });
            return None;
        }
        if let Letter::Propose { life, number, term, command } = &letter {
            if term.is_none_or(|term| term == self.stage.quorum.term) {
                elections::decide(&self.machines, to, (from, *life, *number), command, &mut self.stage);
            }
            return None;
        }
        let again = Event::Letter { from, to, letter: letter.clone() };
        self.with_process(to, again, |process, stage| process.receive(letter, stage))
    }

    fn message_to_client(&mut self, client: usize, connection: ConnectionId, message: Message) -> Result<()> {
        let (Message::Reply(number, reply), stage) = (message, &mut self.stage) else { return Ok(()) };
        match self.clients.get_mut(client) {
            Some(Client::Producer(producer)) if producer.session.is_on(connection) => {
                producer.receive(number, reply, stage)
            }
            Some(Client::Pipelined(producer)) if producer.session.is_on(connection) => {
                producer.receive(number, reply, stage)
            }
            Some(Client::Consumer(consumer)) if consumer.session.is_on(connection) => {
                consumer.receive(number, reply, stage)
            }
            _ => Ok(()),
        }
    }

    fn broken(&mut self, connection: ConnectionId, client: usize) {
        match self.clients.get_mut(client) {
            Some(Client::Producer(producer)) if producer.session.is_on(connection) => {
                producer.broken(&mut self.stage);
            }
            Some(Client::Pipelined(producer)) if producer.session.is_on(connection) => {
                producer.reconnect(&mut self.stage);
            }
            Some(Client::Consumer(consumer)) if consumer.session.is_on(connection) => {
                consumer.broken(&mut self.stage);
            }
            _ => {}
        }
    }

    fn client_works(&mut self, client: usize) -> Result<()> {
        self.stage.between(20, 80, Event::Client(client));
        // Use a random broker's metadata, which may be stale.
        let running: Vec<_> = self.machines.values().filter_map(|machine| machine.process.as_ref()).collect();
        let image = running.choose(&mut self.stage.random).map(|process| Arc::clone(&process.image));
        match self.clients.get_mut(client) {
            Some(Client::Producer(producer)) => producer.work(image.as_ref(), &mut self.stage),
            Some(Client::Pipelined(producer)) => producer.work(image.as_ref(), &mut self.stage),
            Some(Client::Consumer(consumer)) => {
                consumer.work(image.as_ref(), &mut self.stage);
                Ok(())
            }
            None => Ok(()),
        }
    }

    /// Checks all partitions after a new command, and otherwise the changed partitions of the affected broker.
    fn check(&mut self, touched: Option<BrokerId>) -> Result<()> {
        let latest = self.stage.quorum.latest();
        let mut changed = Vec::new();
        if latest.index > self.checked {
            self.checked = latest.index;
            self.partitions = partitions_of(&latest);
            changed.clone_from(&self.partitions);
        } else if let Some(broker) = touched {
            let process = self.machines.get(&broker).and_then(|machine| machine.process.as_ref());
            for id in &self.partitions {
                let status = process.and_then(|process| process.replicas.describe(*id));
                let has_news = !self.stage.truth.partition(*id).fresh_acknowledgements.is_empty();
                let known = self.seen.get(&(broker, *id));
                if known == status.as_ref() && !has_news {
                    continue;
                }
                changed.push(*id);
                match status {
                    Some(status) => self.seen.insert((broker, *id), status),
                    None => self.seen.remove(&(broker, *id)),
                };
            }
        }
        for id in changed {
            if let Some(mut view) = View::of(id, &self.machines, &mut self.stage) {
                invariants::check(&mut view)?;
            }
        }
        Ok(())
    }
}

/// Returns all partitions in `state`.
pub(super) fn partitions_of(state: &ClusterState) -> Vec<TopicPartition> {
    let of_topic = |(id, topic): (&cairn_base::ids::TopicId, &Arc<cairn_metadata::Topic>)| {
        let topic_id = *id;
        let partitions: Vec<_> = topic.numbered().map(|(index, _)| index).collect();
        partitions.into_iter().map(move |partition| TopicPartition { topic: topic_id, partition })
    };
    state.topics.iter().flat_map(of_topic).collect()
}

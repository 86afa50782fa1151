//! A running broker. It steps the real partitions on the machine's disk and models the rest of a node: registration,
//! metadata updates, client requests and heartbeats.

mod membership;

use super::{
    clock::MachineClock,
    controller::Controller,
    event::{Event, Letter, Life, Message, Place, Reply, Request, Work},
    links::Links,
    machine::Machine,
    network::ConnectionId,
    proposals::{Proposals, Purpose},
    stage::Stage,
    trace::brief,
    truth::{BatchId, batch_id},
};
use anyhow::{Context, Result};
use cairn_base::{
    clock::Clock,
    ids::{BrokerEpoch, BrokerId, DirectoryId, IncarnationId, LogId, MetadataIndex, Offset, TopicPartition},
};
use cairn_disk::{DataDirectory, LastShutdown, SharedDisk};
use cairn_metadata::{ClusterState, Command, Endpoints, Registration};
use cairn_replication::record_level;
use cairn_replication::{
    Acks, CommitDriver, Lanes, Produced, RecoveryReport, Replicas, ReplicasSetup, Residency,
};
use parking_lot::Mutex;
use rand::{Rng, seq::IndexedRandom};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::Arc,
    time::Duration,
};
use tokio::sync::watch;
use uuid::Uuid;

/// Interval of a broker's periodic work.
const TICK_MS: u64 = 60;

/// A response that is waiting to be sent.
struct Posted {
    connection: ConnectionId,
    number: u64,
    reply: Reply,
    /// For acks=all, the acknowledged batch, which must never be lost.
    promise: Option<(TopicPartition, BatchId, Produced)>,
}

type Mailbox = Arc<Mutex<Vec<Posted>>>;

/// A running broker.
pub(super) struct Process {
    pub(super) id: BrokerId,
    pub(super) life: Life,
    pub(super) replicas: Replicas,
    directory: DataDirectory,
    registration: Registration,
    /// The broker epoch, set once it is durable. The broker may act only after that.
    pub(super) epoch: Option<BrokerEpoch>,
    pub(super) image: Arc<ClusterState>,
    /// Whether applying the last image produced commands that may need a retry.
    tells: bool,
    mailbox: Mailbox,
    proposals: Proposals,
    /// Outgoing letters.
    letters: Vec<(BrokerId, Letter)>,
    links: Links,
    isr_news: watch::Receiver<u64>,
    /// Signals that applying the image again would produce commands.
    image_news: watch::Receiver<u64>,
    /// Damage was found.
    damage_news: watch::Receiver<u64>,
    /// The connection that carries this broker's heartbeats to the controller.
    heartbeats: Option<(BrokerId, ConnectionId)>,
    /// The broker that sends heartbeats on each incoming connection.
    heard: BTreeMap<ConnectionId, BrokerId>,
    /// Set while this broker leads the quorum.
    controller: Option<Controller>,
    clock: MachineClock,
    commit_planned: bool,
    /// Maximum sync latency of this broker's disk.
    sync_ms_max: u64,
}

impl Process {
    /// Runs the startup steps that precede any network traffic.
    pub(super) fn start(machine: &Machine, stage: &mut Stage) -> Result<Self> {
        let (id, disk) = (machine.id, machine.disk.shared());
        let disk = stage.settings.disk_plant.map_or(disk.clone(), |plant| plant.over(disk));
        let (directory, last) = open_directory(disk.clone(), id, &mut stage.random)?;
        let disk_epoch = directory.broker_epoch()?;
        let mut options = stage.settings.replicas.clone();
        options.store.feature_level = directory.meta().level;
        let (replicas, report) = Replicas::open(ReplicasSetup {
            disk,
            path: directory.path().join("data"),
            broker: id,
            options,
            clock: Arc::new(machine.clock.clone()),
            driver: CommitDriver::Stepped,
            lanes: Lanes::Inline,
        })?;
        let registration = Registration {
            broker: id,
            follows: None,
            incarnation: IncarnationId(Uuid::from_u128(stage.random.random())),
            endpoints: Endpoints::default(),
            rack: None,
            directories: vec![directory.meta().directory],
            clean_epoch: match last {
                LastShutdown::Clean(clean) => Some(clean.broker_epoch),
                LastShutdown::Unclean | LastShutdown::Damaged(_) => None,
            },
            disk_epoch,
            boot_id: Some(machine.boot.to_string()),
            suspect_logs: suspect_logs(&replicas, &report),
            level_max: None,
        };
        stage
            .note(format_args!("b{id} starts: life {}, disk epoch {disk_epoch:?}, {report:?}", machine.life));
        let known = stage.quorum.latest().index.get();
        let image = stage.quorum.image(MetadataIndex(stage.random.random_range(0..=known)));
        Ok(Self {
            id,
            life: machine.life,
            isr_news: replicas.isr_news(),
            image_news: replicas.news(),
            damage_news: replicas.damage_news(),
            replicas,
            directory,
            registration,
            epoch: None,
            image,
            tells: false,
            mailbox: Mailbox::default(),
            proposals: Proposals::default(),
            letters: Vec::new(),
            links: Links::default(),
            heartbeats: None,
            heard: BTreeMap::new(),
            controller: None,
            clock: machine.clock.clone(),
            commit_planned: false,
            sync_ms_max: [1, 3, 3, 40, 250].choose(&mut stage.random).copied().unwrap_or(3),
        })
    }

    /// Whether its directory is fenced until a restart.
    pub(super) fn has_failed(&self) -> bool {
        self.replicas.status().failure.is_some()
    }

    /// Whether the broker knows of corrupt records.
    pub(super) fn is_damaged(&self) -> bool {
        !self.replicas.status().store.damaged.is_empty()
    }

    /// Returns the number of completed scrubber passes.
    pub(super) fn passes(&self) -> u64 {
        self.replicas.status().store.scrub.passes
    }

    /// Whether the broker has no records to scrub.
    pub(super) fn is_empty(&self) -> bool {
        self.replicas.status().store.log_bytes == 0
    }

    /// Returns the log start that the broker has reported to a leader as durable.
    pub(super) fn told_start(&self, partition: TopicPartition) -> Offset {
        self.links.told_start(partition)
    }

    fn place(&self) -> Place {
        Place::Broker(self.id)
    }

    /// Sends a command to the quorum leader, if there is one.
    pub(super) fn propose(&mut self, command: Command, purpose: Purpose, stage: &mut Stage) {
        let term = if let Purpose::Control(term) = purpose { Some(term) } else { None };
        let number = self.proposals.ask(command.clone(), purpose, stage.now());
        if let Some(leader) = stage.quorum.leader {
            let letter = Letter::Propose { life: self.life, number, term, command: Box::new(command) };
            self.letters.push((leader, letter));
        }
    }

    /// Runs background work that is due.
    pub(super) fn work(&mut self, work: Work, stage: &mut Stage) {
        match work {
            Work::Commit => {
                self.commit_planned = false;
                if self.replicas.step() {
                    self.plan_commit(6, stage);
                }
            }
            Work::Maintain => {
                let next = self.replicas.maintain().unwrap_or(Duration::from_millis(500));
                let delay = next.clamp(Duration::from_millis(100), Duration::from_millis(500));
                let (broker, life) = (self.id, self.life);
                stage.after(delay, Event::Work { broker, life, work });
            }
            Work::Tick => {
                self.tick(stage);
                let (broker, life) = (self.id, self.life);
                stage.between(TICK_MS * 8 / 10, TICK_MS, Event::Work { broker, life, work });
            }
        }
    }

    /// Schedules a journal commit for the queued writes.
    fn plan_commit(&mut self, least_ms: u64, stage: &mut Stage) {
        if !std::mem::replace(&mut self.commit_planned, true) {
            let most_ms = least_ms + self.sync_ms_max.min(stage.settings.sync_ms_max);
            let (broker, life) = (self.id, self.life);
            stage.between(least_ms, most_ms, Event::Work { broker, life, work: Work::Commit });
        }
    }

    fn tick(&mut self, stage: &mut Stage) {
        self.settle_proposals(stage);
        if self.damage_news.has_changed().unwrap_or(false) {
            self.damage_news.mark_unchanged();
            stage.between(0, TICK_MS, Event::Heal { broker: self.id, life: self.life });
        }
        // The controller runs before registration too. Otherwise no broker could be admitted after all have crashed.
        self.control(stage);
        match self.epoch {
            None if !self.proposals.is_open(&Purpose::Register) => {
                let known = self.image.broker(self.id).map_or(BrokerEpoch(0), |record| record.epoch);
                self.registration.follows.get_or_insert(known);
                self.registration.level_max =
                    self.image.level_to_register(stage.settings.level_limit(stage.now()));
                let command = Command::RegisterBroker(self.registration.clone());
                self.propose(command, Purpose::Register, stage);
            }
            None => {}
            Some(epoch) => {
                if self.tells || self.image_news.has_changed().unwrap_or(false) {
                    self.follow_image(stage);
                }
                self.enter(epoch, stage);
                self.replicas.tick();
                self.propose_isr_changes(stage);
                self.links.keep((self.id, epoch), &self.image, &self.replicas, stage);
                self.beat(epoch, stage);
            }
        }
    }

    fn settle_proposals(&mut self, stage: &mut Stage) {
        let settled = self.proposals.take_settled(self.image.index, stage.now());
        for (command, purpose, answer) in settled {
            // Registration is retried constantly, so its errors are not traced.
            if let Err(error) = &answer
                && purpose != Purpose::Register
            {
                stage.note(format_args!("b{} asked for {}: {error}", self.id, brief(&command)));
            }
            match purpose {
                Purpose::Register => self.registered(&answer, stage),
                Purpose::Isr(change) => self.replicas.isr_answered(&change, answer),
                Purpose::Tell | Purpose::Enter | Purpose::Control(_) => {}
            }
        }
    }

    /// Handles a letter from the quorum.
    pub(super) fn receive(&mut self, letter: Letter, stage: &mut Stage) {
        match letter {
            Letter::Proposed { life, number, answer } if life == self.life => {
                self.proposals.answered(number, answer);
                self.settle_proposals(stage);
            }
            Letter::Committed(index) if index > self.image.index => {
                self.image = stage.quorum.image(index);
                if self.epoch.is_some() {
                    self.follow_image(stage);
                }
                self.settle_proposals(stage);
            }
            _ => {}
        }
    }

    fn follow_image(&mut self, stage: &mut Stage) {
        self.image_news.mark_unchanged();
        let recorded = record_level(&self.directory.level_file(), &self.replicas, &self.image);
        let commands = self.replicas.apply_image(&self.image);
        self.tells = !commands.is_empty() || recorded.is_err();
        for command in commands {
            self.propose(command, Purpose::Tell, stage);
        }
        self.plan_commit(0, stage);
    }

    /// Handles a message on a connection.
    pub(super) fn message(&mut self, connection: ConnectionId, message: Message, stage: &mut Stage) {
        match message {
            Message::Request(number, request) => self.answer(connection, number, request, stage),
            Message::Hello { follower, epoch } => {
                self.links.feed(connection, (follower, epoch), &self.replicas);
            }
            Message::Heartbeat(heartbeat) => {
                self.heard.insert(connection, heartbeat.broker);
                if let Some(controller) = &mut self.controller {
                    controller.heard(connection.get(), heartbeat, self.clock.now());
                }
            }
            Message::Report(report) => self.links.report(connection, report),
            Message::Pushes(pushes) => {
                self.links.pushed(connection, pushes);
                self.plan_commit(0, stage);
            }
            Message::Reply(..) => {}
        }
    }

    /// Handles a lost connection.
    pub(super) fn broken(&mut self, connection: ConnectionId) {
        self.links.broken(connection);
        self.heartbeats.take_if(|(_, known)| *known == connection);
        if let (Some(broker), Some(controller)) = (self.heard.remove(&connection), &mut self.controller) {
            controller.dropped(connection.get(), broker, self.clock.now());
        }
    }

    fn answer(&mut self, connection: ConnectionId, number: u64, request: Request, stage: &mut Stage) {
        let post = {
            let mailbox = Arc::clone(&self.mailbox);
            move |reply, promise| mailbox.lock().push(Posted { connection, number, reply, promise })
        };
        match request {
            Request::Produce(request) => {
                let (partition, acks) = (request.partition, request.acks);
                let batch = batch_id(&request.batch);
                let done = move |result: Result<Produced, _>| {
                    let promised = result.as_ref().ok().filter(|_| acks == Acks::All);
                    let promise = promised.zip(batch).map(|(produced, batch)| (partition, batch, *produced));
                    post(Reply::Produced(result), promise);
                };
                self.replicas.produce(request.into(), Box::new(done));
                self.plan_commit(0, stage);
            }
            Request::Fetch(request) => {
                post(Reply::Fetched(self.replicas.read(&request, Residency::MayBlock)), None);
            }
            Request::Latest(partition) => {
                let query = cairn_replication::OffsetQuery::Latest;
                post(Reply::Latest(self.replicas.list_offset(partition, query, None)), None);
            }
            Request::DeleteRecords(partition, before) => {
                let done = move |result| post(Reply::Deleted(result), None);
                self.replicas.delete_records(partition, before, Box::new(done));
            }
        }
    }

    fn propose_isr_changes(&mut self, stage: &mut Stage) {
        for change in self.replicas.isr_changes() {
            self.propose(change.command(), Purpose::Isr(change), stage);
        }
    }

    /// Sends all pending messages, which makes the broker's actions externally visible.
    pub(super) fn speak(&mut self, stage: &mut Stage) {
        if self.isr_news.has_changed().unwrap_or(false) {
            self.isr_news.mark_unchanged();
            self.propose_isr_changes(stage);
        }
        self.links.speak(self.id, stage);
        for (to, letter) in std::mem::take(&mut self.letters) {
            stage.post(self.place(), to, &letter);
        }
        let posted = std::mem::take(&mut *self.mailbox.lock());
        for Posted { connection, number, reply, promise } in posted {
            if let Some((partition, batch, produced)) = promise {
                stage.truth.acknowledge(partition, batch, produced);
            }
            stage.send(connection, self.place(), Message::Reply(number, reply));
        }
    }
}

/// Returns the logs that recovery marked as suspect, and those known to be corrupt.
fn suspect_logs(replicas: &Replicas, report: &RecoveryReport) -> Vec<LogId> {
    let damaged = replicas.status().store.damaged.into_iter().map(|(log, _)| log);
    let logs: BTreeSet<LogId> = report.suspect_logs.iter().copied().chain(damaged).collect();
    logs.into_iter().collect()
}

fn open_directory(
    disk: SharedDisk,
    id: BrokerId,
    random: &mut rand_chacha::ChaCha8Rng,
) -> Result<(DataDirectory, LastShutdown)> {
    let identity = DirectoryId(Uuid::from_u128(random.random()));
    let directory = DataDirectory::open_or_create(disk, Path::new("/machine/broker"), id, identity)
        .context("the data directory does not open")?;
    let last = directory.last_shutdown()?;
    Ok((directory, last))
}

//! Randomized simulation of a native group in virtual time. Members join, leave, crash and restart. Heartbeats and
//! responses are lost, delayed and duplicated. Writes are slow or fail, and the coordinator crashes and reloads. Two
//! members with live sessions must never read the same partition, and once the faults stop, all partitions must be
//! assigned evenly.

use super::{
    super::{
        AssignmentUpdate, NativeEffect, NativeError, NativeGroup, NativeHeartbeat, Profile, StoredGroup,
        member::after,
    },
    SESSION, profile, topic,
};
use crate::group::{GroupOptions, Waiter};
use cairn_base::{
    clock::Monotonic,
    ids::{TopicId, TopicPartition},
};
use rand::{Rng as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

const STEP: Duration = Duration::from_millis(250);
const SEEDS: u64 = 150;
const FAULTY_STEPS: usize = 600;
/// Enough for every session to end and every partition to move.
const CALM_STEPS: usize = 400;

/// A client that follows the protocol.
#[derive(Debug, Default)]
struct Client {
    number: usize,
    incarnation: usize,
    instance: bool,
    running: bool,
    epoch: i32,
    known: i32,
    reading: BTreeSet<TopicPartition>,
    /// An assignment that the client has received but not applied yet.
    unapplied: Option<BTreeSet<TopicPartition>>,
    /// The request whose response the client is waiting for, and its send time.
    in_flight: Option<(u64, Monotonic)>,
    /// Send time of the last request that got a response.
    acked_at: Option<Monotonic>,
}

impl Client {
    fn id(&self) -> String {
        format!("c{}-{}", self.number, self.incarnation)
    }

    fn restart(&mut self) {
        let (number, incarnation, instance) = (self.number, self.incarnation + 1, self.instance);
        *self = Self { number, incarnation, instance, running: true, ..Self::default() };
    }

    /// Whether the client may read: its session cannot have expired at the coordinator yet.
    fn is_alive(&self, now: Monotonic) -> bool {
        self.running && self.acked_at.is_some_and(|acked_at| now < after(acked_at, SESSION))
    }

    fn profile(&self) -> Profile {
        let instance_id = self.instance.then(|| format!("i{}", self.number));
        Profile { instance_id, ..profile(&["t", "u"]) }
    }

    fn on_response(&mut self, response: Result<AssignmentUpdate, NativeError>, sent: Monotonic) {
        match response {
            Ok(AssignmentUpdate { epoch, assigned }) => {
                self.acked_at = Some(sent);
                if let Some(assigned) = assigned {
                    self.known = epoch;
                    let assignment: BTreeSet<_> =
                        assigned.into_iter().map(|(_, partition)| partition).collect();
                    // The client reads new partitions immediately, but takes a while to release revoked ones.
                    self.reading.extend(assignment.iter().copied());
                    self.unapplied = Some(assignment);
                }
            }
            Err(NativeError::UnknownMember) => self.restart(),
            Err(NativeError::FencedInstance) => self.running = false,
            Err(_) => {}
        }
    }
}

enum Message {
    Request(NativeHeartbeat),
    Leave(String),
}

/// The simulated group, clients, network and disk.
struct World {
    random: ChaCha8Rng,
    group: NativeGroup,
    /// The last durable state. `writing` is the write in flight.
    durable: Option<StoredGroup>,
    writing: Option<(u64, StoredGroup)>,
    clients: Vec<Client>,
    network: Vec<Message>,
    responses: Vec<(u64, Result<AssignmentUpdate, NativeError>)>,
    sent: BTreeMap<u64, usize>,
    partitions: (u32, u32),
    now: Monotonic,
    next_waiter: u64,
    faulty: bool,
}

impl World {
    fn new(seed: u64) -> Self {
        let clients = (0..5).map(|number| Client { number, instance: number == 4, ..Client::default() });
        Self {
            random: ChaCha8Rng::seed_from_u64(seed),
            group: NativeGroup::new(GroupOptions::default()),
            durable: None,
            writing: None,
            clients: clients.collect(),
            network: Vec::new(),
            responses: Vec::new(),
            sent: BTreeMap::new(),
            partitions: (5, 2),
            now: Monotonic::default(),
            next_waiter: 0,
            faulty: true,
        }
    }

    fn chance(&mut self, probability: f64) -> bool {
        self.faulty && self.random.random_bool(probability)
    }

    fn perform(&mut self, effects: Vec<NativeEffect>) {
        for effect in effects {
            match effect {
                NativeEffect::Respond(waiter, response) => self.responses.push((waiter.0, response)),
                NativeEffect::Write(version) => {
                    assert!(self.writing.is_none(), "two writes at a time");
                    self.writing = Some((version, self.group.to_stored()));
                }
            }
        }
    }

    /// Clients apply their assignments and send heartbeats.
    fn step_clients(&mut self) {
        for index in 0..self.clients.len() {
            let (begins, dies, leaves) = (self.chance(0.02), self.chance(0.005), self.chance(0.004));
            let (is_slow, gives_up_waiting) = (self.chance(0.3), self.chance(0.05));
            let client = &mut self.clients[index];
            if !client.running {
                // Once the faults stop, all clients but one run.
                if begins || (!self.faulty && client.number != 0) {
                    client.restart();
                }
                continue;
            }
            if dies || (!self.faulty && client.number == 0) {
                client.running = false;
                continue;
            }
            if leaves {
                client.running = false;
                self.network.push(Message::Leave(client.id()));
                continue;
            }
            if !is_slow && let Some(assignment) = client.unapplied.take() {
                client.reading = assignment;
                client.epoch = client.known;
                client.in_flight = None;
            }
            if gives_up_waiting {
                client.in_flight = None;
            }
            let waited = self.now.since(client.in_flight.map_or(self.now, |(_, sent)| sent));
            if client.in_flight.is_none() || waited > SESSION / 2 {
                self.next_waiter += 1;
                client.in_flight = Some((self.next_waiter, self.now));
                self.sent.insert(self.next_waiter, index);
                self.network.push(Message::Request(NativeHeartbeat {
                    waiter: Waiter(self.next_waiter),
                    member_id: client.id(),
                    epoch: client.epoch,
                    known_epoch: client.known,
                    profile: client.profile(),
                    wait: Duration::from_secs(2),
                }));
            }
        }
    }

    /// Delivers requests, which may be delayed, duplicated, reordered or dropped.
    fn step_network(&mut self) {
        for message in std::mem::take(&mut self.network) {
            if self.chance(0.05) {
                continue;
            }
            if self.chance(0.1) {
                self.network.push(message);
                continue;
            }
            let partitions = self.partitions;
            let lookup = |name: &str| -> Option<(TopicId, u32)> {
                match name {
                    "t" => Some((topic(1), partitions.0)),
                    _ => Some((topic(2), partitions.1)),
                }
            };
            let effects = match message {
                Message::Request(heartbeat) => {
                    let repeated = self.chance(0.03).then(|| heartbeat.clone());
                    self.network.extend(repeated.map(Message::Request));
                    self.group.heartbeat(heartbeat, &lookup, self.now)
                }
                Message::Leave(id) => self.group.leave(&id, self.now).unwrap_or_default(),
            };
            self.perform(effects);
        }
    }

    fn step_disk(&mut self) {
        if self.writing.is_none() || self.chance(0.3) {
            return;
        }
        let fails = self.chance(0.1);
        let Some((version, stored)) = self.writing.take() else { return };
        if !fails {
            self.durable = Some(stored);
        }
        let outcome = if fails { Err("planted".to_string()) } else { Ok(()) };
        let effects = self.group.on_written(version, outcome);
        self.perform(effects);
    }

    /// Sometimes crashes the coordinator. The write in flight may or may not be durable, and all responses are lost.
    fn step_coordinator(&mut self) {
        if !self.chance(0.01) {
            return;
        }
        let arrives = self.random.random_bool(0.5);
        if let Some((_, stored)) = self.writing.take().filter(|_| arrives) {
            self.durable = Some(stored);
        }
        self.responses.clear();
        self.group = match self.durable.clone() {
            Some(stored) => {
                assert!(stored.is_consistent());
                NativeGroup::restore(GroupOptions::default(), stored)
            }
            None => NativeGroup::new(GroupOptions::default()),
        };
        self.group.begin_sessions(self.now);
    }

    fn deliver_responses(&mut self) {
        for (waiter, response) in std::mem::take(&mut self.responses) {
            if self.chance(0.05) {
                continue;
            }
            if self.chance(0.1) {
                self.responses.push((waiter, response));
                continue;
            }
            let Some(index) = self.sent.remove(&waiter) else { continue };
            let client = &mut self.clients[index];
            if let Some((awaited, sent)) = client.in_flight
                && awaited == waiter
                && client.running
            {
                client.in_flight = None;
                client.on_response(response, sent);
            }
        }
    }

    fn check(&self, seed: u64) {
        let mut owners: BTreeMap<TopicPartition, String> = BTreeMap::new();
        for client in self.clients.iter().filter(|client| client.is_alive(self.now)) {
            for partition in &client.reading {
                let other = owners.insert(*partition, client.id());
                assert_eq!(other, None, "seed {seed}: {partition:?} is read by {} as well", client.id());
            }
        }
    }

    fn step(&mut self, seed: u64) {
        self.step_clients();
        self.step_network();
        self.step_disk();
        self.step_coordinator();
        self.deliver_responses();
        self.check(seed);
        self.now = after(self.now, STEP);
        let effects = self.group.tick(self.now);
        self.perform(effects);
        self.check(seed);
        if self.chance(0.002) {
            self.partitions.0 += 1;
        }
    }
}

#[test]
fn partitions_have_one_reader_under_faults_and_end_up_balanced() {
    for seed in 0..SEEDS {
        let mut world = World::new(seed);
        for _ in 0..FAULTY_STEPS {
            world.step(seed);
        }
        world.faulty = false;
        for _ in 0..CALM_STEPS {
            world.step(seed);
        }
        let loads: Vec<usize> = world.clients.iter().map(|client| client.reading.len()).collect();
        let loads = &loads[1..];
        let all: BTreeSet<_> = world.clients[1..].iter().flat_map(|client| client.reading.clone()).collect();
        let expected = usize::try_from(world.partitions.0 + world.partitions.1).unwrap();
        assert_eq!(all.len(), expected, "seed {seed}: some partitions have no reader: {loads:?}");
        let (least, most) = (loads.iter().min().unwrap(), loads.iter().max().unwrap());
        assert!(most - least <= 1, "seed {seed}: uneven: {loads:?}");
        assert_eq!(world.group.describe().state, "Stable", "seed {seed}");
        // The assignment stays stable from here on.
        let epoch = world.group.epoch();
        for _ in 0..100 {
            world.step(seed);
        }
        assert_eq!(world.group.epoch(), epoch, "seed {seed}: the group keeps rebalancing");
    }
}

//! Randomized simulation of a group in virtual time. Members of every protocol join, leave, crash and restart. Requests and
//! responses are lost, delayed and duplicated. Writes are slow or fail, and the coordinator crashes and reloads. Two
//! members with live sessions must never read the same partition, and once the faults stop, all partitions must be
//! assigned evenly.

mod client;

use super::{
    super::{ConsumerHeartbeat, NativeEffect, NativeGroup, member::after},
    SESSION, cluster,
    kafka::{assignment, classic_group, classic_member, echo, partitions},
    topic,
};
use crate::{
    group::{Effect, GroupOptions, LeavingMember, Waiter},
    native_record::{decode_native, encode_native},
};
use bytes::Bytes;
use cairn_base::{
    clock::Monotonic,
    ids::{TopicId, TopicPartition},
};
use client::{Client, Kind, Phase, Request, Response, TOPICS};
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

const STEP: Duration = Duration::from_millis(250);
const SEEDS: u64 = 450;
const FAULTY_STEPS: usize = 600;
/// Enough for every session to end and every partition to move.
const CALM_STEPS: usize = 400;

/// The simulated group, clients, network and disk.
struct World {
    random: ChaCha8Rng,
    options: GroupOptions,
    group: NativeGroup,
    /// The last durable record. `writing` is the write in flight.
    durable: Option<Bytes>,
    writing: Option<(u64, Bytes)>,
    clients: Vec<Client>,
    network: Vec<(u64, Request)>,
    responses: Vec<(u64, Response)>,
    /// The number of partitions of each topic.
    partitions: [u32; 2],
    now: Monotonic,
    next_waiter: u64,
    faulty: bool,
}

fn lookup(partitions: [u32; 2]) -> impl Fn(&str) -> Option<(TopicId, u32)> {
    move |name| Some(if name == "t" { (topic(1), partitions[0]) } else { (topic(2), partitions[1]) })
}

impl World {
    /// A third of the seeds have only native members, and a third begin with a converted classic group.
    fn new(seed: u64, options: GroupOptions) -> Self {
        let kinds = match seed % 3 {
            0 => [Kind::Native; 5],
            1 => [Kind::Eager, Kind::Consumer, Kind::Consumer, Kind::Consumer, Kind::Native],
            _ => [Kind::Consumer, Kind::Cooperative, Kind::Eager, Kind::Consumer, Kind::Native],
        };
        let client = |(number, kind)| Client { number, kind, instance: number == 4, ..Client::default() };
        let mut world = Self {
            random: ChaCha8Rng::seed_from_u64(seed),
            group: NativeGroup::new(options.clone()),
            options,
            durable: None,
            writing: None,
            clients: kinds.into_iter().enumerate().map(client).collect(),
            network: Vec::new(),
            responses: Vec::new(),
            partitions: [5, 2],
            now: Monotonic::default(),
            next_waiter: 0,
            faulty: true,
        };
        if seed % 3 == 2 {
            world.convert();
        }
        world
    }

    /// Starts the two classic clients as members of a classic group, and a KIP-848 client that joins it.
    fn convert(&mut self) {
        let mut members = Vec::new();
        for (client, indexes) in self.clients[1..].iter_mut().zip([&[0, 2, 4][..], &[1, 3]]) {
            client.id = format!("old-{}", client.number);
            client.known = 7;
            client.phase = Phase::Heartbeat;
            client.running = true;
            client.acked_at = Some(self.now);
            client.reading = partitions(indexes);
            members.push(classic_member(&client.id, TOPICS, &BTreeSet::new(), assignment(&client.reading)));
        }
        let converted =
            self.group.converted_from(&classic_group(members), &cluster(&lookup(self.partitions)), self.now);
        self.group = converted.unwrap();
        self.durable = Some(encode_native(&self.group.to_stored(), 0));
        self.clients[0].restart();
    }

    fn chance(&mut self, probability: f64) -> bool {
        self.faulty && self.random.random_bool(probability)
    }

    fn perform(&mut self, effects: Vec<NativeEffect>) {
        for effect in effects {
            match effect {
                NativeEffect::Write(version) => {
                    assert!(self.writing.is_none(), "two writes at a time");
                    self.writing = Some((version, encode_native(&self.group.to_stored(), 0)));
                }
                NativeEffect::Respond(waiter, _)
                | NativeEffect::Consumer(waiter, _)
                | NativeEffect::Classic(Effect::Joined(waiter, _) | Effect::Synced(waiter, _)) => {
                    self.responses.push((waiter.0, Response::Effect(effect)));
                }
                NativeEffect::Classic(other) => panic!("{other:?}"),
            }
        }
    }

    /// Clients apply their assignments and send requests.
    fn step_clients(&mut self) {
        for index in 0..self.clients.len() {
            let begins = self.chance(0.02);
            let dies = self.chance(0.005);
            let leaves = self.chance(0.004);
            let is_slow = self.chance(0.3);
            let gives_up_waiting = self.chance(0.05);
            let is_idle = self.chance(0.5);
            let client = &mut self.clients[index];
            if !client.running {
                // Once the faults stop, all clients but one run.
                if begins || (!self.faulty && client.number != 0) {
                    client.restart();
                }
                continue;
            }
            if dies || leaves || (!self.faulty && client.number == 0) {
                client.running = false;
                self.network.extend(leaves.then(|| (0, Request::Leave(client.kind, client.id.clone()))));
                continue;
            }
            if !is_slow {
                client.apply();
            }
            if gives_up_waiting
                || client.in_flight.is_some_and(|(_, sent)| self.now.since(sent) > SESSION / 2)
            {
                client.time_out();
            }
            // Only native clients always have a request in flight.
            if client.in_flight.is_none() && (client.kind == Kind::Native || !is_idle) {
                self.next_waiter += 1;
                self.network.push((self.next_waiter, client.request(Waiter(self.next_waiter))));
                client.in_flight = Some((self.next_waiter, self.now));
            }
        }
    }

    /// Delivers requests, which may be delayed, duplicated, reordered or dropped.
    fn step_network(&mut self) {
        for (waiter, request) in std::mem::take(&mut self.network) {
            // A join has no epoch, so the classic protocol relies on a member's joins arriving in order.
            let is_join = matches!(request, Request::Join(_));
            let is_awaited = |client: &Client| client.in_flight.is_some_and(|(awaited, _)| awaited == waiter);
            if self.chance(0.05) || (is_join && !self.clients.iter().any(is_awaited)) {
                continue;
            }
            if self.chance(0.1) {
                self.network.push((waiter, request));
                continue;
            }
            if self.chance(0.03) && !is_join {
                self.network.push((waiter, request.clone()));
            }
            let effects = self.serve(waiter, request);
            self.perform(effects);
        }
    }

    fn serve(&mut self, waiter: u64, request: Request) -> Vec<NativeEffect> {
        let lookup = lookup(self.partitions);
        let group = &mut self.group;
        let cluster = &cluster(&lookup);
        let now = self.now;
        match request {
            Request::Native(heartbeat) => group.heartbeat(heartbeat, cluster, now),
            Request::Consumer(heartbeat) => {
                group.consumer_heartbeat(Waiter(waiter), &heartbeat, cluster, now)
            }
            Request::Join(request) => group.classic_join(&request, cluster, now),
            Request::Sync(request) => group.classic_sync(&request, cluster, now),
            Request::Heartbeat(sender) => {
                let (result, effects) = group.classic_heartbeat(&sender, cluster, now);
                self.responses.push((waiter, Response::Heartbeat(result)));
                effects
            }
            Request::Leave(Kind::Native, id) => group.leave(&id, now).unwrap_or_default(),
            Request::Leave(Kind::Consumer, id) => {
                group.consumer_heartbeat(Waiter(waiter), &echo(&id, ConsumerHeartbeat::LEAVE), cluster, now)
            }
            Request::Leave(_, member_id) => {
                group.classic_leave(&[LeavingMember { member_id, instance_id: None }], now).1
            }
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
        self.group = match &self.durable {
            Some(record) => NativeGroup::restore(self.options.clone(), decode_native(record).unwrap()),
            None => NativeGroup::new(self.options.clone()),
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
            let mut running = self.clients.iter_mut().filter(|client| client.running);
            let awaiting = running.find_map(|client| {
                Some((client.in_flight.take_if(|(awaited, _)| *awaited == waiter)?, client))
            });
            if let Some(((_, sent), client)) = awaiting {
                client.on_response(response, sent);
            }
        }
    }

    fn check(&self) -> Result<(), String> {
        let mut owners: BTreeMap<TopicPartition, &Client> = BTreeMap::new();
        for client in self.clients.iter().filter(|client| client.is_alive(self.now)) {
            for partition in &client.reading {
                if let Some(other) = owners.insert(*partition, client) {
                    return Err(format!(
                        "{partition:?} has two readers at {:?}: {other:?} and {client:?}",
                        self.now
                    ));
                }
            }
        }
        Ok(())
    }

    fn run(&mut self, steps: usize) -> Result<(), String> {
        for _ in 0..steps {
            self.step_clients();
            self.step_network();
            self.step_disk();
            self.step_coordinator();
            self.deliver_responses();
            self.check()?;
            self.now = after(self.now, STEP);
            let effects = self.group.tick(self.now);
            self.perform(effects);
            if self.chance(0.002) {
                self.partitions[0] += 1;
            }
        }
        Ok(())
    }
}

fn simulate(seed: u64, options: GroupOptions) -> Result<(), String> {
    let mut world = World::new(seed, options);
    world.run(FAULTY_STEPS)?;
    world.faulty = false;
    world.run(CALM_STEPS)?;
    let assignments = |world: &World| -> Vec<_> {
        world.clients[1..].iter().map(|client| client.reading.clone()).collect()
    };
    let settled = assignments(&world);
    let epoch = world.group.epoch();
    let loads: Vec<usize> = settled.iter().map(BTreeSet::len).collect();
    let expected = usize::try_from(world.partitions[0] + world.partitions[1]).unwrap();
    if loads.iter().sum::<usize>() != expected
        || loads.iter().max().unwrap() - loads.iter().min().unwrap() > 1
    {
        return Err(format!("{expected} partitions are assigned as {loads:?}"));
    }
    for _ in 0..100 {
        if (world.group.describe().state, world.group.epoch()) != ("Stable", epoch)
            || assignments(&world) != settled
        {
            return Err("the group keeps rebalancing".into());
        }
        world.run(1)?;
    }
    Ok(())
}

#[test]
fn partitions_have_one_reader_under_faults_and_end_up_balanced() {
    for seed in 0..SEEDS {
        assert_eq!(simulate(seed, GroupOptions::default()), Ok(()), "seed {seed}");
    }
}

#[cfg(feature = "planted-bugs")]
#[test]
fn planted_bugs_are_detected() {
    use crate::{CoordinatorBug as Bug, Planted};
    for bug in [Bug::EchoConfirms, Bug::ConfirmationNotPersisted, Bug::MigrationForgetsHoldings] {
        let options = GroupOptions { planted: Planted::new(Some(bug)), ..GroupOptions::default() };
        assert!((0..SEEDS).any(|seed| simulate(seed, options.clone()).is_err()), "{bug:?}");
    }
}

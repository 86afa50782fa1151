//! A whole cluster and its clients, on virtual time and in one thread. All activity runs as events from the event queue.
//! After each event, the invariants are checked on the partitions that changed.

use super::{
    Scenario,
    clients::Client,
    elections,
    env::Env,
    event::{Datagram, Endpoint, Event, Message, Work},
    event_queue::EventQueue,
    invariants,
    log_deletions::StoredLogs,
    machine::Machine,
    nemesis::Nemesis,
    network::{ConnectionId, Network},
    oracle::Oracle,
    outage::Script,
    queues,
    quorum::Quorum,
    rollback::Rollback,
    settings::Settings,
    tiering::{Copies, DataLoss, Tiering},
    trace::Trace,
    transactions::{self, check_partition},
    view::View,
};
use anyhow::{Context as _, Result, bail, ensure};
use cairn_base::ids::{BrokerId, ClusterId, MetadataIndex, TopicPartition};
use cairn_metadata::{ClusterState, Command};
use cairn_replication::PartitionStatus;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    sync::Arc,
    time::Duration,
};
use uuid::Uuid;

/// Far more events than a run needs.
const EVENTS_MAX: u64 = 1_000_000;

/// The whole simulation.
pub(super) struct World {
    pub(super) env: Env,
    pub(super) machines: BTreeMap<BrokerId, Machine>,
    pub(super) clients: Vec<Client>,
    pub(super) transactional: transactions::Clients,
    pub(super) queues: queues::Workload,
    /// Partitions that have clients.
    pub(super) served: BTreeSet<TopicPartition>,
    pub(super) nemesis: Nemesis,
    /// See [`Scenario::after_rebuild`].
    pub(super) script: Option<Script>,
    /// See [`Scenario::unclean_election`].
    pub(super) data_loss: Option<DataLoss>,
    pub(super) stored_logs: StoredLogs,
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
        let settings = Settings::sample(&mut random, scenario)
            .with_lasting_fault(scenario.lasting_fault)
            .with_observers(scenario.observers)
            .with_queue_fault(scenario.queue_fault);
        let mut env = Env {
            deletes_a_topic: random.random_bool(0.25) && !scenario.transactions,
            lacks_adoption: false,
            queue: EventQueue::new(),
            random,
            network: Network::new(),
            quorum: Quorum::new(scenario.plants.metadata),
            trace: Trace::new(scenario.full_trace),
            oracle: Oracle::default(),
            history: Default::default(),
            queue_history: Default::default(),
            tiering: Tiering::default(),
            settings,
        };
        let script = scenario.after_rebuild.map(|sequel| Script::new(sequel, &mut env.settings));
        if scenario.tiering {
            env.settings.enable_tiering(scenario, &mut env.random);
            env.tiering.losses = scenario.lossy_store.then(Default::default);
            if scenario.queue_fault.is_none() {
                env.schedule_between(1_000, 4_000, Event::StoreFault);
            }
        }
        if scenario.link {
            env.settings.prepare_link(&mut env.random);
        }
        if scenario.slow_machine {
            env.settings.prepare_slow_machine();
        }
        if scenario.copies {
            Copies::enable(&mut env);
        }
        let mut nemesis = Nemesis::default();
        if scenario.disk_rollback {
            env.settings.brokers = env.settings.brokers.max(3);
            nemesis.rollback =
                Some(Rollback::new(BrokerId(env.random.random_range(1..=env.settings.brokers))));
        }
        if scenario.wrong_timestamps {
            // Replicas need somewhere to move.
            env.settings.brokers = env.settings.brokers.max(env.random.random_range(1..=4));
        }
        let cluster = ClusterId(Uuid::from_u128(env.random.random()));
        env.quorum.commit(&Command::FormCluster { cluster })?;
        // No broker serves below this level.
        let level = cairn_base::levels::FeatureLevel::LOWEST_SERVING;
        env.quorum.commit(&Command::RaiseLevel { level, brokers: Vec::new() })?;
        let mut machines = BTreeMap::new();
        for id in (1..=env.settings.brokers).map(BrokerId) {
            machines.insert(id, Machine::new(id, &mut env));
            env.schedule_between(0, 300, Event::Start(id));
        }
        env.schedule_after(Duration::ZERO, Event::Election);
        env.schedule_after(Duration::ZERO, Event::Administration);
        env.schedule_between(2_500, 5_000, Event::Fault);
        let mut world = Self {
            env,
            machines,
            clients: Vec::new(),
            transactional: transactions::Clients::default(),
            queues: queues::Workload::default(),
            served: BTreeSet::new(),
            nemesis,
            script,
            data_loss: (scenario.unclean_election && scenario.after_rebuild.is_none())
                .then_some(DataLoss::Forming),
            stored_logs: StoredLogs::default(),
            events: 0,
            checked: MetadataIndex(0),
            partitions: Vec::new(),
            seen: BTreeMap::new(),
        };
        if scenario.wrong_clock {
            world.choose_wrong_clock();
        }
        Ok(world)
    }

    /// Processes events until the cluster has recovered from the last fault.
    pub(super) fn run(&mut self) -> Result<()> {
        while let Some(event) = self.env.queue.next() {
            self.events += 1;
            ensure!(self.events < EVENTS_MAX, "the run does not end");
            let affected = self.handle(event)?;
            affected.map_or(Ok(()), |broker| self.poll_clocks(broker))?;
            self.machines.values().for_each(|machine| machine.disk.set_passthrough(true));
            self.check(affected)?;
            let process = affected.and_then(|broker| self.machines.get(&broker)?.process.as_ref());
            process.map_or(Ok(()), |process| process.check_self_fencing())?;
            self.check_log_deletions(affected)?;
            self.check_final_corruption(affected)?;
            self.check_uploads(affected)?;
            self.snapshot_disk(affected);
            self.machines.values().for_each(|machine| machine.disk.set_passthrough(false));
            if self.has_recovered()? {
                return self.replace_cluster();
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
            Event::Message { connection, to: Endpoint::Broker(broker), message } => {
                return Ok(self.message_to_broker(broker, connection, message));
            }
            Event::Message { connection, to: Endpoint::Client(client), message } => {
                self.message_to_client(client, connection, message)?;
            }
            Event::Disconnected { connection, at: Endpoint::Broker(broker) } => {
                let deferred = Event::Disconnected { connection, at: Endpoint::Broker(broker) };
                return Ok(
                    self.with_process(broker, deferred, |process, _| process.on_disconnect(connection))
                );
            }
            Event::Disconnected { connection, at: Endpoint::Client(client) } => {
                self.disconnect_client(connection, client)
            }
            Event::Datagram { from, to, datagram } => return Ok(self.deliver_datagram(from, to, datagram)),
            Event::Work { broker, work: Work::Commit | Work::Maintain, .. }
                if let Some(machine) = self.machines.get(&broker)
                    && machine.disk_blocked_until > self.env.now() =>
            {
                self.env.queue.schedule_at(machine.disk_blocked_until, event);
            }
            Event::Work { broker, incarnation, work } => {
                let deferred = Event::Work { broker, incarnation, work };
                let affected = self.with_process(broker, deferred, |process, env| {
                    if process.incarnation == incarnation {
                        process.work(work, env);
                    }
                });
                return Ok(affected);
            }
            Event::Repair { broker, incarnation } => return Ok(self.repair_replicas(broker, incarnation)),
            Event::Stop { broker, incarnation } => {
                if let Some(machine) =
                    self.machines.get_mut(&broker).filter(|machine| machine.incarnation == incarnation)
                {
                    machine.stop(&mut self.env)?;
                }
            }
            Event::Start(broker) => {
                if let Some(machine) = self.machines.get_mut(&broker) {
                    machine.start(&mut self.env);
                    if machine.take_pending_crash(&mut self.env) {
                        self.env.schedule_between(100, 1_000, Event::Start(broker));
                    }
                }
                return Ok(Some(broker));
            }
            Event::Client(client) => self.step_client(client)?,
            Event::Task(task, response) => return self.poll_task(task, response),
            Event::Election => {
                elections::hold_election(&self.machines, &mut self.env);
                elections::publish(&mut self.env);
            }
            Event::Administration => self.run_admin_action()?,
            Event::Fault if let Some(broker) = self.env.settings.wrong_clock => {
                self.continue_wrong_clock(broker)
            }
            Event::Fault if self.env.settings.slow_timeout.is_some() => self.continue_slow_machine()?,
            Event::Fault if self.env.settings.full_disks => self.keep_disks_full()?,
            Event::Fault if self.data_loss.is_some() => self.continue_data_loss()?,
            Event::Fault if let Some(fault) = self.env.settings.queue_fault => {
                self.continue_queue_fault(fault)?
            }
            Event::Fault if self.is_scripted() => self.continue_script()?,
            Event::Fault => self.inject_fault()?,
            Event::Copy => self.run_copy()?,
            Event::Store(request) => return self.serve_store_request(*request),
            Event::StoreFault => self.change_store_condition()?,
        }
        Ok(None)
    }

    /// Runs `action` on a running broker. If the broker is paused, reschedules `event` instead.
    pub(super) fn with_process(
        &mut self,
        broker: BrokerId,
        event: Event,
        action: impl FnOnce(&mut super::process::Process, &mut Env),
    ) -> Option<BrokerId> {
        let machine = self.machines.get_mut(&broker)?;
        let env = &mut self.env;
        if machine.paused_until > env.now() {
            env.queue.schedule_at(machine.paused_until, event);
            return None;
        }
        let process = machine.process.as_mut()?;
        action(process, env);
        process.run_tasks(env);
        if machine.take_pending_crash(env) {
            env.schedule_between(100, 3_000, Event::Start(broker));
        } else if let Some(process) = &mut machine.process {
            process.flush(env);
        }
        Some(broker)
    }

    fn message_to_broker(
        &mut self,
        broker: BrokerId,
        connection: ConnectionId,
        message: Message,
    ) -> Option<BrokerId> {
        if !self.env.network.is_open(connection) {
            return None;
        }
        if self.machines.get(&broker).is_none_or(|machine| machine.process.is_none()) {
            self.env.close(connection, Endpoint::Broker(broker));
            return None;
        }
        let deferred = Event::Message { connection, to: Endpoint::Broker(broker), message: message.clone() };
        self.with_process(broker, deferred, |process, env| process.message(connection, message, env))
    }

    pub(super) fn deliver_datagram(
        &mut self,
        from: Endpoint,
        to: BrokerId,
        deliver_datagram: Datagram,
    ) -> Option<BrokerId> {
        if let Some(delay) =
            self.delay_isr_proposal(&deliver_datagram).or_else(|| self.delay_tier_proposal(&deliver_datagram))
        {
            self.env.schedule_after(delay, Event::Datagram { from, to, datagram: deliver_datagram });
            return None;
        }
        if let Datagram::Propose { incarnation, number, term, command } = &deliver_datagram {
            if term.is_none_or(|term| term == self.env.quorum.term) {
                elections::handle_proposal(
                    &self.machines,
                    to,
                    from,
                    *incarnation,
                    *number,
                    command,
                    &mut self.env,
                );
            }
            return None;
        }
        let deferred = Event::Datagram { from, to, datagram: deliver_datagram.clone() };
        self.with_process(to, deferred, |process, env| process.receive(from, deliver_datagram, env))
    }

    /// Checks all partitions after a new command, and otherwise the changed partitions of the affected broker.
    fn check(&mut self, affected: Option<BrokerId>) -> Result<()> {
        let latest = self.env.quorum.latest();
        self.env.lacks_adoption = latest.tiering.is_recovered
            || (self.env.lacks_adoption
                && self.partitions.iter().any(|id| self.is_leader_behind(*id, &latest)));
        let mut changed = Vec::new();
        if latest.index > self.checked {
            if self.env.settings.slow_timeout.is_some() {
                let before = self.env.quorum.image(self.checked);
                self.check_demotions(&before, &latest)?;
            }
            self.checked = latest.index;
            self.partitions = partitions_of(&latest);
            self.describe_partitions(&latest);
            self.check_pointers(&latest)?;
            changed.clone_from(&self.partitions);
        } else if let Some(broker) = affected {
            let process = self.machines.get(&broker).and_then(|machine| machine.process.as_ref());
            for id in &self.partitions {
                let status = process.and_then(|process| process.replicas.describe(*id));
                let has_new_acks = !self.env.oracle.partition(*id).unchecked_acks.is_empty();
                let known = self.seen.get(&(broker, *id));
                if known == status.as_ref() && !has_new_acks {
                    continue;
                }
                changed.push(*id);
                match status {
                    Some(status) => self.seen.insert((broker, *id), status),
                    None => self.seen.remove(&(broker, *id)),
                };
            }
        }
        // One event can commit both a transaction's marker and the queue state that results from it.
        changed.sort_by_key(|id| self.env.queue_history.borrow().holds_queue_state(*id));
        for id in changed {
            if self.env.is_outcome_open()
                && (latest.tiering.is_recovered || self.is_leader_behind(id, &latest))
            {
                self.env.oracle.partition(id).unchecked_acks.clear();
                continue;
            }
            self.check_expiry(id)?;
            if let Some(mut view) = View::of(id, &self.machines, &mut self.env) {
                invariants::check(&mut view)?;
            }
            self.check_transactions(id, false)?;
        }
        self.env.queue_history.borrow_mut().check()?;
        self.env.history.borrow().check()
    }

    /// Whether the partition's leader still leads in an earlier epoch.
    fn is_leader_behind(&self, id: TopicPartition, latest: &ClusterState) -> bool {
        latest.partition(id).is_some_and(|record| {
            let process = record.leader.and_then(|leader| self.machines.get(&leader)?.process.as_ref());
            let status = process.and_then(|process| process.replicas.describe(id));
            status.is_some_and(|status| status.leading && status.leader_epoch < record.leader_epoch)
        })
    }

    /// Compares a partition's replicas with the model of its transactions, and its new batches with the queues' history.
    pub(super) fn check_transactions(&mut self, id: TopicPartition, is_final: bool) -> Result<()> {
        let history = self.env.settings.transactions.then(|| Rc::clone(&self.env.history));
        let Some(history) = history else { return Ok(()) };
        let Some(mut view) = View::of(id, &self.machines, &mut self.env) else { return Ok(()) };
        let committed = check_partition(&mut view, &mut history.borrow_mut(), is_final)
            .with_context(|| format!("partition {id}"))?;
        let log_start = view.replicas.iter().map(|replica| replica.status.log_start).max();
        self.env.queue_history.borrow_mut().on_committed(id, &committed, log_start.unwrap_or_default())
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

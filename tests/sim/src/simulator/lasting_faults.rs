//! Keeps one fault in place on a healthy cluster with three voters, and checks progress while it lasts (I46): commits resume
//! in time, queues and transactions continue, leadership stays put, and no bystander is fenced.

use super::{
    event::{Endpoint, Event},
    machine::Crash,
    settings::Settings,
    transactions::{CANARIES, Flow},
    world::World,
};
use anyhow::{Context as _, Result, ensure};
use cairn_base::ids::{BrokerId, TopicPartition};
use cairn_metadata::PartitionRecord;
use rand::RngExt;
use std::{collections::BTreeMap, time::Duration};

/// The fault begins at this time, when all topics exist.
const BEGIN: Duration = Duration::from_secs(8);
/// The fault outlasts the lag time and the resignation that would follow it.
const LENGTH: Duration = Duration::from_secs(25);
/// The longest time without a commit, including the producers' own timeouts.
const PAUSE_MAX: Duration = Duration::from_secs(8);
/// The longest time in which a queue confirms nothing, or a canary commits no transaction.
const FLOW_PAUSE_MAX: Duration = Duration::from_secs(10);
/// No leader changes once the fault has lasted this long.
const SETTLED_AFTER: Duration = Duration::from_secs(8);
/// The real transport takes this long to close a silent connection.
const KEEPALIVE: Duration = Duration::from_secs(7);

/// A fault between brokers. Clients still reach every broker that runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LastingFault {
    /// One broker can connect to the others, but they cannot connect to it.
    NoInbound,
    /// The others can connect to one broker, but it cannot connect to them.
    NoOutbound,
    /// Connections to one broker reach another.
    WrongBroker,
    /// All traffic between two brokers is dropped.
    CutLink,
    /// The controller's machine freezes.
    FrozenController,
    /// One voter is down, and the other cannot connect to the controller. No progress is required.
    ControllerWithoutMajority,
}

/// A fault that is in place.
pub(super) struct Outage {
    /// The brokers at the ends of the fault. Only they may be fenced.
    affected: Vec<BrokerId>,
    /// A broker that must not gain leadership.
    unreachable: Option<BrokerId>,
    /// The partitions that can commit without any one broker.
    partitions: BTreeMap<TopicPartition, Observed>,
    /// The queues or canaries that must make progress.
    flows: Vec<Flow>,
}

struct Observed {
    leader: Option<BrokerId>,
    batches: usize,
    committed_at: Duration,
}

impl Settings {
    /// Uses the broker's default lag time and fast disks, and keeps the producers busy throughout the fault.
    pub(super) fn with_lasting_fault(mut self, fault: Option<LastingFault>) -> Self {
        if fault.is_some() {
            self.lasting_fault = fault;
            self.brokers = 3;
            self.topics = 3;
            self.producers = 2;
            self.consumers = 0;
            self.batches = 130;
            self.sync_ms_max = 3;
            self.compacted_fraction = 0.0;
            self.fault_phase = BEGIN + LENGTH;
            self.level_held_until = Duration::ZERO;
            self.replicas.lag_time = cairn_replication::ReplicasOptions::default().lag_time;
        }
        self
    }
}

impl World {
    /// Begins the fault when it is due, and checks the cluster from then on.
    pub(super) fn continue_lasting_fault(&mut self, fault: LastingFault) -> Result<()> {
        self.env.schedule_between(20, 20, Event::Fault);
        if self.env.now() >= BEGIN && self.nemesis.outage.is_none() {
            self.nemesis.outage = Some(self.begin_outage(fault)?);
        }
        self.check_progress()
    }

    fn begin_outage(&mut self, fault: LastingFault) -> Result<Outage> {
        let needs_progress = fault != LastingFault::ControllerWithoutMajority;
        let has_flows = self.env.settings.transactions;
        let controller = self.env.quorum.leader;
        let first = match controller {
            _ if !needs_progress || fault == LastingFault::FrozenController => {
                controller.context("the quorum has no leader")?
            }
            // A cut at the controller fences its other end, after which no call needs that link. So most cuts avoid it.
            Some(controller) if has_flows && self.env.random.random_bool(0.75) => {
                BrokerId(controller.get() % 3 + 1)
            }
            _ => BrokerId(self.env.random.random_range(1..=3)),
        };
        let second = BrokerId(first.get() % 3 + 1);
        let third = BrokerId((first.get() + 1) % 3 + 1);
        self.env.log(format_args!("lasting fault: {fault:?} at b{first}"));
        let [one, two, three] = [first, second, third].map(Endpoint::Broker);
        let network = &mut self.env.network;
        network.keepalive = KEEPALIVE;
        for other in [two, three] {
            match fault {
                LastingFault::NoInbound | LastingFault::ControllerWithoutMajority => {
                    network.reroute(other, one, None)
                }
                LastingFault::NoOutbound => network.reroute(one, other, None),
                LastingFault::WrongBroker => network.reroute(other, one, Some(two)),
                LastingFault::CutLink | LastingFault::FrozenController => {}
            }
        }
        let (affected, unreachable) = match fault {
            LastingFault::NoInbound | LastingFault::WrongBroker => (vec![first], Some(first)),
            LastingFault::NoOutbound => (vec![first], None),
            LastingFault::FrozenController => {
                self.machines.get_mut(&first).context("no such machine")?.paused_until = BEGIN + LENGTH;
                (vec![first], Some(first))
            }
            LastingFault::CutLink => {
                network.block(one, two);
                network.block(two, one);
                (vec![first, second], None)
            }
            LastingFault::ControllerWithoutMajority => {
                self.machines.get_mut(&second).context("no such machine")?.crash(Crash::Kill, &mut self.env);
                (vec![second], None)
            }
        };
        let latest = self.env.quorum.latest();
        let survives =
            |record: &PartitionRecord| needs_progress && record.isr.len() == 3 && record.min_isr < 3;
        let all_survive = self.partitions().into_iter().all(|id| latest.partition(id).is_some_and(survives));
        let flows = if has_flows && all_survive { self.flows() } else { Vec::new() };
        // The clients of queues and transactions write to each partition irregularly, so their flows are checked instead.
        let partitions = self.partitions().into_iter().filter_map(|id| {
            let record = latest.partition(id).filter(|record| !has_flows && survives(record))?;
            Some((id, Observed { leader: record.leader, batches: 0, committed_at: BEGIN }))
        });
        Ok(Outage { affected, unreachable, partitions: partitions.collect(), flows })
    }

    fn flows(&self) -> Vec<Flow> {
        match self.env.settings.queues {
            true => self.queues.partitions().map(Flow::Queue).collect(),
            false => (0..CANARIES).map(Flow::Canary).collect(),
        }
    }

    fn check_progress(&mut self) -> Result<()> {
        let Some(outage) = &mut self.nemesis.outage else { return Ok(()) };
        let latest = self.env.quorum.latest();
        let now = self.env.now();
        for (broker, record) in &latest.brokers {
            ensure!(
                !record.fenced || outage.affected.contains(broker),
                "I46: the healthy broker b{broker} is fenced"
            );
        }
        for flow in &outage.flows {
            let succeeded_at = self.env.history.borrow().progress.get(flow).copied().unwrap_or_default();
            let pause = now.saturating_sub(succeeded_at.max(BEGIN));
            ensure!(
                pause <= FLOW_PAUSE_MAX,
                "I46: {flow:?} has made no progress for {pause:?} during a fault"
            );
        }
        for (id, observed) in &mut outage.partitions {
            let batches = self.env.oracle.partition(*id).committed.len();
            if std::mem::replace(&mut observed.batches, batches) != batches {
                observed.committed_at = now;
            }
            let pause = now.saturating_sub(observed.committed_at);
            ensure!(pause <= PAUSE_MAX, "I46: {id} has committed nothing for {pause:?} during a fault");
            let leader = latest.partition(*id).and_then(|record| record.leader);
            if std::mem::replace(&mut observed.leader, leader) != leader {
                ensure!(
                    now <= BEGIN + SETTLED_AFTER,
                    "I46: the leadership of {id} still moves during a fault"
                );
                ensure!(
                    leader.is_none() || leader != outage.unreachable,
                    "I46: an unreachable broker became the leader of {id}"
                );
            }
        }
        Ok(())
    }

    /// A random fault: for some brokers, a broker's name leads nowhere or to another broker. Some clients reach the other too.
    pub(super) fn make_name_stale(&mut self, broker: BrokerId) {
        let env = &mut self.env;
        let name = Endpoint::Broker(broker);
        let brokers = 1..=env.settings.brokers;
        let other = Endpoint::Broker(BrokerId(env.random.random_range(brokers.clone())));
        let target = (other != name && env.random.random_bool(0.7)).then_some(other);
        let clients = (0..self.clients.len()).filter(|_| target.is_some()).map(Endpoint::Client);
        for from in brokers.map(BrokerId).map(Endpoint::Broker).chain(clients) {
            if from != name && env.random.random_bool(0.7) {
                env.network.reroute(from, name, target);
            }
        }
    }
}

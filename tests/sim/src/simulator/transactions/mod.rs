//! The transactional workload. Brokers run the real coordinators and service layer. Each *processor* is a group member that turns the offsets
//! of its input partitions into output records, exactly once, while it pauses, crashes and fences others.
//!
//! Clients are futures that the simulator polls. `history` checks what they observe, and `model` checks the logs.

mod canary;
mod coordinators;
mod full_disks;
mod history;
mod listener;
mod member;
mod model;
mod peers;
mod processor;
mod rpc;
mod stale_resolver;

pub(super) use canary::CANARIES;
pub(super) use coordinators::Coordinators;
pub(super) use history::{Flow, History};
pub(super) use model::{Model, check_partition};
pub(super) use rpc::{Packet, Port, Request, Response};

use super::{
    QueueFault,
    clients::Client,
    consumer::Consumer,
    event::{Datagram, Endpoint, Event},
    world::World,
};
use anyhow::{Result, bail, ensure};
use cairn_base::ids::{BrokerId, Offset, PartitionIndex, TopicId, TopicPartition};
use cairn_coordinator::{OFFSETS_TOPIC, transaction::TRANSACTION_TOPIC};
use cairn_metadata::ClusterState;
use member::{Member, Protocol};
use rand::{RngExt, SeedableRng, seq::IndexedRandom};
use rand_chacha::ChaCha8Rng;
use std::{
    cell::RefCell,
    pin::Pin,
    rc::Rc,
    sync::Arc,
    task::{Context, Poll, Waker},
    time::Duration,
};

/// The topics of the workload, with their partition counts. The input holds no records: its offsets are the input.
pub(super) const TOPICS: [(&str, u32); 5] =
    [(TRANSACTION_TOPIC, 2), (OFFSETS_TOPIC, 1), (INPUT, INPUTS), (OUTPUTS[0], 1), (OUTPUTS[1], 1)];
const INPUT: &str = "input";
const INPUTS: u32 = 4;
const OUTPUTS: [&str; 2] = ["output-0", "output-1"];
const GROUP: &str = "processors";
/// A group without members, in which plain and transactional commits compete.
const SIDE_GROUP: &str = "side";
const SESSION_TIMEOUT: Duration = Duration::from_secs(4);
/// The longest transaction timeout of any processor. It is long enough for leaders to check with the coordinator.
const TIMEOUT_MAX: Duration = Duration::from_secs(13);
/// T10: how long a transaction may stay open beyond its timeout in a healthy cluster.
const ENDS_WITHIN: Duration = Duration::from_secs(15);

/// The partitions that clients use.
#[derive(Clone, Copy, Debug)]
struct Layout {
    input: TopicId,
    outputs: [TopicPartition; 2],
    offsets: TopicPartition,
}

type ClientFuture = Pin<Box<dyn Future<Output = Result<()>>>>;

struct Task {
    /// The number of the client that the task belongs to.
    client: usize,
    port: Port,
    future: Option<ClientFuture>,
    /// The newest metadata that the client has seen.
    image: Rc<RefCell<Arc<ClusterState>>>,
}

/// The clients of a run.
#[derive(Default)]
pub(super) struct Clients {
    layout: Option<Layout>,
    full_disks: Option<full_disks::FullDisks>,
    tasks: Vec<Task>,
    /// Since when the cluster has been healthy after the last fault.
    healthy_since: Option<Duration>,
    /// Whether a member joins the stable group at the end, and whether it has.
    has_late_member: Option<bool>,
}

impl World {
    /// Starts the processors once all topics exist. Later, deletes the start of an output now and then.
    pub(super) fn run_transactional_clients(&mut self) {
        let latest = self.env.quorum.latest();
        let first = |name| {
            latest.names.get(name).map(|topic| TopicPartition { topic: *topic, partition: PartitionIndex(0) })
        };
        if let Some(layout) = self.transactional.layout {
            return self.delete_output(layout.outputs[0]);
        }
        let [Some(input), Some(first), Some(second), Some(offsets), Some(_)] =
            [INPUT, OUTPUTS[0], OUTPUTS[1], OFFSETS_TOPIC, TRANSACTION_TOPIC].map(first)
        else {
            return;
        };
        let layout = Layout { input: input.topic, outputs: [first, second], offsets };
        self.transactional.layout = Some(layout);
        if self.env.settings.tier.is_some() {
            for output in layout.outputs {
                let client = self.clients.len();
                self.clients.push(Client::Consumer(Consumer::new(client, output, &self.env)));
                self.env.schedule_start(Event::Client(client));
            }
        }
        self.transactional.has_late_member = self.env.random.random_bool(0.2).then_some(false);
        let begins_classic = self.env.random.random_bool(0.5);
        let is_steady = self.env.settings.stale_resolvers;
        for client in 0..self.env.random.random_range(2..=3) {
            let protocols = [Protocol::Consumer, Protocol::Native];
            let protocol = if begins_classic {
                Protocol::Classic
            } else {
                *protocols.choose(&mut self.env.random).unwrap_or(&Protocol::Native)
            };
            // Two processors may share an id, like a zombie and its replacement.
            let id =
                format!("id-{}", if !is_steady && self.env.random.random_bool(0.3) { 0 } else { client });
            let member = Member::new(client, protocol);
            let image = Rc::default();
            self.spawn(client, &image, |port| Box::pin(member.clone().run(port, layout)));
            self.spawn(client, &image, |port| Box::pin(processor::run(port, layout, id, member, is_steady)));
        }
        if self.env.settings.lasting_fault.is_some() {
            for number in 0..CANARIES {
                self.spawn(4, &Rc::default(), |port| Box::pin(canary::run(port, layout, number)));
            }
        }
    }

    /// Starts a task of a client. Tasks with the same `image` share their metadata.
    pub(super) fn spawn(
        &mut self,
        client: usize,
        image: &Rc<RefCell<Arc<ClusterState>>>,
        start: impl FnOnce(Port) -> ClientFuture,
    ) {
        let port =
            Port::new(ChaCha8Rng::seed_from_u64(self.env.random.random()), Rc::clone(&self.env.history));
        let future = Some(start(port.clone()));
        let image = Rc::clone(image);
        self.env.schedule_start(Event::Task(self.transactional.tasks.len(), None));
        self.transactional.tasks.push(Task { client, port, future, image });
    }

    /// Sometimes deletes a partition's committed records.
    pub(super) fn delete_output(&mut self, partition: TopicPartition) {
        if self.nemesis.is_over() || !self.env.random.random_bool(self.env.settings.delete_probability * 4.0)
        {
            return;
        }
        self.request_deletion(partition);
    }

    fn request_deletion(&mut self, partition: TopicPartition) {
        self.env.oracle.partition(partition).delete_requested_to = Offset(i64::MAX);
        self.env.oracle.partition(partition).tier.requested_to = Offset(i64::MAX);
        let Some(leader) = self.env.quorum.latest().partition(partition).and_then(|record| record.leader)
        else {
            return;
        };
        let request = Datagram::Coordination(Packet::Request {
            task: usize::MAX,
            number: 0,
            request: Request::DeleteRecords(partition),
        });
        self.env.schedule_between(
            0,
            5,
            Event::Datagram { from: Endpoint::Broker(leader), to: leader, datagram: request },
        );
    }

    /// Polls a client after its timer or a response, and sends its request.
    pub(super) fn poll_task(
        &mut self,
        index: usize,
        response: Option<Box<Packet>>,
    ) -> Result<Option<BrokerId>> {
        let Some(task) = self.transactional.tasks.get_mut(index) else { return Ok(None) };
        self.env.history.borrow_mut().set_time(self.env.now(), self.nemesis.faults_cleared_at.is_some());
        let Some(future) = task.future.as_mut().filter(|_| task.port.accept(response.map(|packet| *packet)))
        else {
            return Ok(None);
        };
        if let Poll::Ready(result) = future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            task.future = None;
            return result.map(|()| None);
        }
        let (wake_at, sent) = task.port.take_actions();
        self.env.queue.schedule_at(wake_at, Event::Task(index, None));
        let Some((number, request, is_direct)) = sent else { return Ok(None) };
        let running: Vec<_> = self.machines.values().filter_map(|machine| machine.process.as_ref()).collect();
        if let Some(newer) = running
            .choose(&mut self.env.random)
            .filter(|process| process.image.index > task.image.borrow().index)
        {
            *task.image.borrow_mut() = Arc::clone(&newer.image);
        }
        let from = Endpoint::Client(task.client);
        let mut to = request.receiver(&task.image.borrow());
        // A real client forgets the newer leader when it reconnects, and may return to a broker that is cut off.
        let deposed = running
            .iter()
            .find(|other| to != Some(other.id) && request.receiver(&other.applied_image()) == Some(other.id));
        // Only that broker's own metadata could send the client back, and the frozen coordinator responds to nothing.
        let is_frozen =
            self.env.settings.queue_fault == Some(QueueFault::FrozenCoordinator) && !self.nemesis.is_over();
        let deposed = deposed.filter(|_| !is_frozen);
        if let Some(deposed) = deposed.filter(|_| self.env.random.random_bool(request.return_probability())) {
            to = Some(deposed.id);
        }
        self.env.log(format_args!("{from} sends {number} to {to:?}: {request:?}"));
        let Some(to) = to.filter(|to| self.machines.get(to).is_some_and(|machine| machine.process.is_some()))
        else {
            self.env.queue.schedule_at(task.port.refuse(), Event::Task(index, None));
            return Ok(None);
        };
        let datagram = Datagram::Coordination(Packet::Request { task: index, number, request });
        if !is_direct {
            self.env.send_datagram(from, to, &datagram);
            return Ok(None);
        }
        let is_running = self.machines.get(&to).is_some_and(|machine| machine.paused_until <= self.env.now());
        let is_reachable = is_running && self.env.network.can_send(from, Endpoint::Broker(to));
        Ok(is_reachable.then(|| self.deliver_datagram(from, to, datagram)).flatten())
    }

    /// Returns whether the workload has ended correctly. `is_healthy` is whether the cluster has recovered.
    pub(super) fn has_transactional_workload_ended(&mut self, is_healthy: bool) -> Result<bool> {
        let now = self.env.now();
        let (true, Some(layout)) = (is_healthy, self.transactional.layout) else {
            self.transactional.healthy_since = None;
            return Ok(false);
        };
        let healthy_for = now - *self.transactional.healthy_since.get_or_insert(now);
        let open: Vec<_> =
            self.env.oracle.partitions.values().flat_map(|oracle| oracle.model.open()).collect();
        let is_late = healthy_for > TIMEOUT_MAX + ENDS_WITHIN;
        ensure!(
            open.is_empty() || !is_late,
            "T10: transactions are open after {healthy_for:?} without a fault: {open:?}"
        );
        let unsettled = self.env.history.borrow().unsettled();
        if let Some(unsettled) = unsettled {
            ensure!(
                healthy_for < 2 * (TIMEOUT_MAX + ENDS_WITHIN),
                "{unsettled} after {healthy_for:?} without a fault"
            );
            return Ok(false);
        }
        if self.transactional.has_late_member == Some(false) {
            // Every member that has crashed must have expired first.
            if self.env.history.borrow().calm_for().min(healthy_for)
                > SESSION_TIMEOUT + Duration::from_secs(1)
            {
                self.transactional.has_late_member = Some(true);
                let member = Member::new(3, Protocol::Consumer);
                self.env.history.borrow_mut().expect_late_member(3);
                self.spawn(3, &Rc::default(), |port| Box::pin(member.run(port, layout)));
            }
            return Ok(false);
        }
        let leader = self.env.quorum.latest().partition(layout.offsets).and_then(|record| record.leader);
        let process = leader.and_then(|leader| self.machines.get(&leader)?.process.as_ref());
        match process.and_then(|process| process.coordinators.as_ref()?.final_offsets()) {
            Some(offsets) if open.is_empty() => self.env.history.borrow().check_end(&offsets).map(|()| true),
            _ if is_late => {
                bail!("T10: the group's offsets are not stable after {healthy_for:?} without a fault")
            }
            _ => Ok(false),
        }
    }
}

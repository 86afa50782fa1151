//! Starts a simulated broker's coordinators and the parts of the service layer that use them, and carries their packets.

use super::{
    Flow, GROUP, History, SESSION_TIMEOUT, SIDE_GROUP,
    listener::CoordinationListener,
    peers::Peers,
    rpc::{Packet, Request, Response},
    stale_resolver::{self, StaleResolver},
};
use crate::simulator::{
    env::Env,
    event::{Datagram, Endpoint, Event, Incarnation},
    host::SimulatedHost,
    listener::Listener,
    machine::Machine,
    queues::{self, QueueListener},
    runtime::Runtime,
};
use cairn_base::ids::BrokerId;
use cairn_coordinator::{
    CommittedOffsets, Coordinator, CoordinatorParts, GroupOptions, Worker,
    transaction::{Outgoing, TransactionCoordinator, TransactionWorker},
};
use cairn_service::{Groups, PeerRouter, Topics, Transactions};
use cairn_tier::Host as _;
use rand::RngExt as _;
use std::{cell::RefCell, rc::Rc, sync::Arc, time::Duration};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

/// Both coordinators of one process.
pub(in crate::simulator) struct Coordinators {
    broker: BrokerId,
    incarnation: Incarnation,
    listener: Rc<CoordinationListener>,
    group_worker: Worker,
    transaction_worker: TransactionWorker,
    peers: Peers,
    stale_resolver: StaleResolver,
    /// Packets to send at the next flush, each with its receiver and that receiver's task.
    outbox: Rc<RefCell<Vec<(Endpoint, usize, Packet)>>>,
}

impl Coordinators {
    pub(in crate::simulator) fn new(
        machine: &Machine,
        listener: &Listener,
        runtime: &Runtime,
        env: &Env,
    ) -> Self {
        let mut options = GroupOptions {
            session_timeout_min: SESSION_TIMEOUT,
            consumer_session_timeout: SESSION_TIMEOUT,
            initial_rebalance_delay: Duration::from_millis(200),
            ..GroupOptions::default()
        };
        if let Some(plant) = env.settings.coordinator_plant {
            plant(&mut options);
        }
        let planted = options.planted;
        let mut topics = Topics::clone(&listener.topics);
        let parts = CoordinatorParts {
            broker: machine.id,
            replicas: topics.replicas.clone(),
            clock: Arc::clone(&topics.base.clock),
            images: topics.base.images.clone(),
            on_written: Arc::new(|| ()),
            groups: options,
            retention: Duration::from_secs(86_400),
            budgets: topics.base.admission.budgets().clone(),
        };
        let (transactions, transaction_worker, outgoing) = TransactionCoordinator::new(&parts);
        let (coordinator, group_worker) = Coordinator::new(parts);
        let groups = Groups::new(topics.clone(), coordinator.clone());
        // The history sees only the results that cross the network, and the service serves its own broker's calls directly.
        // Under an id that no broker has, it sends those too. Every other incarnation does so.
        if (machine.incarnation + machine.id.get()).is_multiple_of(2) {
            topics.base.id = BrokerId(0);
        }
        let transactions =
            Transactions::new(topics, listener.partitions.clone(), groups.clone(), transactions);
        let queues = QueueListener::new(listener, &groups, planted, Rc::clone(&env.queue_history));

        let base = &listener.topics.base;
        let replicas = listener.topics.replicas.clone();
        let router =
            PeerRouter::new(machine.id, Arc::clone(&base.clock), base.images.clone(), replicas, base.planted);
        let peers = Peers::new(&runtime.host, router);
        let stop = CancellationToken::new();
        let (checked, calls) = mpsc::unbounded_channel();
        runtime.spawn(check_calls(outgoing, checked, Arc::clone(&runtime.host), Rc::clone(&env.history)));
        runtime.spawn(transactions.clone().send_transaction_calls(calls, peers.clone(), stop.clone()));
        runtime.spawn(queues.service.clone().send_share_calls(peers.clone(), stop.clone()));
        runtime.spawn(queues.service.clone().run_queues(Box::new(peers.clone()), stop));
        let listener = Rc::new(CoordinationListener {
            listener: listener.clone(),
            transactions,
            groups,
            queues,
            coordinator,
            history: Rc::clone(&env.history),
            committing: RefCell::default(),
        });
        Self {
            broker: machine.id,
            incarnation: machine.incarnation,
            listener,
            group_worker,
            transaction_worker,
            peers,
            stale_resolver: StaleResolver::default(),
            outbox: Rc::default(),
        }
    }

    pub(in crate::simulator) fn receive(
        &mut self,
        from: Endpoint,
        packet: Packet,
        runtime: &Runtime,
        env: &mut Env,
    ) {
        match packet {
            Packet::Relayed { origin, target, packet } if target == self.broker => {
                self.handle(from, Some(origin), *packet, runtime, env);
            }
            Packet::Relayed { origin, target, packet } => {
                // A result returns on the connection of its call.
                if matches!(*packet, Packet::Result { .. }) || self.peers.router.onward_route(target).is_ok()
                {
                    let relayed = Packet::Relayed { origin, target, packet };
                    send_to_broker(Endpoint::Broker(self.broker), target, relayed, env);
                }
            }
            packet => self.handle(from, None, packet, runtime, env),
        }
    }

    /// Handles a packet for this broker. If it has an `origin`, then `from` has relayed it.
    fn handle(
        &mut self,
        from: Endpoint,
        origin: Option<BrokerId>,
        packet: Packet,
        runtime: &Runtime,
        env: &mut Env,
    ) {
        let broker = self.broker;
        let listener = Rc::clone(&self.listener);
        let outbox = Rc::clone(&self.outbox);
        match packet {
            Packet::Request { task, number, request } => runtime.spawn(async move {
                let queue = match &request {
                    Request::Queue(request) => request.partition(),
                    _ => None,
                };
                let response = listener.serve(number, request).await;
                if let (Some(queue), Response::Queue(queues::Response::Confirmed(_))) = (queue, &response) {
                    listener.history.borrow_mut().record_progress(Flow::Queue(queue));
                }
                outbox.borrow_mut().push((from, task, Packet::Response { number, response }));
            }),
            Packet::Call { incarnation, number, call } => runtime.spawn(async move {
                let result = listener.serve_peer(call).await;
                let packet = Packet::Result { incarnation, number, result };
                let packet = match origin {
                    Some(target) => Packet::Relayed { origin: broker, target, packet: Box::new(packet) },
                    None => packet,
                };
                outbox.borrow_mut().push((from, 0, packet));
            }),
            Packet::Result { incarnation, number, result } if incarnation == self.incarnation => {
                self.stale_resolver.on_result(number, &result, &listener.listener.topics.replicas);
                env.log(format_args!("b{} gets {result:?} for {number}", self.broker));
                self.peers.on_response(number, result);
            }
            Packet::Result { .. } | Packet::Response { .. } | Packet::Relayed { .. } => {}
        }
    }

    /// Does the work that is due. Returns whether there was any, which may have appended to a log.
    pub(in crate::simulator) fn step(&mut self) -> bool {
        self.group_worker.step() | self.transaction_worker.step()
    }

    /// Sends all pending packets.
    pub(in crate::simulator) fn flush(&mut self, env: &mut Env) {
        let Self { broker, incarnation, .. } = *self;
        self.listener.queues.flush();
        self.stale_resolver.run(broker, incarnation, &self.listener.listener.topics.replicas, env);
        let from = Endpoint::Broker(broker);
        for (route, number, call) in self.peers.take_unsent() {
            let target = route.target;
            let hop = route.hop.broker;
            env.log(format_args!("{from} sends {number} for b{target} to b{hop}: {call:?}"));
            let mut packet = Packet::Call { incarnation, number, call };
            if route.is_relayed() {
                packet = Packet::Relayed { origin: broker, target, packet: Box::new(packet) };
            }
            send_to_broker(from, hop, packet, env);
        }
        for (to, task, packet) in self.outbox.take() {
            match to {
                Endpoint::Broker(broker) if stale_resolver::is_its_result(&packet) => {
                    stale_resolver::deliver(self.broker, broker, packet, env);
                }
                Endpoint::Broker(broker) => send_to_broker(from, broker, packet, env),
                Endpoint::Client(_) => {
                    if let Packet::Response { number, response } = &packet
                        && !matches!(response, Response::Fetched(Ok(_)))
                    {
                        env.log(format_args!("{from} responds to {number} of {to}: {response:?}"));
                    }
                    for due in env.network.send_datagram(from, to, env.queue.now(), &mut env.random) {
                        env.queue.schedule_at(due, Event::Task(task, Some(Box::new(packet.clone()))));
                    }
                }
            }
        }
    }

    /// Returns the offsets of the processors' group and of the side group, once all are stable.
    pub(super) fn final_offsets(&self) -> Option<[CommittedOffsets; 2]> {
        let stable = |group| {
            self.listener
                .coordinator
                .stable_offsets(group, None)
                .ok()
                .filter(|found| found.unstable.is_empty())
        };
        Some([stable(GROUP)?.offsets, stable(SIDE_GROUP)?.offsets])
    }
}

/// Shows each call to the history before the service layer sends it. The delay lets the checks first read the decision that was
/// committed in the same event.
async fn check_calls(
    mut outgoing: mpsc::UnboundedReceiver<Outgoing>,
    checked: mpsc::UnboundedSender<Outgoing>,
    host: Arc<SimulatedHost>,
    history: Rc<RefCell<History>>,
) {
    let mut calls = Vec::new();
    while outgoing.recv_many(&mut calls, usize::MAX).await > 0 {
        host.sleep(Duration::ZERO).await;
        for outgoing in calls.drain(..) {
            history.borrow_mut().on_call(&outgoing.call);
            let _ = checked.send(outgoing);
        }
    }
}

/// Sends a call or a result. During faults, some arrive late or twice, so that they meet a later transaction.
fn send_to_broker(from: Endpoint, to: BrokerId, packet: Packet, env: &mut Env) {
    let datagram = Datagram::Coordination(packet);
    if !env.history.borrow().is_ending() && env.random.random_bool(0.15) {
        let delay_ms_max = if env.random.random_bool(0.3) { 3 } else { 600 };
        env.schedule_between(0, delay_ms_max, Event::Datagram { from, to, datagram: datagram.clone() });
        if env.random.random_bool(0.4) {
            return;
        }
    }
    if from == Endpoint::Broker(to) {
        env.schedule_between(0, 1, Event::Datagram { from, to, datagram });
    } else {
        env.send_datagram(from, to, &datagram);
    }
}

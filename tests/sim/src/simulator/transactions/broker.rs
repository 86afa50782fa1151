//! A simulated broker's coordinators. They are the real ones; this file replaces the listeners, the service layer and
//! the runtime.

use super::{
    GROUP, SESSION_TIMEOUT, SIDE_GROUP,
    rpc::{Packet, Request, Response},
    stale_resolver::{self, StaleResolver},
};
use crate::simulator::{
    env::Env,
    event::{Datagram, Endpoint, Event, Incarnation},
    machine::Machine,
    queues::Queues,
    tiering::{BrokerTier, TierService},
};
use cairn_base::ids::{BrokerId, Offset, ProducerId, TopicPartition};
use cairn_coordinator::{
    CommittedOffsets, Coordinator, CoordinatorParts, GroupOptions, Worker,
    transaction::{Outgoing, Route, TransactionCoordinator, TransactionWorker, route},
};
use cairn_metadata::ClusterState;
use cairn_replication::{Isolation, OffsetQuery, PeerResult, ProduceError, ReadRequest, Replicas, Residency};
use rand::Rng as _;
use std::{
    cell::RefCell,
    collections::BTreeMap,
    pin::Pin,
    rc::Rc,
    sync::Arc,
    task::{Context, Poll, Waker},
    time::Duration,
};
use tokio::sync::{mpsc, oneshot, watch};

/// After this long a call between brokers counts as failed.
const CALL_TIMEOUT: Duration = Duration::from_millis(700);

type Pending = Pin<Box<dyn Future<Output = Packet>>>;

/// Both coordinators of one process.
pub(in crate::simulator) struct Coordinators {
    id: (BrokerId, Incarnation),
    replicas: Replicas,
    tier: Option<TierService>,
    images: watch::Sender<Arc<ClusterState>>,
    groups: (Coordinator, Worker),
    transactions: (TransactionCoordinator, TransactionWorker),
    queues: Queues,
    outgoing: mpsc::UnboundedReceiver<Outgoing>,
    /// The calls in flight by number, with their deadlines.
    calls: BTreeMap<u64, (Outgoing, Duration)>,
    next_number: u64,
    stale_resolver: StaleResolver,
    /// The requests and calls that are being served, each with its sender and that sender's task.
    serving: Vec<(Endpoint, usize, Pending)>,
    /// Packets to send at the next flush.
    outbox: Vec<(Endpoint, usize, Packet)>,
    /// The transactional commits in flight, each with its partition, until a fetch reports that partition as stable.
    committing: Rc<RefCell<BTreeMap<ProducerId, (String, i32)>>>,
}

impl Coordinators {
    pub(in crate::simulator) fn new(
        machine: &Machine,
        replicas: &Replicas,
        tier: Option<&BrokerTier>,
        env: &Env,
    ) -> Self {
        let images = watch::Sender::new(Arc::new(ClusterState::new()));
        let mut groups = GroupOptions {
            session_timeout_min: SESSION_TIMEOUT,
            consumer_session_timeout: SESSION_TIMEOUT,
            initial_rebalance_delay: Duration::from_millis(200),
            ..GroupOptions::default()
        };
        if let Some(plant) = env.settings.coordinator_plant {
            plant(&mut groups);
        }
        let parts = CoordinatorParts {
            broker: machine.id,
            replicas: replicas.clone(),
            clock: Arc::new(machine.clock.clone()),
            images: images.subscribe(),
            on_written: Arc::new(|| ()),
            groups,
            retention: Duration::from_secs(86_400),
        };
        let (coordinator, worker, outgoing) = TransactionCoordinator::new(&parts);
        let groups = Coordinator::new(parts.clone());
        let transactions = (coordinator, worker);
        let replicas = replicas.clone();
        Self {
            id: (machine.id, machine.incarnation),
            tier: tier.map(|tier| tier.service.clone()),
            queues: Queues::new(parts, groups.0.clone(), Rc::clone(&env.queue_history)),
            replicas,
            images,
            groups,
            transactions,
            outgoing,
            calls: BTreeMap::new(),
            next_number: 0,
            stale_resolver: StaleResolver::default(),
            serving: Vec::new(),
            outbox: Vec::new(),
            committing: Rc::default(),
        }
    }

    /// Passes on an image that the replicas have applied.
    pub(in crate::simulator) fn on_image(&self, image: &Arc<ClusterState>) {
        self.images.send_replace(Arc::clone(image));
    }

    pub(in crate::simulator) fn receive(&mut self, from: Endpoint, packet: Packet, env: &mut Env) {
        match packet {
            Packet::Request { task, number, request } => {
                let prover = request.needs_group_proof().then(|| self.groups.0.clone());
                let serve = self.serve(request, env);
                let response = async move {
                    if let Some(groups) = prover
                        && groups.prove(GROUP).await.is_err()
                    {
                        return Response::NotProved;
                    }
                    serve.await
                };
                self.serving.push((
                    from,
                    task,
                    Box::pin(async move { Packet::Response { number, response: response.await } }),
                ));
            }
            Packet::Call { incarnation, number, call } => {
                env.history.borrow_mut().on_call(&call);
                let receiver = self.transactions.0.serve([call.clone()]).pop();
                let history = Rc::clone(&env.history);
                let result = async move {
                    receiver?.await.ok().inspect(|result| history.borrow_mut().on_result(&call, result))
                };
                let packet = async move {
                    Packet::Result {
                        incarnation,
                        number,
                        result: result.await.unwrap_or(PeerResult::Unavailable),
                    }
                };
                self.serving.push((from, 0, Box::pin(packet)));
            }
            Packet::Result { incarnation, number, result } if incarnation == self.id.1 => {
                self.stale_resolver.on_result(number, &result, &self.replicas);
                if let Some((outgoing, _)) = self.calls.remove(&number) {
                    env.log(format_args!("b{} gets {result:?} for {:?}", self.id.0, outgoing.call));
                    self.transactions.0.complete(outgoing, result);
                }
            }
            Packet::Response { number, response: Response::Queue(response) } => {
                env.log(format_args!("b{} gets {response:?} for {number}", self.id.0));
                self.queues.on_response(number, response);
            }
            Packet::Result { .. } | Packet::Response { .. } => {}
        }
    }

    fn serve(&self, request: Request, env: &mut Env) -> Pin<Box<dyn Future<Output = Response>>> {
        let groups = self.groups.0.clone();
        let transactions = self.transactions.0.clone();
        let replicas = self.replicas.clone();
        let tier = self.tier.clone();
        let queues = Rc::clone(&self.queues.service);
        let allocated = ProducerId(env.history.borrow_mut().next_number().cast_signed());
        let holders = match &request {
            Request::Commit { group: GROUP, offsets, .. } => env.history.borrow().holders(offsets),
            _ => Vec::new(),
        };
        let committing = Rc::clone(&self.committing);
        let history = Rc::clone(&env.history);
        Box::pin(async move {
            match request {
                Request::Transaction(id, request) => {
                    Response::Transaction(transactions.request(&id, request, Some(allocated)).await)
                }
                Request::Produce(request, writer) => {
                    let (sender, receiver) = oneshot::channel();
                    let done = Box::new(|result| drop(sender.send(result)));
                    replicas.produce_observed(request.into(), Some(writer), None, done);
                    Response::Produced(receiver.await.unwrap_or(Err(ProduceError::ShuttingDown)))
                }
                Request::Fetch(partition, offset) => fetch(&replicas, tier, partition, offset).await,
                Request::Latest(partition) => latest(&replicas, partition).await,
                Request::DeleteRecords(partition) => delete_records(&replicas, tier, partition).await,
                Request::Commit { group, member, producer, offsets } => {
                    let committed = match &producer {
                        Some((id, producer, registers)) => {
                            let key = offsets.keys().next().filter(|_| group == GROUP).cloned();
                            committing.borrow_mut().extend(key.clone().map(|key| (allocated, key)));
                            let result = groups
                                .commit_in_transaction(group, &member, id, *producer, *registers, offsets)
                                .await;
                            if committing.borrow_mut().remove(&allocated) != key && result.is_ok() {
                                history
                                    .borrow_mut()
                                    .report(format!("T8: {key:?} was stable during a transactional commit"));
                            }
                            result
                        }
                        None => groups.commit(group, &member, offsets).await,
                    };
                    Response::Committed(committed.map(|()| holders))
                }
                Request::StableOffsets => {
                    Response::StableOffsets(groups.stable_offsets(GROUP, None).inspect(|found| {
                        committing.borrow_mut().retain(|_, key| found.unstable.contains(key));
                    }))
                }
                Request::Join(request) => {
                    Response::Joined(async { groups.join(GROUP, request)?.await }.await)
                }
                Request::Sync(request) => {
                    Response::Synced(async { groups.sync(GROUP, request)?.await }.await)
                }
                Request::ClassicHeartbeat(member) => {
                    Response::ClassicHeartbeat(groups.heartbeat(GROUP, &member))
                }
                Request::NativeHeartbeat(heartbeat) => {
                    Response::NativeHeartbeat(groups.native_heartbeat(GROUP, heartbeat).await)
                }
                Request::ConsumerHeartbeat(heartbeat) => {
                    Response::ConsumerHeartbeat(groups.consumer_heartbeat(GROUP, heartbeat).await)
                }
                Request::Queue(request) => Response::Queue(queues.serve(request).await),
            }
        })
    }

    /// Does all work that is due. Returns whether there was any, which may have appended to a log.
    pub(in crate::simulator) fn run(&mut self, now: Duration) -> bool {
        let overdue: Vec<_> = self.calls.extract_if(.., |_, (_, deadline)| *deadline <= now).collect();
        overdue
            .into_iter()
            .for_each(|(_, (outgoing, _))| self.transactions.0.complete(outgoing, PeerResult::Unavailable));
        let mut has_worked = false;
        loop {
            self.run_queues();
            self.serving.retain_mut(|(from, task, pending)| {
                match pending.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                    Poll::Ready(packet) => {
                        self.outbox.push((*from, *task, packet));
                        false
                    }
                    Poll::Pending => true,
                }
            });
            let mut is_working = self.groups.1.step() | self.transactions.1.step();
            while let Ok(outgoing) = self.outgoing.try_recv() {
                self.send(outgoing, now);
                is_working = true;
            }
            if !is_working {
                // The requests may have left something to write.
                self.run_queues();
                return has_worked;
            }
            has_worked = true;
        }
    }

    fn run_queues(&mut self) {
        let calls = self.queues.run().into_iter();
        self.outbox.extend(calls.map(|(broker, packet)| (Endpoint::Broker(broker), 0, packet)));
    }

    fn send(&mut self, outgoing: Outgoing, now: Duration) {
        let route = route(&self.images.borrow(), &outgoing.call);
        match route {
            Route::Done(result) => self.transactions.0.complete(outgoing, result),
            Route::To(broker) => {
                self.next_number += 1;
                let packet = Packet::Call {
                    incarnation: self.id.1,
                    number: self.next_number,
                    call: outgoing.call.clone(),
                };
                self.outbox.push((Endpoint::Broker(broker), 0, packet));
                self.calls.insert(self.next_number, (outgoing, now + CALL_TIMEOUT));
            }
        }
    }

    /// Sends all pending packets.
    pub(in crate::simulator) fn flush(&mut self, env: &mut Env) {
        self.stale_resolver.run(self.id, &self.replicas, env);
        let from = Endpoint::Broker(self.id.0);
        for (to, task, packet) in self.outbox.drain(..) {
            if let Packet::Request { number, request, .. } = &packet {
                env.log(format_args!("{from} sends {number} to {to}: {request:?}"));
            }
            match to {
                Endpoint::Broker(broker) if stale_resolver::is_its_result(&packet) => {
                    stale_resolver::deliver(self.id.0, broker, packet, env);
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
        let stable =
            |group| self.groups.0.stable_offsets(group, None).ok().filter(|found| found.unstable.is_empty());
        Some([stable(GROUP)?.offsets, stable(SIDE_GROUP)?.offsets])
    }
}

async fn latest(replicas: &Replicas, partition: TopicPartition) -> Response {
    let proved = replicas.prove_leadership(partition, None).await;
    Response::Latest(proved.and_then(|()| replicas.list_offset(partition, OffsetQuery::Latest, None)))
}

async fn delete_records(
    replicas: &Replicas,
    tier: Option<TierService>,
    partition: TopicPartition,
) -> Response {
    match tier {
        Some(tier) => drop(tier.delete_records(partition, None).await),
        None => replicas.delete_records(partition, None, Box::new(drop)),
    }
    Response::Committed(Ok(Vec::new()))
}

async fn fetch(
    replicas: &Replicas,
    tier: Option<TierService>,
    partition: TopicPartition,
    offset: Offset,
) -> Response {
    let request = ReadRequest {
        partition,
        offset,
        leader_epoch: None,
        last_epoch: None,
        bytes_max: 1 << 10,
        from_follower: false,
        isolation: Isolation::ReadCommitted,
    };
    Response::Fetched(match tier {
        Some(tier) => tier.fetch(&request).await,
        None => replicas.read(&request, Residency::MayBlock),
    })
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

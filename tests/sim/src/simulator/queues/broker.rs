//! A simulated broker's service layer for queues. It models `cairn_service::queues`, which needs a runtime, around the real
//! delivery machine. This file serves requests, and `state` runs the background work of each partition.
//!
//! The simulator polls every future after each event of its broker, so a future waits by testing a condition.

mod state;

use super::{
    GROUP, SharedHistory,
    rpc::{Confirmed, Delivered, Fetch, Request, Response, offsets},
};
use crate::simulator::transactions::{self, Packet};
use cairn_base::ids::{BrokerId, LeaderEpoch, Offset, TopicPartition};
use cairn_coordinator::{
    Coordinator, CoordinatorParts,
    share::delivery::{Ack, AckKind, Acquired, Now, Owner},
};
use cairn_replication::{FetchError, Isolation, Read, ReadRequest, Residency};
use state::State;
use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    future::poll_fn,
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, Waker},
    time::Duration,
};
use tokio::sync::oneshot;

/// How long a fetch waits for the coordinator.
const OPEN_WAIT: Duration = Duration::from_millis(400);
/// After this long, a call to another broker counts as failed.
const CALL_TIMEOUT: Duration = Duration::from_millis(700);

/// The queues of one process.
pub(in crate::simulator) struct Queues {
    pub(in crate::simulator) service: Rc<Service>,
    /// The background work of each partition whose state is open or opening.
    tasks: BTreeMap<TopicPartition, Pin<Box<dyn Future<Output = ()>>>>,
}

/// What the requests and the background work share.
pub(in crate::simulator) struct Service {
    parts: CoordinatorParts,
    groups: Coordinator,
    history: SharedHistory,
    states: RefCell<BTreeMap<TopicPartition, Rc<State>>>,
    /// The partitions that a fetch has found without a state.
    wanted: RefCell<BTreeSet<TopicPartition>>,
    /// The calls in flight by number, each with its response once that has arrived.
    calls: RefCell<BTreeMap<u64, Option<Response>>>,
    outbox: RefCell<Vec<(BrokerId, Packet)>>,
}

impl Queues {
    pub(in crate::simulator) fn new(
        parts: CoordinatorParts,
        groups: Coordinator,
        history: SharedHistory,
    ) -> Self {
        let service = Rc::new(Service {
            parts,
            groups,
            history,
            states: RefCell::default(),
            wanted: RefCell::default(),
            calls: RefCell::default(),
            outbox: RefCell::default(),
        });
        Self { service, tasks: BTreeMap::new() }
    }

    /// Does the background work that is due. Returns the calls to send.
    pub(in crate::simulator) fn run(&mut self) -> Vec<(BrokerId, Packet)> {
        for partition in self.service.wanted.take() {
            self.tasks
                .entry(partition)
                .or_insert_with(|| Box::pin(state::run(Rc::clone(&self.service), partition)));
        }
        self.tasks.retain(|_, task| task.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
        self.service.outbox.take()
    }

    /// Takes another broker's response to a call.
    pub(in crate::simulator) fn on_response(&self, number: u64, response: Response) {
        if let Some(slot) = self.service.calls.borrow_mut().get_mut(&number) {
            *slot = Some(response);
        }
    }
}

impl Service {
    pub(in crate::simulator) async fn serve(&self, request: Request) -> Response {
        self.try_serve(request).await.unwrap_or(Response::Failed)
    }

    async fn try_serve(&self, request: Request) -> Option<Response> {
        match request {
            Request::Produce(produce) => {
                let (sender, receiver) = oneshot::channel();
                self.parts.replicas.produce(produce.into(), Box::new(|result| drop(sender.send(result))));
                receiver.await.ok()?.ok().map(|_| Response::Done)
            }
            Request::Heartbeat(heartbeat) => {
                self.groups.prove(GROUP).await.ok()?;
                self.groups.share_heartbeat(GROUP, heartbeat).await.ok().map(Response::Heartbeat)
            }
            Request::Fetch(fetch) => self.fetch(fetch).await,
            Request::Acknowledge { partition, owner, leader_epoch, acks } => {
                self.acknowledge(&*self.state(partition)?, owner, leader_epoch, &acks).await
            }
            Request::Close(partition, owner) => {
                let state = self.state(partition)?;
                let now = self.now();
                state.machine.borrow_mut().release_all(owner, now);
                self.history.borrow_mut().on_closed(state.opening, owner, now.monotonic);
                Some(Response::Done)
            }
            Request::Reset(partition, offset) => {
                self.groups.prove(GROUP).await.ok()?;
                let result = match offset {
                    Some(offset) => {
                        self.groups.reset_share_offsets(GROUP, [(partition, offset)].into()).await
                    }
                    None => self.groups.delete_share_offsets(GROUP, [partition.topic].into()).await.map(drop),
                };
                result.ok().map(|()| Response::Done)
            }
            Request::State(call) => Some(Response::State(self.groups.share_state(call).await)),
        }
    }

    async fn fetch(&self, fetch: Fetch) -> Option<Response> {
        let Fetch { partition, owner, .. } = fetch;
        let replicas = &self.parts.replicas;
        let arrival = self.history.borrow_mut().next_position();
        let log_end = replicas.describe(partition).filter(|status| status.leading)?.log_end;
        if self.state(partition).is_none() {
            self.wanted.borrow_mut().insert(partition);
        }
        let state = self.until(OPEN_WAIT, || self.state(partition)).await?;
        // A new session waits until the coordinator has confirmed the token, which a reset may have voided.
        let check = state.check_for(fetch.session, self.now());
        self.until_durable(&state, check, OPEN_WAIT).await?;
        let Some(acquired) = self.until(fetch.wait, || self.acquire(&state, fetch).transpose()).await else {
            return Some(Response::Done);
        };
        let acquired = acquired.ok()?;
        let leader_epoch = state.leader_epoch;
        if acquired.needs_proof(log_end)
            && replicas.prove_leadership(partition, Some(leader_epoch)).await.is_err()
        {
            self.history.borrow_mut().counts.unproved += 1;
            for range in acquired.ranges {
                for at in offsets(range.first, range.last) {
                    let delivery_count = Some(range.delivery_count);
                    self.apply(
                        &state,
                        owner,
                        &[Ack { first: at, last: at, kind: AckKind::Return, delivery_count }],
                    );
                }
            }
            return None;
        }
        let Acquired { batches, ranges } = acquired;
        let token = state.opening.1;
        Some(Response::Delivered(Delivered { arrival, token, leader_epoch, batches, ranges }))
    }

    /// Reads until the machine has acquired records, or has none to offer.
    fn acquire(&self, state: &State, fetch: Fetch) -> Result<Option<Acquired>, FetchError> {
        let mut machine = state.machine.borrow_mut();
        let now = self.now();
        if state.is_dropped.get() {
            return Err(FetchError::NotLeader);
        }
        while let Some(offset) = machine.next_read() {
            match self.read(state, offset, fetch.bytes_max, machine.settings().isolation) {
                Ok(read) => {
                    let acquired =
                        machine.acquire(fetch.owner, offset, &read, fetch.records_max, fetch.is_strict, now);
                    if !acquired.ranges.is_empty() {
                        self.history.borrow_mut().on_acquired(
                            state.opening,
                            fetch.owner,
                            &acquired.ranges,
                            now.monotonic,
                        );
                        return Ok(Some(acquired));
                    }
                }
                Err(FetchError::OutOfRange { start, .. }) if offset < start => machine.on_log_start(start),
                Err(error) => return Err(error),
            }
            if machine.next_read() == Some(offset) {
                break;
            }
        }
        Ok(None)
    }

    fn read(
        &self,
        state: &State,
        offset: Offset,
        bytes_max: usize,
        isolation: Isolation,
    ) -> Result<Read, FetchError> {
        let partition = state.opening.0;
        let leader_epoch = Some(state.leader_epoch);
        let request = ReadRequest {
            partition,
            offset,
            leader_epoch,
            last_epoch: None,
            bytes_max,
            from_follower: false,
            isolation,
        };
        self.parts.replicas.read(&request, Residency::MayBlock)
    }

    async fn acknowledge(
        &self,
        state: &State,
        owner: Owner,
        leader_epoch: Option<LeaderEpoch>,
        acks: &[Ack],
    ) -> Option<Response> {
        if leader_epoch.is_some_and(|named| named != state.leader_epoch) {
            return None;
        }
        let (sequence, confirmed) = self.apply(state, owner, acks)?;
        self.until_durable(state, sequence, state::WRITE_TIMEOUT).await?;
        if acks.iter().any(|ack| ack.kind == AckKind::Renew) {
            self.parts.replicas.prove_leadership(state.opening.0, Some(state.leader_epoch)).await.ok()?;
        }
        Some(Response::Confirmed(confirmed))
    }

    /// Applies acknowledgements. Returns the write that makes them durable, and the response.
    fn apply(&self, state: &State, owner: Owner, acks: &[Ack]) -> Option<(u64, Confirmed)> {
        let now = self.now();
        let result = state.machine.borrow_mut().acknowledge(owner, acks, now);
        let error = result.as_ref().err();
        let applied =
            self.history.borrow_mut().on_acknowledged(state.opening, owner, acks, error, now.monotonic);
        Some((result.ok()?, Confirmed { token: state.opening.1, applied }))
    }

    fn state(&self, partition: TopicPartition) -> Option<Rc<State>> {
        self.states.borrow().get(&partition).cloned()
    }

    fn now(&self) -> Now {
        Now { monotonic: self.parts.clock.now(), wall_ms: self.parts.clock.wall_ms() }
    }

    /// Waits until `condition` has a result, or returns `None` after `timeout`.
    async fn until<T>(&self, timeout: Duration, mut condition: impl FnMut() -> Option<T>) -> Option<T> {
        let began = self.parts.clock.now();
        poll_fn(|_| match condition() {
            None if self.parts.clock.now().since(began) < timeout => Poll::Pending,
            result => Poll::Ready(result),
        })
        .await
    }

    async fn until_durable(&self, state: &State, sequence: u64, timeout: Duration) -> Option<()> {
        self.until(timeout, || state.machine.borrow().is_durable(sequence).then_some(())).await
    }

    /// Sends a request to the broker that handles it according to this broker's image.
    async fn call(&self, request: Request) -> Response {
        let request = transactions::Request::Queue(request);
        let Some(receiver) = request.receiver(&self.parts.images.borrow()) else { return Response::Failed };
        let number = self.history.borrow_mut().next_position();
        self.calls.borrow_mut().insert(number, None);
        self.outbox.borrow_mut().push((receiver, Packet::Request { task: 0, number, request }));
        let response = self.until(CALL_TIMEOUT, || self.calls.borrow_mut().get_mut(&number)?.take()).await;
        self.calls.borrow_mut().remove(&number);
        response.unwrap_or(Response::Failed)
    }
}

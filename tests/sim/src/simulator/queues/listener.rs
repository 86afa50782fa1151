//! Passes the workers' requests to the real `Queues`, and what those observe to the history.

use super::{
    GROUP, SharedHistory,
    rpc::{Delivered, Fetch, MemberCall, Request, Response, Session},
    starts,
};
use crate::simulator::listener::{Listener, context};
use cairn_base::{clock::Monotonic, ids::TopicPartition};
use cairn_coordinator::{
    Planted,
    share::{ShareHeartbeat, StateCall, StateCallKind, StateError, StateReply, delivery::Ack},
};
use cairn_metadata::{Command, group_config::OFFSET_RESET};
use cairn_service::{
    Context, Groups, Queues, Topics,
    queues::{
        DeadJobScope, Durable, FetchLimits, Fetched, Locks, Observation, QueueEvent, QueueOptions,
        QueueSession,
        member_sessions::{Member, OPEN, SessionError, ShareSessions},
    },
};
use std::{cell::RefCell, collections::BTreeMap, time::Duration};
use tokio::sync::mpsc;

/// A session ends this long after its last fetch, as if its connection had closed.
const SESSION_TIMEOUT: Duration = Duration::from_millis(2_500);
/// How long a Kafka member's fetch waits for records.
const MEMBER_WAIT: Duration = Duration::from_millis(300);

/// The queues of one process.
pub(in crate::simulator) struct QueueListener {
    pub(in crate::simulator) service: Queues,
    listener: Listener,
    history: SharedHistory,
    observations: RefCell<mpsc::UnboundedReceiver<Observation>>,
    /// The sessions without a fetch in flight, each with the time of its last one.
    sessions: RefCell<BTreeMap<Session, (QueueSession, Monotonic)>>,
    member_sessions: ShareSessions,
}

impl QueueListener {
    pub(in crate::simulator) fn new(
        listener: &Listener,
        groups: &Groups,
        planted: Planted,
        history: SharedHistory,
    ) -> Self {
        let (observer, observations) = mpsc::unbounded_channel();
        // Every run reaches these limits.
        let options = QueueOptions {
            review_after: Duration::from_millis(1_500),
            opens_fail_for: Duration::from_millis(400),
            writes_fail_for: Duration::from_secs(3),
            prepare_wait: Duration::from_millis(400),
            serve_timeout: Duration::from_millis(600),
            letters_max: 4,
            letters_timeout: Duration::from_secs(1),
            observer: Some(observer),
            planted,
        };
        let topics = Topics::clone(&listener.topics);
        Self {
            service: Queues::new(topics, listener.partitions.clone(), groups.clone(), options),
            listener: listener.clone(),
            history,
            observations: RefCell::new(observations),
            sessions: RefCell::default(),
            member_sessions: ShareSessions::with_planted(listener.topics.base.planted),
        }
    }

    pub(in crate::simulator) async fn serve(&self, context: &Context, request: Request) -> Response {
        let now = self.listener.now();
        self.sessions.borrow_mut().retain(|_, (_, fetched_at)| now.since(*fetched_at) < SESSION_TIMEOUT);
        let queues = &self.service;
        let response = match request {
            Request::Produce(produce) => self
                .listener
                .produce(produce.into(), None)
                .await
                .ok()
                .map(|produced| Response::Produced(produced.base_offset)),
            Request::Heartbeat(heartbeat) => {
                queues.share_heartbeat(context, GROUP, heartbeat).await.ok().map(Response::Heartbeat)
            }
            Request::Fetch(fetch) => self.fetch(fetch).await,
            Request::Acknowledge { session, lock_set, acks } => {
                self.acknowledge(session, lock_set, &acks).await
            }
            Request::MemberFetch(call) => self.fetch_as_member(call).await,
            Request::MemberAcknowledge(call, acks) => self.acknowledge_as_member(call, &acks).await,
            Request::Close(session) => self.sessions.borrow_mut().remove(&session).map(|_| Response::Done),
            Request::Reset(partition, Some(offset)) => {
                let reset = queues.reset_share_offsets(context, GROUP, [(partition, offset)].into());
                reset.await.ok().map(|()| Response::Done)
            }
            Request::Reset(partition, None) => {
                let deleted = queues.delete_share_offsets(context, GROUP, [partition.topic].into());
                deleted.await.ok().map(|_| Response::Done)
            }
            Request::Resolve(topic, resolution) => {
                let scope = DeadJobScope { topic: topic.map(str::to_owned), partition: None };
                let resolved = queues.resolve_dead_jobs(context, GROUP, &scope, &resolution).await;
                resolved.ok().map(|_| Response::Done)
            }
            Request::StartAtEnd(_, group) => {
                let set = [(OFFSET_RESET.name.to_owned(), "latest".to_owned())].into();
                let altered = self.listener.topics.base.host.propose(Command::AlterGroup {
                    group,
                    set,
                    reset: Vec::new(),
                });
                altered.await.ok().map(|_| Response::Done)
            }
            Request::Join(group, id) => {
                let topics = Some([starts::TOPIC.to_owned()].into());
                let join =
                    ShareHeartbeat { member_id: id.into(), topics, is_kafka: true, ..Default::default() };
                queues.share_heartbeat(context, &group, join).await.ok().map(Response::Heartbeat)
            }
            Request::Open(partition, group) => self.open_new(&group, partition).await,
        };
        response.unwrap_or(Response::Failed)
    }

    /// Serves another broker's calls to the coordinator.
    pub(in crate::simulator) async fn serve_calls(
        &self,
        calls: Vec<StateCall>,
    ) -> Vec<Result<StateReply, StateError>> {
        let is_write: Vec<_> = calls
            .iter()
            .map(|call| matches!(call.kind, StateCallKind::Write { .. } | StateCallKind::Update(_)))
            .collect();
        let results = self.service.serve_share_calls(calls).await;
        let fenced = results
            .iter()
            .zip(is_write)
            .filter(|(result, is_write)| *is_write && matches!(result, Err(StateError::Fenced)));
        self.history.borrow_mut().counts.fenced_writes += fenced.count() as u64;
        results
    }

    /// Hands over the observations of an event that the process has survived.
    pub(in crate::simulator) fn flush(&self) {
        // A worker's acknowledgements have been taken by now. The others return the records of a failed proof.
        let undone = self.hand_over();
        self.history.borrow_mut().counts.unproved += undone;
    }

    /// Returns the number of acknowledgements among the observations.
    fn hand_over(&self) -> u64 {
        let mut count = 0;
        while let Ok(observation) = self.observations.borrow_mut().try_recv() {
            count += u64::from(matches!(observation.event, QueueEvent::Acknowledged(..)));
            self.history.borrow_mut().observations.push(observation);
        }
        count
    }

    fn open(&self, id: Session) -> Option<QueueSession> {
        let locks = if id.is_detached { Locks::Detached } else { Locks::Session };
        self.service.queue_session(&context(), GROUP, locks).ok()
    }

    async fn open_new(&self, group: &str, partition: TopicPartition) -> Option<Response> {
        let mut session = self.service.queue_session(&context(), group, Locks::Detached).ok()?;
        session.add(&context(), partition).ok()?;
        let is_ready = session.ready(&context(), Duration::ZERO).await.ok()?;
        is_ready.then_some(Response::Done)
    }

    async fn fetch(&self, fetch: Fetch) -> Option<Response> {
        let Fetch { session: id, records_max, is_strict, bytes_max, wait } = fetch;
        let arrival = self.history.borrow_mut().next_position();
        let known = self.sessions.borrow_mut().remove(&id);
        let mut session = known.map(|(session, _)| session).or_else(|| self.open(id))?;
        session.add(&context(), id.partition).ok()?;
        let fetched =
            session.fetch(&context(), FetchLimits { records_max, is_strict, bytes_max }, wait).await;
        self.sessions.borrow_mut().insert(id, (session, self.listener.now()));
        fetch_response(arrival, fetched.ok()?)
    }

    async fn fetch_as_member(&self, call: MemberCall) -> Option<Response> {
        let arrival = self.history.borrow_mut().next_position();
        let queue = self.service.queue_session(&context(), GROUP, Locks::Session).ok()?;
        let session = self.member_sessions.open(&member(call), call.connection, queue).ok()?;
        let mut fetcher = session.fetcher.lock().await;
        fetcher.queue.add(&context(), call.partition).ok()?;
        let limits = FetchLimits { records_max: 10, is_strict: false, bytes_max: 1 << 10 };
        let fetched = fetcher.queue.fetch(&context(), limits, MEMBER_WAIT).await;
        fetch_response(arrival, fetched.ok()?)
    }

    async fn acknowledge_as_member(&self, call: MemberCall, acks: &[Ack]) -> Option<Response> {
        let durable = match self.member_sessions.advance(&member(call), call.connection, OPEN + 1) {
            Ok(session) => session.acknowledger.acknowledge(&context(), call.partition, None, acks).ok(),
            Err(SessionError::NotFound) => return Some(Response::NoSession),
            Err(_) => return None,
        };
        self.confirm(durable).await
    }

    async fn acknowledge(&self, id: Session, lock_set: Option<u64>, acks: &[Ack]) -> Option<Response> {
        let apply =
            |session: &QueueSession| session.acknowledge(&context(), id.partition, lock_set, acks).ok();
        let durable = match id.is_detached {
            true => self.open(id).and_then(|session| apply(&session)),
            false => self.sessions.borrow().get(&id).and_then(|(session, _)| apply(session)),
        };
        self.confirm(durable).await
    }

    /// Shows the latest acknowledgements to the history, and waits until they are durable.
    async fn confirm(&self, durable: Option<Durable>) -> Option<Response> {
        self.hand_over();
        let confirmed = self.history.borrow_mut().take_observations();
        durable?.wait().await.ok()?;
        confirmed.map(Response::Confirmed)
    }
}

/// A crash discards the observations of its event, but that event's write may have reached the disk.
impl Drop for QueueListener {
    fn drop(&mut self) {
        while let Ok(observation) = self.observations.get_mut().try_recv() {
            self.history.borrow_mut().on_unsurvived(&observation);
        }
    }
}

fn member(call: MemberCall) -> Member {
    Member { principal: String::new(), group: GROUP.into(), id: call.member.into() }
}

/// Converts the result of a fetch from one partition.
fn fetch_response(arrival: u64, mut fetched: Vec<Fetched>) -> Option<Response> {
    let Some(fetched) = fetched.pop() else { return Some(Response::Done) };
    let cairn_service::queues::Delivered { lock_set, batches, ranges, .. } = fetched.outcome.ok()?;
    Some(Response::Delivered(Delivered { arrival, lock_set, batches, ranges }))
}

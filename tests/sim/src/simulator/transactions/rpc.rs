//! The messages of the transactional workload, and a client's access to time and the network.

use super::{
    History,
    peers::{PeerRequest, PeerResponse},
};
use crate::simulator::{
    event::{Incarnation, Produce},
    queues,
};
use cairn_base::ids::{BrokerId, Offset, PartitionIndex, TopicPartition};
use cairn_coordinator::{
    CommittedOffsets, CoordinatorError, OFFSETS_TOPIC, StableOffsets,
    group::{JoinRequest, Joined, SyncRequest, Synced},
    groups::MemberRef,
    native::{AssignmentUpdate, ConsumerHeartbeat, ConsumerUpdate, NativeHeartbeat},
    transaction::{self, Identity, TRANSACTION_TOPIC, TransactionError},
};
use cairn_metadata::ClusterState;
use cairn_replication::{FetchError, OffsetLookup, ProduceError, Produced, Read, TransactionalWriter};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use std::{
    cell::{RefCell, RefMut},
    future::poll_fn,
    ops::Range,
    rc::Rc,
    task::Poll,
    time::Duration,
};

/// A message of this workload. The network may lose, delay and duplicate it.
#[derive(Clone, Debug)]
pub(in crate::simulator) enum Packet {
    Request {
        task: usize,
        number: u64,
        request: Request,
    },
    Response {
        number: u64,
        response: Response,
    },
    /// A call between brokers. Its result is ignored if the calling process has exited.
    Call {
        incarnation: Incarnation,
        number: u64,
        call: PeerRequest,
    },
    Result {
        incarnation: Incarnation,
        number: u64,
        result: PeerResponse,
    },
    /// A call or a result that crosses two links.
    Relayed {
        origin: BrokerId,
        target: BrokerId,
        packet: Box<Packet>,
    },
}

#[derive(Clone, Debug)]
pub(in crate::simulator) enum Request {
    Transaction(String, transaction::Request),
    Produce(Produce, TransactionalWriter),
    /// A `read_committed` fetch.
    Fetch(TopicPartition, Offset),
    DeleteRecords(TopicPartition),
    Latest(TopicPartition),
    /// Commits offsets: in the named producer's transaction, or at once.
    Commit {
        group: &'static str,
        member: MemberRef,
        producer: Option<(String, Identity, bool)>,
        offsets: CommittedOffsets,
    },
    StableOffsets,
    Join(JoinRequest),
    Sync(SyncRequest),
    ClassicHeartbeat(MemberRef),
    NativeHeartbeat(NativeHeartbeat),
    ConsumerHeartbeat(ConsumerHeartbeat),
    Queue(queues::Request),
}

#[derive(Clone, Debug)]
pub(in crate::simulator) enum Response {
    Transaction(Result<Identity, TransactionError>),
    Produced(Result<Produced, ProduceError>),
    Fetched(Result<Read, FetchError>),
    Latest(Result<OffsetLookup, FetchError>),
    /// Also has the members that believed that they held the offsets' partitions when the request arrived.
    Committed(Result<Vec<String>, CoordinatorError>),
    StableOffsets(Result<StableOffsets, CoordinatorError>),
    Joined(Result<Joined, CoordinatorError>),
    Synced(Result<Synced, CoordinatorError>),
    ClassicHeartbeat(Result<(), CoordinatorError>),
    NativeHeartbeat(Result<AssignmentUpdate, CoordinatorError>),
    ConsumerHeartbeat(Result<ConsumerUpdate, CoordinatorError>),
    Queue(queues::Response),
}

impl Request {
    /// How often a client sends the request to another broker that believes it is the leader. The requests that such a
    /// broker could respond to from memory go there most often.
    pub(super) fn return_probability(&self) -> f64 {
        match self {
            Self::Transaction(_, transaction::Request::End { .. }) | Self::Latest(_) => 0.6,
            Self::StableOffsets | Self::Queue(_) => 0.3,
            Self::Transaction(..) => 0.02,
            _ => 0.1,
        }
    }

    /// Returns the broker that handles the request, according to `image`.
    pub(in crate::simulator) fn receiver(&self, image: &ClusterState) -> Option<BrokerId> {
        let record = match self {
            // The topic has two partitions, and the multiplier of the hash is odd.
            Self::Transaction(id, _) => {
                let shard = id.bytes().map(u32::from).sum::<u32>() % 2;
                image.topic_by_name(TRANSACTION_TOPIC)?.partition(PartitionIndex(shard))
            }
            Self::Produce(Produce { partition, .. }, _)
            | Self::Fetch(partition, _)
            | Self::Latest(partition)
            | Self::DeleteRecords(partition) => image.partition(*partition),
            Self::Queue(request) if let Some(partition) = request.partition() => image.partition(partition),
            _ => image.topic_by_name(OFFSETS_TOPIC)?.partition(PartitionIndex(0)),
        };
        record?.leader
    }
}

/// One task's access to the simulation. A task waits for one thing at a time.
#[derive(Clone)]
pub(in crate::simulator) struct Port {
    state: Rc<RefCell<PortState>>,
    history: Rc<RefCell<History>>,
}

struct PortState {
    random: ChaCha8Rng,
    wake_at: Duration,
    /// The number of the last request.
    number: u64,
    is_awaiting_response: bool,
    sent: Option<(Request, bool)>,
    response: Option<Response>,
}

impl Port {
    pub(super) fn new(random: ChaCha8Rng, history: Rc<RefCell<History>>) -> Self {
        let state = PortState {
            random,
            wake_at: Duration::ZERO,
            number: 0,
            is_awaiting_response: false,
            sent: None,
            response: None,
        };
        Self { state: Rc::new(RefCell::new(state)), history }
    }

    /// Takes a response or a timer event. Returns whether it ends the task's wait.
    pub(super) fn accept(&self, packet: Option<Packet>) -> bool {
        let mut state = self.state.borrow_mut();
        match packet {
            Some(Packet::Response { number, response })
                if number == state.number && state.is_awaiting_response =>
            {
                state.response = Some(response);
                true
            }
            Some(_) => false,
            None => self.now() >= state.wake_at,
        }
    }

    /// Returns when the task must be polled again, and its new request.
    pub(super) fn take_actions(&self) -> (Duration, Option<(u64, Request, bool)>) {
        let mut state = self.state.borrow_mut();
        let number = state.number;
        (state.wake_at, state.sent.take().map(|(request, is_direct)| (number, request, is_direct)))
    }

    /// Fails the new request soon, like a refused connection. Returns when the task must be polled again.
    pub(super) fn refuse(&self) -> Duration {
        let wake_at = self.now() + Duration::from_millis(20);
        self.state.borrow_mut().wake_at = wake_at;
        wake_at
    }

    pub(in crate::simulator) fn history(&self) -> RefMut<'_, History> {
        self.history.borrow_mut()
    }

    pub(in crate::simulator) fn now(&self) -> Duration {
        self.history.borrow().now()
    }

    pub(in crate::simulator) fn chance(&self, probability: f64) -> bool {
        self.state.borrow_mut().random.random_bool(probability)
    }

    pub(in crate::simulator) fn pick(&self, range: Range<u64>) -> u64 {
        self.state.borrow_mut().random.random_range(range)
    }

    pub(in crate::simulator) async fn sleep_ms(&self, range: Range<u64>) {
        self.wait(Duration::from_millis(self.pick(range))).await;
    }

    /// Sends a request and returns its response, or `None` after `timeout`. A *direct* request arrives at once or never, for
    /// protocols that do not survive a delayed one.
    pub(in crate::simulator) async fn call(
        &self,
        request: Request,
        is_direct: bool,
        timeout: Duration,
    ) -> Option<Response> {
        {
            let mut state = self.state.borrow_mut();
            state.number += 1;
            state.sent = Some((request, is_direct));
            state.is_awaiting_response = true;
        }
        self.wait(timeout).await;
        let mut state = self.state.borrow_mut();
        state.is_awaiting_response = false;
        state.response.take()
    }

    /// Returns at the task's next poll, which [`Port::accept`] allows.
    async fn wait(&self, timeout: Duration) {
        self.state.borrow_mut().wake_at = self.now() + timeout;
        let mut has_waited = false;
        poll_fn(|_| if std::mem::replace(&mut has_waited, true) { Poll::Ready(()) } else { Poll::Pending })
            .await;
    }
}

//! All events and messages of the simulation. They are plain values, so the event queue holds all pending activity.

use super::{network::ConnectionId, tiering::StoreRequest, transactions::Packet};
use bytes::Bytes;
use cairn_base::ids::{BrokerEpoch, BrokerId, LeaderEpoch, MetadataIndex, Offset, TopicPartition};
use cairn_metadata::{Command, Delays, Heartbeat, InboundLinks};
use cairn_replication::{
    Acks, DeleteRecordsError, FetchError, ImportRequest, Imported, OffsetLookup, OffsetQuery, ProduceError,
    ProduceRequest, Produced, Read, ReadRequest,
    stream::{Push, Report},
};
use cairn_service::ImportError;
use std::fmt;

/// A network endpoint.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Endpoint {
    Broker(BrokerId),
    Client(usize),
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Broker(broker) => write!(f, "b{broker}"),
            Self::Client(client) => write!(f, "c{client}"),
        }
    }
}

impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A broker's incarnation number, counted from 1 on each machine.
pub(super) type Incarnation = u32;

/// A batch for a partition.
#[derive(Clone, Debug)]
pub(super) struct Produce {
    pub(super) partition: TopicPartition,
    pub(super) leader_epoch: Option<LeaderEpoch>,
    pub(super) acks: Acks,
    pub(super) batch: Bytes,
}

impl From<Produce> for ProduceRequest {
    fn from(Produce { partition, leader_epoch, acks, batch }: Produce) -> Self {
        Self { partition, leader_epoch, acks, batch }
    }
}

/// A client request.
#[derive(Clone, Debug)]
pub(super) enum Request {
    Produce(Produce),
    /// A batch whose first record must get this offset.
    ProduceAt(Produce, Offset),
    Fetch(ReadRequest),
    Latest(TopicPartition),
    Lookup(TopicPartition, OffsetQuery, LeaderEpoch),
    DeleteRecords(TopicPartition, Option<Offset>),
    Import(Box<ImportRequest>),
}

/// A broker's response.
#[derive(Clone, Debug)]
pub(super) enum Response {
    Produced(Result<Produced, ProduceError>),
    Fetched(Result<Read, FetchError>),
    Latest(Result<OffsetLookup, FetchError>),
    Lookup(OffsetQuery, Result<OffsetLookup, FetchError>),
    Deleted(Result<Offset, DeleteRecordsError>),
    Imported(Result<Imported, ImportError>),
}

/// A message on a connection.
#[derive(Clone, Debug)]
pub(super) enum Message {
    /// A request, with the number that the client gave it.
    Request(u64, Request),
    /// The response to the request with this number.
    Response(u64, Response),
    /// The first message on a replication stream. It identifies the follower and its broker epoch.
    Hello { follower: BrokerId, epoch: BrokerEpoch },
    /// A broker's heartbeat to the controller.
    Heartbeat(Heartbeat, InboundLinks, Delays),
    /// A follower's message to its leader.
    Report(Report),
    /// A leader's message to a follower.
    Pushes(Vec<Push>),
}

/// A message that is sent without a connection.
#[derive(Clone, Debug)]
pub(super) enum Datagram {
    /// A command for the quorum. `incarnation` identifies the process that awaits the response. A controller's command is
    /// valid only in its own term.
    Propose { incarnation: Incarnation, number: u64, term: Option<u64>, command: Box<Command> },
    /// The response, which is ignored if the proposing process has exited.
    Proposed { incarnation: Incarnation, number: u64, response: super::proposals::ProposalResult },
    /// The quorum's commit index.
    Committed(MetadataIndex),
    /// A message of the transactional workload.
    Coordination(Packet),
}

/// A broker's background work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Work {
    /// The journal writes and syncs a commit group.
    Commit,
    /// Storage maintenance, such as checkpoints and retention.
    Maintain,
    /// Periodic work: heartbeats, retries and the controller.
    Tick,
    /// The broker applies its newest image.
    Apply,
    /// The broker's tasks run, after the timer with this number has fired.
    Wake(Option<u64>),
}

/// A simulation event.
#[derive(Debug)]
pub(super) enum Event {
    /// A message arrives.
    Message { connection: ConnectionId, to: Endpoint, message: Message },
    /// An endpoint detects that its connection is lost.
    Disconnected { connection: ConnectionId, at: Endpoint },
    /// A datagram arrives.
    Datagram { from: Endpoint, to: BrokerId, datagram: Datagram },
    /// A broker runs background work, if this incarnation is still running.
    Work { broker: BrokerId, incarnation: Incarnation, work: Work },
    /// A broker repairs its corrupt replicas, if this incarnation is still running.
    Repair { broker: BrokerId, incarnation: Incarnation },
    /// A machine that is down starts its broker.
    Start(BrokerId),
    /// A broker finishes its controlled shutdown, if this incarnation is still running.
    Stop { broker: BrokerId, incarnation: Incarnation },
    /// A client takes its next step.
    Client(usize),
    /// A task of a transactional client receives a response, or else its timer fires.
    Task(usize, Option<Box<Packet>>),
    /// The voters check whether they have a leader.
    Election,
    /// The operator performs an administrative action.
    Administration,
    /// The nemesis injects the next fault.
    Fault,
    /// The operator copies a broker's directory, or the copy takes its next step.
    Copy,
    /// A request reaches the object store.
    Store(Box<StoreRequest>),
    /// The condition of the object store changes.
    StoreFault,
}

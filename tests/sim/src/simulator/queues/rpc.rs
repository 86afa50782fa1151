//! The messages of the queue workload. They travel like those of the transactional workload.

use crate::simulator::{
    event::Produce,
    transactions::{self, Port},
};
use bytes::Bytes;
use cairn_base::ids::{Offset, TopicPartition};
use cairn_coordinator::share::{
    ShareHeartbeat, ShareUpdate, Token,
    delivery::{Ack, AckKind, AcquiredRange, Resolution},
};
use std::{fmt, time::Duration};

/// After this long, a client gives up a request.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_millis(900);

#[derive(Clone, Debug)]
pub(in crate::simulator) enum Request {
    /// Appends jobs outside a transaction.
    Produce(Produce),
    Heartbeat(ShareHeartbeat),
    Fetch(Fetch),
    Acknowledge {
        session: Session,
        lock_set: Option<u64>,
        acks: Vec<Ack>,
    },
    /// Opens a new share session for a Kafka member, and fetches in it.
    MemberFetch(MemberCall),
    /// The second request in that session.
    MemberAcknowledge(MemberCall, Vec<Ack>),
    /// Closes a session, which releases its locks.
    Close(Session),
    /// Moves the group to an offset, or else deletes its state.
    Reset(TopicPartition, Option<Offset>),
    /// Redrives or discards dead jobs, in one topic or in all.
    Resolve(Option<&'static str>, Resolution),
    /// Has the partition's leader set a new group to `latest`.
    StartAtEnd(TopicPartition, String),
    /// Joins a new group as a Kafka member with this id.
    Join(String, &'static str),
    /// Opens a new group's state in a partition, as its first fetch does.
    Open(TopicPartition, String),
}

/// A worker's session with the leader of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::simulator) struct Session {
    pub(super) partition: TopicPartition,
    pub(super) number: u64,
    /// Whether its locks outlive it, like those of an HTTP worker.
    pub(super) is_detached: bool,
}

/// The sender of a request in a Kafka member's share session, and the partition that the request names.
#[derive(Clone, Copy, Debug)]
pub(in crate::simulator) struct MemberCall {
    pub(super) member: &'static str,
    pub(super) connection: u64,
    pub(super) partition: TopicPartition,
}

#[derive(Clone, Copy, Debug)]
pub(in crate::simulator) struct Fetch {
    pub(super) session: Session,
    pub(super) records_max: usize,
    pub(super) is_strict: bool,
    pub(super) bytes_max: usize,
    pub(super) wait: Duration,
}

#[derive(Clone, Debug)]
pub(in crate::simulator) enum Response {
    /// A request without a result has succeeded, or a fetch has found no records.
    Done,
    /// The request has failed, or its outcome is unknown.
    Failed,
    /// The broker has not found the member's share session.
    NoSession,
    Produced(Offset),
    Heartbeat(ShareUpdate),
    Delivered(Delivered),
    Confirmed(Confirmed),
}

/// Acquired records. Only the checks use `arrival`.
#[derive(Clone)]
pub(in crate::simulator) struct Delivered {
    /// When the fetch reached the leader, as a position in the history.
    pub(super) arrival: u64,
    pub(super) lock_set: u64,
    pub(super) batches: Bytes,
    pub(super) ranges: Vec<AcquiredRange>,
}

impl Delivered {
    /// Returns the offset and delivery count of each record.
    pub(super) fn records(&self) -> impl Iterator<Item = (Offset, u16)> {
        self.ranges
            .iter()
            .flat_map(|range| offsets(range.first, range.last).map(|at| (at, range.delivery_count)))
    }
}

impl fmt::Debug for Delivered {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} in {}", self.ranges, self.lock_set)
    }
}

/// Successful acknowledgements, each with the delivery count of its lock.
#[derive(Clone, Debug)]
pub(in crate::simulator) struct Confirmed {
    pub(super) token: Token,
    /// When the leader applied them, as a position in the history.
    pub(super) position: u64,
    pub(super) applied: Vec<(Offset, AckKind, u16)>,
}

impl Request {
    /// Returns the partition whose leader handles the request, or `None` for the group's coordinator.
    pub(in crate::simulator) fn partition(&self) -> Option<TopicPartition> {
        match self {
            Self::Produce(produce) => Some(produce.partition),
            Self::Fetch(Fetch { session, .. }) | Self::Acknowledge { session, .. } | Self::Close(session) => {
                Some(session.partition)
            }
            Self::MemberFetch(call) | Self::MemberAcknowledge(call, _) => Some(call.partition),
            Self::StartAtEnd(partition, _) | Self::Open(partition, _) => Some(*partition),
            Self::Heartbeat(_) | Self::Reset(..) | Self::Resolve(..) | Self::Join(..) => None,
        }
    }

    /// Sends the request from a client and returns the response.
    pub(super) async fn send(self, port: &Port) -> Response {
        self.send_within(port, CALL_TIMEOUT).await
    }

    /// Like [`Self::send`], with another timeout.
    pub(super) async fn send_within(self, port: &Port, timeout: Duration) -> Response {
        match port.call(transactions::Request::Queue(self), false, timeout).await {
            Some(transactions::Response::Queue(response)) => response,
            _ => Response::Failed,
        }
    }
}

/// Returns the offsets from `first` to `last`, inclusive.
pub(super) fn offsets(first: Offset, last: Offset) -> impl Iterator<Item = Offset> {
    (first.get()..=last.get()).map(Offset)
}

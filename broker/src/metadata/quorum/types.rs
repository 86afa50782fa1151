//! What the quorum's library is told of us: the kinds of its entries, members and snapshots. One term has one leader.

mod async_runtime;

use super::super::{ClusterState, Voter};
use bytes::Bytes;
use openraft::{CommittedLeaderId, impls::OneshotResponder};

/// A metadata directory, at random when it begins to take part. A broker whose disk was wiped comes back as another node.
pub(in crate::metadata) type NodeId = u64;
pub(in crate::metadata) type LogId = openraft::LogId<NodeId>;
pub(in crate::metadata) type Vote = openraft::Vote<NodeId>;
pub(in crate::metadata) type Entry = openraft::Entry<Types>;
pub(in crate::metadata) type Membership = openraft::Membership<NodeId, Voter>;
pub(in crate::metadata) type StoredMembership = openraft::StoredMembership<NodeId, Voter>;
pub(in crate::metadata) type SnapshotMeta = openraft::SnapshotMeta<NodeId, Voter>;
pub(in crate::metadata) type Snapshot = openraft::Snapshot<Types>;
pub(in crate::metadata) type Raft = openraft::Raft<Types>;
pub(in crate::metadata) type StorageError = openraft::StorageError<NodeId>;

/// The types, as the library wants them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::metadata) struct Types;

impl openraft::RaftTypeConfig for Types {
    type D = Group;
    // Whoever proposed hears from the state machine.
    type R = ();
    type NodeId = NodeId;
    type Node = Voter;
    type Entry = Entry;
    type SnapshotData = ClusterState;
    type AsyncRuntime = async_runtime::LongTimeouts;
    type Responder = OneshotResponder<Types>;
}

/// Which proposal: a number, and the process life that counts them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(in crate::metadata) struct ProposalId {
    pub(in crate::metadata) life: u64,
    pub(in crate::metadata) number: u64,
}

/// A command on its way into the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::metadata) struct Proposed {
    pub(in crate::metadata) id: ProposalId,
    /// As [`Command::encode`](super::super::Command) writes it.
    pub(in crate::metadata) command: Bytes,
}

/// Commands that were proposed together: one entry, one sync.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::metadata) struct Group {
    /// The only term in which it counts. In an entry of another term it does nothing: so nobody's proposal is taken twice.
    pub(in crate::metadata) term: u64,
    pub(in crate::metadata) commands: Vec<Proposed>,
}

/// The name of an entry.
pub(in crate::metadata) fn log_id(term: u64, index: u64) -> LogId {
    LogId::new(CommittedLeaderId::new(term, 0), index)
}

/// The index behind this one; 0 before the first.
pub(in crate::metadata) fn next_index(last: Option<&LogId>) -> u64 {
    last.map_or(0, |last| last.index + 1)
}

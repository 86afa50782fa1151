//! The openraft type configuration: entries, members and snapshots. Each term has at most one leader.

mod async_runtime;

use super::super::{ClusterState, Voter};
use bytes::Bytes;
use openraft::{CommittedLeaderId, impls::OneshotResponder};

/// Identifies a metadata directory, and is chosen at random when it first joins. A broker whose disk was wiped returns
/// as a different node.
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

/// The type configuration for openraft.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::metadata) struct Types;

impl openraft::RaftTypeConfig for Types {
    type D = Group;
    // Proposers get their outcome from the state machine.
    type R = ();
    type NodeId = NodeId;
    type Node = Voter;
    type Entry = Entry;
    type SnapshotData = ClusterState;
    type AsyncRuntime = async_runtime::LongTimeouts;
    type Responder = OneshotResponder<Types>;
}

/// Identifies a proposal by the proposer's incarnation and a sequence number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(in crate::metadata) struct ProposalId {
    pub(in crate::metadata) life: u64,
    pub(in crate::metadata) number: u64,
}

/// A proposed command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::metadata) struct Proposed {
    pub(in crate::metadata) id: ProposalId,
    /// As [`Command::encode`](super::super::Command) writes it.
    pub(in crate::metadata) command: Bytes,
}

/// Commands that were proposed together: one entry, one sync.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::metadata) struct Group {
    /// The only term in which the group is valid. In an entry of another term it has no effect, so no proposal is
    /// applied twice.
    pub(in crate::metadata) term: u64,
    pub(in crate::metadata) commands: Vec<Proposed>,
}

/// Builds the log id of an entry.
pub(in crate::metadata) fn log_id(term: u64, index: u64) -> LogId {
    LogId::new(CommittedLeaderId::new(term, 0), index)
}

/// The index after `last`, or 0 for an empty log.
pub(in crate::metadata) fn next_index(last: Option<&LogId>) -> u64 {
    last.map_or(0, |last| last.index + 1)
}

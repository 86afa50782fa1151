//! The openraft type configuration: entries, members and snapshots. Each term has at most one leader.

mod async_runtime;

use crate::Voter;
use bytes::Bytes;
use cairn_metadata::ClusterState;
use openraft::{CommittedLeaderId, impls::OneshotResponder};

/// Identifies a metadata directory, and is chosen at random when it first joins. A broker whose disk was wiped returns
/// as a different node.
pub(crate) type NodeId = u64;
pub(crate) type LogId = openraft::LogId<NodeId>;
pub(crate) type Vote = openraft::Vote<NodeId>;
pub(crate) type Entry = openraft::Entry<Types>;
pub(crate) type Membership = openraft::Membership<NodeId, Voter>;
pub(crate) type StoredMembership = openraft::StoredMembership<NodeId, Voter>;
pub(crate) type SnapshotMeta = openraft::SnapshotMeta<NodeId, Voter>;
pub(crate) type Snapshot = openraft::Snapshot<Types>;
pub(crate) type Raft = openraft::Raft<Types>;
pub(crate) type StorageError = openraft::StorageError<NodeId>;

/// The type configuration for openraft.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Types;

impl openraft::RaftTypeConfig for Types {
    type D = CommandBatch;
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
pub(crate) struct ProposalId {
    pub(crate) incarnation: u64,
    pub(crate) number: u64,
}

/// A proposed command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Proposed {
    pub(crate) id: ProposalId,
    /// As [`Command::encode`](cairn_metadata::Command) writes it.
    pub(crate) command: Bytes,
}

/// Commands that were proposed together: one entry, one sync.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct CommandBatch {
    /// The only term in which the group is valid. In an entry of another term it has no effect, so no proposal is
    /// applied twice.
    pub(crate) term: u64,
    pub(crate) commands: Vec<Proposed>,
}

/// Builds the log id of an entry.
pub(crate) fn log_id(term: u64, index: u64) -> LogId {
    LogId::new(CommittedLeaderId::new(term, 0), index)
}

/// The index after `last`, or 0 for an empty log.
pub(crate) fn next_index(last: Option<&LogId>) -> u64 {
    last.map_or(0, |last| last.index + 1)
}

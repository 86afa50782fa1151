//! The openraft type configuration: entries, members and snapshots. Each term has at most one leader.

use crate::Voter;
use bytes::Bytes;
use cairn_metadata::ClusterState;
use openraft::vote::leader_id_std::{CommittedLeaderId, LeaderId};
use std::fmt;

/// Identifies a metadata directory, and is chosen at random when it first joins. A broker whose disk was wiped returns
/// as a different node.
pub(crate) type NodeId = u64;
pub(crate) type LogId = openraft::LogId<CommittedTerm>;
pub(crate) type Vote = openraft::Vote<LeaderId<u64, NodeId>>;
pub(crate) type Payload = openraft::EntryPayload<CommandBatch, Membership>;
pub(crate) type Entry = openraft::Entry<CommittedTerm, Payload>;
pub(crate) type Membership = openraft::Membership<NodeId, Voter>;
pub(crate) type StoredMembership = openraft::StoredMembership<CommittedTerm, Membership>;
pub(crate) type SnapshotMeta = openraft::SnapshotMeta<CommittedTerm, Membership>;
pub(crate) type Snapshot = openraft::Snapshot<CommittedTerm, Membership, SnapshotData>;
type CommittedTerm = CommittedLeaderId<u64>;

openraft::declare_raft_types!(
    /// The type configuration for openraft. `R` is empty, because proposers get their outcome from the state machine.
    pub(crate) Types:
        D = CommandBatch,
        R = (),
        NodeId = NodeId,
        Node = Voter,
        LeaderId = LeaderId<u64, NodeId>,
);

/// What a snapshot holds besides its log position and membership.
#[derive(Clone, Debug)]
pub(crate) struct SnapshotData {
    pub(crate) state: ClusterState,
    pub(crate) checksum: Option<u32>,
}

/// Identifies a state by its last entry and the running checksum of its commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Fingerprint {
    pub(crate) last: LogId,
    pub(crate) checksum: u32,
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

impl fmt::Display for CommandBatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} commands for term {}", self.commands.len(), self.term)
    }
}

/// Builds the log id of an entry.
pub(crate) fn log_id(term: u64, index: u64) -> LogId {
    LogId::new(CommittedLeaderId::new(term), index)
}

/// The index after `last`, or 0 for an empty log.
pub(crate) fn next_index(last: Option<&LogId>) -> u64 {
    last.map_or(0, |last| last.index + 1)
}

//! A position in the Raft log: the last entry that a state includes, and the membership at that entry.

use super::types::{LogId, Membership, StoredMembership, log_id};
use crate::Voter;
use cairn_metadata::snapshot::StoredPosition;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The log position as stored in a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct LogPosition {
    index: u64,
    term: u64,
    /// The entry that set the membership.
    members_index: u64,
    members_term: u64,
    /// The voting nodes. There are two sets during a membership change.
    voters: Vec<BTreeSet<u64>>,
    /// All nodes, including learners.
    nodes: BTreeMap<u64, Voter>,
    /// The running checksum of the applied commands. Absent below feature level 6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    checksum: Option<u32>,
}

impl LogPosition {
    pub(crate) fn new(last: LogId, members: &StoredMembership, checksum: Option<u32>) -> Self {
        let at = members.log_id().unwrap_or(log_id(0, 0));
        Self {
            index: last.index,
            term: last.leader_id.term,
            members_index: at.index,
            members_term: at.leader_id.term,
            voters: members.membership().get_joint_config().clone(),
            nodes: members.nodes().map(|(node, voter)| (*node, voter.clone())).collect(),
            checksum,
        }
    }

    pub(crate) fn index(&self) -> u64 {
        self.index
    }

    pub(crate) fn checksum(&self) -> Option<u32> {
        self.checksum
    }

    pub(crate) fn last(&self) -> LogId {
        log_id(self.term, self.index)
    }

    pub(crate) fn members(&self) -> StoredMembership {
        if self.voters.is_empty() {
            return StoredMembership::default();
        }
        let Ok(membership) = Membership::new(self.voters.clone(), self.nodes.clone()) else {
            panic!("every voter of a valid position has a node: {self:?}");
        };
        StoredMembership::new(Some(log_id(self.members_term, self.members_index)), membership)
    }
}

impl StoredPosition for LogPosition {
    fn is_valid(&self) -> bool {
        let limit = 1 << 62;
        let terms = self.term < i32::MAX as u64 && self.members_term <= self.term;
        let are_known = |voters: &BTreeSet<u64>| voters.iter().all(|node| self.nodes.contains_key(node));
        terms
            && self.index < limit
            && self.members_index <= self.index
            && self.voters.iter().all(|voters| !voters.is_empty() && are_known(voters))
    }
}

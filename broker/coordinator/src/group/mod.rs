//! One consumer group of the classic protocol, as a pure state machine. Takes requests, the time and write results;
//! returns responses and writes to perform. Uses no clock, lock or task.
//!
//! ```text
//!          join                 all joined, or timeout             leader's sync is written
//!  Empty ───────► Preparing ─────────────────────────► Completing ─────────────────────────► Stable
//!    ▲               ▲  │ no members                       │ join, leave, timeout              │
//!    └───────────────┼──┘                                  ▼                                   │
//!                    └─────────────────────────────────────┴───────────────────────────────────┘
//! ```
//!
//! Invariants:
//! * The generation only increases, and a request from another generation changes nothing (fencing).
//! * Every pending request gets exactly one response, either a result or an error.
//! * An assignment, or a static member's new id, is sent only after it is durable. A coordinator that reloads the group
//!   therefore knows everything that its members know.

mod absences;
mod describe;
mod join;
mod leave;
mod member;
mod sync;
#[cfg(test)]
mod tests;
mod timeouts;

pub(crate) use absences::Absences;
pub use describe::{DescribedMember, Description, GroupKind};
pub use join::{JoinRequest, Joined, JoinedMember};
pub use leave::LeavingMember;
pub use member::Member;
pub(crate) use member::MemberIdentity;
pub use sync::{SyncRequest, Synced};

use crate::memory::{MEMBER_BYTES, release_if_empty};
use absences::Stored;
use bytes::Bytes;
use cairn_base::clock::Monotonic;
use cairn_metadata::group_config;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use thiserror::Error;

/// Lower bound on the rebalance timeout, whatever the members request.
const REBALANCE_TIMEOUT_MIN: Duration = Duration::from_millis(100);

/// Limits that apply to every group.
#[derive(Clone, Debug)]
pub struct GroupOptions {
    /// The shortest session timeout that a member may request.
    pub session_timeout_min: Duration,
    /// The longest session timeout that a member may request.
    pub session_timeout_max: Duration,
    /// How long an empty group waits for more members after the first one.
    pub initial_rebalance_delay: Duration,
    /// Maximum number of members in one group.
    pub members_max: usize,
    /// The session timeout of KIP-848 members, unless their group's settings have one.
    pub consumer_session_timeout: Duration,
    /// The heartbeat interval of KIP-848 members, unless their group's settings have one.
    pub consumer_heartbeat_interval: Duration,
    /// The planted bug to enable.
    pub planted: crate::Planted,
}

impl Default for GroupOptions {
    fn default() -> Self {
        Self {
            session_timeout_min: Duration::from_secs(6),
            session_timeout_max: Duration::from_secs(30 * 60),
            initial_rebalance_delay: Duration::from_secs(3),
            members_max: 10_000,
            consumer_session_timeout: group_config::SESSION_TIMEOUT.default_duration(),
            consumer_heartbeat_interval: group_config::HEARTBEAT_INTERVAL.default_duration(),
            planted: crate::Planted::default(),
        }
    }
}

/// A partition assignment strategy that a member supports, with the member's metadata for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assignor {
    /// The strategy's name, for example `range`.
    pub name: String,
    /// Passed to the group leader. The coordinator reads only the topic names from it.
    pub metadata: Bytes,
}

/// Identifies a request that is waiting for its response. The caller chooses the numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Waiter(pub u64);

/// An action for the caller to perform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// Respond to a join request.
    Joined(Waiter, Result<Joined, GroupError>),
    /// Respond to a sync request.
    Synced(Waiter, Result<Synced, GroupError>),
    /// Write [`Group::to_store`], then call [`Group::on_written`] with this generation.
    Write(i32),
    /// Write [`Group::to_store`], then call [`Group::on_replaced`] with this waiter.
    WriteReplaced(Waiter),
}

/// Why a group rejected a request of the classic protocol, or a request for offsets.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum GroupError {
    /// The session timeout is outside the allowed range.
    #[error("the session timeout must be between {min:?} and {max:?}")]
    InvalidSessionTimeout {
        /// The shortest allowed timeout.
        min: Duration,
        /// The longest allowed timeout.
        max: Duration,
    },
    /// The member id is not in the group.
    #[error("unknown group member: rejoin without a member id")]
    UnknownMember,
    /// The client must rejoin with this member id (KIP-394).
    #[error("rejoin with the member id {0}")]
    MemberIdRequired(String),
    /// Another client with the same instance id has replaced this member.
    #[error("another member has taken over this group instance id")]
    FencedInstance,
    /// The protocol type differs from the group's, or no assignor is supported by all members.
    #[error("the member's protocol type or assignors are incompatible with the group's")]
    InconsistentProtocol,
    /// A rebalance is in progress and the member must rejoin.
    #[error("the group is rebalancing: rejoin the group")]
    RebalanceInProgress,
    /// The request is from another generation.
    #[error("illegal generation: the group is at generation {current}")]
    IllegalGeneration {
        /// The group's current generation.
        current: i32,
    },
    /// A KIP-848 member's epoch does not allow the request.
    #[error("stale member epoch, or the partition is not assigned to the member: its epoch is {current}")]
    StaleMemberEpoch {
        /// The member's current epoch.
        current: i32,
    },
    /// The group has reached its size limit.
    #[error("the group is full: the limit is {max} members")]
    Full {
        /// Maximum number of members.
        max: usize,
    },
    /// The members' total assignor metadata would exceed the limit.
    #[error("the total assignor metadata of the group's members would exceed the limit of {max} bytes")]
    MetadataTooLarge {
        /// The limit in bytes.
        max: usize,
    },
    /// The write of the group's state failed.
    #[error("the coordinator could not write the group's state")]
    NotWritten,
}

/// The state of the rebalance protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The group has no members.
    Empty,
    /// Waiting for members to join, until `until`. `initial` is set in the first rebalance of an empty group, which is
    /// extended up to `deadline_max` while new members keep arriving.
    Preparing { until: Monotonic, initial: Option<InitialRebalance> },
    /// Waiting for the leader's assignment, until `until`, and then for its write.
    Completing { until: Monotonic, is_writing: bool },
    /// The generation's assignment is durable.
    Stable,
}

/// State of the first rebalance of an empty group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct InitialRebalance {
    deadline_max: Monotonic,
    has_new_member: bool,
}

/// The state machine of one classic group. See the module documentation.
#[derive(Clone, Debug)]
pub(crate) struct Group {
    options: GroupOptions,
    phase: Phase,
    generation: i32,
    protocol_type: Option<String>,
    /// The chosen assignor of this generation.
    protocol: Option<String>,
    leader: Option<String>,
    members: BTreeMap<String, Member>,
    /// Member ids that were issued but have not joined yet, each with its deadline.
    pending: BTreeMap<String, Monotonic>,
    /// Join responses for replaced static members. Each is held until that member's new id is durable.
    replaced: BTreeMap<Waiter, Joined>,
    stored: Stored,
}

impl Group {
    /// Creates an empty group.
    pub(crate) fn new(options: GroupOptions) -> Self {
        Self {
            options,
            phase: Phase::Empty,
            generation: 0,
            protocol_type: None,
            protocol: None,
            leader: None,
            members: BTreeMap::new(),
            pending: BTreeMap::new(),
            replaced: BTreeMap::new(),
            stored: Stored::default(),
        }
    }

    /// Whether the group has no members and no pending members.
    pub(crate) fn is_empty(&self) -> bool {
        self.members.is_empty() && self.pending.is_empty()
    }

    /// Returns the number of members.
    pub(crate) fn member_count(&self) -> usize {
        self.members.len()
    }

    /// The estimated memory of the members.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.members.values().map(Member::memory_bytes).sum::<usize>() + self.pending.len() * MEMBER_BYTES
    }

    /// Frees what former members have left allocated.
    pub(crate) fn release_memory(&mut self) {
        release_if_empty(&mut self.members);
        release_if_empty(&mut self.pending);
        release_if_empty(&mut self.replaced);
    }

    /// Whether a rebalance is waiting for the members to join.
    pub(crate) fn is_joining(&self) -> bool {
        matches!(self.phase, Phase::Preparing { .. })
    }

    /// Whether the members' assignments and ids are durable, and no request is pending.
    pub(crate) fn is_stable(&self) -> bool {
        self.phase == Phase::Stable && self.replaced.is_empty()
    }

    /// Returns the current generation.
    pub(crate) fn generation(&self) -> i32 {
        self.generation
    }

    /// Handles a heartbeat and restarts the member's session timer.
    ///
    /// # Errors
    /// The sender is not a member of this generation, or must rejoin because the group is rebalancing.
    pub(crate) fn heartbeat(
        &mut self,
        member_id: &str,
        instance_id: Option<&str>,
        generation: i32,
        now: Monotonic,
    ) -> Result<(), GroupError> {
        let member = self.validate_member(member_id, instance_id, generation)?;
        member.refresh(now);
        match self.phase {
            Phase::Preparing { .. } => Err(GroupError::RebalanceInProgress),
            _ => Ok(()),
        }
    }

    /// Checks that this member may commit offsets. A non-member (negative `generation`) may commit only while the group
    /// has no members.
    ///
    /// # Errors
    /// The sender is not a member of this generation, or the group is waiting for the new assignment.
    pub(crate) fn check_commit(
        &mut self,
        member_id: &str,
        instance_id: Option<&str>,
        generation: i32,
        now: Monotonic,
    ) -> Result<(), GroupError> {
        if generation < 0 && self.members.is_empty() {
            return Ok(());
        }
        let member = self.validate_member(member_id, instance_id, generation)?;
        member.refresh(now);
        match self.phase {
            Phase::Completing { .. } => Err(GroupError::RebalanceInProgress),
            _ => Ok(()),
        }
    }

    /// Returns the member after validating its member id, instance id and generation.
    pub(crate) fn validate_member(
        &mut self,
        member_id: &str,
        instance_id: Option<&str>,
        generation: i32,
    ) -> Result<&mut Member, GroupError> {
        self.check_instance(member_id, instance_id)?;
        let current = self.generation;
        let member = self.members.get_mut(member_id).ok_or(GroupError::UnknownMember)?;
        if generation != current {
            return Err(GroupError::IllegalGeneration { current });
        }
        self.stored.on_request(member_id);
        Ok(member)
    }

    /// Validates an instance id. A replaced static member gets `FencedInstance` rather than `UnknownMember`.
    fn check_instance(&self, member_id: &str, instance_id: Option<&str>) -> Result<(), GroupError> {
        let Some(instance_id) = instance_id else { return Ok(()) };
        match self.member_of_instance(instance_id) {
            Some(known) if known == member_id => Ok(()),
            Some(_) => Err(GroupError::FencedInstance),
            None => Err(GroupError::UnknownMember),
        }
    }

    fn member_of_instance(&self, instance_id: &str) -> Option<&str> {
        let mut members = self.members.iter();
        let found = members.find(|(_, member)| member.instance_id.as_deref() == Some(instance_id));
        found.map(|(id, _)| id.as_str())
    }

    /// Returns the longest rebalance timeout of any member. It is never zero, so that every new deadline is in the
    /// future.
    fn rebalance_timeout(&self) -> Duration {
        let longest = self.members.values().map(|member| member.rebalance_timeout).max();
        longest.unwrap_or_default().max(REBALANCE_TIMEOUT_MIN)
    }

    /// Returns the names of the assignors that every member supports.
    fn common_assignors(&self) -> BTreeSet<&str> {
        let first = self.members.values().next();
        let names =
            first.into_iter().flat_map(|member| &member.assignors).map(|assignor| assignor.name.as_str());
        names.filter(|name| self.members.values().all(|member| member.supports(name))).collect()
    }

    /// Picks the common assignor that most members prefer. A tie goes to the first by name.
    fn choose_assignor(&self) -> Option<String> {
        let common = self.common_assignors();
        let mut votes: BTreeMap<&str, usize> = BTreeMap::new();
        for member in self.members.values() {
            let names = member.assignors.iter().map(|assignor| assignor.name.as_str());
            if let Some(name) = names.into_iter().find(|name| common.contains(name)) {
                *votes.entry(name).or_default() += 1;
            }
        }
        let most = votes.values().max().copied();
        votes.into_iter().find(|(_, count)| Some(*count) == most).map(|(name, _)| name.to_string())
    }
}

fn after(now: Monotonic, duration: Duration) -> Monotonic {
    Monotonic(now.0.saturating_add(duration))
}

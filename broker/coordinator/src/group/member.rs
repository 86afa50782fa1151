//! One member of a classic group.

use super::{Assignor, JoinRequest, Waiter};
use crate::{memory::MEMBER_BYTES, subscription::topics_of};
use bytes::Bytes;
use cairn_base::clock::Monotonic;
use std::{collections::BTreeSet, time::Duration};

/// How long a new member waits for the others to rejoin, whatever their rebalance timeouts. The group is not notified
/// if the member's client has disconnected or keeps rejoining under new ids. With typical client settings, a rebalance
/// is much shorter.
const NEW_MEMBER_TIMEOUT: Duration = Duration::from_secs(900);

/// A group's state for one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The group instance id, if this is a static member (KIP-345).
    pub instance_id: Option<String>,
    /// The client id from the request header.
    pub client_id: String,
    /// The address that the client connected from.
    pub client_host: String,
    /// The member is removed after this long without a heartbeat.
    pub session_timeout: Duration,
    /// How long the member may take to rejoin during a rebalance.
    pub rebalance_timeout: Duration,
    /// The assignors that the member supports, in order of preference.
    pub assignors: Vec<Assignor>,
    /// The member's assignment, as the group leader encoded it.
    pub assignment: Bytes,
    /// The pending join request, which waits for the other members.
    pub(super) joining: Option<Waiter>,
    /// The pending sync request, which waits for the leader's assignment.
    pub(super) syncing: Option<Waiter>,
    /// Whether the member is still waiting for its first generation.
    pub(super) is_new: bool,
    /// Whether the member has sent a sync request in this generation.
    pub(super) has_synced: bool,
    /// When the session expires.
    pub(super) expires: Monotonic,
}

/// The fields of a [`Member`] that identify its client.
pub(crate) struct MemberIdentity {
    pub(crate) instance_id: Option<String>,
    pub(crate) client_id: String,
    pub(crate) client_host: String,
}

impl Member {
    pub(super) fn new(request: &JoinRequest, now: Monotonic) -> Self {
        let mut member = Self {
            instance_id: request.instance_id.clone(),
            client_id: request.client_id.clone(),
            client_host: request.client_host.clone(),
            session_timeout: request.session_timeout,
            rebalance_timeout: request.rebalance_timeout,
            assignors: request.assignors.clone(),
            assignment: Bytes::new(),
            joining: Some(request.waiter),
            syncing: None,
            is_new: true,
            has_synced: false,
            expires: now,
        };
        member.refresh(now);
        member
    }

    /// Restores a stored member from its identity, timeouts, assignors and assignment.
    pub(crate) fn restored(
        identity: MemberIdentity,
        session_timeout: Duration,
        rebalance_timeout: Duration,
        assignors: Vec<Assignor>,
        assignment: Bytes,
        expires: Monotonic,
    ) -> Self {
        let MemberIdentity { instance_id, client_id, client_host } = identity;
        Self {
            instance_id,
            client_id,
            client_host,
            session_timeout,
            rebalance_timeout,
            assignors,
            assignment,
            joining: None,
            syncing: None,
            is_new: false,
            has_synced: true,
            expires,
        }
    }

    /// Updates the member from a later join request.
    pub(super) fn update(&mut self, request: &JoinRequest) {
        self.client_id.clone_from(&request.client_id);
        self.client_host.clone_from(&request.client_host);
        self.session_timeout = request.session_timeout;
        self.rebalance_timeout = request.rebalance_timeout;
        self.assignors.clone_from(&request.assignors);
    }

    /// Restarts the session timer.
    pub(super) fn refresh(&mut self, now: Monotonic) {
        let timeout = if self.is_new { NEW_MEMBER_TIMEOUT } else { self.session_timeout };
        self.expires = Monotonic(now.0 + timeout);
    }

    /// Returns when the member expires without a heartbeat. A member with a pending join or sync does not expire,
    /// unless it is new.
    pub(super) fn expires_at(&self) -> Option<Monotonic> {
        let is_waiting = self.joining.is_some() || self.syncing.is_some();
        (self.is_new || !is_waiting).then_some(self.expires)
    }

    pub(super) fn supports(&self, name: &str) -> bool {
        self.assignors.iter().any(|assignor| assignor.name == name)
    }

    /// Size of the member's assignor names and metadata in bytes.
    pub(super) fn assignor_bytes(&self) -> usize {
        assignor_bytes(&self.assignors)
    }

    /// The member id repeats the client id, and the stored generation has a copy of both.
    pub(super) fn memory_bytes(&self) -> usize {
        let ids = self.client_id.len() + self.instance_id.as_ref().map_or(0, String::len);
        MEMBER_BYTES + 4 * ids + self.assignor_bytes() + self.assignment.len()
    }

    /// Returns the subscribed topics from the metadata for this assignor, or `None` if there is no valid subscription.
    pub(super) fn topics(&self, name: Option<&str>) -> Option<BTreeSet<String>> {
        let topics = topics_of(&self.metadata(name?))?;
        Some(topics.into_iter().collect())
    }

    /// Returns the member's metadata for this assignor. Empty if the member does not support it.
    pub fn metadata(&self, name: &str) -> Bytes {
        let found = self.assignors.iter().find(|assignor| assignor.name == name);
        found.map(|assignor| assignor.metadata.clone()).unwrap_or_default()
    }
}

pub(super) fn assignor_bytes(assignors: &[Assignor]) -> usize {
    assignors.iter().map(|assignor| assignor.name.len() + assignor.metadata.len()).sum()
}

//! A group member's state machine: which partitions it may read and which epoch it confirms. Does no I/O; it takes
//! responses and times, and returns assignment changes.
//!
//! Invariants: the member confirms an epoch only after it has stopped reading the partitions that the epoch revoked.
//! The session timeout runs from when the last acknowledged heartbeat was *sent*, so the session never expires later
//! here than at the coordinator.
//!
//! The client cancels a heartbeat that a newer one has superseded, because its response would describe an outdated state.

use super::GroupPartition;
use bytes::Bytes;
use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

/// A partition with its topic id, which distinguishes it from a recreated topic of the same name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PartitionKey {
    pub(super) partition: GroupPartition,
    pub(super) topic_id: Bytes,
}

/// Identifies one continuous assignment of a partition to this member, so that results from an earlier one can be
/// ignored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct AssignmentId {
    incarnation: u64,
    epoch: i32,
}

#[cfg(test)]
impl AssignmentId {
    pub(super) fn of_epoch(epoch: i32) -> Self {
        Self { incarnation: 1, epoch }
    }
}

/// The assignment change that a heartbeat response causes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Change {
    pub(super) added: Vec<(PartitionKey, AssignmentId)>,
    pub(super) revoked: Vec<PartitionKey>,
    /// The epoch to confirm once the revoked partitions are released.
    pub(super) epoch: Option<AssignmentId>,
}

/// The member's id, epochs, assignment and session.
#[derive(Debug)]
pub(super) struct Membership {
    member_id: String,
    /// The incarnation, which increases with each new member id.
    incarnation: u64,
    confirmed_epoch: i32,
    known_epoch: i32,
    held: BTreeMap<PartitionKey, AssignmentId>,
    session: Duration,
    /// When the last acknowledged heartbeat was sent.
    last_heartbeat: Option<Instant>,
}

impl Membership {
    pub(super) fn new(member_id: String, session: Duration) -> Self {
        Self {
            member_id,
            incarnation: 1,
            confirmed_epoch: 0,
            known_epoch: 0,
            held: BTreeMap::new(),
            session,
            last_heartbeat: None,
        }
    }

    pub(super) fn member_id(&self) -> &str {
        &self.member_id
    }

    /// Returns the confirmed epoch and the latest known epoch.
    pub(super) fn epochs(&self) -> (i32, i32) {
        (self.confirmed_epoch, self.known_epoch)
    }

    /// Whether the session is still valid, so that the coordinator cannot have reassigned this member's partitions.
    pub(super) fn is_alive(&self, now: Instant) -> bool {
        self.last_heartbeat
            .is_some_and(|last_heartbeat| now.saturating_duration_since(last_heartbeat) < self.session)
    }

    /// Whether the member still holds the partition under the same assignment.
    pub(super) fn holds(&self, key: &PartitionKey, assignment: AssignmentId) -> bool {
        self.held.get(key) == Some(&assignment)
    }

    /// Whether positions from this assignment are safe to commit: no other member can have read further and committed.
    /// This includes a revoked partition until it is released. After that, the coordinator rejects the commit.
    pub(super) fn may_commit(&self, key: &PartitionKey, assignment: AssignmentId) -> bool {
        self.is_current(assignment) && self.held.get(key).is_none_or(|held| *held == assignment)
    }

    /// Whether this assignment belongs to the current incarnation of the member.
    pub(super) fn is_current(&self, assignment: AssignmentId) -> bool {
        assignment.incarnation == self.incarnation
    }

    /// Handles the response to a heartbeat sent at `sent`. `update` holds the new epoch and its full assignment, if any.
    pub(super) fn on_heartbeat(&mut self, sent: Instant, update: Option<(i32, Vec<PartitionKey>)>) -> Change {
        self.last_heartbeat =
            Some(self.last_heartbeat.map_or(sent, |last_heartbeat| last_heartbeat.max(sent)));
        let Some((epoch, assigned)) = update.filter(|(epoch, _)| *epoch > self.known_epoch) else {
            return Change::default();
        };
        self.known_epoch = epoch;
        let assignment = AssignmentId { incarnation: self.incarnation, epoch };
        let mut change = Change::default();
        let mut previous = std::mem::take(&mut self.held);
        for key in assigned {
            match previous.remove(&key) {
                Some(assignment) => {
                    self.held.insert(key, assignment);
                }
                None => {
                    self.held.insert(key.clone(), assignment);
                    change.added.push((key, assignment));
                }
            }
        }
        change.revoked = previous.into_keys().collect();
        if change.revoked.is_empty() {
            self.confirmed_epoch = epoch;
        }
        change.epoch = Some(assignment);
        change
    }

    /// Confirms an epoch after its revoked partitions were released. Ignores an outdated epoch or incarnation.
    pub(super) fn confirm_release(&mut self, assignment: AssignmentId) {
        if assignment == (AssignmentId { incarnation: self.incarnation, epoch: self.known_epoch }) {
            self.confirmed_epoch = self.known_epoch;
        }
    }

    /// Starts a new incarnation after the group has removed this member. Returns all partitions that it held.
    pub(super) fn reset(&mut self, member_id: String) -> Vec<PartitionKey> {
        self.member_id = member_id;
        self.last_heartbeat = None;
        self.incarnation += 1;
        self.confirmed_epoch = 0;
        self.known_epoch = 0;
        std::mem::take(&mut self.held).into_keys().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(partition: u32) -> PartitionKey {
        let topic = "t".into();
        PartitionKey { partition: GroupPartition { topic, partition }, topic_id: Bytes::from_static(b"id") }
    }

    fn keys(partitions: &[u32]) -> Vec<PartitionKey> {
        partitions.iter().copied().map(key).collect()
    }

    #[test]
    fn epoch_is_confirmed_after_revoked_partitions_are_released() {
        let start = crate::clock::now();
        let second = Duration::from_secs(1);
        let mut membership = Membership::new("m".into(), 10 * second);
        assert!(!membership.is_alive(start), "it has not joined");
        let change = membership.on_heartbeat(start, Some((2, keys(&[0, 1]))));
        assert_eq!((change.added.len(), change.revoked), (2, vec![]));
        assert_eq!(membership.epochs(), (2, 2), "nothing was revoked");
        let assignment = change.added[0].1;
        let change = membership.on_heartbeat(start + second, Some((3, keys(&[0, 2]))));
        assert_eq!(change.revoked, keys(&[1]));
        assert_eq!(change.added.len(), 1);
        assert!(membership.holds(&key(0), assignment), "a retained partition keeps its assignment");
        assert_eq!(membership.epochs(), (2, 3));
        assert!(
            membership.may_commit(&key(1), assignment),
            "a revoked partition can be committed until it is released"
        );
        // A duplicate response changes nothing.
        assert_eq!(membership.on_heartbeat(start + second, Some((3, keys(&[0, 2])))), Change::default());
        membership.confirm_release(assignment);
        assert_eq!(membership.epochs(), (2, 3), "that was an earlier epoch");
        membership.confirm_release(change.epoch.unwrap());
        assert_eq!(membership.epochs(), (3, 3));
        let again = membership.on_heartbeat(start + second, Some((4, keys(&[0, 1, 2]))));
        assert!(!membership.holds(&key(1), assignment) && again.added.len() == 1, "a new assignment");
        assert!(!membership.may_commit(&key(1), assignment) && membership.may_commit(&key(0), assignment));
    }

    #[test]
    fn session_timeout_runs_from_heartbeat_send_time() {
        let start = crate::clock::now();
        let second = Duration::from_secs(1);
        let mut membership = Membership::new("m".into(), 10 * second);
        let assignment = membership.on_heartbeat(start, Some((2, keys(&[0])))).added[0].1;
        assert!(membership.is_alive(start + 9 * second) && !membership.is_alive(start + 10 * second));
        membership.on_heartbeat(start + 8 * second, None);
        assert!(membership.is_alive(start + 17 * second));
        let lost = membership.reset("n".into());
        assert_eq!((lost, membership.epochs()), (keys(&[0]), (0, 0)));
        assert!(!membership.is_alive(start + 8 * second));
        membership.on_heartbeat(start + 9 * second, Some((2, keys(&[0]))));
        assert!(!membership.may_commit(&key(0), assignment), "other members held it in between");
    }
}

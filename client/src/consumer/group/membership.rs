//! A group member's state machine: which partitions it may read and which epoch it confirms. Does no I/O; it takes
//! responses and times, and returns assignment changes.
//!
//! Invariants: the member confirms an epoch only after it has stopped reading the partitions that the epoch revoked.
//! The session timeout runs from when the last acknowledged heartbeat was *sent*, so the session never expires later
//! here than at the coordinator.

use super::GroupPartition;
use bytes::Bytes;
use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

/// A partition with its topic id, which distinguishes it from a recreated topic of the same name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    pub(super) partition: GroupPartition,
    pub(super) topic_id: Bytes,
}

/// Identifies one continuous assignment of a partition to this member, so that results from an earlier one can be
/// ignored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Stay {
    life: u64,
    epoch: i32,
}

/// The assignment change that a heartbeat response causes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Change {
    pub(super) added: Vec<(Place, Stay)>,
    pub(super) revoked: Vec<Place>,
    /// The epoch to confirm once the revoked partitions are released.
    pub(super) epoch: Option<Stay>,
}

/// The member's id, epochs, assignment and session.
#[derive(Debug)]
pub(super) struct Membership {
    member_id: String,
    /// The incarnation, which increases with each new member id.
    life: u64,
    confirmed: i32,
    known: i32,
    held: BTreeMap<Place, Stay>,
    session: Duration,
    /// When the last acknowledged heartbeat was sent.
    heard: Option<Instant>,
}

impl Membership {
    pub(super) fn new(member_id: String, session: Duration) -> Self {
        Self { member_id, life: 1, confirmed: 0, known: 0, held: BTreeMap::new(), session, heard: None }
    }

    pub(super) fn member_id(&self) -> &str {
        &self.member_id
    }

    /// Returns the confirmed epoch and the latest known epoch.
    pub(super) fn epochs(&self) -> (i32, i32) {
        (self.confirmed, self.known)
    }

    /// Whether the session is still valid, so that the coordinator cannot have reassigned this member's partitions.
    pub(super) fn is_alive(&self, now: Instant) -> bool {
        self.heard.is_some_and(|heard| now.saturating_duration_since(heard) < self.session)
    }

    /// Whether the member still holds the partition under the same assignment.
    pub(super) fn holds(&self, place: &Place, stay: Stay) -> bool {
        self.held.get(place) == Some(&stay)
    }

    /// Whether positions from this assignment are safe to commit: no other member can have read further and committed.
    /// This includes a revoked partition until it is released. After that, the coordinator rejects the commit.
    pub(super) fn may_commit(&self, place: &Place, stay: Stay) -> bool {
        self.goes_on(stay) && self.held.get(place).is_none_or(|held| *held == stay)
    }

    /// Whether this assignment belongs to the current incarnation of the member.
    pub(super) fn goes_on(&self, stay: Stay) -> bool {
        stay.life == self.life
    }

    /// Handles the response to a heartbeat sent at `sent`. `news` holds the new epoch and its full assignment, if any.
    pub(super) fn answered(&mut self, sent: Instant, news: Option<(i32, Vec<Place>)>) -> Change {
        self.heard = Some(self.heard.map_or(sent, |heard| heard.max(sent)));
        let Some((epoch, share)) = news.filter(|(epoch, _)| *epoch > self.known) else {
            return Change::default();
        };
        self.known = epoch;
        let stay = Stay { life: self.life, epoch };
        let mut change = Change::default();
        let mut earlier = std::mem::take(&mut self.held);
        for place in share {
            match earlier.remove(&place) {
                Some(stay) => {
                    self.held.insert(place, stay);
                }
                None => {
                    self.held.insert(place.clone(), stay);
                    change.added.push((place, stay));
                }
            }
        }
        change.revoked = earlier.into_keys().collect();
        if change.revoked.is_empty() {
            self.confirmed = epoch;
        }
        change.epoch = Some(stay);
        change
    }

    /// Confirms an epoch after its revoked partitions were released. Ignores an outdated epoch or incarnation.
    pub(super) fn released(&mut self, stay: Stay) {
        if stay == (Stay { life: self.life, epoch: self.known }) {
            self.confirmed = self.known;
        }
    }

    /// Starts a new incarnation after the group has removed this member. Returns all partitions that it held.
    pub(super) fn lost(&mut self, member_id: String) -> Vec<Place> {
        (self.member_id, self.heard) = (member_id, None);
        self.life += 1;
        (self.confirmed, self.known) = (0, 0);
        std::mem::take(&mut self.held).into_keys().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(partition: u32) -> Place {
        let topic = "t".into();
        Place { partition: GroupPartition { topic, partition }, topic_id: Bytes::from_static(b"id") }
    }

    fn places(partitions: &[u32]) -> Vec<Place> {
        partitions.iter().copied().map(place).collect()
    }

    #[test]
    fn epoch_is_confirmed_after_revoked_partitions_are_released() {
        let (start, second) = (crate::clock::now(), Duration::from_secs(1));
        let mut membership = Membership::new("m".into(), 10 * second);
        assert!(!membership.is_alive(start), "it has not joined");
        let change = membership.answered(start, Some((2, places(&[0, 1]))));
        assert_eq!((change.added.len(), change.revoked), (2, vec![]));
        assert_eq!(membership.epochs(), (2, 2), "nothing was revoked");
        let stay = change.added[0].1;
        let change = membership.answered(start + second, Some((3, places(&[0, 2]))));
        assert_eq!(change.revoked, places(&[1]));
        assert_eq!(change.added.len(), 1);
        assert!(membership.holds(&place(0), stay), "a retained partition keeps its assignment");
        assert_eq!(membership.epochs(), (2, 3));
        assert!(
            membership.may_commit(&place(1), stay),
            "a revoked partition can be committed until it is released"
        );
        // A duplicate response changes nothing.
        assert_eq!(membership.answered(start + second, Some((3, places(&[0, 2])))), Change::default());
        membership.released(stay);
        assert_eq!(membership.epochs(), (2, 3), "that was an earlier epoch");
        membership.released(change.epoch.unwrap());
        assert_eq!(membership.epochs(), (3, 3));
        let again = membership.answered(start + second, Some((4, places(&[0, 1, 2]))));
        assert!(!membership.holds(&place(1), stay) && again.added.len() == 1, "a new assignment");
        assert!(!membership.may_commit(&place(1), stay) && membership.may_commit(&place(0), stay));
    }

    #[test]
    fn session_timeout_runs_from_heartbeat_send_time() {
        let (start, second) = (crate::clock::now(), Duration::from_secs(1));
        let mut membership = Membership::new("m".into(), 10 * second);
        let stay = membership.answered(start, Some((2, places(&[0])))).added[0].1;
        assert!(membership.is_alive(start + 9 * second) && !membership.is_alive(start + 10 * second));
        membership.answered(start + 8 * second, None);
        assert!(membership.is_alive(start + 17 * second));
        let lost = membership.lost("n".into());
        assert_eq!((lost, membership.epochs()), (places(&[0]), (0, 0)));
        assert!(!membership.is_alive(start + 8 * second));
        membership.answered(start + 9 * second, Some((2, places(&[0]))));
        assert!(!membership.may_commit(&place(0), stay), "other members held it in between");
    }
}

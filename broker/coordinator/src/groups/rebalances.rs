//! Logs the start of each rebalance with its cause, by comparing a group before and after an update.

use super::{Entry, Groups};

/// What updates a group.
#[derive(Clone, Copy, Debug)]
pub(super) enum Trigger {
    /// A join request, or any request to a group whose coordinator assigns the partitions.
    Member,
    Leave,
    Timeout,
}

/// The part of a group's state that reveals a rebalance.
#[derive(Clone, Copy, Debug, Default)]
struct Observed {
    /// Whether a classic group waits for its members to join.
    is_joining: bool,
    generation: i32,
    native_epoch: i32,
    members: usize,
}

impl Observed {
    fn of(entry: &Entry) -> Self {
        Self {
            is_joining: entry.group.is_joining(),
            generation: entry.group.generation(),
            native_epoch: entry.native.epoch(),
            members: entry.group.member_count() + entry.native.member_count(),
        }
    }
}

/// Returns the cause if an update started a rebalance.
fn cause(before: Observed, trigger: Trigger, after: Observed) -> Option<&'static str> {
    let is_native = after.native_epoch != before.native_epoch;
    // A classic group passes through its join phase at once if it has no member to wait for.
    let is_classic = !before.is_joining && (after.is_joining || after.generation != before.generation);
    (is_native || is_classic).then_some(match trigger {
        Trigger::Member if after.members > before.members => "member_joined",
        Trigger::Member if is_native && after.members < before.members => "member_left",
        Trigger::Member if is_native => "subscription_changed",
        Trigger::Member => "member_rejoined",
        Trigger::Leave => "member_left",
        Trigger::Timeout => "member_timed_out",
    })
}

impl Groups {
    /// Like [`Groups::with_group`], for an update that may start a rebalance.
    pub(super) fn with_membership<T>(
        &mut self,
        group: &str,
        trigger: Trigger,
        update: impl FnOnce(&mut Entry) -> T,
    ) -> Option<T> {
        self.with_group(group, |entry| {
            let before = Observed::of(entry);
            let outcome = update(entry);
            let after = Observed::of(entry);
            if let Some(cause) = cause(before, trigger, after) {
                let members = after.members;
                tracing::info!(
                    event = "group_rebalance",
                    group,
                    cause,
                    members,
                    "consumer group is rebalancing"
                );
            }
            outcome
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classic_rebalance_is_reported_once_at_its_start() {
        let stable = Observed { generation: 4, members: 2, ..Observed::default() };
        let joining = Observed { is_joining: true, members: 3, ..stable };
        let next = Observed { generation: 5, members: 3, ..stable };
        assert_eq!(cause(stable, Trigger::Member, joining), Some("member_joined"));
        assert_eq!(cause(joining, Trigger::Member, joining), None);
        assert_eq!(cause(joining, Trigger::Timeout, next), None);
        assert_eq!(cause(stable, Trigger::Timeout, stable), None);
        assert_eq!(
            cause(stable, Trigger::Timeout, Observed { members: 0, ..next }),
            Some("member_timed_out")
        );
    }
}

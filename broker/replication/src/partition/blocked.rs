//! Handles a partition whose locks are held by a thread that waits for the disk. A loop that serves all partitions checks
//! for that first, and comes back later.

use super::{Effects, Partition, Role, leave_role};
use cairn_metadata::PartitionRecord;
use std::time::Duration;

/// How long such a loop waits for one partition's lock. An append on a working disk takes far less.
pub(crate) const LOCK_TIMEOUT: Duration = Duration::from_millis(100);

impl Partition {
    /// Whether a change of role would have to wait longer than `timeout` for one of its locks. The locks are released again, so a
    /// disk that hangs right after this call still blocks the caller. [`Replicas::set_stalled`](crate::Replicas::set_stalled)
    /// covers that case.
    pub(crate) fn stays_blocked_for(&self, timeout: Duration) -> bool {
        let appending = self.appending.try_lock_for(timeout);
        appending.is_none() || self.log.as_ref().is_some_and(|log| log.stays_blocked_for(timeout))
    }

    /// Applies the part of `record` that cannot wait for the disk, without `appending`. A leader whose epoch has ended fails its
    /// waiters and becomes idle. An append in flight may still reach the log, but is not acknowledged, and the next role begins
    /// only after it. A follower keeps its role, because it may be truncating, but stops serving reads once it has left the ISR.
    pub(crate) fn withdraw(&self, record: &PartitionRecord) {
        let mut effects = Effects::default();
        let mut state = self.state.lock();
        match &mut state.role {
            Role::Leader(leading)
                if record.leader != Some(self.shared.broker)
                    || record.leader_epoch != leading.state.epoch() =>
            {
                leave_role(&mut state, Role::Idle, &mut effects, "the partition's leadership changed");
                if let Some(log) = &self.log {
                    log.track_written(false);
                }
            }
            Role::Follower(followed) if !record.isr.contains(self.shared.broker) => {
                followed.state.isr = record.isr.clone();
                state.fetches.take_all(&mut effects.wakes);
            }
            _ => {}
        }
        drop(state);
        effects.run();
    }

    /// Whether this replica works, but is not the leader.
    pub(crate) fn is_follower_or_idle(&self) -> bool {
        matches!(self.state.lock().role, Role::Follower(_) | Role::Idle)
    }
}

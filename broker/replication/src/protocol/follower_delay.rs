//! Measures the time from a leader's append until each follower reports it as replicated. The controller compares these delays to
//! find a slow broker.
//!
//! Only ISR members and standby replicas are measured. Any other replica is catching up, perhaps under a throttle, so its lag says
//! nothing about its broker. A standby replica is measured with its backlog, because commits would wait for that if it returned.

use super::leader::{LeaderState, PartitionMetadata};
use cairn_base::{
    clock::Monotonic,
    ids::{BrokerId, Offset},
};
use cairn_storage::{DelayMean, DelayProbe};

fn is_measured(metadata: &PartitionMetadata, follower: BrokerId) -> bool {
    // The replicated offset of a corrupt replica stands still until it is repaired.
    metadata.isr.contains(follower)
        || (metadata.standby.contains(follower) && !metadata.unfit.contains(follower))
}

impl LeaderState {
    /// Times the records up to `log_end` for each follower that lacks them and is not being timed yet. Calls `now` at most once.
    /// Returns whether it called `now`, which means that a measurement has started.
    pub(crate) fn time_followers(&mut self, log_end: Offset, now: impl Fn() -> Monotonic) -> bool {
        let mut started = None;
        for follower in &mut self.followers {
            if follower.replicated() < log_end && is_measured(&self.metadata, follower.broker) {
                follower.delay.start(log_end, || *started.get_or_insert_with(&now));
            }
        }
        started.is_some()
    }

    /// Passes each follower's delays since the last call to `visit`. Returns whether any follower is still being timed.
    pub(crate) fn take_follower_delays(
        &mut self,
        now: Monotonic,
        mut visit: impl FnMut(BrokerId, DelayMean),
    ) -> bool {
        for follower in &mut self.followers {
            if is_measured(&self.metadata, follower.broker) {
                visit(follower.broker, follower.delay.take(now));
            } else {
                follower.delay = DelayProbe::default();
            }
        }
        self.followers.iter().any(|follower| follower.delay.is_outstanding())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::leader::LeaderOffsets;
    use cairn_base::ids::{LeaderEpoch, PartitionEpoch};
    use cairn_metadata::{BrokerSet, Durability};
    use std::time::Duration;

    fn set(members: &[u32]) -> BrokerSet {
        members.iter().copied().map(BrokerId).collect()
    }

    /// Returns the measured followers and their delays in microseconds.
    fn take(leader: &mut LeaderState, seconds: u64) -> Vec<(u32, u64)> {
        let mut taken = Vec::new();
        leader.take_follower_delays(Monotonic(Duration::from_secs(seconds)), |follower, delays| {
            taken.extend(delays.micros().map(|us| (follower.get(), us)));
        });
        taken
    }

    #[test]
    fn only_in_sync_and_standby_followers_are_measured() {
        let metadata = PartitionMetadata {
            leader_epoch: LeaderEpoch(1),
            partition_epoch: PartitionEpoch(1),
            replicas: set(&[1, 2, 3, 4, 5]),
            isr: set(&[1, 2]),
            unfit: set(&[5]),
            standby: set(&[3, 5]),
            min_isr: 1,
            durability: Durability::Fsync,
        };
        let ends = LeaderOffsets { log: Offset::ZERO, own: Offset::ZERO };
        let mut leader =
            LeaderState::become_leader(BrokerId(1), metadata, ends, Offset::ZERO, Monotonic::default());
        assert!(!leader.time_followers(Offset::ZERO, Monotonic::default), "no follower lacks a record");
        assert!(leader.time_followers(Offset(1), Monotonic::default));
        assert_eq!(take(&mut leader, 1), [(2, 1_000_000), (3, 1_000_000)]);

        // The time that a follower spends catching up does not count when it returns to the ISR.
        leader.metadata.isr = set(&[1]);
        assert_eq!(take(&mut leader, 2), [(3, 2_000_000)]);
        leader.metadata.isr = set(&[1, 2, 4]);
        assert_eq!(take(&mut leader, 3), [(3, 3_000_000)]);
    }
}

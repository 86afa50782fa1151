//! Backs off preferred leader elections that do not last. A broker whose disk stalls under a leader's load, or whose incoming
//! connections fail intermittently, is soon in sync again and would otherwise regain and lose leadership indefinitely.

use crate::{ClusterState, Command};
use cairn_base::{
    clock::Monotonic,
    ids::{BrokerId, LeaderEpoch, TopicPartition},
};
use std::{collections::BTreeMap, time::Duration};

/// The minimum time before a failed preferred leader election is repeated.
const BACKOFF: Duration = Duration::from_secs(600);

/// Recent preferred leader elections: the elected broker, the previous leader epoch and the time.
#[derive(Clone, Debug, Default)]
pub(crate) struct PreferredElections(BTreeMap<TopicPartition, (BrokerId, LeaderEpoch, Monotonic)>);

impl PreferredElections {
    /// Records the preferred leader elections among the commands about to be proposed.
    pub(crate) fn record(&mut self, state: &ClusterState, commands: &[Command], now: Monotonic) {
        // A broker that lost its leadership to a reassignment has not failed.
        self.0.retain(|partition, (broker, _, at)| {
            let preferred = state.partition(*partition).and_then(|record| record.replicas.iter().next());
            now.since(*at) < BACKOFF && preferred == Some(*broker)
        });
        for command in commands {
            if let Command::MoveLeader { partition, to: None, .. } = command
                && let Some(record) = state.partition(*partition)
                && let Some(preferred) = record.replicas.iter().next()
            {
                self.0.insert(*partition, (preferred, record.leader_epoch, now));
            }
        }
    }

    /// Whether this broker recently regained leadership and lost it again although it stayed connected. `connected_for` is
    /// how long it has been connected.
    pub(crate) fn is_backing_off(
        &self,
        partition: TopicPartition,
        leader_epoch: LeaderEpoch,
        preferred: BrokerId,
        connected_for: Duration,
        now: Monotonic,
    ) -> bool {
        let Some((broker, before, at)) = self.0.get(&partition) else { return false };
        let age = now.since(*at);
        // Gaining and losing leadership takes two epochs. With fewer, the election never happened.
        *broker == preferred && age < BACKOFF && connected_for >= age && leader_epoch > before.next()
    }
}

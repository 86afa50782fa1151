//! Plans elections for leaderless partitions of topics with `unclean.leader.election.enable=true`. Pure. Each election
//! records a loss event, like one that an operator requests.

use crate::{
    ClusterState, Command, Liveness, PartitionRecord,
    model::{eligibility::Eligibility, leaderless::EmptiedLog},
    topic_config::UNCLEAN_LEADER_ELECTION,
};
use cairn_base::{
    clock::Monotonic,
    ids::{BrokerId, TopicPartition},
};
use std::{cmp::Reverse, time::Duration};

/// How long a broker must be connected before it is elected. Brokers that start together register and report their log
/// ends within this time, so a restart of the whole cluster still ends in a clean election.
const CONNECTED_MIN: Duration = Duration::from_secs(5);
/// The maximum number of elections per step.
const ELECTIONS_MAX: usize = 256;

pub(super) fn plan_unclean_elections(
    state: &ClusterState,
    liveness: &Liveness,
    now: Monotonic,
) -> Vec<Command> {
    let has_stayed_connected = |broker: BrokerId| {
        state
            .broker(broker)
            .is_some_and(|record| liveness.connected_for(broker, record.epoch, now) >= CONNECTED_MIN)
    };
    let topics = state.topics.values().filter(|topic| topic.is_enabled(UNCLEAN_LEADER_ELECTION));
    let partitions = topics.flat_map(|topic| {
        topic.numbered().map(|(partition, record)| (TopicPartition { topic: topic.id, partition }, record))
    });
    partitions
        .filter(|(_, record)| {
            record.leader.is_none()
                && !is_being_compared(state, record)
                && record.unreported_brokers().is_empty()
        })
        .filter_map(|(partition, record)| {
            let replica = best_replica(state, record).filter(|replica| has_stayed_connected(*replica))?;
            let partition_epoch = record.partition_epoch;
            Some(Command::ElectUnclean { partition, partition_epoch, replica, accept_data_loss: true })
        })
        .take(ELECTIONS_MAX)
        .collect()
}

/// Whether a comparison of logs, which may still end in a clean election, waits for a running replica's report.
fn is_being_compared(state: &ClusterState, record: &PartitionRecord) -> bool {
    let is_awaited = |broker| can_lead(state, record, broker) && record.log_of(broker).is_none();
    (record.compares_logs() || record.is_disputed()) && record.compared_replicas().iter().any(is_awaited)
}

/// Returns the running, undamaged replica that probably has the most records: the highest reported log end, otherwise
/// the first in assignment order that has not lost its directory and is not being added.
fn best_replica(state: &ClusterState, record: &PartitionRecord) -> Option<BrokerId> {
    let logs: Vec<_> = record.log_ends().filter(|log| can_lead(state, record, log.broker)).collect();
    let recency = record.ranking(&logs, EmptiedLog::IfAligned);
    record.replicas.iter().filter(|broker| can_lead(state, record, *broker)).max_by_key(|broker| {
        let log_end = record.log_of(*broker).map(|log| recency(&log));
        let has_directory = !record.trust(*broker).has_lost_directory;
        (log_end, has_directory, !record.adding.contains(*broker), Reverse(record.replicas.position(*broker)))
    })
}

fn can_lead(state: &ClusterState, record: &PartitionRecord, broker: BrokerId) -> bool {
    state.eligibility(broker) >= Eligibility::LastResort && !record.trust(broker).is_corrupt
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Leaderless, LossCause, LossEvent, ReportedLogEnd, testing::Cluster};
    use cairn_base::ids::{LeaderEpoch, Offset};

    /// Returns a partition in which broker 1 has records up to `rival_end`, and broker 2 an empty log at `empty_end`.
    fn with_empty_log(rival_end: i64, empty_end: i64) -> (ClusterState, PartitionRecord) {
        let mut cluster = Cluster::with_brokers(2);
        cluster.create_on(1, &[], &[1, 2]);
        let report = |broker: u32, last_epoch: i32, end: i64| ReportedLogEnd {
            broker: BrokerId(broker),
            broker_epoch: cluster.epoch(broker),
            last_epoch: LeaderEpoch(last_epoch),
            end: Offset(end),
            suspect: false,
            history: None,
        };
        let log_ends = vec![report(1, 3, rival_end), report(2, -1, empty_end)];
        let mut record = cluster.record(1, 0).clone();
        record.leaderless = Some(Box::new(Leaderless { log_ends, ..Leaderless::default() }));
        (cluster.state, record)
    }

    #[test]
    fn emptied_log_competes_by_its_end() {
        for (rival_end, empty_end, best) in [(60, 100, 2), (120, 100, 1), (60, 0, 1)] {
            let (state, record) = with_empty_log(rival_end, empty_end);
            assert_eq!(best_replica(&state, &record), Some(BrokerId(best)), "{rival_end} and {empty_end}");
        }
    }

    #[test]
    fn emptied_log_ranks_last_while_it_is_unaligned() {
        let (state, mut record) = with_empty_log(60, 100);
        record.unaligned = crate::testing::set(&[1, 2]);
        assert_eq!(best_replica(&state, &record), Some(BrokerId(1)));
    }

    #[test]
    fn emptied_log_ranks_last_after_a_loss() {
        let (state, mut record) = with_empty_log(60, 100);
        record.loss_events.push(LossEvent {
            leader_epoch: LeaderEpoch(3),
            index: state.index,
            replica: BrokerId(1),
            cause: LossCause::Accepted,
            log_end: None,
        });
        assert_eq!(best_replica(&state, &record), Some(BrokerId(1)));
    }
}

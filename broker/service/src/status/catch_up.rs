//! Holds back readiness after a start until this broker is in the ISR of its partitions, every live broker has connected to it
//! and, if it is a voter, it has its vote.
//!
//! Partitions without a leader do not count: their leader may be a broker that has not started yet. Nor do those whose leader waits
//! for the remote store. Once the broker has caught up, the check is never made again, so later lag or a new replica does not make
//! it unready.

use super::partition_list;
use crate::Status;
use cairn_base::ids::{BrokerId, TopicPartition};
use cairn_metadata::ClusterState;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// This broker's replicas of partitions that have a leader.
#[derive(Debug, Default, PartialEq, Eq)]
struct Progress {
    in_sync: usize,
    lagging: Vec<TopicPartition>,
}

fn progress(image: &ClusterState, broker: BrokerId) -> Progress {
    let mut progress = Progress::default();
    for (id, topic) in &image.topics {
        for (partition, record) in topic.numbered() {
            // A reassignment keeps the old replicas until the added ones are in sync. A standby replica may not join.
            let counts = record.replicas.contains(broker)
                && !record.adding.contains(broker)
                && !record.standby.contains(broker);
            let id = TopicPartition { topic: *id, partition };
            if record.isr.contains(broker) {
                progress.in_sync += 1;
            } else if counts && record.leader.is_some() && !image.waits_for_store(id) {
                progress.lagging.push(id);
            }
        }
    }
    progress
}

impl Status {
    /// Checks until the broker has caught up, so that it becomes ready at that moment even if no probe is running.
    pub async fn watch_catch_up(self, stop: CancellationToken) {
        let caught_up = async {
            while self.catch_up_progress().is_some() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        stop.run_until_cancelled(caught_up).await;
    }

    /// Describes what the broker still waits for since its start; `None` once it has caught up. May block on a log's lock.
    pub(super) fn catch_up_reason(&self, names_topics: bool) -> Option<String> {
        let Progress { in_sync, lagging } = self.catch_up_progress()?;
        if lagging.is_empty() {
            if let Some(peer) = self.replicas.unconnected_peers(&self.metadata.image()).iter().next() {
                return Some(format!(
                    "catching up: broker {peer} has not connected to this broker; if this lasts, check --advertise-internal, name resolution and firewalls"
                ));
            }
            return Some(
                "catching up: this voter has a new data directory and has not regained its vote".into(),
            );
        }
        let counts = format!("{in_sync} of {} replicas are in sync", in_sync + lagging.len());
        // The replicas of such a directory never catch up.
        let directories = self.directories.all().zip(self.replicas.blocking_directories());
        let blocking = directories.filter(|(_, is_blocking)| *is_blocking);
        let paths: Vec<String> =
            blocking.map(|(directory, _)| directory.path.display().to_string()).collect();
        if !paths.is_empty() {
            return Some(format!(
                "a data directory is missing or has failed: {}; {counts}; run `cairn cluster health` for the next step",
                paths.join(", ")
            ));
        }
        if !names_topics {
            return Some(format!("catching up: {counts}"));
        }
        let logs = lagging.iter().filter_map(|partition| self.replicas.describe(*partition));
        let bytes: u64 = logs.map(|log| log.size_bytes).sum();
        let names = partition_list(&self.metadata.image(), &lagging);
        Some(format!("catching up: {counts}; waiting for {names} ({bytes} bytes so far)"))
    }

    /// Returns the progress while the broker catches up, and records the moment when it is done.
    fn catch_up_progress(&self) -> Option<Progress> {
        if self.readiness.has_caught_up() {
            return None;
        }
        let image = self.metadata.image();
        let progress = progress(&image, self.base.id);
        let is_reachable = self.replicas.unconnected_peers(&image).is_empty();
        if progress.lagging.is_empty() && is_reachable && !self.metadata.awaits_vote() {
            self.readiness.set_caught_up();
            return None;
        }
        Some(progress)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{PARTITION, demote, fence, three_brokers};

    #[test]
    fn standby_replica_is_not_awaited() {
        let mut state = three_brokers();
        demote(&mut state, 3, cairn_metadata::Demotion::Operator);
        assert_eq!(progress(&state, BrokerId(3)), Progress::default());
    }

    #[test]
    fn only_replicas_of_partitions_with_a_leader_are_awaited() {
        let mut state = three_brokers();
        assert_eq!(progress(&state, BrokerId(3)), Progress { in_sync: 1, lagging: vec![] });
        fence(&mut state, 3);
        assert_eq!(progress(&state, BrokerId(3)), Progress { in_sync: 0, lagging: vec![PARTITION] });
        assert_eq!(progress(&state, BrokerId(4)), Progress::default(), "it holds no replica");
        fence(&mut state, 2);
        fence(&mut state, 1);
        assert_eq!(progress(&state, BrokerId(3)), Progress::default(), "there is no leader to copy from");
    }
}

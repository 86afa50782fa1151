//! Builds the commands that report this broker's replicas to the metadata: created logs, completed durability switches,
//! corruption, leaders that lack committed records, and the log ends of leaderless partitions.
//! Each command is repeated until an image reflects it.

use super::Reconciler;
use crate::{partition::Partition, stream::attention::Reason};
use cairn_base::ids::{BrokerId, LeaderEpoch, Offset, TopicPartition};
use cairn_metadata::{
    BrokerRecord, ClusterState, Command, Durability, LogEnd, PartitionRecord, ReplicaHealth,
};
use cairn_storage::Store;

/// Durability switches to confirm before checking for a newer image.
const CONFIRMATIONS_MAX: usize = 64;
/// Log ends per command. Each takes at most 410 bytes, and a command is limited to 2 MiB.
const LOG_ENDS_MAX: usize = 5_000;

/// Whether this replica now counts only synced records, but has not yet confirmed that the records it counted earlier
/// are synced.
pub(super) fn is_switched(partition: &PartitionRecord, replica: BrokerId) -> bool {
    partition.durability_of(replica) != partition.durability
}

impl Reconciler {
    /// Whether other replicas must take over from this one: it is corrupt, missing or incomplete, has a forgotten epoch, or is in a failed
    /// directory. A broker with one directory reports that failure for all its replicas at once, in its heartbeats. A replica that no
    /// other one can replace keeps serving reads.
    pub(super) fn is_unfit(&self, replica: &Partition, record: &PartitionRecord) -> bool {
        let broker = self.broker;
        let relied_on = record.isr.union(&record.elr);
        let is_replaceable =
            || record.unfit.contains(broker) || relied_on.iter().any(|other| other != broker);
        let needs_new_log = || replica.lacks_oldest_records() || self.forgotten.contains(&record.log);
        replica.is_damaged()
            || (relied_on.contains(broker) && needs_new_log())
            || (self.table.has_several_stores && replica.failure().is_some() && is_replaceable())
    }

    pub(super) fn report_commands(&mut self, image: &ClusterState, record: &BrokerRecord) -> Vec<Command> {
        let mut commands = self.confirmations(image, record);
        commands.extend(self.fitness_reports(image, record));
        commands.extend(self.disputes(record));
        commands.extend(self.log_ends(image, record));
        commands
    }

    /// Reports the leaders that lack committed records. A follower detects that again at each retry of its stream.
    fn disputes(&self, record: &BrokerRecord) -> Option<Command> {
        let disputed = self.table.take_queued(Reason::Disputed);
        let mut partitions: Vec<_> =
            disputed.iter().filter_map(|replica| Some((replica.id, replica.take_dispute()?))).collect();
        partitions.sort_unstable();
        partitions.truncate(LOG_ENDS_MAX);
        (!partitions.is_empty()).then_some(Command::DisputeLeaders {
            broker: self.broker,
            epoch: record.epoch,
            partitions,
        })
    }

    /// Syncs the affected stores, then returns the commands that confirm created logs and durability switches.
    fn confirmations(&mut self, image: &ClusterState, record: &BrokerRecord) -> Vec<Command> {
        let mut commands = Vec::new();
        // Sync before this broker is admitted: once it leads, a missing log counts as corruption again.
        if self.unconfirmed.is_empty() && self.switched.is_empty() && !self.has_unsynced_logs {
            return commands;
        }
        let is_affected = |store: &Store| {
            let mut switched = self.switched.iter().filter_map(|id| image.partition(*id));
            self.has_unsynced_logs
                || store.log_ids().last().is_some_and(|log| *log >= record.logs_created_below)
                || switched.any(|partition| store.log(partition.log).is_some())
        };
        if self.creation_failed || self.stores.sync_working_if(is_affected).is_err() {
            return commands;
        }
        self.has_unsynced_logs = false;
        if !self.unconfirmed.is_empty() {
            let broker = self.broker;
            let epoch = record.epoch;
            let below = image.next_log;
            commands.push(Command::ConfirmLogs { broker, epoch, below });
        }
        // The rest go in the next round, because no newer image is applied until these commands have been proposed.
        let is_synced =
            |id: &&TopicPartition| self.table.get(**id).is_none_or(|replica| replica.failure().is_none());
        for id in self.switched.iter().filter(is_synced).take(CONFIRMATIONS_MAX) {
            if let Some(partition) = image.partition(*id).filter(|one| is_switched(one, self.broker)) {
                commands.push(Command::ConfirmDurability {
                    partition: *id,
                    replica: Some(self.broker),
                    leader_epoch: partition.leader_epoch,
                    partition_epoch: partition.partition_epoch,
                    durability: partition.durability,
                });
            }
        }
        commands
    }

    /// Reports each replica whose corruption state differs from the one in the metadata.
    fn fitness_reports(&mut self, image: &ClusterState, record: &BrokerRecord) -> Vec<Command> {
        for partition in self.table.take_queued(Reason::Fitness) {
            partition.on_log_changed();
            self.fitness_unreported.insert(partition.id);
        }
        let broker = self.broker;
        let broker_epoch = record.epoch;
        let mut commands = Vec::new();
        let mut unreported = std::mem::take(&mut self.fitness_unreported);
        unreported.retain(|id| {
            let Some((replica, partition)) = self.table.get(*id).zip(image.partition(*id)) else {
                return false;
            };
            if self.has_unrecorded_loss(partition) {
                commands.extend(self.record_loss(*id, partition));
                return true;
            }
            let is_damaged = self.is_unfit(&replica, partition);
            if is_damaged == partition.unfit.contains(broker) {
                return false;
            }
            commands.push(Command::ReportFitness {
                partition: *id,
                broker,
                broker_epoch,
                partition_epoch: partition.partition_epoch,
                fitness: if is_damaged { ReplicaHealth::Damaged } else { ReplicaHealth::Fit },
            });
            true
        });
        self.fitness_unreported = unreported;
        commands
    }

    /// Reports the log ends that the metadata has requested from this broker.
    fn log_ends(&self, image: &ClusterState, record: &BrokerRecord) -> Vec<Command> {
        if self.leaderless.is_empty() {
            return Vec::new();
        }
        let wanted = image.unreported_log_ends(self.broker);
        // An offline directory may hold a log that seems to be absent.
        let sees_all_logs = !self.stores.awaits_directory();
        let log_end = |id| {
            let partition = image.partition(id)?;
            let mut end = self.log_end(id, partition, sees_all_logs)?;
            let may_lack_tail = self.suspect.contains(&partition.log);
            let replica = self.table.get(id);
            end.history =
                replica.and_then(|replica| replica.log_history(end.last_epoch, end.end, may_lack_tail));
            Some(end)
        };
        // An append in flight may still move the end of a deferred partition.
        let wanted = wanted.into_iter().filter(|id| !self.deferred.contains(id));
        let ends: Vec<LogEnd> = wanted.filter_map(log_end).collect();
        let report = |ends: &[LogEnd]| Command::ReportLogEnds {
            broker: self.broker,
            epoch: record.epoch,
            ends: ends.to_vec(),
        };
        ends.chunks(LOG_ENDS_MAX).map(report).collect()
    }

    fn log_end(
        &self,
        id: TopicPartition,
        partition: &PartitionRecord,
        sees_all_logs: bool,
    ) -> Option<LogEnd> {
        let Some(log) = self.stores.log(partition.log) else {
            // The election after a quorum recovery also waits for brokers without a log.
            return (partition.is_recovering() && sees_all_logs).then_some(LogEnd {
                partition: id,
                leader_epoch: partition.leader_epoch,
                last_epoch: LeaderEpoch(-1),
                end: Offset::ZERO,
                suspect: true,
                history: None,
            });
        };
        if partition.is_recovering() && !sees_all_logs && log.end() == Offset::ZERO {
            // The older metadata may have made this broker create the log a second time.
            return None;
        }
        let is_damaged = match self.table.get(id) {
            Some(replica) => self.is_unfit(&replica, partition),
            None => log.first_damaged().is_some(),
        };
        let end = match partition.election_durability() {
            Durability::Fsync => log.durable(),
            // Without a leader nothing is appended, so everything in the log was written or recovered.
            Durability::Async => log.end(),
        };
        Some(LogEnd {
            partition: id,
            leader_epoch: partition.leader_epoch,
            last_epoch: log.trim_epochs().unwrap_or(LeaderEpoch(-1)),
            end,
            suspect: is_damaged || self.suspect.contains(&partition.log),
            history: None,
        })
    }
}

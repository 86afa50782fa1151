//! Deletes logs, and reports those that are kept although they are not assigned to this broker. Every deletion goes through
//! [`Reconciler::delete`], which applies the rule in [`cairn_metadata::log_deletion`] (I47).

use super::Reconciler;
use crate::setup::is_planted;
use cairn_base::ids::{LogId, Offset, TopicPartition};
use cairn_metadata::{
    BrokerRecord, ClusterState, Command, Generation, PartitionRecord,
    log_deletion::{Evidence, Keep, LocalLog},
};
use cairn_storage::{DeletionCause, Log, Store};
use std::collections::BTreeSet;

const MISSED_RECOVERY: &str = "it may hold records that a quorum recovery lost";
const FORGOTTEN_EPOCH: &str = "the metadata went back to a time before its last leader was elected";
const FORGOTTEN: &str = "the metadata went back to a time before its topic was created";

/// The result of an attempt to delete a log.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Removal {
    Deleted,
    Kept(Keep),
    /// The log's directory has failed.
    Failed,
}

impl Reconciler {
    fn local_log(&self, id: LogId) -> LocalLog {
        let log = self.stores.log(id);
        let was_assigned = self.table.by_log(id).is_some();
        LocalLog {
            broker: self.broker,
            id,
            offsets: log.as_ref().map_or(Offset::ZERO..Offset::ZERO, |log| log.start()..log.end()),
            // Trimming is safe only while no replica uses the log.
            last_epoch: log.as_ref().filter(|_| !was_assigned).and_then(Log::trim_epochs),
            was_assigned,
        }
    }

    /// Notes a log whose last epoch is above the partition's. The image is not merely stale, because it has this
    /// process's registration. The partition will reuse the epoch, so the log can no longer be compared (decision 100).
    pub(super) fn check_for_forgotten_epoch(&mut self, partition: &PartitionRecord) {
        let PartitionRecord { log: id, leader, leader_epoch, .. } = *partition;
        let is_ahead =
            |log: Log| log.epoch_before(log.end()).or_else(|| log.latest_epoch()) > Some(leader_epoch);
        if leader.is_none() || self.table.by_log(id).is_some_and(|replica| replica.follows_in(leader_epoch)) {
            return;
        }
        if self.stores.log(id).is_some_and(is_ahead) {
            self.forgotten.insert(id);
        } else if leader == Some(self.broker) {
            self.forgotten.remove(&id);
        }
    }

    /// Moves a log to quarantine if following the leader would truncate acknowledged records: it has a forgotten epoch, or it
    /// missed a quorum recovery and a reassignment makes this broker a replica. Returns whether the replica may start.
    pub(super) fn quarantine_kept_log(&mut self, id: TopicPartition, partition: &PartitionRecord) -> bool {
        let log = partition.log;
        let is_joining = partition.adding.contains(self.broker)
            && self.may_start_empty(partition)
            && partition.leader.is_some()
            && self.table.by_log(log).is_none();
        let reason = if self.forgotten.contains(&log) && self.may_start_empty(partition) {
            FORGOTTEN_EPOCH
        } else if is_joining && self.local_log(log).has_missed_recovery(partition) {
            MISSED_RECOVERY
        } else {
            return true;
        };
        self.close_replica(log);
        let moved = self.stores.quarantine_log(log, reason);
        match &moved {
            Ok(message) => {
                if let Some(message) = message {
                    tracing::warn!(event = "log_kept", topic_id = %id.topic, partition = id.partition.get(), "{message}");
                }
                if self.forgotten.remove(&log) {
                    self.problems.extend(message.clone());
                }
            }
            Err(error) => {
                let problem = format!(
                    "broker {} cannot move log {log} to quarantine, and does not replicate {id} until it restarts: {error}",
                    self.broker
                );
                self.kept_logs.insert(log, problem);
            }
        }
        moved.is_ok()
    }

    /// Deletes a log and stops its replica, if `evidence` allows it.
    pub(super) fn delete(&mut self, id: LogId, evidence: Evidence<'_>) -> Removal {
        self.shared.reconciling.activity.advance();
        let cause = match self.local_log(id).check_deletion(evidence) {
            Ok(cause) => cause,
            Err(_) if is_planted!(self.shared, DeletionUnchecked) => DeletionCause::Moved,
            Err(reason) => return Removal::Kept(reason),
        };
        self.close_replica(id);
        self.kept_logs.remove(&id);
        match self.stores.delete_log(id, cause) {
            Ok(()) => Removal::Deleted,
            Err(error) => {
                tracing::warn!(log = %id, ?cause, %error, "cannot delete the log yet");
                Removal::Failed
            }
        }
    }

    fn close_replica(&self, log: LogId) {
        if let Some(partition) = self.table.remove_log(log) {
            partition.stop(true);
        }
    }

    fn pending_reports(&mut self) -> [&mut BTreeSet<TopicPartition>; 4] {
        [&mut self.unconfirmed, &mut self.switched, &mut self.leaderless, &mut self.fitness_unreported]
    }

    /// Deletes the logs of deleted topics, and reports the deletion once it is durable.
    pub(super) fn delete_logs(
        &mut self,
        image: &ClusterState,
        last: &ClusterState,
        record: &BrokerRecord,
    ) -> Option<Command> {
        let local: Vec<_> =
            image.deleted.values().filter(|topic| topic.remaining.contains(self.broker)).collect();
        if local.is_empty() {
            return None;
        }
        let mut has_failed = false;
        for topic in local.iter().filter(|topic| !last.deleted.contains_key(&topic.id)) {
            for pending in self.pending_reports() {
                pending.retain(|partition| partition.topic != topic.id);
            }
            for log in &topic.logs {
                has_failed |= self.delete(*log, Evidence::TopicDeleted(topic)) != Removal::Deleted;
            }
        }
        // Sync before confirming: once the metadata forgets the topic, nothing deletes a log that a crash brings back.
        // A failed directory is reported elsewhere. The record remains, so the next startup repeats the deletion.
        let is_affected = |store: &Store| {
            local.iter().flat_map(|topic| &topic.logs).any(|log| store.is_being_deleted(*log))
        };
        self.stores.sync_if(is_affected).ok().filter(|()| !has_failed)?;
        let topics = local.iter().map(|topic| topic.id).collect();
        Some(Command::ConfirmDeletion { broker: self.broker, epoch: record.epoch, topics })
    }

    /// Stops any local replica of a partition that is assigned to other brokers, and deletes or reports its log.
    pub(super) fn remove_replica(&mut self, id: TopicPartition, topic: &str, partition: &PartitionRecord) {
        for pending in self.pending_reports() {
            pending.remove(&id);
        }
        if partition.is_recovering() {
            self.leaderless.insert(id);
        }
        let log = partition.log;
        if self.stores.log(log).is_none() && self.table.by_log(log).is_none() {
            return;
        }
        match self.delete(log, Evidence::Moved(partition)) {
            Removal::Deleted => tracing::info!(topic_id = %id.topic, partition = id.partition.get(),
                "deleting the replica, which has moved to other brokers"),
            Removal::Kept(reason) => {
                self.close_replica(log);
                self.report_kept_log(id, topic, log, reason);
            }
            Removal::Failed => {}
        }
    }

    fn report_kept_log(&mut self, id: TopicPartition, topic: &str, log: LogId, reason: Keep) {
        let Some(stored) = self.stores.log(log) else { return };
        let reason = match reason {
            Keep::MissedRecovery => MISSED_RECOVERY,
            Keep::CorruptLeader => "the partition's leader has corrupt records",
            Keep::NoLeader | Keep::InUse => "the partition has no leader",
        };
        let broker = self.broker;
        let partition = id.partition.get();
        let start = stored.start();
        let end = stored.end();
        let problem = format!(
            "broker {broker} keeps an unassigned log of {topic}/{partition} with offsets {start}..{end}, because {reason}: \
             see \"Unassigned logs\" in docs/operate/lost-quorum.md"
        );
        if self.kept_logs.get(&log) != Some(&problem) {
            tracing::warn!(event = "log_kept", topic_id = %id.topic, partition, "{problem}");
            self.kept_logs.insert(log, problem);
        }
    }

    /// Moves the logs of topics that the metadata has forgotten to quarantine, because other topics get their ids (decision 100).
    /// Such a log has an id that is still free, or has records although its creation was never confirmed.
    pub(super) fn quarantine_forgotten_logs(&mut self, image: &ClusterState, record: &BrokerRecord) {
        // The mark proves nothing after it was reset, or about a log from before a quorum recovery.
        let is_unconfirmed = |id: LogId| {
            record.logs_created_below > LogId(0)
                && id >= record.logs_created_below
                && Generation::of(id.get()) == Generation::of(image.index.get())
        };
        let has_records = |id: LogId| self.stores.log(id).is_some_and(|log| log.start() < log.end());
        let mut logs: Vec<LogId> = self.stores.all().flat_map(Store::log_ids).collect();
        logs.retain(|id| *id >= image.next_log || (is_unconfirmed(*id) && has_records(*id)));
        for log in logs {
            match self.stores.quarantine_log(log, FORGOTTEN) {
                Ok(message) => self.problems.extend(message),
                Err(error) => {
                    self.creation_failed = true;
                    self.problems.push(format!(
                        "cannot move log {log} to quarantine, so this broker takes no new replica until it restarts: {error}"
                    ));
                }
            }
        }
    }

    pub(super) fn report_unknown_logs(&mut self, image: &ClusterState) {
        let mut known_logs: BTreeSet<LogId> =
            image.deleted.values().flat_map(|topic| topic.logs.iter().copied()).collect();
        known_logs.extend(
            image.topics.values().flat_map(|topic| topic.partitions.iter().map(|partition| partition.log)),
        );
        for log in self.stores.all().flat_map(Store::log_ids).filter(|log| !known_logs.contains(log)) {
            self.problems
                .push(format!("log {log} belongs to no topic that the metadata knows: it is left as it is"));
        }
    }
}

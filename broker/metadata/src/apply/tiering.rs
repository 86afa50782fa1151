//! Applies the commands of tiered storage, and the effects of a topic's changes on its pointers.
//!
//! One command carries entries for many partitions. A stale entry is ignored, so that it does not fail the others, and
//! the proposer reads the result from the image.

mod log_reports;

use crate::{
    AdoptedPointer, BrokerSet, ClusterState, ConfigError, LossCause, LossEvent, Outcome, PartitionRecord,
    Rejection, TierCleanup, TierCommit, TierKind, TierPointer, TierStart, TieringChange, TieringState, Topic,
    model::plant::is_planted, topic_config::REMOTE_DELETE_ON_DISABLE,
};
use cairn_base::{
    ids::{BrokerId, ClusterId, LeaderEpoch, StoreId, TopicId, TopicPartition},
    levels::Feature,
};
use std::sync::Arc;

/// The internal topic of consumer groups.
pub(super) const OFFSETS_TOPIC: &str = "__consumer_offsets";

impl ClusterState {
    /// Whether this cluster may delete unused objects that `cluster` wrote.
    pub fn may_delete_objects_of(&self, cluster: ClusterId) -> bool {
        !self.tiering.is_recovered
            && (self.cluster == Some(cluster) || self.tiering.adopted.contains(&cluster))
    }

    pub(crate) fn tiering_mut(&mut self) -> &mut TieringState {
        Arc::make_mut(&mut self.tiering)
    }

    /// Whether the partition exists and may have this pointer.
    pub(crate) fn allows_pointer(&self, partition: TopicPartition, pointer: &TierPointer) -> bool {
        pointer.is_valid() && self.partition_tier_kind(partition) == Some(pointer.kind)
    }

    fn partition_tier_kind(&self, partition: TopicPartition) -> Option<TierKind> {
        self.partition(partition)?;
        self.tier_kind(self.topic(partition.topic)?)
    }

    fn may_move_pointer(&self, broker: BrokerId, partition: TopicPartition, epoch: LeaderEpoch) -> bool {
        let leads = |record: &PartitionRecord| record.leader == Some(broker) && record.leader_epoch == epoch;
        (self.partition(partition).is_some_and(leads) || is_planted!(self, TierEpochUnchecked))
            && !self.tiering.is_downloading(partition)
    }

    /// `remote.log.copy.disable` does not reject a commit: retention must still drop objects from the manifest.
    pub(crate) fn commit_tiers(&mut self, broker: BrokerId, commits: &[TierCommit]) -> Outcome {
        for commit in commits {
            let is_own_manifest = commit.pointer.manifest.is_some_and(|manifest| {
                Some(manifest.cluster) == self.cluster && manifest.epoch == commit.leader_epoch
            });
            if is_own_manifest
                && self.tiering.accepts_commits()
                && self.may_move_pointer(broker, commit.partition, commit.leader_epoch)
            {
                self.replace_pointer(commit);
            }
        }
        Outcome::Done
    }

    /// Installs the commit's pointer if it builds on the current one and does not move back. Returns whether it did.
    fn replace_pointer(&mut self, commit: &TierCommit) -> bool {
        let current = self.tiering.pointer(commit.partition);
        let is_shorter_backup =
            |current: &TierPointer| current.kind == TierKind::Backup && commit.pointer.end < current.end;
        let floor = current.filter(|current| !is_shorter_backup(current));
        let pointer = floor.map_or(commit.pointer, |floor| commit.pointer.starting_at(floor.start));
        let is_accepted = current.map(TierPointer::base) == commit.base
            && current.is_none_or(|current| pointer.manifest > current.manifest)
            && floor.is_none_or(|floor| pointer.end >= floor.end)
            && self.allows_pointer(commit.partition, &commit.pointer);
        if is_accepted {
            self.tiering_mut().pointers.insert(commit.partition, pointer);
        }
        is_accepted
    }

    pub(crate) fn raise_tier_starts(&mut self, broker: BrokerId, starts: &[TierStart]) -> Outcome {
        for &TierStart { partition, leader_epoch, start } in starts {
            let Some(kind) = self.partition_tier_kind(partition) else { continue };
            if self.may_move_pointer(broker, partition, leader_epoch) {
                let current = self.tiering.pointer(partition).copied().unwrap_or(TierPointer::empty(kind));
                if start > current.start {
                    self.tiering_mut().pointers.insert(partition, current.starting_at(start));
                }
            }
        }
        Outcome::Done
    }

    pub(crate) fn alter_tiering(&mut self, change: &TieringChange) -> Result<Outcome, Rejection> {
        match change {
            TieringChange::SetStore(store) => self.tiering_mut().set_store(*store)?,
            TieringChange::FinishCleanup { .. } if self.tiering.needs_adoption() => {
                return Err(Rejection::Invalid(
                    "the cluster does not own all of its objects yet: run cairn tier adopt".into(),
                ));
            }
            TieringChange::FinishCleanup { topic, cleanup } => {
                if self.tiering.cleanups.get(topic) == Some(cleanup) {
                    self.tiering_mut().cleanups.remove(topic);
                }
            }
            TieringChange::ReportLosses(reports) => {
                reports.iter().for_each(|report| self.report_loss(report))
            }
            TieringChange::ReportLogs(reports) => self.report_logs(reports),
            TieringChange::AdoptPointers(entries) => {
                entries.iter().for_each(|entry| self.adopt_pointer(entry))
            }
            TieringChange::Ownership(change) => self.alter_ownership(*change)?,
            TieringChange::Adopt => {
                self.tiering.check_not_restoring()?;
                self.tiering_mut().adopt();
            }
        }
        Ok(Outcome::Done)
    }

    fn adopt_pointer(&mut self, AdoptedPointer { commit, replaces_log }: &AdoptedPointer) {
        let is_current = self.partition(commit.partition).is_some_and(|record| {
            record.leader_epoch == commit.leader_epoch
                && commit.pointer.manifest.is_some_and(|manifest| manifest.epoch < record.leader_epoch)
        });
        let is_adopted = self.tiering.is_recovered && is_current && self.replace_pointer(commit);
        if is_adopted && *replaces_log {
            self.restart_leadership_after_loss(commit.partition);
            self.consent_to_replace_log(commit.partition);
        }
    }

    /// Starts a new leader epoch, in which the leader resets its log and the followers may truncate theirs.
    fn restart_leadership_after_loss(&mut self, partition: TopicPartition) {
        let position = usize::try_from(partition.partition.get()).unwrap_or(usize::MAX);
        let topic = self.topics.get_mut(&partition.topic).map(Arc::make_mut);
        let record = topic.and_then(|topic| topic.partitions.get_mut(position)).map(Arc::make_mut);
        let Some(record) = record else { return };
        let leader_epoch = record.leader_epoch.next();
        move_to_epoch(record, leader_epoch);
        // Without a leader or an ELR, the next election records the loss.
        let eligible = record.elr.iter().next().filter(|_| self.feature_level.allows(Feature::BackupCatchUp));
        if let Some(replica) = record.leader.or(eligible) {
            let index = self.index;
            let cause = LossCause::Accepted;
            record.loss_events.push(LossEvent { leader_epoch, index, replica, cause, log_end: None });
            // The other replicas have the replaced records too, and rejoin once they have dropped them.
            record.isr = record.leader.map(BrokerSet::one).unwrap_or_default();
            record.elr = record.elr.filter(|broker| broker == replica);
            record.standby = BrokerSet::default();
        }
    }

    /// Rejects new settings or defaults that would drop records from the store without the user's consent.
    pub(super) fn check_tier_change(&self, before: &Topic, after: &Topic) -> Result<(), ConfigError> {
        if before.tier_settings().is_enabled() && !after.tier_settings().is_enabled() {
            let is_allowed = after.is_enabled(REMOTE_DELETE_ON_DISABLE);
            return if is_allowed { Ok(()) } else { Err(ConfigError::DisablesTiering) };
        }
        if self.tier_kind(before) == self.tier_kind(after) {
            return Ok(());
        }
        // The metadata does not know the local starts, so any tiered record counts as one that only the store has.
        let may_be_remote_only = self.tiering.pointers_of(before.id).any(|(partition, pointer)| {
            (pointer.kind == TierKind::Tier && !pointer.is_empty()) || self.tiering.is_downloading(*partition)
        });
        let may_lack_pointers = self.tiering.is_recovered && self.tier_kind(before) == Some(TierKind::Tier);
        if may_be_remote_only || may_lack_pointers {
            return Err(ConfigError::HasRemoteRecords);
        }
        let needs_backup =
            self.tiering.pointers_of(before.id).any(|(partition, _)| self.needs_uploads(*partition));
        if needs_backup { Err(ConfigError::NeedsBackup) } else { Ok(()) }
    }

    /// Drops the pointers of a changed topic if it no longer uses the store in the same way. Call it before storing `topic`.
    pub(super) fn reconfigure_tier(&mut self, topic: &mut Topic) -> Result<(), ConfigError> {
        let Some(before) = self.topic(topic.id) else { return Ok(()) };
        self.check_tier_change(before, topic)?;
        if self.tier_kind(before).is_none_or(|kind| Some(kind) == self.tier_kind(topic)) {
            return Ok(());
        }
        let epoch = move_to_next_epoch(topic);
        self.keep_log_starts(topic);
        self.tiering_mut().drop_pointers(topic.id, TierCleanup { below_epoch: Some(epoch) });
        Ok(())
    }

    /// The first leader epoch of a partition that is added to `topic`. No cleanup covers it, even one that is finished
    /// but that a deposed controller still works on. It is not below the epoch of the topic's link either.
    pub(super) fn first_leader_epoch(&self, topic: &Topic) -> LeaderEpoch {
        let epochs = topic.partitions.iter().map(|record| record.leader_epoch);
        let link_epoch = topic.link.as_ref().map(|link| link.leader_epoch);
        self.tiering.store.and_then(|_| epochs.min()).max(link_epoch).unwrap_or_default()
    }

    /// Schedules the removal of a deleted topic's objects.
    pub(super) fn delete_tier(&mut self, topic: &Topic) {
        if self.tier_kind(topic).is_some() || self.tiering.cleanups.contains_key(&topic.id) {
            self.tiering_mut().drop_pointers(topic.id, TierCleanup { below_epoch: None });
        }
    }
}

impl TieringState {
    fn set_store(&mut self, store: StoreId) -> Result<(), Rejection> {
        match *self.store.get_or_insert(store) {
            recorded if recorded == store => Ok(()),
            recorded => Err(Rejection::Invalid(format!(
                "the cluster uses the store with id {recorded}, not {store}: give every broker the same remote-store"
            ))),
        }
    }

    /// Takes ownership of the objects that the cluster uses.
    fn adopt(&mut self) {
        self.was_deposed &= !self.is_recovered;
        self.is_recovered = false;
        self.adopted.append(&mut self.borrowed);
    }

    fn drop_pointers(&mut self, topic: TopicId, cleanup: TierCleanup) {
        let partitions: Vec<_> = self.pointers_of(topic).map(|(partition, _)| *partition).collect();
        for partition in &partitions {
            self.pointers.remove(partition);
            self.lost.remove(partition);
            if let Some(restore) = &mut self.restore {
                restore.pending.remove(partition);
            }
        }
        self.forget_log_reports(topic);
        // Uploads that were never committed leave objects without a pointer.
        if self.store.is_some() {
            self.cleanups.insert(topic, cleanup);
        }
    }
}

/// Moves all partitions of a topic to one new leader epoch, and returns it.
pub(super) fn move_to_next_epoch(topic: &mut Topic) -> LeaderEpoch {
    let epoch = topic.partitions.iter().map(|record| record.leader_epoch).max().unwrap_or_default().next();
    topic.partitions.iter_mut().for_each(|record| move_to_epoch(Arc::make_mut(record), epoch));
    epoch
}

/// Raises the leader epoch without changing the leader or any set of replicas.
pub(super) fn move_to_epoch(record: &mut PartitionRecord, leader_epoch: LeaderEpoch) {
    record.leader_epoch = leader_epoch;
    record.partition_epoch = record.partition_epoch.next();
}

#[cfg(test)]
mod model_tests;
#[cfg(test)]
pub(crate) mod tests;

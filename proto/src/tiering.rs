//! Merges the brokers' tiering reports into the status of a cluster. A value that no report has stays unknown.

use crate::v1::{self, PendingAdoption, StoreCondition, TierMode};
use serde::{Serialize, Serializer};
use std::{collections::BTreeMap, ops::Range};

macro_rules! names {
    ($($type:ident { $($variant:ident $name:literal),* })*) => {$(
        impl $type {
            /// The name in all output formats.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }
        }

        impl Serialize for $type {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_str(self.name())
            }
        }
    )*};
}

names! {
    StoreCondition {
        Unchecked "unchecked", NoStore "no-store", Ok "ok", Slow "slow", Down "down", Full "full", Denied "denied",
        Corrupt "corrupt", WrongStore "wrong-store",
        NotOwner "not-owner", StaleBackup "stale-backup"
    }
    PendingAdoption { None "none", Restored "restored", Recovered "recovered", Restoring "restoring" }
    TierMode { Local "local", Tiered "tiered", Backup "backup", Paused "paused" }
}

/// The state of tiered storage, and what a restore would lose.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct TierStatus {
    /// The id that a restore names as its source.
    pub cluster_id: String,
    /// The brokers that responded, by id.
    pub brokers: Vec<TierBroker>,
    /// The error of each other broker.
    pub unreachable: BTreeMap<u32, String>,
    /// Whether the cluster waits for `cairn tier adopt`.
    pub pending_adoption: PendingAdoption,
    /// The age of the newest metadata backup. `None` if no controller reported one.
    pub backup_age_ms: Option<u64>,
    /// Whether that backup has all changes to the metadata.
    pub backup_is_current: bool,
    /// Prefixes in the cluster's part of the store that belong to no known topic. Brokers never delete them.
    pub unknown_prefixes: Vec<String>,
    /// The topics that the caller may describe, by name.
    pub topics: Vec<TierTopic>,
    /// The number of other topics.
    pub hidden_topics: u32,
    /// The id of the cluster that this one was restored from.
    pub restored_from: Option<String>,
    /// The ids of stopped clusters that have a backup in the store, and that no cluster was restored from.
    pub other_backups: std::collections::BTreeSet<String>,
}

/// One broker's use of the store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct TierBroker {
    /// The broker's id.
    pub broker_id: u32,
    /// The store's URL. Empty if there is none, or the caller may not describe the cluster's configuration.
    pub store: String,
    /// The worst result of the broker's recent requests.
    pub condition: StoreCondition,
    /// The last error of the store, or else of an upload. Empty if there is none.
    pub error: String,
    /// How long the oldest unfinished upload has been due.
    pub upload_lag_ms: u64,
    /// Why this broker's part of the backup is missing, stale or older than `remote-backup-age-max-ms`.
    pub backup_problem: Option<String>,
}

/// What the store holds of one topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct TierTopic {
    /// The topic's name.
    pub name: String,
    /// How the topic uses the store.
    pub mode: TierMode,
    /// The state of a feature that the topic holds, such as "the functions of pool default". `None` for ordinary records.
    pub contents: Option<String>,
    /// All partitions, ascending.
    pub partitions: Vec<TierPartition>,
}

/// The offsets of one partition. Those that only its leader knows are `None` if no leader responded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct TierPartition {
    /// The partition's number.
    pub partition: u32,
    /// The first offset that consumers can read.
    pub start: Option<i64>,
    /// The first offset on the leader's disk.
    pub local_start: Option<i64>,
    /// The exclusive end of the committed uploads, if any are known.
    pub remote_end: Option<i64>,
    /// The exclusive end of the committed records.
    pub high_watermark: Option<i64>,
    /// The size of the records in the store.
    pub remote_bytes: u64,
    /// The latest offsets that a restore would lose. The range is empty if it would lose none, and `None` if that is unknown.
    pub loss: Option<Range<i64>>,
    /// The number of earlier offsets that it would lose too, because their objects are known to be missing or corrupt.
    pub missing_offsets: u64,
}

impl TierPartition {
    fn new(
        partition: u32,
        report: v1::TierPartitionReport,
        missing_offsets: u64,
        is_in_backup: Option<bool>,
    ) -> Self {
        let loss = report.log.and_then(|log| {
            let saved = match report.remote_end {
                Some(end) if is_in_backup? => end.max(log.start),
                _ => log.start,
            };
            Some(saved.min(log.high_watermark)..log.high_watermark)
        });
        let is_all_lost = loss.as_ref().zip(report.log).is_some_and(|(loss, log)| loss.start <= log.start);
        Self {
            partition,
            missing_offsets: if is_all_lost { 0 } else { missing_offsets },
            start: report.log.map(|log| log.start),
            local_start: report.log.map(|log| log.local_start),
            remote_end: report.remote_end,
            high_watermark: report.log.map(|log| log.high_watermark),
            remote_bytes: report.remote_bytes,
            loss,
        }
    }
}

impl TierTopic {
    /// The number of offsets that a restore is known to lose.
    pub fn lost_offsets(&self) -> u64 {
        let losses = self.partitions.iter().filter_map(|partition| partition.loss.as_ref());
        losses.map(|loss| loss.end.abs_diff(loss.start)).fold(self.missing_offsets(), u64::saturating_add)
    }

    /// The part of [`Self::lost_offsets`] whose objects are missing or corrupt.
    pub fn missing_offsets(&self) -> u64 {
        self.partitions.iter().map(|partition| partition.missing_offsets).fold(0, u64::saturating_add)
    }

    /// Says what a restore would lose of [`Self::contents`]. `None` for ordinary records, and if nothing is at risk.
    pub fn lost_contents(&self) -> Option<String> {
        let contents = self.contents.as_ref()?;
        let name = &self.name;
        let has_saved_offsets =
            |partition: &TierPartition| partition.loss.as_ref().map(|loss| loss.start) != partition.start;
        Some(match self.lost_offsets() {
            _ if !self.is_complete() => format!("an unknown part of {contents} (topic {name})"),
            0 => return None,
            _ if self.mode == TierMode::Local => format!("{contents} (topic {name} is not backed up)"),
            _ if self.missing_offsets() > 0 => {
                format!("a part of {contents} (topic {name} has lost objects)")
            }
            _ if self.partitions.iter().any(has_saved_offsets) => {
                format!("the latest changes to {contents} (topic {name})")
            }
            _ => format!("{contents} (topic {name} is not in the backup yet)"),
        })
    }

    /// Whether the loss of every partition is known.
    pub fn is_complete(&self) -> bool {
        self.partitions.iter().all(|partition| partition.loss.is_some())
    }

    /// The size of the records in the store, counting each once.
    pub fn remote_bytes(&self) -> u64 {
        self.partitions.iter().map(|partition| partition.remote_bytes).fold(0, u64::saturating_add)
    }

    /// `reports` are ordered by the age of their metadata, newest last.
    fn merge(newest: TopicReport<'_>, reports: &[TopicReport<'_>]) -> Self {
        let backed_up = reports.iter().rev().find_map(|report| report.tiering.backed_up_partitions);
        let mut best = BTreeMap::new();
        // A deposed leader reports an outdated high watermark, so a later epoch wins even without one.
        let rank = |report: &v1::TierPartitionReport| (report.leader_epoch, report.log.is_some());
        for topic in reports {
            for report in &topic.tiering.partitions {
                let candidate = (*report, topic.missing_offsets(report.partition));
                let known = best.entry(report.partition).or_insert(candidate);
                if rank(report) >= rank(&known.0) {
                    *known = candidate;
                }
            }
        }
        let partition = |number| {
            let (report, missing_offsets) = best.get(&number).copied().unwrap_or_default();
            TierPartition::new(number, report, missing_offsets, backed_up.map(|count| number < count))
        };
        Self {
            name: newest.tiering.name.clone(),
            mode: newest.tiering.mode(),
            contents: newest.backup.map(|backup| backup.contents.clone()).filter(|text| !text.is_empty()),
            partitions: (0..newest.tiering.partition_count).map(partition).collect(),
        }
    }
}

/// What one broker reports about one topic.
#[derive(Clone, Copy)]
struct TopicReport<'a> {
    tiering: &'a v1::TierTopicReport,
    backup: Option<&'a v1::TopicBackup>,
}

impl<'a> TopicReport<'a> {
    fn all_of(report: &'a v1::BackupReport) -> impl Iterator<Item = Self> {
        let topics = report.tiering.iter().flat_map(|tiering| &tiering.topics);
        topics.map(|tiering| Self { tiering, backup: report.topics.get(&tiering.name) })
    }

    fn missing_offsets(self, partition: u32) -> u64 {
        self.backup.and_then(|backup| backup.missing_offsets.get(&partition)).copied().unwrap_or(0)
    }
}

/// Starts a report that has only the state of tiered storage.
impl From<v1::TierReport> for v1::BackupReport {
    fn from(tiering: v1::TierReport) -> Self {
        Self { tiering: Some(tiering), ..Self::default() }
    }
}

impl TierStatus {
    /// The number of offsets that a restore is known to lose. Transaction markers have offsets too.
    pub fn lost_offsets(&self) -> u64 {
        self.topics.iter().map(TierTopic::lost_offsets).fold(0, u64::saturating_add)
    }

    /// Whether [`Self::lost_offsets`] covers every partition. Otherwise it is a lower bound.
    pub fn is_complete(&self) -> bool {
        !self.brokers.is_empty() && self.hidden_topics == 0 && self.topics.iter().all(TierTopic::is_complete)
    }

    /// Whether any broker that responded has a store.
    pub fn has_store(&self) -> bool {
        self.brokers.iter().any(|broker| broker.condition != StoreCondition::NoStore)
    }

    /// Merges the reports, each with its broker's id.
    pub fn merge(mut reports: Vec<(u32, v1::BackupReport)>, unreachable: BTreeMap<u32, String>) -> Self {
        reports.sort_by_key(|(_, report)| report.tiering.as_ref().map(|tiering| tiering.metadata_index));
        let mut status = Self { unreachable, ..Self::default() };
        let mut topics: BTreeMap<&str, Vec<TopicReport<'_>>> = BTreeMap::new();
        // Only the controller knows the backup of the metadata, but without it no broker's store is `ok`.
        let mut best_condition = StoreCondition::Unchecked;
        for (broker_id, report) in &reports {
            let store = report.tiering.as_ref().and_then(|tiering| tiering.store.clone()).unwrap_or_default();
            let condition = report.condition.clone().unwrap_or_default();
            best_condition = match store.backup {
                None => best_condition,
                Some(_) if condition.is_metadata_stale => StoreCondition::StaleBackup,
                Some(backup) if backup.age_ms.is_some() => StoreCondition::Ok,
                Some(_) => StoreCondition::Unchecked,
            };
            status.add_broker(*broker_id, store, condition);
            for topic in TopicReport::all_of(report) {
                topics.entry(&topic.tiering.name).or_default().push(topic);
            }
        }
        for broker in status.brokers.iter_mut().filter(|broker| broker.condition == StoreCondition::Ok) {
            broker.condition = best_condition;
        }
        status.brokers.sort_by_key(|broker| broker.broker_id);
        status.unknown_prefixes.sort();
        status.unknown_prefixes.dedup();
        if let Some((_, newest)) = reports.last()
            && let Some(tiering) = &newest.tiering
        {
            status.topics = TopicReport::all_of(newest)
                .filter_map(|topic| Some(TierTopic::merge(topic, topics.get(&*topic.tiering.name)?)))
                .collect();
            status.cluster_id.clone_from(&tiering.cluster_id);
            status.hidden_topics = tiering.hidden_topics;
        }
        status
    }

    fn add_broker(&mut self, broker_id: u32, report: v1::StoreReport, backup: v1::BackupCondition) {
        self.pending_adoption = report.adoption();
        self.other_backups.extend(backup.other_backups);
        if !backup.restored_from.is_empty() {
            self.restored_from = Some(backup.restored_from);
        }
        if let Some(backup) = report.backup {
            self.backup_age_ms = backup.age_ms;
            self.backup_is_current = backup.is_current;
        }
        self.brokers.push(TierBroker {
            broker_id,
            condition: report.condition(),
            store: report.url,
            error: if report.detail.is_empty() { report.upload_error } else { report.detail },
            upload_lag_ms: report.upload_lag_ms,
            backup_problem: Some(backup.problem).filter(|problem| !problem.is_empty()),
        });
        self.unknown_prefixes.extend(report.unknown_prefixes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOG: Option<v1::TierLogReport> =
        Some(v1::TierLogReport { start: 5, local_start: 8, high_watermark: 20 });

    #[test]
    fn only_uploaded_records_of_a_backed_up_partition_survive() {
        for (remote_end, is_in_backup, expected) in [
            (Some(12), Some(true), Some(12..20)),
            (Some(3), Some(true), Some(5..20)),
            (Some(25), Some(true), Some(20..20)),
            (Some(12), Some(false), Some(5..20)),
            (Some(12), None, None),
            (None, None, Some(5..20)),
        ] {
            let report = v1::TierPartitionReport { remote_end, log: LOG, ..Default::default() };
            assert_eq!(TierPartition::new(0, report, 0, is_in_backup).loss, expected);
        }
    }

    #[test]
    fn offsets_of_lost_objects_count_once() {
        for (is_in_backup, expected) in [(true, 8 + 3), (false, 15)] {
            let report = v1::TierPartitionReport { remote_end: Some(12), log: LOG, ..Default::default() };
            let partitions = vec![TierPartition::new(0, report, 3, Some(is_in_backup))];
            let topic = TierTopic { name: "t".into(), mode: TierMode::Tiered, contents: None, partitions };
            assert_eq!(topic.lost_offsets(), expected);
        }
    }

    #[test]
    fn no_store_is_ok_without_a_backup_of_the_metadata() {
        let report = |backup, is_metadata_stale| {
            let store =
                v1::StoreReport { condition: StoreCondition::Ok.into(), backup, ..Default::default() };
            let condition = Some(v1::BackupCondition { is_metadata_stale, ..Default::default() });
            let tiering = v1::TierReport { store: Some(store), ..Default::default() };
            v1::BackupReport { condition, ..tiering.into() }
        };
        let backup =
            |age_ms, is_stale| report(Some(v1::MetadataBackupReport { age_ms, is_current: false }), is_stale);
        for (controller, expected) in [
            (backup(Some(5), false), StoreCondition::Ok),
            (backup(Some(5), true), StoreCondition::StaleBackup),
            (backup(None, false), StoreCondition::Unchecked),
            (report(None, false), StoreCondition::Unchecked),
        ] {
            let status = TierStatus::merge(vec![(1, report(None, false)), (2, controller)], BTreeMap::new());
            assert!(status.brokers.iter().all(|broker| broker.condition == expected), "{status:?}");
        }
    }

    #[test]
    fn lost_state_of_a_feature_is_named() {
        for (mode, remote_end, log, expected) in [
            (TierMode::Local, None, LOG, Some("the schemas (topic t is not backed up)")),
            (TierMode::Backup, None, LOG, Some("the schemas (topic t is not in the backup yet)")),
            (TierMode::Backup, Some(12), LOG, Some("the latest changes to the schemas (topic t)")),
            (TierMode::Backup, Some(12), None, Some("an unknown part of the schemas (topic t)")),
            (TierMode::Backup, Some(20), LOG, None),
        ] {
            let report = v1::TierPartitionReport { remote_end, log, ..Default::default() };
            let partitions = vec![TierPartition::new(0, report, 0, Some(true))];
            let topic =
                TierTopic { name: "t".into(), mode, contents: Some("the schemas".into()), partitions };
            assert_eq!(topic.lost_contents().as_deref(), expected);
        }
    }

    #[test]
    fn loss_is_unknown_unless_the_current_leader_responds() {
        let report = |leader_epoch, log| {
            let partitions = vec![v1::TierPartitionReport { leader_epoch, log, ..Default::default() }];
            let topics = vec![v1::TierTopicReport { partition_count: 1, partitions, ..Default::default() }];
            v1::BackupReport::from(v1::TierReport { topics, ..Default::default() })
        };
        for (follower_epoch, expected) in [(4, (true, 15)), (5, (false, 0))] {
            let reports = vec![(1, report(4, LOG)), (2, report(follower_epoch, None))];
            let status = TierStatus::merge(reports, BTreeMap::new());
            assert_eq!((status.is_complete(), status.lost_offsets()), expected);
        }
        assert!(!TierStatus::merge(Vec::new(), BTreeMap::new()).is_complete());
    }
}

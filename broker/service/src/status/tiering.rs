//! Reports this broker's use of the remote store, for `cairn tier status`, the doctor and the metrics. Never contacts the store.

use super::{
    backup_age::{self, BackupAge},
    milliseconds,
};
use crate::{Access, AdmissionError, ClusterView, Context, Status};
use cairn_access::Operation;
use cairn_base::ids::{BrokerId, TopicPartition};
use cairn_durable::TopicRole;
use cairn_metadata::{
    ClusterState, PartitionRecord, TierKind, Topic, group_config::queues_by_dead_letter_topic,
};
use cairn_objects::ErrorKind;
use cairn_proto::v1::{self, PendingAdoption, StoreCondition, TierMode};
use cairn_replication::OffsetQuery;
use cairn_telemetry::metrics::TierValues;
use cairn_tier::{MarkerState, Ownership, PendingUpload, TierStatus, health::Fault, restore::BackupStatus};
use std::{collections::HashMap, ops::Bound, sync::Arc, time::Duration};

/// An upload is stalled this long after it became due, or `FAILING_MAX` after that if its last attempt failed.
const LATE_MAX: Duration = Duration::from_secs(300);
const FAILING_MAX: Duration = Duration::from_secs(30);
const LOSSES_SHOWN: usize = 8;

impl Status {
    /// Reports the store and the topics that the caller may describe. Visits every partition, and may block.
    pub fn backup_report(&self, context: &Context) -> Result<v1::BackupReport, AdmissionError> {
        let condition = self.backup_condition(context)?;
        let view = self.base.view(context)?;
        let visible: Vec<_> =
            view.visible_topics(Bound::Unbounded).filter(|topic| is_restored(&view.image, topic)).collect();
        let permissions = self.base.security().permissions(&context.principal);
        let groups = view.image.group_configs.iter();
        let queues = queues_by_dead_letter_topic(
            groups.filter(|(group, _)| permissions.allows(Access::group(Operation::Describe, group))),
        );
        let mut report = v1::BackupReport::from(self.tier_report(context, &view, &visible));
        report.condition = Some(condition);
        for topic in visible {
            let queues = queues.get(topic.name.as_str()).map_or(&[][..], Vec::as_slice);
            let role = TopicRole::of(&topic.name, topic.accepts_dead_letters());
            let backup = v1::TopicBackup {
                contents: role.contents(queues).unwrap_or_default(),
                missing_offsets: self.missing_offsets(&view.image, topic),
            };
            if backup != v1::TopicBackup::default() {
                report.topics.insert(topic.name.clone(), backup);
            }
        }
        Ok(report)
    }

    /// Reports whether the store has a current backup of this cluster, or a backup of another one.
    pub fn backup_condition(&self, context: &Context) -> Result<v1::BackupCondition, AdmissionError> {
        self.base.admission.admit(context, Access::cluster(Operation::Describe))?;
        let age = self.backup_age();
        let mut condition = v1::BackupCondition {
            problem: age.problem.unwrap_or_default(),
            exceeds_age_limit: age.exceeds_limit,
            is_metadata_stale: age.is_metadata_stale,
            ..Default::default()
        };
        if let Some(restore) = &self.base.image().tiering.restore {
            condition.restored_from = restore.source.to_string();
        } else if let Some(tier) = self.tier.get() {
            condition.other_backups = tier.status().other_backups.iter().map(ToString::to_string).collect();
        }
        Ok(condition)
    }

    /// Counts the offsets of lost objects in each partition that has any.
    fn missing_offsets(&self, image: &ClusterState, topic: &Topic) -> HashMap<u32, u64> {
        let counts = topic.numbered().map(|(partition, _)| {
            let id = TopicPartition { topic: topic.id, partition };
            let lost = self
                .tier
                .get()
                .map_or_else(|| image.tiering.lost_offsets(id), |tier| tier.lost_offsets_of(image, id));
            (partition.get(), lost.count())
        });
        counts.filter(|(_, count)| *count > 0).collect()
    }

    fn tier_report(&self, context: &Context, view: &ClusterView, visible: &[&Arc<Topic>]) -> v1::TierReport {
        let image = &*view.image;
        let backup = self.backup_status();
        let topics = visible.iter().map(|topic| self.topic_report(image, topic, backup.as_ref())).collect();
        let age =
            |written_ms| u64::try_from(self.base.clock.wall_ms().saturating_sub(written_ms)).unwrap_or(0);
        let backup = backup.map(|backup| v1::MetadataBackupReport {
            age_ms: backup.written_ms.map(age),
            is_current: backup.written_ms.is_some() && backup.behind_since.is_none(),
        });
        v1::TierReport {
            cluster_id: view.cluster_id(),
            metadata_index: image.index.get(),
            store: Some(v1::StoreReport { backup, ..self.store_report(context, image) }),
            hidden_topics: count(
                image.topics.values().filter(|topic| is_restored(image, topic)).count() - visible.len(),
            ),
            topics,
        }
    }

    /// Reports the store, without the backup, to a caller that has been allowed to describe the cluster.
    pub(crate) fn store_report(&self, context: &Context, image: &ClusterState) -> v1::StoreReport {
        let mut report = self.full_store_report(image);
        if !self
            .base
            .security()
            .permissions(&context.principal)
            .allows(Access::cluster(Operation::DescribeConfigs))
        {
            report.url.clear();
        }
        report
    }

    /// A store that works is `ok` only if it also has a current backup.
    fn full_store_report(&self, image: &ClusterState) -> v1::StoreReport {
        let mut report = self.report_of_requests(image);
        let age = self.backup_age();
        if report.condition() == StoreCondition::Ok {
            if let Some(problem) = &age.problem {
                report.set_condition(StoreCondition::StaleBackup);
                report.detail.clone_from(problem);
            } else if age.lacks_metadata {
                report.set_condition(StoreCondition::Unchecked);
            }
        }
        report
    }

    fn backup_age(&self) -> BackupAge {
        let Some(tier) = self.tier.get() else { return BackupAge::default() };
        let context = tier.context();
        let metadata = context.host.is_controller().then(|| tier.backup_check());
        let status = tier.status();
        // Such a record would have been due after the upload interval.
        let held_back =
            status.unstable_for.and_then(|waited| waited.checked_sub(context.options.upload_interval));
        let upload_lag = status.pending.iter().map(|upload| upload.due_for).chain(held_back).max();
        backup_age::assess(&context.options, metadata.as_ref(), upload_lag)
    }

    fn report_of_requests(&self, image: &ClusterState) -> v1::StoreReport {
        let is_restoring = image.tiering.restore.as_ref().is_some_and(|restore| !restore.is_finished());
        let adoption = match image.tiering.needs_adoption() {
            true if is_restoring => PendingAdoption::Restoring,
            true if image.tiering.is_recovered => PendingAdoption::Recovered,
            true => PendingAdoption::Restored,
            false => PendingAdoption::None,
        };
        let is_needed = image.tiering.store.is_some()
            && image.topics.values().any(|topic| !topic.internal && image.tier_kind(topic).is_some());
        let report = v1::StoreReport { is_needed, adoption: adoption.into(), ..Default::default() };
        let Some(tier) = self.tier.get() else {
            let detail = if is_needed { "remote-store is not set".into() } else { String::new() };
            return v1::StoreReport { condition: StoreCondition::NoStore.into(), detail, ..report };
        };
        let status = tier.status();
        let health = tier.health().snapshot();
        let mut corrupt_objects = lost_objects(tier, image, self.base.id);
        let loss = corrupt_objects.first().map(|first| (Fault::Corrupt, first.clone()));
        corrupt_objects.extend(health.corrupt_objects);
        let failure = health.fault.clone().filter(|(fault, _)| *fault != Fault::Slow);
        let (condition, detail) = condition(&status, failure.or(loss).or(health.fault));
        let waiting = || status.resets.iter().chain(&status.pending);
        let is_stalled = |upload: &&PendingUpload| match &upload.error {
            Some(_) => condition != StoreCondition::Ok || upload.due_for >= FAILING_MAX,
            None => upload.due_for >= LATE_MAX,
        };
        v1::StoreReport {
            condition: condition.into(),
            detail,
            corrupt_objects,
            upload_lag_ms: waiting().map(|upload| upload.due_for).max().map_or(0, milliseconds),
            stalled_partitions: count(waiting().filter(is_stalled).count()),
            upload_error: waiting().find_map(|upload| upload.error.clone()).unwrap_or_default(),
            url: status.url,
            unknown_prefixes: status.unknown_prefixes,
            ..report
        }
    }

    /// Returns `None` unless this broker is the controller and has a store. Visits every partition.
    fn backup_status(&self) -> Option<BackupStatus> {
        let tier = self.tier.get().filter(|tier| tier.context().host.is_controller())?;
        let mut backup = tier.backup_status();
        // A missing store, or one without the marker, may have lost everything, so what a restore would lose is unknown.
        let is_missing = matches!(tier.health().snapshot().fault, Some((Fault::Missing, _)));
        backup.written_ms.take_if(|_| is_missing || tier.status().marker == MarkerState::Mismatch);
        Some(backup)
    }

    fn topic_report(
        &self,
        image: &ClusterState,
        topic: &Topic,
        backup: Option<&BackupStatus>,
    ) -> v1::TierTopicReport {
        let mode = match image.tier_policy(topic) {
            None => TierMode::Local,
            Some(policy) if !policy.uploads && image.tiering.store.is_some() => TierMode::Paused,
            Some(policy) if policy.kind == TierKind::Backup => TierMode::Backup,
            Some(_) => TierMode::Tiered,
        };
        let reported = topic
            .numbered()
            .filter(|(_, record)| record.leader.is_none() || record.replicas.contains(self.base.id));
        let partitions = reported.map(|(partition, record)| {
            self.partition_report(image, TopicPartition { topic: topic.id, partition }, record)
        });
        v1::TierTopicReport {
            name: topic.name.clone(),
            mode: mode.into(),
            partition_count: count(topic.partitions.len()),
            backed_up_partitions: backup
                .filter(|backup| backup.written_ms.is_some())
                .map(|backup| backup.partitions.get(&topic.id).copied().map_or(0, count)),
            partitions: partitions.collect(),
        }
    }

    fn partition_report(
        &self,
        image: &ClusterState,
        id: TopicPartition,
        record: &PartitionRecord,
    ) -> v1::TierPartitionReport {
        let pointer = image.tiering.pointer(id);
        let is_diverged = !record.loss_events.is_empty()
            && self.tier.get().is_some_and(|tier| tier.has_diverged_backup(id));
        // This fails on a follower, and on a new leader whose high watermark may still be too low.
        let latest = self.replicas.list_offset(id, OffsetQuery::Latest, Some(record.leader_epoch));
        let log = latest.ok().and_then(|_| self.replicas.describe(id)).filter(|log| log.leading);
        v1::TierPartitionReport {
            partition: id.partition.get(),
            leader_epoch: record.leader_epoch.get().into(),
            remote_end: pointer.filter(|_| !is_diverged).map(|pointer| pointer.end.get()),
            remote_bytes: pointer.map_or(0, |pointer| pointer.bytes),
            log: log.map(|log| v1::TierLogReport {
                start: log.log_start.get(),
                local_start: log.local_start.get(),
                high_watermark: log.high_watermark.get(),
            }),
        }
    }

    /// Reads the values of a scrape. May block.
    pub(super) fn tier_values(&self, image: &ClusterState) -> TierValues {
        let report = self.full_store_report(image);
        let mut values = TierValues {
            condition: (report.is_needed || self.tier.get().is_some()).then(|| report.condition().name()),
            needs_adoption: image.tiering.needs_adoption(),
            is_backup_stale: self.backup_age().problem.is_some(),
            upload_lag: Duration::from_millis(report.upload_lag_ms),
            ..TierValues::default()
        };
        let Some(tier) = self.tier.get() else { return values };
        for id in self.replicas.uploaded_partitions() {
            let Some(log) = self.replicas.describe(id) else { continue };
            let pointer = image.tiering.pointer(id);
            let uploaded = pointer.map_or(log.log_start, |pointer| pointer.end.max(log.log_start));
            values.pending_records += u64::try_from(log.high_watermark.get() - uploaded.get()).unwrap_or(0);
            values.stored_bytes += pointer.map_or(0, |pointer| pointer.bytes);
        }
        let health = tier.health().snapshot();
        let cache = tier.reader().stats();
        let now = self.base.clock.now();
        let errors =
            ErrorKind::ALL.map(|kind| (kind.as_str(), health.totals.errors.get(&kind).copied().unwrap_or(0)));
        TierValues {
            backup_lag: self.backup_status().map(|backup| now.since(backup.behind_since.unwrap_or(now))),
            durations: health.durations.iter().map(|(operation, times)| (operation.name(), *times)).collect(),
            errors: errors.into(),
            uploaded_bytes: health.totals.uploaded_bytes,
            downloaded_bytes: health.totals.downloaded_bytes,
            corrupt_reads: health.totals.corrupt_reads,
            cache_bytes: cache.cache_bytes,
            cache_bytes_max: cache.cache_bytes_max,
            cache_hits: cache.hits,
            cache_misses: cache.misses,
            ..values
        }
    }
}

/// The other internal topics hold nothing that a restored cluster needs.
fn is_restored(image: &ClusterState, topic: &Topic) -> bool {
    !topic.internal || image.tier_kind(topic).is_some()
}

/// The local retention of each topic whose replicas delete uploaded records.
pub(crate) fn local_retention(image: &ClusterState) -> HashMap<String, v1::LocalRetention> {
    let limits = image.topics.values().filter_map(|topic| {
        let policy = image.tier_policy(topic).filter(|policy| policy.deletes_locally)?;
        let ms = policy.local_retention_ms.and_then(|ms| ms.try_into().ok());
        Some((topic.name.clone(), v1::LocalRetention { ms, bytes: policy.local_retention_bytes }))
    });
    limits.collect()
}

/// Describes the first few losses of the partitions that this broker has a replica of.
fn lost_objects(tier: &cairn_tier::Tier, image: &ClusterState, broker: BrokerId) -> Vec<String> {
    let is_replica = |id| image.partition(id).is_some_and(|record| record.replicas.contains(broker));
    let losses = tier.lost_offsets(image).into_iter().filter(|(id, _)| is_replica(*id));
    let described = losses.filter_map(|(TopicPartition { topic, partition }, offsets)| {
        let first = offsets.ranges().next()?.start;
        Some(format!(
            "{topic}/{partition}/: the store lacks {} offsets, of which {first} is the first",
            offsets.count()
        ))
    });
    described.take(LOSSES_SHOWN).collect()
}

fn condition(status: &TierStatus, fault: Option<(Fault, String)>) -> (StoreCondition, String) {
    let marker_error = || status.marker_error.clone().unwrap_or_default();
    if let Ownership::NotOwner(reason) = &status.ownership {
        return (StoreCondition::NotOwner, reason.clone());
    }
    match (fault, status.marker) {
        (Some((Fault::Down, detail)), _) => (StoreCondition::Down, detail),
        (Some((Fault::Denied, detail)), _) => (StoreCondition::Denied, detail),
        (Some((Fault::Missing, detail)), _) => (StoreCondition::WrongStore, detail),
        (_, MarkerState::Mismatch) => (StoreCondition::WrongStore, marker_error()),
        (Some((Fault::Full, detail)), _) => (StoreCondition::Full, detail),
        (Some((Fault::Corrupt, detail)), _) => (StoreCondition::Corrupt, detail),
        (Some((Fault::Slow, detail)), _) => (StoreCondition::Slow, detail),
        (None, MarkerState::Unchecked) => (StoreCondition::Unchecked, marker_error()),
        (None, MarkerState::Matches) if status.ownership == Ownership::Unproven => (
            StoreCondition::Unchecked,
            "uploads wait until the broker has checked who owns the objects".into(),
        ),
        (None, MarkerState::Matches) if status.unchecked_partitions > 0 => (
            StoreCondition::Unchecked,
            format!("partitions whose objects the broker has yet to check: {}", status.unchecked_partitions),
        ),
        (None, MarkerState::Matches) => (StoreCondition::Ok, String::new()),
    }
}

fn count(number: usize) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}

//! The metadata reconciler. Derives from the cluster image which logs must exist on this broker, which are deleted and
//! why, and which partitions the broker leads or follows.
//!
//! The broker record distinguishes a lost log from a new one: all logs numbered below `logs_created_below` were durably
//! created. A log at or above that mark may be missing after a crash, and is created. A missing log below it is
//! corruption, and its partition goes offline unless the metadata does not rely on this replica. In that case the
//! replica is refilled from the leader, or starts empty if the metadata records that it was lost with its directory. To
//! make this sound, a partition accepts no record until its log is below the mark. `removal.rs` deletes logs.
//!
//! A paused or disconnected process can outlive the start of its replacement. Partitions therefore act only on images that
//! contain their own broker's registration. A broker exits when it finds a later registration under its id, or none.

mod deferred;
mod diverged;
mod missing;
mod removal;
mod reports;
mod tiers;

use super::table::ReplicaTable;
use crate::{
    error::missing_log,
    partition::{Partition, Settings, SharedState},
    stream::attention::Reason,
};
use cairn_base::ids::{
    BrokerEpoch, BrokerId, LogId, MetadataIndex, Offset, PartitionIndex, ProducerId, TopicId, TopicPartition,
};
use cairn_metadata::{BrokerRecord, ClusterState, Command, PartitionRecord, Topic};
use cairn_storage::{AppendError, Log, LogOptions, StoreSet};
use imbl::ordmap::DiffItem;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, atomic::Ordering},
};

/// The reconciler's state: what has been applied, and what awaits a metadata update.
pub(crate) struct Reconciler {
    broker: BrokerId,
    /// The registration that this process acts under.
    pub(crate) epoch: Option<BrokerEpoch>,
    stores: StoreSet,
    table: Arc<ReplicaTable>,
    shared: Arc<SharedState>,
    last: Option<ClusterState>,
    /// Partitions whose logs exist but are not yet confirmed in the metadata. The broker does not lead them yet.
    unconfirmed: BTreeSet<TopicPartition>,
    /// Partitions switched to fsync whose earlier records are not yet known to be synced.
    switched: BTreeSet<TopicPartition>,
    /// Partitions without a leader. The metadata may need their log end offsets.
    leaderless: BTreeSet<TopicPartition>,
    /// Replicas whose fitness may be recorded wrongly in the metadata.
    fitness_unreported: BTreeSet<TopicPartition>,
    /// Partitions that have not applied the last image, because they are blocked on disk I/O.
    deferred: BTreeSet<TopicPartition>,
    /// Logs that recovery could not prove complete.
    suspect: BTreeSet<LogId>,
    /// A log could not be created, or a forgotten one still occupies its id. This process confirms no more logs.
    creation_failed: bool,
    /// Logs with a leader epoch that the metadata has forgotten. They neither lead nor follow, and wait to be quarantined.
    forgotten: BTreeSet<LogId>,
    /// New logs have replaced lost ones and are not synced yet.
    has_unsynced_logs: bool,
    /// Problems with individual logs.
    pub(crate) problems: Vec<String>,
    /// A description of each log that is kept although it is not assigned to this broker.
    pub(crate) kept_logs: BTreeMap<LogId, String>,
}

/// The result of applying an image.
pub(crate) struct Applied {
    /// Commands for the caller to propose.
    pub(crate) commands: Vec<Command>,
    /// The metadata index up to which the image is applied and usable.
    pub(crate) usable_index: Option<MetadataIndex>,
}

impl Reconciler {
    pub(crate) fn new(
        stores: StoreSet,
        table: Arc<ReplicaTable>,
        shared: Arc<SharedState>,
        suspect: &[LogId],
    ) -> Self {
        Self {
            broker: shared.broker,
            epoch: None,
            stores,
            table,
            shared,
            last: None,
            unconfirmed: BTreeSet::new(),
            switched: BTreeSet::new(),
            leaderless: BTreeSet::new(),
            fitness_unreported: BTreeSet::new(),
            deferred: BTreeSet::new(),
            suspect: suspect.iter().copied().collect(),
            creation_failed: false,
            forgotten: BTreeSet::new(),
            has_unsynced_logs: false,
            problems: Vec::new(),
            kept_logs: BTreeMap::new(),
        }
    }

    pub(crate) fn apply(&mut self, image: &ClusterState) -> Applied {
        let nothing = Applied { commands: Vec::new(), usable_index: None };
        if self.epoch.is_some_and(|epoch| image.has_ended(self.broker, epoch)) {
            // The image's entries for this broker belong to the process that has registered since, if any.
            self.table.all().iter().for_each(|partition| partition.stop(false));
        }
        let own = image.broker(self.broker).filter(|record| Some(record.epoch) == self.epoch);
        let Some(record) = own else { return nothing };
        if self.last.as_ref().is_some_and(|last| image.index < last.index) {
            return nothing;
        }
        let last = self.last.take().unwrap_or_else(|| {
            self.quarantine_forgotten_logs(image, record);
            self.report_unknown_logs(image);
            ClusterState::new()
        });
        if last.brokers != image.brokers {
            self.shared.set_brokers(&image.brokers);
            self.table.all().iter().for_each(Partition::on_brokers);
        }
        // Before the topics, so that a new replica is throttled from its first batch.
        self.shared.set_throttle(image);
        let deletion = self.delete_logs(image, &last, record);
        for change in last.topics.diff(&image.topics) {
            match change {
                DiffItem::Add(id, topic) => self.reconcile_topic(image, *id, None, topic, record),
                DiffItem::Update { old: (_, before), new: (id, topic) } => {
                    self.reconcile_topic(image, *id, Some(before), topic, record);
                }
                // Only the topic's deletion record triggers a deletion.
                DiffItem::Remove(..) => {}
            }
        }
        self.reconcile_tiers(image, &last, record);
        self.retry_deferred(image, record);
        // After the topics: when the flag is cleared, their settings have already taken its place.
        self.activate_confirmed(image, record);
        self.replace_diverged(image, record);
        let mut commands = self.report_commands(image, record);
        commands.extend(deletion);
        self.last = Some(image.clone());
        let is_usable = self.unconfirmed.is_empty() && self.deferred.is_empty() && !self.creation_failed;
        Applied { usable_index: is_usable.then_some(image.index), commands }
    }

    /// Reconciles the partitions that changed since `before`, or all of them if the topic's settings changed.
    fn reconcile_topic(
        &mut self,
        image: &ClusterState,
        id: TopicId,
        before: Option<&Arc<Topic>>,
        topic: &Topic,
        record: &BrokerRecord,
    ) {
        let has_same_settings = |before: &&Arc<Topic>| {
            before.configs == topic.configs
                && before.defaults == topic.defaults
                && before.earlier_producers_below == topic.earlier_producers_below
        };
        let changed: Vec<_> = match before.filter(has_same_settings) {
            Some(before) => topic.changed_since(before).collect(),
            None => topic.numbered().collect(),
        };
        self.reconcile_partitions(image, id, topic, changed, record);
    }

    fn reconcile_partitions(
        &mut self,
        image: &ClusterState,
        id: TopicId,
        topic: &Topic,
        changed: Vec<(PartitionIndex, &PartitionRecord)>,
        record: &BrokerRecord,
    ) {
        // The configuration was validated when it was set.
        let config = match topic.config() {
            Ok(config) => config,
            Err(error) => {
                self.problems.push(format!("topic {:?}: {error}", topic.name));
                return;
            }
        };
        let tier = image.tier_policy(topic);
        let settings = Arc::new(Settings::of(topic, &config, tier, topic.earlier_producers_below));
        // A partition that has lost records may have lost any producer's state with them.
        let after_loss = Arc::new(Settings::of(topic, &config, tier, ProducerId(i64::MAX)));
        for (index, partition) in changed {
            let id = TopicPartition { topic: id, partition: index };
            self.shared.reconciling.activity.advance();
            if self.defer_if_blocked(id, partition) {
                continue;
            }
            if partition.replicas.contains(self.broker) {
                let settings = if partition.loss_events.is_empty() { &settings } else { &after_loss };
                self.reconcile_partition(image, id, partition, settings, record);
            } else {
                self.remove_replica(id, &topic.name, partition);
            }
        }
    }

    fn reconcile_partition(
        &mut self,
        image: &ClusterState,
        id: TopicPartition,
        partition: &PartitionRecord,
        settings: &Arc<Settings>,
        record: &BrokerRecord,
    ) {
        self.kept_logs.remove(&partition.log);
        self.check_for_forgotten_epoch(partition);
        if !self.quarantine_kept_log(id, partition) {
            return;
        }
        if self.may_have_diverged(partition) {
            self.remove_diverged(id, partition);
        }
        let has_unrecorded_loss = self.has_unrecorded_loss(partition);
        if !has_unrecorded_loss && partition.isr.contains(self.broker) && self.suspect.remove(&partition.log)
        {
            // The replica was compared with the leader's log or is the leader, and the loss is recorded.
            self.stores.all().for_each(|store| store.clear_suspect(partition.log));
        }
        let usable = |replica: &Arc<Partition>| replica.log.is_some() || !self.may_create_missing(partition);
        let replica = self.table.by_log(partition.log).filter(usable);
        let Some(replica) = replica.or_else(|| self.open_log(id, partition, settings, record)) else {
            return;
        };
        replica.configure(settings, image);
        if partition.log >= record.logs_created_below {
            self.unconfirmed.insert(id);
        } else {
            self.unconfirmed.remove(&id);
            if !has_unrecorded_loss {
                self.take_role(&replica, partition);
            }
        }
        let is_unreported = partition.unfit.contains(self.broker) != self.is_unfit(&replica, partition);
        for (waiting, is_waiting) in [
            (&mut self.switched, reports::is_switched(partition, self.broker)),
            (&mut self.leaderless, partition.leader.is_none()),
            (&mut self.fitness_unreported, is_unreported),
        ] {
            if is_waiting {
                waiting.insert(id);
            } else {
                waiting.remove(&id);
            }
        }
    }

    fn take_role(&self, replica: &Arc<Partition>, partition: &PartitionRecord) {
        let journals = partition.needs_durable_high_watermark();
        let has_journaled = replica.journals_high_watermark.swap(journals, Ordering::Relaxed);
        // A follower may have received a high watermark of the smaller ISR before this image.
        if journals && !has_journaled && replica.log.as_ref().is_some_and(|log| log.end() > log.start()) {
            self.shared.attention.push_log(replica.log_id, Reason::HighWatermark);
        }
        match partition.leader.filter(|_| !self.forgotten.contains(&partition.log)) {
            Some(leader) if leader == self.broker => replica.lead(partition),
            Some(_) => replica.follow(partition),
            None => replica.stop(false),
        }
    }

    /// Returns whether this replica may start empty: the metadata does not rely on it, and another replica can refill
    /// it now or later. A replica that is being added never had anything to lose. One that was dropped as unclean is
    /// not relied on while there is a leader, and must be refilled: if the replica count equals the minimum ISR, it
    /// would otherwise stay dropped permanently.
    fn may_start_empty(&self, partition: &PartitionRecord) -> bool {
        let PartitionRecord { isr, elr, last_elr, adding, .. } = partition;
        let is_relied_on = isr.contains(self.broker) || elr.contains(self.broker);
        let is_new = adding.contains(self.broker) && !last_elr.contains(self.broker);
        let has_source = partition.leader.map_or(is_new, |leader| leader != self.broker);
        has_source && !is_relied_on
    }

    /// Returns whether the metadata records that this replica was lost with its directory, and does not rely on it. The
    /// next leader either has the records or is elected despite the loss, which remains recorded.
    fn is_recorded_lost(&self, partition: &PartitionRecord) -> bool {
        let PartitionRecord { isr, elr, suspects, .. } = partition;
        suspects.contains(self.broker) && !isr.contains(self.broker) && !elr.contains(self.broker)
    }

    /// Returns the partition's log from the store. Creates one if it was never durably created here or is not relied
    /// on.
    fn open_log(
        &mut self,
        id: TopicPartition,
        partition: &PartitionRecord,
        settings: &Arc<Settings>,
        record: &BrokerRecord,
    ) -> Option<Arc<Partition>> {
        let shared = Arc::clone(&self.shared);
        let is_lost = partition.log < record.logs_created_below && !self.may_start_empty(partition);
        let opened = match self.stores.log(partition.log) {
            Some(log) => Partition::new(id, log, Arc::clone(settings), shared),
            None if partition.log < record.logs_created_below && !self.may_create_missing(partition) => {
                tracing::error!(event = "replica_offline", topic_id = %id.topic,
                    partition = id.partition.get(), "{}", missing_log(id));
                Partition::offline(id, partition.log, missing_log(id), shared)
            }
            None => {
                self.has_unsynced_logs |= is_lost;
                match self.create(partition.log, &settings.log) {
                    Ok(log) => {
                        if partition.log < record.logs_created_below {
                            self.distrust_replacement(partition);
                        }
                        Partition::new(id, log, Arc::clone(settings), shared)
                    }
                    Err(problem) if self.table.has_several_stores && self.stores.failure().is_none() => {
                        Partition::offline(id, partition.log, problem, shared)
                    }
                    Err(problem) => {
                        self.creation_failed = true;
                        self.problems.push(problem);
                        return None;
                    }
                }
            }
        };
        let opened = Arc::new(opened);
        self.table.insert(Arc::clone(&opened));
        Some(opened)
    }

    fn create(&self, log: LogId, options: &LogOptions) -> Result<Log, String> {
        let create = || self.stores.create_log(log, Offset::ZERO, options);
        let created = create().or_else(|error| {
            if matches!(error, AppendError::Closed(_)) {
                // The partition was just reassigned away and back. The old log must be removed first.
                let _ = self.stores.sync_working();
                let _ = self.stores.on_each(cairn_storage::Store::remove_deleted_files);
            }
            // After a failure, another directory may take the log.
            create()
        });
        created.map_err(|error| format!("log {log} cannot be created: {error}"))
    }

    /// Assumes the roles for partitions whose logs the metadata has now confirmed.
    fn activate_confirmed(&mut self, image: &ClusterState, record: &BrokerRecord) {
        let confirmed = |partition: Option<&PartitionRecord>| {
            partition.is_none_or(|partition| partition.log < record.logs_created_below)
        };
        let ready: Vec<TopicPartition> =
            self.unconfirmed.iter().copied().filter(|id| confirmed(image.partition(*id))).collect();
        for id in ready {
            self.shared.reconciling.activity.advance();
            self.unconfirmed.remove(&id);
            if let (Some(replica), Some(partition)) = (self.table.get(id), image.partition(id)) {
                self.take_role(&replica, partition);
            }
        }
    }
}

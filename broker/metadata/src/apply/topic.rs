//! Applies topic creation, changes and deletion. A deleted topic leaves a record of its logs until every broker has
//! removed them: a broker never deletes a log just because it is absent from the metadata.

use super::{
    context::{Change, PartitionContext},
    partition_changes::reuse_if_equal,
    placement::ReplicaPlacer,
    reconcile::{effective_min_isr, reconcile},
    state::{CLUSTER_PARTITIONS_MAX, TOPIC_PARTITIONS_MAX},
};
use crate::{
    BrokerSet, ClusterState, Command, ConfigError, DeletedTopic, Durability, FsyncUnconfirmed, Outcome,
    PartitionRecord, Rejection, Topic, TopicConfig,
    model::{eligibility::Eligibility, topic_config, topic_name},
};
use cairn_base::{
    ids::{BrokerEpoch, BrokerId, LeaderEpoch, LogId, PartitionEpoch, ProducerId, TopicId},
    levels::Feature,
};
use imbl::Vector;
use std::sync::Arc;

/// The default replication factor, given enough brokers.
const REPLICATION_FACTOR: u32 = 3;

impl ClusterState {
    /// The replication factor of topics that do not specify one: 3 once three brokers are registered, else 1.
    pub fn default_replication_factor(&self) -> u32 {
        match u32::try_from(self.brokers.len()) {
            Ok(0..REPLICATION_FACTOR) => 1,
            _ => REPLICATION_FACTOR,
        }
    }

    /// The number of replicas that a topic created now gets if it does not specify one.
    pub fn effective_default_factor(&self) -> u32 {
        self.capped_default_factor(&ReplicaPlacer::of(self))
    }

    /// The default replication factor, capped at the number of brokers that are not being drained.
    pub(crate) fn capped_default_factor(&self, placer: &ReplicaPlacer) -> u32 {
        let broker_count = u32::try_from(placer.count()).unwrap_or(u32::MAX);
        self.default_replication_factor().min(broker_count).max(1)
    }

    /// Applies a command that creates a topic.
    pub fn create_topic(&mut self, command: &Command) -> Result<Outcome, Rejection> {
        let Command::CreateTopic {
            topic: id,
            name,
            partitions,
            replication_factor: requested,
            assignment,
            configs,
            internal,
        } = command
        else {
            return Err(Rejection::Invalid("not a topic's creation".into()));
        };
        self.check_new_name(*id, name)?;
        let defaults = self.defaults_for(*internal);
        let config = TopicConfig::with_defaults(configs, &defaults)?;
        self.check_partitions(*partitions, 1, *partitions)?;
        let replication_factor = match (assignment.first(), *requested) {
            (Some(replicas), _) => u32::try_from(replicas.len()).unwrap_or(u32::MAX),
            (None, 0) => self.effective_default_factor(),
            (None, requested) => requested,
        };
        let mut topic = Topic {
            id: *id,
            name: name.clone(),
            internal: *internal,
            replication_factor,
            configs: configs.clone(),
            defaults,
            earlier_producers_below: self.earlier_producers_below(),
            link: None,
            partitions: Vector::new(),
        };
        self.add_partitions(&mut topic, *partitions, assignment, &config)?;
        if assignment.is_empty() && *requested == 0 {
            // Store the uncapped factor, so that status reports the replicas omitted during a drain.
            topic.replication_factor = self.default_replication_factor();
        }
        self.put_topic(Arc::new(topic));
        Ok(Outcome::TopicCreated { topic: *id, partitions: *partitions, replication_factor })
    }

    /// [`Topic::earlier_producers_below`] of a topic that is created now. The names of deleted topics are not kept, so after any
    /// deletion every new topic counts as recreated.
    fn earlier_producers_below(&self) -> ProducerId {
        let is_recorded = self.feature_level.allows(Feature::RecreatedTopics);
        if is_recorded && self.has_deleted_any_topic() { self.next_producer } else { ProducerId(0) }
    }

    /// Sets [`Topic::earlier_producers_below`] of the topics that were created before the feature level recorded it.
    pub(crate) fn record_earlier_producers(&mut self) {
        let earlier_producers_below = self.earlier_producers_below();
        for topic in self.topics.clone().values() {
            self.put_topic(Arc::new(Topic { earlier_producers_below, ..Topic::clone(topic) }));
        }
    }

    /// Log ids count up from 1, one for each partition ever created.
    fn has_deleted_any_topic(&self) -> bool {
        usize::try_from(self.next_log.get()).is_ok_and(|next_log| next_log > self.partition_count + 1)
    }

    fn check_new_name(&self, id: TopicId, name: &str) -> Result<(), Rejection> {
        topic_name::check(name)?;
        if let Some(existing) = self.colliding_topic(name) {
            let name = name.to_string();
            return Err(match existing.name == name {
                true => Rejection::TopicExists { name },
                false => Rejection::TopicNameCollides { name, existing: existing.name.clone() },
            });
        }
        match self.topics.contains_key(&id) || self.deleted.contains_key(&id) {
            true => Err(Rejection::TopicIdExists { topic: id }),
            false => Ok(()),
        }
    }

    /// Checks the partition limits for a total of `wanted`, of which `added` are new.
    fn check_partitions(&self, requested: u32, min: u32, added: u32) -> Result<(), Rejection> {
        if !(min..=TOPIC_PARTITIONS_MAX).contains(&requested) {
            let allowed = format!("use {min} to {TOPIC_PARTITIONS_MAX}");
            return Err(Rejection::Partitions { wanted: requested, allowed });
        }
        let free = CLUSTER_PARTITIONS_MAX.saturating_sub(self.partition_count);
        if usize::try_from(added).is_ok_and(|added| added > free) {
            let allowed = format!(
                "the cluster has {} of at most {CLUSTER_PARTITIONS_MAX} partitions",
                self.partition_count
            );
            return Err(Rejection::Partitions { wanted: requested, allowed });
        }
        Ok(())
    }

    fn add_partitions(
        &mut self,
        topic: &mut Topic,
        count: u32,
        assignment: &[BrokerSet],
        config: &TopicConfig,
    ) -> Result<(), Rejection> {
        self.check_assignment(topic, count, assignment)?;
        let placer = ReplicaPlacer::of(self);
        let requested = topic.new_partition_replica_count();
        let factor = usize::try_from(requested).unwrap_or(usize::MAX);
        let mut given = assignment.iter();
        let leader_epoch = self.first_leader_epoch(topic);
        for _ in 0..count {
            let log = self.next_log;
            let Some(replicas) = given.next().cloned().or_else(|| placer.place(factor, log.get())) else {
                return Err(self.placement_rejection(&placer, requested));
            };
            self.next_log = log.next();
            let record = self.with_context(topic, |context| new_partition(log, replicas, config, context));
            topic.partitions.push_back(Arc::new(PartitionRecord { leader_epoch, ..record }));
        }
        Ok(())
    }

    /// Checks that each new partition has as many replicas as the others, all on registered brokers and at least one on
    /// a running broker.
    fn check_assignment(&self, topic: &Topic, count: u32, assignment: &[BrokerSet]) -> Result<(), Rejection> {
        if assignment.is_empty() {
            return Ok(());
        }
        let requested = topic.new_partition_replica_count();
        let given = assignment.len();
        if u32::try_from(given).ok() != Some(count) {
            return Err(Rejection::Invalid(format!("replicas are given for {given} partitions of {count}")));
        }
        for replicas in assignment {
            self.check_brokers(replicas)?;
            if replicas.is_empty() || u32::try_from(replicas.len()).ok() != Some(requested) {
                return Err(Rejection::Invalid(format!(
                    "a partition is given {} replicas, others have {requested}",
                    replicas.len()
                )));
            }
            if !replicas.iter().any(|broker| self.eligibility(broker) >= Eligibility::LastResort) {
                return Err(Rejection::Invalid(
                    "none of a partition's replicas is on a running broker".into(),
                ));
            }
        }
        Ok(())
    }

    pub(crate) fn alter_topic(&mut self, command: &Command) -> Result<Outcome, Rejection> {
        let Command::AlterTopic { topic: id, partitions, assignment, set, reset } = command else {
            return Err(Rejection::Invalid("not a topic's change".into()));
        };
        let mut topic = Topic::clone(self.topics.get(id).ok_or(Rejection::UnknownTopic { topic: *id })?);
        for name in reset {
            topic_config::setting(name)?;
            topic.configs.remove(name);
        }
        topic.configs.extend(set.iter().map(|(name, value)| (name.clone(), value.clone())));
        let config = self.reconfigure_partitions(&mut topic)?;
        if let Some(requested) = *partitions {
            let current = u32::try_from(topic.partitions.len()).unwrap_or(u32::MAX);
            let added = requested.saturating_sub(current);
            self.check_partitions(requested, current, added)?;
            self.add_partitions(&mut topic, added, assignment, &config)?;
        }
        self.put_topic(Arc::new(topic));
        Ok(Outcome::Done)
    }

    /// Validates the topic's changed settings or defaults, and applies them to its partitions.
    pub(super) fn reconfigure_partitions(&mut self, topic: &mut Topic) -> Result<TopicConfig, ConfigError> {
        let config = topic.config()?;
        topic.partitions = self.with_context(topic, |context| {
            let reconfigure = |partition: &Arc<PartitionRecord>| reconfigured(partition, &config, context);
            topic.partitions.iter().map(reconfigure).collect()
        });
        self.reconfigure_tier(topic)?;
        Ok(config)
    }

    pub(crate) fn delete_topic(&mut self, id: TopicId) -> Result<Outcome, Rejection> {
        let topic = self.take_topic(id).ok_or(Rejection::UnknownTopic { topic: id })?;
        if topic.is_enabled(topic_config::DELETION_PROTECTION) {
            return Err(Rejection::TopicProtected { name: topic.name.clone() });
        }
        self.delete_tier(&topic);
        // Wait for all brokers: a former replica may still have a log.
        let remaining = self.brokers.keys().copied().collect();
        let logs = topic.partitions.iter().map(|partition| partition.log).collect();
        let deleted = DeletedTopic { id, name: topic.name.clone(), index: self.index, logs, remaining };
        self.deleted.insert(id, Arc::new(deleted));
        Ok(Outcome::Done)
    }

    pub(crate) fn confirm_deletion(
        &mut self,
        broker: BrokerId,
        epoch: BrokerEpoch,
        topics: &[TopicId],
    ) -> Result<Outcome, Rejection> {
        self.check_broker_epoch(broker, epoch)?;
        for id in topics {
            // A missing record means that this is a retry of an earlier confirmation.
            let Some(deleted) = self.deleted.get(id).cloned() else { continue };
            self.confirm_one_deletion(broker, &deleted);
        }
        Ok(Outcome::Done)
    }

    /// Records one broker's confirmation, and removes the record after the last one.
    pub(crate) fn confirm_one_deletion(&mut self, broker: BrokerId, deleted: &DeletedTopic) {
        let remaining = deleted.remaining.without(broker);
        if remaining.is_empty() {
            self.deleted.remove(&deleted.id);
        } else {
            let changed = DeletedTopic { remaining, ..deleted.clone() };
            self.deleted.insert(deleted.id, Arc::new(changed));
        }
    }
}

/// Returns the record under the new settings, unchanged if they do not affect it.
fn reconfigured(
    partition: &Arc<PartitionRecord>,
    config: &TopicConfig,
    context: &PartitionContext<'_>,
) -> Arc<PartitionRecord> {
    let mut changed = PartitionRecord::clone(partition);
    if config.durability != partition.durability {
        changed.durability = config.durability;
        let unconfirmed = FsyncUnconfirmed {
            since: partition.partition_epoch.next(),
            replicas: partition.replicas.clone(),
        };
        changed.fsync_unconfirmed = (config.durability == Durability::Fsync).then(|| Box::new(unconfirmed));
    }
    reuse_if_equal(partition, reconcile(partition, changed, &Change::isr(&partition.isr), context))
}

/// Creates a partition record. All running replicas start in the ISR, because an empty log is complete.
fn new_partition(
    log: LogId,
    replicas: BrokerSet,
    config: &TopicConfig,
    context: &PartitionContext<'_>,
) -> PartitionRecord {
    let isr = replicas.filter(|broker| (context.eligibility)(broker) >= Eligibility::LastResort);
    let leader = isr.iter().min_by_key(|broker| context.demotion(*broker).is_some());
    let mut record = PartitionRecord {
        log,
        isr,
        adding: BrokerSet::default(),
        removing: BrokerSet::default(),
        target: BrokerSet::default(),
        elr: BrokerSet::default(),
        restarted: BrokerSet::default(),
        unconfirmed_epoch: None,
        last_elr: BrokerSet::default(),
        suspects: BrokerSet::default(),
        unfit: BrokerSet::default(),
        standby: BrokerSet::default(),
        unaligned: BrokerSet::default(),
        last_known_leader: leader,
        leader,
        leader_epoch: LeaderEpoch(0),
        partition_epoch: PartitionEpoch(0),
        min_isr: 1,
        durability: config.durability,
        fsync_unconfirmed: None,
        recovery_state: crate::RecoveryState::Recovered,
        loss_events: Vec::new(),
        leaderless: None,
        replicas,
    };
    record.min_isr = effective_min_isr(&record, context.configured_min_isr);
    super::standby::update(&mut record, context);
    record
}

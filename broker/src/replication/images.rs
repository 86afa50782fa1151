//! Follows the cluster's image: which logs must exist here, which are deleted and why, what this broker leads and follows.
//!
//! How a lost log is told from a new one: the broker's record says below which number all of its logs were durably created
//! (`logs_created_below`). A log at or above it may be missing after a crash and is created; one below it is damage, and its
//! partition is offline, unless the metadata does not count on this copy: then it is filled again from the leader, or begins anew
//! where the metadata knows that it went with its directory. That this is watertight, a partition takes no record before its log is
//! below that mark. Logs are deleted only by a record that says so: of a deleted topic, or of a partition that names other brokers,
//! or has lost records (`parted`). A log that the image does not know is left alone and reported.

mod news;
mod parted;

use super::{
    error::missing_log,
    links::Links,
    partition::{Partition, Settings},
    table::ReplicaTable,
};
use crate::{
    ids::{BrokerEpoch, BrokerId, LogId, MetadataIndex, Offset, ProducerId, TopicId, TopicPartition},
    metadata::{BrokerRecord, ClusterState, Command, PartitionRecord, Topic, TopicConfig},
    storage::{AppendError, DeletionCause, Log, LogOptions, Store},
};
use imbl::ordmap::DiffItem;
use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering},
};

/// What was applied, and what waits for the metadata to answer.
pub(super) struct Follower {
    broker: BrokerId,
    /// The registration that this process acts under.
    pub(super) epoch: Option<BrokerEpoch>,
    store: Store,
    table: Arc<ReplicaTable>,
    links: Arc<Links>,
    last: Option<ClusterState>,
    /// Their logs are there, but not yet known to be in the metadata: not led yet.
    unconfirmed: BTreeSet<TopicPartition>,
    /// Switched to fsync, and not yet known to be synced from before.
    switched: BTreeSet<TopicPartition>,
    /// Without a leader: the metadata may want to know how far their logs go.
    leaderless: BTreeSet<TopicPartition>,
    /// What the metadata says of the fitness of these copies may be wrong.
    doubtful: BTreeSet<TopicPartition>,
    /// Recovery cannot say that nothing is missing in them.
    suspect: BTreeSet<LogId>,
    /// A log could not be created: the directory failed, and nothing more is confirmed in this process.
    creation_failed: bool,
    /// Logs took the place of lost ones, and are not synced yet.
    begun_anew: bool,
    /// What is wrong with single logs.
    pub(super) problems: Vec<String>,
}

/// What applying an image came to.
pub(super) struct Applied {
    /// To be proposed.
    pub(super) commands: Vec<Command>,
    /// Everything that the image says up to here can be used.
    pub(super) settled: Option<MetadataIndex>,
}

impl Follower {
    pub(super) fn new(store: Store, table: Arc<ReplicaTable>, links: Arc<Links>, suspect: &[LogId]) -> Self {
        Self {
            broker: links.broker,
            epoch: None,
            store,
            table,
            links,
            last: None,
            unconfirmed: BTreeSet::new(),
            switched: BTreeSet::new(),
            leaderless: BTreeSet::new(),
            doubtful: BTreeSet::new(),
            suspect: suspect.iter().copied().collect(),
            creation_failed: false,
            begun_anew: false,
            problems: Vec::new(),
        }
    }

    pub(super) fn apply(&mut self, image: &ClusterState) -> Applied {
        let nothing = Applied { commands: Vec::new(), settled: None };
        if self.epoch.is_some_and(|epoch| image.has_ended(self.broker, epoch)) {
            // What it says of this broker is meant for the process that has registered since, if there is one.
            self.table.all().iter().for_each(|partition| partition.stop(false));
        }
        let own = image.broker(self.broker).filter(|record| Some(record.epoch) == self.epoch);
        let Some(record) = own else { return nothing };
        if self.last.as_ref().is_some_and(|last| image.index < last.index) {
            return nothing;
        }
        let last = self.last.take().unwrap_or_else(|| {
            self.report_unknown_logs(image);
            ClusterState::new()
        });
        if last.brokers != image.brokers {
            self.links.set_brokers(&image.brokers);
            self.table.all().iter().for_each(Partition::on_brokers);
        }
        let deletion = self.delete_logs(image, &last, record);
        for change in last.topics.diff(&image.topics) {
            match change {
                DiffItem::Add(id, topic) => self.follow_topic(*id, (None, topic), record),
                DiffItem::Update { old: (_, before), new: (id, topic) } => {
                    self.follow_topic(*id, (Some(before), topic), record);
                }
                // Its record among the deleted says what to do; without one nothing is done.
                DiffItem::Remove(..) => {}
            }
        }
        // After the topics: when the flag is cleared, their settings have already taken its place.
        self.links.any_topic_may_be_recreated.store(image.any_topic_may_be_recreated(), Ordering::Relaxed);
        self.follow_confirmed(image, record);
        self.replace_parted(image, record);
        let mut commands = self.news(image, record);
        commands.extend(deletion);
        self.last = Some(image.clone());
        Applied {
            settled: (self.unconfirmed.is_empty() && !self.creation_failed).then_some(image.index),
            commands,
        }
    }

    fn report_unknown_logs(&mut self, image: &ClusterState) {
        let mut known: BTreeSet<LogId> =
            image.deleted.values().flat_map(|topic| topic.logs.iter().copied()).collect();
        known.extend(
            image.topics.values().flat_map(|topic| topic.partitions.iter().map(|partition| partition.log)),
        );
        for log in self.store.log_ids().into_iter().filter(|log| !known.contains(log)) {
            self.problems
                .push(format!("log {log} belongs to no topic that the metadata knows: it is left as it is"));
        }
    }

    /// Deletes by recorded cause, and says so once that is durable.
    fn delete_logs(
        &mut self,
        image: &ClusterState,
        last: &ClusterState,
        record: &BrokerRecord,
    ) -> Option<Command> {
        let mine: Vec<_> =
            image.deleted.values().filter(|topic| topic.remaining.contains(self.broker)).collect();
        if mine.is_empty() {
            return None;
        }
        for topic in mine.iter().filter(|topic| !last.deleted.contains_key(&topic.id)) {
            for waiting in
                [&mut self.unconfirmed, &mut self.switched, &mut self.leaderless, &mut self.doubtful]
            {
                waiting.retain(|partition| partition.topic != topic.id);
            }
            for log in &topic.logs {
                if let Err(error) = self.delete(*log, DeletionCause::TopicDelete) {
                    tracing::warn!("log {log} of deleted topic {:?} stays for now: {error}", topic.name);
                    return None;
                }
            }
        }
        // A failed directory says so itself; the record stays, and the deletion is repeated by the next start.
        self.store.sync().ok()?;
        let topics = mine.iter().map(|topic| topic.id).collect();
        Some(Command::ConfirmDeletion { broker: self.broker, epoch: record.epoch, topics })
    }

    fn delete(&self, log: LogId, cause: DeletionCause) -> Result<(), crate::storage::TruncateError> {
        if let Some(partition) = self.table.remove_log(log) {
            partition.stop(true);
        }
        self.store.delete_log(log, cause)
    }

    /// Only what changed since `before`, unless the topic's settings did.
    fn follow_topic(
        &mut self,
        id: TopicId,
        (before, topic): (Option<&Arc<Topic>>, &Topic),
        record: &BrokerRecord,
    ) {
        // Checked when it was set.
        let config = match TopicConfig::parse(&topic.configs) {
            Ok(config) => config,
            Err(error) => {
                self.problems.push(format!("topic {:?}: {error}", topic.name));
                return;
            }
        };
        let settings = Arc::new(Settings::of(&config, topic.earlier_producers_below));
        // A partition that has lost records may have lost any producer's state with them.
        let after_loss = Arc::new(Settings::of(&config, ProducerId(i64::MAX)));
        let has_same_settings = |before: &&Arc<Topic>| {
            before.configs == topic.configs && before.earlier_producers_below == topic.earlier_producers_below
        };
        let changed: Vec<_> = match before.filter(has_same_settings) {
            Some(before) => topic.changed_since(before).collect(),
            None => topic.numbered().collect(),
        };
        for (index, partition) in changed {
            let id = TopicPartition { topic: id, partition: index };
            if partition.replicas.contains(self.broker) {
                let settings = if partition.loss_events.is_empty() { &settings } else { &after_loss };
                self.follow(id, partition, settings, record);
            } else {
                self.leave(id, partition.log);
            }
        }
    }

    /// The partition's record names other brokers: that is the cause to delete what this one may have of it.
    fn leave(&mut self, id: TopicPartition, log: LogId) {
        for waiting in [&mut self.unconfirmed, &mut self.switched, &mut self.leaderless, &mut self.doubtful] {
            waiting.remove(&id);
        }
        if self.store.log(log).is_none() && self.table.by_log(log).is_none() {
            return;
        }
        tracing::info!("{id} has moved to other brokers: its log {log} is deleted here");
        if let Err(error) = self.delete(log, DeletionCause::Moved) {
            tracing::warn!("log {log} of {id} stays for now: {error}");
        }
    }

    fn follow(
        &mut self,
        id: TopicPartition,
        partition: &PartitionRecord,
        settings: &Arc<Settings>,
        record: &BrokerRecord,
    ) {
        if self.may_have_parted(partition) {
            self.remove_parted(id, partition.log);
        }
        if partition.isr.contains(self.broker) && self.suspect.remove(&partition.log) {
            // It was compared with its leader's log, or leads itself, and the loss is on record.
            self.store.trust(partition.log);
        }
        let usable = |known: &Arc<Partition>| known.log.is_some() || !self.may_begin_anew(partition);
        let known = self.table.by_log(partition.log).filter(usable);
        let Some(known) = known.or_else(|| self.open_log(id, partition, settings, record)) else { return };
        known.configure(settings);
        if partition.log >= record.logs_created_below {
            self.unconfirmed.insert(id);
        } else {
            self.unconfirmed.remove(&id);
            self.take_role(&known, partition);
        }
        let is_doubtful = partition.unfit.contains(self.broker) != known.is_damaged();
        for (waiting, is_waiting) in [
            (&mut self.switched, news::is_switched(partition, self.broker)),
            (&mut self.leaderless, partition.leader.is_none()),
            (&mut self.doubtful, is_doubtful),
        ] {
            if is_waiting {
                waiting.insert(id);
            } else {
                waiting.remove(&id);
            }
        }
    }

    fn take_role(&self, known: &Arc<Partition>, partition: &PartitionRecord) {
        match partition.leader {
            Some(leader) if leader == self.broker => known.lead(partition),
            Some(_) => known.follow(partition),
            None => known.stop(false),
        }
    }

    /// Whether nobody counts on this copy, and another one is there to fill it from, or will be: one that is being added never
    /// had anything that could be gone. Who was dropped as unclean is not counted on while somebody leads, and it must be filled
    /// again: with as many replicas as the minimum asks for, it would stay dropped for ever.
    fn may_begin_anew(&self, partition: &PartitionRecord) -> bool {
        let PartitionRecord { isr, elr, last_elr, adding, .. } = partition;
        let is_counted_on = isr.contains(self.broker) || elr.contains(self.broker);
        let is_new = adding.contains(self.broker) && !last_elr.contains(self.broker);
        let has_source = partition.leader.map_or(is_new, |leader| leader != self.broker);
        has_source && !is_counted_on
    }

    /// Whether the metadata knows that this copy went with its directory, and does not count on it. Whoever leads next has the
    /// records, or is elected in spite of the loss, which stays on record.
    fn is_written_off(&self, partition: &PartitionRecord) -> bool {
        let PartitionRecord { isr, elr, suspects, .. } = partition;
        suspects.contains(self.broker) && !isr.contains(self.broker) && !elr.contains(self.broker)
    }

    /// The partition's log as the store has it, or a new one if it never was durably created here or is not counted on.
    fn open_log(
        &mut self,
        id: TopicPartition,
        partition: &PartitionRecord,
        settings: &Arc<Settings>,
        record: &BrokerRecord,
    ) -> Option<Arc<Partition>> {
        let links = Arc::clone(&self.links);
        let is_lost = partition.log < record.logs_created_below && !self.may_begin_anew(partition);
        let opened = match self.store.log(partition.log) {
            Some(log) => Partition::new(id, log, Arc::clone(settings), links),
            None if is_lost && !self.is_written_off(partition) => {
                tracing::error!("{}", missing_log(id));
                Partition::offline(id, partition.log, missing_log(id), links)
            }
            None => {
                self.begun_anew |= is_lost;
                Partition::new(id, self.create(partition.log, &settings.log)?, Arc::clone(settings), links)
            }
        };
        let opened = Arc::new(opened);
        self.table.insert(Arc::clone(&opened));
        Some(opened)
    }

    fn create(&mut self, log: LogId, options: &LogOptions) -> Option<Log> {
        let mut created = self.store.create_log(log, Offset::ZERO, options.clone());
        if matches!(created, Err(AppendError::Closed(_))) {
            // It has just moved away from here, and comes back: what is left of it goes first.
            let _ = self.store.sync();
            self.store.maintain();
            created = self.store.create_log(log, Offset::ZERO, options.clone());
        }
        match created {
            Ok(log) => Some(log),
            Err(error) => {
                self.creation_failed = true;
                self.problems.push(format!("log {log} cannot be created: {error}"));
                None
            }
        }
    }

    /// Takes the roles of partitions whose logs the metadata knows by now.
    fn follow_confirmed(&mut self, image: &ClusterState, record: &BrokerRecord) {
        let confirmed = |partition: Option<&PartitionRecord>| {
            partition.is_none_or(|partition| partition.log < record.logs_created_below)
        };
        let ready: Vec<TopicPartition> =
            self.unconfirmed.iter().copied().filter(|id| confirmed(image.partition(*id))).collect();
        for id in ready {
            self.unconfirmed.remove(&id);
            if let (Some(known), Some(partition)) = (self.table.get(id), image.partition(id)) {
                self.take_role(&known, partition);
            }
        }
    }
}

//! Applies the steps of a restore. A partition is created together with its pointer, so no leader ever accepts a write
//! at an offset that the store already has.

use super::{placement::ReplicaPlacer, tiering::OFFSETS_TOPIC};
use crate::{
    ClusterState, Command, Generation, Outcome, Rejection, Restore, RestoreSource, RestoreStep,
    RestoredPartition, RestoredTopic, SCHEMAS_TOPIC, TierKind, TieringState, Topic,
    model::generation::EPOCH_MAX, topic_config::Values,
};
use cairn_base::{
    ids::{LeaderEpoch, PartitionIndex, ProducerId, TopicPartition},
    levels::Feature,
};
use imbl::{OrdMap, OrdSet};
use std::sync::Arc;

impl TieringState {
    /// Rejects a change that could conflict with a topic that the restore has yet to create.
    pub(super) fn check_not_restoring(&self) -> Result<(), Rejection> {
        match &self.restore {
            Some(Restore { is_created: false, source, .. }) => Err(Rejection::Invalid(format!(
                "the cluster is being restored: wait, or resume with cairn cluster restore --from {source}"
            ))),
            _ => Ok(()),
        }
    }

    fn restore_mut(&mut self) -> Result<&mut Restore, Rejection> {
        self.restore.as_mut().ok_or_else(|| Rejection::Invalid("no restore has begun".into()))
    }
}

impl ClusterState {
    pub(crate) fn restore(&mut self, step: &RestoreStep) -> Result<Outcome, Rejection> {
        match step {
            RestoreStep::Begin(source) => self.begin_restore(source)?,
            RestoreStep::Topic(topic) => self.restore_topic(topic)?,
            RestoreStep::End => self.tiering_mut().restore_mut()?.is_created = true,
            RestoreStep::Copied => self.tiering_mut().restore_mut()?.lacks_copies = false,
            RestoreStep::Downloaded(partitions) => {
                for (partition, epoch) in partitions {
                    if self.partition(*partition).is_some_and(|record| record.leader_epoch == *epoch) {
                        self.tiering_mut().restore_mut()?.pending.remove(partition);
                    }
                }
            }
        }
        Ok(Outcome::Done)
    }

    fn begin_restore(&mut self, source: &RestoreSource) -> Result<(), Rejection> {
        if self.tiering.restore.as_ref().is_some_and(|restore| restore.source == source.cluster) {
            self.tiering_mut().restore_mut()?.accept_loss |= source.accept_loss;
            return Ok(());
        }
        self.check_restorable(source)?;
        if let Some(offsets) = self.names.get(OFFSETS_TOPIC) {
            self.delete_topic(*offsets)?;
        }
        let issued = Generation::of(source.next_producer.max(self.next_producer).get().unsigned_abs());
        self.next_producer = ProducerId(Generation(issued.0 + 1).first().cast_signed());
        if self.next_producer.get() < 0 || self.next_producer.is_transactional() {
            return Err(Rejection::LimitReached("all producer ids are used up".into()));
        }
        self.schema_ids = source.schema_ids;
        Arc::make_mut(&mut self.security).super_users.extend(source.super_users.iter().cloned());
        let tiering = self.tiering_mut();
        tiering.borrowed = source.ancestors.iter().copied().chain([source.cluster]).collect();
        tiering.cleanups.extend(source.cleanups.clone());
        tiering.restore = Some(Restore {
            source: source.cluster,
            backup: source.backup.clone(),
            accept_loss: source.accept_loss,
            is_created: false,
            lacks_copies: tiering.store.is_none(),
            ranges: OrdMap::new(),
            pending: OrdSet::new(),
        });
        Ok(())
    }

    fn check_restorable(&self, source: &RestoreSource) -> Result<(), Rejection> {
        let is_own = |cluster| cluster == source.cluster || source.ancestors.contains(&cluster);
        let problem = if self.tiering.store.is_none() && !self.feature_level.allows(Feature::MetadataFormat6)
        {
            "no broker has reached the store yet: check remote-store with cairn tier status"
        } else if self.cluster.is_some_and(is_own) {
            "the backup comes from this cluster: restore it into a new one"
        } else if self.tiering.restore.is_some() || self.tiering.is_recovered {
            "this cluster was restored or recovered before: restore into a new one"
        } else if self.topics.values().any(|topic| !topic.internal) {
            "a restore needs an empty cluster, but this one has topics: delete them, or start a new cluster. \
             If running clients create them, start the brokers with --auto-create-topics false"
        } else if self.names.contains_key(SCHEMAS_TOPIC) {
            "a restore needs an empty cluster, but this one's schema registry was used, and its ids could conflict \
             with the backup's: start a new cluster, and keep clients away until the restore has finished"
        } else {
            return Ok(());
        };
        Err(Rejection::Invalid(problem.into()))
    }

    fn restore_topic(&mut self, step: &RestoredTopic) -> Result<(), Rejection> {
        let count = |length: usize| u32::try_from(length).unwrap_or(u32::MAX);
        let present = self.topic(step.id).map_or(0, |topic| count(topic.partitions.len()));
        let total = step.first_partition.saturating_add(count(step.partitions.len()));
        if self.tiering_mut().restore_mut()?.is_created || present >= total {
            return Ok(());
        }
        if present != step.first_partition {
            return Err(Rejection::Invalid(format!(
                "topic {:?} has {present} partitions, so the restore cannot continue at partition {}",
                step.name, step.first_partition
            )));
        }
        self.create_partitions(step, total)?;
        let mut topic = Topic::clone(self.topic(step.id).ok_or(Rejection::UnknownTopic { topic: step.id })?);
        // Keep the source's factor, so that status reports the replicas that a smaller cluster lacks.
        if !topic.internal {
            topic.replication_factor = topic.replication_factor.max(step.replication_factor);
        }
        // The source's producers continue in mid-sequence, and brokers discard the ids that they allocated before.
        topic.earlier_producers_below = self.next_producer;
        topic.link.clone_from(&step.link);
        let records = (0..).zip(topic.partitions.iter_mut()).filter(|(index, _)| *index >= present);
        for ((index, record), restored) in records.zip(&step.partitions) {
            self.restore_pointer(
                TopicPartition { topic: step.id, partition: PartitionIndex(index) },
                restored,
            )?;
            Arc::make_mut(record).leader_epoch = restored.leader_epoch;
        }
        self.put_topic(Arc::new(topic));
        Ok(())
    }

    /// Creates the topic with `total` partitions, or grows it to that number.
    fn create_partitions(&mut self, step: &RestoredTopic, total: u32) -> Result<Outcome, Rejection> {
        let topic = step.id;
        let assignment = Vec::new();
        if step.first_partition > 0 {
            let partitions = Some(total);
            let set = Values::new();
            let reset = Vec::new();
            return self.alter_topic(&Command::AlterTopic { topic, partitions, assignment, set, reset });
        }
        let brokers = u32::try_from(ReplicaPlacer::of(self).count()).unwrap_or(u32::MAX);
        self.create_topic(&Command::CreateTopic {
            topic,
            name: step.name.clone(),
            partitions: total,
            replication_factor: if step.internal { 0 } else { step.replication_factor.min(brokers) },
            assignment,
            configs: step.configs.clone(),
            internal: step.internal,
        })
    }

    fn restore_pointer(
        &mut self,
        partition: TopicPartition,
        restored: &RestoredPartition,
    ) -> Result<(), Rejection> {
        let RestoredPartition { leader_epoch, pointer } = *restored;
        let is_valid = (LeaderEpoch(0)..LeaderEpoch(EPOCH_MAX)).contains(&leader_epoch)
            && pointer.is_none_or(|pointer| {
                self.allows_pointer(partition, &pointer)
                    && pointer.manifest.is_none_or(|manifest| manifest.epoch < leader_epoch)
            });
        if !is_valid {
            return Err(Rejection::Invalid(format!(
                "partition {partition} cannot be restored as {restored:?}"
            )));
        }
        let Some(pointer) = pointer else { return Ok(()) };
        self.tiering_mut().pointers.insert(partition, pointer);
        let restore = self.tiering_mut().restore_mut()?;
        restore.ranges.insert(partition, (pointer.start, pointer.end));
        if pointer.kind == TierKind::Backup {
            restore.pending.insert(partition);
        }
        Ok(())
    }
}

//! Starts, cancels and lists partition reassignments for an operator. The metadata state machine decides the steps of a
//! reassignment and when it is complete.
//!
//! Invariant: a change is proposed against the partition epoch that this broker saw. If the partition has changed
//! since, the change is computed again instead of overwriting the newer state.
//!
//! The broker checks a drain on a copy of its image, because a check in the state machine would change the result of logged
//! commands. Two concurrent drains can therefore both pass. A reassignment may wait for a stopped broker, as Kafka's tools
//! expect.

use crate::{
    Access, Admin, AdmissionError, Context, TopicError,
    audit::{Audit, text},
    host,
    status::quorum::quorum_view,
    topics::check_reassignment,
    with_timeout,
};
use cairn_access::Operation;
use cairn_base::ids::{BrokerId, PartitionIndex, TopicPartition};
use cairn_metadata::{
    BrokerSet, ClusterState, Command, Committed, Leaderless, PartitionRecord, ProposeError, Reason,
    Rejection, explain,
};
use futures_util::{StreamExt as _, stream};
use std::{sync::Arc, time::Duration};

/// Maximum number of partition changes proposed concurrently.
const CONCURRENCY: usize = 256;
/// Maximum attempts to change a partition that is being modified concurrently.
const ATTEMPTS: usize = 5;

/// The target replicas of a reassignment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Placement {
    /// On these brokers, the preferred leader first.
    Explicit(BrokerSet),
    /// Like `Explicit`, but rejected if it would change the replication factor.
    SameFactor(BrokerSet),
    /// Replicas that the broker chooses, keeping the current ones where possible.
    Automatic {
        /// The candidate brokers; empty means all brokers.
        candidates: Arc<[BrokerId]>,
        /// The number of replicas; 0 keeps the current number.
        replication_factor: u32,
    },
    /// The replicas from before the current reassignment, which cancels it.
    Cancel,
}

/// A request to start or cancel one partition's reassignment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reassignment {
    /// The topic's name.
    pub topic: String,
    /// The partition.
    pub partition: PartitionIndex,
    /// The target replicas.
    pub to: Placement,
}

impl Reassignment {
    /// Describes the request for the audit event.
    fn summary(&self) -> String {
        let target = match &self.to {
            Placement::Explicit(brokers) | Placement::SameFactor(brokers) => {
                format!("to {:?}", brokers.iter().map(BrokerId::get).collect::<Vec<_>>())
            }
            Placement::Automatic { .. } => "automatic".into(),
            Placement::Cancel => "cancel".into(),
        };
        format!("{}/{} {target}", text::name(&self.topic), self.partition)
    }
}

/// The progress of draining a broker.
#[derive(Clone, Debug, Default)]
pub struct DrainProgress {
    /// The number of partitions that still have a replica on the broker.
    pub remaining: u64,
    /// How many of them cannot currently be reassigned.
    pub stuck: u64,
    /// The first 100 stuck partitions, each with the reason.
    pub reasons: Vec<(String, PartitionIndex, Reason)>,
    /// Whether the drain did not start because of `reasons`. All remaining partitions then count as stuck, which ends a
    /// client's wait.
    pub is_rejected: bool,
}

/// Maximum number of stuck partitions that are listed by name.
const REASONS_MAX: usize = 100;

impl Admin {
    /// Starts or cancels reassignments. Returns each partition's target replicas or error, in request order.
    ///
    /// # Errors
    /// Too many partitions, or the broker is shutting down.
    pub async fn reassign(
        &self,
        context: &Context,
        reassignments: Vec<Reassignment>,
    ) -> Result<Vec<Result<BrokerSet, TopicError>>, AdmissionError> {
        let timeout = self.base.admission.admit(context, Access::cluster(Operation::Alter))?;
        self.base.admission.check_item_count(reassignments.len())?;
        let audit =
            Audit::begin("reassign_partitions").items(reassignments.iter().map(Reassignment::summary));
        let run = |request: Reassignment| async move {
            let outcome = with_timeout(timeout, self.reassign_one(&request)).await;
            outcome.unwrap_or(Err(TopicError::TimedOut))
        };
        let results: Vec<_> = stream::iter(reassignments).map(run).buffered(CONCURRENCY).collect().await;
        audit.finish_items(&results);
        Ok(results)
    }

    async fn reassign_one(&self, request: &Reassignment) -> Result<BrokerSet, TopicError> {
        let topic = self.topics.await_topic(&request.topic).await?.id;
        let partition = TopicPartition { topic, partition: request.partition };
        let mut target = Ok(BrokerSet::default());
        self.change_partition(partition, |image, record| {
            let current = if record.target.is_empty() { record.replicas.len() } else { record.target.len() };
            if let Placement::SameFactor(brokers) = &request.to
                && brokers.len() != current
            {
                target = Err(TopicError::FactorChange { current, wanted: brokers.len() });
                return Ok(None);
            }
            let (chosen, command) = plan_reassignment(image, partition, record, &request.to)?;
            let allowed = match request.to {
                Placement::Cancel => Ok(()),
                _ => check_reassignment(self.base.limits().replication_factor_min, current, chosen.len()),
            };
            target = allowed.map(|()| chosen);
            Ok(command.filter(|_| target.is_ok()))
        })
        .await?;
        target
    }

    /// Proposes the command that `command` builds from the partition's current state, and retries if that state was
    /// stale. Returns `None` if no change is needed.
    pub(crate) async fn change_partition(
        &self,
        partition: TopicPartition,
        mut command: impl FnMut(&ClusterState, &PartitionRecord) -> Result<Option<Command>, Rejection>,
    ) -> Result<Option<Committed>, ProposeError> {
        let mut attempts = 0;
        loop {
            attempts += 1;
            let image = self.metadata.image();
            let record = image.partition(partition).ok_or(Rejection::UnknownPartition { partition })?;
            let Some(command) = command(&image, record)? else { return Ok(None) };
            match host::propose(&self.metadata, command).await {
                Err(ProposeError::Rejected(Rejection::StalePartitionEpoch { .. })) if attempts < ATTEMPTS => {
                    // The conflicting change is about to reach this broker's image.
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
                outcome => return outcome.map(Some),
            }
        }
    }

    /// Lists the reassignments in progress for `topic`, or for all topics if it is empty, sorted by topic and
    /// partition.
    ///
    /// # Errors
    /// No such topic, or the broker is shutting down.
    pub fn reassignments(
        &self,
        context: &Context,
        topic: &str,
    ) -> Result<Vec<(String, PartitionIndex, PartitionRecord)>, TopicError> {
        self.base.admission.admit(context, Access::cluster(Operation::Describe))?;
        if !topic.is_empty() {
            self.topics.topic_named(topic)?;
        }
        let image = self.metadata.image();
        let topics = image.names.iter().filter(|(name, _)| topic.is_empty() || *name == topic);
        let mut moving = Vec::new();
        for topic in topics.filter_map(|(_, id)| image.topic(*id)) {
            let in_progress = topic.numbered().filter(|(_, record)| !record.target.is_empty());
            moving.extend(in_progress.map(|(index, record)| (topic.name.clone(), index, record.clone())));
        }
        Ok(moving)
    }

    /// Starts draining a broker and returns the progress. With `draining` false, stops draining and leaves the
    /// remaining replicas in place. A drain that could not move every replica changes nothing.
    ///
    /// # Errors
    /// The broker does not exist, the cluster needs it for other replicas, or the proposal failed.
    pub async fn drain(
        &self,
        context: &Context,
        broker: BrokerId,
        draining: bool,
    ) -> Result<DrainProgress, TopicError> {
        let timeout = self.base.admission.admit(context, Access::cluster(Operation::Alter))?;
        let is_applied =
            |image: &ClusterState| image.broker(broker).is_some_and(|state| state.retiring == draining);
        if !is_applied(&self.metadata.image()) {
            let command = Command::RetireBroker { broker, retiring: draining };
            let audit = Audit::begin(if draining { "drain_broker" } else { "cancel_drain" }).broker(broker);
            let mut rejected = None;
            let change = async {
                if draining && !matches!(check_drain(&self.metadata.image(), broker), Ok(None)) {
                    // The image may be stale. It has caught up once this no-op is applied.
                    host::propose(&self.metadata, Command::AllocateProducerIds { count: 0 }).await?;
                    rejected = check_drain(&self.metadata.image(), broker)?;
                }
                if rejected.is_some() {
                    // Only the audit event gets this error. The caller gets the partitions.
                    return Err(drain_rejection(broker, "some of its replicas cannot move").into());
                }
                host::propose(&self.metadata, command).await
            };
            let result = with_timeout(timeout, audit.run(change)).await;
            if let Some(progress) = rejected {
                return Ok(progress);
            }
            result.ok_or(TopicError::TimedOut)??;
        }
        Ok(drain_progress(&self.metadata.image(), broker))
    }
}

impl Admin {
    /// Removes a permanently stopped broker from the cluster. Topic deletions no longer wait for it.
    ///
    /// # Errors
    /// The broker is running, is a voter or holds replicas, or the proposal failed.
    pub async fn remove_broker(&self, context: &Context, broker: BrokerId) -> Result<(), TopicError> {
        let timeout = self.base.admission.admit(context, Access::cluster(Operation::Alter))?;
        self.check_not_voter(broker)?;
        let propose = host::propose(&self.metadata, Command::RemoveBroker { broker });
        let audit = Audit::begin("remove_broker").broker(broker);
        with_timeout(timeout, audit.run(propose)).await.ok_or(TopicError::TimedOut)??;
        Ok(())
    }

    /// Rejects the removal of a voter. The metadata state does not know the voters.
    pub(super) fn check_not_voter(&self, broker: BrokerId) -> Result<(), TopicError> {
        if quorum_view(&self.metadata).voters.iter().any(|voter| voter.broker == broker) {
            let message = format!(
                "broker {broker} is a voter: remove it from the quorum first (cairn cluster remove-voter {broker})"
            );
            return Err(ProposeError::Rejected(Rejection::Invalid(message)).into());
        }
        Ok(())
    }
}

/// Returns the partition's target replicas and the command to propose, or no command if it already has them.
fn plan_reassignment(
    image: &ClusterState,
    partition: TopicPartition,
    record: &PartitionRecord,
    to: &Placement,
) -> Result<(BrokerSet, Option<Command>), Rejection> {
    let target = match to {
        Placement::Explicit(brokers) | Placement::SameFactor(brokers) => brokers.clone(),
        Placement::Automatic { candidates, replication_factor } => {
            image.choose_replicas(partition, candidates, *replication_factor)?
        }
        Placement::Cancel => record.replicas.filter(|broker| !record.adding.contains(broker)),
    };
    check_no_data_loss(record, &target)?;
    let partition_epoch = record.partition_epoch;
    let command = match to {
        Placement::Cancel => Some(Command::CancelReassignment { partition, partition_epoch }),
        _ if record.target.is_empty() && target == record.replicas => None,
        _ => {
            let replicas = target.clone();
            Some(Command::ReassignPartition { partition, partition_epoch, replicas })
        }
    };
    Ok((target, command))
}

/// Protects the data of a leaderless partition. The target must keep any adding replica that was complete: it would be
/// deleted immediately, and an older replica that has missed every record since could then become leader. The target
/// also must not have fewer replicas than the minimum ISR: the next leader is chosen by comparing that many, and a sole
/// replica would be elected without a comparison.
fn check_no_data_loss(record: &PartitionRecord, target: &BrokerSet) -> Result<(), Rejection> {
    let is_complete = |broker: BrokerId| record.isr.contains(broker) || record.elr.contains(broker);
    if record.leader.is_some() || target.iter().any(is_complete) {
        return Ok(());
    }
    if u32::try_from(target.len()).is_ok_and(|replicas| replicas < record.min_isr) {
        return Err(Rejection::Invalid(format!(
            "the partition has no leader and acknowledged records are on {} of its replicas, so it must keep at least that many: wait until it has a leader",
            record.min_isr
        )));
    }
    let was_complete = |broker: BrokerId| {
        let is_candidate = |state: &Leaderless| state.candidates.contains(broker);
        record.last_elr.contains(broker) || record.leaderless.as_deref().is_some_and(is_candidate)
    };
    let dropped = record.adding.filter(|broker| !target.contains(broker) && was_complete(broker));
    if dropped.is_empty() {
        return Ok(());
    }
    let dropped: Vec<_> = dropped.iter().map(|broker| broker.to_string()).collect();
    Err(Rejection::Invalid(format!(
        "the partition has no leader, and the data that this would delete, on broker {}, may be the only copy of acknowledged records: wait until it has a leader, or elect another replica and accept the loss (cairn topic elect-leaders --unclean)",
        dropped.join(" and ")
    )))
}

/// Tries a drain on a copy of the image. Returns the progress to report instead of starting it, if a replica could not move.
/// Fails if new topics or another broker's drain need the broker.
fn check_drain(image: &ClusterState, broker: BrokerId) -> Result<Option<DrainProgress>, Rejection> {
    if image.broker(broker).is_some_and(|record| record.retiring) {
        return Ok(None);
    }
    let mut trial = image.clone();
    trial.apply(image.index.next(), &Command::RetireBroker { broker, retiring: true })?;
    let progress = drain_progress(&trial, broker);
    if progress.stuck > 0 {
        return Ok(Some(DrainProgress { stuck: progress.remaining, is_rejected: true, ..progress }));
    }
    if trial.brokers.values().all(|record| record.retiring) {
        return Err(drain_rejection(broker, "it is the last broker"));
    }
    let mut draining = image.brokers.iter().filter(|(_, record)| record.retiring).map(|(other, _)| *other);
    match draining.find(|other| drain_progress(&trial, *other).stuck > drain_progress(image, *other).stuck) {
        Some(other) => Err(drain_rejection(broker, &format!("the drain of broker {other} needs it"))),
        None => Ok(None),
    }
}

fn drain_rejection(broker: BrokerId, cause: &str) -> Rejection {
    Rejection::Invalid(format!(
        "broker {broker} cannot be drained, because {cause}: add or start a broker first"
    ))
}

fn drain_progress(image: &ClusterState, broker: BrokerId) -> DrainProgress {
    let mut progress = DrainProgress::default();
    // A leaderless partition has no source to copy from, and a broker that is down or full cannot receive a replica.
    let blocks_drain = |record: &PartitionRecord, reason: &Reason| match reason {
        Reason::NoDrainTarget { .. }
        | Reason::WaitingFor { .. }
        | Reason::WaitingForStore
        | Reason::Comparing { .. }
        | Reason::Recovering { .. }
        | Reason::NoCompleteReplica { .. } => true,
        Reason::BrokerDown { broker } | Reason::Disk { broker, .. } => record.adding.contains(*broker),
        // A corrupt replica leads only if no other can, and a copy cannot pass its unreadable records.
        Reason::Damaged { broker, .. } => record.leader == Some(*broker),
        _ => false,
    };
    for (id, topic) in &image.topics {
        for (partition, record) in topic.numbered().filter(|(_, record)| record.replicas.contains(broker)) {
            progress.remaining += 1;
            let reasons = explain(image, TopicPartition { topic: *id, partition });
            let Some(reason) = reasons.into_iter().find(|reason| blocks_drain(record, reason)) else {
                continue;
            };
            progress.stuck += 1;
            if progress.reasons.len() < REASONS_MAX {
                progress.reasons.push((topic.name.clone(), partition, reason));
            }
        }
    }
    progress
}

#[cfg(test)]
mod tests;

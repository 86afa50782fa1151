//! Plans a quorum recovery: computes the recovered state from the survivor's metadata and logs. Does no I/O.
//!
//! The lost majority may have committed changes that the survivor never saw, so no ISR can be trusted. Every broker is fenced, every
//! partition loses its leader, and every partition gets a loss event no later than its next election. The loss event allows
//! replicas to truncate below their high watermark.
//!
//! From feature level 3, the logs of all intact brokers decide that election (`apply/election/log_ends.rs`). Lower levels cannot
//! store such an election, so only the replicas that the survivor knew to be in sync take part.

use crate::{
    BrokerRecord, BrokerSet, ClusterState, Command, DiskCondition, Generation, Leaderless, LossCause,
    LossEvent, PartitionRecord, RecoveryState, Topic,
};
use cairn_base::ids::{
    BrokerEpoch, BrokerId, ClusterId, DirectoryId, LeaderEpoch, LogId, MetadataIndex, Offset, PartitionEpoch,
    PartitionIndex, ProducerId, TopicId,
};
use cairn_base::levels::Feature;
use std::{collections::BTreeMap, ops::Range, sync::Arc};
use uuid::Uuid;

/// Why a recovery cannot be planned.
#[derive(Debug, thiserror::Error)]
pub enum PlanError {
    /// The survivor is not a voter of a formed cluster.
    #[error("broker {0} is not a voter")]
    NotAVoter(BrokerId),
    /// The options do not fit the cluster.
    #[error("{0}")]
    Invalid(String),
}

/// What the operator knows. By default the other voters are lost and all brokers without a vote are intact.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecoveryOptions {
    /// Other voters that still have their partitions' data.
    pub intact: Vec<BrokerId>,
    /// Brokers without a vote that lost their data.
    pub lost: Vec<BrokerId>,
    /// Intact brokers that joined the cluster after the survivor's metadata ends.
    pub joined: Vec<BrokerId>,
    /// The generation to start, if the cluster has reached a later one than the survivor knows.
    pub generation: Option<Generation>,
    /// The survivor's data directories after the first.
    pub extra_directories: Vec<std::path::PathBuf>,
}

/// What a recovery does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoveryPlan {
    /// The cluster, which keeps its id.
    pub cluster: ClusterId,
    /// The broker whose directory is used.
    pub survivor: BrokerId,
    /// The generation that the recovery starts.
    pub generation: Generation,
    /// The last metadata change that the survivor has. Later ones are lost.
    pub metadata_index: MetadataIndex,
    /// The brokers that will vote once they have rejoined, including the survivor.
    pub voters: BrokerSet,
    /// The brokers whose replicas are considered lost.
    pub lost: BrokerSet,
    /// The brokers that are considered intact, including the survivor.
    pub intact: BrokerSet,
    /// Whether every election waits for all intact brokers and compares their logs. False below feature level 3.
    pub compares_all_logs: bool,
    /// Every partition, ordered by topic name and index.
    pub partitions: Vec<PartitionPlan>,
}

/// What a recovery does to one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionPlan {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub partition: PartitionIndex,
    /// The offsets that the survivor has, if it has a log.
    pub offsets: Option<Range<Offset>>,
    /// Which replica leads next.
    pub outcome: PartitionOutcome,
}

/// Which replica leads a partition after a recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PartitionOutcome {
    /// The survivor leads. According to its metadata, it has every acknowledged record.
    InSync,
    /// The survivor leads although it was out of sync. Records after the end of its log are lost.
    Behind,
    /// The survivor's metadata does not know this log, so it becomes the only partition of a new topic.
    Adopted,
    /// These intact brokers may hold the most recent log, which leads once they have reported.
    Waits(BrokerSet),
    /// The survivor has no log, and every replica that was in sync is lost.
    Lost,
}

/// What the survivor's directory holds besides the cluster state.
pub struct Survivor {
    /// Its broker id.
    pub broker: BrokerId,
    /// Its first data directory.
    pub directory: DirectoryId,
    /// The broker epoch in that directory.
    pub disk_epoch: Option<BrokerEpoch>,
    /// The later generation that fenced this directory, if any.
    pub fenced_by: Option<Generation>,
    /// The voters of the lost quorum.
    pub voters: BrokerSet,
    /// The offsets of each log that it stores.
    pub logs: BTreeMap<LogId, Range<Offset>>,
}

/// Returns the recovered state and its description.
///
/// # Errors
/// See [`PlanError`].
pub fn recover(
    stored: &ClusterState,
    survivor: &Survivor,
    options: &RecoveryOptions,
) -> Result<(ClusterState, RecoveryPlan), PlanError> {
    let is_voter = survivor.voters.contains(survivor.broker) && stored.broker(survivor.broker).is_some();
    let cluster = stored.cluster.filter(|_| is_voter).ok_or(PlanError::NotAVoter(survivor.broker))?;
    let generation = next_generation(stored, survivor, options.generation)?;
    let lost = lost_brokers(stored, survivor, options)?;
    let known = stored.brokers.keys().copied().filter(|broker| !lost.contains(*broker));
    let intact: BrokerSet = known.chain(options.joined.iter().copied()).collect();
    let compares_all_logs = stored.feature_level.allows(Feature::RecoveryComparesLogs);
    let mut state = stored.clone();
    adopt_unknown_logs(&mut state, survivor)?;
    state.index = MetadataIndex(generation.first());
    state.next_log = LogId(generation.first());
    state.next_producer = first_producer_id(stored, generation);
    if stored.tiering.store.is_some() || stored.topics.values().any(|topic| stored.tier_kind(topic).is_some())
    {
        state.tiering_mut().is_recovered = true;
    }
    state.brokers = stored
        .brokers
        .iter()
        .map(|(id, record)| (*id, fenced_record(*id, record, survivor, &lost)))
        .collect();
    let mut partitions = Vec::new();
    for topic in state.topics.clone().values() {
        let mut recovered = Topic::clone(topic);
        let is_adopted = stored.topic(topic.id).is_none();
        // An adopted log's epochs are unknown, so they count from the first generation.
        let stored_generation = if is_adopted { Generation(0) } else { Generation::of(stored.index.get()) };
        for (partition, record) in (0..).map(PartitionIndex).zip(recovered.partitions.iter_mut()) {
            let record = Arc::make_mut(record);
            let offsets = survivor.logs.get(&record.log).cloned();
            skip_epochs(record, generation.epoch_gap_since(stored_generation));
            let mut outcome = remove_leader(record, survivor, &lost);
            if compares_all_logs {
                record.leaderless.get_or_insert_default().intact = intact.clone();
                if intact.len() > 1 {
                    outcome = PartitionOutcome::Waits(intact.clone());
                }
            } else if matches!(outcome, PartitionOutcome::InSync | PartitionOutcome::Behind) {
                choose_survivor(record, survivor.broker, state.index);
            }
            let outcome = if is_adopted { PartitionOutcome::Adopted } else { outcome };
            partitions.push(PartitionPlan { topic: topic.name.clone(), partition, offsets, outcome });
        }
        state.put_topic(Arc::new(recovered));
    }
    partitions.sort_by(|left, right| (&left.topic, left.partition).cmp(&(&right.topic, right.partition)));
    let plan = RecoveryPlan {
        cluster,
        survivor: survivor.broker,
        generation,
        metadata_index: stored.index,
        voters: survivor.voters.clone(),
        lost,
        intact,
        compares_all_logs,
        partitions,
    };
    Ok((state, plan))
}

/// The producer ids of a restored cluster are ahead of its generation, and stay as far ahead.
fn first_producer_id(stored: &ClusterState, generation: Generation) -> ProducerId {
    let issued = Generation::of(stored.next_producer.get().unsigned_abs());
    let ahead = issued.0.saturating_sub(Generation::of(stored.index.get()).0);
    ProducerId(Generation(generation.0 + ahead).first().cast_signed())
}

/// A generation after every one that has left a trace in the survivor's directory.
fn next_generation(
    stored: &ClusterState,
    survivor: &Survivor,
    requested: Option<Generation>,
) -> Result<Generation, PlanError> {
    let counters = survivor.logs.keys().map(|log| log.get()).chain(survivor.disk_epoch.map(BrokerEpoch::get));
    let seen = counters.chain([stored.index.get()]).map(Generation::of).chain(survivor.fenced_by).max();
    let min = Generation(seen.unwrap_or_default().0.saturating_add(1));
    let generation = requested.unwrap_or(min);
    if !(min..=Generation::MAX).contains(&generation) {
        let max = Generation::MAX;
        return Err(PlanError::Invalid(format!("cannot start generation {generation}: use {min} to {max}")));
    }
    Ok(generation)
}

fn lost_brokers(
    stored: &ClusterState,
    survivor: &Survivor,
    options: &RecoveryOptions,
) -> Result<BrokerSet, PlanError> {
    if let Some(broker) = options.joined.iter().find(|broker| stored.broker(**broker).is_some()) {
        return Err(PlanError::Invalid(format!(
            "the survivor knows broker {broker}: remove it from --joined"
        )));
    }
    for broker in options.intact.iter().chain(&options.lost) {
        let problem = if stored.broker(*broker).is_none() {
            "is not a broker of this cluster, as far as the survivor knows: if it joined later and has its data, use --joined"
        } else if *broker == survivor.broker {
            "is the survivor: name only other brokers as intact or lost"
        } else if options.intact.contains(broker) && options.lost.contains(broker) {
            "cannot be both intact and lost"
        } else {
            continue;
        };
        return Err(PlanError::Invalid(format!("broker {broker} {problem}")));
    }
    let is_lost = |broker: &BrokerId| {
        let is_other_voter = *broker != survivor.broker && survivor.voters.contains(*broker);
        options.lost.contains(broker) || (is_other_voter && !options.intact.contains(broker))
    };
    Ok(stored.brokers.keys().copied().filter(is_lost).collect())
}

/// Creates a topic for each log that is newer than the survivor's metadata, so that its records can be read.
fn adopt_unknown_logs(state: &mut ClusterState, survivor: &Survivor) -> Result<(), PlanError> {
    // Topic creation requires a running broker. The caller replaces all broker records afterwards.
    if let Some(record) = state.brokers.get_mut(&survivor.broker) {
        record.fenced = false;
        record.shutting_down = false;
        record.disk = DiskCondition::Healthy;
    }
    for (log, _) in survivor.logs.range(state.next_log..) {
        state.next_log = *log;
        let create = Command::CreateTopic {
            topic: TopicId(Uuid::from_u64_pair(survivor.directory.0.as_u64_pair().0, log.get())),
            name: format!("recovered-log-{log}"),
            partitions: 1,
            replication_factor: 1,
            assignment: vec![BrokerSet::one(survivor.broker)],
            configs: BTreeMap::from([("retention.ms".to_owned(), "-1".to_owned())]),
            internal: false,
        };
        state.create_topic(&create).map_err(|rejection| {
            PlanError::Invalid(format!("cannot create a topic for log {log}: {rejection}"))
        })?;
    }
    Ok(())
}

fn fenced_record(
    broker: BrokerId,
    record: &BrokerRecord,
    survivor: &Survivor,
    lost: &BrokerSet,
) -> BrokerRecord {
    let mut record = BrokerRecord { fenced: true, ..record.clone() };
    if broker == survivor.broker {
        // The operator accepts the directory as it is now, so the next registration must not judge it stale.
        record.directories = vec![survivor.directory];
        record.disk_epoch = survivor.disk_epoch;
    } else if lost.contains(broker) {
        record.logs_created_below = LogId(0);
    }
    record
}

fn skip_epochs(record: &mut PartitionRecord, gap: i32) {
    record.leader_epoch = LeaderEpoch(record.leader_epoch.get().saturating_add(gap));
    record.partition_epoch = PartitionEpoch(record.partition_epoch.get().saturating_add(gap));
}

/// Removes the leader and the ISR, and prepares an election by log end. Returns the outcome by the survivor's metadata.
fn remove_leader(record: &mut PartitionRecord, survivor: &Survivor, lost: &BrokerSet) -> PartitionOutcome {
    let survivor_only = BrokerSet::one(survivor.broker);
    let complete = complete_replicas(record);
    let offsets = survivor.logs.get(&record.log);
    if !record.replicas.contains(survivor.broker) && offsets.is_some_and(|offsets| !offsets.is_empty()) {
        // The partition may have been reassigned to the survivor.
        record.replicas = record.replicas.union(&survivor_only);
        if !record.target.is_empty() {
            record.removing = record.removing.union(&survivor_only);
        }
    }
    let intact = complete.filter(|broker| !lost.contains(broker));
    let has_log = offsets.is_some() && record.replicas.contains(survivor.broker);
    let (candidates, outcome) = match (intact == survivor_only, intact.is_empty(), has_log) {
        (true, ..) => (survivor_only, PartitionOutcome::InSync),
        (false, false, _) => (intact.clone(), PartitionOutcome::Waits(intact)),
        (false, true, true) => (survivor_only, PartitionOutcome::Behind),
        (false, true, false) => (complete, PartitionOutcome::Lost),
    };
    record.leader = None;
    record.isr = BrokerSet::default();
    record.standby = BrokerSet::default();
    record.suspects = BrokerSet::default();
    record.leaderless =
        Some(Box::new(Leaderless { candidates: candidates.clone(), ..Leaderless::default() }));
    // The election records the loss event.
    record.elr = BrokerSet::default();
    record.last_elr = candidates;
    record.recovery_state = RecoveryState::Suspect(LossCause::Accepted);
    outcome
}

/// Makes the survivor the only eligible replica, so that it leads as soon as it is unfenced.
fn choose_survivor(record: &mut PartitionRecord, replica: BrokerId, index: MetadataIndex) {
    record.elr = BrokerSet::one(replica);
    record.last_elr = BrokerSet::default();
    record.recovery_state = RecoveryState::Recovered;
    let leader_epoch = record.leader_epoch;
    let cause = LossCause::Accepted;
    record.loss_events.push(LossEvent { leader_epoch, index, replica, cause, log_end: None });
}

/// The replicas that had every acknowledged record, as far as this record knows.
fn complete_replicas(record: &PartitionRecord) -> BrokerSet {
    let complete = record.isr.union(&record.elr);
    match &record.leaderless {
        Some(leaderless) if complete.is_empty() => {
            let candidates = leaderless.candidates.union(&record.last_elr);
            candidates.filter(|broker| record.replicas.contains(broker) && !record.suspects.contains(broker))
        }
        _ => complete,
    }
}

#[cfg(test)]
mod tests;

//! The records that the cluster agrees on, as they stand in commands' results and in snapshots. Every field that
//! replication needs is here from the first version on, also those that a single broker never changes.

use super::{BrokerSet, Leaderless};
use crate::ids::{
    BrokerEpoch, BrokerId, DirectoryId, IncarnationId, LeaderEpoch, LogId, MetadataIndex, PartitionEpoch,
    PartitionIndex, ProducerId, TopicId,
};
use imbl::Vector;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::{collections::BTreeMap, sync::Arc};

/// Which offset of a replica counts towards the high watermark.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Durability {
    /// What is synced.
    #[default]
    Fsync,
    /// What is written; a power cut may take an acknowledged tail.
    Async,
}

/// What a broker can do with its data directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DiskCondition {
    /// Everything.
    #[default]
    Healthy,
    /// No space for new records: it leads last.
    Full,
    /// It failed: what is durable can be read, nothing is written any more. Out of every ISR that has another member.
    Failed,
}

/// Where a broker is reached, each `HOST:PORT` as told to others; absent where it does not listen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Endpoints {
    /// Native clients.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub grpc: Option<String>,
    /// Kafka clients.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kafka: Option<String>,
    /// Other brokers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub internal: Option<String>,
}

/// A broker as it registered last. What earlier versions kept besides (`former_incarnations`) is passed over.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerRecord {
    /// Index of the registration: one per process life.
    pub epoch: BrokerEpoch,
    /// Which process life; a retried registration carries the same.
    pub incarnation: IncarnationId,
    /// Where it is reached.
    pub endpoints: Endpoints,
    /// Where it stands, for placement.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rack: Option<String>,
    /// A fenced broker leads nothing and is in no ISR.
    pub fenced: bool,
    /// It is handing over and will go.
    pub shutting_down: bool,
    /// Its data directories.
    pub directories: Vec<DirectoryId>,
    /// The epoch that its disks are known to carry: that of the registration which was last unfenced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_epoch: Option<BrokerEpoch>,
    /// The boot of the kernel it registered under, where known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub boot_id: Option<String>,
    /// Logs with a smaller number that are assigned to it were durably created on its disks: one that is missing there
    /// was lost and must not begin anew.
    pub logs_created_below: LogId,
    /// As it last said.
    #[serde(default, skip_serializing_if = "is_default")]
    pub disk: DiskCondition,
    /// It gets no new replicas, and those that it has move away.
    #[serde(default, skip_serializing_if = "is_default")]
    pub retiring: bool,
}

impl BrokerRecord {
    /// Whether it may lead and stand in an ISR.
    pub fn is_live(&self) -> bool {
        !self.fenced && !self.shutting_down
    }
}

/// Why acknowledged records may be missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LossCause {
    /// The kernel went down under a partition with `durability=async`.
    UncleanShutdown,
    /// Recovery found damage that may have taken records which were synced.
    DamagedLog,
    /// A data directory is missing, or is an older state of itself.
    LostDirectory,
    /// An operator accepted it, to have a leader again.
    Accepted,
}

/// A leader was elected that may lack acknowledged records. Never removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LossEvent {
    /// The leader epoch that began with it.
    pub leader_epoch: LeaderEpoch,
    /// The command that elected.
    pub index: MetadataIndex,
    /// The elected replica.
    pub replica: BrokerId,
    /// Why records may be missing.
    pub cause: LossCause,
}

/// Whether the partition's next leader may lack records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RecoveryState {
    /// Nothing is known to be missing.
    #[default]
    Recovered,
    /// Every complete replica was dropped as unclean: an election from here is a loss event.
    Suspect(LossCause),
}

/// A switch to `durability=fsync` that is under way.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FsyncUnconfirmed {
    /// The record that began it.
    pub since: PartitionEpoch,
    /// Those that have not confirmed: async rules still decide whether they are clean.
    pub replicas: BrokerSet,
}

/// A partition, as the replication rules name its state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PartitionRecord {
    /// Its log in every replica's storage; never used again.
    pub log: LogId,
    /// Assigned brokers, the preferred leader first.
    pub replicas: BrokerSet,
    /// Of a reassignment: to be added.
    #[serde(default, skip_serializing_if = "BrokerSet::is_empty")]
    pub adding: BrokerSet,
    /// Of a reassignment: to be removed.
    #[serde(default, skip_serializing_if = "BrokerSet::is_empty")]
    pub removing: BrokerSet,
    /// Of a reassignment: what the replicas will be, in order.
    #[serde(default, skip_serializing_if = "BrokerSet::is_empty")]
    pub target: BrokerSet,
    /// In-sync replicas.
    #[serde(default, skip_serializing_if = "BrokerSet::is_empty")]
    pub isr: BrokerSet,
    /// Left the ISR while it was below the minimum: still complete.
    #[serde(default, skip_serializing_if = "BrokerSet::is_empty")]
    pub elr: BrokerSet,
    /// Dropped as unclean since the ISR last had its minimum.
    #[serde(default, skip_serializing_if = "BrokerSet::is_empty")]
    pub last_elr: BrokerSet,
    /// Of those: their directory was lost or went back, so that how far their logs go now says nothing.
    #[serde(default, skip_serializing_if = "BrokerSet::is_empty")]
    pub suspects: BrokerSet,
    /// Reported damage.
    #[serde(default, skip_serializing_if = "BrokerSet::is_empty")]
    pub unfit: BrokerSet,
    /// Who led last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_known_leader: Option<BrokerId>,
    /// Who leads.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<BrokerId>,
    /// +1 with every change of leader.
    pub leader_epoch: LeaderEpoch,
    /// +1 with every change of this record.
    pub partition_epoch: PartitionEpoch,
    /// Effective: min(configured, replication factor).
    pub min_isr: u32,
    /// Which offset counts.
    #[serde(default, skip_serializing_if = "is_default")]
    pub durability: Durability,
    /// `durability` was switched to fsync, and not every replica has confirmed yet that it has synced what it had counted before.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "read_unconfirmed")]
    pub fsync_unconfirmed: Option<Box<FsyncUnconfirmed>>,
    /// Whether the next election is a loss event.
    #[serde(default, skip_serializing_if = "is_default")]
    pub recovery_state: RecoveryState,
    /// Every election that may have lost records.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub loss_events: Vec<LossEvent>,
    /// Only while nobody leads.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leaderless: Option<Box<Leaderless>>,
}

impl PartitionRecord {
    /// The mode whose rules decide whether this replica is still complete when it stopped uncleanly.
    pub fn durability_of(&self, replica: BrokerId) -> Durability {
        let is_unconfirmed = |switch: &FsyncUnconfirmed| switch.replicas.contains(replica);
        if self.fsync_unconfirmed.as_deref().is_some_and(is_unconfirmed) {
            Durability::Async
        } else {
            self.durability
        }
    }

    /// The replicas that it has once it has moved, if it moves.
    pub(super) fn destination(&self) -> &BrokerSet {
        if self.target.is_empty() { &self.replicas } else { &self.target }
    }

    /// Who is no replica any more has nothing to confirm.
    pub(super) fn settle_switch(&mut self) {
        if let Some(switch) = &mut self.fsync_unconfirmed {
            switch.replicas = switch.replicas.filter(|replica| self.replicas.contains(replica));
        }
        self.fsync_unconfirmed.take_if(|switch| switch.replicas.is_empty());
    }

    /// The mode whose rules decide what log ends say: async, while one replica is judged so.
    pub fn election_durability(&self) -> Durability {
        if self.fsync_unconfirmed.is_some() { Durability::Async } else { self.durability }
    }
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// A topic and its partitions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Topic {
    /// Its identity: a re-created topic has another one.
    pub id: TopicId,
    /// Its name.
    pub name: String,
    /// The broker's own.
    #[serde(default, skip_serializing_if = "is_default")]
    pub internal: bool,
    /// Replicas of each new partition; the present ones have fewer where there were not enough brokers.
    pub replication_factor: u32,
    /// What was set, by name; the rest are defaults ([`TopicConfig::parse`](super::TopicConfig::parse)).
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub configs: BTreeMap<String, String>,
    /// Producers with a lower id may have written to a deleted topic of the same name, and continue here in mid-sequence.
    /// Always 0 below feature level 2.
    #[serde(default, skip_serializing_if = "is_default")]
    pub earlier_producers_below: ProducerId,
    /// By partition number. One that changes is copied alone.
    #[serde(serialize_with = "write_partitions", deserialize_with = "read_partitions")]
    pub partitions: Vector<Arc<PartitionRecord>>,
}

impl Topic {
    /// One partition.
    pub fn partition(&self, index: PartitionIndex) -> Option<&PartitionRecord> {
        self.partitions.get(usize::try_from(index.get()).ok()?).map(|record| &**record)
    }

    /// Whether it was made while there were not enough brokers for as many replicas as it should have. Partitions that were given
    /// fewer on purpose are not meant: others have more.
    pub fn lacks_replicas(&self) -> bool {
        let wanted = usize::try_from(self.replication_factor).unwrap_or(usize::MAX);
        self.partitions.iter().all(|record| record.replicas.len() < wanted)
    }

    /// How many a new partition gets: as many as the others, also where these have fewer than they should.
    pub fn replicas_of_new(&self) -> u32 {
        let most = self.partitions.iter().map(|record| record.replicas.len()).max();
        let most = most.filter(|_| self.lacks_replicas()).and_then(|most| u32::try_from(most).ok());
        most.unwrap_or(self.replication_factor)
    }

    /// Partitions with their numbers.
    pub fn numbered(&self) -> impl Iterator<Item = (PartitionIndex, &PartitionRecord)> {
        (0..).map(PartitionIndex).zip(self.partitions.iter().map(|record| &**record))
    }

    /// Partitions whose records differ from those of an earlier state of this topic, in time that hardly depends on how
    /// many do not.
    pub fn changed_since<'a>(
        &'a self,
        earlier: &'a Topic,
    ) -> impl Iterator<Item = (PartitionIndex, &'a PartitionRecord)> {
        let before = earlier.partitions.iter().map(Some).chain(std::iter::repeat(None));
        let both = self.partitions.iter().zip(before);
        (0..).map(PartitionIndex).zip(both).filter_map(|(index, (now, before))| {
            let same = before.is_some_and(|before| Arc::ptr_eq(now, before) || now == before);
            (!same).then_some((index, &**now))
        })
    }
}

/// Earlier builds wrote a yes for the moment until the leader had confirmed.
fn read_unconfirmed<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Box<FsyncUnconfirmed>>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Word {
        Earlier(bool),
        Now(Box<FsyncUnconfirmed>),
    }
    Ok(match Word::deserialize(deserializer)? {
        Word::Earlier(false) => None,
        // Of all replicas, as `read_partitions` says.
        Word::Earlier(true) => {
            Some(Box::new(FsyncUnconfirmed { since: PartitionEpoch(0), replicas: BrokerSet::default() }))
        }
        Word::Now(unconfirmed) => Some(unconfirmed),
    })
}

fn write_partitions<S: Serializer>(
    partitions: &Vector<Arc<PartitionRecord>>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(partitions.iter().map(|record| &**record))
}

fn read_partitions<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Vector<Arc<PartitionRecord>>, D::Error> {
    let mut records = Vec::<PartitionRecord>::deserialize(deserializer)?;
    for record in &mut records {
        if let Some(switch) = record.fsync_unconfirmed.as_mut().filter(|switch| switch.replicas.is_empty()) {
            switch.replicas = record.replicas.clone();
        }
    }
    Ok(records.into_iter().map(Arc::new).collect())
}

/// A deleted topic whose logs are not yet removed everywhere: the recorded cause that a broker deletes by.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DeletedTopic {
    /// What it was.
    pub id: TopicId,
    /// What it was called.
    pub name: String,
    /// The command that deleted it.
    pub index: MetadataIndex,
    /// Its logs.
    pub logs: Vec<LogId>,
    /// Brokers that have not yet confirmed the removal.
    pub remaining: BrokerSet,
}

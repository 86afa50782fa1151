//! The replicated metadata records, as held in the state and stored in snapshots. Every field that replication needs
//! has existed since the first version, including those that a single broker never changes.

use crate::{
    BrokerSet, ConfigError, Leaderless, TopicConfig, TopicLink,
    topic_config::{self, MAX_MESSAGE_BYTES, MAX_MESSAGE_BYTES_MAX, TierSettings, TopicDefaults},
};
use cairn_base::ids::{
    BrokerEpoch, BrokerId, DirectoryId, IncarnationId, LeaderEpoch, LogId, MetadataIndex, Offset,
    PartitionEpoch, PartitionIndex, ProducerId, TopicId,
};
use imbl::Vector;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::{collections::BTreeMap, sync::Arc};

/// Which offset of a replica counts towards the high watermark.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Durability {
    /// The synced offset.
    #[default]
    Fsync,
    /// The written offset. A power failure may lose an acknowledged tail.
    Async,
}

/// The condition of a broker's data directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DiskCondition {
    /// Readable and writable.
    #[default]
    Healthy,
    /// No space for new records: the broker is elected last.
    Full,
    /// Failed: durable data is readable, but nothing more is written. The broker leaves every ISR that has another
    /// member.
    Failed,
}

/// Why a broker is elected last, and is only in the ISRs that need it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Demotion {
    /// The controller found it much slower than its peers, and ends the demotion after a probation.
    Slow,
    /// An operator demoted it, and only an operator ends that.
    Operator,
}

/// A broker's advertised addresses, each `HOST:PORT`; `None` for a listener that is off.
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
    /// The client listeners other than the default ones, by name. Never in a registration, which a new cluster logs at feature
    /// level 1; see [`Command::ReportListeners`](crate::Command::ReportListeners).
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub named: BTreeMap<String, NamedEndpoints>,
}

/// The name of the listeners that [`Endpoints::grpc`] and [`Endpoints::kafka`] describe.
pub const DEFAULT_LISTENER: &str = "default";

impl Endpoints {
    /// The address of the gRPC listener with this name.
    pub fn grpc_at(&self, listener: &str) -> Option<&str> {
        if listener == DEFAULT_LISTENER {
            self.grpc.as_deref()
        } else {
            self.named.get(listener)?.grpc.as_deref()
        }
    }

    /// The address of the Kafka listener with this name.
    pub fn kafka_at(&self, listener: &str) -> Option<&str> {
        if listener == DEFAULT_LISTENER {
            self.kafka.as_deref()
        } else {
            self.named.get(listener)?.kafka.as_deref()
        }
    }
}

/// The advertised addresses of the listeners that share one name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct NamedEndpoints {
    /// Native clients.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub grpc: Option<String>,
    /// Kafka clients.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kafka: Option<String>,
}

/// A broker's latest registration and its status. The `former_incarnations` field of earlier versions is ignored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerRecord {
    /// The broker epoch: the metadata index of the registration, unique per incarnation.
    pub epoch: BrokerEpoch,
    /// Identifies the process; a retried registration has the same id.
    pub incarnation: IncarnationId,
    /// The advertised addresses.
    pub endpoints: Endpoints,
    /// The rack, used for replica placement.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rack: Option<String>,
    /// A fenced broker leads nothing and is in no ISR.
    pub fenced: bool,
    /// Whether a controlled shutdown is in progress.
    pub shutting_down: bool,
    /// Its data directories.
    pub directories: Vec<DirectoryId>,
    /// The epoch known to be on its disks: that of the last registration that was unfenced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_epoch: Option<BrokerEpoch>,
    /// The cache id of the registration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub boot_id: Option<String>,
    /// The broker has durably created all of its assigned logs with an id below this. If one of them is missing, it was
    /// lost and must not be recreated empty.
    pub logs_created_below: LogId,
    /// The last reported disk condition.
    #[serde(default, skip_serializing_if = "is_default")]
    pub disk: DiskCondition,
    /// Whether the broker is being drained: it gets no new replicas, and its existing ones are reassigned.
    #[serde(default, skip_serializing_if = "is_default")]
    pub retiring: bool,
    /// Set while the broker is demoted, also across its restarts. From feature level 6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub demotion: Option<Demotion>,
}

impl BrokerRecord {
    /// Whether the broker may lead and be in an ISR.
    pub fn is_live(&self) -> bool {
        !self.fenced && !self.shutting_down
    }
}

/// Why acknowledged records may be missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LossCause {
    /// The host crashed while the partition had `durability=async`.
    UncleanShutdown,
    /// Recovery found damage that may have destroyed synced records.
    DamagedLog,
    /// A data directory is missing or was rolled back to an older state.
    LostDirectory,
    /// An operator accepted the loss to get a leader again.
    Accepted,
}

/// Records the election of a leader that may lack acknowledged records. Never removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LossEvent {
    /// The leader epoch that the election started.
    pub leader_epoch: LeaderEpoch,
    /// The index of the command that caused the election.
    pub index: MetadataIndex,
    /// The elected replica.
    pub replica: BrokerId,
    /// Why records may be missing.
    pub cause: LossCause,
    /// The last epoch and the end of the elected log. Set only by the election after a quorum recovery, from feature level 3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log_end: Option<(LeaderEpoch, Offset)>,
}

/// Whether the partition's next leader may lack records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RecoveryState {
    /// Nothing is known to be missing.
    #[default]
    Recovered,
    /// Every complete replica was dropped as unclean, so the next election is a loss event.
    Suspect(LossCause),
}

/// A switch to `durability=fsync` that is in progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FsyncUnconfirmed {
    /// The partition epoch at which the switch began.
    pub since: PartitionEpoch,
    /// Replicas that have not confirmed yet. The async rules still decide whether their shutdown was clean.
    pub replicas: BrokerSet,
}

/// The replication state of a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PartitionRecord {
    /// The partition's log id in every replica's storage; never reused.
    pub log: LogId,
    /// Assigned brokers, the preferred leader first.
    pub replicas: BrokerSet,
    /// Replicas that the current reassignment adds.
    #[serde(default, skip_serializing_if = "BrokerSet::is_empty")]
    pub adding: BrokerSet,
    /// Replicas that the current reassignment removes.
    #[serde(default, skip_serializing_if = "BrokerSet::is_empty")]
    pub removing: BrokerSet,
    /// The target replicas of the current reassignment, in order.
    #[serde(default, skip_serializing_if = "BrokerSet::is_empty")]
    pub target: BrokerSet,
    /// In-sync replicas.
    #[serde(default, skip_serializing_if = "BrokerSet::is_empty")]
    pub isr: BrokerSet,
    /// Eligible leader replicas: they left the ISR while it was below the minimum, so they are still complete.
    #[serde(default, skip_serializing_if = "BrokerSet::is_empty")]
    pub elr: BrokerSet,
    /// Members of the ELR that have restarted, perhaps on an earlier state of their disks. They lead only after a comparison
    /// of the logs. Empty below feature level 5.
    #[serde(default, skip_serializing_if = "BrokerSet::is_empty")]
    pub restarted: BrokerSet,
    /// The last leader epoch that began with a comparison in which only one ELR member took part. A follower keeps the bytes
    /// of older records that it truncates. Cleared once all replicas are in sync.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unconfirmed_epoch: Option<LeaderEpoch>,
    /// Replicas dropped as unclean since the ISR last had its minimum size.
    #[serde(default, skip_serializing_if = "BrokerSet::is_empty")]
    pub last_elr: BrokerSet,
    /// Members of `last_elr` whose directory was lost or rolled back, so their log ends are meaningless.
    #[serde(default, skip_serializing_if = "BrokerSet::is_empty")]
    pub suspects: BrokerSet,
    /// Replicas that reported damage.
    #[serde(default, skip_serializing_if = "BrokerSet::is_empty")]
    pub unfit: BrokerSet,
    /// Running replicas on demoted brokers that the ISR can spare. They replicate, but do not join the ISR.
    #[serde(default, skip_serializing_if = "BrokerSet::is_empty")]
    pub standby: BrokerSet,
    /// Replicas that have not rejoined the ISR since tiering was turned off. Their logs may start after the leader's.
    #[serde(default, skip_serializing_if = "BrokerSet::is_empty")]
    pub unaligned: BrokerSet,
    /// The most recent leader, until its registration shows that it may have lost its newest records.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_known_leader: Option<BrokerId>,
    /// The current leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<BrokerId>,
    /// Incremented on every change of leader.
    pub leader_epoch: LeaderEpoch,
    /// Incremented on every change of this record.
    pub partition_epoch: PartitionEpoch,
    /// The effective minimum ISR size: min(configured, replication factor).
    pub min_isr: u32,
    /// Whether the high watermark follows synced or written offsets.
    #[serde(default, skip_serializing_if = "is_default")]
    pub durability: Durability,
    /// Set after a switch to `durability=fsync`, until every replica confirms that it has synced what it had replicated
    /// before.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "read_unconfirmed")]
    pub fsync_unconfirmed: Option<Box<FsyncUnconfirmed>>,
    /// Whether the next election is a loss event.
    #[serde(default, skip_serializing_if = "is_default")]
    pub recovery_state: RecoveryState,
    /// Every election that may have lost records.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub loss_events: Vec<LossEvent>,
    /// Election state, present only while the partition has no leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leaderless: Option<Box<Leaderless>>,
}

impl PartitionRecord {
    /// The durability mode that decides whether this replica is still complete after an unclean shutdown.
    pub fn durability_of(&self, replica: BrokerId) -> Durability {
        let is_unconfirmed = |switch: &FsyncUnconfirmed| switch.replicas.contains(replica);
        if self.fsync_unconfirmed.as_deref().is_some_and(is_unconfirmed) {
            Durability::Async
        } else {
            self.durability
        }
    }

    /// The target replicas during a reassignment, otherwise the current replicas.
    pub(crate) fn target_replicas(&self) -> &BrokerSet {
        if self.target.is_empty() { &self.replicas } else { &self.target }
    }

    /// Stops waiting for durability confirmations from brokers that are no longer replicas.
    pub(crate) fn prune_fsync_unconfirmed(&mut self) {
        if let Some(switch) = &mut self.fsync_unconfirmed {
            switch.replicas = switch.replicas.filter(|replica| self.replicas.contains(replica));
        }
        self.fsync_unconfirmed.take_if(|switch| switch.replicas.is_empty());
    }

    /// The durability mode for interpreting log ends in an election: async while any replica has not confirmed a switch
    /// to fsync.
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
    /// The topic id. A recreated topic gets a new one.
    pub id: TopicId,
    /// The topic name.
    pub name: String,
    /// Whether this is an internal topic.
    #[serde(default, skip_serializing_if = "is_default")]
    pub internal: bool,
    /// The number of replicas per new partition. Existing partitions have fewer if there were not enough brokers.
    pub replication_factor: u32,
    /// Explicit settings, by name. [`Topic::config`] adds the defaults.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub configs: BTreeMap<String, String>,
    /// The cluster-wide defaults that apply to this topic; none for an internal topic. A snapshot stores them only once.
    #[serde(skip)]
    pub defaults: Arc<TopicDefaults>,
    /// Producers with a lower id may have written to a deleted topic of the same name, and continue here in mid-sequence.
    /// Always 0 below feature level 2.
    #[serde(default, skip_serializing_if = "is_default")]
    pub earlier_producers_below: ProducerId,
    /// Set if the topic is linked, or was linked and has been promoted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub link: Option<TopicLink>,
    /// Indexed by partition number. A change copies only the affected record.
    #[serde(serialize_with = "write_partitions", deserialize_with = "read_partitions")]
    pub partitions: Vector<Arc<PartitionRecord>>,
}

impl Topic {
    /// The settings in force: the topic's own, then the cluster-wide defaults, then the built-in ones.
    ///
    /// # Errors
    /// The settings are invalid. The state machine never stores such a topic.
    pub fn config(&self) -> Result<TopicConfig, ConfigError> {
        TopicConfig::with_defaults(&self.configs, &self.defaults)
    }

    /// The name of the link that fills the topic. Such a topic rejects producers.
    pub fn active_link(&self) -> Option<&str> {
        self.link.as_ref().filter(|link| !link.is_promoted).map(|link| link.name.as_str())
    }

    pub(crate) fn tier_settings(&self) -> TierSettings<'_> {
        TierSettings { own: &self.configs, defaults: &self.defaults }
    }

    /// Whether the named boolean setting is in force.
    pub(crate) fn is_enabled(&self, name: &str) -> bool {
        self.defaults.effective(name, &self.configs) == "true"
    }

    /// Whether share groups may write their dead letters to the topic.
    pub fn accepts_dead_letters(&self) -> bool {
        self.is_enabled(topic_config::DEAD_LETTERS_ENABLE)
    }

    /// The largest batch that a leader accepts for this topic.
    pub fn batch_bytes_max(&self) -> usize {
        self.defaults
            .effective(MAX_MESSAGE_BYTES, &self.configs)
            .parse::<usize>()
            .unwrap_or_default()
            .min(MAX_MESSAGE_BYTES_MAX)
    }

    /// `min.insync.replicas`, not yet limited by the number of replicas.
    pub(crate) fn configured_min_isr(&self) -> u32 {
        self.defaults.effective(topic_config::MIN_INSYNC_REPLICAS, &self.configs).parse().unwrap_or(1)
    }

    /// One partition.
    pub fn partition(&self, index: PartitionIndex) -> Option<&PartitionRecord> {
        self.partitions.get(usize::try_from(index.get()).ok()?).map(|record| &**record)
    }

    /// Whether the topic was created with fewer replicas than its replication factor, for lack of brokers. False if
    /// only some partitions have fewer, because those were reduced on purpose.
    pub(crate) fn lacks_replicas(&self) -> bool {
        let wanted = usize::try_from(self.replication_factor).unwrap_or(usize::MAX);
        self.partitions.iter().all(|record| record.replicas.len() < wanted)
    }

    /// The number of replicas for a new partition: as many as the existing ones, even if the topic lacks replicas.
    pub(crate) fn new_partition_replica_count(&self) -> u32 {
        let max_count = self.partitions.iter().map(|record| record.replicas.len()).max();
        let max_count =
            max_count.filter(|_| self.lacks_replicas()).and_then(|max_count| u32::try_from(max_count).ok());
        max_count.unwrap_or(self.replication_factor)
    }

    /// Partitions with their numbers.
    pub fn numbered(&self) -> impl Iterator<Item = (PartitionIndex, &PartitionRecord)> {
        (0..).map(PartitionIndex).zip(self.partitions.iter().map(|record| &**record))
    }

    /// Returns the partitions whose records differ from an earlier state of this topic. Unchanged records cost almost
    /// nothing to skip.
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

/// Also reads the boolean of earlier builds, which was true until the leader had confirmed.
fn read_unconfirmed<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Box<FsyncUnconfirmed>>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum StoredUnconfirmed {
        Earlier(bool),
        Now(Box<FsyncUnconfirmed>),
    }
    Ok(match StoredUnconfirmed::deserialize(deserializer)? {
        StoredUnconfirmed::Earlier(false) => None,
        // `read_partitions` expands the empty set to all replicas.
        StoredUnconfirmed::Earlier(true) => {
            Some(Box::new(FsyncUnconfirmed { since: PartitionEpoch(0), replicas: BrokerSet::default() }))
        }
        StoredUnconfirmed::Now(unconfirmed) => Some(unconfirmed),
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

/// A deleted topic whose logs are not yet removed everywhere. This record is what authorizes a broker to delete them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DeletedTopic {
    /// The deleted topic's id.
    pub id: TopicId,
    /// The deleted topic's name.
    pub name: String,
    /// The index of the command that deleted it.
    pub index: MetadataIndex,
    /// Its logs.
    pub logs: Vec<LogId>,
    /// Brokers that have not yet confirmed the removal.
    pub remaining: BrokerSet,
}

//! Object names: `CLUSTER/TOPIC-ID/PARTITION/EPOCH-SEQUENCE.SUFFIX`, and the marker's.

use cairn_base::ids::{ClusterId, LeaderEpoch, PartitionIndex, StoreId, TopicId, TopicPartition};
pub use cairn_metadata::ObjectId;
use std::fmt;

/// The lowest sequence number of an object that a follower offers in place of a lost one. The other bits are random.
pub const FIRST_OFFER: u64 = 1 << 63;

/// What an object holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// Record batches.
    Log,
    /// The index of the log object with the same id.
    Index,
    /// Older entries of a manifest.
    Page,
    /// The list of a partition's objects.
    Manifest,
    /// A second copy of the manifest or page with the same id, whose loss would hide many objects.
    Spare,
}

impl Kind {
    /// Returns the full name of a partition's object of this kind.
    pub fn name(self, partition: TopicPartition, id: ObjectId) -> String {
        ObjectName { partition, id, kind: self }.to_string()
    }

    fn suffix(self) -> &'static str {
        match self {
            Self::Log => "log",
            Self::Index => "index",
            Self::Page => "page",
            Self::Manifest => "manifest",
            Self::Spare => "spare",
        }
    }
}

/// The parts of an object's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ObjectName {
    /// The partition that the object belongs to.
    pub partition: TopicPartition,
    /// The cluster and leader epoch that wrote it, and its sequence number.
    pub id: ObjectId,
    /// What it holds.
    pub kind: Kind,
}

impl ObjectName {
    /// Returns the name of the object's second copy, if it has one.
    pub fn spare(self) -> Option<Self> {
        matches!(self.kind, Kind::Manifest | Kind::Page).then_some(Self { kind: Kind::Spare, ..self })
    }

    /// Parses a full name. Accepts only the spelling that a broker writes.
    pub fn parse(name: &str) -> Option<Self> {
        let mut parts = name.split('/');
        let cluster = ClusterId(parts.next()?.parse().ok()?);
        let topic = TopicId(parts.next()?.parse().ok()?);
        let partition = TopicPartition { topic, partition: PartitionIndex(parts.next()?.parse().ok()?) };
        let (numbers, suffix) = parts.next()?.split_once('.')?;
        let (epoch, sequence) = numbers.split_once('-')?;
        let id =
            ObjectId { cluster, epoch: LeaderEpoch(epoch.parse().ok()?), sequence: sequence.parse().ok()? };
        let kinds = [Kind::Log, Kind::Index, Kind::Page, Kind::Manifest, Kind::Spare];
        let kind = kinds.into_iter().find(|kind| kind.suffix() == suffix)?;
        Some(Self { partition, id, kind }).filter(|parsed| parsed.to_string() == name)
    }
}

impl fmt::Display for ObjectName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ObjectId { cluster, epoch, sequence } = self.id;
        let TopicPartition { topic, partition } = self.partition;
        write!(f, "{cluster}/{topic}/{partition}/{epoch:010}-{sequence:012}.{}", self.kind.suffix())
    }
}

/// Returns the prefix of the objects that `cluster` wrote for a topic.
pub fn topic_prefix(cluster: ClusterId, topic: TopicId) -> String {
    format!("{cluster}/{topic}/")
}

/// Returns the prefix of the objects that `cluster` wrote for a partition.
pub fn partition_prefix(cluster: ClusterId, partition: TopicPartition) -> String {
    format!("{cluster}/{}/{}/", partition.topic, partition.partition)
}

/// Returns the name of the object that identifies a cluster's store.
pub fn marker_name(cluster: ClusterId, marker: StoreId) -> String {
    format!("{cluster}/marker-{marker}")
}

/// Returns the content of that object.
pub fn marker_content(marker: StoreId) -> String {
    format!("{marker}\n")
}

//! The entries of a state topic, and their keys. Times are milliseconds since the Unix epoch, by the writer's clock.

use crate::{Cutover, Loss, Problem, Returned, Stop, Verified};
use cairn_access::Acl;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

/// The version of the values. A reader ignores unknown fields, so a field that is safe to ignore needs no new version.
pub(crate) const FORMAT: u32 = 1;
/// The scope of the entries that belong to no single copy.
pub const LINK_SCOPE: &str = "";

/// The value of one key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Entry {
    /// The link's source and options.
    Link(Definition),
    /// The status of the running link.
    Heartbeat(Heartbeat),
    /// A topic and its copy.
    Topic(Binding),
    /// An ACL that the link has added to the target, and may therefore remove.
    Acl(Acl),
    /// The number of the last request of a promotion for an import of schemas.
    SchemasRequested(u64),
    /// The number of the last request that a complete import has followed. It exists only if the link imports schemas.
    SchemasImported(u64),
    /// A topic's lag.
    Progress(Progress),
    /// A leader epoch of a source partition.
    Epoch(Epoch),
    /// Offsets that were not copied.
    Loss(Loss),
    /// Why the link no longer copies a topic.
    Stop(Stop),
    /// A group's offsets on the source.
    Group(GroupSeen),
    /// How far a partition has been compared.
    Verified(Verified),
    /// A promotion or a revert.
    Cutover(Cutover),
    /// The time of the last heartbeat of a `promote` or `revert` that names the topic.
    CommandHeartbeat(u64),
    /// How far a revert has written a partition to Kafka.
    Returned(Returned),
}

impl Entry {
    fn key(&self, scope: &str) -> String {
        let name = match self {
            Self::Link(_) => "link".to_owned(),
            Self::Heartbeat(_) => "heartbeat".to_owned(),
            Self::Topic(binding) => format!("topic/{}", binding.topic),
            Self::Acl(acl) => format!("acl/{acl}"),
            Self::SchemasRequested(_) => "schemas/requested".to_owned(),
            Self::SchemasImported(_) => "schemas/imported".to_owned(),
            Self::Progress(_) => "progress".to_owned(),
            Self::Epoch(epoch) => format!("epoch/{}/{}", epoch.partition, epoch.epoch),
            Self::Loss(loss) => format!("loss/{}/{}/{}", loss.partition, loss.cause, loss.from),
            Self::Stop(_) => "stop".to_owned(),
            Self::Group(seen) => format!("group/{}", seen.group),
            Self::Verified(verified) => format!("verified/{}", verified.partition),
            Self::Cutover(_) => "cutover".to_owned(),
            Self::CommandHeartbeat(_) => "heartbeat".to_owned(),
            Self::Returned(returned) => format!("returned/{}", returned.partition),
        };
        format!("{scope}/{name}")
    }
}

/// One record of a state topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The record's key.
    pub key: String,
    /// `None` removes the key.
    pub entry: Option<Entry>,
}

impl Change {
    /// Stores an entry. `scope` is a copy's topic id, or [`LINK_SCOPE`].
    #[must_use]
    pub fn set(scope: &str, entry: Entry) -> Self {
        Self { key: entry.key(scope), entry: Some(entry) }
    }

    /// Removes the key of an entry.
    #[must_use]
    pub fn remove(scope: &str, entry: &Entry) -> Self {
        Self { key: entry.key(scope), entry: None }
    }

    /// Returns the record's value.
    #[must_use]
    pub fn value(&self) -> Option<String> {
        self.entry.as_ref().map(|entry| serde_json::json!({ "format": FORMAT, "entry": entry }).to_string())
    }
}

/// The protocol over which a link reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SourceKind {
    /// Kafka's protocol.
    Kafka,
    /// Cairn's gRPC protocol.
    Cairn,
}

impl fmt::Display for SourceKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == Self::Kafka { "Kafka" } else { "Cairn" })
    }
}

/// A link's source, and the options of its last start that the other commands need.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Definition {
    /// The source's protocol.
    pub source_kind: SourceKind,
    /// The source's cluster id. It never changes.
    pub source_cluster: String,
    /// The regular expression that selects the groups whose offsets are copied.
    pub groups: Option<String>,
    /// Settings of the copies that replace the source's. An empty value omits the setting.
    pub settings: BTreeMap<String, String>,
    /// Whether the link was started with `--acls`. An instance without that option reports it, and copies no ACL.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub expects_acls: bool,
    /// Whether the link was started with `--regex`. An instance without that option reports it, and selects only named topics.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub expects_regex: bool,
    /// The regular expression of the last `--exclude`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exclude: Option<String>,
}

/// The status that a running link writes at every refresh, also while the source is unreachable.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heartbeat {
    /// When it was written.
    pub time_ms: u64,
    /// The time between two heartbeats.
    pub interval_ms: u64,
    /// Whether the link wrote it on its way out.
    pub has_exited: bool,
    /// The current failures, up to a size limit.
    pub problems: Vec<Problem>,
    /// How many further failures there are.
    pub omitted_problems: usize,
    /// Describes the ACLs that the link leaves on only one cluster. The last line of a long list counts the rest.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub acl_differences: Vec<String>,
    /// Which of `--acls`, `--regex` and `--registry` the instance has.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub options: BTreeSet<String>,
}

/// Ties a source topic to its copy, which has the same name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Binding {
    /// The topic's name.
    pub topic: String,
    /// The topic's id on the source. Empty if the source has no topic ids.
    pub source_id: String,
    /// The copy's topic id, which is the scope of its entries.
    pub copy_id: String,
    /// The source's settings, as last applied.
    pub settings: BTreeMap<String, String>,
    /// When copying began.
    pub linked_ms: u64,
    /// The source's log starts at that time. Earlier offsets are no loss.
    pub first_offsets: Vec<i64>,
}

/// A topic's offsets at a refresh.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// By partition number.
    pub partitions: Vec<PartitionProgress>,
    /// Every record that the source had at this time has been copied, or reported as lost. 0 if unknown.
    pub caught_up_ms: u64,
}

/// One partition's offsets at a refresh.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionProgress {
    /// The end of the copy.
    pub position: i64,
    /// The source's high watermark.
    pub source_end: i64,
}

impl PartitionProgress {
    /// Returns the number of offsets that remain to be copied.
    #[must_use]
    pub fn lag(self) -> u64 {
        u64::try_from(self.source_end.saturating_sub(self.position)).unwrap_or(0)
    }
}

/// A leader epoch of a source partition. The copier stores it before it imports the epoch's first batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Epoch {
    /// The partition number.
    pub partition: u32,
    /// The source's leader epoch.
    pub epoch: i32,
    /// The first offset that was read in this epoch.
    pub start: i64,
}

/// A group's offsets in one source topic, as the link last handled them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupSeen {
    /// The group's name.
    pub group: String,
    /// In the order of their partitions.
    pub offsets: Vec<SeenOffset>,
}

/// A group's offset in one source partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeenOffset {
    /// The partition number.
    pub partition: u32,
    /// The committed offset.
    pub offset: i64,
    /// When the group first committed this offset. Kafka reports no such time, so it is then the time of first sight.
    pub since_ms: u64,
}

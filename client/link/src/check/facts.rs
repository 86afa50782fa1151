//! What the check knows about the two clusters.

use crate::settings::{copied, overridden};
use cairn_client::{Acl, AclMode};
use cairn_kafka_client::{Configs, GroupKind, Quota};
use cairn_mirror::settings::Settings;
use std::collections::{BTreeMap, BTreeSet};

/// The latest value of each key in a schema registry's topic.
pub type SchemaRecords = BTreeMap<Vec<u8>, Vec<u8>>;

/// The source. A Cairn cluster is described in Kafka's terms.
#[derive(Debug, Default)]
pub(super) struct Source {
    pub(super) cluster_id: String,
    /// All topics, selected or not.
    pub(super) names: BTreeSet<String>,
    /// The selected topics that could be described.
    pub(super) topics: Vec<Topic>,
    pub(super) groups: BTreeMap<String, GroupKind>,
    /// The settings of each Kafka broker.
    pub(super) brokers: Vec<Configs>,
    pub(super) acls: BTreeSet<Acl>,
    /// Describes the ACLs with codes that Cairn does not know.
    pub(super) unknown_acls: Vec<String>,
    pub(super) users: Vec<String>,
    pub(super) quotas: Vec<Quota>,
    /// Empty unless the source is Kafka, and the registry's topic is selected.
    pub(super) schema_records: SchemaRecords,
}

/// A selected topic.
#[derive(Clone, Debug)]
pub(super) struct Topic {
    pub(super) name: String,
    pub(super) has_id: bool,
    /// The size of each partition on the source's disks, if it is known.
    pub(super) partition_bytes: Vec<Option<u64>>,
    /// The settings on the source.
    pub(super) configs: Configs,
    /// The settings that the copy gets.
    pub(super) settings: Settings,
}

impl Topic {
    /// Describes a topic with an id, and with partitions of unknown size.
    pub(super) fn new(name: &str, partitions: usize, configs: Configs, overrides: &Settings) -> Self {
        Self {
            name: name.to_owned(),
            has_id: true,
            partition_bytes: vec![None; partitions],
            settings: overridden(&copied(&configs), overrides),
            configs,
        }
    }

    pub(super) fn partitions(&self) -> u32 {
        u32::try_from(self.partition_bytes.len()).unwrap_or(u32::MAX)
    }

    /// The size of one replica of each partition whose size is known.
    pub(super) fn bytes(&self) -> u64 {
        self.partition_bytes.iter().flatten().copied().fold(0, u64::saturating_add)
    }

    /// Returns a setting's value on the source.
    pub(super) fn config(&self, name: &str) -> Option<&str> {
        self.configs.get(name)?.value.as_deref()
    }
}

/// The target.
#[derive(Debug, Default)]
pub(super) struct Target {
    pub(super) cluster_id: String,
    pub(super) acl_mode: AclMode,
    /// A broker's `auto-create-topics`, if it is known.
    pub(super) creates_topics: Option<bool>,
    /// The free space of each broker that takes new replicas, or `None` if the broker does not report it.
    pub(super) free_bytes: BTreeMap<u32, Option<u64>>,
    /// What would happen to each selected topic.
    pub(super) outcomes: BTreeMap<String, Outcome>,
}

/// What the target would do with a topic's copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// It would create the copy with this many replicas.
    Created(u32),
    /// It has a topic of this name that is not a copy.
    Taken,
    /// It has a topic that the named link copies or has promoted.
    Linked(String),
    /// It would reject the copy for this reason.
    Rejected(String),
}

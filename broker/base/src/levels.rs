//! Feature levels: which formats and messages a cluster may use. `docs/operate/upgrades.md` describes them.
//!
//! * A build reads everything it knows at any level, but writes and sends only what the cluster's level allows.
//! * A released level never changes its meaning. All features added since the last release share the next level.
//! * A cluster's level never falls.
//! * A broker serves only at [`FeatureLevel::LOWEST_SERVING`] or higher. Only the metadata and the recovery of stored data run
//!   at lower levels, so no other code needs to test for their features.

use serde::{Deserialize, Serialize};
use std::{
    fmt,
    sync::atomic::{AtomicU32, Ordering},
};

/// A set of features that all brokers of a cluster support. Each level includes the lower ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct FeatureLevel(pub u32);

/// Something stored or sent between brokers that a build of a lower level cannot read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    /// Metadata commands and snapshots of format 3, and `level_max` in registrations.
    MetadataFormat3,
    /// Stored producer state has the highest forgotten producer id instead of a flag.
    HighestForgottenProducer,
    /// A topic records which producers may have written to a deleted topic of the same name.
    RecreatedTopics,
    /// Every topic setting of Kafka with all of its values, and deletion protection.
    TopicSettings,
    /// Cluster-wide defaults of topic settings, in commands and snapshots.
    TopicDefaults,
    /// Users, ACLs, quotas and named listeners in commands and snapshots, and forwarded records on the internal listener.
    Security,
    /// Group records with members of Kafka's protocols (KIP-848), and group settings in commands and snapshots.
    ConsumerGroups,
    /// The balancer's state and decommissioned brokers in commands and snapshots, and the internal `Balancing` service.
    Balancer,
    /// Metadata commands and snapshots of format 4.
    MetadataFormat4,
    /// An election that accepts a loss can replace a leader whose replica is unfit or missing.
    UnfitLeaderElection,
    /// After a quorum recovery, the logs of all intact brokers take part in the election, whether assigned or not.
    RecoveryComparesLogs,
    /// The rates of replication throttles, in commands and snapshots.
    ReplicationThrottles,
    /// The topic settings that Kafka 4.4 added.
    Kafka44Settings,
    /// ACLs name groups from a token's claim, and delegated calls carry the client's groups.
    GroupPrincipals,
    /// The metadata stores the quota `controller_mutation_rate`.
    MutationQuota,
    /// An ACL's host may be a subnet, and an ACL may have a principal or a host that no client has.
    AclSubnets,
    /// The group settings `consumer.assignment.interval.ms` and `consumer.assignor.offload.enable`.
    AssignorSettings,
    /// Tiered storage: `remote.storage.enable=true`, and pointers and restores in commands and snapshots.
    Tiering,
    /// The schema registry: its internal topic, its ids in commands and snapshots, and the validation settings.
    Schemas,
    /// Share groups: their records in the offsets topic, their settings, and the internal `SharePeer` service.
    ShareGroups,
    /// Metadata commands and snapshots of format 5.
    MetadataFormat5,
    /// The metadata records the objects that the store has lost, and a manifest may use only the start of an object.
    LostObjects,
    /// The metadata and the store record which copy of a cluster owns the objects.
    StoreOwnership,
    /// The state of Cairn's own features is backed up by default, and a setting backs up every topic.
    BackupPolicies,
    /// Turning tiering off takes each follower out of the ISR until it has compared its log start with the leader's.
    TieringOffKeepsStart,
    /// Journal frames whose batch is only in its segment, and is not synced yet.
    DeferredFrames,
    /// Linked topics, in commands, snapshots and backups, and batches of foreign producers in their logs.
    Links,
    /// Metadata commands and snapshots of format 6.
    MetadataFormat6,
    /// A restarted replica leads only after its log was compared with the other replicas' logs.
    ComparedLogs,
    /// A log that is behind its backup takes the backup's records.
    BackupCatchUp,
    /// The cost of checking who owns the store does not grow with the number of earlier claims.
    BoundedClaims,
    /// Metadata commands and snapshots of format 7.
    MetadataFormat7,
    /// A queue's state holds its dead jobs until they are redriven or discarded.
    DeadJobs,
    /// A checksum covers the base offsets of a segment with gaps.
    OffsetChecksums,
    /// A new replica receives the state of every producer.
    AllProducersSent,
    /// The metadata adopts no configured topic default that could delete records.
    HeldDefaults,
}

impl Feature {
    /// The lowest level that allows this feature. This is the only table of levels.
    pub const fn level(self) -> FeatureLevel {
        FeatureLevel(match self {
            Self::MetadataFormat3
            | Self::HighestForgottenProducer
            | Self::RecreatedTopics
            | Self::TopicSettings
            | Self::TopicDefaults
            | Self::Security
            | Self::ConsumerGroups
            | Self::Balancer => 2,
            Self::MetadataFormat4
            | Self::UnfitLeaderElection
            | Self::RecoveryComparesLogs
            | Self::ReplicationThrottles
            | Self::Kafka44Settings
            | Self::GroupPrincipals
            | Self::MutationQuota
            | Self::Tiering
            | Self::Schemas
            | Self::ShareGroups => 3,
            Self::MetadataFormat5
            | Self::AclSubnets
            | Self::AssignorSettings
            | Self::LostObjects
            | Self::StoreOwnership
            | Self::BackupPolicies
            | Self::DeferredFrames
            | Self::Links
            | Self::TieringOffKeepsStart => 4,
            Self::MetadataFormat6 | Self::ComparedLogs | Self::BackupCatchUp | Self::BoundedClaims => 5,
            Self::MetadataFormat7
            | Self::DeadJobs
            | Self::OffsetChecksums
            | Self::AllProducersSent
            | Self::HeldDefaults => 6,
        })
    }
}

impl FeatureLevel {
    /// The level of the first release, and of every cluster until it is raised.
    pub const FIRST: Self = Self(1);
    /// The lowest level at which a broker serves. Below it, a broker only takes part in the metadata quorum.
    pub const LOWEST_SERVING: Self = Self(5);
    /// The highest level that this build supports.
    pub const LATEST: Self = Self(6);

    /// The number itself.
    pub const fn get(self) -> u32 {
        self.0
    }

    /// Whether `feature` may be written or sent at this level.
    pub const fn allows(self, feature: Feature) -> bool {
        self.0 >= feature.level().0
    }
}

impl Default for FeatureLevel {
    fn default() -> Self {
        Self::FIRST
    }
}

impl fmt::Display for FeatureLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

/// A level that threads share and that only rises.
#[derive(Debug)]
pub struct AtomicLevel(AtomicU32);

impl AtomicLevel {
    /// Starts at `level`.
    pub fn new(level: FeatureLevel) -> Self {
        Self(AtomicU32::new(level.0))
    }

    /// The current level.
    pub fn get(&self) -> FeatureLevel {
        FeatureLevel(self.0.load(Ordering::Acquire))
    }

    /// Raises the level. A lower `level` has no effect.
    pub fn raise(&self, level: FeatureLevel) {
        self.0.fetch_max(level.0, Ordering::AcqRel);
    }
}

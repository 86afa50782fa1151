//! One consumer group whose coordinator assigns the partitions, as a pure state machine. Takes requests, the time and
//! write results; returns responses and writes to perform. Members keep reading the partitions that do not move.
//!
//! ```text
//!  members, subscriptions, partitions ──assign─────► target            the desired assignment
//!  target, unowned partitions ──────────reconcile──► assigned, epoch   sent to the member once it is durable
//!  the member has applied that epoch ──────────────► confirmed         revoked partitions are free for their new owner
//! ```
//!
//! Members of three protocols can share a group. Each protocol has a module that translates its requests into these
//! steps: `heartbeat` for native (gRPC) members, `consumer` for KIP-848 and `classic` for Kafka's classic protocol.
//!
//! Invariants:
//! * No partition has two owners. A member owns its assigned partitions. It also owns its revoked partitions until it
//!   confirms their release or its session expires.
//! * A member gets a new assignment only after it has confirmed the previous one, so an old heartbeat cannot confirm a
//!   newer assignment.
//! * An assignment is sent only after it is durable. A coordinator that reloads the group therefore knows everything
//!   that its members may know.
//! * A member of a Kafka protocol gets a successful response only after the changes of its request are durable, because
//!   it does not repeat them.
//!
//! The group is one record, so every change is atomic, but costs time and bytes in proportion to the group's size. That
//! limits a group to about 40,000 partitions.

mod assign;
mod classic;
mod commit;
mod consumer;
mod deliver;
mod describe;
mod error;
mod heartbeat;
mod member;
mod membership;
mod memory;
mod migrate;
mod new_matches;
mod numbering;
mod range;
mod reconcile;
mod stored;
#[cfg(test)]
pub(crate) mod tests;
mod timeouts;
mod topic_names;

pub use consumer::{ConsumerHeartbeat, ConsumerUpdate, ServerAssignor};
pub use describe::{ConsumerDescription, ConsumerGroupDescription};
pub use error::NativeError;
pub use heartbeat::{AssignmentUpdate, NativeHeartbeat};
pub(crate) use member::{ConsumerState, NativeMember, Protocol};
pub use member::{OwnedPartitions, Profile};
pub(crate) use stored::{StoredGroup, StoredMember};
pub use topic_names::TopicNames;

use crate::group::{Effect, GroupOptions, Waiter};
use cairn_base::{
    clock::Monotonic,
    ids::{MetadataIndex, TopicId, TopicPartition},
};
use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    time::Duration,
};

/// Maximum number of topics in one native member's subscription.
pub(crate) const TOPICS_MAX: usize = 1000;

/// Metadata of a subscribed topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TopicInfo {
    /// The topic name.
    pub(crate) name: String,
    /// The partition count.
    pub(crate) partitions: u32,
    /// Whether the topic is internal. Native members get no partitions of such a topic.
    pub(crate) is_internal: bool,
}

/// The topics that a group's members subscribe to.
pub(crate) type Catalog = BTreeMap<TopicId, TopicInfo>;

/// Resolves a topic name to its id and partition count.
pub(crate) type Lookup<'a> = &'a dyn Fn(&str) -> Option<(TopicId, u32)>;

/// What a group needs from the cluster's metadata.
#[derive(Clone, Copy)]
pub(crate) struct Cluster<'a> {
    /// The metadata's version. A group looks up its topics again only when this changes.
    pub(crate) index: MetadataIndex,
    pub(crate) lookup: Lookup<'a>,
    pub(crate) is_internal: &'a dyn Fn(&str) -> bool,
    /// The session timeout of this group's KIP-848 members.
    pub(crate) session_timeout: Duration,
    /// The heartbeat interval of this group's KIP-848 members.
    pub(crate) heartbeat_interval: Duration,
}

/// An action for the caller to perform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum NativeEffect {
    /// Respond to a native member's heartbeat.
    Respond(Waiter, Result<AssignmentUpdate, NativeError>),
    /// Respond to a KIP-848 member's heartbeat.
    Consumer(Waiter, Result<ConsumerUpdate, NativeError>),
    /// Perform an effect of the classic protocol.
    Classic(Effect),
    /// Write the group's current state, then call [`NativeGroup::on_written`] with this version.
    Write(u64),
}

/// The state machine of one group. See the module documentation.
#[derive(Clone, Debug)]
pub(crate) struct NativeGroup {
    options: GroupOptions,
    /// Increases when the members, their subscriptions or the topics change. 0 if the group has never had a member.
    epoch: i32,
    /// The highest epoch of any member of a Kafka protocol, or 0 if there has been none. Those members share this counter,
    /// because their clients reuse member ids, and a commit from an earlier incarnation must be stale.
    last_member_epoch: i32,
    members: BTreeMap<String, NativeMember>,
    /// Each member's [`NativeMember::scheduled`] deadline.
    deadlines: BTreeSet<(Monotonic, String)>,
    /// Member ids that were issued to classic clients that have not joined yet, each with its deadline. Not stored.
    issued_ids: BTreeMap<String, Monotonic>,
    /// The subscribed topics as of the last lookup. `None` until the first lookup after loading.
    catalog: Option<Catalog>,
    /// The version of the metadata in the last lookup.
    catalog_index: Option<MetadataIndex>,
    /// Names of the topics in the catalog, and of all topics in which a member owns a partition.
    names: BTreeMap<TopicId, String>,
    /// New topics that stay out of the catalog until all patterns have matched them, each with its deadline. Not stored.
    deferred_topics: BTreeMap<String, Monotonic>,
    /// See [`NativeGroup::memory_bytes`].
    member_bytes: usize,
    /// Increases with each change that must be written.
    version: u64,
    /// The latest durable version.
    durable_version: u64,
    /// The version whose write is in flight.
    writing: Option<u64>,
    /// The end of the pause after a large write.
    next_write_at: Option<Monotonic>,
    /// Responses to members of Kafka's protocols, each with the version that must be durable before it is sent.
    held: Vec<(u64, NativeEffect)>,
}

impl NativeGroup {
    /// Creates an empty group.
    pub(crate) fn new(options: GroupOptions) -> Self {
        Self {
            options,
            epoch: 0,
            last_member_epoch: 0,
            members: BTreeMap::new(),
            deadlines: BTreeSet::new(),
            issued_ids: BTreeMap::new(),
            catalog: None,
            catalog_index: None,
            names: BTreeMap::new(),
            deferred_topics: BTreeMap::new(),
            member_bytes: 0,
            version: 0,
            durable_version: 0,
            writing: None,
            next_write_at: None,
            held: Vec::new(),
        }
    }

    /// Whether the group has no members.
    pub(crate) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Returns the number of members.
    pub(crate) fn member_count(&self) -> usize {
        self.members.len()
    }

    /// Returns the group epoch, which is 0 if the group has never had a member.
    pub(crate) fn epoch(&self) -> i32 {
        self.epoch
    }

    /// Returns the topics that the members subscribe to. A topic appears once for each distinct subscription.
    pub(crate) fn topics(&self) -> impl Iterator<Item = &String> {
        let mut seen = HashSet::new();
        self.members
            .values()
            .filter(move |member| seen.insert(member.subscription()))
            .flat_map(NativeMember::topics)
    }

    /// Like [`Self::topics`], with the topics in which a member still owns a partition.
    pub(crate) fn topics_being_read(&self) -> impl Iterator<Item = &String> {
        self.topics().chain(self.names.values())
    }

    /// Pairs each partition with the name of its topic.
    fn named(&self, partitions: impl Iterator<Item = TopicPartition>) -> Vec<(String, TopicPartition)> {
        partitions
            .filter_map(|partition| Some((self.names.get(&partition.topic)?.clone(), partition)))
            .collect()
    }
}

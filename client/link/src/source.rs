//! What the link needs from a cluster, whatever its protocol. The link also reads its own copies through this trait.

pub(crate) mod cairn;
pub(crate) mod kafka;

use crate::error::{LinkError, only};
use cairn::CairnSource;
use cairn_client::{Acl, link::SourceBatches};
use cairn_link_state::{Committed, SourceKind};
use cairn_mirror::{Side, settings::Settings};
use futures_util::future::LocalBoxFuture;
use kafka::KafkaSource;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// How many topics or groups the link looks up at the same time.
pub(crate) const CONCURRENT_REQUESTS: usize = 16;

pub(crate) type Reply<'a, T> = LocalBoxFuture<'a, Result<T, LinkError>>;
/// One result for each item of the request, in its order.
pub(crate) type Replies<'a, T> = LocalBoxFuture<'a, Vec<Result<T, LinkError>>>;

/// A link's source.
pub struct Origin(pub(crate) Cluster);

pub(crate) enum Cluster {
    Kafka(KafkaSource),
    Cairn(CairnSource),
}

impl Origin {
    /// A cluster that the link reads over Kafka's protocol.
    pub fn kafka(client: cairn_kafka_client::Client) -> Self {
        Self(Cluster::Kafka(KafkaSource { client }))
    }

    /// A Cairn cluster. `username` is the client's, if it logs in with a password.
    pub fn cairn(client: cairn_client::Client, username: Option<String>) -> Self {
        Self(Cluster::Cairn(CairnSource { client, side: Side::Source, username }))
    }

    /// Returns the source for a cutover, which must not read the ends of a deposed leader.
    pub(crate) fn confirming_leaders(&self) -> Self {
        match &self.0 {
            Cluster::Kafka(source) => Self::kafka(source.client.confirming_leaders()),
            Cluster::Cairn(source) => Self::cairn(source.client.clone(), source.username.clone()),
        }
    }

    pub(crate) fn reader(&self) -> &dyn Source {
        match &self.0 {
            Cluster::Kafka(source) => source,
            Cluster::Cairn(source) => source,
        }
    }
}

/// A topic of one cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Topic {
    pub(crate) name: String,
    /// Empty if the cluster has no topic ids.
    pub(crate) id: String,
    /// The broker that leads each partition.
    pub(crate) leaders: Vec<Option<i64>>,
    /// The settings that a copy gets.
    pub(crate) settings: Settings,
}

impl Topic {
    pub(crate) fn partitions(&self) -> u32 {
        u32::try_from(self.leaders.len()).unwrap_or(u32::MAX)
    }

    pub(crate) fn leader(&self, partition: u32) -> Option<i64> {
        self.leaders.get(partition as usize).copied().flatten()
    }
}

/// A bound of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bound {
    /// The log start.
    Start,
    /// The last stable offset.
    Stable,
    /// The high watermark.
    End,
}

/// Where the highest leader epoch up to a requested one ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EpochEnd {
    pub(crate) epoch: i32,
    pub(crate) end: i64,
}

/// Where to read one partition. The fetch fails if the topic has another id.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Wanted<'a> {
    pub(crate) topic: &'a Topic,
    pub(crate) partition: u32,
    pub(crate) offset: i64,
}

/// What a `read_committed` fetch returned for one partition.
#[derive(Clone, Debug, Default)]
pub(crate) struct Fetched {
    /// Whole batches, with markers and aborted ones. The first may begin before the requested offset.
    pub(crate) batches: SourceBatches,
    pub(crate) start: i64,
    pub(crate) stable: i64,
    /// The epoch of the leader that responded.
    pub(crate) leader_epoch: i32,
}

/// What a group's members read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Members {
    pub(crate) topics: BTreeSet<String>,
    /// Whether the topics of some member are unknown.
    pub(crate) has_unknown: bool,
}

/// A cluster's ACLs.
#[derive(Clone, Debug, Default)]
pub(crate) struct Acls {
    pub(crate) acls: BTreeSet<Acl>,
    /// Describes the ACLs that Cairn cannot represent.
    pub(crate) unknown: Vec<String>,
    /// Whether the cluster denies what its ACLs deny.
    pub(crate) is_enforced: bool,
}

/// A cluster. Every call is safe to cancel and to repeat.
pub(crate) trait Source {
    fn kind(&self) -> SourceKind;

    /// The side that errors name.
    fn side(&self) -> Side;

    fn cluster_id(&self) -> Reply<'_, String>;

    /// Lists the topics, and whether each is internal.
    fn topic_names(&self) -> Reply<'_, BTreeMap<String, bool>>;

    /// Describes topics. `None` means that the topic does not exist.
    fn describe<'a>(&'a self, names: &'a [String]) -> Replies<'a, Option<Topic>>;

    /// Prepares requests for many topics. A Kafka client has their leaders from [`describe`](Self::describe).
    fn load_routes<'a>(&'a self, _names: &'a [String]) -> LocalBoxFuture<'a, ()> {
        Box::pin(async {})
    }

    /// Makes the next requests go to the topic's current leaders. For Kafka, [`Origin::confirming_leaders`] does that instead.
    fn sync_leaders<'a>(&'a self, _topic: &'a str) -> Reply<'a, ()> {
        Box::pin(async { Ok(()) })
    }

    fn offsets<'a>(&'a self, topic: &'a str, partitions: Vec<u32>, bound: Bound) -> Reply<'a, Vec<i64>>;

    /// Returns the epoch of the leader that the next requests go to.
    fn leader_epoch<'a>(&'a self, topic: &'a str, partition: u32) -> Reply<'a, i32>;

    /// Returns `None` if the leader cannot tell.
    fn epoch_end<'a>(&'a self, topic: &'a str, partition: u32, epoch: i32) -> Reply<'a, Option<EpochEnd>>;

    /// Fetches about `bytes_max`, and waits up to `wait` for the first batch. A partition can be `None` or empty because others
    /// have filled the response, or `None` after the pause that a quota has demanded.
    fn fetch<'a>(
        &'a self,
        wanted: &'a [Wanted<'a>],
        bytes_max: usize,
        wait: Duration,
    ) -> Replies<'a, Option<Fetched>>;

    fn groups(&self) -> Reply<'_, Vec<String>>;

    /// With `is_final`, the call fails while an open transaction may still change the offsets, if the cluster can tell.
    fn group_offsets<'a>(&'a self, group: &'a str, is_final: bool) -> Reply<'a, Vec<Committed>>;

    /// Fails if the user may not commit the group's offsets in the topic. Changes nothing.
    fn check_commit<'a>(&'a self, group: &'a str, topic: &'a str) -> Reply<'a, ()>;

    fn members<'a>(&'a self, group: &'a str) -> Reply<'a, Members>;

    /// Fails if the cluster has no authorizer.
    fn acls(&self) -> Reply<'_, Acls>;

    /// Fails if the cluster reports that the user may not add or remove this ACL. Changes nothing.
    fn check_acl_change<'a>(&'a self, acl: &'a Acl) -> Reply<'a, ()>;

    /// Adds ACLs, and waits until the brokers apply them.
    fn add_acls<'a>(&'a self, acls: &'a [Acl]) -> Reply<'a, ()>;

    /// Removes exactly these ACLs, and waits until the brokers apply that.
    fn remove_acls<'a>(&'a self, acls: &'a [Acl]) -> Reply<'a, ()>;
}

/// Describes one topic.
pub(crate) async fn describe_one(source: &dyn Source, name: &str) -> Result<Option<Topic>, LinkError> {
    only(source.describe(&[name.to_owned()]).await, source.side())?
}

/// Looks up one bound of all partitions of a topic.
pub(crate) async fn bounds(source: &dyn Source, topic: &Topic, bound: Bound) -> Result<Vec<i64>, LinkError> {
    // The lookup would wait for a leader.
    if let Some(partition) = topic.leaders.iter().position(Option::is_none) {
        return Err(LinkError::unavailable(
            source.side(),
            format!("{}/{partition} has no leader", topic.name),
        ));
    }
    source.offsets(&topic.name, (0..topic.partitions()).collect(), bound).await
}

/// Looks up one bound of one partition.
pub(crate) async fn bound_of(
    source: &dyn Source,
    topic: &str,
    partition: u32,
    bound: Bound,
) -> Result<i64, LinkError> {
    only(source.offsets(topic, vec![partition], bound).await?, source.side())
}

/// Fetches from one partition, without waiting for new records. A quota only delays the result.
pub(crate) async fn fetch_one(
    source: &dyn Source,
    wanted: Wanted<'_>,
    bytes_max: usize,
) -> Result<Fetched, LinkError> {
    let wanted = [wanted];
    loop {
        match only(source.fetch(&wanted, bytes_max, Duration::ZERO).await, source.side())?? {
            Some(fetched) => return Ok(fetched),
            None if source.kind() == SourceKind::Kafka => {}
            None => return Err(LinkError::unavailable(source.side(), "the response is empty")),
        }
    }
}

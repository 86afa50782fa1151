//! Names a partition for an import or a fetch, finds its leader, and classifies the leader's errors.

use crate::{
    client_core::Core,
    connection::{CallError, StreamSlot, Traffic},
    retry::{code_of, is_retryable},
    routing::{RouteError, TopicRoute},
};
use bytes::Bytes;
use cairn_proto::v1::{CurrentLeader, ErrorCode};
use std::{collections::BTreeMap, sync::Arc};

/// A partition of one incarnation of a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Partition {
    /// The topic's name.
    pub topic: String,
    /// The topic's id, as a hyphenated UUID.
    pub topic_id: String,
    /// The partition number.
    pub partition: u32,
}

impl Partition {
    /// Names a partition of the topic that has this name and id.
    pub fn new(topic: impl Into<String>, topic_id: impl Into<String>, partition: u32) -> Self {
        Self { topic: topic.into(), topic_id: topic_id.into(), partition }
    }
}

/// Why the import or the fetch of one partition failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PartitionError {
    /// An import expected another log end, and appended nothing. An earlier attempt or another process has imported batches, or
    /// the cluster has lost its last ones. Continue at `end_offset`.
    #[error("the partition ends at offset {end_offset}: continue there")]
    Conflict {
        /// The committed log end.
        end_offset: i64,
    },
    /// An import's topic is promoted, belongs to another link, or was never linked.
    #[error("{0}")]
    NotLinked(String),
    /// A fetch's offset lies outside the log.
    #[error(
        "the offset is outside the log, which has the offsets {log_start} to {high_watermark} (exclusive)"
    )]
    OutOfRange {
        /// The first offset of the log.
        log_start: i64,
        /// The end of the committed records.
        high_watermark: i64,
    },
    /// The log no longer has a fetch's [`last_epoch`](super::Fetch::last_epoch) before its offset.
    /// [`OffsetAt::EpochEnd`](crate::OffsetAt::EpochEnd) finds where it diverges.
    #[error("{0}")]
    Truncated(String),
    /// The topic was deleted, or recreated with another id.
    #[error("the topic {topic:?} was deleted or recreated")]
    UnknownTopic {
        /// The topic's name.
        topic: String,
    },
    /// The request may succeed later. An import may have appended some or all of its batches, which its repetition then
    /// reports as a [`Conflict`](Self::Conflict).
    #[error("{0}")]
    Unavailable(String),
    /// The broker rejected the request, and would reject it again.
    #[error("rejected by the broker ({code}): {reason}")]
    Rejected {
        /// The kind of rejection.
        code: ErrorCode,
        /// The broker's error message.
        reason: String,
    },
    /// The client is closed.
    #[error("the client is closed")]
    Closed,
}

impl PartitionError {
    /// Whether the same request is safe to repeat and may succeed. Wait a moment before repeating it.
    #[must_use]
    pub fn retryable(&self) -> bool {
        matches!(self, Self::Unavailable(_))
    }

    pub(super) fn rejected(code: ErrorCode, reason: String) -> Self {
        Self::Rejected { code, reason }
    }

    /// Converts the failure of a whole call. A broker that does not respond may have lost its leaderships.
    pub(super) fn of_call(core: &Core, error: CallError) -> Self {
        match error {
            CallError::Rejected(code, reason) => Self::rejected(code, reason),
            CallError::NotSent(reason) | CallError::OutcomeUnknown(reason) => {
                core.routing.refresh(None);
                Self::Unavailable(reason)
            }
        }
    }
}

/// One request's partition at its leader.
#[derive(Clone, Debug)]
pub(super) struct Target {
    /// The request's position in the caller's list.
    pub(super) index: usize,
    pub(super) topic_id: Bytes,
    pub(super) partition: u32,
    pub(super) leader_epoch: i32,
}

impl Target {
    /// Converts an error that imports and fetches have in common, and corrects the route if it may be stale.
    pub(super) fn error(
        &self,
        core: &Core,
        code: i32,
        reason: String,
        leader: Option<&CurrentLeader>,
    ) -> PartitionError {
        if let Some(leader) = leader {
            core.routing.apply_leader_hint(&self.topic_id, self.partition, leader);
        }
        match code_of(code) {
            ErrorCode::UnknownTopicOrPartition
            | ErrorCode::NotLeader
            | ErrorCode::FencedLeaderEpoch
            | ErrorCode::StorageFailed => {
                core.routing.refresh(None);
                PartitionError::Unavailable(reason)
            }
            ErrorCode::Unknown | ErrorCode::OutcomeUnknown | ErrorCode::NotEnoughReplicasAfterAppend => {
                PartitionError::Unavailable(reason)
            }
            code if is_retryable(code) => PartitionError::Unavailable(reason),
            code => PartitionError::rejected(code, reason),
        }
    }
}

/// The requests of one call, by the broker that serves them.
#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) by_leader: BTreeMap<u32, Vec<Target>>,
    /// The positions of the requests that cannot be sent.
    pub(super) failed: Vec<(usize, PartitionError)>,
}

impl Plan {
    pub(super) async fn new(core: &Core, partitions: Vec<&Partition>) -> Self {
        let mut by_topic: BTreeMap<(&str, &str), Vec<(usize, u32)>> = BTreeMap::new();
        for (index, Partition { topic, topic_id, partition }) in partitions.into_iter().enumerate() {
            by_topic.entry((topic.as_str(), topic_id.as_str())).or_default().push((index, *partition));
        }
        let mut plan = Self::default();
        for ((topic, topic_id), requests) in by_topic {
            let last = requests.iter().map(|(_, partition)| *partition).max();
            let found = route(core, topic, topic_id, last).await;
            for (index, partition) in requests {
                match found.clone().and_then(|route| target(&route, index, partition)) {
                    Ok((leader, target)) => plan.by_leader.entry(leader).or_default().push(target),
                    Err(error) => plan.failed.push((index, error)),
                }
            }
        }
        plan
    }
}

fn target(route: &TopicRoute, index: usize, partition: u32) -> Result<(u32, Target), PartitionError> {
    let name = &route.name;
    let known = route.partition(partition).ok_or_else(|| {
        let reason = format!("the topic {name:?} has no partition {partition}: add it first");
        PartitionError::rejected(ErrorCode::UnknownTopicOrPartition, reason)
    })?;
    let no_leader = || PartitionError::Unavailable(format!("{name}/{partition} currently has no leader"));
    let target =
        Target { index, topic_id: route.topic_id.clone(), partition, leader_epoch: known.leader_epoch };
    Ok((known.leader.ok_or_else(no_leader)?, target))
}

/// Returns the route of the topic with this name and id. It is refreshed before the id is reported as unknown.
pub(super) async fn route(
    core: &Core,
    topic: &str,
    topic_id: &str,
    partition: Option<u32>,
) -> Result<Arc<TopicRoute>, PartitionError> {
    let wanted = uuid::Uuid::try_parse(topic_id).ok();
    let has_id = |route: &TopicRoute| wanted.is_some_and(|id| id.as_bytes()[..] == route.topic_id[..]);
    let mut found = core.route_to(topic, partition).await;
    if found.as_ref().is_ok_and(|route| !has_id(route)) {
        core.routing.refresh_topic(topic, 0, core.options.request_timeout).await;
        found = core.route_to(topic, partition).await;
    }
    match found {
        Ok(route) if has_id(&route) => Ok(route),
        Ok(_) | Err(RouteError::Missing) => Err(PartitionError::UnknownTopic { topic: topic.to_owned() }),
        Err(RouteError::Denied(reason)) => Err(PartitionError::rejected(ErrorCode::NotAuthorized, reason)),
        Err(RouteError::Unreachable(reason)) => Err(PartitionError::Unavailable(reason)),
        Err(RouteError::Closed) => Err(PartitionError::Closed),
    }
}

/// Returns a broker's address, and a connection for batches.
pub(super) fn connect(
    core: &Core,
    broker: u32,
    traffic: Traffic,
) -> Result<(Arc<str>, StreamSlot), CallError> {
    let address = core.routing.table().address(broker).cloned();
    let address = address.ok_or_else(|| CallError::NotSent(format!("broker {broker} has no address")))?;
    let slot = core.connections.stream_slot(Some(broker), &address, traffic);
    Ok((address, slot.map_err(|error| CallError::NotSent(error.to_string()))?))
}

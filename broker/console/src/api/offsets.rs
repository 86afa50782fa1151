//! A group's committed offsets: their lag, commits, resets and deletion.

use crate::{
    body::JsonBody,
    caller::Caller,
    methods::{COMMIT_OFFSETS, DELETE_OFFSETS, GET_LAG},
    problem::{Problem, Result},
    reader::{Bounds, Start, leader},
};
use axum::{
    Json,
    extract::{Path, Query},
    http::StatusCode,
};
use cairn_proto::{
    internal_v1 as internal,
    v1::{self, ErrorCode},
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use utoipa::{IntoParams, ToSchema};

/// The fields after `committed` are null if the partition's leader did not respond.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct CommittedOffset {
    pub(crate) topic: String,
    pub(crate) partition: u32,
    /// The next offset to read.
    pub(crate) committed: i64,
    pub(crate) log_start_offset: Option<i64>,
    pub(crate) high_watermark: Option<i64>,
    /// The number of unread offsets.
    pub(crate) lag: Option<u64>,
    /// The age of the oldest unread record.
    pub(crate) lag_ms: Option<u64>,
}

/// Has either `offsets` or `reset`.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct OffsetsChange {
    pub(crate) offsets: Option<Vec<NewOffset>>,
    pub(crate) reset: Option<Reset>,
    /// Returns the changes without making them.
    #[serde(default)]
    pub(crate) dry_run: bool,
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewOffset {
    topic: String,
    partition: u32,
    /// The next offset to read.
    #[schema(minimum = 0)]
    offset: i64,
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Reset {
    /// `beginning`, `end`, an offset, `+N` or `-N` from the committed offset, a time, or an age such as `2h`. A position outside
    /// the log becomes its start or end.
    pub(crate) to: String,
    /// The default is every topic in which the group has an offset.
    #[serde(default)]
    pub(crate) topics: Vec<String>,
}

#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct ChangedOffset {
    pub(crate) topic: String,
    pub(crate) partition: u32,
    /// The offset that was committed before.
    pub(crate) previous: Option<i64>,
    pub(crate) offset: i64,
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct TopicQuery {
    /// The topic whose offsets to delete.
    topic: String,
}

/// Committed offsets by topic and partition.
type Committed = BTreeMap<String, BTreeMap<u32, i64>>;

/// Returns the offset that a reset selects in one partition. `found` is the offset at the position, if it needs only the log.
fn reset_offset(start: &Start, previous: Option<i64>, (bounds, found): (Bounds, i64)) -> Result<i64> {
    let requested = match (start, previous) {
        (Start::Relative(distance), Some(previous)) => previous.saturating_add(*distance),
        (Start::Relative(_), None) => {
            return Err(Problem::invalid("+N and -N need a committed offset in every partition"));
        }
        (Start::Group(_), _) => return Err(Problem::invalid("a group cannot be reset to another group")),
        _ => found,
    };
    Ok(requested.clamp(bounds.start, bounds.end))
}

impl Caller {
    async fn plan_reset(&self, reset: Reset, committed: &Committed) -> Result<Vec<NewOffset>> {
        let start = Start::parse(&reset.to, self.backend.now_ms())?;
        let topics: BTreeSet<String> = if reset.topics.is_empty() {
            committed.keys().cloned().collect()
        } else {
            reset.topics.into_iter().collect()
        };
        let mut offsets = Vec::new();
        for topic in topics {
            let partitions: Vec<u32> =
                self.routing(&topic).await?.partitions.iter().map(|found| found.partition).collect();
            for (partition, located) in (0..).zip(self.locate(&topic, &partitions, &start).await?) {
                let previous = committed.get(&topic).and_then(|offsets| offsets.get(&partition));
                let offset = reset_offset(&start, previous.copied(), located)?;
                offsets.push(NewOffset { topic: topic.clone(), partition, offset });
            }
        }
        Ok(offsets)
    }

    /// Checks what a commit would, so that a dry run fails in the same way.
    async fn check_offsets(&self, offsets: &[NewOffset]) -> Result<()> {
        let mut last_partitions = BTreeMap::new();
        for NewOffset { topic, partition, offset } in offsets {
            if *offset < 0 {
                return Err(Problem::invalid("an offset must be 0 or greater"));
            }
            let last = last_partitions.entry(topic).or_default();
            *last = (*partition).max(*last);
        }
        for (topic, partition) in last_partitions {
            if let Some(problem) =
                leader(&self.routing(topic).await?, partition).err().filter(|problem| !problem.retryable)
            {
                return Err(problem);
            }
        }
        Ok(())
    }

    pub(crate) async fn change_offsets(
        &self,
        group: &str,
        change: OffsetsChange,
    ) -> Result<Vec<ChangedOffset>> {
        let described = match self.describe_group(group).await {
            Err(problem) if problem.is(ErrorCode::UnknownGroup) => v1::DescribeGroupResponse::default(),
            described => described?,
        };
        if !described.members.is_empty() {
            return Err(Problem::new(
                ErrorCode::GroupNotEmpty,
                "the group has members: stop its consumers first",
            ));
        }
        let mut committed = Committed::new();
        for entry in described.offsets {
            committed.entry(entry.topic).or_default().insert(entry.partition, entry.offset);
        }
        let offsets = match (change.offsets, change.reset) {
            (Some(offsets), None) => self.check_offsets(&offsets).await.map(|()| offsets)?,
            (None, Some(reset)) => self.plan_reset(reset, &committed).await?,
            _ => return Err(Problem::invalid("the body needs either offsets or reset")),
        };
        if offsets.is_empty() {
            return Err(Problem::invalid("there is nothing to change: name at least one topic"));
        }
        if !change.dry_run {
            let to_commit = |new: &NewOffset| v1::OffsetToCommit {
                topic: new.topic.clone(),
                partition: new.partition,
                offset: new.offset,
                leader_epoch: -1,
                ..Default::default()
            };
            let offsets = offsets.iter().map(to_commit).collect();
            let request = v1::CommitOffsetsRequest { group: group.into(), offsets, ..Default::default() };
            for rejected in self.call_coordinator(group, COMMIT_OFFSETS, request).await?.refused {
                Problem::check(rejected.error, &rejected.message)?;
            }
        }
        let changed = |NewOffset { topic, partition, offset }| {
            let previous = committed.get(&topic).and_then(|offsets| offsets.get(&partition)).copied();
            ChangedOffset { topic, partition, previous, offset }
        };
        Ok(offsets.into_iter().map(changed).collect())
    }
}

/// List a group's offsets and lag
#[utoipa::path(get, path = "/groups/{group}/offsets",
    responses((status = 200, description = "The committed offsets, by topic and partition.", body = Vec<CommittedOffset>)))]
pub(crate) async fn list_offsets(
    caller: Caller,
    Path(group): Path<String>,
) -> Result<Json<Vec<CommittedOffset>>> {
    let described = caller.describe_group(&group).await?;
    let request = internal::GroupLagRequest { groups: vec![group] };
    let lags = caller.call_at(described.coordinator, GET_LAG, request).await?.lags.into_iter();
    let lags: BTreeMap<_, _> =
        lags.filter_map(|lag| Some(((lag.topic, lag.partition), lag.measured?))).collect();
    let offset = |entry: v1::FetchedOffset| {
        let lag = lags.get(&(entry.topic.clone(), entry.partition));
        CommittedOffset {
            topic: entry.topic,
            partition: entry.partition,
            committed: lag.map_or(entry.offset, |lag| lag.committed),
            log_start_offset: lag.map(|lag| lag.log_start),
            high_watermark: lag.map(|lag| lag.high_watermark),
            lag: lag.map(|lag| lag.records),
            lag_ms: lag.and_then(|lag| lag.age_ms),
        }
    };
    Ok(Json(described.offsets.into_iter().map(offset).collect()))
}

/// Commit or reset a group's offsets
///
/// The group must have no members. It is created if it does not exist. All offsets change, or none.
#[utoipa::path(put, path = "/groups/{group}/offsets", request_body = OffsetsChange,
    responses((status = 200, description = "The changes.", body = Vec<ChangedOffset>)))]
pub(super) async fn set_offsets(
    caller: Caller,
    Path(group): Path<String>,
    JsonBody(change, _memory): JsonBody<OffsetsChange>,
) -> Result<Json<Vec<ChangedOffset>>> {
    caller.change_offsets(&group, change).await.map(Json)
}

/// Delete a group's offsets in one topic
#[utoipa::path(delete, path = "/groups/{group}/offsets", params(TopicQuery),
    responses((status = 204, description = "The group has no offsets in the topic now.")))]
pub(super) async fn delete_offsets(
    caller: Caller,
    Path(group): Path<String>,
    Query(TopicQuery { topic }): Query<TopicQuery>,
) -> Result<StatusCode> {
    let offsets = caller.describe_group(&group).await?.offsets;
    let partitions =
        offsets.iter().filter(|entry| entry.topic == topic).map(|entry| entry.partition).collect();
    let request = v1::DeleteOffsetsRequest {
        group: group.clone(),
        topics: vec![v1::TopicPartitions { topic, partitions }],
    };
    match caller.call_coordinator(&group, DELETE_OFFSETS, request).await?.kept.is_empty() {
        true => Ok(StatusCode::NO_CONTENT),
        false => {
            Err(Problem::new(ErrorCode::GroupNotEmpty, "members subscribe to the topic: stop them first"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reset_stays_within_the_log() {
        let reset = |start, previous, found| {
            reset_offset(&start, previous, (Bounds { start: 10, end: 20 }, found)).ok()
        };
        assert_eq!(
            [reset(Start::Offset(5), None, 5), reset(Start::Offset(25), None, 25)],
            [Some(10), Some(20)]
        );
        assert_eq!(reset(Start::Relative(-3), Some(15), 20), Some(12));
        assert_eq!(reset(Start::Relative(i64::MAX), Some(15), 20), Some(20));
        assert_eq!(reset(Start::Relative(1), None, 20), None);
    }
}

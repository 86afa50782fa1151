//! A group's committed offsets: their lag, commits, resets and deletion.

use super::groups::has_lag;
use crate::{
    body::JsonBody,
    caller::Caller,
    methods::{COMMIT_OFFSETS, DELETE_OFFSETS, GET_LAG},
    problem::{Problem, Result},
    reader::{invalid_position, leader},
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
use cairn_values::reset::{self, Rejection, Target};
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
    /// The number of unread offsets. Null if `committed` is beyond `high_watermark`.
    pub(crate) lag: Option<u64>,
    /// The age of the oldest unread record.
    pub(crate) lag_ms: Option<u64>,
}

impl CommittedOffset {
    pub(crate) fn is_beyond_end(&self) -> bool {
        self.high_watermark.is_some_and(|end| self.committed > end)
    }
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

#[derive(Clone, Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewOffset {
    pub(super) topic: String,
    pub(super) partition: u32,
    /// The next offset to read.
    #[schema(minimum = 0)]
    pub(super) offset: i64,
    /// The request fails with 409 unless the group has committed this offset, or none for -1.
    pub(super) expected: Option<i64>,
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Reset {
    /// `beginning`, `end`, an offset, `+N` or `-N` from the committed offset, a time, or an age such as `2h`. A position outside
    /// the log becomes its start or high watermark, and `end` stops before an open transaction. An offset that no partition has
    /// reached is rejected if it looks like a recent time, such as `20260131`. Use `offsets` to commit such an offset.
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

fn rejection_problem(rejection: Rejection<'_>) -> Problem {
    Problem::invalid(match rejection {
        Rejection::NoCommittedOffset { topic, partition } => {
            format!("+N and -N need a committed offset in every partition, and {topic}/{partition} has none")
        }
        Rejection::ProbableTime(probable) => format!(
            "{probable}: for the time, write {}; for the end of the log, write end; to commit exactly this offset, \
             send \"offsets\" instead of \"reset\" to the HTTP API",
            probable.time
        ),
    })
}

impl Caller {
    async fn plan_reset(&self, reset: Reset, committed: &Committed) -> Result<Vec<NewOffset>> {
        if reset.to.starts_with("group:") {
            return Err(Problem::invalid("a group cannot be reset to another group"));
        }
        let now_ms = self.backend.now_ms();
        let target = Target::parse(&reset.to, now_ms).map_err(invalid_position)?;
        let topics: BTreeSet<String> = if reset.topics.is_empty() {
            committed.keys().cloned().collect()
        } else {
            reset.topics.into_iter().collect()
        };
        let mut partitions = Vec::new();
        for topic in &topics {
            partitions.extend(self.offsets_for_reset(topic, target, committed.get(topic)).await?);
        }
        let changes = reset::plan(target, &partitions, now_ms).map_err(rejection_problem)?;
        let offsets = changes.iter().map(|change| NewOffset {
            topic: change.topic.into(),
            partition: change.partition,
            offset: change.to,
            expected: None,
        });
        Ok(offsets.collect())
    }

    /// Checks what a commit would, so that a dry run fails in the same way.
    async fn check_offsets(&self, offsets: &[NewOffset]) -> Result<()> {
        let mut last_partitions = BTreeMap::new();
        for NewOffset { topic, partition, offset, .. } in offsets {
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
        let previous = |new: &NewOffset| committed.get(&new.topic)?.get(&new.partition).copied();
        let has_moved =
            |new: &&NewOffset| new.expected.is_some_and(|expected| expected != previous(new).unwrap_or(-1));
        if let Some(NewOffset { topic, partition, .. }) = offsets.iter().find(has_moved) {
            return Err(Problem::conflict(format!(
                "the group's offset in {topic}/{partition} has moved, so nothing was changed: preview the reset again"
            )));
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
        let changed = |new: NewOffset| ChangedOffset {
            previous: previous(&new),
            topic: new.topic,
            partition: new.partition,
            offset: new.offset,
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
            lag: lag.filter(|lag| has_lag(lag)).map(|lag| lag.records),
            lag_ms: lag.filter(|lag| has_lag(lag)).and_then(|lag| lag.age_ms),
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
    fn probable_time_problem_names_the_time_and_the_exact_commit() {
        let probable = cairn_values::ProbableTime::detect(20_260_131, [4], 1_798_192_800_000).unwrap();
        let Problem { status, detail, .. } = rejection_problem(Rejection::ProbableTime(probable));
        assert_eq!(status, 400);
        assert!(detail.contains("write 2026-01-31") && detail.contains("\"offsets\""), "{detail}");
    }
}

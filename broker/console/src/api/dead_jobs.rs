//! Lists, redrives and discards the dead jobs of a queue.

use crate::{
    body::JsonBody,
    caller::Caller,
    methods::{DISCARD_DEAD_JOBS, LIST_DEAD_JOBS, Method, REDRIVE_DEAD_JOBS},
    problem::{Problem, Result},
};
use axum::{
    Json,
    extract::{Path, Query},
};
use cairn_proto::v1;
use cairn_values::format::counted;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

const LIMIT_DEFAULT: u32 = 50;
const LIMIT_MAX: u32 = 10_000;

#[derive(Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct DeadJobsQuery {
    /// Only the jobs in this topic.
    topic: Option<String>,
    /// Only the jobs in this partition of `topic`.
    partition: Option<u32>,
    /// `next` of the previous page.
    from: Option<String>,
    /// The most jobs to return. The default is 50.
    #[param(minimum = 1, maximum = 10_000)]
    limit: Option<u32>,
}

#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct DeadJobs {
    /// Sorted by topic, partition and offset.
    pub(crate) items: Vec<DeadJob>,
    /// Null on the last page.
    pub(crate) next: Option<String>,
}

#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct DeadJob {
    pub(crate) topic: String,
    pub(crate) partition: u32,
    pub(crate) offset: i64,
    pub(crate) delivery_count: u32,
    pub(crate) cause: DeadJobCause,
}

#[derive(Clone, Copy, Debug, Serialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum DeadJobCause {
    Rejected,
    DeliveryLimit,
}

#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub(super) struct DeadJobSelection {
    /// Only the jobs in this topic.
    topic: Option<String>,
    /// Only the jobs in this partition of `topic`.
    partition: Option<u32>,
    /// Only the jobs at these offsets of `partition`: from 1 to 10,000.
    offsets: Option<Vec<i64>>,
    /// Only counts the jobs.
    dry_run: bool,
    /// Confirms a discard.
    allow_data_loss: bool,
}

#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Redriven {
    /// The jobs that the queue delivers again.
    redriven: u64,
}

#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Discarded {
    /// The jobs that were finished without a delivery.
    discarded: u64,
}

impl DeadJobSelection {
    /// Rejects an empty topic or list, which the broker would take for all jobs.
    fn into_request(self, group: String) -> Result<v1::DeadJobsRequest> {
        if self.topic.as_ref().is_some_and(String::is_empty)
            || self.offsets.as_ref().is_some_and(Vec::is_empty)
        {
            return Err(Problem::invalid(
                "topic and offsets must not be empty: omit them to select all jobs",
            ));
        }
        Ok(v1::DeadJobsRequest {
            group,
            topic: self.topic.unwrap_or_default(),
            partition: self.partition,
            offsets: self.offsets.unwrap_or_default(),
            dry_run: self.dry_run,
            from_letters: false,
            close_letters: None,
        })
    }
}

fn parse_cursor(text: &str) -> Option<v1::QueueOffset> {
    let (topic, rest) = text.split_once(':')?;
    let (partition, offset) = rest.split_once(':')?;
    Some(v1::QueueOffset {
        topic: topic.into(),
        partition: partition.parse().ok()?,
        offset: offset.parse().ok()?,
    })
}

/// Returns the number of jobs. Fails if any partition has, so that a client which checks only the status overlooks none.
fn total(response: &v1::DeadJobsResponse) -> Result<u64> {
    let jobs = response.partitions.iter().map(|result| result.jobs).sum();
    for v1::DeadJobsResult { topic, partition, error, message, .. } in &response.partitions {
        Problem::check(*error, message).map_err(|problem| Problem {
            detail: format!(
                "{topic}/{partition} failed, apart from {}: {}",
                counted(jobs, "other job"),
                problem.detail
            ),
            ..problem
        })?;
    }
    Ok(jobs)
}

async fn change(
    caller: &Caller,
    method: &Method<v1::DeadJobsRequest, v1::DeadJobsResponse>,
    request: v1::DeadJobsRequest,
) -> Result<u64> {
    caller.require_groups()?;
    let group = request.group.clone();
    total(&caller.call_coordinator(&group, method, request).await?)
}

/// List a queue's dead jobs
///
/// A job is dead from its rejection, or the failure of its last delivery, until it is redriven or discarded.
#[utoipa::path(get, path = "/queues/{queue}/dead-jobs", params(DeadJobsQuery),
    responses((status = 200, description = "The jobs in the topics that the caller may describe.", body = DeadJobs)))]
pub(crate) async fn list_dead_jobs(
    caller: Caller,
    Path(name): Path<String>,
    Query(query): Query<DeadJobsQuery>,
) -> Result<Json<DeadJobs>> {
    let limit = query.limit.unwrap_or(LIMIT_DEFAULT);
    if !(1..=LIMIT_MAX).contains(&limit) {
        return Err(Problem::invalid(format!("limit must be from 1 to {LIMIT_MAX}")));
    }
    let invalid = || Problem::invalid("from must be the value of next in the previous page");
    let request = v1::ListDeadJobsRequest {
        group: name.clone(),
        topic: query.topic.unwrap_or_default(),
        partition: query.partition,
        from: query.from.map(|text| parse_cursor(&text).ok_or_else(invalid)).transpose()?,
        limit,
    };
    caller.require_groups()?;
    let page = caller.call_coordinator(&name, LIST_DEAD_JOBS, request).await?;
    let job = |job: v1::DeadJob| DeadJob {
        cause: if job.rejected { DeadJobCause::Rejected } else { DeadJobCause::DeliveryLimit },
        topic: job.topic,
        partition: job.partition,
        offset: job.offset,
        delivery_count: job.delivery_count,
    };
    Ok(Json(DeadJobs {
        items: page.jobs.into_iter().map(job).collect(),
        next: page.next.map(|next| format!("{}:{}:{}", next.topic, next.partition, next.offset)),
    }))
}

/// Redrive a queue's dead jobs
///
/// The queue delivers them again, with new delivery counts. No other reader of their topics is affected. The request is safe to
/// repeat.
#[utoipa::path(post, path = "/queues/{queue}/redrive", request_body = DeadJobSelection,
    responses((status = 200, description = "Every selected job was redriven.", body = Redriven)))]
pub(super) async fn redrive_queue(
    caller: Caller,
    Path(name): Path<String>,
    JsonBody(selection, _memory): JsonBody<DeadJobSelection>,
) -> Result<Json<Redriven>> {
    let redriven = change(&caller, REDRIVE_DEAD_JOBS, selection.into_request(name)?).await?;
    Ok(Json(Redriven { redriven }))
}

/// Discard a queue's dead jobs
///
/// Without `allow_data_loss`, the request changes nothing, and fails with status 409 and the number of selected jobs. A job stays
/// until its dead letter is written.
#[utoipa::path(post, path = "/queues/{queue}/discard", request_body = DeadJobSelection,
    responses((status = 200, description = "The jobs were discarded. Their topics keep the records.", body = Discarded)))]
pub(super) async fn discard_dead_jobs(
    caller: Caller,
    Path(name): Path<String>,
    JsonBody(selection, _memory): JsonBody<DeadJobSelection>,
) -> Result<Json<Discarded>> {
    let needs_consent = !selection.allow_data_loss && !selection.dry_run;
    let mut request = selection.into_request(name)?;
    request.dry_run |= needs_consent;
    let discarded = change(&caller, DISCARD_DEAD_JOBS, request).await?;
    if needs_consent && discarded > 0 {
        // The console's script recognizes this wording, and asks its user.
        return Err(Problem::conflict(format!(
            "the change would delete {}. Nothing was changed: confirm with allow_data_loss",
            counted(discarded, "dead job")
        )));
    }
    Ok(Json(Discarded { discarded }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_failed_partition_fails_the_request() {
        let result = |jobs, error: v1::ErrorCode| v1::DeadJobsResult {
            jobs,
            error: error.into(),
            ..Default::default()
        };
        let mut response = v1::DeadJobsResponse::default();
        response.partitions.extend([result(2, v1::ErrorCode::None), result(3, v1::ErrorCode::None)]);
        assert_eq!(total(&response).ok(), Some(5));
        response.partitions.push(result(0, v1::ErrorCode::TimedOut));
        assert!(total(&response).unwrap_err().detail.contains("5 other jobs"));
    }
}

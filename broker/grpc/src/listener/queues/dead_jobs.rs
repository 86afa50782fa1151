//! The calls that list, redrive and discard a queue's dead jobs.

use super::{Failure, Handler, RECORDS_MAX};
use crate::listener::convert::{self, invalid};
use cairn_access::Operation;
use cairn_base::ids::{Offset, PartitionIndex};
use cairn_coordinator::{
    CoordinatorError,
    groups::DeleteGroupError,
    share::{
        StateError,
        delivery::{Cause, DeadJobAction, Resolution, Run},
    },
};
use cairn_proto::v1::{self, ErrorCode};
use cairn_service::{
    Access, Context, ShareOffset,
    queues::{DeadJobScope, DeadJobsResult},
};
use std::cmp::Ordering;

const PAGE_DEFAULT: usize = 1000;

fn scope(topic: String, partition: Option<u32>) -> Result<DeadJobScope, Failure> {
    if topic.is_empty() && partition.is_some() {
        return Err(invalid("topic", "empty", "the topic of the named partition").into());
    }
    Ok(DeadJobScope { topic: (!topic.is_empty()).then_some(topic), partition: partition.map(PartitionIndex) })
}

fn not_found() -> CoordinatorError {
    CoordinatorError::Delete(DeleteGroupError::NotFound)
}

/// Fails in a cluster without groups, in which the service would first create the offsets topic.
fn admit(handler: &Handler, context: &Context, operation: Operation, group: &str) -> Result<(), Failure> {
    handler.broker().admission().admit(context, Access::group(operation, group))?;
    Ok(handler.broker().view(context)?.has_groups().then_some(()).ok_or_else(not_found)?)
}

pub(super) async fn list(
    handler: &Handler,
    context: &Context,
    v1::ListDeadJobsRequest { group, topic, partition, from, limit }: v1::ListDeadJobsRequest,
) -> Result<v1::ListDeadJobsResponse, Failure> {
    admit(handler, context, Operation::Describe, &group)?;
    let scope = scope(topic, partition)?;
    let limit = match limit as usize {
        0 => PAGE_DEFAULT,
        limit @ ..=RECORDS_MAX => limit,
        limit => return Err(invalid("limit", limit, "at most 10,000").into()),
    };
    let from = from.unwrap_or_default();
    let states = handler.broker().reports().share_offsets(context, &group).await?.ok_or_else(not_found)?;
    let states = states.iter().filter(|state| scope.contains(&state.topic, state.partition.partition));
    let mut jobs: Vec<_> = states.flat_map(|state| jobs_from(state, &from)).take(limit + 1).collect();
    let next = jobs.split_off(limit.min(jobs.len())).pop();
    let next =
        next.map(|job| v1::QueueOffset { topic: job.topic, partition: job.partition, offset: job.offset });
    Ok(v1::ListDeadJobsResponse { jobs, next, ..v1::ListDeadJobsResponse::default() })
}

/// Returns a partition's dead jobs that are still in the log, and do not precede `from`.
fn jobs_from<'a>(
    state: &'a ShareOffset,
    from: &v1::QueueOffset,
) -> impl Iterator<Item = v1::DeadJob> + use<'a> {
    let partition = state.partition.partition.get();
    let log_start = state.lag.map_or(Offset::ZERO, |lag| lag.log_start);
    let runs = match (&state.topic, partition).cmp(&(&from.topic, from.partition)) {
        Ordering::Less => Vec::new(),
        Ordering::Equal => state.snapshot.dead_runs(log_start.max(Offset(from.offset))),
        Ordering::Greater => state.snapshot.dead_runs(log_start),
    };
    runs.into_iter().flat_map(move |Run { offsets, value }| {
        (offsets.start.get()..offsets.end.get()).map(move |offset| v1::DeadJob {
            topic: state.topic.clone(),
            partition,
            offset,
            delivery_count: value.delivery_count.into(),
            rejected: value.cause == Cause::Rejected,
        })
    })
}

pub(super) async fn redrive(
    handler: &Handler,
    context: &Context,
    request: v1::DeadJobsRequest,
) -> Result<v1::DeadJobsResponse, Failure> {
    admit(handler, context, Operation::Read, &request.group)?;
    if let Some(version) = request.close_letters {
        if request.partition.is_none() || request.from_letters || !request.offsets.is_empty() {
            return Err(
                invalid("close_letters", version, "set only with a partition and without offsets").into()
            );
        }
        return resolve(handler, context, request, DeadJobAction::CloseLetters { version }).await;
    }
    let action = match request.from_letters {
        true if request.offsets.is_empty() => {
            return Err(invalid("offsets", "empty", "those that the dead letters name").into());
        }
        true => DeadJobAction::RedriveLetters,
        false => DeadJobAction::Redrive,
    };
    resolve(handler, context, request, action).await
}

pub(super) async fn discard(
    handler: &Handler,
    context: &Context,
    request: v1::DeadJobsRequest,
) -> Result<v1::DeadJobsResponse, Failure> {
    admit(handler, context, Operation::Delete, &request.group)?;
    if request.from_letters {
        return Err(invalid("from_letters", true, "false, except in a redrive").into());
    }
    if let Some(version) = request.close_letters {
        return Err(invalid("close_letters", version, "absent, except in a redrive").into());
    }
    resolve(handler, context, request, DeadJobAction::Discard).await
}

async fn resolve(
    handler: &Handler,
    context: &Context,
    v1::DeadJobsRequest { group, topic, partition, offsets, dry_run, .. }: v1::DeadJobsRequest,
    action: DeadJobAction,
) -> Result<v1::DeadJobsResponse, Failure> {
    if offsets.len() > RECORDS_MAX {
        return Err(invalid("the number of offsets", offsets.len(), "at most 10,000").into());
    }
    if !offsets.is_empty() && partition.is_none() {
        return Err(invalid("partition", "not set", "the partition of the named offsets").into());
    }
    let scope = scope(topic, partition)?;
    let offsets = offsets.into_iter().map(|offset| convert::offset("offset", offset));
    let resolution = Resolution { action, offsets: offsets.collect::<Result<_, _>>()?, is_dry_run: dry_run };
    let results = handler.broker().queues().resolve_dead_jobs(context, &group, &scope, &resolution).await?;
    let partitions = results.into_iter().map(partition_result).collect();
    Ok(v1::DeadJobsResponse { partitions, ..v1::DeadJobsResponse::default() })
}

fn partition_result(DeadJobsResult { topic, partition, jobs, left }: DeadJobsResult) -> v1::DeadJobsResult {
    let failure = jobs.as_ref().err().map(|error| match error {
        StateError::Unavailable(problem) => {
            Failure::new(ErrorCode::OutcomeUnknown, format!("{problem}; repeating the request is safe"))
        }
        error => Failure::new(ErrorCode::InvalidRequest, error.to_string()),
    });
    let failure = failure.or_else(|| left.map(|left| Failure::new(ErrorCode::InvalidRequest, left)));
    let (error, message) = failure.map(Failure::into_fields).unwrap_or_default();
    v1::DeadJobsResult { topic, partition: partition.get(), jobs: jobs.unwrap_or(0), error, message }
}

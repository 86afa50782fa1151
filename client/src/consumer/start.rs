//! Looks up the offset at which a consumer starts in each partition, and converts the errors of such lookups.

use super::LogEnd;
use crate::{
    ConsumeError, Isolation, OffsetAt, StartAt,
    admin::{Lookup, OffsetsError, leader_offsets, query_topics},
    client_core::Core,
    routing::{RouteError, TopicRoute},
};
use futures_util::future::join_all;
use std::{sync::Arc, time::Duration};

/// How long a lookup for several topics may take. After that, each topic is looked up separately, with retries.
pub(super) const COMBINED_LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// A topic's name and some of its partitions.
pub(super) type Selection<'a> = (&'a str, &'a [u32]);

pub(super) fn negative_offset(offset: i64) -> ConsumeError {
    ConsumeError::InvalidOptions(format!("offset {offset} is negative: it must be 0 or greater"))
}

/// Returns the routes of the topics, in order. Requesting them together opens one watch instead of one for each.
pub(super) async fn routes(core: &Core, topics: &[&str]) -> Result<Vec<Arc<TopicRoute>>, ConsumeError> {
    let requests: Vec<_> = topics.iter().map(|topic| core.route(topic)).collect();
    let results = join_all(requests).await.into_iter().zip(topics);
    results.map(|(route, topic)| route.map_err(|error| route_error(topic, error))).collect()
}

/// Returns the result of each lookup in each partition, ordered by partition.
async fn look_up(
    core: &Core,
    selected: &[Selection<'_>],
    lookups: &[Lookup],
) -> Result<Vec<Option<i64>>, ConsumeError> {
    if selected.len() > 1
        && let Some(offsets) = look_up_together(core, selected, lookups).await
    {
        return Ok(offsets);
    }
    let mut offsets = Vec::new();
    for (topic, partitions) in selected {
        let mut queries = Vec::with_capacity(partitions.len() * lookups.len());
        for partition in *partitions {
            queries.extend(lookups.iter().map(|lookup| (*partition, *lookup)));
        }
        let results = leader_offsets(core, topic, &queries).await;
        let results = results.map_err(|error| offsets_error(topic, partitions, error))?;
        offsets.extend(results.into_iter().map(|result| result.offset));
    }
    Ok(offsets)
}

/// Makes one attempt for all topics, with one request per leader. Returns `None` if any lookup fails.
async fn look_up_together(
    core: &Core,
    selected: &[Selection<'_>],
    lookups: &[Lookup],
) -> Option<Vec<Option<i64>>> {
    let table = core.routing.table();
    let mut queries = Vec::new();
    for (topic, partitions) in selected {
        let route: &TopicRoute = table.topic(topic)?;
        for partition in *partitions {
            queries.extend(lookups.iter().map(|lookup| (route, *partition, *lookup)));
        }
    }
    let results = tokio::time::timeout(COMBINED_LOOKUP_TIMEOUT, query_topics(core, &queries)).await.ok()?;
    results.into_iter().map(|result| Some(result.ok()?.offset)).collect()
}

/// Returns the offset to start at and the log end of each partition.
pub(super) async fn resolve_start(
    core: &Core,
    selected: &[Selection<'_>],
    start: StartAt,
    isolation: Isolation,
) -> Result<Vec<(i64, LogEnd)>, ConsumeError> {
    let lookup = async |lookups: Vec<Lookup>| look_up(core, selected, &lookups).await;
    let ends = lookup(vec![Lookup::LastStable, OffsetAt::Latest.into()]).await?;
    let log_end = |[last_stable, high_watermark]: &[Option<i64>; 2]| LogEnd {
        high_watermark: high_watermark.unwrap_or(0),
        last_stable: last_stable.unwrap_or(0),
    };
    let ends: Vec<LogEnd> = ends.as_chunks().0.iter().map(log_end).collect();
    let starts: Vec<i64> = match start {
        StartAt::End => ends.iter().map(|end| end.readable(isolation)).collect(),
        StartAt::Offset(offset) if offset < 0 => return Err(negative_offset(offset)),
        StartAt::Offset(offset) => vec![offset; ends.len()],
        StartAt::Beginning => {
            lookup(vec![OffsetAt::Earliest.into()]).await?.into_iter().map(|at| at.unwrap_or(0)).collect()
        }
        StartAt::FromEnd(count) => {
            let earliest = lookup(vec![OffsetAt::Earliest.into()]).await?;
            let count = i64::try_from(count).unwrap_or(i64::MAX);
            let pairs = ends.iter().zip(earliest);
            pairs
                .map(|(end, earliest)| {
                    end.readable(isolation).saturating_sub(count).max(earliest.unwrap_or(0))
                })
                .collect()
        }
        StartAt::Timestamp(timestamp_ms) => {
            let found = lookup(vec![OffsetAt::Timestamp(timestamp_ms).into()]).await?;
            ends.iter().zip(found).map(|(end, found)| found.unwrap_or(end.high_watermark)).collect()
        }
    };
    Ok(starts.into_iter().zip(ends).collect())
}

pub(super) fn route_error(topic: &str, error: RouteError) -> ConsumeError {
    match error {
        RouteError::Missing => ConsumeError::UnknownTopic { topic: topic.to_owned() },
        RouteError::Denied(reason) => ConsumeError::Rejected {
            topic: topic.to_owned(),
            partition: 0,
            code: cairn_proto::v1::ErrorCode::NotAuthorized,
            reason,
        },
        RouteError::Unreachable(reason) => ConsumeError::Unreachable(reason),
        RouteError::Closed => ConsumeError::Closed,
    }
}

pub(crate) fn offsets_error(topic: &str, partitions: &[u32], error: OffsetsError) -> ConsumeError {
    match error {
        OffsetsError::Route(error) => route_error(topic, error),
        OffsetsError::UnknownPartition { partition, partitions } => {
            ConsumeError::UnknownPartition { topic: topic.to_owned(), partition, partitions }
        }
        OffsetsError::Unreachable(reason) => ConsumeError::Unreachable(reason),
        OffsetsError::Rejected { code, reason } => ConsumeError::Rejected {
            topic: topic.to_owned(),
            partition: partitions.first().copied().unwrap_or(0),
            code,
            reason,
        },
    }
}

//! Offset lookups at partition leaders. Queries are batched per leader, and retried until the request timeout while
//! leadership moves or a leader is not ready.

use super::{OffsetAt, PartitionOffset, convert};
use crate::{
    client_core::Core,
    clock,
    connection::{CallError, call, log_client},
    retry::{RETRY_BACKOFF, code_of, is_retryable},
    routing::{RouteError, TopicRoute},
};
use cairn_proto::v1::{
    ErrorCode, Isolation, ListOffsetsRequest, OffsetAnswer, OffsetQuery, offset_query::At,
};
use futures_util::future::join_all;
use std::{collections::BTreeMap, time::Duration};

/// Maximum queries per request. Brokers reject more than `offset-queries-max`, and a topic can have more partitions
/// than that.
const QUERIES_PER_REQUEST_MAX: usize = 1000;

/// The offset that a query looks up.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Lookup {
    At(OffsetAt),
    /// The last stable offset. A broker without transactions returns the high watermark.
    LastStable,
}

impl From<OffsetAt> for Lookup {
    fn from(at: OffsetAt) -> Self {
        Self::At(at)
    }
}

/// Why an offset lookup failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum OffsetsError {
    Route(RouteError),
    UnknownPartition { partition: u32, partitions: u32 },
    Rejected { code: ErrorCode, reason: String },
    Unreachable(String),
}

/// Why one attempt returned no offset for a partition.
#[derive(Clone, Debug)]
pub(crate) enum LookupError {
    /// Another attempt may succeed.
    Retry {
        reason: String,
        reroute: bool,
    },
    Final(OffsetsError),
}

/// Looks up one offset per query. Returns the results in query order.
pub(crate) async fn leader_offsets(
    core: &Core,
    topic: &str,
    queries: &[(u32, impl Into<Lookup> + Copy)],
) -> Result<Vec<PartitionOffset>, OffsetsError> {
    let (results, reason) = offsets_with_timeout(core, topic, queries, core.options.request_timeout).await?;
    results.into_iter().collect::<Option<_>>().ok_or(OffsetsError::Unreachable(reason))
}

/// Like [`leader_offsets`], but a result is `None` if its leader did not respond in time. Also returns the reason for
/// one of those failures.
pub(crate) async fn offsets_with_timeout(
    core: &Core,
    topic: &str,
    queries: &[(u32, impl Into<Lookup> + Copy)],
    timeout: Duration,
) -> Result<(Vec<Option<PartitionOffset>>, String), OffsetsError> {
    let deadline = clock::after(timeout);
    let mut backoff = RETRY_BACKOFF;
    let last = queries.iter().map(|(partition, _)| *partition).max();
    loop {
        let route = core.route_to(topic, last).await.map_err(OffsetsError::Route)?;
        let mut results = Vec::with_capacity(queries.len());
        let mut failure = None;
        let mut is_stale = false;
        for result in query_offsets(core, &route, queries).await {
            results.push(match result {
                Ok(result) => Some(result),
                Err(LookupError::Final(error)) => return Err(error),
                Err(LookupError::Retry { reason, reroute }) => {
                    failure = Some(reason);
                    is_stale |= reroute;
                    None
                }
            });
        }
        let Some(reason) = failure else { return Ok((results, String::new())) };
        let wait = backoff.next_jittered(rand::random());
        if clock::now() + wait >= deadline {
            return Ok((results, reason));
        }
        if is_stale {
            core.routing.refresh(None);
        }
        tokio::select! {
            () = core.stop.cancelled() => return Err(OffsetsError::Route(RouteError::Closed)),
            () = tokio::time::sleep(wait) => {}
        }
    }
}

/// Queries all leaders concurrently, without retries. Returns the results in query order. A missing or unreachable
/// leader does not affect the results for other partitions.
async fn query_offsets(
    core: &Core,
    route: &TopicRoute,
    queries: &[(u32, impl Into<Lookup> + Copy)],
) -> Vec<Result<PartitionOffset, LookupError>> {
    let queries: Vec<_> = queries.iter().map(|(partition, at)| (route, *partition, (*at).into())).collect();
    query_topics(core, &queries).await
}

/// Like [`query_offsets`], for partitions of any topics.
pub(crate) async fn query_topics(
    core: &Core,
    queries: &[(&TopicRoute, u32, Lookup)],
) -> Vec<Result<PartitionOffset, LookupError>> {
    let mut by_leader: BTreeMap<u32, Vec<(usize, OffsetQuery)>> = BTreeMap::new();
    let mut results = BTreeMap::new();
    for (index, (route, partition, lookup)) in queries.iter().enumerate() {
        match query(route, *partition, *lookup) {
            Ok((leader, query)) => by_leader.entry(leader).or_default().push((index, query)),
            Err(error) => drop(results.insert(index, Err(error))),
        }
    }
    let responses =
        join_all(by_leader.into_iter().map(|(leader, pending)| query_leader(core, leader, pending))).await;
    results.extend(responses.into_iter().flatten());
    results.into_values().collect()
}

/// Returns the partition's leader and the query to send to it.
fn query(route: &TopicRoute, partition: u32, lookup: Lookup) -> Result<(u32, OffsetQuery), LookupError> {
    let Some(known) = route.partition(partition) else {
        let partitions = route.partition_count();
        return Err(LookupError::Final(OffsetsError::UnknownPartition { partition, partitions }));
    };
    let Some(leader) = known.leader else {
        let reason = format!("{}/{partition} currently has no leader", route.name);
        return Err(LookupError::Retry { reason, reroute: false });
    };
    let (at, isolation) = match lookup {
        Lookup::At(at) => (at, Isolation::ReadUncommitted),
        Lookup::LastStable => (OffsetAt::Latest, Isolation::ReadCommitted),
    };
    let query = OffsetQuery {
        topic_id: route.topic_id.clone(),
        partition,
        leader_epoch: known.leader_epoch,
        isolation: isolation.into(),
        at: Some(encode_at(at)),
    };
    Ok((leader, query))
}

/// Sends the queries to one leader in sequential requests and returns each result with its query index. After a failed
/// request, the remaining queries fail without being sent.
async fn query_leader(
    core: &Core,
    leader: u32,
    mut pending: Vec<(usize, OffsetQuery)>,
) -> Vec<(usize, Result<PartitionOffset, LookupError>)> {
    let mut responses = Vec::with_capacity(pending.len());
    while !pending.is_empty() {
        let later = pending.split_off(pending.len().min(QUERIES_PER_REQUEST_MAX));
        let (indexes, queries): (Vec<usize>, Vec<OffsetQuery>) = pending.into_iter().unzip();
        pending = later;
        match call_leader(core, leader, queries).await {
            Ok(results) => responses.extend(indexes.into_iter().zip(results)),
            Err(error) => {
                let left = indexes.into_iter().chain(pending.into_iter().map(|(index, _)| index));
                responses.extend(left.map(|index| (index, Err(error.clone()))));
                break;
            }
        }
    }
    responses
}

/// Sends one request. Returns one result per query.
async fn call_leader(
    core: &Core,
    leader: u32,
    queries: Vec<OffsetQuery>,
) -> Result<Vec<Result<PartitionOffset, LookupError>>, LookupError> {
    let retry = |reason: String, reroute| LookupError::Retry { reason, reroute };
    let table = core.routing.table();
    let address =
        table.address(leader).ok_or_else(|| retry(format!("broker {leader} has no address"), true))?;
    let channel =
        core.connections.channel_to(leader, address).map_err(|error| retry(error.to_string(), true))?;
    let partitions: Vec<u32> = queries.iter().map(|query| query.partition).collect();
    let mut client = log_client(channel);
    let request = client.list_offsets(ListOffsetsRequest { queries });
    let reply = call(address, core.options.request_timeout, request).await;
    let results = reply.map(|reply| reply.answers).map_err(|error| match error {
        CallError::NotSent(reason) | CallError::OutcomeUnknown(reason) => retry(reason, true),
        CallError::Rejected(code, reason) => LookupError::Final(OffsetsError::Rejected { code, reason }),
    })?;
    if results.len() != partitions.len() {
        let text = format!("{address} answered {} of {} queries", results.len(), partitions.len());
        return Err(retry(text, false));
    }
    let results = partitions.into_iter().zip(results);
    Ok(results.map(|(partition, result)| parse_offset(address, partition, result)).collect())
}

fn parse_offset(address: &str, partition: u32, result: OffsetAnswer) -> Result<PartitionOffset, LookupError> {
    match code_of(result.error) {
        ErrorCode::None => Ok(PartitionOffset {
            partition,
            offset: convert::non_negative(result.offset),
            timestamp_ms: convert::non_negative(result.timestamp_ms),
            leader_epoch: (result.leader_epoch >= 0).then_some(result.leader_epoch),
        }),
        code if is_retryable(code) || code == ErrorCode::UnknownTopicOrPartition => {
            Err(LookupError::Retry { reason: format!("{address}: {}", result.message), reroute: true })
        }
        code => Err(LookupError::Final(OffsetsError::Rejected { code, reason: result.message })),
    }
}

fn encode_at(at: OffsetAt) -> At {
    match at {
        OffsetAt::Earliest => At::Earliest(true),
        OffsetAt::Latest => At::Latest(true),
        OffsetAt::Timestamp(timestamp_ms) => At::TimestampMs(timestamp_ms),
        OffsetAt::MaxTimestamp => At::MaxTimestamp(true),
        OffsetAt::EpochEnd(epoch) => At::EpochEnd(epoch),
    }
}

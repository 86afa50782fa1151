//! Offset lookups at partition leaders. Queries are batched per leader, and retried until the request timeout while
//! leadership moves or a leader is not ready.

use super::{OffsetAt, PartitionOffset, convert};
use crate::{
    client::Core,
    clock,
    connection::{CallError, call, log_client},
    hedge::all,
    retry::{Backoff, code_of, refused_for_now},
    routing::{RouteError, TopicRoute},
};
use cairn_proto::v1::{ErrorCode, ListOffsetsRequest, OffsetAnswer, OffsetQuery, offset_query::At};
use std::{collections::BTreeMap, time::Duration};

/// Maximum queries per request. Brokers reject more than `offset-queries-max`, and a topic can have more partitions
/// than that.
const QUERIES_AT_ONCE: usize = 1000;

/// Why an offset lookup failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum OffsetsError {
    Route(RouteError),
    UnknownPartition { partition: u32, partitions: u32 },
    Refused { code: ErrorCode, reason: String },
    Unreachable(String),
}

/// Why one attempt returned no offset for a partition.
#[derive(Clone, Debug)]
pub(crate) enum Unanswered {
    /// Another attempt may succeed.
    Again {
        reason: String,
        reroute: bool,
    },
    Final(OffsetsError),
}

/// Looks up one offset per query. Returns the results in query order.
pub(crate) async fn leader_offsets(
    core: &Core,
    topic: &str,
    queries: &[(u32, OffsetAt)],
) -> Result<Vec<PartitionOffset>, OffsetsError> {
    let (answers, reason) = offsets_within(core, topic, queries, core.options.request_timeout).await?;
    answers.into_iter().collect::<Option<_>>().ok_or(OffsetsError::Unreachable(reason))
}

/// Like [`leader_offsets`], but a result is `None` if its leader did not respond in time. Also returns the reason for
/// one of those failures.
pub(crate) async fn offsets_within(
    core: &Core,
    topic: &str,
    queries: &[(u32, OffsetAt)],
    within: Duration,
) -> Result<(Vec<Option<PartitionOffset>>, String), OffsetsError> {
    let give_up = clock::after(within);
    let mut backoff = Backoff::retrying();
    let last = queries.iter().map(|(partition, _)| *partition).max();
    loop {
        let route = core.route_to(topic, last).await.map_err(OffsetsError::Route)?;
        let mut answers = Vec::with_capacity(queries.len());
        let (mut trouble, mut is_doubtful) = (None, false);
        for answer in offsets_now(core, &route, queries).await {
            answers.push(match answer {
                Ok(answer) => Some(answer),
                Err(Unanswered::Final(error)) => return Err(error),
                Err(Unanswered::Again { reason, reroute }) => {
                    trouble = Some(reason);
                    is_doubtful |= reroute;
                    None
                }
            });
        }
        let Some(reason) = trouble else { return Ok((answers, String::new())) };
        let wait = backoff.wait(rand::random());
        if clock::now() + wait >= give_up {
            return Ok((answers, reason));
        }
        if is_doubtful {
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
pub(crate) async fn offsets_now(
    core: &Core,
    route: &TopicRoute,
    queries: &[(u32, OffsetAt)],
) -> Vec<Result<PartitionOffset, Unanswered>> {
    let mut by_leader: BTreeMap<u32, Vec<(usize, OffsetQuery)>> = BTreeMap::new();
    let mut answers = BTreeMap::new();
    for (place, (partition, at)) in queries.iter().enumerate() {
        match query(route, *partition, *at) {
            Ok((leader, query)) => by_leader.entry(leader).or_default().push((place, query)),
            Err(unanswered) => drop(answers.insert(place, Err(unanswered))),
        }
    }
    let told = all(by_leader.into_iter().map(|(leader, asked)| ask_leader(core, leader, asked))).await;
    answers.extend(told.into_iter().flatten());
    answers.into_values().collect()
}

/// Returns the partition's leader and the query to send to it.
fn query(route: &TopicRoute, partition: u32, at: OffsetAt) -> Result<(u32, OffsetQuery), Unanswered> {
    let Some(known) = route.partition(partition) else {
        let partitions = route.partition_count();
        return Err(Unanswered::Final(OffsetsError::UnknownPartition { partition, partitions }));
    };
    let Some(leader) = known.leader else {
        let reason = format!("{}/{partition} currently has no leader", route.name);
        return Err(Unanswered::Again { reason, reroute: false });
    };
    let query = OffsetQuery {
        topic_id: route.topic_id.clone(),
        partition,
        leader_epoch: known.leader_epoch,
        isolation: 0,
        at: Some(at_of(at)),
    };
    Ok((leader, query))
}

/// Sends the queries to one leader in sequential requests and returns each result with its query index. After a failed
/// request, the remaining queries fail without being sent.
async fn ask_leader(
    core: &Core,
    leader: u32,
    mut asked: Vec<(usize, OffsetQuery)>,
) -> Vec<(usize, Result<PartitionOffset, Unanswered>)> {
    let mut told = Vec::with_capacity(asked.len());
    while !asked.is_empty() {
        let later = asked.split_off(asked.len().min(QUERIES_AT_ONCE));
        let (places, queries): (Vec<usize>, Vec<OffsetQuery>) = asked.into_iter().unzip();
        asked = later;
        match call_leader(core, leader, queries).await {
            Ok(answers) => told.extend(places.into_iter().zip(answers)),
            Err(unanswered) => {
                let left = places.into_iter().chain(asked.into_iter().map(|(place, _)| place));
                told.extend(left.map(|place| (place, Err(unanswered.clone()))));
                break;
            }
        }
    }
    told
}

/// Sends one request. Returns one result per query.
async fn call_leader(
    core: &Core,
    leader: u32,
    queries: Vec<OffsetQuery>,
) -> Result<Vec<Result<PartitionOffset, Unanswered>>, Unanswered> {
    let again = |reason: String, reroute| Unanswered::Again { reason, reroute };
    let table = core.routing.table();
    let address =
        table.address(leader).ok_or_else(|| again(format!("broker {leader} has no address"), true))?;
    let channel = core.connections.channel(address).map_err(|error| again(error.to_string(), true))?;
    let partitions: Vec<u32> = queries.iter().map(|query| query.partition).collect();
    let mut client = log_client(channel);
    let request = client.list_offsets(ListOffsetsRequest { queries });
    let reply = call(address, core.options.request_timeout, request).await;
    let answers = reply.map(|reply| reply.answers).map_err(|error| match error {
        CallError::NotSent(reason) | CallError::Lost(reason) => again(reason, true),
        CallError::TurnedAway(reason) => {
            Unanswered::Final(OffsetsError::Refused { code: ErrorCode::InvalidRequest, reason })
        }
    })?;
    if answers.len() != partitions.len() {
        let text = format!("{address} answered {} of {} queries", answers.len(), partitions.len());
        return Err(again(text, false));
    }
    let answers = partitions.into_iter().zip(answers);
    Ok(answers.map(|(partition, answer)| understood(address, partition, answer)).collect())
}

fn understood(address: &str, partition: u32, answer: OffsetAnswer) -> Result<PartitionOffset, Unanswered> {
    match code_of(answer.error) {
        ErrorCode::None => Ok(PartitionOffset {
            partition,
            offset: convert::known(answer.offset),
            timestamp_ms: convert::known(answer.timestamp_ms),
            leader_epoch: (answer.leader_epoch >= 0).then_some(answer.leader_epoch),
        }),
        code if refused_for_now(code) || code == ErrorCode::UnknownTopicOrPartition => {
            Err(Unanswered::Again { reason: format!("{address}: {}", answer.message), reroute: true })
        }
        code => Err(Unanswered::Final(OffsetsError::Refused { code, reason: answer.message })),
    }
}

fn at_of(at: OffsetAt) -> At {
    match at {
        OffsetAt::Earliest => At::Earliest(true),
        OffsetAt::Latest => At::Latest(true),
        OffsetAt::Timestamp(timestamp_ms) => At::TimestampMs(timestamp_ms),
        OffsetAt::MaxTimestamp => At::MaxTimestamp(true),
        OffsetAt::EpochEnd(epoch) => At::EpochEnd(epoch),
    }
}

//! `ListOffsets`: looks up offsets by timestamp, and the earliest and latest offsets.

use super::Call;
use crate::{
    error_code::ToErrorCode as _,
    names::{NONE, TopicKey, isolation, known_epoch, partition},
};
use cairn_access::Operation;
use cairn_proto::kafka::{
    ErrorCode,
    list_offsets::{
        ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse,
        ListOffsetsTopicResponse,
    },
};
use cairn_replication::{FetchError, Isolation, OffsetLookup, OffsetQuery};
use cairn_service::{AdmissionError, ClusterView, OffsetRequest};

type LookupResult = Result<OffsetLookup, FetchError>;

/// The timestamp that requests a partition's end offset.
const LATEST: i64 = -1;

/// Ignores the request's timeout: the broker limits the wait for the remote store itself.
pub(super) async fn handle(
    call: &Call,
    request: ListOffsetsRequest,
) -> Result<ListOffsetsResponse, AdmissionError> {
    match call.version {
        0 => Box::pin(look_up_old_style(call, request)).await,
        _ => look_up(call, request).await,
    }
}

/// Returns one offset for each partition. Kafka returned the boundaries of segments, but those differ between Cairn's replicas.
async fn look_up_old_style(
    call: &Call,
    request: ListOffsetsRequest,
) -> Result<ListOffsetsResponse, AdmissionError> {
    let has_time =
        request.topics.iter().flat_map(|topic| &topic.partitions).any(|entry| entry.timestamp >= 0);
    // The ends come first, so that a record that is appended between the two lookups is not skipped.
    let mut ends = Vec::new();
    if has_time {
        let mut latest = request.clone();
        for entry in latest.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
            entry.timestamp = LATEST;
        }
        ends = look_up(call, latest).await?.topics;
    }
    let mut response = look_up(call, request.clone()).await?;
    let mut ends = ends.into_iter().flat_map(|topic| topic.partitions);
    let requested = request.topics.iter().flat_map(|topic| &topic.partitions);
    for (found, entry) in response.topics.iter_mut().flat_map(|topic| &mut topic.partitions).zip(requested) {
        *found = old_style_result(std::mem::take(found), ends.next(), entry.max_num_offsets);
    }
    Ok(response)
}

/// Returns the result of each partition in the request's order.
async fn look_up(call: &Call, request: ListOffsetsRequest) -> Result<ListOffsetsResponse, AdmissionError> {
    let broker = &call.shared.broker;
    let view = call.view()?;
    // Invalid partitions get an error at their position. The valid ones are looked up together.
    let mut requests = Vec::new();
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let parse = |requested: &ListOffsetsPartition| {
            let query = offset_request(
                &view,
                &topic.name,
                requested,
                call.version,
                isolation(request.isolation_level),
            );
            let outcome = query.map(|query| requests.push(query));
            (requested.partition_index, outcome)
        };
        let partitions: Vec<_> = topic.partitions.iter().map(parse).collect();
        topics.push((topic.name, partitions));
    }
    let results = broker.partitions().list_offsets(&call.context, requests).await;
    let (mut results, fallback_code) = match results {
        Ok(results) => (results.into_iter(), ErrorCode::UNKNOWN_SERVER_ERROR),
        Err(error) => (Vec::new().into_iter(), error.code()),
    };
    let mut encode = |(partition_index, outcome): (i32, Result<(), ErrorCode>)| match outcome {
        Ok(()) => match results.next() {
            Some(result) => partition_response(partition_index, result),
            None => failed(partition_index, fallback_code),
        },
        Err(error_code) => failed(partition_index, error_code),
    };
    let topics = topics.into_iter().map(|(name, partitions)| ListOffsetsTopicResponse {
        name,
        partitions: partitions.into_iter().map(&mut encode).collect(),
    });
    Ok(ListOffsetsResponse { topics: topics.collect(), ..Default::default() })
}

/// Version 0 returns the partition's `end` if all records are older than the requested time, where later versions return -1.
fn old_style_result(
    found: ListOffsetsPartitionResponse,
    end: Option<ListOffsetsPartitionResponse>,
    count_max: i32,
) -> ListOffsetsPartitionResponse {
    let result = end.filter(|_| found.error_code.is_none() && found.offset < 0).unwrap_or(found);
    let offset = Some(result.offset).filter(|offset| *offset >= 0 && count_max > 0);
    ListOffsetsPartitionResponse { old_style_offsets: offset.into_iter().collect(), ..result }
}

fn offset_request(
    view: &ClusterView<'_>,
    topic: &str,
    requested: &ListOffsetsPartition,
    version: i16,
    isolation: Isolation,
) -> Result<OffsetRequest, ErrorCode> {
    let topic = TopicKey::Name(topic).find(view, Operation::Describe)?;
    let partition = partition(topic, requested.partition_index)?;
    Ok(OffsetRequest {
        partition,
        leader_epoch: known_epoch(requested.current_leader_epoch),
        isolation,
        query: query(requested.timestamp, version).ok_or(ErrorCode::UNSUPPORTED_VERSION)?,
    })
}

/// Converts a timestamp to a query. Negative values are sentinels, each valid from a certain version.
fn query(timestamp: i64, version: i16) -> Option<OffsetQuery> {
    match timestamp {
        0.. => Some(OffsetQuery::Timestamp(timestamp)),
        LATEST => Some(OffsetQuery::Latest),
        -2 => Some(OffsetQuery::Earliest),
        -3 if version >= 7 => Some(OffsetQuery::MaxTimestamp),
        -4 if version >= 8 => Some(OffsetQuery::EarliestLocal),
        -5 if version >= 9 => Some(OffsetQuery::LatestTiered),
        -6 if version >= 11 => Some(OffsetQuery::EarliestPendingUpload),
        _ => None,
    }
}

fn partition_response(partition_index: i32, result: LookupResult) -> ListOffsetsPartitionResponse {
    match result {
        Ok(result) => ListOffsetsPartitionResponse {
            partition_index,
            error_code: ErrorCode::NONE,
            timestamp: result.timestamp_ms.unwrap_or(-1),
            offset: result.offset.map_or(-1, |offset| offset.get()),
            leader_epoch: result.leader_epoch.map_or(NONE, |epoch| epoch.get()),
            ..Default::default()
        },
        Err(error) => failed(partition_index, error.code()),
    }
}

fn failed(partition_index: i32, error_code: ErrorCode) -> ListOffsetsPartitionResponse {
    ListOffsetsPartitionResponse { partition_index, error_code, ..Default::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_after_all_records_returns_the_end_and_an_error_returns_no_offset() {
        let at = |offset| ListOffsetsPartitionResponse { offset, ..Default::default() };
        let error_code = ErrorCode::NOT_LEADER_OR_FOLLOWER;
        let failed = || ListOffsetsPartitionResponse { error_code, ..Default::default() };
        assert_eq!(old_style_result(at(4), Some(at(9)), 5).old_style_offsets, [4]);
        assert_eq!(old_style_result(at(-1), Some(at(9)), 1).old_style_offsets, [9]);
        assert!(old_style_result(at(4), None, 0).old_style_offsets.is_empty());
        for result in
            [old_style_result(failed(), Some(at(9)), 1), old_style_result(at(-1), Some(failed()), 1)]
        {
            assert_eq!((result.error_code, result.old_style_offsets.len()), (error_code, 0));
        }
    }

    #[test]
    fn negative_timestamps_map_to_queries_by_version() {
        assert_eq!(query(-1, 1), Some(OffsetQuery::Latest));
        assert_eq!(query(-2, 1), Some(OffsetQuery::Earliest));
        assert_eq!((query(-3, 6), query(-3, 7)), (None, Some(OffsetQuery::MaxTimestamp)));
        assert_eq!((query(-4, 7), query(-4, 8)), (None, Some(OffsetQuery::EarliestLocal)));
        assert_eq!((query(-5, 8), query(-5, 9)), (None, Some(OffsetQuery::LatestTiered)));
        assert_eq!((query(-6, 10), query(-6, 11)), (None, Some(OffsetQuery::EarliestPendingUpload)));
        assert_eq!(query(0, 1), Some(OffsetQuery::Timestamp(0)));
    }
}

//! `ListOffsets`: looks up offsets by timestamp, and the earliest and latest offsets.

use super::Call;
use crate::{
    error_code::ToErrorCode as _,
    names::{NONE, TopicKey, isolation, known_epoch, partition},
};
use cairn_access::Operation;
use cairn_proto::kafka::{
    ErrorCode, later_versions,
    list_offsets::{
        ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse,
        ListOffsetsTopicResponse,
    },
};
use cairn_replication::{FetchError, Isolation, OffsetLookup, OffsetQuery};
use cairn_service::{AdmissionError, ClusterView, OffsetRequest};

type LookupResult = Result<OffsetLookup, FetchError>;

pub(super) async fn handle(
    call: &Call,
    request: ListOffsetsRequest,
) -> Result<ListOffsetsResponse, AdmissionError> {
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

/// Handles version 10 and later. The broker ignores their timeout, and limits the wait for the remote store itself.
pub(super) async fn handle_later(
    call: &Call,
    request: later_versions::ListOffsetsRequest,
) -> Result<ListOffsetsResponse, AdmissionError> {
    let later_versions::ListOffsetsRequest { replica_id, isolation_level, topics, .. } = request;
    handle(call, ListOffsetsRequest { replica_id, isolation_level, topics }).await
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
        -1 => Some(OffsetQuery::Latest),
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

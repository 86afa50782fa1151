//! `DescribeProducers`: returns the idempotent producer state of partitions.

use super::Call;
use crate::{
    error_code::{ApiError, ToErrorCode as _},
    names::{NONE, TopicKey, partition},
};
use cairn_access::Operation;
use cairn_metadata::is_topic_name;
use cairn_proto::kafka::{
    ErrorCode,
    describe_producers::{
        DescribeProducersRequest, DescribeProducersResponse, PartitionResponse, ProducerState, TopicResponse,
    },
};
use cairn_replication::{FetchError, ProducerInfo};
use cairn_service::AdmissionError;
use std::collections::{BTreeMap, BTreeSet};

/// The protocol's value for "no offset".
const NO_OFFSET: i64 = -1;

pub(super) async fn handle(
    call: &Call,
    request: DescribeProducersRequest,
) -> Result<DescribeProducersResponse, AdmissionError> {
    let broker = &call.shared.broker;
    let view = call.view()?;
    // Merge duplicates, because a result is much larger than its request.
    let mut requested: BTreeMap<String, BTreeSet<i32>> = BTreeMap::new();
    for topic in request.topics {
        requested.entry(topic.name).or_default().extend(topic.partition_indexes);
    }
    let mut targets = Vec::new();
    let mut topics = Vec::with_capacity(requested.len());
    for (name, indexes) in requested {
        // Clients retry for an unknown topic, but give up on an invalid name.
        let topic = match is_topic_name(&name) {
            true => TopicKey::Name(&name).find(&view, Operation::Read),
            false => Err(ErrorCode::INVALID_TOPIC_EXCEPTION),
        };
        let mut resolve = |index: i32| {
            let found = topic.and_then(|topic| partition(topic, index));
            (index, found.map(|partition| targets.push(partition)))
        };
        let partitions: Vec<_> = indexes.into_iter().map(&mut resolve).collect();
        topics.push((name, partitions));
    }
    let (results, too_many) = match broker.admin().describe_producers(&call.context, targets).await {
        Err(rejection @ AdmissionError::LimitExceeded { .. }) => {
            (Vec::new(), Some((rejection.code(), rejection.to_string())))
        }
        results => (results?, None),
    };
    let mut results = results.into_iter();
    let mut encode = |(partition_index, resolved): (i32, Result<(), ErrorCode>)| {
        let outcome = resolved.map_err(no_such_partition).and_then(|()| match &too_many {
            Some(problem) => Err(problem.clone()),
            None => encode_producers(results.next()),
        });
        let (active_producers, (error_code, error_message)) = match outcome {
            Ok(producers) => (producers, (ErrorCode::NONE, None)),
            Err((error_code, message)) => (Vec::new(), (error_code, Some(message))),
        };
        PartitionResponse { partition_index, error_code, error_message, active_producers }
    };
    let topics = topics.into_iter().map(|(name, partitions)| TopicResponse {
        name,
        partitions: partitions.into_iter().map(&mut encode).collect(),
    });
    Ok(DescribeProducersResponse { topics: topics.collect(), ..Default::default() })
}

fn no_such_partition(error_code: ErrorCode) -> ApiError {
    let is_denied = error_code == ErrorCode::TOPIC_AUTHORIZATION_FAILED;
    (
        error_code,
        if is_denied { "not authorized to read the topic" } else { "there is no such partition" }.into(),
    )
}

fn encode_producers(
    result: Option<Result<Vec<ProducerInfo>, FetchError>>,
) -> Result<Vec<ProducerState>, ApiError> {
    let missing = || (ErrorCode::UNKNOWN_SERVER_ERROR, "no result for this partition".to_owned());
    let producers = result.ok_or_else(missing)?.map_err(|error| (error.code(), error.to_string()))?;
    Ok(producers.iter().map(state).collect())
}

fn state(producer: &ProducerInfo) -> ProducerState {
    ProducerState {
        producer_id: producer.producer_id,
        producer_epoch: producer.epoch.into(),
        last_sequence: producer.last_sequence.unwrap_or(NONE),
        last_timestamp: producer.recorded_ms,
        // Cairn never writes transaction markers.
        coordinator_epoch: NONE,
        current_txn_start_offset: producer.transaction_start.map_or(NO_OFFSET, |offset| offset.get()),
    }
}

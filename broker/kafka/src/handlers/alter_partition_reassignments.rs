//! `AlterPartitionReassignments`: starts or cancels reassignments.

use super::Call;
use crate::{error_code::ToErrorCode as _, names::item_weight};
use cairn_access::Operation;
use cairn_base::ids::{BrokerId, PartitionIndex};
use cairn_metadata::{BrokerSet, ProposeError, Rejection};
use cairn_proto::kafka::{
    ErrorCode,
    alter_partition_reassignments::{
        AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, ReassignablePartition,
        ReassignablePartitionResponse, ReassignableTopicResponse,
    },
};
use cairn_service::{Access, AdmissionError, Placement, Reassignment, TopicError};

type Outcome = Result<BrokerSet, TopicError>;

pub(super) async fn handle(
    call: &Call,
    request: AlterPartitionReassignmentsRequest,
) -> Result<AlterPartitionReassignmentsResponse, AdmissionError> {
    let allow_replication_factor_change = request.allow_replication_factor_change;
    let placement = if allow_replication_factor_change { Placement::Explicit } else { Placement::SameFactor };
    let response = reassign(call, request, placement).await?;
    Ok(AlterPartitionReassignmentsResponse { allow_replication_factor_change, ..response })
}

async fn reassign(
    call: &Call,
    request: AlterPartitionReassignmentsRequest,
    placement: fn(BrokerSet) -> Placement,
) -> Result<AlterPartitionReassignmentsResponse, AdmissionError> {
    let broker = &call.shared.broker;
    let context = call.context_with_timeout(request.timeout_ms);
    let item_count =
        request.topics.iter().map(|topic| item_weight(&topic.name, topic.partitions.len())).sum();
    let authorized = call.authorize(Access::cluster(Operation::Alter)).map_err(AdmissionError::Denied);
    if let Err(rejection) = authorized.and_then(|()| broker.admission().check_item_count(item_count)) {
        return Ok(reject_all(request, &rejection));
    }
    let mut reassignments = Vec::new();
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let mut parse = |partition: ReassignablePartition| {
            let entry = parse_reassignment(&topic.name, &partition, placement);
            (partition.partition_index, entry.map(|entry| reassignments.push(entry)))
        };
        let partitions: Vec<_> = topic.partitions.into_iter().map(&mut parse).collect();
        topics.push((topic.name, partitions));
    }
    let mut outcomes = broker.admin().reassign(&context, reassignments).await?.into_iter();
    let mut encode = |(partition_index, parsed): (i32, Result<(), ErrorCode>)| {
        let (error_code, error_message) = match parsed {
            Ok(()) => error_fields(outcomes.next()),
            Err(code) => {
                (code, Some("specify an existing partition and a list of distinct brokers".to_owned()))
            }
        };
        ReassignablePartitionResponse { partition_index, error_code, error_message }
    };
    let responses = topics.into_iter().map(|(name, partitions)| ReassignableTopicResponse {
        name,
        partitions: partitions.into_iter().map(&mut encode).collect(),
    });
    Ok(AlterPartitionReassignmentsResponse { responses: responses.collect(), ..Default::default() })
}

/// Rejects the whole request. The message appears once, but clients still expect a result for each partition.
fn reject_all(
    request: AlterPartitionReassignmentsRequest,
    rejection: &AdmissionError,
) -> AlterPartitionReassignmentsResponse {
    let error_code = rejection.code();
    let reject = |partition: ReassignablePartition| ReassignablePartitionResponse {
        partition_index: partition.partition_index,
        error_code,
        error_message: None,
    };
    let responses = request.topics.into_iter().map(|topic| ReassignableTopicResponse {
        name: topic.name,
        partitions: topic.partitions.into_iter().map(reject).collect(),
    });
    AlterPartitionReassignmentsResponse {
        error_code,
        error_message: Some(rejection.to_string()),
        responses: responses.collect(),
        ..Default::default()
    }
}

fn parse_reassignment(
    topic: &str,
    partition: &ReassignablePartition,
    placement: fn(BrokerSet) -> Placement,
) -> Result<Reassignment, ErrorCode> {
    let index = u32::try_from(partition.partition_index).or(Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION))?;
    let to = match &partition.replicas {
        None => Placement::Cancel,
        Some(numbers) => placement(parse_brokers(numbers).ok_or(ErrorCode::INVALID_REPLICA_ASSIGNMENT)?),
    };
    Ok(Reassignment { topic: topic.to_owned(), partition: PartitionIndex(index), to })
}

/// Converts a replica list. Returns `None` unless it is non-empty and its ids are valid and distinct.
pub(super) fn parse_brokers(numbers: &[i32]) -> Option<BrokerSet> {
    let brokers: Option<BrokerSet> =
        numbers.iter().map(|number| u32::try_from(*number).ok().map(BrokerId)).collect();
    brokers.filter(|brokers| !brokers.is_empty() && brokers.len() == numbers.len())
}

fn error_fields(outcome: Option<Outcome>) -> (ErrorCode, Option<String>) {
    match outcome {
        Some(Ok(_)) => (ErrorCode::NONE, None),
        Some(Err(error)) => {
            let code = match &error {
                TopicError::Propose(ProposeError::Rejected(Rejection::Invalid(_))) => {
                    ErrorCode::INVALID_REPLICA_ASSIGNMENT
                }
                error => error.code(),
            };
            (code, Some(error.to_string()))
        }
        None => (ErrorCode::UNKNOWN_SERVER_ERROR, Some("no result for this partition".into())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replica_list_must_be_nonempty_and_distinct() {
        assert_eq!(parse_brokers(&[3, 1]).map(|set| set.len()), Some(2));
        for wrong in [&[][..], &[1, 1], &[-1]] {
            assert_eq!(parse_brokers(wrong), None, "{wrong:?}");
        }
    }
}

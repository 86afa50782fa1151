//! `AlterPartitionReassignments`: starts or cancels reassignments.

use super::Call;
use crate::{
    ids::{BrokerId, PartitionIndex},
    listener::kafka::{error_code::Coded as _, names::weight},
    metadata::{BrokerSet, ProposeError, Rejection},
    service::{Move, Placement, Refusal, TopicError},
};
use cairn_proto::kafka::{
    ErrorCode,
    alter_partition_reassignments::{
        AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, ReassignablePartition,
        ReassignablePartitionResponse, ReassignableTopicResponse,
    },
};

type Outcome = Result<BrokerSet, TopicError>;

pub(super) async fn handle(
    call: &Call,
    request: AlterPartitionReassignmentsRequest,
) -> Result<AlterPartitionReassignmentsResponse, Refusal> {
    let broker = &call.shared.broker;
    let context = call.until(request.timeout_ms);
    let places = request.topics.iter().map(|topic| weight(&topic.name, topic.partitions.len())).sum();
    if let Err(refusal) = broker.check_places(places) {
        return Ok(refused(request, &refusal));
    }
    let mut moves = Vec::new();
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let mut understood = |partition: ReassignablePartition| {
            let wanted = wanted(&topic.name, &partition);
            (partition.partition_index, wanted.map(|wanted| moves.push(wanted)))
        };
        let partitions: Vec<_> = topic.partitions.into_iter().map(&mut understood).collect();
        topics.push((topic.name, partitions));
    }
    let mut outcomes = broker.reassign(&context, moves).await?.into_iter();
    let mut told = |(partition_index, understood): (i32, Result<(), ErrorCode>)| {
        let (error_code, error_message) = match understood {
            Ok(()) => answered(outcomes.next()),
            Err(code) => {
                (code, Some("specify an existing partition and a list of distinct brokers".to_owned()))
            }
        };
        ReassignablePartitionResponse { partition_index, error_code, error_message }
    };
    let responses = topics.into_iter().map(|(name, partitions)| ReassignableTopicResponse {
        name,
        partitions: partitions.into_iter().map(&mut told).collect(),
    });
    Ok(AlterPartitionReassignmentsResponse { responses: responses.collect(), ..Default::default() })
}

/// Rejects the whole request. The message appears once, but clients still expect a result for each partition.
fn refused(
    request: AlterPartitionReassignmentsRequest,
    refusal: &Refusal,
) -> AlterPartitionReassignmentsResponse {
    let error_code = refusal.code();
    let one = |partition: ReassignablePartition| ReassignablePartitionResponse {
        partition_index: partition.partition_index,
        error_code,
        error_message: None,
    };
    let responses = request.topics.into_iter().map(|topic| ReassignableTopicResponse {
        name: topic.name,
        partitions: topic.partitions.into_iter().map(one).collect(),
    });
    AlterPartitionReassignmentsResponse {
        error_code,
        error_message: Some(refusal.to_string()),
        responses: responses.collect(),
        ..Default::default()
    }
}

fn wanted(topic: &str, partition: &ReassignablePartition) -> Result<Move, ErrorCode> {
    let index = u32::try_from(partition.partition_index).or(Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION))?;
    let to = match &partition.replicas {
        None => Placement::AsBefore,
        Some(numbers) => Placement::On(brokers(numbers).ok_or(ErrorCode::INVALID_REPLICA_ASSIGNMENT)?),
    };
    Ok(Move { topic: topic.to_owned(), partition: PartitionIndex(index), to })
}

/// Converts a replica list. Returns `None` unless it is non-empty and its ids are valid and distinct.
pub(super) fn brokers(numbers: &[i32]) -> Option<BrokerSet> {
    let brokers: Option<BrokerSet> =
        numbers.iter().map(|number| u32::try_from(*number).ok().map(BrokerId)).collect();
    brokers.filter(|brokers| !brokers.is_empty() && brokers.len() == numbers.len())
}

fn answered(outcome: Option<Outcome>) -> (ErrorCode, Option<String>) {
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
        assert_eq!(brokers(&[3, 1]).map(|set| set.len()), Some(2));
        for wrong in [&[][..], &[1, 1], &[-1]] {
            assert_eq!(brokers(wrong), None, "{wrong:?}");
        }
    }
}

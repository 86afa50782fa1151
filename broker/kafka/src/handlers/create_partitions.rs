//! `CreatePartitions`: adds partitions to topics.

use super::{Call, alter_partition_reassignments::parse_brokers};
use crate::error_code::{ApiError, ToErrorCode as _, api_error};
use cairn_access::Operation;
use cairn_metadata::BrokerSet;
use cairn_proto::kafka::{
    ErrorCode,
    create_partitions::{
        CreatePartitionsAssignment, CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsTopic,
        CreatePartitionsTopicResult,
    },
};
use cairn_service::{Access, AdmissionError, Context, NewPartitions};
use std::collections::BTreeMap;

pub(super) async fn handle(
    call: &Call,
    request: CreatePartitionsRequest,
) -> Result<CreatePartitionsResponse, AdmissionError> {
    call.shared.broker.admission().admit(&call.context, Access::Authenticated)?;
    let checked = call.shared.broker.admission().check_item_count(request.topics.len());
    let context = call.context_with_timeout(request.timeout_ms);
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for topic in &request.topics {
        *counts.entry(topic.name.clone()).or_default() += 1;
    }
    let mut results = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        // A reply names each topic once.
        let outcome = match (counts.remove(&topic.name), &checked) {
            (None, _) => continue,
            (_, Err(rejection)) => Err((rejection.code(), rejection.to_string())),
            (Some(1), _) => create(call, &context, &topic, request.validate_only).await,
            (Some(_), _) => Err((ErrorCode::INVALID_REQUEST, "the request names the topic twice".into())),
        };
        // Include successful topics too, because clients look up each topic in the response.
        let (error_code, error_message) = match outcome {
            Ok(()) => (ErrorCode::NONE, None),
            Err((error_code, message)) => (error_code, Some(message)),
        };
        results.push(CreatePartitionsTopicResult { name: topic.name, error_code, error_message });
    }
    Ok(CreatePartitionsResponse { results, ..Default::default() })
}

async fn create(
    call: &Call,
    context: &Context,
    topic: &CreatePartitionsTopic,
    validate_only: bool,
) -> Result<(), ApiError> {
    let broker = &call.shared.broker;
    call.authorize(Access::topic(Operation::Alter, &topic.name)).map_err(api_error)?;
    // Report an invalid count in preference to an invalid assignment.
    let view = broker.view(context).map_err(|rejection| (rejection.code(), rejection.to_string()))?;
    let current = view.visible_topic(&topic.name).map_or(0, |known| known.partitions.len());
    let added = usize::try_from(topic.count).unwrap_or(0).saturating_sub(current);
    let assignment = match topic.assignments.as_ref().filter(|_| added > 0 && current > 0) {
        Some(assignments) => parse_assignments(assignments, added)?,
        None => Vec::new(),
    };
    let name = topic.name.clone();
    let total = topic.count.into();
    let created = broker
        .admin()
        .add_partitions(context, NewPartitions { name, total, assignment, validate_only })
        .await;
    created.map_err(|error| (error.code(), error.to_string()))
}

/// Checks that each new partition has one valid replica list.
fn parse_assignments(
    assignments: &[CreatePartitionsAssignment],
    added: usize,
) -> Result<Vec<BrokerSet>, ApiError> {
    let sets: Option<Vec<BrokerSet>> =
        assignments.iter().map(|entry| parse_brokers(&entry.broker_ids)).collect();
    sets.filter(|sets| sets.len() == added).ok_or_else(|| {
        let message = format!("assign each of the {added} new partitions to a list of distinct brokers");
        (ErrorCode::INVALID_REPLICA_ASSIGNMENT, message)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_new_partition_is_assigned() {
        let check = |rows: &[&[i32]], added| {
            let row = |brokers: &&[i32]| CreatePartitionsAssignment { broker_ids: brokers.to_vec() };
            let rows: Vec<_> = rows.iter().map(row).collect();
            parse_assignments(&rows, added).map(|sets| sets.len()).map_err(|(code, _)| code)
        };
        assert_eq!(check(&[&[7], &[7, 8]], 2), Ok(2));
        let wrong: [(&[&[i32]], usize); 4] = [(&[&[7]], 2), (&[], 1), (&[&[7, 7]], 1), (&[&[]], 1)];
        for (rows, added) in wrong {
            assert_eq!(check(rows, added), Err(ErrorCode::INVALID_REPLICA_ASSIGNMENT), "{rows:?}");
        }
    }
}

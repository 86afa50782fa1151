//! `ElectLeaders`: runs preferred leader elections. It never runs an unclean election, because the request can neither
//! name the replica nor accept the data loss.

use super::Call;
use crate::{error_code::ToErrorCode as _, names::item_weight};
use cairn_access::Operation;
use cairn_base::ids::{BrokerId, PartitionIndex};
use cairn_proto::kafka::{
    ErrorCode,
    elect_leaders::{ElectLeadersRequest, ElectLeadersResponse, PartitionResult, ReplicaElectionResult},
};
use cairn_service::{Access, AdmissionError, ElectionError, NamedPartition};

/// The protocol's election types.
const PREFERRED: i8 = 0;
const UNCLEAN: i8 = 1;

type Outcome = (ErrorCode, Option<String>);

pub(super) async fn handle(
    call: &Call,
    request: ElectLeadersRequest,
) -> Result<ElectLeadersResponse, AdmissionError> {
    let broker = &call.shared.broker;
    let context = call.context_with_timeout(request.timeout_ms);
    let wants_all = request.topic_partitions.is_none();
    let named = request.topic_partitions.iter().flatten();
    match broker
        .admission()
        .check_item_count(named.map(|topic| item_weight(&topic.topic, topic.partitions.len())).sum())
    {
        // Version 0 has no top-level error field.
        Err(rejection) if call.version > 0 => {
            return Ok(ElectLeadersResponse { error_code: rejection.code(), ..Default::default() });
        }
        checked => checked?,
    }
    if let Err(denial) = call.authorize(Access::cluster(Operation::Alter)) {
        return Ok(reject_all(request, denial.code()));
    }
    let mut partitions = Vec::new();
    let mut unknown = Vec::new();
    for topic in request.topic_partitions.unwrap_or_default() {
        for index in topic.partitions {
            match u32::try_from(index) {
                Ok(index) => partitions.push((topic.topic.clone(), PartitionIndex(index))),
                Err(_) => unknown.push((topic.topic.clone(), index)),
            }
        }
    }
    let elected: Vec<(NamedPartition, Outcome)> = match request.election_type {
        PREFERRED if wants_all || !partitions.is_empty() => {
            let outcomes = broker.admin().elect_preferred(&context, partitions).await?;
            outcomes.into_iter().map(|(named, outcome)| (named, error_fields(outcome))).collect()
        }
        PREFERRED => Vec::new(),
        UNCLEAN => {
            partitions.into_iter().map(|named| (named.clone(), reject_unclean(call, &named))).collect()
        }
        _ => {
            let error_code = ErrorCode::INVALID_REQUEST;
            return Ok(ElectLeadersResponse { error_code, ..Default::default() });
        }
    };
    let known = elected
        .into_iter()
        .map(|((topic, index), outcome)| (topic, i32::try_from(index.get()).unwrap_or(i32::MAX), outcome));
    let not_found = (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, Some("there is no such partition".to_owned()));
    let unknown = unknown.into_iter().map(|(topic, index)| (topic, index, not_found.clone()));
    let mut results: Vec<ReplicaElectionResult> = Vec::new();
    for (topic, partition_id, (error_code, error_message)) in known.chain(unknown) {
        let result = PartitionResult { partition_id, error_code, error_message };
        match results.iter_mut().find(|known| known.topic == topic) {
            Some(known) => known.partition_result.push(result),
            None => results.push(ReplicaElectionResult { topic, partition_result: vec![result] }),
        }
    }
    Ok(ElectLeadersResponse { replica_election_results: results, ..Default::default() })
}

fn reject_all(request: ElectLeadersRequest, error_code: ErrorCode) -> ElectLeadersResponse {
    let reject = |partition_id| PartitionResult { partition_id, error_code, error_message: None };
    let results = request.topic_partitions.into_iter().flatten().map(|topic| ReplicaElectionResult {
        topic: topic.topic,
        partition_result: topic.partitions.into_iter().map(reject).collect(),
    });
    ElectLeadersResponse { error_code, replica_election_results: results.collect(), ..Default::default() }
}

fn error_fields(outcome: Result<BrokerId, ElectionError>) -> Outcome {
    match outcome {
        Ok(_) => (ErrorCode::NONE, None),
        Err(error) => {
            let code = match &error {
                ElectionError::Topic(error) => error.code(),
                ElectionError::NotNeeded => ErrorCode::ELECTION_NOT_NEEDED,
                ElectionError::PreferredNotAvailable { .. } => ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE,
            };
            (code, Some(error.to_string()))
        }
    }
}

fn reject_unclean(call: &Call, named: &NamedPartition) -> Outcome {
    let (topic, index) = named;
    let view = match call.view() {
        Ok(view) => view,
        Err(rejection) => return (rejection.code(), Some(rejection.to_string())),
    };
    let record = view.visible_topic(topic).and_then(|topic| topic.partition(*index));
    match record {
        None => (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, Some("there is no such partition".into())),
        Some(record) if record.leader.is_some() => {
            (ErrorCode::ELECTION_NOT_NEEDED, Some("the partition has a leader".into()))
        }
        Some(_) => {
            let message = "no complete replica is running. To elect another replica and accept data loss, use: cairn topic elect-leaders --unclean";
            (ErrorCode::ELIGIBLE_LEADERS_NOT_AVAILABLE, Some(message.into()))
        }
    }
}

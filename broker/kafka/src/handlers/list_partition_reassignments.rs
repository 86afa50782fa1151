//! `ListPartitionReassignments`: lists the reassignments in progress.

use super::{Call, metadata::broker_ids};
use crate::error_code::ToErrorCode as _;
use cairn_proto::kafka::list_partition_reassignments::{
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse, OngoingPartitionReassignment,
    OngoingTopicReassignment,
};
use cairn_service::AdmissionError;

pub(super) async fn handle(
    call: &Call,
    request: ListPartitionReassignmentsRequest,
) -> Result<ListPartitionReassignmentsResponse, AdmissionError> {
    let moving = match call.shared.broker.admin().reassignments(&call.context, "") {
        Ok(moving) => moving,
        Err(error) => {
            let error_code = error.code();
            let error_message = Some(error.to_string());
            return Ok(ListPartitionReassignmentsResponse {
                error_code,
                error_message,
                ..Default::default()
            });
        }
    };
    let mut topics: Vec<OngoingTopicReassignment> = Vec::new();
    for (name, index, record) in moving {
        let partition_index = i32::try_from(index.get()).unwrap_or(i32::MAX);
        let is_requested = request.topics.as_ref().is_none_or(|requested| {
            requested
                .iter()
                .any(|topic| topic.name == name && topic.partition_indexes.contains(&partition_index))
        });
        if !is_requested {
            continue;
        }
        let partition = OngoingPartitionReassignment {
            partition_index,
            replicas: broker_ids(&record.replicas),
            adding_replicas: broker_ids(&record.adding),
            removing_replicas: broker_ids(&record.removing),
        };
        match topics.last_mut() {
            Some(last) if last.name == name => last.partitions.push(partition),
            _ => topics.push(OngoingTopicReassignment { name, partitions: vec![partition] }),
        }
    }
    Ok(ListPartitionReassignmentsResponse { topics, ..Default::default() })
}

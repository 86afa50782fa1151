//! `DescribeCluster`: returns the brokers and the cluster id.

use super::Call;
use crate::names::{controller_number, kafka_broker};
use cairn_access::{Operation, Pattern, ResourceType};
use cairn_proto::kafka::{
    ErrorCode,
    describe_cluster::{DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse},
};
use cairn_service::{Access, AdmissionError, ClusterView};

/// The protocol's endpoint types.
const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;
const CLUSTER_OPERATIONS: &[Operation] = &[
    Operation::Create,
    Operation::Alter,
    Operation::Describe,
    Operation::ClusterAction,
    Operation::DescribeConfigs,
    Operation::AlterConfigs,
    Operation::IdempotentWrite,
];

/// The operations that the client may perform on the cluster, as a bit field. As in Kafka, it needs Describe to see any.
pub(super) fn cluster_operations(view: &ClusterView<'_>) -> i32 {
    match view.permissions.allows(Access::cluster(Operation::Describe)) {
        true => {
            view.permissions.operation_bits(CLUSTER_OPERATIONS, ResourceType::Cluster, Pattern::CLUSTER_NAME)
        }
        false => 0,
    }
}

pub(super) async fn handle(
    call: &Call,
    request: DescribeClusterRequest,
) -> Result<DescribeClusterResponse, AdmissionError> {
    let broker = &call.shared.broker;
    let view = call.view()?;
    let reject = |error_code, message: &str| {
        let error_message = Some(message.to_owned());
        Ok(DescribeClusterResponse { error_code, error_message, ..Default::default() })
    };
    match request.endpoint_type {
        BROKERS => {}
        CONTROLLERS => return reject(ErrorCode::MISMATCHED_ENDPOINT_TYPE, "this is a broker endpoint"),
        _ => return reject(ErrorCode::UNSUPPORTED_ENDPOINT_TYPE, "unsupported endpoint type"),
    }
    let listed = view.brokers().filter(|(_, record)| request.include_fenced_brokers || !record.fenced);
    let brokers = listed.filter_map(|(id, _)| {
        let (broker_id, record, host, port) = kafka_broker(&view, *id)?;
        Some(DescribeClusterBroker {
            broker_id,
            host,
            port,
            rack: record.rack.clone(),
            is_fenced: record.fenced,
        })
    });
    let mut response = DescribeClusterResponse {
        cluster_id: view.cluster_id(),
        controller_id: controller_number(broker, &view),
        brokers: brokers.collect(),
        ..Default::default()
    };
    if request.include_cluster_authorized_operations {
        response.cluster_authorized_operations = cluster_operations(&view);
    }
    Ok(response)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operations_mask_matches_the_operation_codes() {
        let create = 5;
        let alter = 7;
        let describe = 8;
        let cluster_action = 9;
        let describe_configs = 10;
        let alter_configs = 11;
        let idempotent_write = 12;
        let operations =
            [create, alter, describe, cluster_action, describe_configs, alter_configs, idempotent_write];
        assert_eq!(
            CLUSTER_OPERATIONS.iter().map(|operation| operation.code()).collect::<Vec<_>>(),
            operations
        );
    }
}

//! `DescribeCluster`: returns the brokers and the cluster id.

use super::Call;
use crate::names::{broker_number, controller_number, host_and_port, kafka_brokers};
use cairn_access::{Operation, Pattern, ResourceType};
use cairn_proto::{
    kafka::{
        ErrorCode,
        describe_cluster::{DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse},
        later_versions,
    },
    kafka_message,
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

#[expect(clippy::unused_async, reason = "handlers are called alike")]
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
    let brokers = kafka_brokers(&view).map(|(broker_id, record, host, port)| {
        let rack = record.rack.clone();
        DescribeClusterBroker { broker_id, host, port, rack }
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

/// Handles version 2, which can list fenced brokers too.
pub(super) async fn handle_later(
    call: &Call,
    request: later_versions::DescribeClusterRequest,
) -> Result<later_versions::DescribeClusterResponse, AdmissionError> {
    let later_versions::DescribeClusterRequest {
        include_cluster_authorized_operations, endpoint_type, ..
    } = request;
    let earlier =
        handle(call, DescribeClusterRequest { include_cluster_authorized_operations, endpoint_type }).await?;
    let view = call.view()?;
    let listed = view.brokers().filter(|(_, record)| {
        earlier.error_code.is_none() && (request.include_fenced_brokers || !record.fenced)
    });
    let brokers = listed.filter_map(|(id, record)| {
        let (host, port) = host_and_port(record.endpoints.kafka_at(view.listener)?)?;
        Some(kafka_message!(later_versions::DescribeClusterBroker {
            broker_id: broker_number(*id),
            host,
            port,
            rack: record.rack.clone(),
            is_fenced: record.fenced
        }))
    });
    Ok(kafka_message!(later_versions::DescribeClusterResponse {
        brokers: brokers.collect(),
        error_code: earlier.error_code,
        error_message: earlier.error_message,
        cluster_id: earlier.cluster_id,
        controller_id: earlier.controller_id,
        cluster_authorized_operations: earlier.cluster_authorized_operations
    }))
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

//! `DescribeCluster`: returns the brokers and the cluster id.

use super::Call;
use crate::{
    listener::kafka::names::{cluster_id, controller_number, kafka_brokers},
    service::AdmissionError,
};
use cairn_proto::kafka::{
    ErrorCode,
    describe_cluster::{DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse},
};

/// The protocol's endpoint types.
const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;
/// All cluster operations, because there is no authorization: create, alter, describe, cluster action, describe and
/// alter configs, and idempotent write.
pub(super) const CLUSTER_OPERATIONS: i32 = 0b1_1111_1010_0000;

#[expect(clippy::unused_async, reason = "handlers are called alike")]
pub(super) async fn handle(
    call: &Call,
    request: DescribeClusterRequest,
) -> Result<DescribeClusterResponse, AdmissionError> {
    let broker = &call.shared.broker;
    let image = broker.cluster(&call.context)?;
    let reject = |error_code, message: &str| {
        let error_message = Some(message.to_owned());
        Ok(DescribeClusterResponse { error_code, error_message, ..Default::default() })
    };
    match request.endpoint_type {
        BROKERS => {}
        CONTROLLERS => return reject(ErrorCode::MISMATCHED_ENDPOINT_TYPE, "this is a broker endpoint"),
        _ => return reject(ErrorCode::UNSUPPORTED_ENDPOINT_TYPE, "unsupported endpoint type"),
    }
    let brokers = kafka_brokers(&image).map(|(broker_id, record, host, port)| {
        let rack = record.rack.clone();
        DescribeClusterBroker { broker_id, host, port, rack }
    });
    let mut response = DescribeClusterResponse {
        cluster_id: cluster_id(&image),
        controller_id: controller_number(broker, &image),
        brokers: brokers.collect(),
        ..Default::default()
    };
    if request.include_cluster_authorized_operations {
        response.cluster_authorized_operations = CLUSTER_OPERATIONS;
    }
    Ok(response)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operations_mask_matches_the_operation_codes() {
        let [create, alter, describe, cluster_action, describe_configs, alter_configs, idempotent_write] =
            [5, 7, 8, 9, 10, 11, 12];
        let operations =
            [create, alter, describe, cluster_action, describe_configs, alter_configs, idempotent_write];
        assert_eq!(CLUSTER_OPERATIONS, operations.iter().map(|bit| 1 << bit).sum::<i32>());
    }
}

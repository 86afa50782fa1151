//! `ListConfigResources`: lists the brokers, and those topics and groups with settings that the client may describe.

use super::Call;
use crate::{
    config_resource::{BROKER, GROUP, TOPIC},
    error_code::ToErrorCode as _,
    names::kafka_brokers,
};
use cairn_access::Operation;
use cairn_proto::kafka::{
    ErrorCode,
    list_config_resources::{ListConfigResourcesRequest, ListConfigResourcesResponse, ListedResource},
};
use cairn_service::{Access, AdmissionError};
use std::{collections::BTreeSet, ops::Bound};

/// Resource types of which Cairn has no resources.
const BROKER_LOGGER: i8 = 8;
const CLIENT_METRICS: i8 = 16;

pub(super) async fn handle(
    call: &Call,
    request: ListConfigResourcesRequest,
) -> Result<ListConfigResourcesResponse, AdmissionError> {
    let view = call.view()?;
    let reject = |error_code| Ok(ListConfigResourcesResponse { error_code, ..Default::default() });
    if let Err(denial) = call.authorize(Access::cluster(Operation::DescribeConfigs)) {
        return reject(denial.code());
    }
    let types: BTreeSet<i8> = match call.version {
        0 => [CLIENT_METRICS].into(),
        _ if request.resource_types.is_empty() => [TOPIC, BROKER, GROUP].into(),
        _ => request.resource_types.into_iter().collect(),
    };
    let mut config_resources = Vec::new();
    for resource_type in types {
        let names: Vec<String> = match resource_type {
            TOPIC => view.visible_topics(Bound::Unbounded).map(|topic| topic.name.clone()).collect(),
            BROKER => kafka_brokers(&view).map(|(number, ..)| number.to_string()).collect(),
            GROUP => view.configured_groups().cloned().collect(),
            BROKER_LOGGER | CLIENT_METRICS => continue,
            _ => return reject(ErrorCode::UNSUPPORTED_VERSION),
        };
        let resource = |resource_name| ListedResource { resource_name, resource_type };
        config_resources.extend(names.into_iter().map(resource));
    }
    Ok(ListConfigResourcesResponse { config_resources, ..Default::default() })
}

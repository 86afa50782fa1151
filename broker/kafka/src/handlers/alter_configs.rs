//! `AlterConfigs`: replaces the settings of a topic or group, or the cluster-wide defaults. Settings that the request omits
//! are reset.

use super::Call;
use crate::{
    config_resource::ConfigResource,
    error_code::{ApiError, ToErrorCode as _},
};
use cairn_proto::kafka::{
    ErrorCode,
    alter_configs::{
        AlterConfigsRequest, AlterConfigsResource, AlterConfigsResourceResponse, AlterConfigsResponse,
    },
};
use cairn_service::{AdmissionError, ConfigChanges};
use std::collections::BTreeMap;

pub(super) async fn handle(
    call: &Call,
    request: AlterConfigsRequest,
) -> Result<AlterConfigsResponse, AdmissionError> {
    let resources = request.resources.iter();
    let named = resources.map(|resource| (resource.resource_type, resource.resource_name.as_str()));
    let checked = check_resources(call, named);
    let mut responses = Vec::with_capacity(request.resources.len());
    for (resource, checked) in request.resources.into_iter().zip(checked) {
        let resource_type = resource.resource_type;
        let resource_name = resource.resource_name.clone();
        let outcome = match checked {
            Ok(()) => alter(call, resource, request.validate_only).await,
            rejected => rejected,
        };
        let (error_code, error_message) = error_fields(outcome);
        responses.push(AlterConfigsResourceResponse {
            error_code,
            error_message,
            resource_type,
            resource_name,
        });
    }
    Ok(AlterConfigsResponse { responses, ..Default::default() })
}

async fn alter(call: &Call, resource: AlterConfigsResource, validate_only: bool) -> Result<(), ApiError> {
    let mut values = Vec::with_capacity(resource.configs.len());
    for config in resource.configs {
        let value = config.value.ok_or_else(|| no_value(&config.name))?;
        values.push((config.name, value));
    }
    let resource_type = resource.resource_type;
    let name = resource.resource_name.as_str();
    apply(call, resource_type, name, ConfigChanges::Replace(values), validate_only).await
}

/// Applies changes to the resource with this type and name.
pub(super) async fn apply(
    call: &Call,
    resource_type: i8,
    name: &str,
    changes: ConfigChanges,
    validate_only: bool,
) -> Result<(), ApiError> {
    let broker = &call.shared.broker;
    match ConfigResource::parse(resource_type, name, broker.id())? {
        ConfigResource::Topic(name) => {
            let altered =
                broker.admin().alter_topic_configs(&call.context, name, changes, validate_only).await;
            altered.map_err(|error| (error.code(), error.to_string()))
        }
        ConfigResource::Group(name) => {
            let altered =
                broker.admin().alter_group_configs(&call.context, name, changes, validate_only).await;
            altered.map_err(|error| (error.code(), error.to_string()))
        }
        ConfigResource::OwnBroker => {
            let altered = broker.admin().alter_broker_configs(&call.context, changes, validate_only).await;
            altered.map_err(|error| (error.code(), error.to_string()))
        }
        ConfigResource::AllBrokers => {
            let altered = broker.admin().alter_cluster_configs(&call.context, changes, validate_only).await;
            altered.map_err(|error| (error.code(), error.to_string()))
        }
    }
}

/// Returns a result per resource: an error if the request names too many resources, or this one more than once.
pub(super) fn check_resources<'a>(
    call: &Call,
    named: impl Iterator<Item = (i8, &'a str)> + Clone,
) -> Vec<Result<(), ApiError>> {
    let mut counts: BTreeMap<(i8, &str), usize> = BTreeMap::new();
    for resource in named.clone() {
        *counts.entry(resource).or_default() += 1;
    }
    let too_many = call.shared.broker.admission().check_item_count(counts.values().sum()).err();
    let check = |resource: (i8, &'a str)| match &too_many {
        Some(rejection) => Err((rejection.code(), rejection.to_string())),
        None if counts.get(&resource).is_some_and(|count| *count > 1) => {
            Err((ErrorCode::INVALID_REQUEST, "the request names the resource twice".into()))
        }
        None => Ok(()),
    };
    named.map(check).collect()
}

pub(super) fn no_value(name: &str) -> ApiError {
    let short_name: String = name.chars().take(64).collect();
    (ErrorCode::INVALID_REQUEST, format!("{short_name:?} has no value"))
}

/// Converts a result to the response's error code and message.
pub(super) fn error_fields(outcome: Result<(), ApiError>) -> (ErrorCode, Option<String>) {
    match outcome {
        Ok(()) => (ErrorCode::NONE, None),
        Err((error_code, message)) => (error_code, Some(message)),
    }
}

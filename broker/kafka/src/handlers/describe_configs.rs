//! `DescribeConfigs`: returns the settings of topics, groups and this broker, with their values, sources and documentation.

use super::Call;
use crate::{
    config_resource::{BROKER, ConfigResource, source_number, type_number},
    error_code::{ApiError, ToErrorCode as _},
};
use cairn_proto::kafka::{
    ErrorCode,
    describe_configs::{
        DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResourceResult,
        DescribeConfigsResponse, DescribeConfigsResult, DescribeConfigsSynonym,
    },
};
use cairn_service::{AdmissionError, ConfigSource, DescribedConfig};
use std::collections::BTreeSet;

/// The optional details that the client requested.
#[derive(Clone, Copy, Debug)]
struct Include {
    synonyms: bool,
    documentation: bool,
}

pub(super) async fn handle(
    call: &Call,
    request: DescribeConfigsRequest,
) -> Result<DescribeConfigsResponse, AdmissionError> {
    let too_many = call.shared.broker.admission().check_item_count(request.resources.len()).err();
    let include =
        Include { synonyms: request.include_synonyms, documentation: request.include_documentation };
    let mut seen = BTreeSet::new();
    let mut results = Vec::new();
    for resource in request.resources {
        // Skip duplicates, because a result is much larger than its request.
        if !seen.insert((resource.resource_type, resource.resource_name.clone())) {
            continue;
        }
        let outcome = match &too_many {
            Some(rejection) => Err((rejection.code(), rejection.to_string())),
            None => describe(call, &resource),
        };
        let (configs, (error_code, error_message)) = match outcome {
            Ok(configs) => (configs, (ErrorCode::NONE, None)),
            Err((error_code, message)) => (Vec::new(), (error_code, Some(message))),
        };
        let keys = resource.configuration_keys.unwrap_or_default();
        let is_requested =
            |config: &DescribedConfig| keys.is_empty() || keys.iter().any(|key| key == config.name);
        results.push(DescribeConfigsResult {
            error_code,
            error_message,
            resource_type: resource.resource_type,
            resource_name: resource.resource_name,
            configs: configs
                .iter()
                .filter(|config| is_requested(config))
                .map(|config| encode_config(config, resource.resource_type, include))
                .collect(),
        });
    }
    Ok(DescribeConfigsResponse { results, ..Default::default() })
}

fn describe(call: &Call, resource: &DescribeConfigsResource) -> Result<Vec<DescribedConfig>, ApiError> {
    let broker = &call.shared.broker;
    match ConfigResource::parse(resource.resource_type, &resource.resource_name, broker.id())? {
        ConfigResource::Topic(name) => {
            let configs = broker.admin().describe_topic_configs(&call.context, name);
            configs.map_err(|error| (error.code(), error.to_string()))
        }
        ConfigResource::Group(name) => {
            let configs = broker.admin().describe_group_configs(&call.context, name);
            configs.map_err(|rejection| (rejection.code(), rejection.to_string()))
        }
        ConfigResource::OwnBroker => {
            let configs = broker.admin().describe_broker_configs(&call.context);
            configs.map_err(|rejection| (rejection.code(), rejection.to_string()))
        }
        ConfigResource::AllBrokers => {
            let configs = broker.admin().describe_cluster_configs(&call.context);
            configs.map_err(|rejection| (rejection.code(), rejection.to_string()))
        }
    }
}

fn encode_config(
    config: &DescribedConfig,
    resource_type: i8,
    include: Include,
) -> DescribeConfigsResourceResult {
    let synonym = |synonym: &cairn_service::ConfigSynonym| DescribeConfigsSynonym {
        name: synonym.name.to_owned(),
        value: Some(synonym.value.clone()),
        source: source_number(synonym.source),
    };
    DescribeConfigsResourceResult {
        name: config.name.to_owned(),
        value: config.synonyms.first().map(|effective| effective.value.clone()),
        read_only: config.read_only,
        is_default: is_default(resource_type, config.source()),
        config_source: source_number(config.source()),
        // None of the settings is a secret.
        is_sensitive: false,
        synonyms: config.synonyms.iter().filter(|_| include.synonyms).map(synonym).collect(),
        config_type: type_number(config.config_type),
        documentation: include.documentation.then(|| config.documentation.to_owned()),
    }
}

/// A value that a topic inherits counts as a default. Otherwise a tool that writes the other values back would pin it to the topic.
fn is_default(resource_type: i8, source: ConfigSource) -> bool {
    match resource_type {
        BROKER => matches!(source, ConfigSource::Default),
        _ => !matches!(source, ConfigSource::Topic | ConfigSource::Group),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config_resource::TOPIC;

    #[test]
    fn inherited_value_is_a_default_only_for_a_topic() {
        assert!(is_default(TOPIC, ConfigSource::Cluster));
        assert!(!is_default(TOPIC, ConfigSource::Topic));
        assert!(!is_default(BROKER, ConfigSource::Cluster));
        assert!(is_default(BROKER, ConfigSource::Default));
    }
}

//! `IncrementalAlterConfigs`: sets, resets, appends to or subtracts from individual settings or defaults.

use super::{
    Call,
    alter_configs::{apply, check_resources, error_fields, no_value},
};
use crate::error_code::ApiError;
use cairn_proto::kafka::{
    ErrorCode,
    incremental_alter_configs::{
        AlterConfigsResource, AlterConfigsResourceResponse, AlterableConfig, IncrementalAlterConfigsRequest,
        IncrementalAlterConfigsResponse,
    },
};
use cairn_service::{AdmissionError, ConfigChange, ConfigChanges};

pub(super) async fn handle(
    call: &Call,
    request: IncrementalAlterConfigsRequest,
) -> Result<IncrementalAlterConfigsResponse, AdmissionError> {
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
    Ok(IncrementalAlterConfigsResponse { responses, ..Default::default() })
}

async fn alter(call: &Call, resource: AlterConfigsResource, validate_only: bool) -> Result<(), ApiError> {
    let changes = resource.configs.into_iter().map(change).collect::<Result<_, _>>()?;
    let resource_type = resource.resource_type;
    let name = resource.resource_name.as_str();
    apply(call, resource_type, name, ConfigChanges::Incremental(changes), validate_only).await
}

fn change(config: AlterableConfig) -> Result<(String, ConfigChange), ApiError> {
    let AlterableConfig { name, config_operation, value } = config;
    let value = value.ok_or_else(|| no_value(&name));
    let change = match config_operation {
        0 => ConfigChange::Set(value?),
        1 => ConfigChange::Reset,
        2 => ConfigChange::Append(value?),
        3 => ConfigChange::Subtract(value?),
        other => {
            let message = format!("operation {other}: 0 sets, 1 resets, 2 appends and 3 subtracts");
            return Err((ErrorCode::INVALID_REQUEST, message));
        }
    };
    Ok((name, change))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operation_codes_map_to_changes() {
        let given = |config_operation, value: Option<&str>| {
            let value = value.map(str::to_owned);
            change(AlterableConfig { name: "a".into(), config_operation, value })
                .map(|(_, change)| change)
                .map_err(|(code, _)| code)
        };
        assert_eq!(given(0, Some("x")), Ok(ConfigChange::Set("x".into())));
        assert_eq!(given(1, None), Ok(ConfigChange::Reset));
        assert_eq!(given(2, Some("x")), Ok(ConfigChange::Append("x".into())));
        assert_eq!(given(3, Some("x")), Ok(ConfigChange::Subtract("x".into())));
        for (operation, value) in [(4, Some("x")), (-1, Some("x")), (0, None), (2, None), (3, None)] {
            assert_eq!(given(operation, value), Err(ErrorCode::INVALID_REQUEST), "{operation}");
        }
    }
}

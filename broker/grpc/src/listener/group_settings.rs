//! The `GroupSettings` service: lists the settings of groups, and validates changes that include them.

use super::{
    SMALL_REQUEST_BYTES_MAX, Services,
    configuration::proposed_change,
    error_code::{CodeAndMessage, ToErrorCode as _},
    service_macro::grpc_service,
};
use cairn_proto::v1::{
    self,
    group_settings_server::{GroupSettings, GroupSettingsServer},
};
use cairn_service::{ConfigChange, ConfigChanges, admin::validation::ProposedChange};
use tonic::{Request, Response, Status};

grpc_service! {
    impl GroupSettings for Services {
        fn list_group_settings(v1::ListGroupSettingsRequest) -> v1::ListGroupSettingsResponse;
        fn validate_with_group_settings(v1::ValidateWithGroupSettingsRequest) -> v1::ValidateChangesResponse;
    }
}

pub(super) fn server(services: &Services) -> GroupSettingsServer<Services> {
    GroupSettingsServer::new(services.clone()).max_decoding_message_size(SMALL_REQUEST_BYTES_MAX)
}

impl Services {
    async fn list_group_settings(
        &self,
        request: Request<v1::ListGroupSettingsRequest>,
    ) -> Result<Response<v1::ListGroupSettingsResponse>, Status> {
        let mut response = v1::ListGroupSettingsResponse::default();
        match self.broker.admin().list_group_configs(&self.call_context(&request)) {
            Ok((groups, has_hidden)) => {
                for (group, values) in groups {
                    response
                        .groups
                        .push(v1::OwnGroupSettings { group, values: values.into_iter().collect() });
                }
                response.has_hidden_groups = has_hidden;
            }
            Err(error) => (response.error, response.message) = error.code_and_message(),
        }
        Ok(Response::new(response))
    }

    async fn validate_with_group_settings(
        &self,
        request: Request<v1::ValidateWithGroupSettingsRequest>,
    ) -> Result<Response<v1::ValidateChangesResponse>, Status> {
        let context = self.call_context(&request);
        let changes = request.into_inner().changes.into_iter().map(group_or_other_change).collect();
        Ok(self.validation_response(&context, changes).await)
    }
}

pub(super) fn group_or_other_change(
    change: v1::GroupOrOtherChange,
) -> Result<ProposedChange, CodeAndMessage> {
    match change.group {
        Some(request) => Ok(group_change(request)),
        None => proposed_change(change.other.unwrap_or_default()),
    }
}

fn group_change(
    v1::AlterQueueSettingsRequest { group, set, reset }: v1::AlterQueueSettingsRequest,
) -> ProposedChange {
    let set = set.into_iter().map(|(name, value)| (name, ConfigChange::Set(value)));
    let reset = reset.into_iter().map(|name| (name, ConfigChange::Reset));
    ProposedChange::AlterGroup(group, ConfigChanges::Incremental(set.chain(reset).collect()))
}

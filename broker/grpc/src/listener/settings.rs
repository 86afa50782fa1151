//! The `Settings` service: changes a topic or the defaults, and returns the records that the change deletes.

use super::{
    Services,
    admin::topic_change,
    error_code::{CodeAndMessage, ToErrorCode as _},
    service_macro::grpc_service,
    topic_defaults::default_changes,
};
use cairn_proto::v1::{self, ErrorCode, change_settings_request::Change, settings_server::Settings};
use cairn_service::{Consent, Context, RecordDeletion, TopicChange};
use tonic::{Request, Response, Status};

grpc_service! {
    impl Settings for Services {
        fn change_settings(v1::ChangeSettingsRequest) -> v1::ChangeSettingsResponse;
    }
}

impl Services {
    async fn change_settings(
        &self,
        request: Request<v1::ChangeSettingsRequest>,
    ) -> Result<Response<v1::ChangeSettingsResponse>, Status> {
        let context = self.call_context(&request);
        let mut response = v1::ChangeSettingsResponse::default();
        match self.apply_settings(&context, request.into_inner()).await {
            Ok(deletions) => {
                response.deletions = deletions.into_iter().map(record_deletion).collect();
                response.metadata_index = self.applied_index(&context);
            }
            Err(failure) => (response.error, response.message) = failure,
        }
        Ok(Response::new(response))
    }

    async fn apply_settings(
        &self,
        context: &Context,
        request: v1::ChangeSettingsRequest,
    ) -> Result<Vec<RecordDeletion>, CodeAndMessage> {
        let consent = if request.allow_data_loss { Consent::Given } else { Consent::Withheld };
        let validate_only = request.dry_run;
        let result = match request.change {
            Some(Change::Topic(topic)) => {
                let change = TopicChange { consent, validate_only, ..topic_change(topic)? };
                self.broker.admin().alter_topic(context, change).await
            }
            Some(Change::Defaults(defaults)) => {
                self.broker
                    .admin()
                    .alter_topic_defaults(context, default_changes(defaults), consent, validate_only)
                    .await
            }
            None => return Err((ErrorCode::InvalidRequest.into(), "set either topic or defaults".into())),
        };
        result.map_err(|error| error.code_and_message())
    }
}

fn record_deletion(deletion: RecordDeletion) -> v1::RecordDeletion {
    let RecordDeletion { topic, records, uncounted_partitions, settings } = deletion;
    let settings = settings.into_iter().map(str::to_owned).collect();
    v1::RecordDeletion { topic, records, uncounted_partitions, settings, needs_consent: true }
}

//! The `Configuration` service: validates changes without making them, and describes replication throttles.

use super::{
    Services,
    admin::{new_topic, topic_change},
    convert::saturating_u32,
    error_code::{CodeAndMessage, ToErrorCode as _},
    security::quota_change,
    service_macro::grpc_service,
};
use cairn_access::Acl;
use cairn_metadata::SecurityChange;
use cairn_proto::v1::{self, ErrorCode, configuration_server::Configuration, proposed_change::Kind};
use cairn_service::{
    Context,
    admin::{security::SecurityError, validation::ProposedChange},
};
use tonic::{Request, Response, Status};

grpc_service! {
    impl Configuration for Services {
        fn validate_changes(v1::ValidateChangesRequest) -> v1::ValidateChangesResponse;
        fn describe_throttles(v1::DescribeThrottlesRequest) -> v1::DescribeThrottlesResponse;
    }
}

impl Services {
    async fn validate_changes(
        &self,
        request: Request<v1::ValidateChangesRequest>,
    ) -> Result<Response<v1::ValidateChangesResponse>, Status> {
        let context = self.call_context(&request);
        let changes = request.into_inner().changes.into_iter().map(proposed_change).collect();
        Ok(self.validation_response(&context, changes).await)
    }

    pub(super) async fn validation_response(
        &self,
        context: &Context,
        changes: Result<Vec<ProposedChange>, CodeAndMessage>,
    ) -> Response<v1::ValidateChangesResponse> {
        let failed = |(error, message)| v1::ValidateChangesResponse { error, message, ..Default::default() };
        Response::new(self.validation(context, changes).await.unwrap_or_else(failed))
    }

    async fn validation(
        &self,
        context: &Context,
        changes: Result<Vec<ProposedChange>, CodeAndMessage>,
    ) -> Result<v1::ValidateChangesResponse, CodeAndMessage> {
        let validation = self
            .broker
            .admin()
            .validate_changes(context, changes?)
            .await
            .map_err(|error| error.code_and_message())?;
        let convert = |(index, error): (usize, SecurityError)| {
            let (error, message) = error.code_and_message();
            v1::RejectedChange { index: saturating_u32(index), error, message }
        };
        Ok(v1::ValidateChangesResponse {
            rejected: validation.rejected.into_iter().map(convert).collect(),
            has_hidden_topics: validation.has_hidden_topics,
            ..Default::default()
        })
    }

    async fn describe_throttles(
        &self,
        request: Request<v1::DescribeThrottlesRequest>,
    ) -> Result<Response<v1::DescribeThrottlesResponse>, Status> {
        let mut response = v1::DescribeThrottlesResponse::default();
        match self.broker.admin().throttle_rates(&self.call_context(&request)) {
            Ok(rates) => response.brokers.extend(rates.into_iter().map(|(broker, leader, follower)| {
                v1::ThrottleRates {
                    broker_id: broker.get(),
                    leader_bytes_per_second: leader,
                    follower_bytes_per_second: follower,
                }
            })),
            Err(error) => (response.error, response.message) = error.code_and_message(),
        }
        Ok(Response::new(response))
    }
}

pub(super) fn proposed_change(change: v1::ProposedChange) -> Result<ProposedChange, CodeAndMessage> {
    let acl =
        |acl: v1::Acl| Acl::try_from(acl).map_err(|unknown| SecurityError::from(unknown).code_and_message());
    let Some(kind) = change.kind else {
        return Err((
            ErrorCode::InvalidRequest.into(),
            "a change is empty, or of a kind that this broker does not know".into(),
        ));
    };
    Ok(match kind {
        Kind::CreateTopic(request) => ProposedChange::CreateTopic(new_topic(request)?),
        Kind::AlterTopic(request) => ProposedChange::AlterTopic(topic_change(request)?),
        Kind::DeleteTopic(request) => ProposedChange::DeleteTopic(request.name),
        Kind::SetPassword(v1::SetPasswordRequest { name, password, is_new }) => {
            ProposedChange::SetPassword { name, password, is_new }
        }
        Kind::DeleteUser(request) => ProposedChange::DeleteUser(request.name),
        Kind::CreateAcls(request) => {
            let acls = request.acls.into_iter().map(acl).collect::<Result<_, _>>()?;
            ProposedChange::Security(SecurityChange::CreateAcls(acls))
        }
        Kind::DeleteAcl(deleted) => ProposedChange::Security(SecurityChange::DeleteAcls(vec![acl(deleted)?])),
        Kind::AlterQuotas(request) => {
            ProposedChange::Security(quota_change(request).map_err(|error| error.code_and_message())?)
        }
    })
}

//! Handles requests to describe the metadata quorum and change its voters.

use crate::listener::{
    Services, cluster,
    error_code::{ToErrorCode, success},
};
use cairn_base::ids::BrokerId;
use cairn_proto::v1::{self, ErrorCode};
use cairn_service::{Context, VoterError};

impl ToErrorCode for VoterError {
    fn code(&self) -> ErrorCode {
        match self {
            Self::Rejected(rejection) => rejection.code(),
            Self::UnknownBroker { .. } | Self::NoAddress { .. } | Self::Membership(_) => {
                ErrorCode::InvalidRequest
            }
            Self::NotController { .. } => ErrorCode::NotLeader,
            Self::Unknown(_) => ErrorCode::OutcomeUnknown,
        }
    }
}

impl Services {
    pub(super) fn quorum_description(&self, context: &Context) -> v1::DescribeQuorumResponse {
        match self.broker.admin().quorum(context) {
            Ok(description) => v1::DescribeQuorumResponse {
                quorum: Some(cluster::quorum(&description.view)),
                metadata_index: description.index.get(),
                observers: description.observers.into_iter().map(BrokerId::get).collect(),
                ..v1::DescribeQuorumResponse::default()
            },
            Err(rejection) => {
                let (error, message) = rejection.code_and_message();
                v1::DescribeQuorumResponse { error, message, ..v1::DescribeQuorumResponse::default() }
            }
        }
    }

    pub(super) async fn change_voters(
        &self,
        context: &Context,
        broker: u32,
        add: bool,
    ) -> v1::ChangeVotersResponse {
        let ((error, message), quorum) =
            match self.broker.admin().change_voters(context, BrokerId(broker), add).await {
                Ok(view) => (success(), Some(cluster::quorum(&view))),
                Err(failure) => (failure.code_and_message(), None),
            };
        v1::ChangeVotersResponse { error, message, quorum }
    }
}

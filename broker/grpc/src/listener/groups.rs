//! The `Groups` service: membership for gRPC consumers, and administration of all groups.

pub(super) mod requests;
pub(super) mod responses;

use super::{
    Services,
    convert::{InvalidField, saturating_u32},
    error_code::{CodeAndMessage, ToErrorCode, success},
    service_macro::grpc_service,
};
use cairn_access::Operation;
use cairn_base::ids::BrokerId;
use cairn_coordinator::{
    CommittedOffsets, CoordinatorError,
    group::{Description, GroupError, GroupKind},
    groups::{DeleteGroupError, NativeCommit, PartitionKey},
    native::{AssignmentUpdate, NativeError},
    share::ShareError,
};
use cairn_proto::v1::{self, ErrorCode, groups_server::Groups};
use cairn_service::{Access, AdmissionError, Consent, Context, GroupCallError};
use requests::Origin;
use tonic::{Request, Response, Status};

/// Why a call fails.
enum Failure {
    Invalid(InvalidField),
    Call(GroupCallError),
}

impl From<InvalidField> for Failure {
    fn from(invalid: InvalidField) -> Self {
        Self::Invalid(invalid)
    }
}

impl From<GroupCallError> for Failure {
    fn from(error: GroupCallError) -> Self {
        Self::Call(error)
    }
}

impl From<AdmissionError> for Failure {
    fn from(rejection: AdmissionError) -> Self {
        Self::Call(rejection.into())
    }
}

impl Failure {
    fn code_and_message(&self) -> CodeAndMessage {
        match self {
            Self::Invalid(invalid) => invalid.code_and_message(),
            Self::Call(error) => error.code_and_message(),
        }
    }
}

fn outcome<T>(result: Result<T, Failure>) -> (CodeAndMessage, Option<T>) {
    match result {
        Ok(value) => (success(), Some(value)),
        Err(failure) => (failure.code_and_message(), None),
    }
}

grpc_service! {
    impl Groups for Services {
        fn find_coordinator(v1::FindCoordinatorRequest) -> v1::FindCoordinatorResponse = find_group_coordinator;
        fn heartbeat(v1::GroupHeartbeatRequest) -> v1::GroupHeartbeatResponse;
        fn leave(v1::LeaveGroupRequest) -> v1::LeaveGroupResponse;
        fn commit_offsets(v1::CommitOffsetsRequest) -> v1::CommitOffsetsResponse = commit_group_offsets;
        fn fetch_offsets(v1::FetchOffsetsRequest) -> v1::FetchOffsetsResponse;
        fn delete_offsets(v1::DeleteOffsetsRequest) -> v1::DeleteOffsetsResponse;
        fn list_groups(v1::ListGroupsRequest) -> v1::ListGroupsResponse;
        fn describe_group(v1::DescribeGroupRequest) -> v1::DescribeGroupResponse;
        fn delete_group(v1::DeleteGroupRequest) -> v1::DeleteGroupResponse;
    }
}

impl Services {
    async fn find_group_coordinator(
        &self,
        request: Request<v1::FindCoordinatorRequest>,
    ) -> Result<Response<v1::FindCoordinatorResponse>, Status> {
        let context = self.call_context(&request);
        let found = self.coordinator_of(&context, &request.get_ref().group).await;
        let ((error, message), found) = outcome(found);
        let (broker_id, grpc_address) = found.unwrap_or_default();
        Ok(Response::new(v1::FindCoordinatorResponse { error, message, broker_id, grpc_address }))
    }

    async fn heartbeat(
        &self,
        request: Request<v1::GroupHeartbeatRequest>,
    ) -> Result<Response<v1::GroupHeartbeatResponse>, Status> {
        let context = self.call_context(&request);
        let client_host = context.principal.address().map(|peer| format!("/{}", peer.ip().to_canonical()));
        let origin =
            Origin { client_id: context.client_id.to_string(), client_host: client_host.unwrap_or_default() };
        let result = self.handle_heartbeat(&context, request.into_inner(), origin).await;
        Ok(Response::new(match outcome(result) {
            (_, Some(directive)) => responses::directive(directive),
            ((error, message), None) => {
                v1::GroupHeartbeatResponse { error, message, ..v1::GroupHeartbeatResponse::default() }
            }
        }))
    }

    async fn leave(
        &self,
        request: Request<v1::LeaveGroupRequest>,
    ) -> Result<Response<v1::LeaveGroupResponse>, Status> {
        let context = self.call_context(&request);
        let request = request.get_ref();
        let left = self.broker.groups().native_leave(&context, &request.group, &request.member_id);
        let ((error, message), _) = outcome(left.map_err(Failure::from));
        Ok(Response::new(v1::LeaveGroupResponse { error, message }))
    }

    async fn commit_group_offsets(
        &self,
        request: Request<v1::CommitOffsetsRequest>,
    ) -> Result<Response<v1::CommitOffsetsResponse>, Status> {
        let context = self.call_context(&request);
        let committed = self.commit(&context, request.into_inner()).await;
        let ((error, message), refused) = outcome(committed);
        let refused = refused.unwrap_or_default();
        Ok(Response::new(v1::CommitOffsetsResponse { error, message, refused }))
    }

    async fn fetch_offsets(
        &self,
        request: Request<v1::FetchOffsetsRequest>,
    ) -> Result<Response<v1::FetchOffsetsResponse>, Status> {
        let context = self.call_context(&request);
        let found = self.fetch(&context, request.into_inner()).await;
        let ((error, message), found) = outcome(found);
        let offsets = responses::offsets(found.unwrap_or_default());
        Ok(Response::new(v1::FetchOffsetsResponse { error, message, offsets }))
    }

    async fn delete_offsets(
        &self,
        request: Request<v1::DeleteOffsetsRequest>,
    ) -> Result<Response<v1::DeleteOffsetsResponse>, Status> {
        let context = self.call_context(&request);
        let kept = self.remove_offsets(&context, request.into_inner()).await;
        let ((error, message), kept) = outcome(kept);
        let kept = responses::places(kept.unwrap_or_default());
        Ok(Response::new(v1::DeleteOffsetsResponse { error, message, kept }))
    }

    async fn list_groups(
        &self,
        request: Request<v1::ListGroupsRequest>,
    ) -> Result<Response<v1::ListGroupsResponse>, Status> {
        let context = self.call_context(&request);
        let ((error, message), groups) =
            outcome(self.broker.groups().list_groups(&context).map_err(Failure::from));
        // `Queues.ListQueues` lists the queues.
        let groups = groups.into_iter().flatten().filter(|(_, group)| group.kind != GroupKind::Share);
        let groups = groups.map(|(group, description)| responses::summary(group, &description)).collect();
        Ok(Response::new(v1::ListGroupsResponse { error, message, groups }))
    }

    async fn describe_group(
        &self,
        request: Request<v1::DescribeGroupRequest>,
    ) -> Result<Response<v1::DescribeGroupResponse>, Status> {
        let context = self.call_context(&request);
        let group = request.into_inner().group;
        let ((error, message), described) = outcome(self.describe(&context, &group).await);
        let Some((description, offsets)) = described else {
            let rejection =
                v1::DescribeGroupResponse { error, message, ..v1::DescribeGroupResponse::default() };
            return Ok(Response::new(rejection));
        };
        Ok(Response::new(v1::DescribeGroupResponse {
            error,
            message,
            summary: Some(responses::summary(group, &description)),
            members: responses::members(description),
            offsets: responses::offsets(offsets),
            coordinator: self.broker.id().get(),
        }))
    }

    async fn delete_group(
        &self,
        request: Request<v1::DeleteGroupRequest>,
    ) -> Result<Response<v1::DeleteGroupResponse>, Status> {
        let context = self.call_context(&request);
        let deleted = self.delete_group_named(&context, request.get_ref()).await;
        let ((error, message), _) = outcome(deleted);
        Ok(Response::new(v1::DeleteGroupResponse { error, message }))
    }
}

impl Services {
    async fn coordinator_of(&self, context: &Context, group: &str) -> Result<(u32, String), Failure> {
        let broker = self.broker.groups().find_coordinator(context, group).await?;
        Ok(self.with_address(context, broker)?)
    }

    /// Returns a broker's id and the address at which this client reaches it.
    pub(super) fn with_address(
        &self,
        context: &Context,
        broker: BrokerId,
    ) -> Result<(u32, String), AdmissionError> {
        let view = self.broker.view(context)?;
        let address = view.broker(broker).and_then(|record| record.endpoints.grpc_at(view.listener));
        Ok((broker.get(), address.unwrap_or_default().to_owned()))
    }

    async fn handle_heartbeat(
        &self,
        context: &Context,
        request: v1::GroupHeartbeatRequest,
        origin: Origin,
    ) -> Result<AssignmentUpdate, Failure> {
        let group = request.group.clone();
        let pattern = Some(request.pattern.clone()).filter(|pattern| !pattern.is_empty());
        let heartbeat = requests::heartbeat(request, origin)?;
        Ok(self.broker.groups().native_heartbeat(context, &group, heartbeat, pattern.as_deref()).await?)
    }

    async fn commit(
        &self,
        context: &Context,
        request: v1::CommitOffsetsRequest,
    ) -> Result<Vec<v1::RefusedOffset>, Failure> {
        let v1::CommitOffsetsRequest { group, member_id, member_epoch, commit_number, offsets } = request;
        self.broker.admission().check_item_count(offsets.len())?;
        self.broker.admission().admit(context, Access::group(Operation::Read, &group))?;
        self.broker.admission().admit_topics(
            context,
            Operation::Read,
            offsets.iter().map(|offset| &offset.topic),
        )?;
        let (offsets, unknown) =
            requests::offsets(offsets, &self.broker.view(context)?, self.broker.clock().wall_ms())?;
        let no_partition = |key: PartitionKey| {
            let message = format!("{} has no partition {}, or the topic was recreated", key.0, key.1);
            rejected_offset(key, ErrorCode::UnknownTopicOrPartition, message)
        };
        let mut rejected: Vec<v1::RefusedOffset> = unknown.into_iter().map(no_partition).collect();
        if member_id.is_empty() {
            // An administrator's commit is all-or-nothing.
            if rejected.is_empty() {
                self.broker.groups().set_offsets(context, &group, offsets).await?;
            }
            return Ok(rejected);
        }
        let commit = NativeCommit { member_id, epoch: member_epoch, number: commit_number, offsets };
        let unassigned = self.broker.groups().native_commit(context, &group, commit).await?;
        let text = "the partition is not currently assigned to this member";
        let unassigned =
            unassigned.into_iter().map(|key| rejected_offset(key, ErrorCode::NotAssigned, text.into()));
        rejected.extend(unassigned);
        Ok(rejected)
    }

    async fn fetch(
        &self,
        context: &Context,
        request: v1::FetchOffsetsRequest,
    ) -> Result<CommittedOffsets, Failure> {
        self.broker.admission().check_subscription_count(partition_count(&request.topics))?;
        let partitions = requests::partition_keys(request.topics)?;
        let partitions = Some(partitions.as_slice()).filter(|partitions| !partitions.is_empty());
        self.broker.groups().wait_for_group(context, &request.group).await?;
        Ok(self.broker.groups().committed_offsets(context, &request.group, partitions)?)
    }

    async fn remove_offsets(
        &self,
        context: &Context,
        request: v1::DeleteOffsetsRequest,
    ) -> Result<Vec<PartitionKey>, Failure> {
        self.broker.admission().check_item_count(partition_count(&request.topics))?;
        let partitions = requests::partition_keys(request.topics)?;
        Ok(self.broker.groups().delete_offsets(context, &request.group, partitions).await?.in_use)
    }

    async fn delete_group_named(
        &self,
        context: &Context,
        request: &v1::DeleteGroupRequest,
    ) -> Result<(), Failure> {
        self.require_groups(context, Access::group(Operation::Delete, &request.group))?;
        let consent = if request.allow_data_loss { Consent::Given } else { Consent::Withheld };
        Ok(self.broker.admin().delete_group(context, &request.group, consent).await?)
    }

    /// Fails with "not found" if the offsets topic does not exist yet, because no group can exist before it.
    fn require_groups(&self, context: &Context, access: Access<'_>) -> Result<(), Failure> {
        self.broker.admission().admit(context, access)?;
        self.broker.view(context)?.has_groups().then_some(()).ok_or_else(not_found)
    }

    async fn describe(
        &self,
        context: &Context,
        group: &str,
    ) -> Result<(Description, CommittedOffsets), Failure> {
        self.require_groups(context, Access::group(Operation::Describe, group))?;
        self.broker.groups().wait_for_group(context, group).await?;
        let Some(description) = self.broker.groups().describe_group(context, group)? else {
            return Err(match self.broker.queues().is_share_group(context, group).await? {
                true => Failure::Call(CoordinatorError::Share(ShareError::IsShareGroup).into()),
                false => not_found(),
            });
        };
        Ok((description, self.broker.groups().committed_offsets(context, group, None)?))
    }
}

pub(super) fn partition_count(topics: &[v1::TopicPartitions]) -> usize {
    topics.iter().map(|topic| topic.partitions.len()).sum()
}

fn not_found() -> Failure {
    Failure::Call(CoordinatorError::Delete(DeleteGroupError::NotFound).into())
}

fn rejected_offset(key: PartitionKey, error: ErrorCode, message: String) -> v1::RefusedOffset {
    let (topic, partition) = key;
    v1::RefusedOffset {
        topic,
        partition: saturating_u32(usize::try_from(partition).unwrap_or(0)),
        error: error.into(),
        message,
    }
}

impl ToErrorCode for GroupCallError {
    fn code(&self) -> ErrorCode {
        match self {
            Self::Rejected(rejection) => rejection.code(),
            Self::Topic(error) => error.code(),
            Self::InvalidPattern(_) => ErrorCode::InvalidRequest,
            Self::HasDeadJobs(_) => ErrorCode::QueueHasDeadJobs,
            Self::Coordinator(error) => error.code(),
        }
    }
}

impl ToErrorCode for CoordinatorError {
    fn code(&self) -> ErrorCode {
        match self {
            Self::NotCoordinator => ErrorCode::NotCoordinator,
            Self::Loading | Self::OverBudget(_) | Self::NotAvailable(_) => ErrorCode::CoordinatorNotReady,
            Self::OutcomeUnknown(_) => ErrorCode::OutcomeUnknown,
            Self::InvalidName { .. } | Self::MetadataTooLong { .. } | Self::TooLarge => {
                ErrorCode::InvalidRequest
            }
            Self::Group(error) => error.code(),
            Self::Delete(DeleteGroupError::NotFound) => ErrorCode::UnknownGroup,
            Self::Delete(DeleteGroupError::NotEmpty) => ErrorCode::GroupNotEmpty,
            Self::Native(error) => error.code(),
            Self::Share(error) => error.code(),
            Self::Transaction(rejection) => rejection.code(),
        }
    }
}

impl ToErrorCode for ShareError {
    fn code(&self) -> ErrorCode {
        match self {
            Self::Invalid(_) => ErrorCode::InvalidRequest,
            Self::IsConsumerGroup | Self::IsShareGroup => ErrorCode::GroupOfOtherKind,
            Self::UnknownMember | Self::FencedEpoch => ErrorCode::UnknownMember,
            Self::Full { .. } => ErrorCode::GroupFull,
        }
    }
}

impl ToErrorCode for NativeError {
    fn code(&self) -> ErrorCode {
        match self {
            Self::InvalidSessionTimeout { .. } | Self::InvalidTopics { .. } | Self::TooManyTopics { .. } => {
                ErrorCode::InvalidRequest
            }
            Self::UnknownMember | Self::FencedEpoch | Self::GroupNotFound => ErrorCode::UnknownMember,
            Self::FencedInstance | Self::UnreleasedInstance => ErrorCode::FencedInstance,
            Self::StaleEpoch { .. } => ErrorCode::StaleMemberEpoch,
            Self::Full { .. } => ErrorCode::GroupFull,
            Self::NotConvertible(_) => ErrorCode::GroupOfOtherKind,
            Self::NotWritten(_) | Self::Rebalancing => ErrorCode::CoordinatorNotReady,
        }
    }
}

/// Errors of the classic group protocol, which gRPC clients do not use.
impl ToErrorCode for GroupError {
    fn code(&self) -> ErrorCode {
        match self {
            Self::UnknownMember => ErrorCode::UnknownMember,
            Self::FencedInstance => ErrorCode::FencedInstance,
            Self::Full { .. } | Self::MetadataTooLarge { .. } => ErrorCode::GroupFull,
            Self::NotWritten => ErrorCode::CoordinatorNotReady,
            Self::IllegalGeneration { .. } | Self::StaleMemberEpoch { .. } | Self::RebalanceInProgress => {
                ErrorCode::StaleMemberEpoch
            }
            Self::InvalidSessionTimeout { .. } | Self::MemberIdRequired(_) | Self::InconsistentProtocol => {
                ErrorCode::InvalidRequest
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_replication::ProduceError;

    #[test]
    fn possibly_written_record_maps_to_outcome_unknown() {
        let code = |error: ProduceError| CoordinatorError::from(error).code();
        assert_eq!(
            code(ProduceError::OutcomeUnknown("another broker leads".into())),
            ErrorCode::OutcomeUnknown
        );
        assert_eq!(code(ProduceError::NotEnoughReplicasAfterAppend), ErrorCode::OutcomeUnknown);
        assert_eq!(code(ProduceError::StorageFull("full".into())), ErrorCode::CoordinatorNotReady);
    }
}

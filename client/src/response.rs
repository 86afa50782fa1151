//! Uniform access to the error code and message of a response.

use crate::retry::code_of;
use cairn_proto::v1::{self, ErrorCode};

/// A response that can carry an error.
pub(crate) trait Answer {
    /// Returns the error code and message.
    fn error(&self) -> (ErrorCode, &str);
}

macro_rules! answers {
    ($($answer:ident),* $(,)?) => {
        $(impl Answer for v1::$answer {
            fn error(&self) -> (ErrorCode, &str) {
                (code_of(self.error), &self.message)
            }
        })*
    };
}

answers!(
    AbortTransactionResponse,
    AclsResponse,
    AlterQueueSettingsResponse,
    AlterReassignmentsResponse,
    AlterTopicDefaultsResponse,
    AlterTopicResponse,
    BalancerChangeResponse,
    ChangeLinkResponse,
    ChangeSettingsResponse,
    ChangeVotersResponse,
    CommitOffsetsResponse,
    CreateTopicResponse,
    DeadJobsResponse,
    DeleteGroupResponse,
    DeleteOffsetsResponse,
    DeleteRecordsResponse,
    DeleteTopicResponse,
    DemoteBrokerResponse,
    DescribeBalancerResponse,
    DescribeGroupResponse,
    DescribeQueueResponse,
    DescribeQueueSettingsResponse,
    DescribeQuorumResponse,
    DescribeThrottlesResponse,
    DescribeTopicDefaultsResponse,
    DescribeTopicResponse,
    DescribeTopicsResponse,
    DescribeTransactionResponse,
    DrainBrokerResponse,
    ElectLeadersResponse,
    FetchOffsetsResponse,
    FindCoordinatorResponse,
    GroupHeartbeatResponse,
    InitProducerIdResponse,
    LeaveGroupResponse,
    ListDeadJobsResponse,
    ListGroupSettingsResponse,
    ListGroupsResponse,
    ListLinkedTopicsResponse,
    ListOpenTransactionsResponse,
    ListQueuesResponse,
    ListQuotasResponse,
    ListReassignmentsResponse,
    ListTransactionsResponse,
    ListUsersResponse,
    MakeChangesResponse,
    PlanRebalanceResponse,
    QueueHeartbeatResponse,
    RemoveBrokerResponse,
    ResetQueueResponse,
    SecurityResponse,
    StatusResponse,
    ValidateChangesResponse,
);

/// A response with `must_abort` is final whatever its code, so it is returned to the caller, which checks that field.
impl Answer for v1::TransactionResponse {
    fn error(&self) -> (ErrorCode, &str) {
        (if self.must_abort { ErrorCode::None } else { code_of(self.error) }, &self.message)
    }
}

/// This response reports errors only through the gRPC status.
impl Answer for v1::ListTopicsResponse {
    fn error(&self) -> (ErrorCode, &str) {
        (ErrorCode::None, "")
    }
}

/// This response reports errors only through the gRPC status.
impl Answer for v1::ReadClockResponse {
    fn error(&self) -> (ErrorCode, &str) {
        (ErrorCode::None, "")
    }
}

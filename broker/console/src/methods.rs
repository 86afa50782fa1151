//! The gRPC methods that the handlers call, with their request and response types.

use cairn_proto::{internal_v1 as internal, v1, v2};
use std::marker::PhantomData;

/// A unary method.
pub(crate) struct Method<Q, R> {
    pub(crate) path: &'static str,
    /// Returns the error code and message of a response.
    pub(crate) outcome: fn(&R) -> (i32, &str),
    request: PhantomData<fn(Q)>,
}

/// In the first list, a response's `error` and `message` fail the call. The second list has no such fields, or its callers need
/// the rest of a failed response.
macro_rules! methods {
    ({ $($name:ident $path:literal $request:ty => $response:ty;)* }
     { $($plain_name:ident $plain_path:literal $plain_request:ty => $plain_response:ty;)* }) => {
        $(pub(crate) const $name: &Method<$request, $response> = &Method {
            path: concat!("/cairn.", $path),
            outcome: |response| (response.error, &response.message),
            request: PhantomData,
        };)*
        $(pub(crate) const $plain_name: &Method<$plain_request, $plain_response> =
            &Method { path: concat!("/cairn.", $plain_path), outcome: |_| (0, ""), request: PhantomData };)*
    };
}

methods!({
    READ "v1.Records/Read" v1::ReadRecordsRequest => v1::ReadRecordsResponse;
    FIND "v1.Records/Find" v1::FindRecordsRequest => v1::FindRecordsResponse;
    DECRYPT_TEXTS "v1.PrivateTexts/DecryptTexts" v1::TextsRequest => v1::DecryptTextsResponse;
    STATUS "v1.Cluster/Status" v1::StatusRequest => v1::StatusResponse;
    CREATE_TOPIC "v1.Admin/CreateTopic" v1::CreateTopicRequest => v1::CreateTopicResponse;
    DELETE_TOPIC "v1.Admin/DeleteTopic" v1::DeleteTopicRequest => v1::DeleteTopicResponse;
    CHANGE_SETTINGS "v1.Settings/ChangeSettings" v1::ChangeSettingsRequest => v1::ChangeSettingsResponse;
    DESCRIBE_TOPIC "v1.Admin/DescribeTopic" v1::DescribeTopicRequest => v1::DescribeTopicResponse;
    DELETE_RECORDS "v1.Admin/DeleteRecords" v1::DeleteRecordsRequest => v1::DeleteRecordsResponse;
    LIST_LINKED_TOPICS "v1.Links/ListLinkedTopics" v1::ListLinkedTopicsRequest => v1::ListLinkedTopicsResponse;
    ALTER_REASSIGNMENTS "v1.Admin/AlterReassignments" v1::AlterReassignmentsRequest => v1::AlterReassignmentsResponse;
    LIST_REASSIGNMENTS "v1.Admin/ListReassignments" v1::ListReassignmentsRequest => v1::ListReassignmentsResponse;
    DRAIN_BROKER "v1.Admin/DrainBroker" v1::DrainBrokerRequest => v1::DrainBrokerResponse;
    REMOVE_BROKER "v1.Admin/RemoveBroker" v1::RemoveBrokerRequest => v1::RemoveBrokerResponse;
    ELECT_LEADERS "v1.Admin/ElectLeaders" v1::ElectLeadersRequest => v1::ElectLeadersResponse;
    DESCRIBE_QUORUM "v1.Admin/DescribeQuorum" v1::DescribeQuorumRequest => v1::DescribeQuorumResponse;
    ADD_VOTER "v1.Admin/AddVoter" v1::AddVoterRequest => v1::ChangeVotersResponse;
    REMOVE_VOTER "v1.Admin/RemoveVoter" v1::RemoveVoterRequest => v1::ChangeVotersResponse;
    DESCRIBE_BALANCER "v1.Balancer/DescribeBalancer" v1::DescribeBalancerRequest => v1::DescribeBalancerResponse;
    ALTER_BALANCER "v1.Balancer/AlterBalancer" v1::AlterBalancerRequest => v1::BalancerChangeResponse;
    REBALANCE "v1.Balancer/Rebalance" v1::RebalanceRequest => v1::BalancerChangeResponse;
    DESCRIBE_DEFAULTS "v1.TopicDefaults/DescribeTopicDefaults" v1::DescribeTopicDefaultsRequest => v1::DescribeTopicDefaultsResponse;
    FIND_GROUP "v1.Groups/FindCoordinator" v1::FindCoordinatorRequest => v1::FindCoordinatorResponse;
    LIST_GROUPS "v1.Groups/ListGroups" v1::ListGroupsRequest => v1::ListGroupsResponse;
    DESCRIBE_GROUP "v1.Groups/DescribeGroup" v1::DescribeGroupRequest => v1::DescribeGroupResponse;
    DELETE_GROUP "v1.Groups/DeleteGroup" v1::DeleteGroupRequest => v1::DeleteGroupResponse;
    COMMIT_OFFSETS "v1.Groups/CommitOffsets" v1::CommitOffsetsRequest => v1::CommitOffsetsResponse;
    DELETE_OFFSETS "v1.Groups/DeleteOffsets" v1::DeleteOffsetsRequest => v1::DeleteOffsetsResponse;
    QUEUE_HEARTBEAT "v1.Queues/Heartbeat" v1::QueueHeartbeatRequest => v1::QueueHeartbeatResponse;
    TAKE "v1.Queues/Take" v1::TakeRequest => v1::TakeResponse;
    ACKNOWLEDGE "v1.Queues/Acknowledge" v1::AcknowledgeRequest => v1::AcknowledgeResponse;
    LIST_QUEUES "v1.Queues/ListQueues" v1::ListQueuesRequest => v1::ListQueuesResponse;
    DESCRIBE_QUEUE "v1.Queues/DescribeQueue" v1::DescribeQueueRequest => v1::DescribeQueueResponse;
    LIST_DEAD_JOBS "v1.Queues/ListDeadJobs" v1::ListDeadJobsRequest => v1::ListDeadJobsResponse;
    REDRIVE_DEAD_JOBS "v1.Queues/RedriveDeadJobs" v1::DeadJobsRequest => v1::DeadJobsResponse;
    DISCARD_DEAD_JOBS "v1.Queues/DiscardDeadJobs" v1::DeadJobsRequest => v1::DeadJobsResponse;
    DESCRIBE_QUEUE_SETTINGS "v1.Queues/DescribeQueueSettings" v1::DescribeQueueSettingsRequest => v1::DescribeQueueSettingsResponse;
    ALTER_QUEUE_SETTINGS "v1.Queues/AlterQueueSettings" v1::AlterQueueSettingsRequest => v1::AlterQueueSettingsResponse;
    FIND_TRANSACTION "v1.Transactions/FindCoordinator" v1::TransactionalIdRequest => v1::FindCoordinatorResponse;
    INIT_PRODUCER "v1.Transactions/InitProducer" v1::InitProducerRequest => v1::TransactionResponse;
    END_TRANSACTION "v1.Transactions/EndTransaction" v1::EndTransactionRequest => v1::TransactionResponse;
    PRODUCE "v1.Log/Produce" v1::ProduceRequest => v1::ProduceResponse;
    GET_LINEAGE "v1.Lineage/GetLineage" v1::LineageRequest => v1::LineageResponse;
    LIST_TRANSACTIONS "v1.Transactions/List" v1::ListTransactionsRequest => v1::ListTransactionsResponse;
    LIST_OPEN_TRANSACTIONS "v1.Transactions/ListOpen" v1::ListOpenTransactionsRequest => v1::ListOpenTransactionsResponse;
    ABORT_TRANSACTION "v1.Transactions/Abort" v1::TransactionalIdRequest => v1::AbortTransactionResponse;
    LIST_USERS "v1.Security/ListUsers" v1::ListUsersRequest => v1::ListUsersResponse;
    SET_PASSWORD "v1.Security/SetPassword" v1::SetPasswordRequest => v1::SecurityResponse;
    DELETE_USER "v1.Security/DeleteUser" v1::DeleteUserRequest => v1::SecurityResponse;
    LIST_ACLS "v1.Security/ListAcls" v1::AclFilter => v1::AclsResponse;
    CREATE_ACLS "v1.Security/CreateAcls" v1::CreateAclsRequest => v1::SecurityResponse;
    DELETE_ACLS "v1.Security/DeleteAcls" v1::AclFilter => v1::AclsResponse;
    SET_ACL_MODE "v1.Security/SetAclMode" v1::SetAclModeRequest => v1::SecurityResponse;
    LIST_QUOTAS "v1.Security/ListQuotas" v1::ListQuotasRequest => v1::ListQuotasResponse;
    ALTER_QUOTAS "v1.Security/AlterQuotas" v1::AlterQuotasRequest => v1::SecurityResponse;
} {
    SEND "v1.Records/Send" v1::SendRecordsRequest => v1::SendRecordsResponse;
    APPEND "v1.Appends/Append" v1::AppendRequest => v1::AppendResponse;
    LIST_OFFSETS "v1.Log/ListOffsets" v1::ListOffsetsRequest => v1::ListOffsetsResponse;
    LIST_TOPICS "v1.Admin/ListTopics" v1::ListTopicsRequest => v1::ListTopicsResponse;
    LIST_EVENTS "v1.Telemetry/ListEvents" v1::ListEventsRequest => v1::ListEventsResponse;
    GET_LOG_LEVEL "v1.Telemetry/GetLogLevel" v1::GetLogLevelRequest => v1::LogLevelResponse;
    SET_LOG_LEVEL "v1.Telemetry/SetLogLevel" v1::SetLogLevelRequest => v1::LogLevelResponse;
    GET_REPORT "v1.PeerProbes/GetReport" v1::BrokerReportRequest => v1::BrokerReport;
    GET_PROBES "v1.PeerProbes/GetProbes" v1::ProbesRequest => v1::ProbesResponse;
    GET_AVAILABILITY "v1.ObservedHealth/GetAvailability" v1::AvailabilityRequest => v1::Availability;
    GET_HEALTH "v1.ObservedHealth/GetHealth" v1::HealthReportRequest => v1::HealthReport;
    LIST_CLIENTS "v1.Clients/ListClients" v1::ListClientsRequest => v1::ListClientsResponse;
    GET_DISK_ACTIVITY "v1.Disks/GetDiskActivity" v1::DiskActivityRequest => v1::DiskActivity;
    GET_BACKUP_CONDITION "v1.BackupHealth/GetBackupCondition" v1::BackupHealthRequest => v1::BackupCondition;
    GET_BACKUP_REPORT "v1.BackupHealth/GetBackupReport" v1::BackupHealthRequest => v1::BackupReport;
    REGISTER_SCHEMA "v2.Schemas/RegisterSchema" v2::RegisterSchemaRequest => v2::RegisterSchemaResponse;
    FIND_SCHEMA "v2.Schemas/FindSchema" v2::FindSchemaRequest => v2::SchemaVersionResponse;
    CHECK_SCHEMA "v2.Schemas/CheckSchema" v2::CheckSchemaRequest => v1::CheckSchemaResponse;
    GET_SCHEMA "v2.Schemas/GetSchema" v2::GetSchemaRequest => v2::GetSchemaResponse;
    GET_SCHEMA_VERSION "v2.Schemas/GetSchemaVersion" v2::GetSchemaVersionRequest => v2::SchemaVersionResponse;
    LIST_SUBJECTS "v1.Schemas/ListSubjects" v1::ListSubjectsRequest => v1::ListSubjectsResponse;
    LIST_SCHEMA_VERSIONS "v2.Schemas/ListSchemaVersions" v2::ListSchemaVersionsRequest => v2::ListSchemaVersionsResponse;
    DELETE_SCHEMA_VERSIONS "v1.Schemas/DeleteSchemaVersions" v1::DeleteSchemaVersionsRequest => v1::DeleteSchemaVersionsResponse;
    GET_SCHEMA_SETTINGS "v2.Schemas/GetSchemaSettings" v1::GetSchemaSettingsRequest => v2::SchemaSettingsResponse;
    ALTER_SCHEMA_SETTINGS "v2.Schemas/AlterSchemaSettings" v2::AlterSchemaSettingsRequest => v2::SchemaSettingsResponse;
    READ_CLOCK "v1.Diagnostics/ReadClock" v1::ReadClockRequest => v1::ReadClockResponse;
    GET_HISTORY "internal.v1.Activity/GetHistory" internal::HistoryRequest => internal::History;
    GET_LAG "internal.v1.Activity/GetLag" internal::GroupLagRequest => internal::GroupLags;
    GET_LAG_HISTORY "internal.v1.Activity/GetLagHistory" internal::LagHistoryRequest => internal::LagHistory;
    LIST_TOPIC_GROUPS "internal.v1.Activity/ListTopicGroups" internal::TopicGroupsRequest => internal::TopicGroups;
    GET_TOPIC_SHARES "internal.v1.Activity/GetTopicShares" internal::TopicSharesRequest => internal::TopicShares;
});

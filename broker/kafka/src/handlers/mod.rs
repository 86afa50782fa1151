//! One module per Kafka API, which converts its request to broker calls and their results to its response. To add an
//! API, write a module with a `handle` function, declare it here, and add a line to the table.

mod acls;
mod alter_configs;
mod alter_partition_reassignments;
mod alter_replica_log_dirs;
mod api_versions;
mod client_quotas;
mod consumer_group_describe;
mod consumer_group_heartbeat;
mod create_partitions;
mod create_topics;
mod delete_groups;
mod delete_records;
mod delete_topics;
mod describe_cluster;
mod describe_configs;
mod describe_groups;
mod describe_log_dirs;
mod describe_producers;
mod describe_quorum;
mod describe_topic_partitions;
mod describe_transactions;
mod elect_leaders;
mod fetch;
mod find_coordinator;
mod heartbeat;
mod incremental_alter_configs;
mod init_producer_id;
mod join_group;
mod leave_group;
mod list_config_resources;
mod list_groups;
mod list_offsets;
mod list_partition_reassignments;
mod metadata;
mod offset_commit;
mod offset_delete;
mod offset_fetch;
mod offset_for_leader_epoch;
pub(super) mod produce;
mod scram_credentials;
mod share_acknowledge;
mod share_fetch;
mod share_group;
mod share_offsets;
mod sync_group;
mod transactions;
mod update_features;

use super::call::Call;
use cairn_proto::kafka::{RequestBody, ResponseBody};
use cairn_service::AdmissionError;

/// What a handler returns: the response `R`, or a `Result` of it if the handler can end the connection.
trait HandlerOutput<R> {
    fn into_result(self) -> Result<R, AdmissionError>;
}

impl<R> HandlerOutput<R> for R {
    fn into_result(self) -> Result<R, AdmissionError> {
        Ok(self)
    }
}

impl<R> HandlerOutput<R> for Result<R, AdmissionError> {
    fn into_result(self) -> Self {
        self
    }
}

/// Declares the handler of each API, for all of its versions.
macro_rules! handlers {
    ($($api:ident => $handler:path,)*) => {
        /// Runs the request's handler and returns its response.
        ///
        /// # Errors
        /// The broker is shutting down: the connection ends.
        pub(super) async fn answer(call: &Call, request: RequestBody) -> Result<ResponseBody, AdmissionError> {
            // Boxed, so that a connection's future is not as large as the largest handler's.
            match request {
                $(RequestBody::$api(request) => {
                    Box::pin($handler(call, request)).await.into_result().map(ResponseBody::$api)
                })*
                // Not in the table, because its response has no throttle time.
                RequestBody::DescribeQuorum(request) => {
                    Box::pin(describe_quorum::handle(call, request)).await.map(ResponseBody::DescribeQuorum)
                }
                RequestBody::Produce(_) | RequestBody::SaslHandshake(_) | RequestBody::SaslAuthenticate(_) => {
                    unreachable!("the connection handles Produce and the login itself")
                }
            }
        }

        pub(super) fn set_throttle_time(response: &mut ResponseBody, time_ms: i32) {
            match response {
                $(ResponseBody::$api(body) => body.throttle_time_ms = time_ms,)*
                _ => {}
            }
        }
    };
}

handlers! {
    AddOffsetsToTxn => transactions::add_offsets,
    AddPartitionsToTxn => transactions::add_partitions,
    AlterClientQuotas => client_quotas::alter,
    AlterConfigs => alter_configs::handle,
    AlterPartitionReassignments => alter_partition_reassignments::handle,
    AlterReplicaLogDirs => alter_replica_log_dirs::handle,
    AlterShareGroupOffsets => share_offsets::alter,
    AlterUserScramCredentials => scram_credentials::alter,
    ApiVersions => api_versions::handle,
    ConsumerGroupDescribe => consumer_group_describe::handle,
    ConsumerGroupHeartbeat => consumer_group_heartbeat::handle,
    CreateAcls => acls::create,
    CreatePartitions => create_partitions::handle,
    CreateTopics => create_topics::handle,
    DeleteAcls => acls::delete,
    DeleteGroups => delete_groups::handle,
    DeleteRecords => delete_records::handle,
    DeleteShareGroupOffsets => share_offsets::delete,
    DeleteTopics => delete_topics::handle,
    DescribeAcls => acls::describe,
    DescribeClientQuotas => client_quotas::describe,
    DescribeCluster => describe_cluster::handle,
    DescribeConfigs => describe_configs::handle,
    DescribeGroups => describe_groups::handle,
    DescribeLogDirs => describe_log_dirs::handle,
    DescribeProducers => describe_producers::handle,
    DescribeShareGroupOffsets => share_offsets::describe,
    DescribeTopicPartitions => describe_topic_partitions::handle,
    DescribeTransactions => describe_transactions::describe,
    DescribeUserScramCredentials => scram_credentials::describe,
    ElectLeaders => elect_leaders::handle,
    EndTxn => transactions::end,
    Fetch => fetch::handle,
    FindCoordinator => find_coordinator::handle,
    Heartbeat => heartbeat::handle,
    IncrementalAlterConfigs => incremental_alter_configs::handle,
    InitProducerId => init_producer_id::handle,
    JoinGroup => join_group::handle,
    LeaveGroup => leave_group::handle,
    ListConfigResources => list_config_resources::handle,
    ListGroups => list_groups::handle,
    ListOffsets => list_offsets::handle,
    ListPartitionReassignments => list_partition_reassignments::handle,
    ListTransactions => describe_transactions::list,
    Metadata => metadata::handle,
    OffsetCommit => offset_commit::handle,
    OffsetDelete => offset_delete::handle,
    OffsetFetch => offset_fetch::handle,
    OffsetForLeaderEpoch => offset_for_leader_epoch::handle,
    ShareAcknowledge => share_acknowledge::handle,
    ShareFetch => share_fetch::handle,
    ShareGroupDescribe => share_group::describe,
    ShareGroupHeartbeat => share_group::heartbeat,
    SyncGroup => sync_group::handle,
    TxnOffsetCommit => transactions::commit_offsets,
    UpdateFeatures => update_features::handle,
}

//! One module per Kafka API, which converts its request to broker calls and their results to its response. To add an
//! API, write a module with a `handle` function and add a line to the table.

pub(super) mod produce;

use super::dispatch::Call;
use crate::service::AdmissionError;
use cairn_proto::kafka::{ApiKey, RequestBody, ResponseBody};

/// Declares the supported and advertised APIs as `Name => module`. Produce is handled separately.
macro_rules! handlers {
    ($($api:ident => $module:ident,)*) => {
        $(mod $module;)*

        /// The supported and advertised APIs.
        pub(super) const SERVED: &[ApiKey] = &[ApiKey::Produce, $(ApiKey::$api),*];

        /// Runs the request's handler and returns its response.
        ///
        /// # Errors
        /// The broker is shutting down: the connection ends.
        pub(super) async fn answer(call: &Call, request: RequestBody) -> Result<ResponseBody, AdmissionError> {
            match request {
                // Boxed, so that a connection's future is not as large as the largest handler's.
                $(RequestBody::$api(request) => Ok(Box::pin($module::handle(call, request)).await?.into()),)*
                other => unreachable!("{} was accepted but has no handler", other.api()),
            }
        }
    };
}

handlers! {
    AlterConfigs => alter_configs,
    AlterPartitionReassignments => alter_partition_reassignments,
    ApiVersions => api_versions,
    CreatePartitions => create_partitions,
    CreateTopics => create_topics,
    DeleteGroups => delete_groups,
    DeleteRecords => delete_records,
    DeleteTopics => delete_topics,
    DescribeCluster => describe_cluster,
    DescribeConfigs => describe_configs,
    DescribeGroups => describe_groups,
    DescribeLogDirs => describe_log_dirs,
    DescribeProducers => describe_producers,
    DescribeQuorum => describe_quorum,
    DescribeTopicPartitions => describe_topic_partitions,
    ElectLeaders => elect_leaders,
    Fetch => fetch,
    FindCoordinator => find_coordinator,
    Heartbeat => heartbeat,
    IncrementalAlterConfigs => incremental_alter_configs,
    InitProducerId => init_producer_id,
    JoinGroup => join_group,
    LeaveGroup => leave_group,
    ListGroups => list_groups,
    ListOffsets => list_offsets,
    ListPartitionReassignments => list_partition_reassignments,
    Metadata => metadata,
    OffsetCommit => offset_commit,
    OffsetDelete => offset_delete,
    OffsetFetch => offset_fetch,
    OffsetForLeaderEpoch => offset_for_leader_epoch,
    SyncGroup => sync_group,
}

/// Whether this API is supported.
pub(super) fn serves(api: ApiKey) -> bool {
    SERVED.contains(&api)
}

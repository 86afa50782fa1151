//! DescribeCluster: returns the brokers, the controller and the cluster id.

use super::{error_code::ErrorCode, table::message};

message! {
    /// A request for the cluster's description.
    pub struct DescribeClusterRequest {
        /// Whether to return the client's authorized operations on the cluster.
        include_cluster_authorized_operations: bool,
        /// The endpoints to list: 1 for brokers, 2 for controllers.
        endpoint_type: i8 [1+, else refuse] = 1,
        /// Whether to list fenced brokers too.
        include_fenced_brokers: bool [2+],
    }

    /// The cluster.
    pub struct DescribeClusterResponse {
        /// How long the client should back off, in milliseconds, or 0 if it is not throttled.
        throttle_time_ms: i32,
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
        /// A human-readable error message, if any.
        error_message: Option<String>,
        /// 1 lists brokers, 2 controllers.
        endpoint_type: i8 [1+] = 1,
        /// The cluster's id.
        cluster_id: String,
        /// The broker to send administrative requests to, or -1 if there is none.
        controller_id: i32 = -1,
        /// The live brokers.
        brokers: Vec<DescribeClusterBroker>,
        /// A bit set of the client's authorized operations, or `i32::MIN` if not requested.
        cluster_authorized_operations: i32 = i32::MIN,
    }

    /// A live broker.
    pub struct DescribeClusterBroker {
        /// The broker's id.
        broker_id: i32,
        /// The host name or IP address.
        host: String,
        /// The TCP port.
        port: i32,
        /// The broker's rack, if any.
        rack: Option<String>,
        /// Whether the broker is fenced.
        is_fenced: bool [2+],
    }
}

//! Metadata: returns brokers, topics and partition leaders.

use super::{error_code::ErrorCode, table::message};
use uuid::Uuid;

message! {
    /// A request for the brokers and for some or all topics.
    pub struct MetadataRequest {
        /// The topics to describe, or null for all. In version 0, an empty list means all.
        topics: Option<Vec<MetadataRequestTopic>> [0+, nullable 1+],
        /// Whether to create unknown topics, if the broker allows that.
        allow_auto_topic_creation: bool [4+, else refuse] = true,
        /// Whether to return the client's authorized operations on the cluster.
        include_cluster_authorized_operations: bool [8-10],
        /// Whether to return the client's authorized operations on each topic.
        include_topic_authorized_operations: bool [8+],
    }

    /// A topic, by name or by id.
    pub struct MetadataRequestTopic {
        /// The topic id, or zero if the topic is identified by name.
        topic_id: Uuid [10+],
        /// The topic name, or null if the topic is identified by id.
        name: Option<String> [0+, nullable 10+],
    }

    /// The responding broker's view of the cluster.
    pub struct MetadataResponse {
        /// How long the client should back off, in milliseconds, or 0 if it is not throttled.
        throttle_time_ms: i32 [3+],
        /// The live brokers.
        brokers: Vec<MetadataResponseBroker>,
        /// The cluster's id.
        cluster_id: Option<String> [2+],
        /// The broker to send administrative requests to, or -1 if there is none.
        controller_id: i32 [1+] = -1,
        /// The topics.
        topics: Vec<MetadataResponseTopic>,
        /// A bit set of the client's authorized operations, or `i32::MIN` if not requested.
        cluster_authorized_operations: i32 [8-10] = i32::MIN,
        /// The error code. A proxy sets it to send a client back to its bootstrap addresses (KIP-1102).
        error_code: ErrorCode [13+],
    }

    /// A live broker.
    pub struct MetadataResponseBroker {
        /// The broker's id.
        node_id: i32,
        /// The host name or IP address.
        host: String,
        /// The TCP port.
        port: i32,
        /// The broker's rack, if any.
        rack: Option<String> [1+],
    }

    /// A topic, or why it cannot be described.
    pub struct MetadataResponseTopic {
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
        /// The topic name.
        name: Option<String> [0+, nullable 12+],
        /// The topic id, or zero if unknown.
        topic_id: Uuid [10+],
        /// Whether the topic is internal.
        is_internal: bool [1+],
        /// The partitions.
        partitions: Vec<MetadataResponsePartition>,
        /// A bit set of the client's authorized operations, or `i32::MIN` if not requested.
        topic_authorized_operations: i32 [8+] = i32::MIN,
    }

    /// A partition and where its replicas are.
    pub struct MetadataResponsePartition {
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
        /// The partition index.
        partition_index: i32,
        /// The leader's broker id, or -1 if there is none.
        leader_id: i32,
        /// The leader's epoch, or -1 if unknown.
        leader_epoch: i32 [7+] = -1,
        /// The brokers that host a replica.
        replica_nodes: Vec<i32>,
        /// The in-sync replicas (ISR), which have every acknowledged record.
        isr_nodes: Vec<i32>,
        /// The replicas whose brokers are offline.
        offline_replicas: Vec<i32> [5+],
    }
}

//! DescribeQuorum: returns the metadata quorum's voters, leader and replication progress.

use super::{error_code::ErrorCode, table::message};
use uuid::Uuid;

message! {
    /// Identifies the metadata partition, which is the only one with a quorum.
    pub struct DescribeQuorumRequest {
        /// The topics.
        topics: Vec<TopicData>,
    }

    /// Partitions of one topic.
    pub struct TopicData {
        /// The topic name.
        topic_name: String,
        /// The partitions.
        partitions: Vec<PartitionData>,
    }

    /// One partition.
    pub struct PartitionData {
        /// The partition index.
        partition_index: i32,
    }

    /// The quorum.
    pub struct DescribeQuorumResponse {
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
        /// A human-readable error message, if any.
        error_message: Option<String> [2+],
        /// The topics.
        topics: Vec<TopicQuorum>,
        /// The endpoints of the voters and observers.
        nodes: Vec<Node> [2+],
    }

    /// Quorums of one topic.
    pub struct TopicQuorum {
        /// The topic name.
        topic_name: String,
        /// The partitions.
        partitions: Vec<PartitionQuorum>,
    }

    /// The quorum of one partition.
    pub struct PartitionQuorum {
        /// The partition index.
        partition_index: i32,
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
        /// A human-readable error message, if any.
        error_message: Option<String> [2+],
        /// The leader's broker id, or -1 if there is none.
        leader_id: i32,
        /// The leader's epoch.
        leader_epoch: i32,
        /// The offset after the last committed record.
        high_watermark: i64,
        /// The voting replicas.
        current_voters: Vec<ReplicaState>,
        /// The non-voting replicas.
        observers: Vec<ReplicaState>,
    }

    /// The replication progress of one voter or observer.
    pub struct ReplicaState {
        /// The replica's node id.
        replica_id: i32,
        /// The id of the replica's metadata directory.
        replica_directory_id: Uuid [2+],
        /// The offset after the replica's last record, or -1 if unknown.
        log_end_offset: i64,
        /// Time of the replica's last fetch, in milliseconds since 1970, or -1 if unknown.
        last_fetch_timestamp: i64 [1+] = -1,
        /// When the replica was last caught up, in milliseconds since 1970, or -1 if unknown.
        last_caught_up_timestamp: i64 [1+] = -1,
    }

    /// The endpoints of one voter or observer.
    pub struct Node {
        /// The node id.
        node_id: i32,
        /// The node's listeners.
        listeners: Vec<Listener>,
    }

    /// One listener.
    pub struct Listener {
        /// The listener name.
        name: String,
        /// The host name or IP address.
        host: String,
        /// The TCP port.
        port: u16,
    }
}

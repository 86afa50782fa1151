//! The versions that identify topics by id instead of by name: Produce 13, OffsetCommit 10, OffsetFetch 10 and
//! TxnOffsetCommit 6. Their partitions are those of the earlier versions.

use super::{
    error_code::ErrorCode,
    leader::NodeEndpoint,
    offset_commit::{OffsetCommitRequestPartition, OffsetCommitResponsePartition},
    offset_fetch::OffsetFetchResponsePartitions,
    produce::{PartitionProduceData, PartitionProduceResponse},
    table::message,
};
use uuid::Uuid;

message! {
    /// Batches to append.
    #[non_exhaustive]
    pub struct ProduceRequest {
        /// The transactional id, or null if the producer does not use transactions.
        transactional_id: Option<String>,
        /// Required acknowledgements: 0 for none (no response is sent), 1 for the leader, -1 for all in-sync replicas.
        acks: i16,
        /// How long the broker may take, in milliseconds.
        timeout_ms: i32,
        /// The topics.
        topic_data: Vec<TopicProduceData>,
    }

    /// Batches for one topic.
    #[non_exhaustive]
    pub struct TopicProduceData {
        /// The topic id.
        topic_id: Uuid,
        /// The partitions.
        partition_data: Vec<PartitionProduceData>,
    }

    /// The results of the appends.
    #[non_exhaustive]
    pub struct ProduceResponse {
        /// The topics.
        responses: Vec<TopicProduceResponse>,
        /// How long the client should back off, in milliseconds, or 0 if it is not throttled.
        throttle_time_ms: i32,
        /// The endpoints of the leaders that this response refers to.
        node_endpoints: Vec<NodeEndpoint> [10+, tag 0],
    }

    /// Results of one topic.
    #[non_exhaustive]
    pub struct TopicProduceResponse {
        /// The topic id.
        topic_id: Uuid,
        /// The partitions.
        partition_responses: Vec<PartitionProduceResponse>,
    }

    /// Offsets to store.
    #[non_exhaustive]
    pub struct OffsetCommitRequest {
        /// The group id.
        group_id: String,
        /// The member's generation, or -1 if the client is not a member.
        generation_id_or_member_epoch: i32 = -1,
        /// The member id. Empty if none has been assigned yet.
        member_id: String,
        /// The instance id of a static member, or null for a dynamic member.
        group_instance_id: Option<String>,
        /// The topics.
        topics: Vec<OffsetCommitRequestTopic>,
    }

    /// Offsets in one topic.
    #[non_exhaustive]
    pub struct OffsetCommitRequestTopic {
        /// The topic id.
        topic_id: Uuid,
        /// The partitions.
        partitions: Vec<OffsetCommitRequestPartition>,
    }

    /// The result for each item in the request.
    #[non_exhaustive]
    pub struct OffsetCommitResponse {
        /// How long the client should back off, in milliseconds, or 0 if it is not throttled.
        throttle_time_ms: i32,
        /// The topics.
        topics: Vec<OffsetCommitResponseTopic>,
    }

    /// Results of one topic.
    #[non_exhaustive]
    pub struct OffsetCommitResponseTopic {
        /// The topic id.
        topic_id: Uuid,
        /// The partitions.
        partitions: Vec<OffsetCommitResponsePartition>,
    }

    /// Groups and partitions to look up.
    #[non_exhaustive]
    pub struct OffsetFetchRequest {
        /// The groups.
        groups: Vec<OffsetFetchRequestGroup>,
        /// Whether offsets of undecided transactions are an error.
        require_stable: bool,
    }

    /// One group to look up.
    #[non_exhaustive]
    pub struct OffsetFetchRequestGroup {
        /// The group id.
        group_id: String,
        /// The member id, or null if the client is not a member.
        member_id: Option<String>,
        /// The member epoch, or -1 if the client is not a member.
        member_epoch: i32 = -1,
        /// The partitions, or null for all that have an offset.
        topics: Option<Vec<OffsetFetchRequestTopics>>,
    }

    /// Partitions of one topic.
    #[non_exhaustive]
    pub struct OffsetFetchRequestTopics {
        /// The topic id.
        topic_id: Uuid,
        /// The partition indexes.
        partition_indexes: Vec<i32>,
    }

    /// Stored offsets.
    #[non_exhaustive]
    pub struct OffsetFetchResponse {
        /// How long the client should back off, in milliseconds, or 0 if it is not throttled.
        throttle_time_ms: i32,
        /// The groups.
        groups: Vec<OffsetFetchResponseGroup>,
    }

    /// Offsets of one group.
    #[non_exhaustive]
    pub struct OffsetFetchResponseGroup {
        /// The group id.
        group_id: String,
        /// The topics.
        topics: Vec<OffsetFetchResponseTopics>,
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
    }

    /// Offsets in one topic.
    #[non_exhaustive]
    pub struct OffsetFetchResponseTopics {
        /// The topic id.
        topic_id: Uuid,
        /// The partitions.
        partitions: Vec<OffsetFetchResponsePartitions>,
    }

    /// Offsets that take effect if the transaction commits.
    #[non_exhaustive]
    pub struct TxnOffsetCommitRequest {
        /// The transactional id.
        transactional_id: String,
        /// The group id.
        group_id: String,
        /// The producer id.
        producer_id: i64,
        /// The producer's epoch.
        producer_epoch: i16,
        /// The consumer's generation or member epoch, or -1 if it is not a member.
        generation_id: i32 = -1,
        /// The consumer's member id. Empty if it is not a member.
        member_id: String,
        /// The instance id of a static member, or null for a dynamic member.
        group_instance_id: Option<String>,
        /// The topics.
        topics: Vec<OffsetCommitRequestTopic>,
    }

    /// The result for each partition in the request.
    #[non_exhaustive]
    pub struct TxnOffsetCommitResponse {
        /// How long the client should back off, in milliseconds, or 0 if it is not throttled.
        throttle_time_ms: i32,
        /// The topics.
        topics: Vec<OffsetCommitResponseTopic>,
    }
}

//! ShareFetch and ShareAcknowledge: a member of a share group acquires and acknowledges records, within a share session
//! (KIP-932).

use super::{
    error_code::ErrorCode,
    leader::{LeaderIdAndEpoch, NodeEndpoint},
    table::message,
};
use bytes::Bytes;
use uuid::Uuid;

message! {
    /// Acknowledgements, changes to the session's partitions, and limits for the records to acquire.
    pub struct ShareFetchRequest {
        /// The group id.
        group_id: Option<String>,
        /// The member id.
        member_id: Option<String>,
        /// The request's sequence number in the session. 0 opens the session, and -1 closes it.
        share_session_epoch: i32,
        /// How long to wait for records, in milliseconds.
        max_wait_ms: i32,
        /// Minimum bytes to accumulate before responding.
        min_bytes: i32,
        /// Maximum bytes to return. The first batch is returned even if it is larger.
        max_bytes: i32 = i32::MAX,
        /// Maximum records to acquire.
        max_records: i32,
        /// The preferred number of records in an acquired range.
        batch_size: i32,
        /// 0 lets the broker exceed `max_records` to complete a batch, and 1 does not (KIP-1206).
        share_acquire_mode: i8 [2+],
        /// Whether the acknowledgements include renewals (KIP-1222). Such a request acquires nothing.
        is_renew_ack: bool [2+, else refuse],
        /// Partitions to add to the session, and those with acknowledgements.
        topics: Vec<ShareTopic>,
        /// Partitions to remove from the session.
        forgotten_topics_data: Vec<ForgottenShareTopic>,
    }

    /// Partitions of one topic.
    pub struct ShareTopic {
        /// The topic id.
        topic_id: Uuid,
        /// The partitions.
        partitions: Vec<SharePartition>,
    }

    /// One partition and its acknowledgements.
    pub struct SharePartition {
        /// The partition index.
        partition_index: i32,
        /// The acknowledgements, in ascending order of offsets.
        acknowledgement_batches: Vec<AcknowledgementBatch>,
    }

    /// Acknowledgements for a range of offsets.
    pub struct AcknowledgementBatch {
        /// The first offset.
        first_offset: i64,
        /// The last offset, inclusive.
        last_offset: i64,
        /// One type for the whole range, or one for each offset: 0 gap, 1 accept, 2 release, 3 reject, 4 renew.
        acknowledge_types: Vec<i8>,
    }

    /// Partitions to remove from the session.
    pub struct ForgottenShareTopic {
        /// The topic id.
        topic_id: Uuid,
        /// The partition indexes.
        partitions: Vec<i32>,
    }

    /// The acquired records, and the results of the acknowledgements.
    pub struct ShareFetchResponse {
        /// How long the client should back off, in milliseconds, or 0 if it is not throttled.
        throttle_time_ms: i32,
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
        /// A human-readable error message, if any.
        error_message: Option<String>,
        /// How long the acquired records stay locked, in milliseconds.
        acquisition_lock_timeout_ms: i32,
        /// The topics.
        responses: Vec<FetchedTopic>,
        /// The endpoints of the leaders that this response refers to.
        node_endpoints: Vec<NodeEndpoint>,
    }

    /// The results for one topic.
    pub struct FetchedTopic {
        /// The topic id.
        topic_id: Uuid,
        /// The partitions.
        partitions: Vec<FetchedPartition>,
    }

    /// The results for one partition.
    pub struct FetchedPartition {
        /// The partition index.
        partition_index: i32,
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
        /// A human-readable error message, if any.
        error_message: Option<String>,
        /// The error code of the partition's acknowledgements, or `NONE` on success.
        acknowledge_error_code: ErrorCode,
        /// A human-readable message for that error, if any.
        acknowledge_error_message: Option<String>,
        /// The current leader, if the responding broker is not the leader.
        current_leader: LeaderIdAndEpoch,
        /// Concatenated record batches, not parsed by the codec. They may include records that were not acquired.
        records: Bytes,
        /// The offsets that the member now holds.
        acquired_records: Vec<AcquiredRecords>,
    }

    /// A range of acquired offsets.
    pub struct AcquiredRecords {
        /// The first offset.
        first_offset: i64,
        /// The last offset, inclusive.
        last_offset: i64,
        /// How often these records have been delivered, including this time.
        delivery_count: i16,
    }

    /// Acknowledgements without a fetch.
    pub struct ShareAcknowledgeRequest {
        /// The group id.
        group_id: Option<String>,
        /// The member id.
        member_id: Option<String>,
        /// The request's sequence number in the session. -1 closes the session.
        share_session_epoch: i32,
        /// Whether the acknowledgements include renewals (KIP-1222).
        is_renew_ack: bool [2+, else refuse],
        /// The partitions with acknowledgements.
        topics: Vec<ShareTopic>,
    }

    /// The results of the acknowledgements.
    pub struct ShareAcknowledgeResponse {
        /// How long the client should back off, in milliseconds, or 0 if it is not throttled.
        throttle_time_ms: i32,
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
        /// A human-readable error message, if any.
        error_message: Option<String>,
        /// How long renewed records stay locked, in milliseconds.
        acquisition_lock_timeout_ms: i32 [2+],
        /// The topics.
        responses: Vec<AcknowledgedTopic>,
        /// The endpoints of the leaders that this response refers to.
        node_endpoints: Vec<NodeEndpoint>,
    }

    /// The results for one topic.
    pub struct AcknowledgedTopic {
        /// The topic id.
        topic_id: Uuid,
        /// The partitions.
        partitions: Vec<AcknowledgedPartition>,
    }

    /// The result for one partition.
    pub struct AcknowledgedPartition {
        /// The partition index.
        partition_index: i32,
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
        /// A human-readable error message, if any.
        error_message: Option<String>,
        /// The current leader, if the responding broker is not the leader.
        current_leader: LeaderIdAndEpoch,
    }
}

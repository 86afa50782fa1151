//! DescribeTransactions and ListTransactions: return the state of transactional ids (KIP-664).

use super::{error_code::ErrorCode, table::message, transactions::TransactionTopic};

message! {
    /// Transactional ids to describe.
    pub struct DescribeTransactionsRequest {
        /// The transactional ids.
        transactional_ids: Vec<String>,
    }

    /// The state of each transactional id in the request.
    pub struct DescribeTransactionsResponse {
        /// How long the client should back off, in milliseconds, or 0 if it is not throttled.
        throttle_time_ms: i32,
        /// The transactional ids.
        transaction_states: Vec<DescribedTransaction>,
    }

    /// One transactional id.
    pub struct DescribedTransaction {
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
        /// The transactional id.
        transactional_id: String,
        /// The state, such as `Ongoing`.
        transaction_state: String,
        /// How long a transaction may stay open, in milliseconds.
        transaction_timeout_ms: i32,
        /// When the open transaction began, in milliseconds since 1970, or -1 if there is none.
        transaction_start_time_ms: i64,
        /// The producer id.
        producer_id: i64,
        /// The producer's epoch.
        producer_epoch: i16,
        /// The partitions of the open transaction, and those that wait for a marker.
        topics: Vec<TransactionTopic>,
    }

    /// Which transactional ids to list.
    pub struct ListTransactionsRequest {
        /// The states to list, or empty for all.
        state_filters: Vec<String>,
        /// The producer ids to list, or empty for all.
        producer_id_filters: Vec<i64>,
        /// Lists only transactions that have been open for longer, in milliseconds. Negative for no limit.
        duration_filter: i64 [1+, else refuse] = -1,
        /// A regular expression that the whole transactional id must match. Null or empty for all.
        transactional_id_pattern: Option<String> [2+, else refuse],
    }

    /// The transactional ids that this broker coordinates.
    pub struct ListTransactionsResponse {
        /// How long the client should back off, in milliseconds, or 0 if it is not throttled.
        throttle_time_ms: i32,
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
        /// The requested states that do not exist.
        unknown_state_filters: Vec<String>,
        /// The transactional ids.
        transaction_states: Vec<ListedTransaction>,
    }

    /// One transactional id.
    pub struct ListedTransaction {
        /// The transactional id.
        transactional_id: String,
        /// The producer id.
        producer_id: i64,
        /// The state, such as `Ongoing`.
        transaction_state: String,
    }
}

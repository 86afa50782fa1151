//! InitProducerId: gives a producer the id and epoch that make its writes idempotent.

use super::{error_code::ErrorCode, table::message};

message! {
    /// A request for a producer id, or for a new epoch of an existing one.
    pub struct InitProducerIdRequest {
        /// The transactional id, or null if the producer does not use transactions.
        transactional_id: Option<String>,
        /// How long a transaction may stay open before it is aborted, in milliseconds.
        transaction_timeout_ms: i32,
        /// The producer id, or -1 if there is none.
        producer_id: i64 [3+, else refuse] = -1,
        /// The producer's epoch, or -1 if there is none.
        producer_epoch: i16 [3+, else refuse] = -1,
    }

    /// The id and epoch to use from now on.
    pub struct InitProducerIdResponse {
        /// How long the client should back off, in milliseconds, or 0 if it is not throttled.
        throttle_time_ms: i32,
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
        /// The producer id, or -1 if there is none.
        producer_id: i64 = -1,
        /// The producer's epoch, or -1 if there is none.
        producer_epoch: i16,
    }
}

//! Transactional batches on the `Produce` stream. `protobuf/cairn/v1/transactions.proto` describes the protocol.

/// The binary request header that holds the transactional id, as UTF-8. A stream without it accepts no transactional batch.
pub const TRANSACTIONAL_ID_HEADER: &str = "cairn-transactional-id-bin";

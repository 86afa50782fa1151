//! Cairn's wire formats: the protobuf services, Kafka's messages and the record batch codec. The codecs do no I/O, but the
//! gRPC clients and servers use tonic and need a Tokio runtime. Every decoder checks each declared length against the remaining
//! bytes before using it.

#![forbid(unsafe_code)]

pub mod access;
mod arrival;
pub mod clients;
pub mod dead_letter;
mod error_code;
pub mod failure_cause;
pub mod framing;
pub mod fuzz;
pub mod identity;
#[cfg(feature = "kafka")]
pub mod kafka;
pub mod keepalive;
pub mod partitioning;
pub mod schemas;
pub mod tiering;
pub mod transactions;

pub use cairn_record as record;

/// The public protobuf API, version 1: the services and messages of `protobuf/cairn/v1`.
#[allow(
    missing_docs,
    clippy::all,
    clippy::pedantic,
    clippy::restriction,
    unreachable_pub,
    reason = "generated code"
)]
pub mod v1 {
    tonic::include_proto!("cairn.v1");
}

/// The public protobuf API, version 2: the calls of `protobuf/cairn/v2`, whose messages extend those of [`v1`].
#[allow(
    missing_docs,
    clippy::all,
    clippy::pedantic,
    clippy::restriction,
    unreachable_pub,
    reason = "generated code"
)]
pub mod v2 {
    tonic::include_proto!("cairn.v2");
}

/// The protocol between brokers, version 1: service `Peer`.
#[cfg(feature = "server")]
#[allow(
    missing_docs,
    clippy::all,
    clippy::pedantic,
    clippy::restriction,
    unreachable_pub,
    reason = "generated code"
)]
pub mod internal_v1 {
    tonic::include_proto!("cairn.internal.v1");
}

/// The encoded `FileDescriptorSet` of all services, for gRPC reflection.
#[cfg(feature = "server")]
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/cairn_descriptors.bin"));

/// A header of the `Status` request. It makes the broker contact every voter before it responds, instead of reporting the last
/// known leader.
pub const CHECK_QUORUM_HEADER: &str = "cairn-check-quorum";

/// A last header of the first record in an `Append` request, with which the HTTP API passes the digest of a request whose records
/// it has encoded. The broker removes it.
pub const ENCODED_REQUEST_HEADER: &str = "cairn-encoded-request";

/// Like [`ENCODED_REQUEST_HEADER`], for records that could not be encoded. The broker only looks for an earlier attempt.
pub const UNENCODED_REQUEST_HEADER: &str = "cairn-unencoded-request";

//! Cairn's codec for the Kafka wire protocol. Each API has a file with field tables for its request and response. A
//! macro generates the structs, and the decoding and encoding of every served version, from those tables (see
//! `table.rs`). Record batches are decoded as slices of the incoming frame and are sent unchanged.
//!
//! A listener reads the 4-byte length prefix and then the frame, and handles it like this:
//!
//! ```
//! use bytes::{Buf, Bytes};
//! use cairn_proto::kafka::{
//!     ApiKey, DecodeError, Frame, Reader, RequestBody, RequestHeader, api_versions::ApiVersionsResponse, response_frame,
//! };
//!
//! fn answer(frame: Bytes) -> Result<Option<Frame>, DecodeError> {
//!     let mut reader = Reader::new(frame, 1 << 20);
//!     let header = RequestHeader::decode(&mut reader)?;
//!     let Some(api) = header.api() else { return Ok(None) };
//!     match RequestBody::decode(api, header.api_version, &mut reader)? {
//!         RequestBody::ApiVersions(_) => {
//!             let body = ApiVersionsResponse::advertise(ApiKey::ALL.iter().copied());
//!             Ok(response_frame(header.correlation_id, header.api_version, &body).ok())
//!         }
//!         _ => Ok(None),
//!     }
//! }
//!
//! let request = b"\x00\x12\x00\x00\x00\x00\x00\x07\x00\x01c";
//! let response = answer(Bytes::from_static(request)).unwrap().unwrap();
//! assert_eq!(response.chunk()[4..10], [0, 0, 0, 7, 0, 0]);
//! ```
//!
//! For any input, decoding takes time and memory linear in the input size, allocates nothing for a count that the
//! remaining bytes cannot hold, and nests no deeper than the tables do.

mod api;
mod api_table;
mod error;
mod error_code;
mod form;
mod frame;
pub mod fuzz;
mod header;
mod primitives;
mod reader;
mod sample;
mod sink;
mod table;
#[cfg(test)]
mod tests;
mod wrappers;

pub mod acls;
pub mod alter_configs;
pub mod alter_partition_reassignments;
pub mod alter_replica_log_dirs;
pub mod api_versions;
pub mod client_quotas;
pub mod consumer_group;
pub mod create_partitions;
pub mod create_topics;
pub mod delete_groups;
pub mod delete_records;
pub mod delete_topics;
pub mod describe_cluster;
pub mod describe_configs;
pub mod describe_groups;
pub mod describe_log_dirs;
pub mod describe_producers;
pub mod describe_quorum;
pub mod describe_topic_partitions;
pub mod describe_transactions;
pub mod elect_leaders;
pub mod fetch;
pub mod find_coordinator;
pub mod heartbeat;
pub mod incremental_alter_configs;
pub mod init_producer_id;
pub mod join_group;
pub mod leader;
pub mod leave_group;
pub mod list_config_resources;
pub mod list_groups;
pub mod list_offsets;
pub mod list_partition_reassignments;
pub mod metadata;
pub mod offset_commit;
pub mod offset_delete;
pub mod offset_fetch;
pub mod offset_for_leader_epoch;
pub mod produce;
pub mod sasl;
pub mod scram_credentials;
pub mod share_fetch;
pub mod share_group;
pub mod share_offsets;
pub mod sync_group;
pub mod transactions;
pub mod update_features;

pub use api::{ApiKey, Message, Request, RequestBody, Response, ResponseBody};
pub use error::{DecodeError, DecodeProblem, EncodeError, EncodeProblem};
pub use error_code::ErrorCode;
pub use frame::Frame;
pub use header::{RequestHeader, ResponseHeader, request_frame, response_frame};
pub use reader::Reader;
pub use sink::OWN_CHUNK_BYTES_MIN;
pub use wrappers::{Double, SecretBytes};

//! The schema registry's calls. The broker that receives one checks the permission for its subject, writes the audit log
//! and sends the request to the leader of `_schemas`. The leader checks the permissions that depend on the registry's
//! contents: those for references, for the targets of aliases and for the entries of lists.
//!
//! Requests and responses are the messages of `schemas.proto`, because they also travel between brokers.

mod by_id;
mod cache;
mod call;
mod calls;
mod candidate;
mod changes;
mod digests;
mod forward;
mod health;
mod leader;
mod lists;
mod messages;
mod namesakes;
mod queries;
mod references;
mod released;
mod validation;

pub use forward::SchemaPeers;

use crate::{Base, Topics, part::part};
use cache::SchemaCache;
use cairn_coordinator::schemas::{RegistryError, SchemaRegistry};
use cairn_proto::{
    record::schema_id::Guid,
    schemas::{LATEST, code},
};
use cairn_quorum::Handle;
use digests::Digests;
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// The size limit of a response, which only a list can reach.
pub const SCHEMA_RESPONSE_BYTES_MAX: usize = 32 << 20;
/// A parsed schema is many times larger than its text. The registry's one writer parses in addition to these.
const CONCURRENT_PARSES_MAX: usize = 2;
const CONCURRENT_QUERIES_MAX: usize = 2;

type Result<T, E = RegistryError> = std::result::Result<T, E>;

part! {
    /// The schema registry, as any broker serves it.
    pub struct Schemas(Fields);
}

/// The state that the clones of [`Schemas`] share.
pub struct Fields {
    base: Base,
    topics: Topics,
    metadata: Handle,
    registry: SchemaRegistry,
    peers: Box<dyn SchemaPeers>,
    cache: Mutex<SchemaCache>,
    digests: Digests,
    parses: Arc<Semaphore>,
    /// For reads that parse nothing, so that a slow compatibility check does not delay them.
    queries: Arc<Semaphore>,
}

impl Schemas {
    pub(crate) fn new(
        topics: Topics,
        metadata: Handle,
        registry: SchemaRegistry,
        peers: Box<dyn SchemaPeers>,
    ) -> Self {
        Self::from(Fields {
            base: topics.base.clone(),
            topics,
            metadata,
            registry,
            peers,
            cache: Mutex::default(),
            digests: Digests::default(),
            parses: Arc::new(Semaphore::new(CONCURRENT_PARSES_MAX)),
            queries: Arc::new(Semaphore::new(CONCURRENT_QUERIES_MAX)),
        })
    }
}

/// Text that is not a GUID names no schema.
fn parse_guid(text: &str) -> Result<Guid> {
    text.parse::<Guid>()
        .map_err(|problem| rejected(code::SCHEMA_NOT_FOUND, format!("schema not found: {problem}")))
}

fn rejected(code: u32, message: impl ToString) -> RegistryError {
    RegistryError::Rejected { code, message: message.to_string() }
}

fn not_admitted(error: crate::AdmissionError) -> RegistryError {
    match error {
        crate::AdmissionError::Denied(denial) => rejected(code::DENIED, denial),
        other if other.retryable() => RegistryError::Unavailable(other.to_string()),
        other => rejected(code::NOT_PERMITTED, other),
    }
}

/// Converts a request's version number. `None` selects the latest version.
fn selected(version: i32) -> Option<i32> {
    (version != LATEST).then_some(version)
}

fn decode<M: prost::Message + Default>(bytes: bytes::Bytes) -> Result<M> {
    M::decode(bytes).map_err(|error| {
        rejected(code::STORE_FAILED, format!("invalid message from another broker: {error}"))
    })
}

/// An error for a request that had no effect, and that may succeed after a change of the metadata.
fn unreachable(reason: &str) -> RegistryError {
    rejected(
        code::FORWARDING_FAILED,
        format!("the schema registry is unavailable: {reason}. Retry, or run `cairn doctor`"),
    )
}

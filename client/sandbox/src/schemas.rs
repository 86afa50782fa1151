//! Selects registered schemas, and parses them together with the versions that they reference.
//!
//! `cairn produce`, `consume` and `apply` share this with functions.

pub use cairn_client::typed::resolver::{ENCRYPTS, Resolver, fetch, is_misread, misread, parse};
pub(crate) use cairn_client::typed::resolver::{HAS_ENCODING_RULES, qualified};
pub use cairn_jq::selector::{Selector, subject_version, version};

use cairn_client::SchemaVersion;
use cairn_proto::record::schema_id::SchemaId;

/// Whether a record with this id or GUID has the schema of `version`.
#[must_use]
pub fn names(id: SchemaId, version: &SchemaVersion) -> bool {
    match id {
        SchemaId::Number(id) => version.id == id,
        SchemaId::Guid(guid) => version.guid == Some(guid.to_string()),
    }
}

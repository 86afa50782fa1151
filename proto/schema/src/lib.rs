//! Parses Avro, Protobuf and JSON schemas, checks their compatibility, and converts records to and from JSON
//! and Rust types.
//!
//! The crate does no I/O: a schema can refer only to the [`Dependency`] values that the caller supplies. Schemas
//! and records are untrusted, so [`limits`] bounds every operation. A large schema still takes too long for an
//! async worker thread.
//!
//! Only the Protobuf parser and linker come from libraries. The codecs are our own, because they must bound their recursion
//! and output, keep exact digits and the order of fields, and name the field in each error.
//!
//! The canonical text is part of a schema's identity, so a change to it can give a registered schema a second id.
//!
//! A panic or stack overflow aborts the broker. Bound every recursion, and charge
//! repeated work to a step budget. A comparison that exhausts its budget reports an incompatibility.
//!
//! Pass decoded JSON on as text. `serde_json::Value` would reorder its fields.

mod avro;
mod compatibility;
pub mod connect;
mod datum;
mod document;
mod error;
mod format;
#[doc(hidden)]
pub mod fuzz;
mod json;
mod key;
pub mod limits;
mod lookup;
mod numbers;
mod output;
mod protobuf;
mod schema;
pub mod shape;
pub mod wire;

pub use avro::Branches;
pub use compatibility::{Conflict, Direction, Incompatibility, Level};
pub use document::pretty;
pub use error::{RecordError, SchemaError, UnknownName};
pub use format::{Dependency, Form, Format};
pub use key::KeyText;
pub use lookup::{Digest, Lookup, Match};
pub use numbers::Numbers;
pub use schema::Schema;

//! Parses Avro, Protobuf and JSON schemas, checks their compatibility, and converts records to and from JSON.
//!
//! The crate does no I/O: a schema can refer only to the [`Dependency`] values that the caller supplies. Schemas
//! and records are untrusted, so [`limits`] bounds every operation. A large schema still takes too long for an
//! async worker thread.
//!
//! Only the Protobuf parser and linker come from libraries. The codecs are our own, because they must bound their recursion
//! and output, keep exact digits and the order of fields, and name the field in each error.

mod avro;
mod compatibility;
mod document;
mod error;
mod format;
#[doc(hidden)]
pub mod fuzz;
mod json;
pub mod limits;
mod lookup;
mod numbers;
mod output;
mod protobuf;
mod schema;
pub mod shape;
pub mod wire;

pub use compatibility::{Conflict, Direction, Incompatibility, Level};
pub use document::pretty;
pub use error::{RecordError, SchemaError, UnknownName};
pub use format::{Dependency, Form, Format};
pub use lookup::{Lookup, Match};
pub use numbers::Numbers;
pub use schema::Schema;

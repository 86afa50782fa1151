//! Commits data files to an Apache Iceberg table of format version 2, as `docs/internals/tables.md` describes.
//!
//! Open a [`Warehouse`] and, if the table has one, a [`RestCatalog`]. Then open the [`Table`], read from its positions, and
//! commit each [`Append`] until it has an [`Outcome`].

mod append;
mod audit;
mod avro;
mod catalog;
mod change;
mod cleanup;
mod contents;
mod error;
mod expiry;
mod fork;
#[doc(hidden)]
pub mod fuzz;
mod layout;
mod manifest;
mod manifest_list;
mod merge;
mod metadata;
mod policy;
mod rollback;
mod specs;
mod staging;
mod table;
mod warehouse;

pub use append::Append;
pub use audit::Audit;
pub use catalog::RestCatalog;
pub use error::{Error, ErrorKind};
pub use table::{Outcome, Table};
pub use warehouse::Warehouse;

#[cfg(test)]
mod tests;

//! Turns records into the rows of Parquet files, and extends the table's schema as they need. Does no I/O.
//!
//! Every record becomes exactly one row. Each row has these columns, besides those of the value's fields:
//!
//! | column | type |
//! |---|---|
//! | `_topic_partition` | `int`. Iceberg reserves the name `_partition`, and Spark cannot read a column that has it. |
//! | `_offset` | `long` |
//! | `_timestamp` | `timestamptz` |
//! | `_key` | `binary` |
//! | `_headers` | `list<struct<key: string, value: binary>>` |
//! | `_value` | `binary`. Set in the format `raw`, whenever `_error` is, and if a value with a key fills no column. |
//! | `_error` | `string`: why the record, or one of its fields, does not fit. |
//!
//! The first key that can be decoded adds the column `_key_json`.

mod buffer;
mod columns;
mod companion;
mod connect;
mod convert;
mod current_view;
mod error;
mod files;
mod fixed;
#[doc(hidden)]
pub mod fuzz;
mod json_row;
mod json_text;
mod key;
mod metrics;
mod misfit;
mod names;
mod options;
mod parquet_file;
mod parquet_schema;
mod plan;
mod schema_cache;
#[cfg(test)]
mod tests;
mod typed_row;
mod writer;

pub use current_view::{Source, current_view};
pub use error::WriteError;
pub use options::{Column, Encoding, Format, Options};
pub use writer::{Appended, Finished, Writer, initial_schema};

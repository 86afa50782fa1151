//! Appends the records of a topic to an Apache Iceberg table.

#![forbid(unsafe_code)]

pub mod data_file;
pub mod iceberg;
pub mod partitioning;
pub mod rows;
pub mod schema;

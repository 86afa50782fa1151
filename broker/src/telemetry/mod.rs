//! The broker's tracing output and metrics.

pub(crate) mod filter;
pub mod metrics;
pub mod tracing;

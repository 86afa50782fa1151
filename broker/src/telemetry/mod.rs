//! The broker's tracing output and metrics.

pub mod metrics;
pub mod tracing;

//! The broker's tracing output, event timeline, metrics and OpenTelemetry spans.

pub(crate) mod filter;
pub(crate) mod https;
pub mod metrics;
pub mod spans;
pub(crate) mod timeline;
pub mod tracing;

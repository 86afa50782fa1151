//! The broker's tracing output, event timeline, metrics and OpenTelemetry spans.

pub mod filter;
pub mod https;
mod line;
pub mod metrics;
pub mod spans;
pub mod timeline;
pub mod tracing;

//! The broker's tracing output, event timeline, metrics and OpenTelemetry spans.

#[doc(hidden)]
pub mod filter;
#[doc(hidden)]
pub mod https;
mod line;
pub mod metrics;
pub mod spans;
#[doc(hidden)]
pub mod timeline;
pub mod tracing;

//! Tests the conversions of each format, and the cache. `tests/system/client_library/typed.rs` covers the registry's calls.

mod avro;
mod cache;
mod json_schema;
mod protobuf;

use super::TypedError;
use cairn_schema::{Format, Schema};
use std::fmt::Debug;

/// The text uses single quotes.
fn parse(format: Format, text: &str) -> Schema {
    Schema::parse(format, &text.replace('\'', "\""), &[]).unwrap()
}

#[track_caller]
fn assert_fails(result: Result<impl Debug, impl Into<TypedError>>, start: &str) {
    let error: TypedError = result.map_err(Into::into).unwrap_err();
    assert!(matches!(error, TypedError::Mismatch { .. }) && !error.retryable(), "{error:?}");
    assert!(error.to_string().starts_with(start), "{error}");
}

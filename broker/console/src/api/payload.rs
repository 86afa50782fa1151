//! Keys, values and headers in JSON.

use crate::problem::{Problem, Result};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use utoipa::ToSchema;

/// Bytes to write, in one of three forms.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub(super) enum NewPayload {
    /// Stored as UTF-8.
    Text(String),
    /// Any bytes.
    Base64(String),
    /// Any JSON value, stored exactly as it is written in the request.
    #[schema(value_type = Value)]
    Json(Box<RawValue>),
}

/// Stored bytes: text if they are UTF-8, otherwise base64.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub(super) enum Payload {
    Text(String),
    Base64(String),
}

impl NewPayload {
    pub(super) fn into_bytes(self) -> Result<Bytes> {
        match self {
            Self::Text(text) => Ok(text.into()),
            Self::Json(json) => Ok(String::from(Box::<str>::from(json)).into()),
            Self::Base64(text) => STANDARD
                .decode(text)
                .map(Bytes::from)
                .map_err(|error| Problem::invalid(format!("invalid base64: {error}"))),
        }
    }
}

impl From<Bytes> for Payload {
    fn from(bytes: Bytes) -> Self {
        String::from_utf8(bytes.into())
            .map_or_else(|error| Self::Base64(STANDARD.encode(error.as_bytes())), Self::Text)
    }
}

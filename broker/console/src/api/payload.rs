//! Keys, values and headers in JSON.

use crate::problem::{Problem, Result};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use serde::{
    Deserialize, Deserializer, Serialize,
    de::{self, IgnoredAny, MapAccess, Visitor, value::MapAccessDeserializer},
};
use serde_json::value::RawValue;
use std::fmt;
use utoipa::{
    PartialSchema, ToSchema,
    openapi::{RefOr, schema::Schema},
};

/// A [`TaggedPayload`], or a plain string. Serde's untagged enums cannot hold raw JSON, so it has its own visitor.
#[derive(Debug)]
pub(super) struct NewPayload(TaggedPayload);

/// Bytes to write. A plain string is text.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum TaggedPayload {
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
        match self.0 {
            TaggedPayload::Text(text) => Ok(text.into()),
            TaggedPayload::Json(json) => Ok(String::from(Box::<str>::from(json)).into()),
            TaggedPayload::Base64(text) => STANDARD
                .decode(text)
                .map(Bytes::from)
                .map_err(|error| Problem::invalid(format!("invalid base64: {error}"))),
        }
    }
}

impl<'de> Deserialize<'de> for NewPayload {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> std::result::Result<Self, D::Error> {
        deserializer.deserialize_any(PayloadVisitor).map(Self)
    }
}

struct PayloadVisitor;

impl<'de> Visitor<'de> for PayloadVisitor {
    type Value = TaggedPayload;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a string, or an object with one of the fields `text`, `base64` and `json`")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> std::result::Result<TaggedPayload, E> {
        Ok(TaggedPayload::Text(text.to_owned()))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> std::result::Result<TaggedPayload, A::Error> {
        let payload = TaggedPayload::deserialize(MapAccessDeserializer::new(&mut map))?;
        match map.next_key::<IgnoredAny>()? {
            None => Ok(payload),
            Some(_) => Err(de::Error::invalid_length(2, &self)),
        }
    }
}

impl PartialSchema for NewPayload {
    fn schema() -> RefOr<Schema> {
        let mut schema = TaggedPayload::schema();
        if let RefOr::T(Schema::OneOf(forms)) = &mut schema {
            forms.items.push(String::schema());
        }
        schema
    }
}

impl ToSchema for NewPayload {}

impl From<Bytes> for Payload {
    fn from(bytes: Bytes) -> Self {
        String::from_utf8(bytes.into())
            .map_or_else(|error| Self::Base64(STANDARD.encode(error.as_bytes())), Self::Text)
    }
}

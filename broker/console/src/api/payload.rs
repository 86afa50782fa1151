//! Keys, values and headers in JSON.

use crate::{
    codec::{Decoded, SchemaChoice},
    problem::{Problem, Result},
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use cairn_proto::record::schema_id::{Guid, SchemaId};
use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{self, MapAccess, Visitor, value::MapAccessDeserializer},
};
use serde_json::value::RawValue;
use std::fmt;
use utoipa::{
    PartialSchema, ToSchema,
    openapi::{RefOr, schema::Schema},
};

/// A [`TaggedPayload`], or a plain string. Serde's untagged enums cannot hold raw JSON, so it has its own visitor.
#[derive(Debug)]
pub(super) struct NewPayload(TaggedPayload, SchemaFields);

/// The fields that may accompany `json`.
#[derive(Debug, Default, ToSchema)]
struct SchemaFields {
    /// Encodes the JSON with the latest version of the subject `TOPIC-key` or `TOPIC-value`.
    #[schema(inline)]
    schema: Option<NamedVersion>,
    /// Encodes the JSON with this schema.
    schema_id: Option<i32>,
    /// Encodes the JSON with this schema, and names it in a header instead of the payload.
    #[schema(value_type = Option<String>)]
    schema_guid: Option<Guid>,
    /// The Protobuf message type. The default is the first one in the schema.
    message: Option<String>,
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum NamedVersion {
    Latest,
}

/// The object form of a [`NewPayload`], before its fields are checked against each other.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PayloadFields {
    text: Option<String>,
    base64: Option<String>,
    #[serde(default, deserialize_with = "including_null")]
    json: Option<Box<RawValue>>,
    schema: Option<NamedVersion>,
    schema_id: Option<i32>,
    schema_guid: Option<String>,
    message: Option<String>,
}

fn including_null<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Box<RawValue>>, D::Error> {
    Deserialize::deserialize(deserializer).map(Some)
}

/// Bytes to write. A plain string is text.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum TaggedPayload {
    /// Stored as UTF-8.
    Text(String),
    /// Any bytes.
    Base64(String),
    /// Any JSON value. Without a schema, it is stored exactly as it is written in the request.
    #[schema(value_type = Value)]
    Json(Box<RawValue>),
}

/// A key or value, which is serialized as a [`PayloadForm`] without a copy.
#[derive(Debug)]
pub(super) struct Payload(pub(super) Bytes);

/// Stored bytes: text if they are UTF-8, otherwise base64.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum PayloadForm<'a> {
    Text(&'a str),
    Base64(String),
}

/// A key or value as its schema describes it. Without `error`, a produce request accepts it as a payload.
#[derive(Debug, Default, Serialize, ToSchema)]
pub(super) struct DecodedPayload {
    #[serde(skip_serializing_if = "Option::is_none")]
    schema_id: Option<i32>,
    /// Replaces `schema_id` if a header of the record has the schema's GUID.
    #[serde(skip_serializing_if = "Option::is_none")]
    schema_guid: Option<String>,
    /// The Protobuf message type.
    #[serde(skip_serializing_if = "Option::is_none")]
    message: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Value, required = false)]
    json: Option<Box<RawValue>>,
    /// Why the bytes cannot be decoded.
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

impl DecodedPayload {
    pub(super) fn without_id() -> Self {
        Self {
            error: Some("the value does not start with a zero byte and a schema id, and has no valid header that names one".into()),
            ..Self::default()
        }
    }
}

impl From<Decoded> for DecodedPayload {
    fn from(Decoded { id, result }: Decoded) -> Self {
        let payload = result.and_then(|document| {
            let json = RawValue::from_string(document.json).map_err(|error| error.to_string())?;
            Ok(Self { json: Some(json), message: document.message, ..Self::default() })
        });
        let payload = payload.unwrap_or_else(|error| Self { error: Some(error), ..Self::default() });
        match id {
            SchemaId::Number(id) => Self { schema_id: Some(id), ..payload },
            SchemaId::Guid(guid) => Self { schema_guid: Some(guid.to_string()), ..payload },
        }
    }
}

impl NewPayload {
    /// Takes the schema and the message type that the payload names. `subject` returns the topic's subject.
    pub(super) fn take_schema(
        &mut self,
        subject: impl FnOnce() -> String,
    ) -> Option<(SchemaChoice, Option<String>)> {
        let SchemaFields { schema, schema_id, schema_guid, message } = std::mem::take(&mut self.1);
        let latest = schema.map(|NamedVersion::Latest| SchemaChoice::Latest(subject()));
        Some((latest.or(schema_id.map(SchemaChoice::Id)).or(schema_guid.map(SchemaChoice::Guid))?, message))
    }

    pub(super) fn into_bytes(self) -> Result<Bytes> {
        if self.1.schema.is_some() || self.1.schema_id.is_some() || self.1.schema_guid.is_some() {
            return Err(Problem::invalid("only a record's key and value can have a schema"));
        }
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
        deserializer.deserialize_any(PayloadVisitor)
    }
}

struct PayloadVisitor;

impl<'de> Visitor<'de> for PayloadVisitor {
    type Value = NewPayload;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a string, or an object with one of the fields `text`, `base64` and `json`")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<NewPayload, E> {
        Ok(NewPayload(TaggedPayload::Text(text.to_owned()), SchemaFields::default()))
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<NewPayload, A::Error> {
        let PayloadFields { text, base64, json, schema, schema_id, schema_guid, message } =
            PayloadFields::deserialize(MapAccessDeserializer::new(map))?;
        let payload = match (text, base64, json) {
            (Some(text), None, None) => TaggedPayload::Text(text),
            (None, Some(base64), None) => TaggedPayload::Base64(base64),
            (None, None, Some(json)) => TaggedPayload::Json(json),
            _ => return Err(de::Error::invalid_value(de::Unexpected::Map, &self)),
        };
        let schema_guid = schema_guid
            .map(|text| text.parse::<Guid>())
            .transpose()
            .map_err(<A::Error as de::Error>::custom)?;
        let choices = [schema.is_some(), schema_id.is_some(), schema_guid.is_some()];
        match (&payload, choices.into_iter().filter(|is_chosen| *is_chosen).count(), &message) {
            (_, 0, None) | (TaggedPayload::Json(_), 1, _) => {
                Ok(NewPayload(payload, SchemaFields { schema, schema_id, schema_guid, message }))
            }
            _ => Err(de::Error::custom(
                "encoding needs `json`, and one of `schema`, `schema_id` and `schema_guid`",
            )),
        }
    }
}

impl PartialSchema for NewPayload {
    fn schema() -> RefOr<Schema> {
        let mut schema = TaggedPayload::schema();
        if let RefOr::T(Schema::OneOf(forms)) = &mut schema {
            if let Some(RefOr::T(Schema::Object(json))) = forms.items.last_mut()
                && let RefOr::T(Schema::Object(fields)) = SchemaFields::schema()
            {
                json.properties.extend(fields.properties);
            }
            forms.items.push(String::schema());
        }
        schema
    }
}

impl ToSchema for NewPayload {}

impl Serialize for Payload {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let base64 = |_| PayloadForm::Base64(STANDARD.encode(&self.0));
        str::from_utf8(&self.0).map_or_else(base64, PayloadForm::Text).serialize(serializer)
    }
}

impl PartialSchema for Payload {
    fn schema() -> RefOr<Schema> {
        PayloadForm::schema()
    }
}

impl ToSchema for Payload {}

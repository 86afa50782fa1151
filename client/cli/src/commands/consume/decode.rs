//! Decodes keys and values by the schemas that their ids or headers name.
//!
//! A payload that cannot be decoded gets a reason, and its record is still printed. An unreachable registry stops the command
//! instead, so that a group does not commit records that a later run could decode.

use crate::support::failure::Failure;
use cairn_client::{
    ConsumedRecord, SchemaError, SchemaRegistry,
    typed::{SchemaCache, TypedError},
};
use cairn_proto::record::schema_id::{Framed, Part, SchemaId};
use cairn_schema::limits::MAX_JSON_BYTES;
use serde::Serialize;
use serde_json::value::RawValue;

/// The value of `--decode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum DecodeOption {
    /// Values, and keys that name a schema
    Schema,
    /// Only values; for binary keys, which can resemble a schema id
    ValueSchema,
    /// Only keys that name a schema; for plain values
    KeySchema,
}

/// The fields that decoding adds to a record's JSON form.
#[derive(Default, Serialize)]
pub(super) struct DecodedRecord {
    #[serde(rename = "decoded_key", skip_serializing_if = "Option::is_none")]
    pub(super) key: Option<Decoded>,
    #[serde(rename = "decoded_value", skip_serializing_if = "Option::is_none")]
    pub(super) value: Option<Decoded>,
}

#[derive(Serialize)]
#[serde(untagged)]
pub(super) enum Decoded {
    Json {
        schema_id: i32,
        /// Present if a header of the record has it.
        #[serde(skip_serializing_if = "Option::is_none")]
        schema_guid: Option<String>,
        /// The Protobuf message type.
        #[serde(skip_serializing_if = "Option::is_none")]
        message: Option<String>,
        json: Box<RawValue>,
    },
    Failed {
        schema_id: Option<i32>,
        #[serde(skip_serializing_if = "Option::is_none")]
        schema_guid: Option<String>,
        error: String,
    },
}

impl Decoded {
    pub(super) fn json(&self) -> Option<&[u8]> {
        match self {
            Self::Json { json, .. } => Some(json.get().as_bytes()),
            Self::Failed { .. } => None,
        }
    }
}

#[derive(Debug)]
pub(super) struct Decoder {
    registry: SchemaRegistry,
    option: DecodeOption,
    schemas: SchemaCache,
}

impl Decoder {
    pub(super) fn new(registry: SchemaRegistry, option: DecodeOption) -> Self {
        Self { registry, option, schemas: SchemaCache::default() }
    }

    pub(super) async fn decode(&self, record: &ConsumedRecord) -> Result<DecodedRecord, Failure> {
        let key = match self.option {
            DecodeOption::Schema | DecodeOption::KeySchema => {
                self.part(record, Part::Key, record.key.as_deref()).await?
            }
            DecodeOption::ValueSchema => None,
        };
        let value = record.value.as_deref().filter(|_| self.option != DecodeOption::KeySchema);
        Ok(DecodedRecord { key, value: self.part(record, Part::Value, value).await? })
    }

    async fn part(
        &self,
        record: &ConsumedRecord,
        part: Part,
        payload: Option<&[u8]>,
    ) -> Result<Option<Decoded>, Failure> {
        let Some(payload) = payload else { return Ok(None) };
        let header = record.headers.last(part.header()).and_then(|header| header.value);
        let Some(framed) = Framed::parse(header.as_deref(), payload) else {
            let error = match (&header, part) {
                (Some(_), _) => format!("the header {} has neither a schema id nor a GUID", part.header()),
                // Most topics with a value schema have plain keys.
                (None, Part::Key) => return Ok(None),
                (None, Part::Value) => {
                    "the data does not start with a zero byte and a 4-byte schema id".to_owned()
                }
            };
            return Ok(Some(Decoded::Failed { schema_id: None, schema_guid: None, error }));
        };
        let (schema_id, schema_guid) = match framed.id {
            SchemaId::Number(id) => (Some(id), None),
            SchemaId::Guid(guid) => (None, Some(guid.to_string())),
        };
        let lookup = match self.schemas.get(&self.registry, &record.topic, part, framed.id).await {
            Err(TypedError::Registry(SchemaError::Rejected { message, .. })) => Err(message),
            Err(TypedError::Registry(error)) => return Err(error.into()),
            lookup => lookup.map_err(|error| error.to_string()),
        };
        let decoded = lookup.and_then(|parsed| {
            let schema = &parsed.schema;
            let body = framed.body();
            let json = schema.decode(&body, MAX_JSON_BYTES).map_err(|error| error.to_string())?;
            let json = RawValue::from_string(json).map_err(|error| error.to_string())?;
            Ok(Decoded::Json {
                schema_id: parsed.id,
                schema_guid: schema_guid.clone(),
                message: schema.message_name(&body),
                json,
            })
        });
        Ok(Some(decoded.unwrap_or_else(|error| Decoded::Failed { schema_id, schema_guid, error })))
    }
}

//! Decodes keys and values by the schemas that their ids name.
//!
//! A payload that cannot be decoded gets a reason, and its record is still printed. An unreachable registry stops the command
//! instead, so that a group does not commit records that a later run could decode.

use crate::support::{failure::Failure, schemas::resolver};
use cairn_checker::stopwatch::Stopwatch;
use cairn_client::{ConsumedRecord, SchemaError, SchemaRegistry};
use cairn_schema::{Schema, limits::MAX_JSON_BYTES, wire};
use serde::Serialize;
use serde_json::value::RawValue;
use std::{
    collections::{HashMap, hash_map::Entry},
    time::Duration,
};

/// Binary data without a schema can appear to name any number of ids.
const CACHED_IDS_MAX: usize = 1024;
/// How long a failed lookup is cached. A mirror can deliver a schema after its records.
const FAILURE_LIFETIME: Duration = Duration::from_secs(1);

/// The value of `--decode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum DecodeOption {
    /// Values, and keys that start with a schema id
    Schema,
    /// Only values; for binary keys, which can resemble a schema id
    ValueSchema,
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
        /// The Protobuf message type.
        #[serde(skip_serializing_if = "Option::is_none")]
        message: Option<String>,
        json: Box<RawValue>,
    },
    Failed {
        schema_id: Option<i32>,
        error: String,
    },
}

#[derive(Debug)]
pub(super) struct Decoder {
    registry: SchemaRegistry,
    option: DecodeOption,
    /// The result of each lookup, and its age.
    schemas: HashMap<i32, (Result<Schema, String>, Stopwatch)>,
}

impl Decoder {
    pub(super) fn new(registry: SchemaRegistry, option: DecodeOption) -> Self {
        Self { registry, option, schemas: HashMap::new() }
    }

    pub(super) async fn decode(&mut self, record: &ConsumedRecord) -> Result<DecodedRecord, Failure> {
        // Most topics with a value schema have plain keys.
        let key = record
            .key
            .as_deref()
            .filter(|key| self.option == DecodeOption::Schema && wire::split(key).is_ok());
        Ok(DecodedRecord {
            key: self.payload(key).await?,
            value: self.payload(record.value.as_deref()).await?,
        })
    }

    async fn payload(&mut self, payload: Option<&[u8]>) -> Result<Option<Decoded>, Failure> {
        let (schema_id, body) = match payload.map(wire::split) {
            None => return Ok(None),
            Some(Err(error)) => {
                return Ok(Some(Decoded::Failed { schema_id: None, error: error.to_string() }));
            }
            Some(Ok(parts)) => parts,
        };
        let decoded = self.schema(schema_id).await?.as_ref().map_err(String::clone).and_then(|schema| {
            let json = schema.decode(body, MAX_JSON_BYTES).map_err(|error| error.to_string())?;
            let json = RawValue::from_string(json).map_err(|error| error.to_string())?;
            Ok(Decoded::Json { schema_id, message: schema.message_name(body), json })
        });
        Ok(Some(decoded.unwrap_or_else(|error| Decoded::Failed { schema_id: Some(schema_id), error })))
    }

    async fn schema(&mut self, id: i32) -> Result<&Result<Schema, String>, Failure> {
        if self.schemas.len() > CACHED_IDS_MAX {
            self.schemas.clear();
        }
        let is_current =
            |(result, age): &(Result<_, _>, Stopwatch)| result.is_ok() || age.elapsed() < FAILURE_LIFETIME;
        let entry = match self.schemas.entry(id) {
            Entry::Occupied(entry) if is_current(entry.get()) => entry,
            entry => {
                let result = match Box::pin(self.registry.schema(id)).await {
                    Ok(resolved) => {
                        resolver::parse(resolved).map_err(|error| format!("invalid schema: {error}"))
                    }
                    Err(SchemaError::Rejected { message, .. }) => Err(message),
                    Err(error) => return Err(error.into()),
                };
                entry.insert_entry((result, Stopwatch::start()))
            }
        };
        Ok(&entry.into_mut().0)
    }
}

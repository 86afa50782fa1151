//! Converts records to and from Rust values: serde types for Avro and JSON Schema, and encoded messages for Protobuf.

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Parsed, Schema};
use crate::datum::Datum;
use crate::{RecordError, wire};

impl Schema {
    /// Encodes a value with an Avro or JSON schema, including the header with `id`. Fails if the result would not
    /// match the schema, or would differ from the value.
    pub fn serialize<T: Serialize + ?Sized>(&self, id: i32, value: &T) -> Result<Vec<u8>, RecordError> {
        let datum = Datum::new(value)?;
        match &self.parsed {
            Parsed::Avro(schema) => {
                let mut out = wire::header(id).to_vec();
                schema.serialize(&datum, &mut out).map(|()| out)
            }
            Parsed::Json(_) => {
                datum.check_finite()?;
                let json =
                    serde_json::to_string(value).map_err(|error| RecordError::new(error.to_string()))?;
                self.encode(id, &json, None)
            }
            Parsed::Protobuf(_) => Err(self.unsupported("serde types")),
        }
    }

    /// Decodes the body that [`wire::split`] returns with an Avro or JSON schema. Like [`decode`](Self::decode), it does
    /// not validate JSON.
    pub fn deserialize<T: DeserializeOwned>(&self, body: &[u8]) -> Result<T, RecordError> {
        match &self.parsed {
            Parsed::Avro(schema) => schema.deserialize(body),
            Parsed::Json(_) => from_json(body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body)),
            Parsed::Protobuf(_) => Err(self.unsupported("serde types")),
        }
    }

    /// Prepends the header with `id` and the message indexes to an encoded Protobuf message. `name` is its full name.
    /// Fails if the bytes are not valid for that type, or have a field that it lacks.
    pub fn frame_message(&self, id: i32, name: &str, bytes: &[u8]) -> Result<Vec<u8>, RecordError> {
        let Parsed::Protobuf(schema) = &self.parsed else {
            return Err(self.unsupported("Protobuf messages"));
        };
        let mut out = wire::header(id).to_vec();
        schema.frame(name, bytes, &mut out).map(|()| out)
    }

    /// Splits a Protobuf body into the full name of its message type and the encoded message.
    pub fn split_message<'a>(&self, body: &'a [u8]) -> Result<(String, &'a [u8]), RecordError> {
        let Parsed::Protobuf(schema) = &self.parsed else {
            return Err(self.unsupported("Protobuf messages"));
        };
        schema.split(body)
    }

    fn unsupported(&self, values: &str) -> RecordError {
        RecordError::new(format!("a schema of the type {} cannot convert {values}", self.format()))
    }
}

fn from_json<T: DeserializeOwned>(json: &[u8]) -> Result<T, RecordError> {
    serde_json::from_slice(json).map_err(|error| {
        // Tracking the path allocates for every field, so only a second attempt does it.
        let tracked =
            serde_path_to_error::deserialize::<_, T>(&mut serde_json::Deserializer::from_slice(json));
        let path =
            tracked.err().filter(|error| error.path().iter().len() > 0).map(|error| error.path().to_string());
        RecordError { path: path.unwrap_or_default(), message: error.to_string() }
    })
}

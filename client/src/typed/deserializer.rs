//! Turns keys and values that carry a schema id into Rust values.

use super::{cache::SchemaCache, error::TypedError};
use crate::{ConsumedRecord, SchemaRegistry};
use cairn_proto::record::schema_id::{Framed, Part};
use cairn_schema::{Format, Schema};
use std::{fmt, sync::Arc};

type Decode<T> = fn(&Schema, &[u8]) -> Result<T, TypedError>;

impl SchemaRegistry {
    /// Configures a deserializer for the values of any topic.
    ///
    /// # Examples
    /// ```no_run
    /// # #[cfg(feature = "avro")]
    /// # async fn example(client: cairn_client::Client, record: cairn_client::ConsumedRecord) -> Result<(), cairn_client::Error> {
    /// #[derive(serde::Deserialize)]
    /// struct Order {
    ///     id: i64,
    /// }
    ///
    /// let orders = client.schemas().value_deserializer().avro::<Order>();
    /// match orders.deserialize(&record).await? {
    ///     Some(order) => println!("order {}", order.id),
    ///     None => println!("a tombstone"),
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn value_deserializer(&self) -> DeserializerBuilder {
        DeserializerBuilder { registry: self.clone(), part: Part::Value }
    }

    /// Like [`value_deserializer`](Self::value_deserializer), for keys.
    pub fn key_deserializer(&self) -> DeserializerBuilder {
        DeserializerBuilder { registry: self.clone(), part: Part::Key }
    }
}

/// Selects the format and the Rust type of a [`Deserializer`].
#[derive(Clone, Debug)]
#[must_use]
pub struct DeserializerBuilder {
    registry: SchemaRegistry,
    part: Part,
}

impl DeserializerBuilder {
    /// Builds a deserializer for Avro records.
    #[cfg(feature = "avro")]
    #[must_use]
    pub fn avro<T: serde::de::DeserializeOwned>(self) -> Deserializer<T> {
        self.build(Format::Avro, |schema, body| Ok(schema.deserialize(body)?))
    }

    /// Builds a deserializer for JSON Schema records. It checks them against `T`, but not against their schema.
    #[cfg(feature = "json-schema")]
    #[must_use]
    pub fn json_schema<T: serde::de::DeserializeOwned>(self) -> Deserializer<T> {
        self.build(Format::Json, |schema, body| Ok(schema.deserialize(body)?))
    }

    /// Builds a deserializer for the Protobuf records whose message type has the full name of `T`.
    /// `prost_build::Config::enable_type_names` implements `Name`.
    #[cfg(feature = "protobuf")]
    #[must_use]
    pub fn protobuf<T: prost::Name + Default>(self) -> Deserializer<T> {
        self.build(Format::Protobuf, decode_message)
    }

    fn build<T>(self, format: Format, decode: Decode<T>) -> Deserializer<T> {
        let Self { registry, part } = self;
        Deserializer {
            shared: Arc::new(Shared { registry, part, format, cache: SchemaCache::default() }),
            decode,
        }
    }
}

#[cfg(feature = "protobuf")]
pub(super) fn decode_message<T: prost::Name + Default>(
    schema: &Schema,
    body: &[u8],
) -> Result<T, TypedError> {
    let (found, bytes) = schema.split_message(body)?;
    let full_name = T::full_name();
    let expected = full_name.trim_start_matches('.');
    if found != expected {
        return Err(TypedError::OtherMessage { found, expected: expected.to_owned() });
    }
    T::decode(bytes).map_err(|error| TypedError::Mismatch { field: String::new(), reason: error.to_string() })
}

struct Shared {
    registry: SchemaRegistry,
    part: Part,
    format: Format,
    cache: SchemaCache,
}

/// Decodes keys or values into the type `T`, each with the schema that it was written with.
///
/// It fetches a schema for the first record of a topic that has its id, and caches up to 1,024 of them. Clones share the cache.
pub struct Deserializer<T> {
    shared: Arc<Shared>,
    decode: Decode<T>,
}

impl<T> Deserializer<T> {
    /// Decodes the record's key or value. Returns `None` if it is null, as in a tombstone.
    ///
    /// # Errors
    /// After [`TypedError::Registry`], the record may be valid: repeat the call if the error is
    /// [retryable](TypedError::retryable), and otherwise stop. The other errors are the record's own.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn deserialize(&self, record: &ConsumedRecord) -> Result<Option<T>, TypedError> {
        let Shared { registry, part, format, cache } = &*self.shared;
        let payload = match part {
            Part::Key => &record.key,
            Part::Value => &record.value,
        };
        let Some(payload) = payload else { return Ok(None) };
        let header = record.headers.last(part.header()).and_then(|header| header.value);
        let framed = Framed::parse(header.as_deref(), payload).ok_or(TypedError::Unframed)?;
        let parsed = cache.get(registry, &record.topic, *part, framed.id).await?;
        parsed.check_format(*format)?;
        (self.decode)(&parsed.schema, &framed.body()).map(Some)
    }
}

impl<T> Clone for Deserializer<T> {
    fn clone(&self) -> Self {
        Self { shared: Arc::clone(&self.shared), decode: self.decode }
    }
}

impl<T> fmt::Debug for Deserializer<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Shared { part, format, .. } = &*self.shared;
        f.debug_struct("Deserializer").field("part", part).field("format", format).finish_non_exhaustive()
    }
}

//! Turns Rust values into keys and values that carry a schema id.

use super::{cache::Parsed, error::TypedError, resolver};
use crate::{Schema, SchemaRegistry};
use bytes::Bytes;
use cairn_proto::record::schema_id::Part;
use cairn_schema::{Format, RecordError};
use std::{fmt, sync::Arc};

type Encode<T> = fn(&Parsed, &T) -> Result<Vec<u8>, RecordError>;

impl SchemaRegistry {
    /// Configures a serializer for a topic's values. By default, it uses the latest version of the subject `TOPIC-value`.
    ///
    /// # Examples
    /// ```no_run
    /// # #[cfg(feature = "avro")]
    /// # async fn example(client: cairn_client::Client, producer: cairn_client::Producer) -> Result<(), cairn_client::Error> {
    /// #[derive(serde::Serialize)]
    /// struct Order {
    ///     id: i64,
    /// }
    ///
    /// let orders = client.schemas().value_serializer("orders").avro::<Order>().await?;
    /// let record = cairn_client::Record::to("orders").value(orders.serialize(&Order { id: 7 })?);
    /// producer.send_and_wait(record).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn value_serializer(&self, topic: &str) -> SerializerBuilder {
        self.serializer(Part::Value.subject(topic))
    }

    /// Like [`value_serializer`](Self::value_serializer), for keys and the subject `TOPIC-key`.
    pub fn key_serializer(&self, topic: &str) -> SerializerBuilder {
        self.serializer(Part::Key.subject(topic))
    }

    fn serializer(&self, topic_subject: String) -> SerializerBuilder {
        SerializerBuilder {
            registry: self.clone(),
            topic_subject,
            subject: None,
            source: Source::Version(None),
        }
    }
}

#[derive(Clone, Debug)]
enum Source {
    /// `None` is the latest version.
    Version(Option<i32>),
    Register(Schema),
}

/// Selects the schema of a [`Serializer`].
///
/// The methods that build the serializer fail with [`TypedError::Registry`] if the subject or version does not exist or
/// the registry rejects the schema, and with [`TypedError::UnusableSchema`] if it has another format or encryption rules.
#[derive(Clone, Debug)]
#[must_use]
pub struct SerializerBuilder {
    registry: SchemaRegistry,
    topic_subject: String,
    subject: Option<String>,
    source: Source,
}

impl SerializerBuilder {
    /// Uses this subject instead of the topic's, for example the name of a record type.
    pub fn subject(mut self, subject: impl Into<String>) -> Self {
        self.subject = Some(subject.into());
        self
    }

    /// Uses this schema, and registers it unless the subject has it. Its references must be registered already.
    /// Replaces [`version`](Self::version).
    pub fn register(mut self, schema: Schema) -> Self {
        self.source = Source::Register(schema);
        self
    }

    /// Uses this version of the subject. Replaces [`register`](Self::register).
    pub fn version(mut self, version: i32) -> Self {
        self.source = Source::Version(Some(version));
        self
    }

    /// Builds a serializer for an Avro schema. A field that `T` lacks gets the schema's default.
    #[cfg(feature = "avro")]
    pub async fn avro<T: serde::Serialize + ?Sized>(self) -> Result<Serializer<T>, TypedError> {
        self.build(Format::Avro, |parsed, value| parsed.schema.serialize(parsed.id, value)).await
    }

    /// Builds a serializer for a JSON Schema. It validates each value, and rejects NaN and the infinities.
    #[cfg(feature = "json-schema")]
    pub async fn json_schema<T: serde::Serialize + ?Sized>(self) -> Result<Serializer<T>, TypedError> {
        self.build(Format::Json, |parsed, value| parsed.schema.serialize(parsed.id, value)).await
    }

    /// Builds a serializer for a message of a Protobuf schema. It rejects a value with a field that the schema lacks.
    /// `prost_build::Config::enable_type_names` implements `Name`.
    #[cfg(feature = "protobuf")]
    pub async fn protobuf<T: prost::Name>(self) -> Result<Serializer<T>, TypedError> {
        self.build(Format::Protobuf, encode_message).await
    }

    async fn build<T: ?Sized>(self, format: Format, encode: Encode<T>) -> Result<Serializer<T>, TypedError> {
        let parsed = Box::pin(self.resolve(format)).await?;
        Ok(Serializer { parsed: Arc::new(parsed), encode })
    }

    async fn resolve(self, format: Format) -> Result<Parsed, TypedError> {
        let Self { registry, topic_subject, subject, source } = self;
        let subject = subject.as_ref().unwrap_or(&topic_subject);
        let version = match source {
            Source::Version(version) => version,
            Source::Register(schema) => Some(Box::pin(registry.register(subject, &schema)).await?.version),
        };
        let resolved = Box::pin(registry.resolve(subject, version)).await?;
        let id = resolved.id;
        if resolved.encrypts {
            return Err(TypedError::UnusableSchema { id, reason: resolver::ENCRYPTS.to_owned() });
        }
        if *subject != topic_subject && resolver::is_misread(&registry, &resolved, &topic_subject).await? {
            let reason = resolver::misread(id, &resolved.context, &topic_subject);
            return Err(TypedError::UnusableSchema { id, reason });
        }
        let parsed = Parsed::new(resolved)?;
        parsed.check_format(format).map(|()| parsed)
    }
}

#[cfg(feature = "protobuf")]
pub(super) fn encode_message<T: prost::Name>(parsed: &Parsed, message: &T) -> Result<Vec<u8>, RecordError> {
    // Without a package, prost's default name starts with a dot.
    parsed.schema.frame_message(parsed.id, T::full_name().trim_start_matches('.'), &message.encode_to_vec())
}

/// Encodes values of type `T` with one schema. Cheap to clone. It makes no requests, so it keeps its schema when the
/// subject gets a new version.
pub struct Serializer<T: ?Sized> {
    parsed: Arc<Parsed>,
    encode: Encode<T>,
}

impl<T: ?Sized> Serializer<T> {
    /// Returns the bytes for [`Record::key`](crate::Record::key) or [`Record::value`](crate::Record::value).
    ///
    /// # Errors
    /// Fails with [`TypedError::Mismatch`] if the schema cannot hold the value exactly.
    pub fn serialize(&self, value: &T) -> Result<Bytes, TypedError> {
        Ok((self.encode)(&self.parsed, value)?.into())
    }

    /// Returns the id that the records carry.
    #[must_use]
    pub fn schema_id(&self) -> i32 {
        self.parsed.id
    }
}

impl<T: ?Sized> Clone for Serializer<T> {
    fn clone(&self) -> Self {
        Self { parsed: Arc::clone(&self.parsed), encode: self.encode }
    }
}

impl<T: ?Sized> fmt::Debug for Serializer<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Serializer").field("schema_id", &self.parsed.id).finish_non_exhaustive()
    }
}

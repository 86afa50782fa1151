//! Encodes JSON keys and values with registered schemas, which the command looks up once, before it reads its input.

use crate::support::{failure::Failure, schemas::resolver};
use bytes::Bytes;
use cairn_client::{ConsumedRecord, SchemaRegistry};
use cairn_sandbox::schemas::Selector;
use cairn_schema::{Schema, wire};
use cairn_values::text::operand;
use clap::Args;

/// The options of `produce` that select schemas.
#[derive(Debug, Args)]
pub(super) struct SchemaArgs {
    /// Read each value as JSON, and encode it with this schema: latest (of the subject TOPIC-value), SUBJECT[:VERSION] or id:N
    #[arg(long, alias = "value-schema", value_name = "SCHEMA")]
    schema: Option<Selector>,
    /// Like --schema, for keys; latest refers to the subject TOPIC-key
    #[arg(long, value_name = "SCHEMA")]
    pub(super) key_schema: Option<Selector>,
    /// Protobuf message type of the values [default: the first in the schema]
    #[arg(long, value_name = "NAME", requires = "schema")]
    message: Option<String>,
    /// Like --message, for keys
    #[arg(long, value_name = "NAME", requires = "key_schema")]
    key_message: Option<String>,
}

impl SchemaArgs {
    /// Whether a schema is selected by its subject, whose versions can change.
    pub(super) fn names_subject(&self) -> bool {
        self.schema.iter().chain(&self.key_schema).any(|selector| !matches!(selector, Selector::Id(_)))
    }

    /// `earlier` is the first record of an earlier attempt of the same conditional append. Its schemas replace the subjects'.
    pub(super) async fn encoders(
        &self,
        topic: &str,
        registry: &SchemaRegistry,
        earlier: Option<&ConsumedRecord>,
    ) -> Result<Encoders, Failure> {
        let mut encoders = Encoders::default();
        let earlier_key = earlier.and_then(|record| record.key.as_deref());
        let earlier_value = earlier.and_then(|record| record.value.as_deref());
        for (encoder, part, selector, message, stored) in [
            (&mut encoders.key, "key", &self.key_schema, &self.key_message, earlier_key),
            (&mut encoders.value, "value", &self.schema, &self.message, earlier_value),
        ] {
            let stored_id = stored.and_then(|payload| Some(wire::split(payload).ok()?.0));
            let id = match (selector, stored_id) {
                (None, _) => continue,
                (Some(Selector::Id(id)), _) => *id,
                (Some(_), Some(id)) => id,
                (Some(Selector::Version(subject, version)), None) => {
                    registry.version(subject, *version).await?.id
                }
                (Some(Selector::Latest), None) => latest_id(&format!("{topic}-{part}"), registry).await?,
            };
            let schema = resolver::parse(registry.schema(id).await?)
                .map_err(|problem| Failure::failed(format!("cannot parse schema {id}: {problem}")))?;
            *encoder = Some(Encoder { part, id, schema, message: message.clone() });
        }
        Ok(encoders)
    }
}

async fn latest_id(subject: &str, registry: &SchemaRegistry) -> Result<i32, Failure> {
    match registry.version(subject, None).await {
        Err(error) if error.is_not_found() => Err(Failure::from(error)
            .advise(format!("create it with: cairn schema register {} FILE", operand(subject)))),
        latest => Ok(latest?.id),
    }
}

/// A key or value without an encoder is sent unchanged.
#[derive(Debug, Default)]
pub(super) struct Encoders {
    pub(super) key: Option<Encoder>,
    pub(super) value: Option<Encoder>,
}

#[derive(Debug)]
pub(super) struct Encoder {
    /// `key` or `value`.
    part: &'static str,
    id: i32,
    schema: Schema,
    message: Option<String>,
}

impl Encoder {
    /// `message` is the Protobuf type that the input names. The command's option overrides it, and other formats ignore it.
    pub(super) fn encode(&self, json: &[u8], message: Option<&str>) -> Result<Bytes, String> {
        let Self { part, id, schema, .. } = self;
        let message =
            self.message.as_deref().or(message.filter(|_| schema.format() == cairn_schema::Format::Protobuf));
        let json =
            str::from_utf8(json).map_err(|error| format!("the {part} is not JSON in UTF-8: {error}"))?;
        let encoded = schema.encode(*id, json, message);
        encoded
            .map(Bytes::from)
            .map_err(|error| format!("cannot encode the {part} with schema {id}: {error}"))
    }
}

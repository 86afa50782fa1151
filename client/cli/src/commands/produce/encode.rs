//! Encodes JSON keys and values with registered schemas, which the command looks up once, before it reads its input.

use crate::support::{failure::Failure, schemas::resolver};
use bytes::Bytes;
use cairn_client::{ConsumedRecord, ResolvedSchema, SchemaRegistry};
use cairn_proto::record::schema_id::Part;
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
            (&mut encoders.key, Part::Key, &self.key_schema, &self.key_message, earlier_key),
            (&mut encoders.value, Part::Value, &self.schema, &self.message, earlier_value),
        ] {
            let Some(selector) = selector else { continue };
            let stored_id = stored.and_then(|payload| Some(wire::split(payload).ok()?.0));
            let subject = part.subject(topic);
            let resolved = Box::pin(resolve(selector, &subject, stored_id, registry)).await?;
            let id = resolved.id;
            if matches!(selector, Selector::Version(..))
                && resolver::is_misread(registry, &resolved, &subject).await?
            {
                return Err(Failure::failed(resolver::misread(id, &resolved.context, &subject)));
            }
            if resolved.encrypts {
                return Err(Failure::failed(format!(
                    "cannot encode with schema {id}: {}",
                    resolver::ENCRYPTS
                ))
                .advise("write the records with a serializer that executes the rules"));
            }
            let schema = resolver::parse(resolved)
                .map_err(|problem| Failure::failed(format!("cannot parse schema {id}: {problem}")))?;
            *encoder = Some(Encoder { part: part.name(), id, schema, message: message.clone() });
        }
        Ok(encoders)
    }
}

/// `own_subject` is the topic's. `stored_id` replaces the id that a subject's version has now.
async fn resolve(
    selector: &Selector,
    own_subject: &str,
    stored_id: Option<i32>,
    registry: &SchemaRegistry,
) -> Result<ResolvedSchema, Failure> {
    Ok(match (selector, stored_id) {
        (Selector::Id(id), _) => registry.schema_for(*id, own_subject).await?,
        (Selector::Latest, Some(id)) => registry.schema_for(id, own_subject).await?,
        (Selector::Version(subject, _), Some(id)) => registry.schema_for(id, subject).await?,
        (Selector::Version(subject, version), None) => registry.resolve(subject, *version).await?,
        (Selector::Latest, None) => match registry.resolve(own_subject, None).await {
            Err(error) if error.is_not_found() => {
                let advice = format!("create it with: cairn schema register {} FILE", operand(own_subject));
                return Err(Failure::from(error).advise(advice));
            }
            latest => latest?,
        },
    })
}

/// A key or value without an encoder is sent unchanged.
#[derive(Debug, Default)]
pub(super) struct Encoders {
    pub(super) key: Option<Encoder>,
    pub(super) value: Option<Encoder>,
}

impl Encoders {
    /// Whether a header names the schema that a key or value had before it was encoded again. It would take precedence over the new id.
    pub(super) fn outdates_header(&self, name: &str) -> bool {
        (self.key.is_some() && name == Part::Key.header())
            || (self.value.is_some() && name == Part::Value.header())
    }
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

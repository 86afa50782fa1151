//! The child's requests to the schema registry, and the parent's responses to them.

use crate::{
    denial::RecordSchema,
    schemas::{Resolver, fetch, names, qualified},
    spec::Error,
};
use cairn_client::{Schema, SchemaError, SchemaRegistry};
use cairn_proto::{
    record::schema_id::{Guid, SchemaId},
    schemas::code,
};
use serde::{Deserialize, Serialize};
use std::{fmt, pin::Pin};

/// The maximum size of a request as JSON. It leaves room for the largest schema with every character escaped.
pub(crate) const REQUEST_BYTES_MAX: usize = 8 << 20;

/// A request from the child. Each one is safe to repeat.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    /// The subject selects the id's context. Without one, the parent takes that of the record's key or value that has the id.
    ById {
        id: i32,
        subject: Option<String>,
    },
    /// For the GUID in a record's header.
    ByGuid {
        guid: [u8; 16],
    },
    /// `None` selects the latest version.
    ByVersion {
        subject: String,
        version: Option<i32>,
    },
    Register {
        subject: String,
        schema: SchemaText,
    },
}

impl Request {
    /// Returns the id or GUID that the request looks up.
    pub(crate) fn schema_id(&self) -> Option<SchemaId> {
        match self {
            Self::ById { id, .. } => Some(SchemaId::Number(*id)),
            Self::ByGuid { guid } => Some(SchemaId::Guid(Guid(*guid))),
            Self::ByVersion { .. } | Self::Register { .. } => None,
        }
    }
}

/// A schema as the registry stores it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SchemaText {
    /// `AVRO`, `PROTOBUF` or `JSON`.
    pub(crate) format: String,
    pub(crate) text: String,
    /// The name, subject and version of each direct reference.
    pub(crate) references: Vec<(String, String, i32)>,
}

/// The response to a request that the registry accepted.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Found {
    pub(crate) id: i32,
    /// The version within the subject, or 0 for a request by id.
    pub(crate) version: i32,
    /// The qualifier of the id's context.
    pub(crate) context: String,
    pub(crate) encrypts: bool,
    pub(crate) has_encoding_rules: bool,
    pub(crate) schema: SchemaText,
    /// The name and text of each direct or indirect reference, after its own references.
    pub(crate) dependencies: Vec<(String, String)>,
}

/// The record for which the child has made a request.
pub(crate) struct Origin {
    pub(crate) partition: u32,
    pub(crate) offset: i64,
    /// Present if the request is for the record's own schema id.
    pub(crate) schema: Option<RecordSchema>,
}

/// The inner result goes to the child. An outage or a permission that the function needs is the outer error, for the
/// parent's caller, because it must not fail a record.
type Response = Result<Result<Found, String>, Error>;

/// A request in flight. It outlives a cancelled wait, so it finishes or times out however often the caller cancels.
pub(crate) struct Call(Pin<Box<dyn Future<Output = Response> + Send>>);

impl Call {
    pub(crate) fn new(registry: Option<SchemaRegistry>, request: Request, origin: Option<Origin>) -> Self {
        Self(Box::pin(async move { respond(registry.as_ref(), &request, origin).await }))
    }

    /// Waits for the response. Drop the call once this returns.
    pub(crate) async fn response(&mut self) -> Response {
        self.0.as_mut().await
    }
}

impl fmt::Debug for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Call")
    }
}

async fn respond(registry: Option<&SchemaRegistry>, request: &Request, origin: Option<Origin>) -> Response {
    let Some(registry) = registry else { return Ok(Err("no schema registry is connected".into())) };
    let own_subject =
        origin.as_ref().and_then(|origin| origin.schema.as_ref()).map_or("", |schema| &schema.own_subject);
    let sent = send(registry, request, own_subject).await;
    match sent {
        Ok(response) => Ok(response),
        // These codes mean not found, incompatible, and an invalid schema, version or subject.
        Err(SchemaError::Rejected { code: 40400..40500 | 40901 | 42201 | 42202 | 42208, message }) => {
            Ok(Err(message))
        }
        Err(error) => match origin {
            Some(origin) if error.code() == Some(code::DENIED) => {
                respond_to_denial(registry, &error, origin).await
            }
            _ => Err(unavailable(&error)),
        },
    }
}

fn unavailable(error: &SchemaError) -> Error {
    Error::Unavailable(format!("cannot use the schema registry: {error}"))
}

/// Passes the denial of a foreign schema to the child, like an unknown id. Any other denial blocks the function.
async fn respond_to_denial(registry: &SchemaRegistry, denial: &SchemaError, origin: Origin) -> Response {
    let Origin { partition, offset, schema } = origin;
    if let Some(schema) = &schema
        && is_foreign(registry, schema).await.map_err(|error| unavailable(&error))?
    {
        return Ok(Err(denial.to_string()));
    }
    let message = format!(
        "cannot use the schema registry: {denial}; grant that with `cairn acl allow`, where the subjects T-key and \
         T-value count as the topic T"
    );
    Err(Error::Denied { message, partition, offset })
}

/// A schema of the input topic's own subject is never foreign. The registry denies it if it has a denied reference.
async fn is_foreign(registry: &SchemaRegistry, schema: &RecordSchema) -> Result<bool, SchemaError> {
    let may_be_own = match registry.versions(&schema.own_subject, true).await {
        Ok(versions) => versions.iter().any(|version| names(schema.id, version)),
        Err(error) if error.is_not_found() => false,
        Err(error) if error.code() == Some(code::DENIED) => true,
        Err(error) => return Err(error),
    };
    if may_be_own {
        return Ok(false);
    }
    let mut readable_ids = Vec::new();
    for id in schema.other_ids() {
        match fetch(registry, id, &schema.own_subject).await {
            Ok(_) => readable_ids.push(id),
            Err(SchemaError::Rejected { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(schema.is_exception(&readable_ids))
}

async fn send(
    registry: &SchemaRegistry,
    request: &Request,
    own_subject: &str,
) -> Result<Result<Found, String>, SchemaError> {
    let resolved = match request {
        Request::ById { id, subject } => {
            fetch(registry, SchemaId::Number(*id), subject.as_deref().unwrap_or(own_subject)).await?
        }
        Request::ByGuid { guid } => fetch(registry, SchemaId::Guid(Guid(*guid)), own_subject).await?,
        Request::ByVersion { subject, version } => registry.resolve(subject, *version).await?,
        Request::Register { subject, schema: SchemaText { format, text, references } } => {
            let schema =
                references.iter().fold(Schema::new(format, text), |schema, (name, subject, version)| {
                    schema.reference(name, subject, Some(*version))
                });
            let registered = registry.register(subject, &schema).await?;
            registry.resolve(subject, Some(registered.version)).await?
        }
    };
    // A module looks up the references itself, and knows nothing of contexts.
    let schema = qualified(&resolved.context, resolved.schema);
    let mut resolver = Resolver::default();
    resolver.extend(resolved.dependencies);
    let dependencies = resolver
        .dependencies(&schema)
        .map(|all| all.iter().map(|one| (one.name.to_owned(), one.text.to_owned())).collect());
    let references = schema.references.into_iter().map(|to| (to.name, to.subject, to.version.unwrap_or(-1)));
    let schema = SchemaText { format: schema.format, text: schema.text, references: references.collect() };
    Ok(dependencies.map(|dependencies| Found {
        id: resolved.id,
        version: resolved.version.unwrap_or(0),
        context: resolved.context,
        encrypts: resolved.encrypts,
        has_encoding_rules: resolved.has_encoding_rules,
        schema,
        dependencies,
    }))
}

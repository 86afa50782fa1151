//! The child's requests to the schema registry, and the parent's responses to them.

use crate::{schemas::Resolver, spec::Error};
use cairn_client::{Schema, SchemaError, SchemaRegistry};
use serde::{Deserialize, Serialize};
use std::{fmt, pin::Pin};

/// The maximum size of a request as JSON. It leaves room for the largest schema with every character escaped.
pub(crate) const REQUEST_BYTES_MAX: usize = 8 << 20;

/// A request from the child. Each one is safe to repeat.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    ById {
        id: i32,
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
    pub(crate) schema: SchemaText,
    /// The name and text of each direct or indirect reference, after its own references.
    pub(crate) dependencies: Vec<(String, String)>,
}

/// The inner result goes to the child. An outage or a missing permission is the outer error, for the parent's caller,
/// because it must not fail a record.
type Response = Result<Result<Found, String>, Error>;

/// A request in flight. It outlives a cancelled wait, so it finishes or times out however often the caller cancels.
pub(crate) struct Call(Pin<Box<dyn Future<Output = Response> + Send>>);

impl Call {
    pub(crate) fn new(registry: Option<SchemaRegistry>, request: Request) -> Self {
        Self(Box::pin(async move { respond(registry.as_ref(), &request).await }))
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

async fn respond(registry: Option<&SchemaRegistry>, request: &Request) -> Response {
    let Some(registry) = registry else { return Ok(Err("no schema registry is connected".into())) };
    match send(registry, request).await {
        Ok(response) => Ok(response),
        // These codes mean not found, incompatible, and an invalid schema, version or subject.
        Err(SchemaError::Rejected { code: 40400..40500 | 40901 | 42201 | 42202 | 42208, message }) => {
            Ok(Err(message))
        }
        Err(error) => Err(Error::Unavailable(format!("cannot use the schema registry: {error}"))),
    }
}

async fn send(registry: &SchemaRegistry, request: &Request) -> Result<Result<Found, String>, SchemaError> {
    let (id, version) = match request {
        Request::ById { id } => (*id, 0),
        Request::ByVersion { subject, version } => {
            registry.version(subject, *version).await.map(|found| (found.id, found.version))?
        }
        Request::Register { subject, schema: SchemaText { format, text, references } } => {
            let schema =
                references.iter().fold(Schema::new(format, text), |schema, (name, subject, version)| {
                    schema.reference(name, subject, Some(*version))
                });
            registry.register(subject, &schema).await.map(|found| (found.id, found.version))?
        }
    };
    let resolved = registry.schema(id).await?;
    let schema = resolved.schema;
    let mut resolver = Resolver::default();
    resolver.extend(resolved.dependencies);
    let dependencies = resolver
        .dependencies(&schema)
        .map(|all| all.iter().map(|one| (one.name.to_owned(), one.text.to_owned())).collect());
    let references = schema.references.into_iter().map(|to| (to.name, to.subject, to.version.unwrap_or(-1)));
    let schema = SchemaText { format: schema.format, text: schema.text, references: references.collect() };
    Ok(dependencies.map(|dependencies| Found { id, version, schema, dependencies }))
}

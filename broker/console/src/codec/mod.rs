//! Converts keys and values between JSON and the encoding of a registered schema.
//!
//! A request groups its payloads by schema. For each group it fetches the schema with the sender's permissions, parses it,
//! converts the payloads and drops it. A listener therefore holds at most [`JOBS_MAX`] parsed schemas, and no cache.

mod decode;
mod encode;

pub(crate) use decode::{Decoded, DecodedRecord, Decoder};
pub(crate) use encode::{Encoding, SchemaChoice, encode, fetch_schema};

use crate::{
    caller::{Caller, off_thread},
    methods::GET_SCHEMA,
    problem::{Problem, Result},
};
use cairn_proto::{
    record::schema_id::SchemaId,
    schemas::{SchemaResponse as _, named_dependencies},
    v2,
};
use cairn_schema::{Dependency, Schema};
use std::{sync::Arc, time::Duration};

/// The most calls of [`run`] that work at the same time.
pub(crate) const JOBS_MAX: usize = 2;

/// A schema and its references, as the registry returns them.
struct Source {
    id: i32,
    /// The subject or context that the schema's references are relative to.
    parent: String,
    schema: v2::Schema,
    dependencies: Vec<v2::SchemaVersion>,
}

impl Source {
    /// `subject` selects the context of an id.
    async fn fetch(caller: &Caller, id: SchemaId, subject: String, timeout: Duration) -> Result<Self> {
        let mut request = v2::GetSchemaRequest { subject, with_dependencies: true, ..Default::default() };
        match id {
            SchemaId::Number(id) => request.id = id,
            SchemaId::Guid(guid) => request.guid = Some(guid.to_string()),
        }
        let response = caller.call_with(None, timeout, GET_SCHEMA, request).await?.into_result()?;
        let v2::GetSchemaResponse { id, context, schema, dependencies, .. } = response;
        Ok(Self { id, parent: context, schema: schema.unwrap_or_default(), dependencies })
    }

    /// Can fail for a schema that another registry stored.
    fn parse(&self) -> Result<Schema> {
        if self.schema.has_encoding_rules {
            return Err(Problem::invalid(format!(
                "schema {} has encoding rules, which only its serializers execute",
                self.id
            )));
        }
        let named = named_dependencies(&self.parent, &self.schema, &self.dependencies);
        let dependencies: Vec<_> = named.into_iter().map(|(name, text)| Dependency { name, text }).collect();
        Schema::parse(self.schema.format.parse().map_err(Problem::invalid)?, &self.schema.text, &dependencies)
            .map_err(|error| Problem::invalid(format!("cannot parse schema {}: {error}", self.id)))
    }
}

/// Runs work on a schema or a jq expression off the async workers. The work keeps its slot even if the request is cancelled.
pub(crate) async fn run<T: Send + 'static>(
    caller: &Caller,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T> {
    let slot = Arc::clone(&caller.shared.schema_jobs).acquire_owned().await.map_err(Problem::internal)?;
    off_thread(move || {
        let _slot = slot;
        work()
    })
    .await
}

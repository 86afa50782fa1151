//! The schema registry. The client treats schemas as text: it neither parses them nor encodes records.

mod types;

pub use types::{
    RegisterOptions, Registration, ResolvedSchema, Schema, SchemaError, SchemaReference, SchemaSetting,
    SchemaSettings, SchemaVersion, SubjectSummary,
};

use super::{Admin, call_error};
use crate::{AdminError, BrokerChannel, response::Answer};
use cairn_proto::{
    schemas::{LATEST, SchemaResponse, code},
    v1::{self, ErrorCode, list_schema_versions_request::Filter, schemas_client::SchemasClient},
};
use std::{pin::Pin, sync::OnceLock};
use tonic::{Code, Response, Status};

/// A response can hold every version of a subject.
const RESPONSE_BYTES_MAX: usize = 256 << 20;

type Call<'a, T> = Pin<Box<dyn Future<Output = Result<Response<T>, Status>> + Send + 'a>>;
type Method<R, T> = fn(&mut SchemasClient<BrokerChannel>, R) -> Call<'_, T>;

struct Reply<T> {
    result: Result<T, v1::SchemaError>,
    /// Whether to send the request to the next broker, which may reach the registry's leader.
    tries_next: bool,
}

impl<T> Answer for Reply<T> {
    fn error(&self) -> (ErrorCode, &str) {
        (if self.tries_next { ErrorCode::ShuttingDown } else { ErrorCode::None }, "")
    }
}

/// A handle for the cluster's schema registry. Cheap to clone.
///
/// A read tries each broker. A change is sent once. Every method fails with a [`SchemaError`].
///
/// ```no_run
/// use cairn_client::Schema;
///
/// # async fn example(client: cairn_client::Client) -> Result<(), cairn_client::Error> {
/// let text = r#"{"type": "record", "name": "Order", "fields": [{"name": "id", "type": "long"}]}"#;
/// let registration = client.schemas().register("orders-value", &Schema::new("AVRO", text)).await?;
/// println!("version {} has the id {}", registration.version, registration.id);
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct SchemaRegistry {
    admin: Admin,
}

impl SchemaRegistry {
    pub(crate) fn new(admin: Admin) -> Self {
        Self { admin }
    }

    /// Adds a version to a subject, unless the subject already has the schema. Repeating the call is safe.
    pub async fn register(&self, subject: &str, schema: &Schema) -> Result<Registration, SchemaError> {
        self.register_with(subject, schema, RegisterOptions::default()).await
    }

    /// Like [`register`](Self::register), with options.
    pub async fn register_with(
        &self,
        subject: &str,
        schema: &Schema,
        options: RegisterOptions,
    ) -> Result<Registration, SchemaError> {
        let RegisterOptions { normalize, id, version } = options;
        let subject = subject.into();
        let schema = Some(schema.to_wire());
        let request = v1::RegisterSchemaRequest { subject, schema, normalize, id, version };
        let reply =
            self.call(false, request, |client, request| Box::pin(client.register_schema(request))).await?;
        let v1::SchemaVersion { id, version, .. } = reply.version.unwrap_or_default();
        Ok(Registration { id, version, created: reply.created })
    }

    /// Returns the subject's version that has this schema, if there is one.
    pub async fn find(&self, subject: &str, schema: &Schema) -> Result<Option<SchemaVersion>, SchemaError> {
        let subject = subject.into();
        let schema = Some(schema.to_wire());
        let request = v1::FindSchemaRequest { subject, schema, ..Default::default() };
        match self.call(true, request, |client, request| Box::pin(client.find_schema(request))).await {
            Err(error) if error.is_not_found() => Ok(None),
            reply => Ok(reply?.version.map(types::version)),
        }
    }

    /// Returns the schema's conflicts with `version`, or else with the versions that a registration would check.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn example(
    /// #     client: cairn_client::Client,
    /// #     schema: cairn_client::Schema,
    /// # ) -> Result<(), cairn_client::Error> {
    /// // Find out why the registry would reject a new version.
    /// for conflict in client.schemas().check("orders-value", &schema, None).await? {
    ///     println!("{conflict}");
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub async fn check(
        &self,
        subject: &str,
        schema: &Schema,
        version: Option<i32>,
    ) -> Result<Vec<String>, SchemaError> {
        let subject = subject.into();
        let schema = Some(schema.to_wire());
        let request = v1::CheckSchemaRequest { subject, schema, version, ..Default::default() };
        Ok(self
            .call(true, request, |client, request| Box::pin(client.check_schema(request)))
            .await?
            .conflicts)
    }

    /// Returns the schema with this id, and the schemas that it references.
    pub async fn schema(&self, id: i32) -> Result<ResolvedSchema, SchemaError> {
        let request = v1::GetSchemaRequest { id, with_dependencies: true, ..Default::default() };
        let reply = self.call(true, request, |client, request| Box::pin(client.get_schema(request))).await?;
        let dependencies = reply.dependencies.into_iter().map(types::version).collect();
        Ok(ResolvedSchema { schema: types::schema(reply.schema), dependencies })
    }

    /// Returns a version of a subject. `None` selects the latest.
    pub async fn version(&self, subject: &str, version: Option<i32>) -> Result<SchemaVersion, SchemaError> {
        let subject = subject.into();
        let version = version.unwrap_or(LATEST);
        let request = v1::GetSchemaVersionRequest { subject, version, ..Default::default() };
        let reply =
            self.call(true, request, |client, request| Box::pin(client.get_schema_version(request))).await?;
        Ok(types::version(reply.version.unwrap_or_default()))
    }

    /// Returns a subject's versions, oldest first.
    pub async fn versions(
        &self,
        subject: &str,
        include_deleted: bool,
    ) -> Result<Vec<SchemaVersion>, SchemaError> {
        let filter = Some(Filter::Subject(subject.into()));
        let request = v1::ListSchemaVersionsRequest {
            filter,
            include_deleted,
            with_schemas: true,
            ..Default::default()
        };
        let reply = self
            .call(true, request, |client, request| Box::pin(client.list_schema_versions(request)))
            .await?;
        Ok(reply.versions.into_iter().map(types::version).collect())
    }

    /// Returns the subjects that the caller may describe, ordered by name.
    pub async fn subjects(&self, include_deleted: bool) -> Result<Vec<SubjectSummary>, SchemaError> {
        let request = v1::ListSubjectsRequest { include_deleted, ..Default::default() };
        let reply =
            self.call(true, request, |client, request| Box::pin(client.list_subjects(request))).await?;
        Ok(reply.subjects.into_iter().map(types::summary).collect())
    }

    /// Deletes one version, or **all versions** for `None`, and returns their numbers. After a soft deletion, consumers can
    /// still read the schemas by id. A permanent deletion needs a soft one first.
    pub async fn delete(
        &self,
        subject: &str,
        version: Option<i32>,
        permanent: bool,
    ) -> Result<Vec<i32>, SchemaError> {
        let request = v1::DeleteSchemaVersionsRequest { subject: subject.into(), version, permanent };
        let reply = self
            .call(false, request, |client, request| Box::pin(client.delete_schema_versions(request)))
            .await?;
        Ok(reply.versions)
    }

    /// Returns a subject's settings, or the global ones for `None`.
    pub async fn settings(&self, subject: Option<&str>) -> Result<SchemaSettings, SchemaError> {
        let request = v1::GetSchemaSettingsRequest { subject: subject.map(str::to_owned) };
        let reply =
            self.call(true, request, |client, request| Box::pin(client.get_schema_settings(request))).await?;
        Ok(types::settings(reply))
    }

    /// Changes a subject's setting, or the global one for `None`. Returns the new settings.
    pub async fn configure(
        &self,
        subject: Option<&str>,
        setting: SchemaSetting,
    ) -> Result<SchemaSettings, SchemaError> {
        let request = setting.into_request(subject);
        let reply = self
            .call(false, request, |client, request| Box::pin(client.alter_schema_settings(request)))
            .await?;
        Ok(types::settings(reply))
    }

    /// Takes over a `_schemas` topic from another registry or a mirror, which then cannot write to it. This cannot be undone.
    /// Returns false if the built-in registry already owns the topic.
    pub async fn adopt(&self) -> Result<bool, SchemaError> {
        let request = v1::AdoptSchemasRequest::default();
        Ok(self
            .call(false, request, |client, request| Box::pin(client.adopt_schemas(request)))
            .await?
            .adopted)
    }

    /// Rewrites `_schemas` without its corrupt records. Returns the number of lost offsets, or `None` if nothing is corrupt.
    /// Without `accept_data_loss`, the registry rejects a repair that would lose any.
    pub async fn repair(&self, accept_data_loss: bool) -> Result<Option<u64>, SchemaError> {
        let request = v1::RepairSchemasRequest { accept_data_loss };
        let reply =
            self.call(false, request, |client, request| Box::pin(client.repair_schemas(request))).await?;
        Ok(reply.lost_offsets)
    }

    async fn call<R: Clone, T: SchemaResponse>(
        &self,
        is_read: bool,
        request: R,
        method: Method<R, T>,
    ) -> Result<T, SchemaError> {
        let core = &self.admin.handle.core;
        let skipped = &OnceLock::new();
        let call = core.request_any(is_read, |channel| {
            let mut client = SchemasClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX);
            let request = request.clone();
            async move {
                let reply = match method(&mut client, request).await {
                    Err(status) if status.code() == Code::Unimplemented => {
                        let message = "the broker's version has no schema registry: upgrade it";
                        Reply {
                            result: Err(v1::SchemaError::new(code::NOT_PERMITTED, message)),
                            tries_next: true,
                        }
                    }
                    response => {
                        let result = response?.into_inner().into_result();
                        let tries_next = is_read && result.as_ref().is_err_and(v1::SchemaError::is_retriable);
                        Reply { result, tries_next }
                    }
                };
                if let Reply { result: Err(error), tries_next: true } = &reply {
                    skipped.get_or_init(|| error.clone());
                }
                Ok(Response::new(reply))
            }
        });
        let reply = core.stop.run_until_cancelled(Box::pin(call)).await.ok_or(AdminError::Closed)?;
        let result = match (reply.map_err(|error| call_error(&error)), skipped.get()) {
            (Err(AdminError::Unreachable(_)), Some(error)) => Err(error.clone()),
            (reply, _) => reply?.result,
        };
        result.map_err(|error| match (error.is_retriable(), is_read) {
            (true, true) => AdminError::Unreachable(error.message).into(),
            (true, false) => AdminError::OutcomeUnknown { reason: error.message }.into(),
            (false, _) => SchemaError::Rejected { code: error.code, message: error.message },
        })
    }
}

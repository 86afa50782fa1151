//! The schema registry. These calls treat schemas as text. The module `typed` converts records with them.

mod maintenance;
mod transport;
mod types;

pub use types::{
    RegisterOptions, Registration, ResolvedSchema, Schema, SchemaError, SchemaReference, SchemaSetting,
    SchemaSettings, SchemaVersion, StoredSchemaSettings, SubjectSummary,
};

use super::Admin;
use cairn_proto::{
    schemas::{LATEST, code},
    v1,
    v2::{self, list_schema_versions_request::Filter},
};
use transport::{Method, first_client, method, second_client};

/// The versions in one response of [`SchemaRegistry::all_versions`], unless they are too large together.
const PAGE_VERSIONS: u32 = 512;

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
        self.send_registration(v2::RegisterSchemaRequest {
            subject,
            schema,
            normalize,
            id,
            version,
            ..Default::default()
        })
        .await
    }

    /// Stores an exact copy of another registry's version, with its id, number and GUID. It checks neither the syntax nor
    /// compatibility, and needs `alter-configs` on the cluster instead of the mode `IMPORT`. Repeating the call is safe.
    pub async fn import(&self, version: &SchemaVersion) -> Result<Registration, SchemaError> {
        let request = v2::RegisterSchemaRequest {
            subject: version.subject.clone(),
            schema: Some(version.schema.to_wire()),
            normalize: false,
            id: Some(version.id),
            version: Some(version.version),
            guid: version.guid.clone(),
            verbatim: true,
            deleted: version.deleted,
        };
        self.send_registration(request).await
    }

    async fn send_registration(
        &self,
        request: v2::RegisterSchemaRequest,
    ) -> Result<Registration, SchemaError> {
        let method: Method<_, v2::RegisterSchemaResponse> = method!(second_client.register_schema);
        let reply = self.call(false, request, method).await?;
        let v2::SchemaVersion { id, version, .. } = reply.version.unwrap_or_default();
        Ok(Registration { id, version, created: reply.created })
    }

    /// Returns the subject's version that has this schema, if there is one.
    pub async fn find(&self, subject: &str, schema: &Schema) -> Result<Option<SchemaVersion>, SchemaError> {
        let subject = subject.into();
        let schema = Some(schema.to_wire());
        let request = v2::FindSchemaRequest { subject, schema, ..Default::default() };
        let method: Method<_, v2::SchemaVersionResponse> = method!(second_client.find_schema);
        match self.call(true, request, method).await {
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
        let request = v2::CheckSchemaRequest { subject, schema, version, ..Default::default() };
        let method: Method<_, v1::CheckSchemaResponse> = method!(second_client.check_schema);
        Ok(self.call(true, request, method).await?.conflicts)
    }

    /// Returns the schema with this id in the default context, and the schemas that it references.
    pub async fn schema(&self, id: i32) -> Result<ResolvedSchema, SchemaError> {
        self.schema_for(id, "").await
    }

    /// Like [`schema`](Self::schema), for the id in a record. Each context has its own ids, so pass the subject of the record's key
    /// or value, such as `orders-value`, or a context, such as `:.billing:`. The subject need not have the id.
    pub async fn schema_for(&self, id: i32, subject: &str) -> Result<ResolvedSchema, SchemaError> {
        let request = v2::GetSchemaRequest {
            id,
            subject: subject.into(),
            with_dependencies: true,
            ..Default::default()
        };
        let reply: v2::GetSchemaResponse =
            self.call(true, request, method!(second_client.get_schema)).await?;
        Ok(types::resolved(v2::GetSchemaResponse { id, ..reply }))
    }

    /// Returns the schema with the GUID that a record's header has. If several match, it prefers a version of `subject`.
    pub async fn schema_by_guid(&self, guid: &str, subject: &str) -> Result<ResolvedSchema, SchemaError> {
        let guid = Some(guid.into());
        let request = v2::GetSchemaRequest {
            guid,
            subject: subject.into(),
            with_dependencies: true,
            ..Default::default()
        };
        let reply: v2::GetSchemaResponse =
            self.call(true, request, method!(second_client.get_schema)).await?;
        Ok(types::resolved(reply))
    }

    /// Returns a version of a subject. `None` selects the latest.
    pub async fn version(&self, subject: &str, version: Option<i32>) -> Result<SchemaVersion, SchemaError> {
        Ok(types::version(self.get_version(subject, version, false).await?.version.unwrap_or_default()))
    }

    /// Returns the version that a serializer would use, and the schemas that it references. If the default context lacks it, this
    /// tries the subjects of the same name in the other contexts.
    pub async fn resolve(&self, subject: &str, version: Option<i32>) -> Result<ResolvedSchema, SchemaError> {
        Ok(types::resolved_version(self.get_version(subject, version, true).await?))
    }

    async fn get_version(
        &self,
        subject: &str,
        version: Option<i32>,
        resolves: bool,
    ) -> Result<v2::SchemaVersionResponse, SchemaError> {
        let request = v2::GetSchemaVersionRequest {
            subject: subject.into(),
            version: version.unwrap_or(LATEST),
            with_dependencies: resolves,
            search_contexts: resolves,
            ..Default::default()
        };
        let method: Method<_, v2::SchemaVersionResponse> = method!(second_client.get_schema_version);
        self.call(true, request, method).await
    }

    /// Returns a subject's versions, oldest first.
    pub async fn versions(
        &self,
        subject: &str,
        include_deleted: bool,
    ) -> Result<Vec<SchemaVersion>, SchemaError> {
        let filter = Some(Filter::Subject(subject.into()));
        self.list_versions(v2::ListSchemaVersionsRequest {
            filter,
            include_deleted,
            with_schemas: true,
            ..Default::default()
        })
        .await
    }

    /// Returns the versions of every subject that the caller may describe, in all contexts, and also the soft-deleted ones.
    pub async fn all_versions(&self) -> Result<Vec<SchemaVersion>, SchemaError> {
        let mut all: Vec<SchemaVersion> = Vec::new();
        let mut limit = PAGE_VERSIONS;
        loop {
            let after = all.last().map(|last| v1::SchemaReference {
                subject: last.subject.clone(),
                version: last.version,
                ..Default::default()
            });
            let request = v2::ListSchemaVersionsRequest {
                include_deleted: true,
                with_schemas: true,
                limit,
                after,
                ..Default::default()
            };
            match self.list_versions(request).await {
                Ok(page) if page.is_empty() => return Ok(all),
                Ok(page) => all.extend(page),
                // The page exceeds the size limit of a response.
                Err(error) if error.code() == Some(code::NOT_PERMITTED) && limit > 1 => limit /= 8,
                Err(error) => return Err(error),
            }
        }
    }

    async fn list_versions(
        &self,
        request: v2::ListSchemaVersionsRequest,
    ) -> Result<Vec<SchemaVersion>, SchemaError> {
        let method: Method<_, v2::ListSchemaVersionsResponse> = method!(second_client.list_schema_versions);
        Ok(self.call(true, request, method).await?.versions.into_iter().map(types::version).collect())
    }

    /// Returns the subjects of all contexts that the caller may describe, ordered by name.
    pub async fn subjects(&self, include_deleted: bool) -> Result<Vec<SubjectSummary>, SchemaError> {
        let request = v1::ListSubjectsRequest { include_deleted, ..Default::default() };
        let reply: v1::ListSubjectsResponse =
            self.call(true, request, method!(first_client.list_subjects)).await?;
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
        let reply: v1::DeleteSchemaVersionsResponse =
            self.call(false, request, method!(first_client.delete_schema_versions)).await?;
        Ok(reply.versions)
    }

    /// Returns the settings of a subject or of a context such as `:.billing:`, or the global ones for `None`.
    pub async fn settings(&self, subject: Option<&str>) -> Result<SchemaSettings, SchemaError> {
        let request = v1::GetSchemaSettingsRequest { subject: subject.map(str::to_owned) };
        let method: Method<_, v2::SchemaSettingsResponse> = method!(second_client.get_schema_settings);
        Ok(types::settings(self.call(true, request, method).await?))
    }

    /// Returns what is set for each subject and context. The flag says whether the registry hides any subject from the caller.
    pub async fn all_settings(&self) -> Result<(Vec<StoredSchemaSettings>, bool), SchemaError> {
        let request = v2::ListSchemaSettingsRequest {};
        let reply: v2::ListSchemaSettingsResponse =
            self.call(true, request, method!(second_client.list_schema_settings)).await?;
        Ok((reply.scopes.into_iter().map(types::stored_settings).collect(), reply.has_hidden_subjects))
    }

    /// Changes a setting of a subject or a context, or the global one for `None`. Returns the new settings.
    pub async fn configure(
        &self,
        subject: Option<&str>,
        setting: SchemaSetting,
    ) -> Result<SchemaSettings, SchemaError> {
        let request = setting.into_request(subject);
        let method: Method<_, v2::SchemaSettingsResponse> = method!(second_client.alter_schema_settings);
        Ok(types::settings(self.call(false, request, method).await?))
    }
}

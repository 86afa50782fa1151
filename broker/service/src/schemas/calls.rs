//! The part of each call that runs on the broker that received it. The two files `schemas.proto` document the calls.

use super::{
    Result,
    call::{CALL_TIMEOUT, Call, normalize_subject},
    changes::Deleted,
    decode, not_admitted, rejected,
};
use crate::{
    Access, Context, Principal, Schemas,
    audit::{Audit, text::quoted},
};
use cairn_access::Operation;
use cairn_coordinator::schemas::{Level, Mode};
use cairn_metadata::SCHEMAS_TOPIC;
use cairn_proto::{
    internal_v1::{self as wire, SchemaMethod},
    record::{
        schema_id::{Guid, SchemaId},
        subject::split,
    },
    schemas::{code, topic_of},
    v1,
    v2::{self, list_schema_versions_request::Filter},
};
use prost::Message as _;
use serde_json::{Map, Value};

impl Schemas {
    /// Registers a schema under a subject.
    pub async fn register(
        &self,
        context: &Context,
        mut request: v2::RegisterSchemaRequest,
    ) -> Result<v2::RegisterSchemaResponse> {
        let call = self.admit_subject(context, Operation::Write, &mut request.subject)?;
        if request.verbatim {
            self.admit_schemas(context, Access::cluster(Operation::AlterConfigs))?;
            if request.id.min(request.version).is_none_or(|number| number <= 0) {
                return Err(rejected(code::NOT_PERMITTED, "a verbatim import needs an id and a version"));
            }
        }
        // Serializers register their schema whenever they start. Such a repeat is a read: it is neither queued nor audited.
        if request.id.max(request.version).is_none_or(|number| number <= 0) {
            let v2::RegisterSchemaRequest { subject, schema, normalize, .. } = request.clone();
            let search = v2::FindSchemaRequest {
                subject,
                schema,
                normalize,
                for_registration: true,
                ..Default::default()
            };
            match call.send(SchemaMethod::Find, search).await {
                Ok(v2::SchemaVersionResponse { version, .. }) => {
                    return Ok(v2::RegisterSchemaResponse { error: None, version, created: false });
                }
                Err(error) if matches!(error.code(), code::SUBJECT_NOT_FOUND | code::SCHEMA_NOT_FOUND) => {}
                Err(error) => return Err(error),
            }
        }
        let detail = format!("subject {}", quoted(&request.subject));
        let mut audit = Audit::begin("register_schema").topic(topic_of(&request.subject)).detail(detail);
        let result = call.send(SchemaMethod::Register, request).await;
        if let Ok(v2::RegisterSchemaResponse { version: Some(new), .. }) = &result {
            audit = audit.detail(format!(
                "subject {}, version {}, id {}",
                quoted(&new.subject),
                new.version,
                new.id
            ));
            audit = audit.other_topic(topic_of(&new.subject));
        }
        finish(audit, result)
    }

    /// Finds the subject's version that has a schema.
    pub async fn find(
        &self,
        context: &Context,
        mut request: v2::FindSchemaRequest,
    ) -> Result<v2::SchemaVersionResponse> {
        let call = self.admit_subject(context, Operation::Describe, &mut request.subject)?;
        call.send(SchemaMethod::Find, request).await
    }

    /// Checks a schema's compatibility with a subject.
    pub async fn check(
        &self,
        context: &Context,
        mut request: v2::CheckSchemaRequest,
    ) -> Result<v1::CheckSchemaResponse> {
        let call = self.admit_subject(context, Operation::Describe, &mut request.subject)?;
        call.send(SchemaMethod::Check, request).await
    }

    /// Returns one version of a subject.
    pub async fn get_version(
        &self,
        context: &Context,
        mut request: v2::GetSchemaVersionRequest,
    ) -> Result<v2::SchemaVersionResponse> {
        let call = self.admit_subject(context, Operation::Describe, &mut request.subject)?;
        let response: v2::SchemaVersionResponse = call.send(SchemaMethod::GetVersion, request).await?;
        self.authorize_references(&context.principal, &response.dependencies)?;
        Ok(response)
    }

    /// Lists the subjects that the caller may see.
    pub async fn list_subjects(
        &self,
        context: &Context,
        request: v1::ListSubjectsRequest,
    ) -> Result<v1::ListSubjectsResponse> {
        self.admit_schemas(context, Access::Authenticated)?.send(SchemaMethod::ListSubjects, request).await
    }

    /// Lists the versions that match a filter.
    pub async fn list_versions(
        &self,
        context: &Context,
        mut request: v2::ListSchemaVersionsRequest,
    ) -> Result<v2::ListSchemaVersionsResponse> {
        normalize_subject(&mut request.id_subject)?;
        let call = match &mut request.filter {
            Some(Filter::Subject(subject) | Filter::Referencing(v1::SchemaReference { subject, .. })) => {
                self.admit_subject(context, Operation::Describe, subject)?
            }
            Some(Filter::SubjectPrefix(_) | Filter::Guid(_) | Filter::Id(_)) | None => {
                self.admit_schemas(context, Access::Authenticated)?
            }
        };
        call.send(SchemaMethod::ListVersions, request).await
    }

    /// Deletes versions of a subject.
    pub async fn delete_schema_versions(
        &self,
        context: &Context,
        mut request: v1::DeleteSchemaVersionsRequest,
    ) -> Result<v1::DeleteSchemaVersionsResponse> {
        let call = self.admit_subject(context, Operation::Delete, &mut request.subject)?;
        let v1::DeleteSchemaVersionsRequest { subject, version, permanent } = request.clone();
        let detail = |subject: &str, version: Option<i32>| {
            let versions =
                version.map_or_else(|| "all versions".into(), |version| format!("version {version}"));
            format!(
                "subject {}, {versions}, {}",
                quoted(subject),
                if permanent { "permanent" } else { "soft" }
            )
        };
        let mut audit =
            Audit::begin("delete_schema").topic(topic_of(&subject)).detail(detail(&subject, version));
        let result = call.send(SchemaMethod::Delete, request).await;
        if let Ok(Deleted { versions, subject: target }) = &result {
            let target = target.as_ref().unwrap_or(&subject);
            audit = audit
                .other_topic(topic_of(target))
                .detail(detail(target, version.and(versions.first().copied())));
            if permanent {
                self.cache.lock().remove_subject(&subject);
                self.cache.lock().remove_subject(target);
            }
        }
        Ok(v1::DeleteSchemaVersionsResponse { error: None, versions: finish(audit, result)?.versions })
    }

    /// Returns the settings of a subject or of the registry.
    pub async fn get_settings(
        &self,
        context: &Context,
        mut request: v1::GetSchemaSettingsRequest,
    ) -> Result<v2::SchemaSettingsResponse> {
        let call =
            self.admit_scope(context, Operation::Describe, Access::Authenticated, &mut request.subject)?;
        call.send(SchemaMethod::GetSettings, request).await
    }

    /// Lists the settings of each subject and context.
    pub async fn list_settings(
        &self,
        context: &Context,
        request: v2::ListSchemaSettingsRequest,
    ) -> Result<v2::ListSchemaSettingsResponse> {
        let call = self.admit_schemas(context, Access::Authenticated)?;
        call.send(SchemaMethod::ListSettings, request).await
    }

    /// Changes the settings of a subject or of the registry.
    pub async fn alter_settings(
        &self,
        context: &Context,
        mut request: v2::AlterSchemaSettingsRequest,
    ) -> Result<v2::SchemaSettingsResponse> {
        let cluster = Access::cluster(Operation::AlterConfigs);
        let call = self.admit_scope(context, Operation::AlterConfigs, cluster, &mut request.subject)?;
        let set = request.set.clone().unwrap_or_default();
        let level = set.compatibility.as_deref().map(str::parse::<Level>).transpose()?;
        let mode = set.mode.as_deref().map(str::parse::<Mode>).transpose()?;
        // An import chooses its ids, which all subjects of a context share.
        if matches!(mode, Some(Mode::Import)) && request.subject.is_some() {
            self.admit_schemas(context, cluster)?;
        }
        let extended: Map<String, Value> = serde_json::from_str(set.extended()).unwrap_or_default();
        let changed =
            cairn_proto::schemas::EXTENDED_SETTINGS.iter().filter(|name| extended.contains_key(**name));
        let details = [
            request.subject.as_ref().map(|subject| format!("subject {}", quoted(subject))),
            level.map(|level| format!("compatibility {}", level.name())),
            set.normalize.map(|normalize| format!("normalize {normalize}")),
            mode.map(|mode| format!("mode {}", mode.name())),
            request.reset_config.then(|| "reset the configuration".into()),
            request.reset_mode.then(|| "reset the mode".into()),
        ];
        let details: Vec<String> =
            details.into_iter().flatten().chain(changed.map(|name| format!("change {name}"))).collect();
        let mut audit = Audit::begin("alter_schema_settings").detail(details.join(", "));
        // The other extended settings are metadata and rules, which can hold secrets.
        for name in ["alias", "compatibilityGroup"] {
            audit = audit.setting(name, extended.get(name).and_then(Value::as_str));
        }
        if let Some(subject) = request.subject.as_deref().filter(|subject| !split(subject).1.is_empty()) {
            audit = audit.topic(topic_of(subject));
        }
        finish(audit, call.send(SchemaMethod::AlterSettings, request).await)
    }

    /// Lists what `_schemas` holds and the registry cannot serve.
    pub async fn inspect(
        &self,
        context: &Context,
        request: v2::InspectSchemasRequest,
    ) -> Result<v2::InspectSchemasResponse> {
        self.admit_schemas(context, Access::cluster(Operation::Alter))?
            .send(SchemaMethod::Inspect, request)
            .await
    }

    /// Takes over a `_schemas` topic that another registry or a mirror wrote.
    pub async fn adopt(
        &self,
        context: &Context,
        request: v2::AdoptSchemasRequest,
    ) -> Result<v1::AdoptSchemasResponse> {
        let call = self.admit_schemas(context, Access::cluster(Operation::Alter))?;
        let detail = format!("accept_data_loss={}", request.accept_data_loss);
        let audit = Audit::begin("adopt_schemas").topic(SCHEMAS_TOPIC).detail(detail);
        finish(audit, call.send(SchemaMethod::Adopt, request).await)
    }

    /// Rewrites `_schemas` if it has corrupt records that no in-sync replica can supply.
    pub async fn repair_schemas(
        &self,
        context: &Context,
        request: v1::RepairSchemasRequest,
    ) -> Result<v1::RepairSchemasResponse> {
        let timeout =
            self.base.admission.admit(context, Access::cluster(Operation::Alter)).map_err(not_admitted)?;
        // Copying a large registry can take longer than `CALL_TIMEOUT`.
        let deadline = self.base.clock.now().0 + (timeout - timeout / 10);
        let call = Call { schemas: self, principal: &context.principal, deadline };
        let detail = format!("accept_data_loss={}", request.accept_data_loss);
        let audit = Audit::begin("repair_schemas").topic(SCHEMAS_TOPIC).detail(detail);
        finish(audit, call.send(SchemaMethod::Repair, request).await)
    }

    /// Returns the ids and GUIDs that records may use for each subject, without checking permissions.
    pub(crate) async fn subject_ids(&self, subjects: Vec<String>) -> Result<Vec<Vec<SchemaId>>> {
        let request = wire::SubjectIdsRequest { subjects }.encode_to_vec().into();
        let response =
            self.call_registry(&Principal::Anonymous, SchemaMethod::SubjectIds, request, CALL_TIMEOUT);
        let wire::SubjectIdsResponse { subjects } = decode(response.await?)?;
        let all = |wire::SubjectIds { ids, guids }| -> Vec<SchemaId> {
            let guids = guids.into_iter().filter_map(|bytes| <[u8; 16]>::try_from(&bytes[..]).ok());
            ids.into_iter().map(SchemaId::Number).chain(guids.map(Guid).map(SchemaId::Guid)).collect()
        };
        Ok(subjects.into_iter().map(all).collect())
    }
}

/// Records a change's result. An event has only the error's code, because the message can quote a schema.
fn finish<T>(audit: Audit, result: Result<T>) -> Result<T> {
    // Dropping the audit records an unknown outcome.
    if !result.as_ref().is_err_and(|error| error.code() == code::TIMED_OUT) {
        audit.finish(&result.as_ref().map_err(|error| format!("schema registry error {}", error.code())));
    }
    result
}

//! The leader's writes. The registry runs one plan at a time, against the state that its records will follow.

use super::{
    Result,
    candidate::{Candidate, Verbatim},
    leader::Leader,
    messages::settings,
    rejected, selected,
};
use cairn_access::Operation;
use cairn_coordinator::schemas::{Config, Contract, Extended, NewVersion, Plan, Snapshot};
use cairn_metadata::{Command, ProposeError, SCHEMAS_TOPIC};
use cairn_proto::{
    record::{schema_id::Guid, subject::qualify},
    schemas::code,
    v1, v2,
};

/// The losses that the rejection of an adoption quotes.
const LOSSES_QUOTED_MAX: usize = 10;

/// The leader's response to a deletion. It extends `v1::DeleteSchemaVersionsResponse`.
#[derive(prost::Message)]
pub(super) struct Deleted {
    #[prost(int32, repeated, tag = "2")]
    pub(super) versions: Vec<i32>,
    /// The subject that had the versions, which differs from the requested one if that is an alias.
    #[prost(string, optional, tag = "1000")]
    pub(super) subject: Option<String>,
}

impl Leader {
    pub(super) async fn register(
        &self,
        request: v2::RegisterSchemaRequest,
    ) -> Result<v2::RegisterSchemaResponse> {
        let written = self.write(move |leader, snapshot| {
            let plan = match request.verbatim {
                true => leader.plan_verbatim(snapshot, request),
                false => leader.plan_registration(snapshot, request),
            };
            leader.check_deadline().and(plan)
        });
        let written = written.await?;
        let version = written.versions.first().map(|version| self.version_message(version));
        Ok(v2::RegisterSchemaResponse { error: None, version, created: written.is_changed })
    }

    fn plan_registration(&self, snapshot: &Snapshot, request: v2::RegisterSchemaRequest) -> Result<Plan> {
        let v2::RegisterSchemaRequest { subject, schema, normalize, id, version, guid, .. } = request;
        let subject = self.target(snapshot, Operation::Write, &subject)?;
        let submitted = self.submitted(snapshot, &subject, schema)?;
        // The other registry derived its GUID from its own spelling of the text.
        let guid = Some(imported_guid(guid.as_deref())?.unwrap_or_else(|| submitted.guid()));
        let mut candidate = Candidate::parse(self, snapshot, &subject, submitted, normalize)?;
        let schema = candidate.schema.clone();
        let new = NewVersion { subject, schema, id, version, guid, is_verbatim: false, deleted: false };
        snapshot.register(new, &mut candidate)
    }

    fn plan_verbatim(&self, snapshot: &Snapshot, request: v2::RegisterSchemaRequest) -> Result<Plan> {
        let v2::RegisterSchemaRequest { subject, schema, id, version, guid, deleted, .. } = request;
        let mut schema = schema.unwrap_or_default();
        let json = |text: Option<String>| {
            let parsed = text.map(|text| serde_json::from_str::<serde_json::Value>(&text)).transpose();
            parsed.map_err(|error| {
                rejected(code::INVALID_SCHEMA, format!("the metadata or the rule set is not JSON: {error}"))
            })
        };
        let contract = Contract::stored(json(schema.metadata.take())?, json(schema.rule_set.take())?);
        let mut schema = self.submitted(snapshot, &subject, Some(schema))?;
        schema.contract = contract;
        let guid = Some(imported_guid(guid.as_deref())?.unwrap_or_else(|| schema.guid()));
        let mut checker = match Candidate::parse(self, snapshot, &subject, schema.clone(), false) {
            Err(error) if error.code() == code::DENIED => return Err(error),
            candidate => Verbatim(candidate.ok()),
        };
        snapshot.register(
            NewVersion { subject, schema, id, version, guid, is_verbatim: true, deleted },
            &mut checker,
        )
    }

    pub(super) async fn delete(&self, request: v1::DeleteSchemaVersionsRequest) -> Result<Deleted> {
        let v1::DeleteSchemaVersionsRequest { subject, version, permanent } = request;
        let written = self.write(move |leader, snapshot| {
            let subject = leader.target(snapshot, Operation::Delete, &subject)?;
            match version {
                Some(version) => snapshot.delete_version(&subject, selected(version), permanent),
                None => snapshot.delete_subject(&subject, permanent),
            }
        });
        let deleted = written.await?.versions;
        Ok(Deleted {
            versions: deleted.iter().map(|deleted| deleted.version).collect(),
            subject: deleted.first().map(|deleted| deleted.subject.to_string()),
        })
    }

    pub(super) async fn alter_settings(
        &self,
        request: v2::AlterSchemaSettingsRequest,
    ) -> Result<v2::SchemaSettingsResponse> {
        let v2::AlterSchemaSettingsRequest { subject, set, reset_config, reset_mode, force } = request;
        let v2::SchemaSettings { compatibility, normalize, mode, extended } = set.unwrap_or_default();
        let level = compatibility.as_deref().map(str::parse).transpose()?;
        let extended = extended.as_deref().map(Extended::parse).transpose()?.unwrap_or_default();
        let parent = subject.as_deref().unwrap_or_default();
        // Validation follows an alias without a permission, and so reveals the target's ids.
        if let Some(alias) = extended.alias.as_deref().filter(|alias| !alias.is_empty()) {
            self.authorize_describe(&qualify(parent, alias))?;
        }
        let config =
            Some(Config { level, normalize, extended }).filter(|config| *config != Config::default());
        let mode = mode.as_deref().map(str::parse).transpose()?;
        let scope = subject.clone();
        let written = self.write(move |_, snapshot| match (config, reset_config, mode, reset_mode) {
            (config @ Some(_), false, None, false) | (config @ None, true, None, false) => snapshot.set_config(scope.as_deref(), config),
            (None, false, Some(_), false) | (None, false, None, true) => snapshot.set_mode(scope.as_deref(), mode, force),
            (None, false, None, false) => Err(rejected(code::INVALID_COMPATIBILITY, "the request changes nothing: specify a setting or a mode")),
            _ => Err(rejected(code::NOT_PERMITTED, "a request sets or resets either the mode or the configuration: send one request for each change")),
        });
        let written = written.await?;
        let subject = subject.as_deref();
        Ok(v2::SchemaSettingsResponse {
            previous: settings(&written.before, subject).own,
            ..settings(&written.after, subject)
        })
    }

    pub(super) async fn repair(
        &self,
        request: v1::RepairSchemasRequest,
    ) -> Result<v1::RepairSchemasResponse> {
        let lost_offsets = match self.has_topic().await? {
            true => self.schemas.registry.repair(request.accept_data_loss).await?,
            false => None,
        };
        Ok(v1::RepairSchemasResponse { error: None, lost_offsets })
    }

    pub(super) async fn inspect(&self) -> Result<v2::InspectSchemasResponse> {
        self.has_topic().await?;
        // The adoption itself explains why it needs a topic with one partition.
        let partitions =
            self.schemas.metadata.image().topic_by_name(SCHEMAS_TOPIC).map(|topic| topic.partitions.len());
        if partitions != Some(1) {
            return Ok(v2::InspectSchemasResponse::default());
        }
        let snapshot = self.schemas.registry.read().await?;
        let losses = self.run_blocking(true, move |_| Ok(snapshot.losses()));
        Ok(v2::InspectSchemasResponse { error: None, losses: losses.await? })
    }

    pub(super) async fn adopt(&self, request: v2::AdoptSchemasRequest) -> Result<v1::AdoptSchemasResponse> {
        self.has_topic().await?;
        let image = self.schemas.metadata.image();
        let Some(topic) = image.topic_by_name(SCHEMAS_TOPIC) else {
            let advice =
                "mirror it from the other registry's cluster first. A new registry needs no adoption";
            return Err(rejected(
                code::NOT_PERMITTED,
                format!("there is no topic {SCHEMAS_TOPIC} to adopt: {advice}"),
            ));
        };
        if !topic.internal && !request.accept_data_loss {
            let mut losses = self.inspect().await?.losses;
            losses.truncate(LOSSES_QUOTED_MAX);
            if !losses.is_empty() {
                let losses = losses.join("; ");
                let advice =
                    "`cairn schema adopt --dry-run` lists every loss, and `--accept-data-loss` accepts them";
                return Err(rejected(
                    code::NOT_PERMITTED,
                    format!("Cairn cannot serve all of {SCHEMAS_TOPIC}: {losses}. {advice}"),
                ));
            }
        }
        if !topic.internal {
            let committed = self.schemas.topics.commit(Command::AdoptSchemas { topic: topic.id }).await;
            committed.map_err(|error| match error {
                crate::TopicError::Propose(ProposeError::Rejected(rejection)) => {
                    rejected(code::NOT_PERMITTED, rejection)
                }
                crate::TopicError::Propose(ProposeError::OutcomeUnknown(_) | ProposeError::Unanswered) => {
                    rejected(code::TIMED_OUT, error)
                }
                other => self.topic_error("adopt", other),
            })?;
        }
        Ok(v1::AdoptSchemasResponse { error: None, adopted: !topic.internal })
    }
}

fn imported_guid(text: Option<&str>) -> Result<Option<Guid>> {
    let parsed = text.map(str::parse::<Guid>).transpose();
    parsed.map_err(|problem| rejected(code::INVALID_SCHEMA, format!("invalid GUID: {problem}")))
}

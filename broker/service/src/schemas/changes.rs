//! The leader's writes. The registry runs one plan at a time, against the state that its records will follow.

use super::{
    Result,
    candidate::Candidate,
    leader::Leader,
    queries::{settings, version_message},
    rejected, selected,
};
use cairn_coordinator::schemas::{Config, NewVersion};
use cairn_metadata::{Command, ProposeError, SCHEMAS_TOPIC};
use cairn_proto::{schemas::code, v1};

impl Leader {
    pub(super) async fn register(
        &self,
        request: v1::RegisterSchemaRequest,
    ) -> Result<v1::RegisterSchemaResponse> {
        let v1::RegisterSchemaRequest { subject, schema, normalize, id, version } = request;
        let written = self.write(move |leader, snapshot| {
            let mut candidate =
                Candidate::parse(leader, snapshot, &subject, leader.submitted(snapshot, schema)?, normalize)?;
            let plan = snapshot.register(
                NewVersion { subject, schema: candidate.schema.clone(), id, version },
                &mut candidate,
            );
            leader.check_deadline().and(plan)
        });
        let written = written.await?;
        let version = written.versions.first().map(version_message);
        Ok(v1::RegisterSchemaResponse { error: None, version, created: written.is_changed })
    }

    pub(super) async fn delete(
        &self,
        request: v1::DeleteSchemaVersionsRequest,
    ) -> Result<v1::DeleteSchemaVersionsResponse> {
        let v1::DeleteSchemaVersionsRequest { subject, version, permanent } = request;
        let written = self.write(move |_, snapshot| match version {
            Some(version) => snapshot.delete_version(&subject, selected(version), permanent),
            None => snapshot.delete_subject(&subject, permanent),
        });
        let versions = written.await?.versions.iter().map(|deleted| deleted.version).collect();
        Ok(v1::DeleteSchemaVersionsResponse { error: None, versions })
    }

    pub(super) async fn alter_settings(
        &self,
        request: v1::AlterSchemaSettingsRequest,
    ) -> Result<v1::SchemaSettingsResponse> {
        let v1::AlterSchemaSettingsRequest { subject, set, reset_config, reset_mode, force } = request;
        let v1::SchemaSettings { compatibility, normalize, mode } = set.unwrap_or_default();
        let level = compatibility.as_deref().map(str::parse).transpose()?;
        let config = (level.is_some() || normalize.is_some()).then_some(Config { level, normalize });
        let mode = mode.as_deref().map(str::parse).transpose()?;
        let scope = subject.clone();
        let written = self.write(move |_, snapshot| match (config, reset_config, mode, reset_mode) {
            (Some(_), false, None, false) | (None, true, None, false) => snapshot.set_config(scope.as_deref(), config),
            (None, false, Some(_), false) | (None, false, None, true) => snapshot.set_mode(scope.as_deref(), mode, force),
            (None, false, None, false) => Err(rejected(code::INVALID_COMPATIBILITY, "the request changes nothing: specify a compatibility level, normalize or a mode")),
            _ => Err(rejected(code::NOT_PERMITTED, "a request sets or resets either the mode or the configuration: send one request for each change")),
        });
        let written = written.await?;
        let subject = subject.as_deref();
        Ok(v1::SchemaSettingsResponse {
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

    pub(super) async fn adopt(&self) -> Result<v1::AdoptSchemasResponse> {
        self.prepare_change().await?;
        let image = self.schemas.metadata.image();
        let Some(topic) = image.topic_by_name(SCHEMAS_TOPIC) else {
            let advice =
                "mirror it from the other registry's cluster first. A new registry needs no adoption";
            return Err(rejected(
                code::NOT_PERMITTED,
                format!("there is no topic {SCHEMAS_TOPIC} to adopt: {advice}"),
            ));
        };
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

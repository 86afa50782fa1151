//! The leader's reads of single versions and settings. Each is a function of one snapshot, and runs on a blocking thread.

use super::{
    Result,
    candidate::Candidate,
    leader::Leader,
    messages::{rendered, settings},
    namesakes, parse_guid, selected,
};
use bytes::Bytes;
use cairn_access::Operation;
use cairn_coordinator::schemas::{Mode, Search, Snapshot, Version};
use cairn_proto::{
    internal_v1 as wire,
    record::subject::context_of,
    schemas::{LATEST, code},
    v1, v2,
};
use cairn_schema::Match;
use prost::Message as _;
use std::collections::BTreeSet;

impl Leader {
    pub(super) fn find(
        &self,
        snapshot: &Snapshot,
        request: v2::FindSchemaRequest,
    ) -> Result<v2::SchemaVersionResponse> {
        let subject = self.target(snapshot, Operation::Describe, &request.subject)?;
        let find = |subject: &str| self.find_in(snapshot, subject, &request);
        let found = self.in_contexts(snapshot, &subject, request.search_contexts, find)?;
        self.authorize_namesake(&subject, found)?;
        let version = Some(self.version_with(found, rendered(snapshot, found, request.serialized)?));
        Ok(v2::SchemaVersionResponse { version, ..Default::default() })
    }

    /// An ACL can deny a subject of another context by its full name.
    fn authorize_namesake(&self, requested: &str, found: &Version) -> Result<()> {
        match &*found.subject == requested {
            true => Ok(()),
            false => self.authorize_describe(&found.subject),
        }
    }

    fn find_in<'a>(
        &self,
        snapshot: &'a Snapshot,
        subject: &str,
        request: &v2::FindSchemaRequest,
    ) -> Result<&'a Version> {
        let schema = self.submitted(snapshot, subject, request.schema.clone())?;
        // If no version can be added, a serializer is better served with the one that it has used so far.
        let may_add = request.for_registration && snapshot.mode(Some(subject)) != Mode::ReadOnly;
        let worst = if may_add { Match::Equivalent } else { Match::Shifted };
        let search = Search { deleted: request.include_deleted, is_registration: may_add, version: None };
        // An exact match needs no parsing, so it also finds a schema that only another registry accepts.
        match snapshot.find(subject, &schema, search, |_| false) {
            Err(error) if error.code() == code::SCHEMA_NOT_FOUND => {
                let candidate = Candidate::parse(self, snapshot, subject, schema, request.normalize)?;
                let found = candidate
                    .find(worst, |is_same| snapshot.find(subject, &candidate.schema, search, is_same));
                self.check_deadline().and(found)
            }
            found => found,
        }
    }

    pub(super) fn check(
        &self,
        snapshot: &Snapshot,
        request: v2::CheckSchemaRequest,
    ) -> Result<v1::CheckSchemaResponse> {
        let v2::CheckSchemaRequest { subject, schema, normalize, version } = request;
        let subject = self.target(snapshot, Operation::Describe, &subject)?;
        let only = match version {
            None => None,
            // Pipelines check the first schema of a subject against `latest` too.
            Some(LATEST) => snapshot.version(&subject, None, false).ok().map(|latest| latest.version),
            Some(number) => Some(snapshot.version(&subject, Some(number), false)?.version),
        };
        let schema = self.submitted(snapshot, &subject, schema)?;
        let earlier =
            snapshot.versions_to_check(&subject, &snapshot.complete(&subject, &schema.contract)?, only);
        let candidate = Candidate::parse(self, snapshot, &subject, schema, normalize)?;
        Ok(v1::CheckSchemaResponse {
            error: None,
            conflicts: candidate.conflicts(snapshot.level(Some(&subject)), &earlier)?,
        })
    }

    /// The response is the same for every caller, so that the receiving broker can cache it.
    pub(super) fn by_id(
        &self,
        snapshot: &Snapshot,
        request: v2::GetSchemaRequest,
    ) -> Result<wire::SchemaById> {
        let (found, users, depends_on_subject) = match request.guid.as_deref().map(parse_guid).transpose()? {
            Some(guid) => {
                let mut found = snapshot.version_with_guid(guid, &request.subject)?;
                let mut users = snapshot.versions_with_guid(guid);
                let state = self.schemas.base.security().state();
                let is_trusted = |version: &&Version| {
                    *version.subject == *request.subject
                        || !namesakes::has_foreign_writer(&state, &version.subject)
                };
                if !is_trusted(&found) {
                    found = users.iter().copied().find(is_trusted).unwrap_or(found);
                }
                let count = users.len();
                // A GUID covers neither the format nor what the references mean in each context.
                users.retain(|user| user.schema.has_definition_of(&found.schema));
                let differs = users.len() < count || users.iter().any(|user| user.id != found.id);
                (found, users, differs)
            }
            None => {
                let found = snapshot.version_with_id(request.id, &request.subject)?;
                (found, snapshot.sharing_id(found), snapshot.is_ambiguous(request.id))
            }
        };
        let subjects = users.iter().map(|version| &*version.subject);
        // A later error could quote the schema.
        let name = request.guid.clone().unwrap_or_else(|| request.id.to_string());
        self.schemas.authorize_schema_id(&self.principal, name, subjects.clone())?;
        let context = context_of(&found.subject);
        let holder = v1::SchemaReference {
            subject: found.subject.to_string(),
            version: found.version,
            ..Default::default()
        };
        let response = v2::GetSchemaResponse {
            error: None,
            schema: Some(rendered(snapshot, found, request.serialized)?),
            dependencies: self.dependencies(snapshot, found, request.with_dependencies)?,
            id: found.id,
            guid: Some(found.guid().to_string()),
            context: context.into(),
            holder: (!context.is_empty()).then_some(holder),
        };
        Ok(wire::SchemaById {
            response: response.encode_to_vec().into(),
            subjects: subjects.map(str::to_owned).collect(),
            depends_on_subject,
        })
    }

    pub(super) fn version(
        &self,
        snapshot: &Snapshot,
        request: v2::GetSchemaVersionRequest,
    ) -> Result<v2::SchemaVersionResponse> {
        let subject = self.target(snapshot, Operation::Describe, &request.subject)?;
        let deleted = request.include_deleted;
        let number = selected(request.version);
        let found = match request.metadata {
            Some(filter) => {
                snapshot.version_with_properties(&subject, &Vec::from_iter(filter.properties), deleted)?
            }
            None => self.in_contexts(snapshot, &subject, request.search_contexts, |subject: &str| {
                snapshot.version(subject, number, deleted)
            })?,
        };
        self.authorize_namesake(&subject, found)?;
        Ok(v2::SchemaVersionResponse {
            error: None,
            version: Some(self.version_with(found, rendered(snapshot, found, request.serialized)?)),
            dependencies: self.dependencies(snapshot, found, request.with_dependencies)?,
        })
    }

    pub(super) fn settings(
        &self,
        snapshot: &Snapshot,
        request: v1::GetSchemaSettingsRequest,
    ) -> Result<v2::SchemaSettingsResponse> {
        Ok(settings(snapshot, request.subject.as_deref()))
    }

    pub(super) fn subject_ids(
        &self,
        snapshot: &Snapshot,
        request: wire::SubjectIdsRequest,
    ) -> Result<wire::SubjectIdsResponse> {
        let ids = |subject: &String| {
            let versions = snapshot.usable_versions(subject);
            let guids: BTreeSet<_> = versions.iter().flat_map(|version| version.guids()).collect();
            wire::SubjectIds {
                ids: versions.iter().map(|version| version.id).collect(),
                guids: guids.into_iter().map(|guid| Bytes::copy_from_slice(&guid.0)).collect(),
            }
        };
        Ok(wire::SubjectIdsResponse { subjects: request.subjects.iter().map(ids).collect() })
    }

    /// Calls `find` for the subject. If it finds nothing and `searches` is set, tries the subjects of the same name in other contexts.
    /// The caller checks the permission for the result.
    fn in_contexts<'a>(
        &self,
        snapshot: &'a Snapshot,
        subject: &str,
        searches: bool,
        find: impl Fn(&str) -> Result<&'a Version>,
    ) -> Result<&'a Version> {
        let own = find(subject);
        if !searches || !own.as_ref().is_err_and(|error| error.code() / 100 == 404) {
            return own;
        }
        let security = self.schemas.base.security();
        let permissions = security.permissions(&self.principal);
        for other in namesakes::trusted(&security.state(), permissions.subject(), snapshot.namesakes(subject))
        {
            match find(other) {
                // A reference may not exist in that context.
                Err(error) if error.code() / 100 == 404 || error.code() == code::INVALID_SCHEMA => {}
                found => return found,
            }
        }
        own
    }
}

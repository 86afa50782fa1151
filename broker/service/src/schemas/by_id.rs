//! Serves schemas by id or GUID, from this broker's cache or from the leader.

use super::{
    Result,
    call::{Call, describing, normalize_subject},
    decode, rejected,
};
use crate::{Access, Context, Principal, Schemas};
use cairn_access::Operation;
use cairn_metadata::SCHEMAS_TOPIC;
use cairn_proto::{
    internal_v1::{SchemaById, SchemaMethod},
    schemas::code,
    v2,
};
use std::{fmt::Display, sync::Arc, time::Duration};

/// After this time, the broker returns the cached schema that it was refreshing.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(500);

impl Schemas {
    /// Returns the schema with an id.
    pub async fn get(
        &self,
        context: &Context,
        mut request: v2::GetSchemaRequest,
    ) -> Result<v2::GetSchemaResponse> {
        let principal = &context.principal;
        normalize_subject(&mut request.subject)?;
        request.guid =
            request.guid.as_deref().map(super::parse_guid).transpose()?.map(|guid| guid.to_string());
        let call = self.admit_schemas(context, Access::Authenticated)?;
        let found = self.schema_by_id(call, &request).await?;
        let name = request.guid.unwrap_or_else(|| request.id.to_string());
        self.authorize_schema_id(principal, name, found.subjects.iter().map(String::as_str))?;
        let mut response: v2::GetSchemaResponse = decode(found.response.clone())?;
        self.authorize_references(principal, &response.dependencies)?;
        let permissions = self.base.security().permissions(principal);
        response.holder.take_if(|holder| !permissions.allows(describing(&holder.subject)));
        Ok(response)
    }

    /// Returns a schema from the cache or the leader. The caller checks the permissions.
    async fn schema_by_id(&self, call: Call<'_>, request: &v2::GetSchemaRequest) -> Result<Arc<SchemaById>> {
        let cache = &self.cache;
        let now = self.base.clock.now();
        let topic = self.metadata.image().names.get(SCHEMAS_TOPIC).copied();
        let cached = cache.lock().get(topic, request, now);
        // An entry cannot justify a denial: the schema may since have been registered under one of the caller's subjects.
        let cached = cached.filter(|(found, _)| {
            let permissions = self.base.security().permissions(call.principal);
            found.subjects.iter().any(|subject| permissions.allows(describing(subject)))
        });
        let call = match cached {
            Some((found, false)) => return Ok(found),
            Some((_, true)) => Call { deadline: call.deadline.min(now.0 + REFRESH_TIMEOUT), ..call },
            None => call,
        };
        match call.send::<SchemaById>(SchemaMethod::GetById, request.clone()).await {
            Ok(mut found) => {
                // A slice would keep the connection's whole receive buffer in the cache.
                found.response = found.response.to_vec().into();
                let found = Arc::new(found);
                cache.lock().insert(topic, request.clone(), Arc::clone(&found), now);
                Ok(found)
            }
            Err(error) if error.code() == code::SCHEMA_NOT_FOUND => {
                cache.lock().remove(request);
                Err(error)
            }
            // The cached schema may be that of another context.
            Err(error) if error.code() == code::DENIED => Err(error),
            Err(error) => cached.map(|(found, _)| found).ok_or(error),
        }
    }

    /// Checks that the caller may describe one of a schema's subjects. A denial names none of them.
    pub(super) fn authorize_schema_id<'a>(
        &self,
        principal: &Principal,
        id: impl Display,
        subjects: impl Iterator<Item = &'a str> + Clone,
    ) -> Result<()> {
        let permissions = self.base.security().permissions(principal);
        let mut options = subjects.map(describing);
        let access = options.clone().find(|access| permissions.has(*access)).or_else(|| options.next());
        permissions.check(access.unwrap_or(Access::cluster(Operation::Describe))).map_err(|_denial| {
            let name = principal.name();
            rejected(code::DENIED, format!("not authorized: {name} needs the operation describe on the topic of a subject that uses schema {id}"))
        })
    }

    /// Checks each version before those that it references, so a denial names only a subject that the caller can already see.
    pub(super) fn authorize_references(
        &self,
        principal: &Principal,
        dependencies: &[v2::SchemaVersion],
    ) -> Result<()> {
        let mut subjects = dependencies.iter().rev().map(|version| &version.subject);
        subjects.try_for_each(|subject| self.authorize_subject(principal, Operation::Describe, subject))
    }
}

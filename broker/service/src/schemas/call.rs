//! Admits a call on the broker that received it, and sends it to the registry's leader.

use super::{Result, decode, not_admitted, rejected};
use crate::{Access, Context, MemoryPool, Principal, Schemas, with_timeout};
use cairn_access::Operation;
use cairn_coordinator::schemas::RegistryError;
use cairn_proto::{
    internal_v1::SchemaMethod,
    record::subject::{context_of, normalize, split},
    schemas::code,
};
use prost::Message;
use std::time::Duration;

/// Covers the election of a new leader.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Bounds the names that reach errors and the audit log. The registry has its own limit for new subjects.
const SUBJECT_BYTES_MAX: usize = 4096;

/// An admitted call.
#[derive(Clone, Copy)]
pub(super) struct Call<'a> {
    pub(super) schemas: &'a Schemas,
    pub(super) principal: &'a Principal,
    pub(super) deadline: Duration,
}

impl Call<'_> {
    fn time_left(&self) -> Duration {
        self.deadline.saturating_sub(self.schemas.base.clock.now().0)
    }

    pub(super) async fn send<R: Message + Default>(
        &self,
        method: SchemaMethod,
        request: impl Message,
    ) -> Result<R> {
        let memory = self.schemas.base.admission.reserve_memory(MemoryPool::Calls, request.encoded_len());
        let busy = || RegistryError::Unavailable("the broker's request memory is full: retry later".into());
        let _memory = with_timeout(self.time_left(), memory).await.ok_or_else(busy)?.map_err(not_admitted)?;
        let encoded = request.encode_to_vec().into();
        drop(request);
        decode(self.schemas.call_registry(self.principal, method, encoded, self.time_left()).await?)
    }
}

impl Schemas {
    pub(super) fn admit_schemas<'a>(&'a self, context: &'a Context, access: Access<'_>) -> Result<Call<'a>> {
        let timeout = self.base.admission.admit(context, access).map_err(not_admitted)?;
        // End before the caller's deadline, so that the caller receives the reason.
        let deadline = self.base.clock.now().0 + CALL_TIMEOUT.min(timeout - timeout / 10);
        Ok(Call { schemas: self, principal: &context.principal, deadline })
    }

    /// Admits a call for a subject, and rewrites the subject in its normal form.
    pub(super) fn admit_subject<'a>(
        &'a self,
        context: &'a Context,
        operation: Operation,
        subject: &mut String,
    ) -> Result<Call<'a>> {
        normalize_subject(subject)?;
        self.admit_schemas(context, Access::SchemaSubject(operation, subject))
    }

    /// Admits a call for the settings of a subject with `operation`, or for those of a context with `shared`.
    pub(super) fn admit_scope<'a>(
        &'a self,
        context: &'a Context,
        operation: Operation,
        shared: Access<'_>,
        scope: &mut Option<String>,
    ) -> Result<Call<'a>> {
        scope.take_if(|subject| !subject.is_empty() && normalize(subject).is_empty());
        let Some(subject) = scope else { return self.admit_schemas(context, shared) };
        normalize_subject(subject)?;
        if !context_of(subject).is_empty() && split(subject).1.is_empty() {
            return self.admit_schemas(context, shared);
        }
        self.admit_subject(context, operation, subject)
    }

    /// Checks a permission that depends on the registry's contents.
    pub(super) fn authorize_subject(
        &self,
        principal: &Principal,
        operation: Operation,
        subject: &str,
    ) -> Result<()> {
        let permissions = self.base.security().permissions(principal);
        let subject = normalize(subject);
        permissions
            .check(Access::SchemaSubject(operation, &subject))
            .map_err(|denial| rejected(code::DENIED, denial))
    }
}

/// The permission to see a subject, which must be in its normal form.
pub(super) fn describing(subject: &str) -> Access<'_> {
    Access::SchemaSubject(Operation::Describe, subject)
}

/// Rewrites a subject in its normal form.
pub(super) fn normalize_subject(subject: &mut String) -> Result<()> {
    if subject.len() > SUBJECT_BYTES_MAX {
        return Err(rejected(code::INVALID_SUBJECT, "the subject's name is too long"));
    }
    *subject = normalize(subject);
    Ok(())
}

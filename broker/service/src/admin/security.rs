//! Lists and changes users, ACLs and quotas. A change waits for the other brokers, and names those that have not confirmed it.

use super::{acl_review, audit::Audit};
use crate::{Access, Admin, AdmissionError, Context, ListenerKind, TopicError, with_timeout};
use cairn_access::{Acl, AclFilter, AclMode, Credential, Mechanism, Operation, ResourceType};
use cairn_base::ids::MetadataIndex;
use cairn_metadata::{ClusterState, Command, ProposeError, SecurityChange, SecurityState};
use cairn_security::scram;
use std::{sync::Arc, time::Duration};

/// A longer password would not fit into a login request.
const PASSWORD_BYTES_MAX: usize = 1024;
/// How long a committed change waits for a live broker, whose disk may be blocked.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(5);

/// How to make a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeMode {
    /// Checks the change without making it.
    ValidateOnly,
    /// Rejects a change that removes the last administrator.
    Guarded,
    /// Allows removing the last administrator.
    Forced,
}

/// What the caller should know about a successful change. Each note is one line.
pub type Notes = Vec<String>;

/// Why users, ACLs or quotas were not listed or changed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum SecurityError {
    /// The change was denied or could not be committed.
    #[error(transparent)]
    Failed(#[from] TopicError),
    /// The change needs ACLs to be on.
    #[error("ACLs are off: turn them on with `cairn acl mode audit`, which denies nothing yet")]
    AclsOff,
    /// The request is invalid, for the given reason.
    #[error("{0}")]
    Invalid(String),
}

impl From<AdmissionError> for SecurityError {
    fn from(rejection: AdmissionError) -> Self {
        Self::Failed(rejection.into())
    }
}

impl From<cairn_access::UnknownName> for SecurityError {
    fn from(unknown: cairn_access::UnknownName) -> Self {
        Self::Invalid(unknown.to_string())
    }
}

impl Admin {
    /// Returns the users and ACLs with `Describe`, and the quotas with `DescribeConfigs`.
    pub fn describe_security(
        &self,
        context: &Context,
        operation: Operation,
    ) -> Result<Arc<SecurityState>, AdmissionError> {
        self.base.admission.admit(context, Access::cluster(operation))?;
        Ok(self.base.security().state())
    }

    /// Creates a user, or replaces the password of an existing one. A different password ends the user's sessions.
    pub async fn set_password(
        &self,
        context: &Context,
        name: String,
        password: String,
        is_new: bool,
    ) -> Result<Notes, SecurityError> {
        self.base.admission.admit(context, Access::cluster(Operation::Alter))?;
        check_login(&name, &password, is_new)?;
        let state = self.base.security().state();
        expect_user(&state, &name, !is_new)?;
        let stored = state.users.get(&name).map(|user| user.credentials.clone()).unwrap_or_default();
        let derived = tokio::task::spawn_blocking(move || credentials_for(&password, &stored)).await;
        let set = derived.map_err(|_cancelled| AdmissionError::ShuttingDown)?;
        self.alter_security(
            context,
            SecurityChange::AlterUser { name, set, remove: Vec::new() },
            ChangeMode::Guarded,
        )
        .await
    }

    /// Deletes a user, which ends its sessions.
    pub async fn delete_user(
        &self,
        context: &Context,
        name: String,
        mode: ChangeMode,
    ) -> Result<Notes, SecurityError> {
        self.base.admission.admit(context, Access::cluster(Operation::Alter))?;
        expect_user(&self.base.security().state(), &name, true)?;
        let change = SecurityChange::AlterUser { name, set: Vec::new(), remove: Mechanism::ALL.to_vec() };
        self.alter_security(context, change, mode).await
    }

    /// Deletes the ACLs that each filter selects, and returns each under the first filter that selects it.
    pub async fn delete_acls(
        &self,
        context: &Context,
        filters: &[AclFilter],
        mode: ChangeMode,
    ) -> Result<(Vec<Vec<Acl>>, Notes), SecurityError> {
        self.base.admission.admit(context, Access::cluster(Operation::Alter))?;
        self.base.admission.check_item_count(filters.len())?;
        let state = self.base.security().state();
        let filters = filters.to_vec();
        let select = move || state.acls.select_each(&filters);
        let selected =
            tokio::task::spawn_blocking(select).await.map_err(|_cancelled| AdmissionError::ShuttingDown)?;
        let notes = self.alter_security(context, SecurityChange::DeleteAcls(selected.concat()), mode).await?;
        Ok((selected, notes))
    }

    /// Makes a change of users, ACLs or quotas.
    pub async fn alter_security(
        &self,
        context: &Context,
        change: SecurityChange,
        mode: ChangeMode,
    ) -> Result<Notes, SecurityError> {
        let timeout = self.admit_security_change(context, &change)?;
        let started = self.base.clock.now();
        if mode == ChangeMode::ValidateOnly {
            let checked = self.metadata.image().check(&Command::AlterSecurity(change));
            checked.map_err(|rejection| TopicError::Propose(ProposeError::Rejected(rejection)))?;
            return Ok(Notes::new());
        }
        let mut notes = match &change {
            SecurityChange::CreateAcls(acls) => acl_review::notes(acls, &self.base.security().state()),
            _ => Notes::new(),
        };
        let commit = audit_of(&change).run(self.commit_security_change(context, change, mode));
        let index = with_timeout(timeout, commit).await.ok_or(TopicError::TimedOut)??;
        let time_left = timeout.saturating_sub(self.base.clock.now().since(started));
        notes.extend(self.await_confirmations(index, CONFIRMATION_TIMEOUT.min(time_left / 2)).await);
        Ok(notes)
    }

    async fn commit_security_change(
        &self,
        context: &Context,
        change: SecurityChange,
        mode: ChangeMode,
    ) -> Result<MetadataIndex, SecurityError> {
        let may_revoke = may_revoke_administration(&change);
        let _permit = if may_revoke { self.revocations.acquire().await.ok() } else { None };
        let command = Command::AlterSecurity(change);
        if may_revoke && mode != ChangeMode::Forced {
            self.keep_an_administrator(context, &self.metadata.image(), &command)?;
        }
        Ok(crate::host::propose(&self.metadata, command).await.map_err(TopicError::from)?.index)
    }

    pub(super) fn keep_an_administrator(
        &self,
        context: &Context,
        before: &ClusterState,
        command: &Command,
    ) -> Result<(), SecurityError> {
        let mut after = before.clone();
        // The proposal reports why a command is invalid.
        if after.apply(before.index.next(), command).is_ok()
            && self.base.security().removes_last_administrator(
                &context.principal,
                &before.security,
                &after.security,
            )
        {
            return Err(SecurityError::Invalid(
                "this would remove the last administrator: first allow another user to alter the cluster, or make the change with \
                 the cairn command and --force".into(),
            ));
        }
        Ok(())
    }

    fn admit_security_change(
        &self,
        context: &Context,
        change: &SecurityChange,
    ) -> Result<Duration, SecurityError> {
        let access = required_access(change);
        let timeout = self.base.admission.admit(context, access)?;
        let state = self.base.security().state();
        check_change(&state, change, context.listener)?;
        match change {
            SecurityChange::SetAclMode(AclMode::Enforce) => {
                let enforced =
                    Arc::new(SecurityState { acl_mode: AclMode::Enforce, ..SecurityState::clone(&state) });
                match self.base.security().permissions_in(enforced, &context.principal).allows(access) {
                    true => Ok(timeout),
                    false => Err(SecurityError::Invalid(format!(
                        "enforcing ACLs would lock out {}: log in as a superuser, or first allow it to alter the cluster",
                        context.principal.name()
                    ))),
                }
            }
            _ => Ok(timeout),
        }
    }

    /// Waits until the live brokers have applied `index`. Returns a note if any registered broker has not.
    async fn await_confirmations(&self, index: MetadataIndex, timeout: Duration) -> Option<String> {
        // A single broker sends no heartbeats.
        if self.metadata.image().brokers.len() < 2 {
            return None;
        }
        let heartbeats = &self.heartbeats;
        let mut applied = heartbeats.applied_everywhere();
        drop(with_timeout(timeout, applied.wait_for(|applied| *applied >= index)).await);
        let lagging = heartbeats.brokers_before(index, &self.metadata.image());
        let others: Vec<_> =
            lagging.iter().filter(|id| **id != self.base.id).map(ToString::to_string).collect();
        if others.is_empty() {
            return None;
        }
        let plural = if others.len() == 1 { "" } else { "s" };
        let brokers = others.join(", ");
        let note = format!(
            "broker{plural} {brokers} did not confirm the change: a stopped broker applies it when it starts, but a running one \
             may use the previous users, ACLs and quotas until it reaches the quorum"
        );
        tracing::warn!(event = "access_change_unconfirmed", brokers, "{note}");
        Some(note)
    }
}

pub(super) fn check_login(name: &str, password: &str, is_new: bool) -> Result<(), SecurityError> {
    if password.is_empty() || password.len() > PASSWORD_BYTES_MAX || password.contains('\0') {
        return Err(SecurityError::Invalid(format!(
            "a password must have 1 to {PASSWORD_BYTES_MAX} bytes and no zero byte"
        )));
    }
    match cairn_values::secret(password) {
        Ok(secret) if secret == password => {}
        Ok(_) => return Err(SecurityError::Invalid("the password ends with a line break; remove it".into())),
        Err(error) => return Err(SecurityError::Invalid(format!("the password {error}"))),
    }
    if is_new && name.contains(':') {
        return Err(SecurityError::Invalid(
            "a user name has no colon; only ACLs need the prefix User:".into(),
        ));
    }
    if is_new { check_new_user_name(name) } else { Ok(()) }
}

/// Rejects a name that every list would show as another one. The state machine accepts it, so that a stored user keeps working.
fn check_new_user_name(name: &str) -> Result<(), SecurityError> {
    let is_invisible = |character: char| {
        character.is_whitespace() || matches!(character, '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}')
    };
    if name.starts_with(is_invisible) || name.ends_with(is_invisible) {
        return Err(SecurityError::Invalid(format!(
            "the user name {name:?} starts or ends with a space or an invisible character: remove it"
        )));
    }
    Ok(())
}

pub(super) fn expect_user(state: &SecurityState, name: &str, must_exist: bool) -> Result<(), SecurityError> {
    cairn_access::check_name("a user name", name).map_err(SecurityError::Invalid)?;
    match (state.users.contains_key(name), must_exist) {
        (true, false) => Err(SecurityError::Invalid(format!("user {name:?} already exists"))),
        (false, true) => Err(SecurityError::Invalid(format!("there is no user {name:?}"))),
        _ => Ok(()),
    }
}

pub(super) fn required_access(change: &SecurityChange) -> Access<'static> {
    let is_quota = matches!(change, SecurityChange::AlterQuotas { .. });
    Access::cluster(if is_quota { Operation::AlterConfigs } else { Operation::Alter })
}

pub(super) fn check_change(
    state: &SecurityState,
    change: &SecurityChange,
    listener: ListenerKind,
) -> Result<(), SecurityError> {
    match change {
        SecurityChange::CreateAcls(_) | SecurityChange::DeleteAcls(_) if state.acl_mode == AclMode::Off => {
            Err(SecurityError::AclsOff)
        }
        SecurityChange::CreateAcls(acls) => acls
            .iter()
            .try_for_each(|acl| acl_review::check_new_acl(acl, listener))
            .map_err(SecurityError::Invalid),
        SecurityChange::AlterUser { name, .. } if !state.users.contains_key(name) => {
            check_new_user_name(name)
        }
        _ => Ok(()),
    }
}

/// Even an allowing ACL can revoke, because it ends the effect of `allow-everyone-if-no-acl-found`. So can a new user,
/// because the broker then rejects tokens with that name.
pub(super) fn may_revoke_administration(change: &SecurityChange) -> bool {
    match change {
        SecurityChange::AlterUser { .. } => true,
        SecurityChange::CreateAcls(acls) | SecurityChange::DeleteAcls(acls) => {
            acls.iter().any(|acl| acl.pattern.resource_type == ResourceType::Cluster)
        }
        _ => false,
    }
}

/// Returns a verifier of `password` for each mechanism. A `stored` one that accepts it stays, because a new salt would end its
/// sessions. Takes milliseconds.
fn credentials_for(password: &str, stored: &[Credential]) -> Vec<Credential> {
    let keep_stored = |new: Credential| {
        let old = stored.iter().find(|old| old.mechanism == new.mechanism);
        old.filter(|old| scram::verify_password(old, password)).cloned().unwrap_or(new)
    };
    scram::credentials(password).into_iter().map(keep_stored).collect()
}

fn audit_of(change: &SecurityChange) -> Audit {
    let listed = |operation, acls: &[Acl]| {
        Audit::begin(operation).all_items(acls.iter().map(Acl::to_string).collect())
    };
    match change {
        SecurityChange::Bootstrap(_) => Audit::begin("bootstrap_security"),
        SecurityChange::CreateSecret(_) | SecurityChange::CreateLoginSecret(_) => {
            Audit::begin("create_secret")
        }
        SecurityChange::AlterUser { name, set, .. } => {
            Audit::begin(if set.is_empty() { "delete_credentials" } else { "set_credentials" })
                .detail(format!("user {name:?}"))
        }
        SecurityChange::CreateAcls(acls) => listed("create_acls", acls),
        SecurityChange::DeleteAcls(acls) | SecurityChange::RememberRemovedAcls(acls) => {
            listed("delete_acls", acls)
        }
        SecurityChange::SetAclMode(mode) => Audit::begin("set_acl_mode").detail(mode),
        SecurityChange::AlterQuotas { entity, values } => {
            let values = values
                .iter()
                .map(|(key, value)| format!("{key}={}", value.map_or("none".into(), String::from)));
            Audit::begin("alter_quotas")
                .detail(format!("{entity}: {}", values.collect::<Vec<_>>().join(", ")))
        }
    }
}

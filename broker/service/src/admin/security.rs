//! Lists and changes users, ACLs and quotas. A change returns once every running broker has applied it, so the caller can rely on
//! it at any broker.

use super::audit::Audit;
use crate::{Access, AdmissionError, Broker, Context, TopicError, with_timeout};
use cairn_access::{Acl, AclFilter, AclMode, Mechanism, Operation};
use cairn_base::ids::MetadataIndex;
use cairn_metadata::{Command, ProposeError, SecurityChange, SecurityState};
use std::{sync::Arc, time::Duration};

/// A longer password would not fit into a login request.
const PASSWORD_BYTES_MAX: usize = 1024;

/// Why users, ACLs or quotas were not listed or changed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum SecurityError {
    #[error(transparent)]
    Failed(#[from] TopicError),
    #[error("ACLs are off: turn them on with `cairn acl mode audit`, which denies nothing yet")]
    AclsOff,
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

impl Broker {
    /// Returns the users and ACLs with `Describe`, and the quotas with `DescribeConfigs`.
    #[doc(hidden)]
    pub fn describe_security(
        &self,
        context: &Context,
        operation: Operation,
    ) -> Result<Arc<SecurityState>, AdmissionError> {
        self.admission().admit(context, Access::cluster(operation))?;
        Ok(self.security().state())
    }

    /// Creates a user, or replaces the password of an existing one.
    #[doc(hidden)]
    pub async fn set_password(
        &self,
        context: &Context,
        name: String,
        password: String,
        is_new: bool,
    ) -> Result<(), SecurityError> {
        self.admission().admit(context, Access::cluster(Operation::Alter))?;
        if password.is_empty() || password.len() > PASSWORD_BYTES_MAX || password.contains('\0') {
            return Err(SecurityError::Invalid(format!(
                "a password must have 1 to {PASSWORD_BYTES_MAX} bytes and no zero byte"
            )));
        }
        if is_new && name.contains(':') {
            return Err(SecurityError::Invalid(
                "a user name has no colon; only ACLs need the prefix User:".into(),
            ));
        }
        self.expect_user(&name, !is_new)?;
        let derived =
            tokio::task::spawn_blocking(move || cairn_security::scram::credentials(&password)).await;
        let set = derived.map_err(|_cancelled| AdmissionError::ShuttingDown)?;
        self.alter_security(context, SecurityChange::AlterUser { name, set, remove: Vec::new() }, false).await
    }

    /// Deletes a user, which ends its sessions.
    #[doc(hidden)]
    pub async fn delete_user(&self, context: &Context, name: String) -> Result<(), SecurityError> {
        self.admission().admit(context, Access::cluster(Operation::Alter))?;
        self.expect_user(&name, true)?;
        let change = SecurityChange::AlterUser { name, set: Vec::new(), remove: Mechanism::ALL.to_vec() };
        self.alter_security(context, change, false).await
    }

    fn expect_user(&self, name: &str, must_exist: bool) -> Result<(), SecurityError> {
        cairn_access::check_name("a user name", name).map_err(SecurityError::Invalid)?;
        match (self.security().state().users.contains_key(name), must_exist) {
            (true, false) => Err(SecurityError::Invalid(format!("user {name:?} already exists"))),
            (false, true) => Err(SecurityError::Invalid(format!("there is no user {name:?}"))),
            _ => Ok(()),
        }
    }

    /// Deletes the ACLs that each filter selects, and returns them by filter.
    #[doc(hidden)]
    pub async fn delete_acls(
        &self,
        context: &Context,
        filters: &[AclFilter],
    ) -> Result<Vec<Vec<Acl>>, SecurityError> {
        self.admission().admit(context, Access::cluster(Operation::Alter))?;
        self.check_item_count(filters.len())?;
        let (state, filters) = (self.security().state(), filters.to_vec());
        // Each ACL counts for the first filter that selects it, which bounds the response.
        let select = move || {
            let mut selected = vec![Vec::new(); filters.len()];
            for acl in state.acls.iter() {
                if let Some((_, list)) =
                    filters.iter().zip(&mut selected).find(|(filter, _)| filter.selects(acl))
                {
                    list.push(acl.clone());
                }
            }
            selected
        };
        let selected =
            tokio::task::spawn_blocking(select).await.map_err(|_cancelled| AdmissionError::ShuttingDown)?;
        self.alter_security(context, SecurityChange::DeleteAcls(selected.concat()), false).await?;
        Ok(selected)
    }

    /// Makes a change, or with `validate_only` checks it.
    #[doc(hidden)]
    pub async fn alter_security(
        &self,
        context: &Context,
        change: SecurityChange,
        validate_only: bool,
    ) -> Result<(), SecurityError> {
        let timeout = self.admit_security_change(context, &change)?;
        let (audit, command) = ((!validate_only).then(|| audit_of(&change)), Command::AlterSecurity(change));
        let Some(audit) = audit else {
            return Ok(self
                .metadata()
                .image()
                .check(&command)
                .map(drop)
                .map_err(|rejection| TopicError::Propose(ProposeError::Rejected(rejection)))?);
        };
        let commit = async {
            let committed = audit.run(self.metadata().propose(command)).await?;
            self.wait_applied_everywhere(committed.index).await;
            Ok::<_, TopicError>(())
        };
        Ok(with_timeout(timeout, commit).await.ok_or(TopicError::TimedOut)??)
    }

    fn admit_security_change(
        &self,
        context: &Context,
        change: &SecurityChange,
    ) -> Result<Duration, SecurityError> {
        let is_quota = matches!(change, SecurityChange::AlterQuotas { .. });
        let access = Access::cluster(if is_quota { Operation::AlterConfigs } else { Operation::Alter });
        let (timeout, state) = (self.admission().admit(context, access)?, self.security().state());
        match change {
            SecurityChange::CreateAcls(_) | SecurityChange::DeleteAcls(_)
                if state.acl_mode == AclMode::Off =>
            {
                Err(SecurityError::AclsOff)
            }
            SecurityChange::SetAclMode(AclMode::Enforce) => {
                let enforced =
                    Arc::new(SecurityState { acl_mode: AclMode::Enforce, ..SecurityState::clone(&state) });
                match self.security().permissions_in(enforced, &context.principal).allows(access) {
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

    async fn wait_applied_everywhere(&self, index: MetadataIndex) {
        // A single broker sends no heartbeats. The sender ends only when the broker stops.
        if self.metadata().image().brokers.len() > 1 {
            let _ = self.inner.parts.applied_everywhere.clone().wait_for(|applied| *applied >= index).await;
        }
    }
}

fn audit_of(change: &SecurityChange) -> Audit {
    let listed = |operation, acls: &[Acl]| {
        Audit::begin(operation).all_items(acls.iter().map(Acl::to_string).collect())
    };
    match change {
        SecurityChange::Bootstrap(_) => Audit::begin("bootstrap_security"),
        SecurityChange::AlterUser { name, set, .. } => {
            Audit::begin(if set.is_empty() { "delete_credentials" } else { "set_credentials" })
                .detail(format!("user {name:?}"))
        }
        SecurityChange::CreateAcls(acls) => listed("create_acls", acls),
        SecurityChange::DeleteAcls(acls) => listed("delete_acls", acls),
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

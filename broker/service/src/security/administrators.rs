//! Detects a change that would leave nobody who can manage users and ACLs.
//!
//! Only principals that are known to have credentials count: the stored users, and the caller. Any other name in an ACL may be left
//! from a deleted user, or belong to a certificate that nobody has.
//!
//! The proposing broker runs this check, because the state machine knows neither the caller nor `super-users`.

use super::{Access, Principal, Security, Session};
use cairn_access::{AclMode, Operation};
use cairn_metadata::SecurityState;
use std::sync::Arc;

impl Security {
    /// Whether `before` has an administrator and `after` has none, in the current ACL mode or once ACLs are enforced.
    pub(crate) fn removes_last_administrator(
        &self,
        caller: &Principal,
        before: &SecurityState,
        after: &SecurityState,
    ) -> bool {
        [before.acl_mode, AclMode::Enforce].into_iter().any(|acl_mode| {
            let has_one = |state: &SecurityState| {
                self.has_administrator(caller, &Arc::new(SecurityState { acl_mode, ..state.clone() }))
            };
            !has_one(after) && has_one(before)
        })
    }

    /// An ACL for one host counts only if the caller is on that host.
    fn has_administrator(&self, caller: &Principal, state: &Arc<SecurityState>) -> bool {
        let Some(session) = caller.session() else { return true };
        let may_alter = |principal: &Principal| {
            self.permissions_in(Arc::clone(state), principal).allows(Access::cluster(Operation::Alter))
        };
        let user = |name: &String| {
            let principal = format!("User:{name}").into();
            Principal::Session(Arc::new(Session {
                principal,
                origin: session.origin.clone(),
                ..Session::of_broker()
            }))
        };
        let takes_passwords =
            self.listeners().iter().any(|listener| listener.auth.plain || listener.auth.scram);
        let name = session.principal.strip_prefix("User:").unwrap_or_default();
        let is_token_rejected = !session.groups.is_empty() && state.users.contains_key(name);
        (session.revocation(state).is_none() && !is_token_rejected && may_alter(caller))
            || (takes_passwords && state.users.keys().any(|name| may_alter(&user(name))))
    }
}

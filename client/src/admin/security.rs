//! Manages users, ACLs and quotas. A change waits for the brokers that the controller reaches.

use super::{Admin, check_code, invalid};
use crate::{AdminError, BrokerChannel, config::DECODED_MESSAGE_BYTES_MAX, response::Answer};
use cairn_access::{Acl, AclFilter, AclMode, QuotaEntity, QuotaKey, UnknownName};
use cairn_proto::{
    access,
    v1::{self, security_client::SecurityClient},
};
use std::collections::{BTreeMap, BTreeSet};
use tonic::{Request, Response, Status, metadata::MetadataValue};

/// The ACLs in one request, so that it stays below the broker's size limit even with the longest names.
const ACLS_PER_REQUEST: usize = 400;

/// A user with a password.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct User {
    /// The name, without the prefix `User:`.
    pub name: String,
    /// The SCRAM mechanisms that the user has a verifier for.
    pub mechanisms: Vec<String>,
    /// Whether ACLs do not restrict the user.
    pub is_super_user: bool,
}

/// ACLs, and whether the cluster applies them.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AclList {
    /// Whether ACLs apply.
    pub mode: AclMode,
    /// The ACLs that the filter selected.
    pub acls: Vec<Acl>,
}

/// The quotas of one entity.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Quota {
    /// The clients that they apply to.
    pub entity: QuotaEntity,
    /// The limits on each broker, by the quota's name.
    pub values: BTreeMap<String, f64>,
}

/// A change of users or ACLs, for [`Admin::change_access`]. It has no `Debug` output, because it may hold a password.
#[derive(Clone, Copy)]
#[non_exhaustive]
pub enum AccessChange<'a> {
    /// Creates a user with this name and password.
    CreateUser(&'a str, &'a str),
    /// Gives the user with this name a new password.
    SetPassword(&'a str, &'a str),
    /// Deletes the user with this name.
    DeleteUser(&'a str),
    /// Adds ACLs.
    CreateAcls(&'a [Acl]),
    /// Deletes the ACLs that the filter selects.
    DeleteAcls(&'a AclFilter),
    /// Sets whether ACLs apply.
    SetAclMode(AclMode),
}

/// The result of an [`AccessChange`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct AccessOutcome {
    /// Messages for the operator, such as the brokers that have not confirmed the change, or an unknown user in an ACL.
    pub notes: BTreeSet<String>,
    /// The ACLs that the change deleted.
    pub deleted: Vec<Acl>,
}

impl Admin {
    async fn security_request<R: Clone, T: Answer, F: Future<Output = Result<Response<T>, Status>>>(
        &self,
        idempotent: bool,
        request: R,
        send: impl Fn(SecurityClient<BrokerChannel>, R) -> F,
    ) -> Result<T, AdminError> {
        let client =
            |channel| SecurityClient::new(channel).max_decoding_message_size(DECODED_MESSAGE_BYTES_MAX);
        let reply =
            self.request_with_quorum(idempotent, |channel| send(client(channel), request.clone())).await?;
        check_code("", reply.error().0.into(), reply.error().1.to_owned())?;
        Ok(reply)
    }

    /// Changes users or ACLs like the method of the same name, and also returns the broker's notes. With `force`, the change may
    /// remove the last administrator.
    ///
    /// # Errors
    /// The change is invalid or would remove the last administrator, or see [`AdminError`].
    pub async fn change_access(
        &self,
        change: AccessChange<'_>,
        force: bool,
    ) -> Result<AccessOutcome, AdminError> {
        let mut outcome = AccessOutcome::default();
        macro_rules! send {
            ($method:ident, $request:expr) => {{
                let call = self.security_request(false, $request, |mut client, request| async move {
                    client.$method(with_force(request, force)).await
                });
                let reply = call.await?;
                outcome.notes.extend(reply.message.lines().map(str::to_owned));
                reply
            }};
        }
        match change {
            AccessChange::CreateUser(name, password) | AccessChange::SetPassword(name, password) => {
                let is_new = matches!(change, AccessChange::CreateUser(..));
                send!(
                    set_password,
                    v1::SetPasswordRequest { name: name.into(), password: password.into(), is_new }
                );
            }
            AccessChange::DeleteUser(name) => {
                send!(delete_user, v1::DeleteUserRequest { name: name.into() });
            }
            AccessChange::CreateAcls(acls) => {
                acls.iter().try_for_each(Acl::check).map_err(invalid)?;
                for chunk in acls.chunks(ACLS_PER_REQUEST) {
                    let acls = chunk.iter().cloned().map(Into::into).collect();
                    send!(create_acls, v1::CreateAclsRequest { acls });
                }
            }
            AccessChange::DeleteAcls(filter) => {
                outcome.deleted = acl_list(send!(delete_acls, v1::AclFilter::from(filter.clone())))?.acls;
            }
            AccessChange::SetAclMode(mode) => {
                send!(set_acl_mode, v1::SetAclModeRequest { mode: mode.to_string() });
            }
        }
        Ok(outcome)
    }

    /// Lists the users.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn list_users(&self) -> Result<Vec<User>, AdminError> {
        let reply = self.security_request(true, v1::ListUsersRequest {}, |mut client, request| async move {
            client.list_users(request).await
        });
        let convert =
            |v1::UserSummary { name, mechanisms, is_super_user }| User { name, mechanisms, is_super_user };
        Ok(reply.await?.users.into_iter().map(convert).collect())
    }

    /// Creates a user. The broker stores only verifiers of the password.
    ///
    /// # Errors
    /// The user exists, or see [`AdminError`].
    pub async fn create_user(&self, name: &str, password: &str) -> Result<(), AdminError> {
        self.change_access(AccessChange::CreateUser(name, password), false).await.map(drop)
    }

    /// Replaces a user's password. Connections that have logged in with the old one stay open.
    ///
    /// # Errors
    /// The user does not exist, or see [`AdminError`].
    pub async fn set_password(&self, name: &str, password: &str) -> Result<(), AdminError> {
        self.change_access(AccessChange::SetPassword(name, password), false).await.map(drop)
    }

    /// Deletes a user and ends its sessions. Its ACLs and quotas stay.
    ///
    /// # Errors
    /// The user does not exist or is the last administrator, or see [`AdminError`].
    pub async fn delete_user(&self, name: &str) -> Result<(), AdminError> {
        self.change_access(AccessChange::DeleteUser(name), false).await.map(drop)
    }

    /// Lists the ACLs that `filter` selects. The default filter selects all.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn list_acls(&self, filter: AclFilter) -> Result<AclList, AdminError> {
        let request = v1::AclFilter::from(filter);
        acl_list(
            self.security_request(true, request, |mut client, request| async move {
                client.list_acls(request).await
            })
            .await?,
        )
    }

    /// Adds ACLs. Adding one that exists is not an error, so the call can be repeated after a failure.
    ///
    /// # Errors
    /// An ACL is invalid, ACLs are off, or see [`AdminError`]. Of several hundred ACLs, some may have been added.
    ///
    /// # Examples
    /// ```no_run
    /// use cairn_client::{Acl, Operation, Pattern};
    ///
    /// # async fn example(admin: cairn_client::Admin, password: &str) -> Result<(), cairn_client::Error> {
    /// // Let a new user consume one topic as a member of one group.
    /// admin.create_user("billing", password).await?;
    /// let acls = [
    ///     Acl::allow("User:billing", Operation::Read, Pattern::topic("orders")),
    ///     Acl::allow("User:billing", Operation::Read, Pattern::group("billing")),
    /// ];
    /// admin.create_acls(&acls).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn create_acls(&self, acls: &[Acl]) -> Result<(), AdminError> {
        self.change_access(AccessChange::CreateAcls(acls), false).await.map(drop)
    }

    /// Deletes the ACLs that `filter` selects, and returns them.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn delete_acls(&self, filter: AclFilter) -> Result<AclList, AdminError> {
        let request = v1::AclFilter::from(filter);
        acl_list(
            self.security_request(false, request, |mut client, request| async move {
                client.delete_acls(request).await
            })
            .await?,
        )
    }

    /// Sets whether ACLs apply.
    ///
    /// # Errors
    /// Enforcing them would lock out the caller, or see [`AdminError`].
    pub async fn set_acl_mode(&self, mode: AclMode) -> Result<(), AdminError> {
        self.change_access(AccessChange::SetAclMode(mode), false).await.map(drop)
    }

    /// Lists all quotas.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn list_quotas(&self) -> Result<Vec<Quota>, AdminError> {
        let reply = self.security_request(true, v1::ListQuotasRequest {}, |mut client, request| async move {
            client.list_quotas(request).await
        });
        let convert = |quota: v1::Quota| {
            Ok(Quota { entity: access::entity(quota.entity)?, values: quota.values.into_iter().collect() })
        };
        reply.await?.quotas.into_iter().map(convert).collect::<Result<_, String>>().map_err(invalid)
    }

    /// Sets and removes quotas of one entity atomically.
    ///
    /// # Errors
    /// A quota does not fit the entity, or see [`AdminError`].
    ///
    /// # Examples
    /// ```no_run
    /// use cairn_client::{QuotaEntity, QuotaKey};
    ///
    /// # async fn example(admin: cairn_client::Admin) -> Result<(), cairn_client::Error> {
    /// // Let the user produce 10 MB per second to each broker.
    /// let limits = [(QuotaKey::ProducerByteRate, 10_000_000.0)];
    /// admin.alter_quotas(&QuotaEntity::user("billing"), &limits, &[]).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn alter_quotas(
        &self,
        entity: &QuotaEntity,
        set: &[(QuotaKey, f64)],
        remove: &[QuotaKey],
    ) -> Result<(), AdminError> {
        let request = quota_request(entity, set, remove);
        let call = self.security_request(false, request, |mut client, request| async move {
            client.alter_quotas(request).await
        });
        call.await.map(drop)
    }
}

pub(super) fn quota_request(
    entity: &QuotaEntity,
    set: &[(QuotaKey, f64)],
    remove: &[QuotaKey],
) -> v1::AlterQuotasRequest {
    v1::AlterQuotasRequest {
        entity: access::entity_parts(entity),
        set: set.iter().map(|(key, value)| (key.to_string(), *value)).collect(),
        remove: remove.iter().map(QuotaKey::to_string).collect(),
    }
}

fn with_force<T>(message: T, force: bool) -> Request<T> {
    let mut request = Request::new(message);
    if force {
        request.metadata_mut().insert(access::FORCE_HEADER, MetadataValue::from_static("true"));
    }
    request
}

fn acl_list(reply: v1::AclsResponse) -> Result<AclList, AdminError> {
    let list = || {
        Ok(AclList {
            mode: reply.mode.parse()?,
            acls: reply.acls.into_iter().map(Acl::try_from).collect::<Result<_, _>>()?,
        })
    };
    list().map_err(|unknown: UnknownName| invalid(format!("this client is older than the broker: {unknown}")))
}

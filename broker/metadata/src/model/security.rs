//! The cluster's users, ACLs and quotas, and the changes to them.

use super::{acls::Acls, removed_acls::RemovedAcls};
use cairn_access::{
    Acl, AclMode, Bootstrap, Credential, EntityName, Mechanism, QuotaEntity, QuotaKey, QuotaValue,
};
use cairn_base::ids::MetadataIndex;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::IpAddr,
    sync::Arc,
};

/// Everything that decides who a client is and what it may do.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SecurityState {
    /// Whether a [`Bootstrap`] was applied. Later ones are ignored.
    pub is_bootstrapped: bool,
    /// Whether the ACLs apply.
    pub acl_mode: AclMode,
    /// The principals that ACLs do not restrict, in addition to those in each broker's configuration.
    pub super_users: BTreeSet<String>,
    /// The users with a password, by name.
    pub users: OrdMap<String, User>,
    /// The ACLs.
    #[serde(with = "shared")]
    pub acls: Arc<Acls>,
    /// The ACLs that were removed at feature level 5 or later.
    #[serde(default, skip_serializing_if = "RemovedAcls::is_empty")]
    pub removed_acls: RemovedAcls,
    /// The quotas.
    pub quotas: Quotas,
    /// Encrypts the texts that only a topic's readers may see. The first such text creates it, and it never changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<ClusterSecret>,
    /// Signs the console's logins. The brokers create it for the first user. It must never leave them, not even in a backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub login_secret: Option<ClusterSecret>,
}

impl SecurityState {
    pub(crate) fn is_unused(&self) -> bool {
        *self == Self::default()
    }
}

/// Random text that only the brokers know.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ClusterSecret(pub String);

impl fmt::Debug for ClusterSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterSecret").finish_non_exhaustive()
    }
}

/// A user with a password.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct User {
    /// The command that created the user. It tells a recreated user from the deleted one.
    pub created: MetadataIndex,
    /// At least one verifier, and at most one per mechanism.
    pub credentials: Vec<Credential>,
}

/// The quotas of one entity.
pub type QuotaValues = BTreeMap<QuotaKey, QuotaValue>;

/// The quotas, by entity.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<(QuotaEntity, QuotaValues)>", into = "Vec<(QuotaEntity, QuotaValues)>")]
pub struct Quotas(pub OrdMap<QuotaEntity, QuotaValues>);

impl Quotas {
    /// Returns the most specific quota of a user's client, in Kafka's order of precedence, and the clients that share it.
    pub fn of_client(&self, key: QuotaKey, user: &str, client_id: &str) -> Option<(QuotaEntity, QuotaValue)> {
        if self.0.is_empty() {
            return None;
        }
        let choices =
            |name: &str| [Some(EntityName::Named(name.to_owned())), Some(EntityName::Default), None];
        let users = choices(user);
        let clients = choices(client_id);
        let mut entities = users.iter().flat_map(|user| {
            clients.iter().map(|client| QuotaEntity::new(user.clone(), client.clone(), None))
        });
        let (entity, value) =
            entities.find_map(|entity| self.get(&entity, key).map(|value| (entity, value)))?;
        let own = |part: Option<EntityName>, name: &str| part.map(|_| EntityName::Named(name.to_owned()));
        Some((QuotaEntity::new(own(entity.user, user), own(entity.client_id, client_id), None), value))
    }

    /// Returns the quota of an address.
    pub fn of_address(&self, key: QuotaKey, address: IpAddr) -> Option<QuotaValue> {
        let names = [EntityName::Named(address.to_canonical().to_string()), EntityName::Default];
        names.into_iter().find_map(|name| self.get(&QuotaEntity::new(None, None, Some(name)), key))
    }

    fn get(&self, entity: &QuotaEntity, key: QuotaKey) -> Option<QuotaValue> {
        self.0.get(entity)?.get(&key).copied()
    }
}

impl From<Vec<(QuotaEntity, QuotaValues)>> for Quotas {
    fn from(entries: Vec<(QuotaEntity, QuotaValues)>) -> Self {
        Self(entries.into_iter().collect())
    }
}

impl From<Quotas> for Vec<(QuotaEntity, QuotaValues)> {
    fn from(quotas: Quotas) -> Self {
        quotas.0.into_iter().collect()
    }
}

/// One atomic change of the [`SecurityState`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum SecurityChange {
    /// Stores the first users, unless the cluster has done so before. It never makes the ACL mode less strict.
    Bootstrap(Bootstrap),
    /// Changes a user's verifiers. A user exists as long as it has one.
    AlterUser {
        /// The user's name.
        name: String,
        /// Verifiers to add or replace.
        set: Vec<Credential>,
        /// The mechanisms whose verifiers to remove.
        remove: Vec<Mechanism>,
    },
    /// Adds ACLs.
    CreateAcls(Vec<Acl>),
    /// Removes ACLs.
    DeleteAcls(Vec<Acl>),
    /// Sets the ACL mode.
    SetAclMode(AclMode),
    /// Changes the quotas of one entity.
    AlterQuotas {
        /// The affected clients.
        entity: QuotaEntity,
        /// The new values. `None` removes a quota.
        values: BTreeMap<QuotaKey, Option<QuotaValue>>,
    },
    /// Stores the cluster's secret, unless it has one.
    CreateSecret(ClusterSecret),
    /// Stores the secret that signs logins, unless the cluster has one.
    CreateLoginSecret(ClusterSecret),
    /// Restores one entry of [`SecurityState::removed_acls`].
    RememberRemovedAcls(Vec<Acl>),
}

mod shared {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};
    use std::sync::Arc;

    pub(super) fn serialize<T: Serialize, S: Serializer>(
        value: &Arc<T>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        T::serialize(value, serializer)
    }

    pub(super) fn deserialize<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
        from: D,
    ) -> Result<Arc<T>, D::Error> {
        T::deserialize(from).map(Arc::new)
    }
}

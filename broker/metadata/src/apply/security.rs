//! Applies changes of users, ACLs and quotas, and the reports of named listeners.

use crate::{ClusterState, NamedEndpoints, Outcome, Rejection, SecurityChange, SecurityState, User};
use cairn_access::{Acl, Bootstrap, Credential, Mechanism, QuotaEntity, QuotaKey, QuotaValue, check_name};
use cairn_base::{
    ids::{BrokerEpoch, BrokerId, MetadataIndex},
    levels::Feature,
};
use std::{collections::BTreeMap, sync::Arc};

/// The most users, the most ACLs and the most entities with quotas.
const ENTRIES_MAX: usize = 100_000;

impl ClusterState {
    pub(crate) fn alter_security(&mut self, change: &SecurityChange) -> Result<Outcome, Rejection> {
        let index = self.index;
        let security = Arc::make_mut(&mut self.security);
        if let SecurityChange::DeleteAcls(acls) = change
            && self.feature_level.allows(Feature::MetadataFormat6)
        {
            let removed = acls.iter().filter(|acl| security.acls.contains(acl)).cloned().collect();
            security.removed_acls.push(removed);
        }
        security.apply(index, change).map_err(Rejection::Invalid)?;
        let counts = [
            ("users", security.users.len()),
            ("ACLs", security.acls.count()),
            ("quotas", security.quotas.0.len()),
        ];
        match counts.into_iter().find(|(_, count)| *count > ENTRIES_MAX) {
            Some((subject, _)) => {
                Err(Rejection::Invalid(format!("a cluster can have at most {ENTRIES_MAX} {subject}")))
            }
            None => Ok(Outcome::Done),
        }
    }

    pub(crate) fn report_listeners(
        &mut self,
        broker: BrokerId,
        epoch: BrokerEpoch,
        named: &BTreeMap<String, NamedEndpoints>,
    ) -> Result<Outcome, Rejection> {
        let mut record = self.check_broker_epoch(broker, epoch)?.clone();
        record.endpoints.named.clone_from(named);
        self.brokers.insert(broker, record);
        Ok(Outcome::Done)
    }
}

impl SecurityState {
    fn apply(&mut self, index: MetadataIndex, change: &SecurityChange) -> Result<(), String> {
        match change {
            SecurityChange::Bootstrap(_) if self.is_bootstrapped => {}
            SecurityChange::Bootstrap(bootstrap) => self.bootstrap(index, bootstrap)?,
            SecurityChange::AlterUser { name, set, remove } => self.alter_user(index, name, set, remove)?,
            SecurityChange::CreateAcls(acls) => {
                acls.iter().try_for_each(Acl::check_storable)?;
                acls.iter().for_each(|acl| Arc::make_mut(&mut self.acls).insert(acl.clone()));
            }
            SecurityChange::DeleteAcls(acls) => {
                acls.iter().for_each(|acl| Arc::make_mut(&mut self.acls).remove(acl))
            }
            SecurityChange::RememberRemovedAcls(acls) => self.removed_acls.push(acls.clone()),
            SecurityChange::SetAclMode(mode) => self.acl_mode = *mode,
            SecurityChange::AlterQuotas { entity, values } => self.alter_quotas(entity, values)?,
            SecurityChange::CreateSecret(_) if self.secret.is_some() => {}
            SecurityChange::CreateSecret(secret) => self.secret = Some(secret.clone()),
            SecurityChange::CreateLoginSecret(_) if self.login_secret.is_some() => {}
            SecurityChange::CreateLoginSecret(secret) => self.login_secret = Some(secret.clone()),
        }
        Ok(())
    }

    fn bootstrap(&mut self, index: MetadataIndex, bootstrap: &Bootstrap) -> Result<(), String> {
        for (name, credentials) in &bootstrap.users {
            // Any client could create this user while the cluster was open. Its sessions must not become the administrator's.
            self.users.remove(name);
            self.alter_user(index, name, credentials, &[])?;
        }
        self.super_users.clone_from(&bootstrap.super_users);
        self.is_bootstrapped = true;
        self.acl_mode = self.acl_mode.max(bootstrap.acl_mode);
        Ok(())
    }

    fn alter_user(
        &mut self,
        index: MetadataIndex,
        name: &str,
        set: &[Credential],
        remove: &[Mechanism],
    ) -> Result<(), String> {
        check_name("a user name", name)?;
        if name == "*" || name == "ANONYMOUS" {
            return Err(format!("the user name {name} is reserved"));
        }
        let mut user = self.users.remove(name).unwrap_or(User { created: index, credentials: Vec::new() });
        user.credentials.retain(|stored| !remove.contains(&stored.mechanism));
        for credential in set {
            credential.check()?;
            user.credentials.retain(|stored| stored.mechanism != credential.mechanism);
            user.credentials.push(credential.clone());
        }
        if !user.credentials.is_empty() {
            self.users.insert(name.to_owned(), user);
        }
        Ok(())
    }

    fn alter_quotas(
        &mut self,
        entity: &QuotaEntity,
        values: &BTreeMap<QuotaKey, Option<QuotaValue>>,
    ) -> Result<(), String> {
        let mut stored = self.quotas.0.remove(entity).unwrap_or_default();
        for (key, value) in values {
            match value {
                Some(value) => {
                    entity.check(*key, *value)?;
                    stored.insert(*key, *value)
                }
                None => stored.remove(key),
            };
        }
        if !stored.is_empty() {
            self.quotas.0.insert(entity.clone(), stored);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ClusterSecret, Command, snapshot, testing::Cluster};
    use cairn_access::{AclMode, EntityName, Operation, Pattern};
    use cairn_base::levels::FeatureLevel;

    fn cluster() -> Cluster {
        let mut cluster = Cluster::with_brokers(1);
        let brokers = cluster.state.registrations().collect();
        cluster.apply(Command::RaiseLevel { level: FeatureLevel::LATEST, brokers }).unwrap();
        cluster
    }

    fn bootstrap(key: u8, acl_mode: AclMode) -> Command {
        let salt = vec![1];
        let stored_key = vec![key];
        let server_key = vec![key];
        let credential =
            Credential { mechanism: Mechanism::ScramSha256, iterations: 4096, salt, stored_key, server_key };
        let users = [("admin".to_owned(), vec![credential])].into();
        Command::AlterSecurity(SecurityChange::Bootstrap(Bootstrap {
            acl_mode,
            super_users: ["User:admin".into()].into(),
            users,
        }))
    }

    fn quota(user: Option<EntityName>, client_id: Option<EntityName>, rate: f64) -> Command {
        let values = [(QuotaKey::RequestPercentage, QuotaValue::new(rate).ok())].into();
        Command::AlterSecurity(SecurityChange::AlterQuotas {
            entity: QuotaEntity::new(user, client_id, None),
            values,
        })
    }

    #[test]
    fn level_one_accepts_no_security_command() {
        let mut cluster = Cluster::with_brokers(1);
        let listeners =
            Command::ReportListeners { broker: BrokerId(1), epoch: cluster.epoch(1), named: BTreeMap::new() };
        for command in [bootstrap(1, AclMode::Audit), listeners] {
            assert!(cluster.apply(command).unwrap_err().to_string().contains("feature level 2"));
        }
    }

    #[test]
    fn mutation_quota_is_rejected_below_its_level() {
        let mut old = Cluster::with_brokers(1);
        let level = cairn_base::levels::Feature::Security.level();
        let brokers = old.state.registrations().collect();
        old.apply(Command::RaiseLevel { level, brokers }).unwrap();
        let change = |value| SecurityChange::AlterQuotas {
            entity: QuotaEntity::user("u"),
            values: [(QuotaKey::ControllerMutationRate, value)].into(),
        };
        let set = change(QuotaValue::new(0.5).ok());
        let remove = change(None);
        assert!(old.apply(Command::AlterSecurity(set.clone())).is_err());
        assert!(old.apply(Command::AlterSecurity(remove)).is_err());
        cluster().apply(Command::AlterSecurity(set)).unwrap();
    }

    /// The levels are those at which the released brokers accept the same commands.
    #[test]
    fn each_acl_is_stored_only_from_its_level() {
        for (principal, host, first_level) in [
            ("User:a", "::1", Some(2)),
            ("Group:a", "*", Some(3)),
            ("Group:a", "10.0.0.0/8", Some(4)),
            ("User:a", "10.0.0.1/32", Some(4)),
            ("User:a", "localhost", Some(4)),
            ("User:", "*", Some(4)),
            ("Group:*", "*", Some(4)),
            ("Service:a", "*", Some(4)),
            ("a", "*", None),
            ("User:a", "10.0.0.0/33", None),
        ] {
            let acl = Acl::deny(principal, Operation::Read, Pattern::topic("pay*")).host(host);
            for level in 2..=4 {
                let mut cluster = Cluster::with_brokers(1);
                let brokers = cluster.state.registrations().collect();
                cluster.apply(Command::RaiseLevel { level: FeatureLevel(level), brokers }).unwrap();
                let result =
                    cluster.apply(Command::AlterSecurity(SecurityChange::CreateAcls(vec![acl.clone()])));
                let expected = first_level.is_some_and(|first| level >= first);
                assert_eq!(result.is_ok(), expected, "{acl} at level {level}");
            }
        }
    }

    #[test]
    fn bootstrap_applies_once_and_the_state_survives_a_snapshot() {
        let mut cluster = cluster();
        let acls = SecurityChange::CreateAcls(vec![Acl::allow(
            "User:a",
            Operation::Read,
            Pattern::topic("t").prefixed(),
        )]);
        let fraction = quota(Some(EntityName::Default), None, 0.1 + 0.2);
        for command in [
            bootstrap(1, AclMode::Audit),
            bootstrap(2, AclMode::Enforce),
            Command::AlterSecurity(acls),
            fraction,
        ] {
            assert_eq!(Command::decode(&command.encode(FeatureLevel::LATEST)).unwrap(), command);
            cluster.apply(command).unwrap();
        }
        let security = &cluster.state.security;
        assert_eq!(
            (security.acl_mode, &*security.users["admin"].credentials[0].stored_key),
            (AclMode::Audit, &[1][..])
        );
        assert!(!format!("{security:?}").contains("stored_key"));
        assert_eq!(
            snapshot::decode::<()>(&snapshot::encode::<()>(&cluster.state, None)).unwrap().0,
            cluster.state
        );
    }

    #[test]
    fn first_secret_stays_and_needs_level_four() {
        let create =
            |text: &str| Command::AlterSecurity(SecurityChange::CreateSecret(ClusterSecret(text.into())));
        let mut old = Cluster::with_brokers(1);
        let brokers = old.state.registrations().collect();
        old.apply(Command::RaiseLevel { level: FeatureLevel(3), brokers }).unwrap();
        assert!(old.apply(create("hunter2")).is_err());

        let mut cluster = cluster();
        cluster.apply(create("hunter2")).unwrap();
        cluster.apply(create("later")).unwrap();
        let state = snapshot::decode::<()>(&snapshot::encode::<()>(&cluster.state, None)).unwrap().0;
        assert_eq!(state.security.secret, Some(ClusterSecret("hunter2".into())));
        assert!(!format!("{:?}", state.security).contains("hunter2"));
    }

    #[test]
    fn removed_acl_is_remembered_only_from_level_five() {
        let write = |topic: &str| Acl::allow("User:a", Operation::Write, Pattern::topic(topic));
        for (level, expected) in [(4, vec![]), (5, vec![vec![write("t")]])] {
            let mut cluster = Cluster::with_brokers(1);
            let brokers = cluster.state.registrations().collect();
            cluster.apply(Command::RaiseLevel { level: FeatureLevel(level), brokers }).unwrap();
            let create = SecurityChange::CreateAcls(vec![write("t")]);
            for change in [create, SecurityChange::DeleteAcls(vec![write("t"), write("absent")])] {
                cluster.apply(Command::AlterSecurity(change)).unwrap();
            }
            let state = snapshot::decode::<()>(&snapshot::encode::<()>(&cluster.state, None)).unwrap().0;
            assert_eq!(Vec::from_iter(state.security.removed_acls.removals().cloned()), expected);
            let restore = SecurityChange::RememberRemovedAcls(vec![write("t")]);
            assert_eq!(cluster.apply(Command::AlterSecurity(restore)).is_ok(), level == 5);
        }
    }

    #[test]
    fn quotas_follow_kafkas_precedence() {
        let mut cluster = cluster();
        let user = Some(EntityName::Named("u".into()));
        let client = Some(EntityName::Named("c".into()));
        let default = Some(EntityName::Default);
        let ascending = [
            (&None, &default),
            (&None, &client),
            (&default, &None),
            (&default, &default),
            (&default, &client),
            (&user, &None),
            (&user, &default),
            (&user, &client),
        ];
        for (rank, (user_part, client_part)) in (1..).zip(ascending) {
            cluster.apply(quota(user_part.clone(), client_part.clone(), rank.into())).unwrap();
            let (shared_by, value) =
                cluster.state.security.quotas.of_client(QuotaKey::RequestPercentage, "u", "c").unwrap();
            assert_eq!(String::from(value), rank.to_string());
            assert_eq!(
                shared_by,
                QuotaEntity::new(
                    user_part.clone().and(user.clone()),
                    client_part.clone().and(client.clone()),
                    None
                )
            );
        }
    }
}

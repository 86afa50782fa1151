//! Selects the source's users and quotas that Cairn would accept. Does no I/O.

use super::{
    facts::Source,
    finding::{Findings, Rule},
};
use cairn_access::{QuotaEntity, QuotaKey, QuotaValue, check_name};
use std::collections::{BTreeMap, BTreeSet};

/// The users and quotas to create on the target.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Access {
    /// The users that have a SCRAM password. The source does not reveal it.
    pub users: BTreeSet<String>,
    /// The quotas of each set of clients.
    pub quotas: BTreeMap<QuotaEntity, BTreeMap<QuotaKey, f64>>,
}

pub(super) fn check(source: &Source, findings: &mut Findings) -> Access {
    let mut access = Access::default();
    for user in &source.users {
        match check_user(user) {
            Ok(()) => access.users.extend([user.clone()]),
            Err(problem) => findings.add_about(Rule::AccessRejected, problem, user),
        }
    }
    for quota in &source.quotas {
        let entity = match QuotaEntity::from_parts(quota.entity.clone()) {
            Ok(entity) => entity,
            Err(problem) => {
                findings.add_about(Rule::AccessRejected, problem, format!("{:?}", quota.entity));
                continue;
            }
        };
        for (name, value) in &quota.values {
            match check_quota(&entity, name, *value) {
                Ok(key) => access.quotas.entry(entity.clone()).or_default().extend([(key, *value)]),
                Err(problem) => {
                    findings.add_about(Rule::AccessRejected, format!("{name}: {problem}"), entity.to_string())
                }
            }
        }
    }
    if !access.users.is_empty() || !access.quotas.is_empty() {
        findings.add(Rule::Access, "the link does not copy the source's users and quotas");
    }
    access
}

fn check_user(name: &str) -> Result<(), String> {
    check_name("a user name", name)?;
    if name.contains(':') || ["*", "ANONYMOUS"].contains(&name) {
        return Err("a user name must have no colon, and must not be * or ANONYMOUS".to_owned());
    }
    if name.trim() != name {
        return Err("a user name must not start or end with a space".to_owned());
    }
    Ok(())
}

fn check_quota(entity: &QuotaEntity, name: &str, value: f64) -> Result<QuotaKey, String> {
    let key = name.parse::<QuotaKey>().map_err(|unknown| unknown.to_string())?;
    entity.check(key, QuotaValue::new(value)?)?;
    Ok(key)
}

//! Converts users, ACLs and quotas to and from their protobuf messages, and defines how a response reports a denial.

use crate::v1;
use cairn_access::{Acl, AclFilter, Pattern, QuotaEntity, UnknownName};
use std::{fmt, str::FromStr};

/// With the value `true`, this request header lets a change of users or ACLs remove the last administrator.
pub const FORCE_HEADER: &str = "cairn-force";

impl v1::StatusResponse {
    /// Returns the denial if this is the reduced status for a caller that may not describe the cluster.
    pub fn denial(&self) -> Option<&str> {
        self.problems.first().filter(|_| self.quorum.is_none()).map(String::as_str)
    }
}

impl fmt::Debug for v1::SetPasswordRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SetPasswordRequest").field("name", &self.name).finish_non_exhaustive()
    }
}

impl From<Acl> for v1::Acl {
    fn from(acl: Acl) -> Self {
        Self {
            principal: acl.principal,
            host: acl.host,
            resource_type: acl.pattern.resource_type.to_string(),
            name: acl.pattern.name,
            pattern_type: acl.pattern.pattern_type.to_string(),
            operation: acl.operation.to_string(),
            permission: acl.permission.to_string(),
        }
    }
}

impl TryFrom<v1::Acl> for Acl {
    type Error = UnknownName;

    fn try_from(acl: v1::Acl) -> Result<Self, UnknownName> {
        let pattern = Pattern::new(acl.resource_type.parse()?, acl.name, acl.pattern_type.parse()?);
        Ok(Self::new(acl.permission.parse()?, acl.principal, acl.operation.parse()?, pattern).host(acl.host))
    }
}

impl From<AclFilter> for v1::AclFilter {
    fn from(filter: AclFilter) -> Self {
        Self {
            principal: filter.principal,
            host: filter.host,
            resource_type: filter.resource_type.map(|kind| kind.to_string()),
            name: filter.name,
            pattern_type: filter.pattern_type.map(|kind| kind.to_string()),
            operation: filter.operation.map(|operation| operation.to_string()),
            permission: filter.permission.map(|permission| permission.to_string()),
            includes_covering: filter.includes_covering,
        }
    }
}

impl TryFrom<v1::AclFilter> for AclFilter {
    type Error = UnknownName;

    fn try_from(given: v1::AclFilter) -> Result<Self, UnknownName> {
        fn parse<T: FromStr>(name: Option<String>) -> Result<Option<T>, T::Err> {
            name.map(|name| name.parse()).transpose()
        }
        let mut filter = Self::default();
        filter.principal = given.principal;
        filter.host = given.host;
        filter.name = given.name;
        filter.includes_covering = given.includes_covering;
        filter.resource_type = parse(given.resource_type)?;
        filter.pattern_type = parse(given.pattern_type)?;
        filter.operation = parse(given.operation)?;
        filter.permission = parse(given.permission)?;
        Ok(filter)
    }
}

/// Returns the parts of an entity.
#[must_use]
pub fn entity_parts(entity: &QuotaEntity) -> Vec<v1::QuotaEntityPart> {
    let parts = entity.parts().map(|(kind, name)| (kind.to_owned(), name.name().map(str::to_owned)));
    parts.map(|(entity_type, name)| v1::QuotaEntityPart { entity_type, name }).collect()
}

/// Builds an entity from its parts.
///
/// # Errors
/// See [`QuotaEntity::from_parts`].
pub fn entity(parts: Vec<v1::QuotaEntityPart>) -> Result<QuotaEntity, String> {
    QuotaEntity::from_parts(parts.into_iter().map(|part| (part.entity_type, part.name.into())))
}

//! ACLs, and the filters that select them.

use crate::{names::named_enum, subnet::Subnet};
use serde::{Deserialize, Serialize};
use std::{fmt, net::IpAddr};

named_enum! {
    /// Whether the cluster applies its ACLs.
    #[derive(Default)]
    AclMode, "ACL mode" {
        /// Every client may do everything, and ACLs cannot be changed.
        #[default]
        Off = 0, "off";
        /// Brokers allow everything, and log what they would deny.
        Audit = 1, "audit";
        /// Brokers deny what no ACL allows.
        Enforce = 2, "enforce";
    }
}

named_enum! {
    /// What a client does with a resource.
    Operation, "operation" {
        /// In an ACL: every operation.
        All = 2, "all";
        /// Consume a topic, or be a member of a group.
        Read = 3, "read";
        /// Produce.
        Write = 4, "write";
        /// Create a topic.
        Create = 5, "create";
        /// Delete a topic, its records or a group.
        Delete = 6, "delete";
        /// Add partitions, or administer the cluster, including its users and ACLs.
        Alter = 7, "alter";
        /// See that a resource exists, and its state.
        Describe = 8, "describe";
        /// Stored for Kafka's tools. It grants nothing, because brokers use a listener of their own.
        ClusterAction = 9, "cluster-action";
        /// Read settings and quotas.
        DescribeConfigs = 10, "describe-configs";
        /// Change settings and quotas.
        AlterConfigs = 11, "alter-configs";
        /// Get a producer id. Write on any topic allows that too.
        IdempotentWrite = 12, "idempotent-write";
        /// Stored for Kafka's tools. It grants nothing.
        CreateTokens = 13, "create-tokens";
        /// Stored for Kafka's tools. It grants nothing.
        DescribeTokens = 14, "describe-tokens";
        /// Stored for Kafka's tools. It grants nothing.
        TwoPhaseCommit = 15, "two-phase-commit";
    }
}

named_enum! {
    /// The kind of a resource.
    ResourceType, "resource type" {
        /// A topic.
        Topic = 2, "topic";
        /// A consumer group.
        Group = 3, "group";
        /// The cluster as a whole.
        Cluster = 4, "cluster";
        /// A producer's transactional id.
        TransactionalId = 5, "transactional-id";
        /// Stored for Kafka's tools. Cairn has no such resource.
        DelegationToken = 6, "delegation-token";
        /// Stored for Kafka's tools. Cairn has no such resource.
        User = 7, "user";
    }
}

named_enum! {
    /// How a pattern's name selects resources.
    PatternType, "pattern type" {
        /// The resource with this name, or every resource if the name is `*`.
        Literal = 3, "literal";
        /// Every resource whose name starts with this one.
        Prefixed = 4, "prefixed";
    }
}

named_enum! {
    /// The effect of an ACL.
    Permission, "permission" {
        /// Denies the operation, whatever other ACLs allow.
        Deny = 2, "deny";
        /// Allows the operation.
        Allow = 3, "allow";
    }
}

/// A set of resources.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Pattern {
    /// The kind of the resources.
    pub resource_type: ResourceType,
    /// A name, a prefix or `*`.
    pub name: String,
    /// How to read `name`.
    pub pattern_type: PatternType,
}

impl Pattern {
    /// The name of the one resource of type [`ResourceType::Cluster`].
    pub const CLUSTER_NAME: &'static str = "kafka-cluster";

    /// Creates a pattern from its parts.
    pub fn new(resource_type: ResourceType, name: impl Into<String>, pattern_type: PatternType) -> Self {
        Self { resource_type, name: name.into(), pattern_type }
    }

    /// The topic with this name, or all topics for `*`.
    pub fn topic(name: impl Into<String>) -> Self {
        Self::new(ResourceType::Topic, name, PatternType::Literal)
    }

    /// The group with this name, or all groups for `*`.
    pub fn group(name: impl Into<String>) -> Self {
        Self::new(ResourceType::Group, name, PatternType::Literal)
    }

    /// The cluster.
    #[must_use]
    pub fn cluster() -> Self {
        Self::new(ResourceType::Cluster, Self::CLUSTER_NAME, PatternType::Literal)
    }

    /// Makes the name a prefix.
    #[must_use]
    pub fn prefixed(self) -> Self {
        Self { pattern_type: PatternType::Prefixed, ..self }
    }

    /// Whether the set has the resource with this name, if that is of the pattern's type.
    #[must_use]
    pub fn covers(&self, name: &str) -> bool {
        match self.pattern_type {
            PatternType::Literal => self.name == name || self.name == "*",
            PatternType::Prefixed => name.starts_with(&self.name),
        }
    }
}

/// Allows or denies one operation on a set of resources to one principal.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Acl {
    /// `User:NAME`, `User:*` for every client, or `Group:NAME` for clients whose token lists that group.
    pub principal: String,
    /// The resources.
    pub pattern: Pattern,
    /// The operation.
    pub operation: Operation,
    /// Whether it is allowed or denied.
    pub permission: Permission,
    /// The client's IP address, a subnet such as `10.0.0.0/8`, or `*`.
    pub host: String,
}

impl Acl {
    /// Creates an ACL that applies to every host.
    pub fn new(
        permission: Permission,
        principal: impl Into<String>,
        operation: Operation,
        pattern: Pattern,
    ) -> Self {
        Self { principal: principal.into(), pattern, operation, permission, host: "*".into() }
    }

    /// Allows the operation from every host.
    pub fn allow(principal: impl Into<String>, operation: Operation, pattern: Pattern) -> Self {
        Self::new(Permission::Allow, principal, operation, pattern)
    }

    /// Denies the operation from every host.
    pub fn deny(principal: impl Into<String>, operation: Operation, pattern: Pattern) -> Self {
        Self::new(Permission::Deny, principal, operation, pattern)
    }

    /// Whether the principal is a group from a token's claim.
    #[must_use]
    pub fn names_group(&self) -> bool {
        self.principal.starts_with("Group:")
    }

    /// Limits the ACL to clients with this IP address, or in this subnet.
    #[must_use]
    pub fn host(self, host: impl Into<String>) -> Self {
        Self { host: host.into(), ..self }
    }

    /// Whether the ACL decides `operation` for a client at `host`. Allowing an operation implies allowing to describe its
    /// resource, but denying it does not deny that.
    #[must_use]
    pub fn applies_to(&self, operation: Operation, host: Option<IpAddr>) -> bool {
        use Operation::{All, Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
        let is_implied = matches!(
            (self.operation, operation),
            (Read | Write | Delete | Alter, Describe) | (AlterConfigs, DescribeConfigs)
        );
        let has_operation = self.operation == operation
            || self.operation == All
            || (is_implied && self.permission == Permission::Allow);
        let has_host = |subnet: Subnet| host.is_some_and(|host| subnet.contains(host));
        has_operation && (self.host == "*" || Subnet::parse(&self.host).is_some_and(has_host))
    }
}

impl fmt::Display for Acl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { principal, pattern, operation, permission, host } = self;
        let Pattern { resource_type, name, pattern_type } = pattern;
        write!(
            f,
            "{permission} {principal} from {host} to {operation} {resource_type} {name:?} ({pattern_type})"
        )
    }
}

/// Selects ACLs. `None` selects every value of that field, so the default selects all ACLs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct AclFilter {
    /// The exact principal.
    pub principal: Option<String>,
    /// The kind of resource.
    pub resource_type: Option<ResourceType>,
    /// The pattern's name.
    pub name: Option<String>,
    /// Also selects the prefixes and wildcards that cover `name`.
    pub includes_covering: bool,
    /// The pattern's type.
    pub pattern_type: Option<PatternType>,
    /// The exact operation.
    pub operation: Option<Operation>,
    /// Allow or deny.
    pub permission: Option<Permission>,
    /// The exact host.
    pub host: Option<String>,
}

impl AclFilter {
    /// Whether the filter selects this ACL.
    #[must_use]
    pub fn selects(&self, acl: &Acl) -> bool {
        let has_name =
            |name: &String| acl.pattern.name == *name || (self.includes_covering && acl.pattern.covers(name));
        self.name.as_ref().is_none_or(has_name)
            && self.principal.as_ref().is_none_or(|principal| *principal == acl.principal)
            && self.host.as_ref().is_none_or(|host| *host == acl.host)
            && self.resource_type.is_none_or(|kind| kind == acl.pattern.resource_type)
            && self.pattern_type.is_none_or(|kind| kind == acl.pattern.pattern_type)
            && self.operation.is_none_or(|operation| operation == acl.operation)
            && self.permission.is_none_or(|permission| permission == acl.permission)
    }
}

/// The filter that selects exactly this ACL.
impl From<Acl> for AclFilter {
    fn from(acl: Acl) -> Self {
        Self {
            principal: Some(acl.principal),
            resource_type: Some(acl.pattern.resource_type),
            name: Some(acl.pattern.name),
            includes_covering: false,
            pattern_type: Some(acl.pattern.pattern_type),
            operation: Some(acl.operation),
            permission: Some(acl.permission),
            host: Some(acl.host),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_allowed_operation_implies_describe() {
        let topic = || Pattern::topic("t");
        assert!(Acl::allow("User:a", Operation::Write, topic()).applies_to(Operation::Describe, None));
        assert!(!Acl::deny("User:a", Operation::Write, topic()).applies_to(Operation::Describe, None));
        assert!(!Acl::allow("User:a", Operation::Create, topic()).applies_to(Operation::Describe, None));
        assert!(Acl::deny("User:a", Operation::All, topic()).applies_to(Operation::Describe, None));
    }

    #[test]
    fn hosts_are_compared_as_addresses() {
        let from = |host: &str, client: &str| {
            Acl::deny("User:a", Operation::Read, Pattern::cluster())
                .host(host)
                .applies_to(Operation::Read, client.parse().ok())
        };
        assert!(from("0:0:0:0:0:0:0:1", "::1") && from("10.0.0.1", "::ffff:10.0.0.1"));
        assert!(!from("10.0.0.1", "10.0.0.2") && !from("10.0.0.1", "none"));
        assert!(from("10.0.0.0/8", "10.0.0.2") && !from("localhost", "127.0.0.1"));
    }

    #[test]
    fn names_parse_in_kafkas_spellings() {
        for text in ["DescribeConfigs", "DESCRIBE_CONFIGS", " describe-configs"] {
            assert_eq!(text.parse(), Ok(Operation::DescribeConfigs));
        }
        assert!("reed".parse::<Operation>().unwrap_err().to_string().contains("all, read, write"));
    }
}

//! The one place that decides whether a principal may do something. It follows Kafka's model: a denial wins, no match denies,
//! and superusers pass. `allow-everyone-if-no-acl-found` opens the resources that no ACL covers.

use super::{AuditEntry, ClientProblem, Security};
use crate::Principal;
use cairn_access::{AclMode, Operation, Pattern, Permission, ResourceType};
use cairn_metadata::{SecurityState, Subject, is_topic_name};
use cairn_proto::schemas::topic_of;
use std::{fmt, sync::Arc};

/// A denial repeats at most this many characters of a name.
const NAME_CHARACTERS_MAX: usize = 260;

/// What a call needs permission for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access<'a> {
    /// Nothing beyond a login. The call filters its result, or works on resources that its caller got from a checked view.
    Authenticated,
    /// An operation on the resource with this type and name.
    Resource(Operation, ResourceType, &'a str),
    /// Create on the cluster or on this topic.
    CreateTopic(&'a str),
    /// Delete on the cluster, or both Delete and Describe on this topic.
    DeleteTopic(&'a str),
    /// IdempotentWrite on the cluster, or Write on any topic.
    ProducerId,
    /// An operation on a subject of the schema registry, spelled as the registry stores it. The ACLs of its topic apply. If no
    /// topic can have the subject's name, as in a context, so do the topic ACLs that cover that name.
    SchemaSubject(Operation, &'a str),
}

impl<'a> Access<'a> {
    /// An operation on the cluster.
    pub fn cluster(operation: Operation) -> Self {
        Self::Resource(operation, ResourceType::Cluster, Pattern::CLUSTER_NAME)
    }

    /// An operation on a topic.
    pub fn topic(operation: Operation, name: &'a str) -> Self {
        Self::Resource(operation, ResourceType::Topic, name)
    }

    /// An operation on a group.
    pub fn group(operation: Operation, name: &'a str) -> Self {
        Self::Resource(operation, ResourceType::Group, name)
    }

    /// An operation on a transactional id.
    pub fn transactional_id(operation: Operation, name: &'a str) -> Self {
        Self::Resource(operation, ResourceType::TransactionalId, name)
    }
}

/// The permission that a caller lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Denial {
    principal: String,
    operation: Operation,
    /// The type of the resource that was denied.
    pub resource_type: ResourceType,
    pub(crate) name: String,
    /// Whether an ACL denies the operation, as opposed to none allowing it.
    is_explicit: bool,
    /// Ends the message with what the caller's token adds to its denials. Empty for most callers.
    token_hint: String,
}

impl Denial {
    fn resource(&self) -> String {
        match self.resource_type {
            ResourceType::Cluster => "the cluster".into(),
            kind => format!("{kind} {:?}", self.name),
        }
    }
}

impl fmt::Display for Denial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { principal, operation, is_explicit, token_hint, .. } = self;
        let cause = if *is_explicit { "an ACL denies" } else { "no ACL allows" };
        write!(
            f,
            "not authorized: {cause} {principal} the operation {operation} on {}{token_hint}",
            self.resource()
        )
    }
}

impl std::error::Error for Denial {}

/// Explains a denial that the ACLs of the caller's own principal and listed groups may not explain.
fn token_hint(subject: Subject<'_>, is_explicit: bool) -> String {
    let others: Vec<&str> = subject.other_principals().collect();
    let mut hint = String::new();
    if is_explicit && !others.is_empty() {
        hint = format!("; the denials of {} apply to its token too", others.join(" and "));
    }
    if subject.omits_groups() {
        hint.push_str(
            "; its token omits its groups, so every group's denials apply: have the provider send only the groups that Cairn needs",
        );
    }
    hint
}

/// One principal's permissions at one moment.
pub struct Permissions<'a> {
    security: &'a Security,
    principal: &'a Principal,
    state: Arc<SecurityState>,
}

/// A missing permission: the operation, its resource, and the ACLs' decision.
type Missing<'a> = (Operation, (ResourceType, &'a str), Option<Permission>);

impl Security {
    /// Returns a principal's permissions under the newest metadata image.
    pub fn permissions<'a>(&'a self, principal: &'a Principal) -> Permissions<'a> {
        self.permissions_in(self.state(), principal)
    }

    pub(crate) fn permissions_in<'a>(
        &'a self,
        state: Arc<SecurityState>,
        principal: &'a Principal,
    ) -> Permissions<'a> {
        Permissions { security: self, principal, state }
    }

    /// Whether the metadata or this broker's configuration makes the principal a super user.
    pub fn is_super_user(&self, state: &SecurityState, principal: &str) -> bool {
        state.super_users.contains(principal) || self.0.options.super_users.contains(principal)
    }
}

impl Permissions<'_> {
    /// Whether no ACL needs to be looked at.
    pub(crate) fn is_unrestricted(&self) -> bool {
        self.state.acl_mode == AclMode::Off
            || self.principal.session().is_some_and(|session| session.is_broker())
            || self.security.is_super_user(&self.state, self.principal.name())
    }

    /// Adopts the newest users and ACLs, and returns whether they have changed.
    pub fn refresh(&mut self) -> bool {
        let earlier = std::mem::replace(&mut self.state, self.security.state());
        !Arc::ptr_eq(&earlier, &self.state)
    }

    /// Decides without a record, for filtering a list.
    pub fn allows(&self, access: Access<'_>) -> bool {
        self.state.acl_mode != AclMode::Enforce || self.has(access)
    }

    /// Like `allows`, for at least one resource whose name starts with `prefix`. The console hides what this rules out.
    pub fn allows_some(&self, operation: Operation, resource_type: ResourceType, prefix: &str) -> bool {
        self.state.acl_mode != AclMode::Enforce
            || self.is_unrestricted()
            || self.is_open(resource_type, prefix)
            || self.state.acls.allows_some(self.subject(), operation, resource_type, prefix)
    }

    /// Whether a response may name this topic, which need not exist.
    pub(crate) fn may_describe_topic(&self, name: &str) -> bool {
        self.allows(Access::topic(Operation::Describe, name))
    }

    /// Like `allows`, but the audit mode grants nothing.
    pub(crate) fn has(&self, access: Access<'_>) -> bool {
        self.missing(access).is_none()
    }

    /// Decides, and records a denial. In the audit mode it records what it would deny, and allows it.
    pub fn check(&self, access: Access<'_>) -> Result<(), Box<Denial>> {
        let Some((operation, (resource_type, name), decision)) = self.missing(access) else { return Ok(()) };
        let principal = self.principal.name().to_owned();
        let name = name.chars().take(NAME_CHARACTERS_MAX).collect();
        let is_explicit = decision.is_some();
        let token_hint = token_hint(self.subject(), is_explicit);
        let denial = Denial { principal, operation, resource_type, name, is_explicit, token_hint };
        let is_enforced = self.state.acl_mode == AclMode::Enforce;
        self.record(&denial, is_enforced);
        if is_enforced { Err(Box::new(denial)) } else { Ok(()) }
    }

    /// Returns the allowed ones of `operations` as Kafka's bit field.
    pub fn operation_bits(&self, operations: &[Operation], resource_type: ResourceType, name: &str) -> i32 {
        let allowed = operations
            .iter()
            .filter(|operation| self.allows(Access::Resource(**operation, resource_type, name)));
        allowed.map(|operation| 1 << operation.code()).sum()
    }

    pub(crate) fn subject(&self) -> Subject<'_> {
        Subject {
            principal: self.principal.name(),
            groups: self.principal.groups(),
            host: self.principal.address().map(|address| address.ip()),
        }
    }

    fn missing<'n>(&self, access: Access<'n>) -> Option<Missing<'n>> {
        if self.is_unrestricted() {
            return None;
        }
        let subject = self.subject();
        match access {
            Access::Authenticated => None,
            Access::Resource(operation, resource_type, name) => {
                let decision = self.state.acls.decide(subject, operation, resource_type, name);
                let is_allowed = decision == Some(Permission::Allow) || self.is_open(resource_type, name);
                (!is_allowed).then_some((operation, (resource_type, name), decision))
            }
            Access::CreateTopic(name) => self
                .missing(Access::cluster(Operation::Create))
                .and_then(|_| self.missing(Access::topic(Operation::Create, name))),
            Access::DeleteTopic(name) => self.missing(Access::cluster(Operation::Delete)).and_then(|_| {
                [Operation::Delete, Operation::Describe]
                    .into_iter()
                    .find_map(|operation| self.missing(Access::topic(operation, name)))
            }),
            Access::ProducerId => self
                .missing(Access::cluster(Operation::IdempotentWrite))
                // Only an ACL for all topics covers the empty name.
                .filter(|_| !self.is_open(ResourceType::Topic, ""))
                .filter(|_| !self.state.acls.allows_writing_any_topic(subject)),
            Access::SchemaSubject(operation, name) => self.missing_on_schema_subject(operation, name),
        }
    }

    fn missing_on_schema_subject<'n>(&self, operation: Operation, name: &'n str) -> Option<Missing<'n>> {
        let decide =
            |name: &str| self.state.acls.decide(self.subject(), operation, ResourceType::Topic, name);
        let topic = topic_of(name);
        let own_name = Some(name).filter(|name| !is_topic_name(name));
        let own_decision = own_name.and_then(decide);
        let decision = decide(topic).into_iter().chain(own_decision).min();
        let is_open = own_name.into_iter().chain([topic]).all(|name| self.is_open(ResourceType::Topic, name));
        let denied = if own_decision == Some(Permission::Deny) { name } else { topic };
        let is_allowed = decision == Some(Permission::Allow) || is_open;
        (!is_allowed).then_some((operation, (ResourceType::Topic, denied), decision))
    }

    fn is_open(&self, resource_type: ResourceType, name: &str) -> bool {
        self.security.0.options.allow_if_no_acl && !self.state.acls.covers(resource_type, name)
    }

    fn record(&self, denial: &Denial, is_enforced: bool) {
        let metrics = &self.security.0.metrics;
        let (counter, outcome) =
            if is_enforced { (&metrics.denials, "denied") } else { (&metrics.audited_denials, "would_deny") };
        counter.inc();
        if is_enforced {
            let Denial { principal, operation, resource_type, name, is_explicit, .. } = denial.clone();
            self.security.record_problem(
                &principal,
                ClientProblem::Denied { operation, resource_type, name, is_explicit },
            );
        }
        let resource = format!("{}:{}", denial.resource_type, denial.name);
        let entry =
            AuditEntry::of_principal(self.principal, denial.operation.name(), resource.clone(), outcome);
        if self.security.audit_log().record_summed(entry) {
            tracing::warn!(
                event = if is_enforced { "access_denied" } else { "access_would_be_denied" },
                principal = denial.principal,
                operation = denial.operation.name(),
                resource,
                client_address = self.principal.address().map(tracing::field::display),
                "{denial}"
            );
        }
    }
}

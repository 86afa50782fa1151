//! The ACLs that stop the producers of a source topic.

use crate::{
    error::LinkError,
    source::{Acls, Source},
};
use cairn_client::{Acl, Operation, Pattern, Permission, ResourceType};
use cairn_link_state::SourceKind;

const EVERYONE: &str = "User:*";

/// Returns the ACLs to add. An ACL that the operator has already made is not part of the fence, so `revert` keeps it.
///
/// With `allow.everyone.if.no.acl.found`, a Kafka topic's first ACL denies everything that no ACL allows. Kafka does not reveal
/// that setting, and without it an ACL for everyone would expose the topic, so the operator must decide.
pub(crate) fn plan(
    topic: &str,
    kind: SourceKind,
    source: &Acls,
    allows_reads: bool,
) -> Result<Vec<Acl>, LinkError> {
    if !source.is_enforced {
        return Err(LinkError::Unfenceable("it does not enforce ACLs".to_owned()));
    }
    let covers = |acl: &Acl| acl.pattern.resource_type == ResourceType::Topic && acl.pattern.covers(topic);
    let mut fence = Vec::new();
    if kind == SourceKind::Kafka && !source.acls.iter().any(covers) {
        if !allows_reads {
            return Err(LinkError::Unfenceable(format!(
                "{topic} has no ACL, so the fence could deny reads too; if the brokers set allow.everyone.if.no.acl.found, add \
                 --allow-reads, and otherwise first allow the link's user to read the topic"
            )));
        }
        let reads = [Operation::Read, Operation::DescribeConfigs];
        fence.extend(reads.map(|operation| Acl::allow(EVERYONE, operation, Pattern::topic(topic))));
    }
    fence.push(Acl::deny(EVERYONE, Operation::Write, Pattern::topic(topic)));
    fence.retain(|acl| !source.acls.contains(acl));
    Ok(fence)
}

/// Returns the ACLs that a command adds for a topic whose state has the fence `stored`, which may be incomplete on the source.
pub(crate) fn complete(
    topic: &str,
    kind: SourceKind,
    source: &Acls,
    stored: &[Acl],
    allows_reads: bool,
) -> Result<Vec<Acl>, LinkError> {
    if stored.is_empty() {
        return plan(topic, kind, source, allows_reads);
    }
    let denies = stored.iter().any(|acl| acl.permission == Permission::Deny);
    if source.is_enforced && denies && stored.iter().all(|acl| source.acls.contains(acl)) {
        return Ok(stored.to_vec());
    }
    let mut unfenced = source.clone();
    unfenced.acls.retain(|acl| !stored.contains(acl));
    plan(topic, kind, &unfenced, allows_reads)
}

/// Fails if the user could not raise or lift fences with these ACLs. All of them need the same permission.
pub(crate) async fn check_permission(source: &dyn Source, acls: &[Acl]) -> Result<(), LinkError> {
    let Some(acl) = acls.first() else { return Ok(()) };
    source.check_acl_change(acl).await.map_err(|error| match error {
        LinkError::Rejected { .. } => LinkError::blocked(
            format!("cannot change the ACLs of the fence: {error}"),
            "let the link's user alter the source cluster, and repeat the command",
        ),
        error => error,
    })
}

/// Adds the ACLs of fences. Reads are allowed before writes are denied, so consumers are never locked out.
pub(crate) async fn raise(source: &dyn Source, acls: &[Acl]) -> Result<(), LinkError> {
    source.add_acls(&with_permission(acls, Permission::Allow)).await?;
    source.add_acls(&with_permission(acls, Permission::Deny)).await
}

/// Removes them in the opposite order.
pub(crate) async fn lift(source: &dyn Source, acls: &[Acl]) -> Result<(), LinkError> {
    source.remove_acls(&with_permission(acls, Permission::Deny)).await?;
    source.remove_acls(&with_permission(acls, Permission::Allow)).await
}

fn with_permission(acls: &[Acl], permission: Permission) -> Vec<Acl> {
    acls.iter().filter(|acl| acl.permission == permission).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn acls(acls: &[Acl]) -> Acls {
        Acls { acls: acls.iter().cloned().collect(), unknown: Vec::new(), is_enforced: true }
    }

    #[test]
    fn kafka_topic_without_acls_is_opened_for_reads_only_on_request() {
        let sizes = |kind, source: &Acls| {
            [false, true]
                .map(|allows_reads| plan("orders", kind, source, allows_reads).ok().map(|fence| fence.len()))
        };
        let covered = acls(&[Acl::allow("User:a", Operation::Read, Pattern::topic("ord").prefixed())]);
        assert_eq!(sizes(SourceKind::Kafka, &acls(&[])), [None, Some(3)]);
        assert_eq!(sizes(SourceKind::Kafka, &covered), [Some(1), Some(1)]);
        assert_eq!(sizes(SourceKind::Cairn, &acls(&[])), [Some(1), Some(1)]);
        assert_eq!(sizes(SourceKind::Cairn, &Acls::default()), [None, None], "nothing enforces it");
    }

    #[test]
    fn operators_own_denial_is_not_part_of_the_fence() {
        let source = acls(&[Acl::deny(EVERYONE, Operation::Write, Pattern::topic("orders"))]);
        assert_eq!(plan("orders", SourceKind::Kafka, &source, false), Ok(Vec::new()));
    }
}

//! Rules for listeners that anyone can use, for certificates that expire soon, and for ACLs that match nothing or too much.

use crate::{
    finding::{Finding, FindingId, Severity, broker_list},
    snapshot::Snapshot,
};
use cairn_values::format::counted;
use std::collections::BTreeSet;

const DAY_SECONDS: i64 = 86_400;
const WARNING_DAYS: i64 = 30;
const CRITICAL_DAYS: i64 = 3;

fn distinct(ids: impl Iterator<Item = u32>) -> Vec<u32> {
    ids.collect::<BTreeSet<_>>().into_iter().collect()
}

pub(super) fn open_listeners(snapshot: &Snapshot) -> Vec<Finding> {
    let open = snapshot
        .reports()
        .flat_map(|report| report.open_listeners.iter().map(|listener| (report.broker_id, listener)));
    let brokers = distinct(open.clone().map(|(id, _)| id));
    if brokers.is_empty() {
        return Vec::new();
    }
    let finding = Finding::new(
        FindingId::OpenListener,
        format!("listeners of {} lack TLS or authentication", broker_list(&brokers)),
    )
    .brokers(brokers)
    .evidence(open.map(|(id, listener)| format!("broker {id}: {listener}")))
    .impact("anyone who can reach these addresses may be able to read, change or delete records")
    .remedy(
        "Secure the listeners as docs/operate/security.md describes, then remove --insecure.",
        "cairn security init --help",
    );
    vec![finding]
}

pub(super) fn expiring_certificates(snapshot: &Snapshot) -> Vec<Finding> {
    let all =
        snapshot.reports().flat_map(|report| report.certificates.iter().map(|file| (report.broker_id, file)));
    let expiring = all.filter(|(_, file)| file.expires_in_seconds < WARNING_DAYS * DAY_SECONDS);
    let Some(soonest) = expiring.clone().map(|(_, file)| file.expires_in_seconds).min() else {
        return Vec::new();
    };
    let brokers = distinct(expiring.clone().map(|(id, _)| id));
    let finding = Finding::new(
        FindingId::CertificateExpiring,
        format!("a certificate of {} {}", broker_list(&brokers), expiry(soonest)),
    )
    .severity(if soonest < CRITICAL_DAYS * DAY_SECONDS { Severity::Critical } else { Severity::Warning })
    .brokers(brokers)
    .evidence(
        expiring.map(|(id, file)| format!("broker {id}: {} {}", file.path, expiry(file.expires_in_seconds))),
    )
    .impact("once it has expired, clients or other brokers cannot open new connections")
    .remedy(
        "Run `cairn security renew` on the directory from `cairn security init`, or renew the files with their own issuer. Copy them to the brokers, which load them within 10 s, without a restart.",
        "cairn security renew --help",
    );
    vec![finding]
}

/// An ineffective denial is a warning. A client that an ineffective allowance locks out is reported as denied.
pub(super) fn unmatchable_acls(snapshot: &Snapshot) -> Vec<Finding> {
    let acls = &snapshot.unmatchable_acls;
    if acls.is_empty() {
        return Vec::new();
    }
    let (denials, allowances): (Vec<_>, Vec<_>) = acls.iter().partition(|found| found.is_denial);
    let (severity, impact) = match denials.is_empty() {
        true => (Severity::Info, "clients lack the access that these ACLs were meant to give"),
        false => (Severity::Warning, "clients keep the access that a denial was meant to take away"),
    };
    let lines = denials.iter().chain(&allowances).map(|found| format!("{}: {}", found.acl, found.problem));
    let summary = format!("{} can never match", counted(acls.len() as u64, "ACL"));
    let finding = Finding::new(FindingId::AclUnmatchable, summary)
        .severity(severity)
        .evidence(lines)
        .impact(impact)
        .remedy(
            "Create the intended ACLs, also in the tool that declared these. Then run `cairn acl delete --unmatchable`.",
            "cairn acl list --unmatchable",
        );
    vec![finding]
}

/// An ACL that only happens to cover the state topics, such as one for all topics, matters once the cluster has a link.
pub(super) fn wide_acls(snapshot: &Snapshot) -> Vec<Finding> {
    let has_links = !snapshot.links.is_empty() || !snapshot.unexamined_links.is_empty();
    let acls = snapshot.wide_acls.iter().filter(|acl| has_links || acl.pattern.name.starts_with("cairn-"));
    let lines: Vec<String> = acls.map(ToString::to_string).collect();
    if lines.is_empty() {
        return Vec::new();
    }
    let summary = format!(
        "the state of every link or mirror is writable through {}",
        counted(lines.len() as u64, "ACL")
    );
    let finding = Finding::new(FindingId::AclTooWide, summary)
        .evidence(lines)
        .impact("these principals can stop another user's link or mirror, or make it skip records or checks")
        .remedy(
            "Allow each link and mirror only its own cairn-link-NAME or cairn-mirror-NAME, and then delete these ACLs. Deny both prefixes to an application that must write all topics.",
            "cairn acl list",
        );
    vec![finding]
}

fn expiry(seconds: i64) -> String {
    match seconds {
        ..=0 => "has expired".into(),
        1..DAY_SECONDS => "expires within a day".into(),
        _ => format!("expires in {}", counted((seconds / DAY_SECONDS).unsigned_abs(), "day")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_access::{Acl, Operation, Pattern, Permission};
    use cairn_proto::v1::AclsResponse;

    #[test]
    fn write_access_to_all_state_topics_is_too_wide() {
        for (operation, pattern, expected) in [
            (Operation::Write, Pattern::topic("cairn-link-").prefixed(), [1, 1]),
            (Operation::All, Pattern::topic("cairn-mirror-").prefixed(), [1, 1]),
            (Operation::Write, Pattern::topic("*"), [0, 1]),
            (Operation::Read, Pattern::topic("cairn-link-").prefixed(), [0, 0]),
            (Operation::Write, Pattern::topic("cairn-link-old"), [0, 0]),
        ] {
            let acl = Acl::allow("User:a", operation, pattern);
            let mut snapshot = Snapshot::default();
            snapshot.add_acls(AclsResponse {
                acls: vec![acl.clone().into()],
                mode: "enforce".into(),
                ..Default::default()
            });
            let without_links = wide_acls(&snapshot).len();
            snapshot.unexamined_links.insert("old".into(), String::new());
            assert_eq!([without_links, wide_acls(&snapshot).len()], expected, "{acl}");
        }
    }

    #[test]
    fn unmatchable_denial_is_a_warning_unless_acls_are_off() {
        for (mode, permission, topic, expected) in [
            ("enforce", Permission::Deny, "pay*", Some(Severity::Warning)),
            ("audit", Permission::Allow, "pay*", Some(Severity::Info)),
            ("off", Permission::Deny, "pay*", None),
            ("enforce", Permission::Deny, "shop/money.proto", None),
        ] {
            let acls = vec![Acl::new(permission, "User:a", Operation::Read, Pattern::topic(topic)).into()];
            let mut snapshot = Snapshot::default();
            snapshot.add_acls(AclsResponse { acls, mode: mode.into(), ..Default::default() });
            let severity = unmatchable_acls(&snapshot).first().map(|finding| finding.severity);
            assert_eq!(severity, expected, "{permission} {topic} in the mode {mode}");
        }
    }
}

//! Rules for clients that are too old, or that are throttled, denied or rejected again and again.

use super::connections::is_exhaustion;
use crate::{
    finding::{Affected, EVIDENCE_MAX, Finding, FindingId},
    remedy::joined,
    snapshot::Snapshot,
};
use cairn_proto::v1::{ClientProblem, DeniedOperation, ExceededQuota, FailureCause};
use cairn_values::{
    format,
    text::{operand_with, shell_word},
};
use std::{cmp::Reverse, collections::BTreeMap};

/// A problem repeats if one broker saw it in this many seconds of the last minute. A mistyped command stays below that.
const SECONDS_MIN: u32 = 5;
/// A problem has ended after this many seconds without it.
const QUIET_SECONDS: u32 = 20;
/// Only the clients with the most frequent problems are reported.
const CLIENTS_MAX: usize = 10;

/// Every problem, with the broker that reported it.
fn problems(snapshot: &Snapshot) -> impl Iterator<Item = (u32, &ClientProblem)> {
    snapshot.health_reports().flat_map(|(id, health)| health.clients.iter().map(move |found| (id, found)))
}

/// Returns the reason if the client sent a request that needs an old record format.
fn outdated_request(problem: &ClientProblem) -> Option<&str> {
    problem.rejected.as_deref().filter(|_| problem.cause() == FailureCause::OldRecordFormat)
}

/// One request is enough, because no retry can succeed.
pub(super) fn outdated(snapshot: &Snapshot) -> Vec<Finding> {
    let mut clients: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (broker, problem) in problems(snapshot) {
        let Some(reason) = outdated_request(problem) else { continue };
        let age = format::duration(u64::from(problem.seconds_since_last.max(1)) * 1000);
        clients.entry(&problem.client).or_default().push(format!("on broker {broker}, {age} ago: {reason}"));
    }
    let finding = |(client, lines): (&str, Vec<String>)| {
        Finding::new(FindingId::ClientRejected, format!("{client} is too old"))
            .evidence(lines)
            .impact("the broker closes its connection, so the client cannot produce or cannot consume")
            .remedy(
                "Set the client's Kafka version to 0.11 or later, such as api_version in kafka-python or Version in Sarama, or upgrade its library. The warning ends ten minutes after its last such request.",
                "cairn doctor explain client-rejected",
            )
    };
    clients.into_iter().take(CLIENTS_MAX).map(finding).collect()
}

pub(super) fn repeated_problems(snapshot: &Snapshot) -> Vec<Finding> {
    let mut repeated: Vec<_> = problems(snapshot)
        .filter(|(_, found)| found.seconds >= SECONDS_MIN && found.seconds_since_last < QUIET_SECONDS)
        .filter(|(_, found)| outdated_request(found).is_none() && !is_exhaustion(found))
        .collect();
    // Throttling may be intended, so it must not displace the other problems.
    repeated.sort_by_key(|(_, found)| (found.throttled.is_some(), Reverse(found.seconds)));
    let mut clients: BTreeMap<(FindingId, &str), Vec<(Finding, String)>> = BTreeMap::new();
    for (broker, problem) in repeated {
        let Some((finding, event)) = describe(problem) else { continue };
        let key = (finding.id, problem.client.as_str());
        if clients.len() < CLIENTS_MAX || clients.contains_key(&key) {
            let line = format!("on broker {broker}, in {} of the last 60 seconds: {event}", problem.seconds);
            clients.entry(key).or_default().push((finding, line));
        }
    }
    clients.into_values().filter_map(merged).collect()
}

/// Merges one client's problems of one kind. The command covers exactly those that the evidence shows.
fn merged(problems: Vec<(Finding, String)>) -> Option<Finding> {
    let (findings, lines): (Vec<Finding>, Vec<String>) = problems.into_iter().unzip();
    let command = joined(findings.iter().take(EVIDENCE_MAX).map(|finding| finding.command.clone()));
    let first = findings.into_iter().next()?;
    Some(Finding { command, ..first }.evidence(lines))
}

/// Returns the finding without its evidence, and what happened.
fn describe(problem: &ClientProblem) -> Option<(Finding, String)> {
    let client = &problem.client;
    if let Some(quota) = &problem.throttled {
        let finding = Finding::new(FindingId::ClientThrottled, format!("a quota keeps throttling {client}"))
            .affecting(quota.user.iter().map(|user| Affected::Principal(format!("User:{user}"))))
            .impact("its requests are delayed, and may time out")
            .remedy("If the client should run faster, raise its quota.", raise_command(quota));
        return Some((finding, format!("it exceeded {}={}", quota.key, quota.value)));
    }
    if let Some(denied) = &problem.denied {
        let finding = Finding::new(FindingId::ClientDenied, format!("{client} keeps being denied access"))
            .affecting([Affected::Principal(client.clone())])
            .impact("these requests fail")
            .remedy(
                "Change the ACLs only if this principal should have the access. Otherwise stop the client.",
                allow_command(client, denied),
            );
        let DeniedOperation { operation, resource_type, resource_name, is_explicit } = denied;
        let cause = if *is_explicit { "an ACL denies" } else { "no ACL allows" };
        return Some((finding, format!("{cause} {operation} on {resource_type} {resource_name:?}")));
    }
    let finding = Finding::new(FindingId::ClientRejected, format!("{client} keeps being rejected"))
        .impact("the client cannot connect, or its records are not stored")
        .remedy(
            "Correct the client's credentials, requests or records, or raise the limit that the evidence names.",
            "cairn cluster events --since 10m",
        );
    Some((finding, problem.rejected.clone()?))
}

/// Doubles the quota of this client alone. A client may choose an id that the command would take for the default.
fn raise_command(quota: &ExceededQuota) -> String {
    let mut command = "cairn quota set".to_owned();
    for (flag, name) in [("user", &quota.user), ("client-id", &quota.client_id)] {
        match name.as_deref() {
            Some("" | "<default>") => return "cairn quota list".into(),
            Some(name) => command = format!("{command} --{flag}={}", shell_word(name)),
            None => {}
        }
    }
    format!("{command} {}={}", shell_word(&quota.key), quota.value * 2.0)
}

/// The client chose what to request, so the command never grants access to the cluster, to all names, or to everyone.
fn allow_command(principal: &str, denied: &DeniedOperation) -> String {
    let DeniedOperation { operation, resource_type, resource_name, is_explicit } = denied;
    let is_narrow = matches!(resource_type.as_str(), "topic" | "group" | "transactional-id")
        && !matches!(resource_name.as_str(), "" | "*")
        && !matches!(principal, "User:*" | "User:ANONYMOUS");
    if *is_explicit || !is_narrow {
        return "cairn acl list".into();
    }
    let options =
        format!("--operation {} --{resource_type}={}", shell_word(operation), shell_word(resource_name));
    format!("cairn acl allow {}", operand_with(principal, &options))
}

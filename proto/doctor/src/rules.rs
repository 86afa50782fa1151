//! Turns a [`Snapshot`] into findings. Every rule is a pure function. The rules for causes run first, the rules for the
//! quorum and the partitions then report only what no cause explains, and [`explains`] removes the remaining symptoms.

mod addresses;
mod backups;
mod brokers;
mod clients;
mod configuration;
mod connections;
mod disks;
mod functions;
mod groups;
mod links;
mod memory;
mod network;
mod order;
mod partitions;
mod queues;
mod quorum_flag;
mod restore;
mod saturation;
mod schemas;
mod sealers;
mod security;
mod tables;
mod tiering;
mod traffic;
mod transactions;
mod voters;

pub(crate) use network::slow_threshold_us;
pub use partitions::disrupts_replication;

use super::{
    finding::{Finding, FindingId, Severity},
    snapshot::Snapshot,
};
use std::{cmp::Reverse, collections::BTreeMap};

const RULES: &[fn(&Snapshot) -> Vec<Finding>] = &[
    brokers::down,
    brokers::crash_loops,
    brokers::demoted,
    brokers::other_problems,
    disks::conditions,
    disks::missing,
    connections::rejected_certificates,
    connections::exhausted,
    addresses::conflicts,
    voters::too_few,
    clients::outdated,
    clients::repeated_problems,
    memory::growing_state,
    disks::slow,
    disks::filling,
    saturation::saturated_disks,
    network::cut_links,
    network::client_addresses,
    network::slow_links,
    network::clock_skew,
    tiering::conditions,
    tiering::corrupt_objects,
    tiering::adoption,
    backups::stale,
    restore::pending,
    restore::other_backups,
    schemas::unavailable,
    transactions::long_running,
    functions::without_workers,
    functions::failing,
    functions::stopped,
    functions::lost_input,
    functions::failing_records,
    tables::blocked,
    tables::lost_input,
    tables::failing_records,
    tables::lagging,
    tables::retention_risks,
    groups::rebalance_storms,
    groups::stalled,
    groups::offsets_beyond_end,
    groups::gone,
    groups::slow,
    groups::retention_risks,
    queues::without_workers,
    queues::failing_records,
    queues::growing_dead_letters,
    queues::blocked_dead_letters,
    queues::dead_jobs,
    sealers::stopped,
    sealers::lagging,
    links::unfinished_cutovers,
    links::source_written,
    links::diverged,
    links::not_running,
    links::failing,
    links::lost_records,
    links::lagging,
    links::orphans,
    traffic::hot_partitions,
    traffic::drop,
    traffic::latency_rise,
    configuration::mixed_versions,
    configuration::differing_settings,
    configuration::retention_exceeds_disk,
    configuration::placement,
    quorum_flag::mismatch,
    security::expiring_certificates,
    security::open_listeners,
    security::unmatchable_acls,
    security::wide_acls,
];

/// Returns the root causes, the most important first.
pub fn diagnose(snapshot: &Snapshot) -> Vec<Finding> {
    if let Some(forming) = voters::forming(snapshot) {
        return vec![forming];
    }
    if snapshot.is_empty() {
        return vec![connections::no_response(snapshot)];
    }
    let mut all: Vec<Finding> = RULES.iter().flat_map(|rule| rule(snapshot)).collect();
    functions::adapt_group_findings(snapshot, &mut all);
    groups::mark_internal(&mut all);
    saturation::adapt_advice(&mut all);
    all.extend(partitions::quorum_lost(snapshot, &all));
    all.extend(partitions::unexplained(snapshot, &all));
    let mut findings = root_causes(&all);
    findings.sort_by_key(|finding| (Reverse(finding.severity), finding.id));
    order::defer_unsafe_advice(&mut findings);
    findings
}

/// Returns the findings that no other one explains. There may be thousands of groups, and a cause in one explains nothing outside it.
fn root_causes(all: &[Finding]) -> Vec<Finding> {
    let mut by_group: BTreeMap<Option<&String>, Vec<&Finding>> = BTreeMap::new();
    for finding in all {
        by_group.entry(finding.group.as_ref()).or_default().push(finding);
    }
    let general = by_group.remove(&None).unwrap_or_default();
    let is_root_cause = |finding: &&Finding| {
        let own = by_group.get(&finding.group.as_ref()).into_iter().flatten();
        !own.chain(&general).any(|cause| explains(cause, finding))
    };
    all.iter().filter(is_root_cause).cloned().collect()
}

/// Whether `symptom` is an expected consequence of `cause`.
fn explains(cause: &Finding, symptom: &Finding) -> bool {
    use FindingId as Id;
    let shares_broker = symptom.brokers.iter().any(|id| cause.brokers.contains(id));
    match (cause.id, symptom.id) {
        (Id::CrashLoop | Id::DiskFailed, Id::BrokerDown)
        | (Id::DiskFailed, Id::DiskFull)
        | (Id::DirectoryMissing, Id::BrokerDown | Id::BrokerProblem)
        | (Id::DirectoryMissing, Id::DiskFailed | Id::DiskFull | Id::DiskFilling | Id::DiskLow)
        | (Id::DiskFailed | Id::DiskFull, Id::DiskFilling | Id::DiskLow | Id::DiskSlow)
        | (Id::DiskFailed | Id::DiskFull | Id::DiskCorrupt | Id::ClockSkew, Id::BrokerProblem)
        | (Id::DiskFilling, Id::DiskLow) => shares_broker,
        // A limit that was reached earlier explains nothing now.
        (Id::ConnectionsExhausted, _) if cause.severity == Severity::Warning => false,
        // The warnings are about client addresses, and the critical findings about internal ones.
        (
            Id::AddressConflict | Id::ConnectionsExhausted | Id::CertificateRejected,
            Id::AddressUnreachable,
        ) if symptom.severity == Severity::Warning => shares_broker,
        (Id::CertificateRejected, Id::BrokerDown | Id::LinkDown | Id::AddressUnreachable) => {
            shares_broker && cause.severity == Severity::Critical
        }
        // A broker that runs and cannot reach the controller is fenced. Link findings name only running brokers.
        (Id::LinkDown, Id::BrokerDown) => symptom.brokers.iter().all(|id| cause.brokers.contains(id)),
        // A demotion can last for days, and does not slow the other brokers.
        (Id::BrokerDemoted, _) => symptom.id == Id::LatencyRise && symptom.brokers == cause.brokers,
        (
            Id::RebalanceStorm | Id::RetentionRisk,
            Id::ConsumerStalled | Id::ConsumerSlow | Id::ConsumerGone,
        )
        | (Id::RetentionRisk, Id::QueueWithoutWorkers)
        | (
            Id::SealerStopped | Id::SealerLagging,
            Id::ConsumerStalled | Id::ConsumerSlow | Id::ConsumerGone,
        )
        | (Id::DeadLettersBlocked | Id::DeadJobsFull, Id::DeadLettersGrowing) => cause.group == symptom.group,
        (Id::CrashLoop | Id::LinkDown, Id::RebalanceStorm)
        | (Id::QuorumLost | Id::PartitionsOffline, Id::LongTransaction)
        | (Id::QuorumLost | Id::PartitionsOffline | Id::LatencyRise, Id::TrafficDrop) => true,
        (_, Id::LatencyRise | Id::TrafficDrop) => partitions::disrupts_replication(cause),
        _ => false,
    }
}

#[cfg(test)]
mod tests;

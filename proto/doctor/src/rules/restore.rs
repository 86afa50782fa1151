//! Reports a restore that blocks the brokers' startup, and an unrestored backup in a new cluster's store.

use crate::{
    finding::{Finding, FindingId, Severity},
    snapshot::Snapshot,
};
use std::collections::BTreeSet;

/// The topics of Cairn's own tools, which start with a deployment and so do not show that a cluster is in use.
const TOOL_PREFIX: &str = "cairn-";

pub(super) fn pending(snapshot: &Snapshot) -> Vec<Finding> {
    let waiting: Vec<(u32, &String)> = snapshot
        .brokers
        .iter()
        .filter_map(|(id, broker)| Some((*id, broker.pending_restore.as_ref()?)))
        .collect();
    if waiting.is_empty() {
        return Vec::new();
    }
    let finding = Finding::new(FindingId::RestorePending, "brokers wait for the restore that restore-from names")
        .brokers(waiting.iter().map(|(id, _)| *id))
        .evidence(waiting.iter().map(|(id, state)| format!("broker {id}: {state}")))
        .impact("these brokers serve no client until the restore has finished")
        .remedy(
            "Wait while the restore is in progress. If it is blocked, follow the advice in the evidence; the brokers retry by themselves.",
            "cairn cluster health --wait 30m",
        );
    vec![finding]
}

pub(super) fn other_backups(snapshot: &Snapshot) -> Vec<Finding> {
    let backups = snapshot.brokers.values().filter_map(|broker| broker.backup.as_ref());
    let clusters: BTreeSet<&String> = backups.flat_map(|backup| &backup.other_backups).collect();
    if clusters.is_empty() {
        return Vec::new();
    }
    let is_users = |name: &str| !name.starts_with(TOOL_PREFIX) && !name.starts_with('_');
    let is_in_use = snapshot.reports().any(|report| report.topics.iter().any(|topic| is_users(&topic.name)));
    let finding = Finding::new(FindingId::BackupFound, "the remote store has a backup of another cluster, which is not running")
        .severity(if is_in_use { Severity::Info } else { Severity::Warning })
        .evidence(clusters.iter().map(|cluster| format!("no cluster was restored from {cluster}")))
        .impact("if these brokers have lost their disks, clients see a new, empty cluster instead of that one")
        .remedy(
            "To get that cluster back, start all brokers with empty data directories and --restore-from CLUSTER-ID. If it is unrelated, list its id in restore-ignore-clusters.",
            "cairn cluster restore",
        );
    vec![finding]
}

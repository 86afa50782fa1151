//! The effect of a cause on partitions and the quorum, and findings for the effects that no cause explains.

use crate::{
    finding::{EVIDENCE_MAX, Finding, FindingId, Severity, broker_list},
    remedy::{describe_topics, joined},
    snapshot::Snapshot,
};
use cairn_proto::v1::{DegradedPartition, ReplicaShortage, StatusResponse};
use cairn_values::format::counted;
use cairn_values::setting::{FOLLOWER_REPLICAS, LEADER_REPLICAS};
use cairn_values::text::operand_with;

/// Whether this cause can keep the replicas on its brokers out of sync.
pub fn disrupts_replication(cause: &Finding) -> bool {
    use FindingId as Id;
    match cause.id {
        Id::CrashLoop | Id::BrokerDown | Id::DiskFailed | Id::DiskFull | Id::DiskCorrupt => true,
        Id::DirectoryMissing | Id::LinkDown | Id::DiskSlow | Id::LinkSlow | Id::BrokerDemoted => true,
        // The warning is about a client address.
        Id::AddressUnreachable | Id::CertificateRejected => cause.severity == Severity::Critical,
        _ => false,
    }
}

pub(super) fn shortages(snapshot: &Snapshot) -> &[ReplicaShortage] {
    snapshot.newest_report().map_or(&[], |report| &report.shortages)
}

pub(super) fn voters(view: &StatusResponse) -> Vec<u32> {
    view.quorum.iter().flat_map(|quorum| &quorum.voters).map(|voter| voter.broker_id).collect()
}

fn count<'a>(shortages: impl IntoIterator<Item = &'a ReplicaShortage>) -> u64 {
    shortages.into_iter().map(|shortage| shortage.partitions).sum()
}

/// Describes the partitions that lack a replica because of `brokers`. Without a quorum, describes what fails in the whole cluster.
pub(super) fn impact_of(snapshot: &Snapshot, brokers: &[u32]) -> String {
    let effect = snapshot.effect();
    if effect.as_ref().is_some_and(|effect| effect.stale)
        || snapshot.view.as_ref().is_some_and(|view| view.controller < 0)
    {
        // The metadata cannot change, so it still lists dead brokers as leaders and in-sync replicas.
        let failures = match effect {
            Some(effect) => effect.summary,
            None => Some("writes fail wherever an in-sync replica is unreachable".into()),
        };
        let quorum = "the metadata quorum has no leader, so no partition can fail over";
        return failures.map_or_else(|| quorum.into(), |failures| format!("{failures}; {quorum}"));
    }
    let involves = |shortage: &&ReplicaShortage| {
        shortage.missing.iter().chain(&shortage.leader).any(|id| brokers.contains(id))
    };
    let is_missing = |shortage: &&ReplicaShortage| shortage.missing.iter().any(|id| brokers.contains(id));
    // A leader that others cannot reach loses its followers, but a disk or a process affects only its own replicas.
    let is_cut =
        snapshot.probes().any(|(_, probe)| brokers.contains(&probe.broker_id) && !probe.error.is_empty());
    let affected =
        || shortages(snapshot).iter().filter(|found| is_missing(found) || (is_cut && involves(found)));
    let offline = count(affected().filter(|shortage| shortage.leader.is_none()));
    let rejecting = count(affected().filter(|shortage| shortage.leader.is_some() && shortage.under_min_isr));
    let counts = [
        (offline, "without a leader"),
        (rejecting, "rejecting writes with acks=all"),
        (count(affected()) - offline - rejecting, "available with fewer replicas"),
    ];
    let listed = counts.into_iter().filter(|(partitions, _)| *partitions > 0);
    let mut parts: Vec<String> =
        listed.map(|(partitions, state)| format!("{} {state}", counted(partitions, "partition"))).collect();
    if parts.is_empty() {
        let held = snapshot.registered().iter().filter(|broker| brokers.contains(&broker.broker_id));
        parts.push(format!("{} affected", counted(held.map(|broker| broker.replicas).sum(), "replica")));
    }
    parts.join("; ")
}

/// Reports a quorum without a leader, unless the causes account for it.
pub(super) fn quorum_lost(snapshot: &Snapshot, causes: &[Finding]) -> Option<Finding> {
    let view = snapshot.view.as_ref().filter(|view| view.controller < 0)?;
    let voters = voters(view);
    let blamed = |ids: &[FindingId]| {
        let causes =
            causes.iter().filter(|cause| ids.contains(&cause.id) && cause.severity == Severity::Critical);
        voters.iter().filter(|voter| causes.clone().any(|cause| cause.brokers.contains(voter))).count()
    };
    let down = blamed(&[FindingId::BrokerDown]);
    // Until a broker reports the loss, the voters are only electing a successor.
    let is_explained = down > 0 && (down * 2 >= voters.len() || view.quorum_loss.is_none());
    if is_explained || blamed(&[FindingId::LinkDown, FindingId::AddressUnreachable]) > 0 {
        return None;
    }
    let (reason, advice) = view.quorum_loss.as_ref().map_or(
        (
            "no voter reports that it leads",
            "An election takes a few seconds. If this persists, check the voters' logs.",
        ),
        |loss| (loss.reason.as_str(), loss.advice.as_str()),
    );
    let failures = snapshot.effect().and_then(|effect| effect.summary);
    let failures = failures.as_deref().unwrap_or("partitions whose replicas all run keep working");
    Some(
        Finding::new(FindingId::QuorumLost, "the metadata quorum has no leader")
            .evidence([reason.to_owned()])
            .impact(format!("{failures}; no partition can fail over and no topic can change"))
            .remedy(advice, "cairn cluster status"),
    )
}

/// Reports the offline and degraded partitions whose brokers no cause names.
pub(super) fn unexplained(snapshot: &Snapshot, causes: &[Finding]) -> Vec<Finding> {
    let blamed: Vec<u32> = causes
        .iter()
        .filter(|cause| disrupts_replication(cause))
        .flat_map(|cause| cause.brokers.clone())
        .collect();
    let is_explained = |shortage: &ReplicaShortage| match shortage.leader {
        None => shortage.missing.iter().any(|id| blamed.contains(id)),
        Some(leader) => blamed.contains(&leader) || shortage.missing.iter().all(|id| blamed.contains(id)),
    };
    let listed = snapshot.view.iter().flat_map(|view| &view.degraded);
    let waiting: Vec<_> = listed.filter(|found| found.waits_for_store).collect();
    let is_waiting =
        |name: &String| waiting.iter().any(|found| *name == format!("{}/{}", found.topic, found.partition));
    let (offline, degraded): (Vec<_>, Vec<_>) = shortages(snapshot)
        .iter()
        .filter(|shortage| !is_explained(shortage))
        .filter(|shortage| waiting.is_empty() || !shortage.examples.iter().all(is_waiting))
        .partition(|shortage| shortage.leader.is_none());
    let (lost, degraded): (Vec<_>, Vec<_>) =
        degraded.into_iter().partition(|shortage| has_leader_without_log(snapshot, shortage));
    let degraded = degraded_finding(&degraded).map(|finding| with_throttle_remedy(snapshot, finding));
    let mut findings: Vec<Finding> =
        offline_finding(&offline).into_iter().chain(lost_finding(&lost)).chain(degraded).collect();
    findings.extend(waiting_finding(&waiting));
    if findings.is_empty() && blamed.is_empty() {
        findings.extend(snapshot.view.as_ref().and_then(from_status));
    }
    findings
}

fn describe(shortage: &&ReplicaShortage) -> String {
    let partitions = counted(shortage.partitions, "partition");
    let examples = shortage.examples.join(", ");
    format!(
        "{partitions} without an in-sync replica on {}, such as {examples}",
        broker_list(&shortage.missing)
    )
}

/// The topics of the partitions that `shortages` give as examples.
fn example_topics<'a>(shortages: &[&'a ReplicaShortage]) -> Vec<&'a str> {
    let examples = shortages.iter().copied().flat_map(|shortage| &shortage.examples);
    examples.filter_map(|name| Some(name.rsplit_once('/')?.0)).collect()
}

/// The command that describes the topics that the evidence for `shortages` names.
fn describe_command(shortages: &[&ReplicaShortage]) -> String {
    let topics = example_topics(shortages.get(..EVIDENCE_MAX).unwrap_or(shortages));
    describe_topics(if topics.is_empty() { vec!["TOPIC"] } else { topics })
}

fn offline_finding(offline: &[&ReplicaShortage]) -> Option<Finding> {
    if offline.is_empty() {
        return None;
    }
    let summary = format!("no leader for {}", counted(count(offline.iter().copied()), "partition"));
    Some(
        Finding::new(FindingId::PartitionsOffline, summary)
            .affecting_topics(example_topics(offline))
            .evidence(offline.iter().map(describe))
            .impact("these partitions can neither be written nor read")
            .remedy(
                "No running replica is known to have all acknowledged records. The topic's description says which replica to start or elect.",
                describe_command(offline),
            ),
    )
}

fn waiting_finding(waiting: &[&DegradedPartition]) -> Option<Finding> {
    let first = waiting.first()?;
    Some(
        Finding::new(
            FindingId::PartitionsOffline,
            "partitions are unavailable, because their leaders wait for the remote store",
        )
        .affecting_topics(waiting.iter().map(|found| found.topic.as_str()))
        .evidence(
            waiting.iter().map(|found| format!("{}/{}: {}", found.topic, found.partition, found.reason)),
        )
        .impact("these partitions can neither be written nor read")
        .remedy(&first.advice, "cairn tier status"),
    )
}

/// An unusable replica leads only as a last resort. If its broker reports no disk fault, the replica has no log.
fn has_leader_without_log(snapshot: &Snapshot, shortage: &ReplicaShortage) -> bool {
    shortage.leader.is_some_and(|leader| {
        shortage.missing.contains(&leader) && snapshot.reports().any(|report| report.broker_id == leader)
    })
}

fn lost_finding(lost: &[&ReplicaShortage]) -> Option<Finding> {
    if lost.is_empty() {
        return None;
    }
    let summary = format!("no usable replica for {}", counted(count(lost.iter().copied()), "partition"));
    Some(
        Finding::new(FindingId::PartitionsOffline, summary)
            .affecting_topics(example_topics(lost))
            .evidence(lost.iter().map(describe))
            .impact("these partitions can neither be written nor read")
            .remedy(
                "Their leader cannot use its log. Restore its data directory or a backup. If the records are lost, restart each partition empty: see \"Several disks\" in docs/operate/operations.md.",
                describe_command(lost),
            ),
    )
}

fn degraded_finding(degraded: &[&ReplicaShortage]) -> Option<Finding> {
    if degraded.is_empty() {
        return None;
    }
    let summary =
        format!("replicas are out of sync in {}", counted(count(degraded.iter().copied()), "partition"));
    let (severity, impact) = match count(degraded.iter().copied().filter(|shortage| shortage.under_min_isr)) {
        0 => (Severity::Warning, "these partitions tolerate fewer failures".to_owned()),
        rejecting => (
            Severity::Critical,
            format!("{} rejecting writes with acks=all", counted(rejecting, "partition")),
        ),
    };
    Some(
        Finding::new(FindingId::PartitionsDegraded, summary)
            .severity(severity)
            .brokers(degraded.iter().flat_map(|shortage| shortage.missing.clone()))
            .affecting_topics(example_topics(degraded))
            .evidence(degraded.iter().map(describe))
            .impact(impact)
            .remedy(
                "Replicas catch up by themselves after a restart. If they do not, check the load on their brokers, --catch-up-bytes-per-second and any replication throttle.",
                describe_command(degraded),
            ),
    )
}

/// Replaces the advice to wait if a throttle pauses a copy, which only the text in the status reveals.
fn with_throttle_remedy(snapshot: &Snapshot, finding: Finding) -> Finding {
    let degraded = snapshot.view.iter().flat_map(|view| &view.degraded);
    let paused: Vec<_> = degraded.filter(|found| found.advice.contains(LEADER_REPLICAS)).collect();
    let Some(first) = paused.first() else { return finding };
    let options = format!("--config {LEADER_REPLICAS}= --config {FOLLOWER_REPLICAS}=");
    let commands =
        paused.iter().map(|found| format!("cairn topic alter {}", operand_with(&found.topic, &options)));
    finding.remedy(&first.advice, joined(commands))
}

/// Reports what only the status shows: a blocked drain, a topic with too few replicas, or any degraded partition in a
/// cluster whose brokers send no reports.
fn from_status(view: &StatusResponse) -> Option<Finding> {
    let first = view.degraded.first()?;
    let (id, state, partitions, impact) = match view.partitions_without_leader {
        0 => (
            FindingId::PartitionsDegraded,
            "degraded",
            view.degraded_partitions,
            "these partitions tolerate fewer failures",
        ),
        offline => (
            FindingId::PartitionsOffline,
            "without a leader",
            offline,
            "these partitions can neither be written nor read",
        ),
    };
    let finding = Finding::new(id, format!("{} {state}", counted(partitions, "partition")))
        .affecting_topics(view.degraded.iter().map(|found| found.topic.as_str()))
        .evidence(
            view.degraded
                .iter()
                .map(|found| format!("{}/{}: {}", found.topic, found.partition, found.reason)),
        )
        .impact(impact)
        .remedy(
            &first.advice,
            describe_topics(view.degraded.iter().take(EVIDENCE_MAX).map(|found| found.topic.as_str())),
        );
    Some(if view.partitions_under_min_isr > 0 { finding.severity(Severity::Critical) } else { finding })
}

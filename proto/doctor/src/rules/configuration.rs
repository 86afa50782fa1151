//! Rules for how the cluster is set up: versions, broker settings, retention and replica placement.

use crate::{
    finding::{EVIDENCE_MAX, Finding, FindingId, Severity, broker_list},
    remedy::{FIX_ADVICE, Fix, command_line, describe_topics, fixes_for, joined},
    series::{float, whole},
    snapshot::Snapshot,
};
use cairn_proto::v1::{BrokerReport, LocalRetention, TopicReport};
use cairn_values::format::{self, counted};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

/// Prefixes of the keys that identify a broker or its process, and so are expected to differ.
const INDIVIDUAL_KEYS: &[&str] = &[
    "advertise-",
    "audit-log",
    "broker-id",
    "data-dir",
    "extra-data-dirs",
    "feature-level-max",
    "insecure",
    "internal-tls-",
    "listen-",
    "listeners",
    "log-format",
    "log-level",
    "quorum",
    "rack",
    "remote-store",
    "security-dir",
    "stop-with-stdin",
    "tls-",
];
/// Prefixes of the keys that fit a broker to its machine. Clients see no difference between brokers.
const TUNING_KEYS: &[&str] = &[
    "append-lanes",
    "async-threads",
    "blocking-threads-max",
    "cache-bypass",
    "catch-up-",
    "checkpoint-",
    "cold-reads-max",
    "compaction-",
    "connection-memory-",
    "connections-max",
    "index-",
    "journal-",
    "remote-cache-bytes",
    "remote-upload-bytes-per-second",
    "request-memory-",
    "reserve-bytes",
    "scrub-",
    "segment-open-max",
    "state-memory-",
];
/// A broker's mean traffic predicts the size of a topic only after this uptime.
const RATE_UPTIME_MS_MIN: u64 = 3_600_000;

/// Groups brokers by a value, with the largest group first.
fn by_value<T: Ord>(values: impl Iterator<Item = (u32, T)>) -> Vec<(T, Vec<u32>)> {
    let mut groups: BTreeMap<T, Vec<u32>> = BTreeMap::new();
    values.for_each(|(id, value)| groups.entry(value).or_default().push(id));
    let mut groups: Vec<_> = groups.into_iter().collect();
    groups.sort_by_key(|(_, brokers)| Reverse(brokers.len()));
    groups
}

/// The brokers outside the largest group.
fn minority<T>(groups: &[(T, Vec<u32>)]) -> impl Iterator<Item = u32> {
    groups.iter().skip(1).flat_map(|(_, brokers)| brokers.iter().copied())
}

pub(super) fn mixed_versions(snapshot: &Snapshot) -> Vec<Finding> {
    let statuses = snapshot.brokers.values().filter_map(|broker| broker.status.as_ref());
    // A version that knows only level 1 reports 0.
    let versions = by_value(
        statuses.map(|own| (own.broker_id, (own.version.as_str(), own.feature_level_supported.max(1)))),
    );
    if versions.len() < 2 {
        return Vec::new();
    }
    let describe = |((version, level), brokers): &((&str, u32), Vec<u32>)| {
        format!("{}: version {version}, up to feature level {level}", broker_list(brokers))
    };
    vec![
        Finding::new(FindingId::MixedVersions, "the brokers run different versions")
            .brokers(minority(&versions))
            .evidence(versions.iter().map(describe))
            .impact("features of the newer version stay unavailable")
            .remedy(
                "Finish the rolling upgrade, or roll it back (docs/operate/upgrades.md).",
                "cairn cluster status",
            ),
    ]
}

/// Reports one warning for the keys that change a broker's behaviour, and one note for the tuning keys.
pub(super) fn differing_settings(snapshot: &Snapshot) -> Vec<Finding> {
    let has_prefix = |key: &str, prefixes: &[&str]| prefixes.iter().any(|prefix| key.starts_with(prefix));
    let keys: BTreeSet<&str> =
        snapshot.reports().flat_map(|report| report.settings.keys()).map(String::as_str).collect();
    let values = |key| {
        (
            key,
            by_value(
                snapshot.reports().filter_map(|report| Some((report.broker_id, report.settings.get(key)?))),
            ),
        )
    };
    let compared = keys.into_iter().filter(|key| !has_prefix(key, INDIVIDUAL_KEYS)).map(values);
    let (tuning, behaviour): (Vec<_>, Vec<_>) =
        compared.filter(|(_, groups)| groups.len() > 1).partition(|(key, _)| has_prefix(key, TUNING_KEYS));
    let kinds = [
        (
            behaviour,
            Severity::Warning,
            "a request's result or a failover's timing depends on which broker handles it",
        ),
        (tuning, Severity::Info, "the brokers may perform differently"),
    ];
    let mut findings = Vec::new();
    for (differing, severity, impact) in kinds {
        let summary = match differing.as_slice() {
            [] => continue,
            [(key, _)] => format!("the setting {key} differs between brokers"),
            several => format!("{} settings differ between brokers", several.len()),
        };
        let lines = differing.iter().map(|(key, groups)| {
            let values: Vec<String> = groups
                .iter()
                .map(|(value, brokers)| format!("{value} on {}", broker_list(brokers)))
                .collect();
            format!("{key} is {}", values.join(", and "))
        });
        findings.push(
            Finding::new(FindingId::SettingsDiffer, summary)
                .severity(severity)
                .brokers(differing.iter().flat_map(|(_, groups)| minority(groups)))
                .evidence(lines)
                .impact(impact)
                .remedy(
                    "Give all brokers the same value, and restart them one at a time. Run the command after each restart.",
                    "cairn cluster health --wait 10m",
                ),
        );
    }
    findings
}

/// The size to which retention lets one replica grow, or `None` if nothing predicts it.
fn retained_bytes(
    topic: &TopicReport,
    local: Option<&LocalRetention>,
    bytes_per_ms: Option<f64>,
) -> Option<u64> {
    let (retention_ms, retention_bytes) =
        local.map_or((topic.retention_ms, topic.retention_bytes), |local| (local.ms, local.bytes));
    // Compaction keeps the size below what the traffic predicts.
    let by_age = bytes_per_ms.zip(retention_ms).filter(|_| !topic.compacted);
    let by_age =
        by_age.map(|(rate, age_ms)| whole(rate * float(age_ms) / f64::from(topic.partitions.max(1))));
    by_age.into_iter().chain(retention_bytes).min()
}

pub(super) fn retention_exceeds_disk(snapshot: &Snapshot) -> Vec<Finding> {
    let mut rates: BTreeMap<&str, f64> = BTreeMap::new();
    if snapshot.has_all_reports() && snapshot.reports().all(|report| report.uptime_ms >= RATE_UPTIME_MS_MIN) {
        for report in snapshot.reports() {
            for topic in &report.topics {
                *rates.entry(&topic.name).or_default() +=
                    float(topic.produced_bytes) / float(report.uptime_ms);
            }
        }
    }
    let local =
        |topic: &str| snapshot.health_reports().find_map(|(_, health)| health.local_retention.get(topic));
    let excess = |report: &BrokerReport| {
        let disk = report.disk.as_ref()?;
        let size = |topic: &TopicReport| {
            let bytes = retained_bytes(topic, local(&topic.name), rates.get(topic.name.as_str()).copied())?;
            Some((bytes.saturating_mul(topic.local_replicas.into()), topic.name.clone()))
        };
        let sizes: Vec<(u64, String)> = report.topics.iter().filter_map(size).collect();
        let needed = sizes.iter().fold(0, |sum: u64, (bytes, _)| sum.saturating_add(*bytes));
        let capacity = disk.log_bytes + disk.free_bytes;
        let (largest, topic) = sizes.into_iter().max().filter(|_| needed > capacity)?;
        let [needed, capacity, largest] = [needed, capacity, largest].map(format::bytes);
        let id = report.broker_id;
        Some((
            id,
            format!(
                "broker {id} has room for {capacity} and must retain {needed}, of which {largest} is topic {topic}"
            ),
            topic,
        ))
    };
    let excesses: Vec<(u32, String, String)> = snapshot.reports().filter_map(excess).collect();
    let Some((_, _, topic)) = excesses.first() else { return Vec::new() };
    let scope = if local(topic).is_some() { "local." } else { "" };
    let brokers: Vec<u32> = excesses.iter().map(|(id, ..)| *id).collect();
    vec![
        Finding::new(
            FindingId::RetentionExceedsDisk,
            format!("retention allows more data than fits on {}", broker_list(&brokers)),
        )
        .brokers(brokers)
        .topic(topic)
        .evidence(excesses.iter().map(|(_, line, _)| line.clone()))
        .impact("the disk fills before retention deletes anything")
        .remedy(
            format!("Lower {scope}retention.bytes, which applies to each partition, or {scope}retention.ms, or add disk space."),
            describe_topics(excesses.iter().map(|(_, _, topic)| topic.as_str())),
        ),
    ]
}

/// Reports partitions that one broker or one rack can take down, although the cluster has several brokers.
pub(super) fn placement(snapshot: &Snapshot) -> Vec<Finding> {
    let brokers = snapshot.registered().iter().filter(|broker| !broker.draining).count();
    let Some(report) = snapshot.newest_report().filter(|_| brokers > 1) else { return Vec::new() };
    let finding = |id, state: &str, advice: &str, count: fn(&TopicReport) -> u32| {
        let topics: Vec<&TopicReport> = report.topics.iter().filter(|topic| count(topic) > 0).collect();
        let partitions = counted(topics.iter().map(|topic| u64::from(count(topic))).sum(), "partition");
        let lines = topics.iter().map(|topic| {
            format!(
                "topic {}: {} of {}",
                topic.name,
                count(topic),
                counted(topic.partitions.into(), "partition")
            )
        });
        let first = topics.first()?;
        let finding = Finding::new(id, format!("{partitions} with {state}"))
            .affecting_topics(topics.iter().map(|topic| topic.name.as_str()))
            .evidence(lines);
        let finding = with_fixes(finding, advice, &topics, &fixes_for(snapshot, id));
        Some(if topics.len() == 1 { finding.topic(&first.name) } else { finding })
    };
    let single_replica =
        finding(FindingId::SingleReplica, "only one replica", "Add replicas to each topic.", |topic| {
            topic.single_replica_partitions
        });
    let single_replica = single_replica.map(|finding| {
        finding
            .impact("a restart of one broker interrupts them, and the loss of one disk loses their records")
    });
    let single_rack = finding(
        FindingId::SingleRack,
        "all replicas in one rack",
        "Check each broker's --rack. Once brokers run in several racks, let the cluster place each topic again.",
        |topic| topic.single_rack_partitions,
    );
    let single_rack = single_rack.map(|finding| finding.impact("the failure of that rack interrupts them"));
    single_replica.into_iter().chain(single_rack).collect()
}

/// Adds the remedy. Its command makes the fixes, and describes the `topics` that have none.
fn with_fixes(finding: Finding, advice: &str, topics: &[&TopicReport], fixes: &[Fix]) -> Finding {
    let fixed: BTreeSet<&str> = fixes
        .iter()
        .filter_map(|fix| match fix {
            Fix::Reassign { topic, .. } => Some(topic.as_str()),
            Fix::AddVoter(_) => None,
        })
        .collect();
    let others: Vec<&str> =
        topics.iter().map(|topic| topic.name.as_str()).filter(|name| !fixed.contains(name)).collect();
    let describe = describe_topics(others.iter().copied().take(EVIDENCE_MAX));
    match command_line(fixes) {
        None => finding.remedy(advice, describe),
        Some(command) if others.is_empty() => finding.remedy(format!("{advice} {FIX_ADVICE}"), command),
        Some(command) => {
            let skipped = counted(others.len() as u64, "topic");
            let advice = format!(
                "{advice} {FIX_ADVICE} Like the command, it skips {skipped} in which some partitions have several replicas: reassign the other partitions with --partition."
            );
            finding.remedy(advice, joined([command, describe]))
        }
    }
}

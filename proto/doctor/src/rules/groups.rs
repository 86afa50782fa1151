//! Rules for consumer groups: rebalance storms, consumers that are stalled, slow or gone, offsets beyond a log's end, and unread records that retention is about to delete.

use super::{
    queues,
    traffic::{RecentTraffic, recent_traffic},
    transactions::blocked_partitions,
};
use crate::{
    finding::{Affected, Finding, FindingId},
    group_role::GroupRole,
    series::float,
    snapshot::Snapshot,
};
use cairn_proto::v1::{GroupPartitionReport, GroupPresence, GroupReport, TopicReport};
use cairn_values::format::{self, counted};
use cairn_values::text::operand;
use std::collections::{BTreeMap, BTreeSet};

/// A storm has this many 5 s intervals with a rebalance in the last minute.
const STORM_PER_MINUTE: usize = 5;
/// A slower storm has this many in the last ten minutes, and one in the last two.
const STORM_PER_TEN_MINUTES: usize = 12;
/// At least as long as the traffic window, so that the unread records are known to be older than that window.
pub(super) const STALLED_MS_MIN: u64 = 45_000;
/// A group without members is reported between these times. Before, its consumers may be restarting; after, it counts as unused.
const GONE_MS: std::ops::Range<u64> = 30_000..86_400_000;
/// A consumer is slow if it reads less than this share of what producers write.
const SLOW_SHARE: f64 = 0.8;
/// Unread records are at risk when they have used this share of the topic's retention.
pub(super) const RETENTION_SHARE: f64 = 0.8;

pub(super) fn groups(snapshot: &Snapshot) -> impl Iterator<Item = &GroupReport> {
    snapshot.reports().flat_map(|report| &report.groups)
}

fn describe_command(group: &GroupReport) -> String {
    format!("cairn group describe {}", operand(&group.name))
}

pub(super) fn unread(lag: &GroupPartitionReport) -> u64 {
    u64::try_from(lag.high_watermark.saturating_sub(lag.committed.max(lag.log_start))).unwrap_or(0)
}

pub(super) fn produced_recently(traffic: &RecentTraffic<'_>, lag: &GroupPartitionReport) -> u64 {
    traffic
        .get(lag.topic.as_str())
        .and_then(|topic| topic.get(&lag.partition))
        .map_or(0, |found| found.records)
}

pub(super) fn rebalance_storms(snapshot: &Snapshot) -> Vec<Finding> {
    let finding = |group: &GroupReport| {
        let within = |age_ms: u64| group.rebalance_ages_ms.iter().filter(|age| **age <= age_ms).count();
        let minute = within(60_000);
        let total = group.rebalance_ages_ms.len();
        (minute >= STORM_PER_MINUTE || (total >= STORM_PER_TEN_MINUTES && within(120_000) > 0)).then(|| {
            Finding::new(FindingId::RebalanceStorm, format!("group {:?} keeps rebalancing", group.name))
                .group(&group.name)
                .evidence([format!("it rebalanced at least {minute} times in the last minute and {total} times in ten minutes")])
                .impact("its consumers pause at each rebalance and may process records twice")
                .remedy(
                    "Find the member that keeps leaving: it is restarting, or exceeds its session timeout or max.poll.interval.ms.",
                    "cairn cluster events --since 10m",
                )
        })
    };
    groups(snapshot).filter_map(finding).collect()
}

/// Whether a lack of progress is the consumers' own. They cannot commit while their partition of the offsets topic rejects writes.
pub(super) fn can_judge_progress(snapshot: &Snapshot) -> bool {
    let is_outage = snapshot.view.as_ref().is_some_and(|view| view.partitions_under_min_isr > 0)
        || snapshot.effect().is_some_and(|effect| effect.unwritable_partitions > 0);
    !is_outage && snapshot.has_all_reports()
}

pub(super) fn presences(snapshot: &Snapshot) -> impl Iterator<Item = &GroupPresence> {
    snapshot.health_reports().flat_map(|(_, health)| &health.groups)
}

/// Returns a test for whether a partition waits for a member that works on its other partitions.
fn queued(snapshot: &Snapshot) -> impl Fn(&GroupReport, &GroupPartitionReport) -> bool {
    let mut all: BTreeMap<&str, BTreeSet<&String>> = BTreeMap::new();
    for group in presences(snapshot) {
        all.entry(&group.name).or_default().extend(&group.queued_partitions);
    }
    move |group, lag| {
        all.get(group.name.as_str())
            .is_some_and(|names| names.contains(&format!("{}/{}", lag.topic, lag.partition)))
    }
}

/// Adds the group, its progress in `partitions`, and the number of records that wait there.
pub(super) fn with_progress(
    finding: Finding,
    group: &GroupReport,
    partitions: &[&GroupPartitionReport],
    traffic: &RecentTraffic<'_>,
) -> Finding {
    let describe = |lag: &&GroupPartitionReport| {
        let records = counted(unread(lag), "unread record");
        let produced = produced_recently(traffic, lag);
        let consumed = lag.consumed.unwrap_or(0);
        format!(
            "{}/{} has {records}; in the last 30 to 45 s it received {produced}, and the group read {consumed}",
            lag.topic, lag.partition
        )
    };
    let waiting = counted(partitions.iter().map(|lag| unread(lag)).sum(), "record");
    finding.group(&group.name).evidence(partitions.iter().map(describe)).impact(format!("{waiting} waiting"))
}

/// Advises to delete an unused group, unless one of Cairn's tools owns it.
fn advice_without_consumers(group: &GroupReport, advice: &str) -> String {
    let advice = match GroupRole::of(&group.name) {
        None => return format!("{advice} Delete the group if it is no longer used."),
        Some(GroupRole::FunctionRedrives) => "Run `cairn function redrive`, or raise the topic's retention.",
        Some(_) => advice,
    };
    advice.to_owned()
}

/// Says in each finding about an internal group what the group is for.
pub(super) fn mark_internal(findings: &mut [Finding]) {
    use FindingId as Id;
    for finding in findings {
        if matches!(
            finding.id,
            Id::ConsumerGone
                | Id::ConsumerSlow
                | Id::ConsumerStalled
                | Id::RebalanceStorm
                | Id::RetentionRisk
        ) && let Some(role) = finding.group.as_deref().and_then(GroupRole::of)
        {
            finding.evidence.push(format!(
                "the group is internal and stores {role}; without it, {}",
                role.deletion_cost()
            ));
        }
    }
}

pub(super) fn gone(snapshot: &Snapshot) -> Vec<Finding> {
    let traffic = recent_traffic(snapshot);
    // Consumers that assign partitions to themselves are never members, so their groups have no age.
    let ages: BTreeMap<&String, u64> =
        presences(snapshot).filter_map(|group| Some((&group.name, group.last_member_age_ms?))).collect();
    let is_growing = |lag: &&GroupPartitionReport| {
        lag.consumed == Some(0) && unread(lag) > 0 && produced_recently(&traffic, lag) > 0
    };
    let finding = |group: &GroupReport| {
        let age = ages.get(&group.name).copied().filter(|age| group.members == 0 && GONE_MS.contains(age))?;
        let growing: Vec<_> = group.lagging.iter().filter(is_growing).collect();
        // A redrive is a member only while it runs, and new letters wait for the next one.
        let is_redrive = GroupRole::of(&group.name) == Some(GroupRole::FunctionRedrives);
        (!growing.is_empty() && !is_redrive).then(|| {
            let finding = Finding::new(
                FindingId::ConsumerGone,
                format!("group {:?} has no consumers, and its lag grows", group.name),
            )
            .evidence([format!("a member was last seen {} ago", format::duration(age))])
            .remedy(
                advice_without_consumers(
                    group,
                    "Start its consumers; they continue at the committed offsets.",
                ),
                describe_command(group),
            );
            with_progress(finding, group, &growing, &traffic)
        })
    };
    groups(snapshot).filter_map(finding).collect()
}

pub(super) fn slow(snapshot: &Snapshot) -> Vec<Finding> {
    if !can_judge_progress(snapshot) {
        return Vec::new();
    }
    let traffic = recent_traffic(snapshot);
    let blocked = blocked_partitions(snapshot);
    let is_queued = queued(snapshot);
    let finding = |group: &GroupReport| {
        let is_slow = |lag: &&GroupPartitionReport| {
            let produced = produced_recently(&traffic, lag);
            let falls_behind =
                lag.consumed.is_some_and(|read| read > 0 && float(read) < float(produced) * SLOW_SHARE);
            (falls_behind || (lag.stalled_ms >= STALLED_MS_MIN && is_queued(group, lag)))
                && unread(lag) > produced
                && !blocked.contains(&(lag.topic.as_str(), lag.partition))
        };
        let slow: Vec<_> = group.lagging.iter().filter(is_slow).collect();
        (group.members > 0 && !slow.is_empty()).then(|| {
            let summary = format!(
                "group {:?} is consuming, but too slowly for {}",
                group.name,
                counted(slow.len() as u64, "partition")
            );
            let finding = Finding::new(FindingId::ConsumerSlow, summary).remedy(
                "Add consumers, up to one per partition, or shorten the work on each record.",
                describe_command(group),
            );
            with_progress(finding, group, &slow, &traffic)
        })
    };
    groups(snapshot).filter_map(finding).collect()
}

fn position(lag: &GroupPartitionReport) -> Affected {
    Affected::Position { topic: lag.topic.clone(), partition: lag.partition, offset: lag.committed }
}

pub(super) fn stalled(snapshot: &Snapshot) -> Vec<Finding> {
    if !can_judge_progress(snapshot) {
        return Vec::new();
    }
    let traffic = recent_traffic(snapshot);
    let is_queued = queued(snapshot);
    // A long transaction is reported as the cause instead.
    let blocked = blocked_partitions(snapshot);
    // An idle consumer also leaves its offset unchanged, so records that arrived a moment ago do not count.
    let is_stalled = |lag: &&GroupPartitionReport| {
        lag.stalled_ms >= STALLED_MS_MIN
            && unread(lag) > produced_recently(&traffic, lag)
            && !blocked.contains(&(lag.topic.as_str(), lag.partition))
    };
    let finding = |group: &GroupReport| {
        let stalled: Vec<_> =
            group.lagging.iter().filter(is_stalled).filter(|lag| !is_queued(group, lag)).collect();
        let describe = |lag: &&GroupPartitionReport| {
            let age = format::duration(lag.stalled_ms);
            let records = counted(unread(lag), "unread record");
            format!(
                "{}/{} has been at offset {} for {age}, with {records}",
                lag.topic, lag.partition, lag.committed
            )
        };
        (group.members > 0 && !stalled.is_empty()).then(|| {
            let summary = format!("group {:?} has stopped consuming {}", group.name, counted(stalled.len() as u64, "partition"));
            Finding::new(FindingId::ConsumerStalled, summary)
                .group(&group.name)
                .affecting(stalled.iter().map(|lag| position(lag)))
                .evidence(stalled.iter().map(describe))
                .impact(format!("{} waiting", counted(stalled.iter().map(|lag| unread(lag)).sum(), "record")))
                .remedy(
                    "Its members send heartbeats but do not commit. Check whether the application is blocked or fails on the record at that offset.",
                    describe_command(group),
                )
        })
    };
    groups(snapshot).filter_map(finding).collect()
}

pub(super) fn offsets_beyond_end(snapshot: &Snapshot) -> Vec<Finding> {
    let finding = |group: &GroupReport| {
        let beyond: Vec<_> = group.lagging.iter().filter(|lag| lag.committed > lag.high_watermark).collect();
        let describe = |lag: &&GroupPartitionReport| {
            format!(
                "{}/{} ends at {}, and the committed offset is {}",
                lag.topic, lag.partition, lag.high_watermark, lag.committed
            )
        };
        (!beyond.is_empty()).then(|| {
            let partitions = counted(beyond.len() as u64, "partition");
            let summary = format!("group {:?} has committed beyond the end of {partitions}", group.name);
            Finding::new(FindingId::OffsetBeyondEnd, summary)
                .group(&group.name)
                .evidence(beyond.iter().map(describe))
                .impact("the group can skip the records that arrive below these offsets")
                .remedy(
                    "Stop its consumers, and set the right offsets with `cairn group reset-offsets`.",
                    describe_command(group),
                )
        })
    };
    groups(snapshot).filter_map(finding).collect()
}

pub(super) fn retention_risks(snapshot: &Snapshot) -> Vec<Finding> {
    let traffic = recent_traffic(snapshot);
    // The topics' settings, with the traffic of all brokers.
    let mut topics: BTreeMap<&str, (&TopicReport, u64, u64)> = BTreeMap::new();
    for topic in snapshot.reports().flat_map(|report| &report.topics) {
        let (_, bytes, records) = topics.entry(&topic.name).or_insert((topic, 0, 0));
        *bytes += topic.produced_bytes;
        *records += topic.produced_records;
    }
    let risk = |lag: &GroupPartitionReport| {
        let (topic, bytes, records) = topics.get(lag.topic.as_str())?;
        // A group that reads faster than producers write is moving away from the oldest records.
        if lag.consumed? > produced_recently(&traffic, lag) {
            return None;
        }
        let reason = retention_risk(lag, topic, float(*bytes) / float((*records).max(1)))?;
        Some(format!("{}/{}: {reason}", lag.topic, lag.partition))
    };
    let finding = |group: &GroupReport| {
        let risks: Vec<String> = group.lagging.iter().filter_map(risk).collect();
        (!risks.is_empty()).then(|| {
            Finding::new(
                FindingId::RetentionRisk,
                format!("group {:?} is about to lose unread records to retention", group.name),
            )
            .group(&group.name)
            .impact(format!("the group will skip records in {}", counted(risks.len() as u64, "partition")))
            .evidence(risks)
            .evidence([format!("it has {} and is not catching up", counted(group.members.into(), "member"))])
            .remedy(
                advice_without_consumers(
                    group,
                    "Raise the topic's retention, then start, fix or add consumers.",
                ),
                describe_command(group),
            )
        })
    };
    let queues = queues::as_groups(snapshot);
    let mut all: Vec<&GroupReport> = groups(snapshot).chain(&queues).collect();
    // Every abandoned group gets this finding, and a summary lists only the first few. A group can commit without members.
    all.sort_by_cached_key(|group| {
        (group.members == 0, group.lagging.iter().all(|lag| lag.consumed.unwrap_or(0) == 0))
    });
    all.into_iter().filter_map(finding).collect()
}

/// Explains why retention is close to the unread records. `record_bytes` is the mean size of the topic's records.
fn retention_risk(lag: &GroupPartitionReport, topic: &TopicReport, record_bytes: f64) -> Option<String> {
    if topic.retention_ms.is_none() && topic.retention_bytes.is_none() {
        return None;
    }
    // A leader that does not report the arrival expires records by their timestamps.
    let age_ms = lag.oldest_unread_stored_ms.or(lag.oldest_unread_age_ms);
    let by_age = age_ms.zip(topic.retention_ms).and_then(|(age, limit)| {
        let [age_text, limit_text] = [age, limit].map(format::duration);
        (float(age) >= float(limit) * RETENTION_SHARE)
            .then(|| format!("the oldest unread record is {age_text} old, and retention.ms is {limit_text}"))
    });
    let by_size = topic.retention_bytes.and_then(|limit| {
        let share = float(unread(lag)) * record_bytes / float(limit.max(1));
        (share >= RETENTION_SHARE).then(|| {
            format!(
                "the unread records take about {:.0}% of retention.bytes ({})",
                share * 100.0,
                format::bytes(limit)
            )
        })
    });
    let deleted = u64::try_from(lag.log_start.saturating_sub(lag.committed)).ok().filter(|count| *count > 0);
    let loss = deleted.map(|count| format!("; {} already deleted", counted(count, "unread record")));
    Some(by_age.or(by_size)? + &loss.unwrap_or_default())
}

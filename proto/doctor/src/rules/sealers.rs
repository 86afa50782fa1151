//! Rules for sealers that have stopped or lag. A sealer is the only member of the group `cairn-seal.TOPIC.ID`, and commits the
//! offsets that it has sealed.

use super::{
    groups::{
        STALLED_MS_MIN, can_judge_progress, groups, presences, produced_recently, unread, with_progress,
    },
    traffic::recent_traffic,
    transactions::blocked_partitions,
};
use crate::{
    finding::{Finding, FindingId},
    snapshot::Snapshot,
};
use cairn_proto::v1::{GroupPartitionReport, GroupReport};
use cairn_values::{
    format::{self, counted},
    text::operand,
};
use std::collections::BTreeMap;

/// Three samples of the coordinator. The sealer's session has expired before that.
const STOPPED_MS_MIN: u64 = 15_000;

/// Returns the topic if `group` belongs to a sealer.
fn sealed_topic(group: &str) -> Option<&str> {
    let (topic, id) = group.strip_prefix("cairn-seal.")?.rsplit_once('.')?;
    (id.len() == 8 && id.bytes().all(|byte| byte.is_ascii_hexdigit())).then_some(topic)
}

pub(super) fn stopped(snapshot: &Snapshot) -> Vec<Finding> {
    // A former coordinator may still report an older age.
    let mut ages: BTreeMap<&str, u64> = BTreeMap::new();
    for (name, age) in presences(snapshot).filter_map(|group| Some((&*group.name, group.last_member_age_ms?)))
    {
        ages.entry(name).and_modify(|known| *known = age.min(*known)).or_insert(age);
    }
    let finding = |(name, age): (&str, u64)| {
        let topic = sealed_topic(name).filter(|_| age >= STOPPED_MS_MIN)?;
        let report = groups(snapshot).find(|group| group.name == name);
        if report.is_some_and(|group| group.members > 0) {
            return None;
        }
        let unsealed = report.into_iter().flat_map(|group| &group.lagging).map(unread).sum();
        let advice = format!(
            "Start `cairn seal run` again with the same key and directory. If the sealer is retired, run `cairn group delete {}`.",
            operand(name)
        );
        let finding =
            Finding::new(FindingId::SealerStopped, format!("the sealer of topic {topic:?} has stopped"))
                .topic(topic)
                .group(name)
                .evidence([format!("its group {name:?} last had a member {} ago", format::duration(age))])
                .impact(format!(
                    "new records can be changed without a trace; {} not sealed so far",
                    counted(unsealed, "offset")
                ));
        Some(finding.remedy(advice, format!("cairn group describe {}", operand(name))))
    };
    ages.into_iter().filter_map(finding).collect()
}

pub(super) fn lagging(snapshot: &Snapshot) -> Vec<Finding> {
    if !can_judge_progress(snapshot) {
        return Vec::new();
    }
    // A long transaction is reported as the cause instead.
    let traffic = recent_traffic(snapshot);
    let blocked = blocked_partitions(snapshot);
    // If more records wait than arrived during the traffic window, the first of them is older than that window.
    let is_lagging = |lag: &&GroupPartitionReport| {
        (lag.consumed.is_some() || lag.stalled_ms >= STALLED_MS_MIN)
            && unread(lag) > produced_recently(&traffic, lag)
            && !blocked.contains(&(lag.topic.as_str(), lag.partition))
    };
    let finding = |group: &GroupReport| {
        let topic = sealed_topic(&group.name).filter(|_| group.members > 0)?;
        let partitions: Vec<_> = group.lagging.iter().filter(is_lagging).collect();
        (!partitions.is_empty()).then(|| {
            let summary = format!("the sealer of topic {topic:?} lags in {}", counted(partitions.len() as u64, "partition"));
            let finding = Finding::new(FindingId::SealerLagging, summary).topic(topic).remedy(
                "Read the sealer's output for the cause, such as a full evidence disk. Until a record is sealed, it can be changed without a trace.",
                format!("cairn group describe {}", operand(&group.name)),
            );
            with_progress(finding, group, &partitions, &traffic)
        })
    };
    groups(snapshot).filter_map(finding).collect()
}

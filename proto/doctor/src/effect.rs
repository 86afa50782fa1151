//! States which reads and writes fail now. Every report starts with this, before any cause.

use crate::snapshot::Snapshot;
use cairn_proto::v1::Availability;
use cairn_values::format::counted;
use serde::Serialize;
use std::cmp::Reverse;

const TOPICS_NAMED_MAX: usize = 3;
/// Users know the internal topics by what depends on them.
const INTERNAL_TOPICS: [(&str, &str); 3] = [
    ("__consumer_offsets", "consumer groups"),
    ("__transaction_state", "transactions"),
    (cairn_proto::schemas::TOPIC, "the schema registry"),
];

/// The effect of all faults on clients.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Effect {
    /// One line, or `None` if every partition works.
    pub summary: Option<String>,
    /// Partitions in which writes with `acks=all` fail.
    pub unwritable_partitions: u64,
    /// Partitions without a leader that responds.
    pub unreadable_partitions: u64,
    /// Whether the observing broker reaches no quorum, so that its metadata is only the last known state.
    pub stale: bool,
}

impl Effect {
    /// Sums up one broker's observation.
    pub fn of(observed: &Availability) -> Self {
        let unwritable: u64 = observed.outages.iter().map(|topic| topic.unwritable.len() as u64).sum();
        let unreadable: u64 = observed.outages.iter().map(|topic| topic.unreadable.len() as u64).sum();
        let summary = (unwritable > 0).then(|| {
            let reads = if unreadable > 0 { format!(", and reads in {unreadable}") } else { String::new() };
            let all = counted(observed.partitions, "partition");
            // A leader that is cut off serves its records, but does not look up offsets.
            let is_cut_off = observed.is_stale && unreadable < unwritable;
            let lookups = if is_cut_off { "; new consumers may fail in all of them" } else { "" };
            format!("writes fail in {unwritable} of {all}{reads} (affected: {}){lookups}", affected(observed))
        });
        Self {
            summary,
            unwritable_partitions: unwritable,
            unreadable_partitions: unreadable,
            stale: observed.is_stale,
        }
    }
}

fn affected(observed: &Availability) -> String {
    let names = || observed.outages.iter().map(|outage| outage.topic.as_str());
    let mut topics = names().filter(|name| INTERNAL_TOPICS.iter().all(|(internal, _)| internal != name));
    let mut parts: Vec<String> = topics.by_ref().take(TOPICS_NAMED_MAX).map(str::to_owned).collect();
    parts
        .extend(Some(topics.count() as u64).filter(|more| *more > 0).map(|more| counted(more, "more topic")));
    let internal = INTERNAL_TOPICS.into_iter().filter(|(internal, _)| names().any(|name| name == *internal));
    parts.extend(internal.map(|(_, users)| users.to_owned()));
    parts.join(", ")
}

impl Snapshot {
    /// The effect on clients, or `None` if no broker has observed it. An isolated broker sees everything fail, so the one with the
    /// quorum, the newest metadata and the most peers decides.
    pub fn effect(&self) -> Option<Effect> {
        let observations = self.brokers.values().filter_map(|broker| {
            let index = broker.report.as_ref().map(|report| report.metadata_index);
            Some((broker.health.as_ref()?.availability.as_ref()?, index))
        });
        let best = observations.max_by_key(|(found, index)| {
            // Among equals, a broker that reports more knows of a fault in its own replicas.
            let failing: usize = found.outages.iter().map(|topic| topic.unwritable.len()).sum();
            (!found.is_stale, *index, Reverse(found.unreachable_brokers.len()), failing)
        });
        best.map(|(found, _)| Effect::of(found)).or_else(|| {
            let view = self.view.as_ref().filter(|view| view.is_waiting)?;
            let is_restoring = self.brokers.values().any(|broker| broker.pending_restore.is_some());
            let cause = if is_restoring { "a restore" } else { "the quorum" };
            Some(Effect {
                summary: Some(format!(
                    "reads and writes fail: every broker that responds is waiting for {cause}"
                )),
                unwritable_partitions: view.partitions,
                unreadable_partitions: view.partitions,
                stale: true,
            })
        })
    }
}

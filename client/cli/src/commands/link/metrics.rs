//! Reports a link's progress as Prometheus metrics.

use crate::support::metrics_server::{self, Labels};
use axum::Router;
use cairn_link::{Snapshot, Status};
use cairn_link_state::Activity;
use prometheus_client::{
    metrics::{
        counter::{ConstCounter, Counter},
        family::Family,
        gauge::{ConstGauge, Gauge},
    },
    registry::Registry,
};
use std::time::Duration;

pub(super) fn routes(status: Status) -> Router {
    metrics_server::routes(move || registry(&status.snapshot()))
}

fn registry(snapshot: &Snapshot) -> Registry {
    let mut registry = Registry::with_prefix("cairn_link");
    let totals = &snapshot.totals;
    for (name, help, count) in [
        ("records", "Imported records, including aborted ones", totals.records),
        ("bytes", "Size of the imported batches, as the source stores them", totals.bytes),
        ("losses", "Reported ranges of deleted records or expired tombstones", totals.losses),
        ("retries", "Failures that the link retried", totals.retries),
    ] {
        registry.register(name, help, ConstCounter::new(count));
    }
    for (name, help, time_ms) in [
        ("caught_up", "All records that the source had at this time have been copied", snapshot.caught_up_ms),
        ("groups_synced", "Time of the last copy of all groups' offsets", snapshot.groups_synced_ms),
    ] {
        // Zero until the first time, so that an alert on the age also fires for a link that never gets there.
        let seconds = Duration::from_millis(time_ms).as_secs_f64();
        registry.register(format!("{name}_timestamp_seconds"), help, ConstGauge::new(seconds));
    }
    let lag = Family::<Labels, Gauge>::default();
    for (topic, partitions) in &snapshot.lag {
        for (partition, offsets) in partitions.iter().enumerate() {
            let labels = vec![("topic", topic.clone()), ("partition", partition.to_string())];
            lag.get_or_create(&labels).set(i64::try_from(*offsets).unwrap_or(i64::MAX));
        }
    }
    registry.register("lag_offsets", "Source offsets that were not yet copied at the last refresh", lag);
    register_failures(&mut registry, snapshot);
    registry
}

fn register_failures(registry: &mut Registry, snapshot: &Snapshot) {
    let losses = Family::<Labels, Counter>::default();
    for (topic, count) in &snapshot.topic_losses {
        losses.get_or_create(&vec![("topic", topic.clone())]).inc_by(*count);
    }
    registry.register("topic_losses", "Reported losses of each topic", losses);
    let topics = Family::<Labels, Gauge>::default();
    let groups = Family::<Labels, Gauge>::default();
    let written = Family::<Labels, Gauge>::default();
    for problem in snapshot.problems.values().filter(|problem| !problem.name.is_empty()) {
        let (family, label) = match problem.activity {
            Activity::SourceWritten => (&written, "topic"),
            Activity::CopyGroup => (&groups, "group"),
            _ => (&topics, "topic"),
        };
        family.get_or_create(&vec![(label, problem.name.clone())]).set(1);
    }
    registry.register("topic_failing", "1 while this topic fails or is stopped", topics);
    registry.register("group_failing", "1 while the link retries this group", groups);
    registry.register(
        "source_written",
        "1 while the source of this promoted topic has later records",
        written,
    );
    let problems = i64::try_from(snapshot.problems.len()).unwrap_or(i64::MAX);
    registry.register("problems", "Current failures of any kind", ConstGauge::new(problems));
}

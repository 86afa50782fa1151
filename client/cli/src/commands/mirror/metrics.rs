//! Reports a mirror's progress as Prometheus metrics.

use crate::support::metrics_server::{self, Labels};
use axum::Router;
use cairn_mirror::{Activity, Snapshot, Status};
use prometheus_client::{
    metrics::{
        counter::{ConstCounter, Counter},
        family::Family,
        gauge::{ConstGauge, Gauge},
    },
    registry::Registry,
};

pub(super) fn routes(status: Status) -> Router {
    metrics_server::routes(move || registry(&status.snapshot()))
}

fn registry(snapshot: &Snapshot) -> Registry {
    let mut registry = Registry::with_prefix("cairn_mirror");
    let totals = &snapshot.totals;
    for (name, help, count) in [
        ("records", "Records copied in committed transactions", totals.records),
        ("bytes", "Size of the copied records before compression", totals.bytes),
        ("returned_records", "Records not copied because they came from the target", totals.returned_records),
        ("losses", "Reported ranges of deleted, corrupt or truncated records", totals.losses),
        ("retries", "Failures that the mirror retried", totals.retries),
    ] {
        registry.register(name, help, ConstCounter::new(count));
    }
    for (name, help, time) in [
        ("caught_up", "All records that the source had at this time have been copied", snapshot.caught_up_at),
        ("committed", "Time of the last commit on the target", snapshot.committed_at),
        ("groups_synced", "Time of the last translation of all groups' offsets", snapshot.groups_synced_at),
    ] {
        // Zero until the first time, so that an alert on the age also fires for a mirror that never gets there.
        let seconds = time.unwrap_or_default().as_secs_f64();
        registry.register(format!("{name}_timestamp_seconds"), help, ConstGauge::new(seconds));
    }
    let lag = Family::<Labels, Gauge>::default();
    for entry in &snapshot.lag {
        let labels = vec![("topic", entry.topic.to_string()), ("partition", entry.partition.to_string())];
        lag.get_or_create(&labels).set(entry.offsets);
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
    for problem in &snapshot.problems {
        let (family, label) = if problem.activity == Activity::TranslateGroup {
            (&groups, "group")
        } else {
            (&topics, "topic")
        };
        family.get_or_create(&vec![(label, problem.name.clone())]).set(1);
    }
    registry.register("topic_failing", "1 while the mirror retries this topic", topics);
    registry.register("group_failing", "1 while the mirror retries this group", groups);
}

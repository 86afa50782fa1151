//! The canary's metrics and its HTTP routes.

use super::probe::Latencies;
use crate::support::metrics_server::{self, Labels};
use axum::{Router, extract::State, http::StatusCode, routing::get};
use prometheus_client::{
    metrics::{counter::Counter, family::Family, gauge::Gauge, histogram::Histogram},
    registry::{Registry, Unit},
};
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

/// Upper bounds in seconds. The latency SLO depends on the bound 0.25.
const BUCKETS: [f64; 13] = [0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];

type Histograms = Family<Labels, Histogram, fn() -> Histogram>;

/// All metrics of one canary.
#[derive(Debug)]
pub(super) struct Metrics {
    probes: Family<Labels, Counter>,
    produce: Histograms,
    end_to_end: Histograms,
    leads: Family<Labels, Gauge>,
    has_succeeded: AtomicBool,
}

fn broker_labels(broker: Option<u32>) -> Labels {
    vec![("broker", broker.map_or_else(|| "unknown".into(), |id| id.to_string()))]
}

fn result_labels(broker: Option<u32>, succeeded: bool) -> Labels {
    let mut labels = broker_labels(broker);
    labels.push(("result", if succeeded { "success" } else { "failure" }.into()));
    labels
}

impl Metrics {
    pub(super) fn new() -> Self {
        let histograms = || Histograms::new_with_constructor(|| Histogram::new(BUCKETS));
        Self {
            probes: Family::default(),
            produce: histograms(),
            end_to_end: histograms(),
            leads: Family::default(),
            has_succeeded: AtomicBool::new(false),
        }
    }

    fn registry(&self) -> Registry {
        let Self { probes, produce, end_to_end, leads, .. } = self;
        let mut registry = Registry::with_prefix("cairn_canary");
        registry.register("probes", "Finished probes of a broker's partition, by result", probes.clone());
        let help = "Time from sending a successful probe to its acknowledgement";
        registry.register_with_unit("produce_latency", help, Unit::Seconds, produce.clone());
        let help = "Time from sending a successful probe to consuming it";
        registry.register_with_unit("end_to_end_latency", help, Unit::Seconds, end_to_end.clone());
        registry.register("broker_leads", "Whether the broker leads its canary partition", leads.clone());
        registry
    }

    /// Creates a broker's series at zero, so that `rate()` sees the first failure.
    pub(super) fn add_broker(&self, broker: u32) {
        for succeeded in [true, false] {
            drop(self.probes.get_or_create(&result_labels(Some(broker), succeeded)));
        }
        for histograms in [&self.produce, &self.end_to_end] {
            drop(histograms.get_or_create(&broker_labels(Some(broker))));
        }
    }

    /// Counts a finished probe. A failed probe has no latencies.
    pub(super) fn record(&self, broker: Option<u32>, latencies: Option<Latencies>) {
        self.probes.get_or_create(&result_labels(broker, latencies.is_some())).inc();
        if let Some(Latencies { produce, end_to_end }) = latencies {
            self.has_succeeded.store(true, Ordering::Relaxed);
            let labels = broker_labels(broker);
            self.produce.get_or_create(&labels).observe(produce.as_secs_f64());
            self.end_to_end.get_or_create(&labels).observe(end_to_end.as_secs_f64());
        }
    }

    pub(super) fn set_leads(&self, broker: u32, leads: bool) {
        self.leads.get_or_create(&broker_labels(Some(broker))).set(leads.into());
    }

    /// Removes the gauge of a broker that is being drained or has left the cluster.
    pub(super) fn remove_leads(&self, broker: u32) {
        self.leads.remove(&broker_labels(Some(broker)));
    }
}

/// Returns `/metrics` and `/readyz`.
pub(super) fn routes(metrics: Arc<Metrics>) -> Router {
    let readiness = get(readiness).with_state(Arc::clone(&metrics));
    metrics_server::routes(move || metrics.registry()).route("/readyz", readiness)
}

/// The canary stays ready during an outage, so that no supervisor restarts it while it counts the failures.
async fn readiness(State(metrics): State<Arc<Metrics>>) -> StatusCode {
    if metrics.has_succeeded.load(Ordering::Relaxed) {
        StatusCode::OK
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    }
}

//! Request counts, errors and latency for each API of the client listeners. A listener looks up the meters of its data
//! path once. Counting a successful request then takes only relaxed atomic additions.

use cairn_base::histogram::{Distribution, Histogram};
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

/// The counters of one API of one listener.
#[derive(Debug, Default)]
pub struct ApiMeter {
    durations: Histogram,
    untimed: AtomicU64,
    errors: Mutex<BTreeMap<&'static str, u64>>,
}

impl ApiMeter {
    /// Counts a request that took `duration`, and its error if it had one.
    pub fn record(&self, duration: Duration, error: Option<&'static str>) {
        self.durations.record(duration);
        self.count_error(error);
    }

    /// Counts a response that the broker pushed without a request, so that it has no duration.
    pub fn record_push(&self, error: Option<&'static str>) {
        self.untimed.fetch_add(1, Ordering::Relaxed);
        self.count_error(error);
    }

    fn count_error(&self, error: Option<&'static str>) {
        if let Some(error) = error {
            *self.errors.lock().entry(error).or_default() += 1;
        }
    }
}

/// The totals of one [`ApiMeter`].
#[derive(Debug)]
pub struct ApiTotals {
    pub(super) listener: &'static str,
    pub(super) api: String,
    pub(super) requests: u64,
    pub(super) durations: Distribution,
    pub(super) errors: BTreeMap<&'static str, u64>,
}

/// The meters of one listener, by API name.
#[derive(Debug)]
pub struct ListenerMeters {
    listener: &'static str,
    pub produce: Arc<ApiMeter>,
    pub fetch: Arc<ApiMeter>,
    by_api: Mutex<BTreeMap<String, Arc<ApiMeter>>>,
}

impl ListenerMeters {
    fn new(listener: &'static str) -> Self {
        let produce = Arc::<ApiMeter>::default();
        let fetch = Arc::<ApiMeter>::default();
        let by_api = [("Produce".into(), Arc::clone(&produce)), ("Fetch".into(), Arc::clone(&fetch))];
        Self { listener, produce, fetch, by_api: Mutex::new(by_api.into()) }
    }

    /// Returns the meter of an API. Meters are never removed, so `api` must be an API that the listener serves, and not
    /// an unchecked name from a client.
    pub fn meter(&self, api: &str) -> Arc<ApiMeter> {
        let mut by_api = self.by_api.lock();
        by_api.get(api).cloned().unwrap_or_else(|| Arc::clone(by_api.entry(api.to_owned()).or_default()))
    }

    fn totals(&self) -> Vec<ApiTotals> {
        let read = |(api, meter): (&String, &Arc<ApiMeter>)| {
            let durations = meter.durations.read();
            let requests = durations.count + meter.untimed.load(Ordering::Relaxed);
            let errors = meter.errors.lock().clone();
            ApiTotals { listener: self.listener, api: api.clone(), requests, durations, errors }
        };
        let is_shown =
            |totals: &ApiTotals| totals.requests > 0 || ["Produce", "Fetch"].contains(&&*totals.api);
        self.by_api.lock().iter().map(read).filter(is_shown).collect()
    }
}

/// The meters of both client listeners.
#[derive(Debug)]
pub struct RequestMeters {
    /// By gRPC method.
    pub grpc: ListenerMeters,
    /// By Kafka API.
    pub kafka: ListenerMeters,
}

impl Default for RequestMeters {
    fn default() -> Self {
        Self { grpc: ListenerMeters::new("grpc"), kafka: ListenerMeters::new("kafka") }
    }
}

impl RequestMeters {
    /// Returns the totals of `Produce`, `Fetch` and every other API that has been called.
    pub fn totals(&self) -> Vec<ApiTotals> {
        self.grpc.totals().into_iter().chain(self.kafka.totals()).collect()
    }

    /// Returns the durations of the produce requests on both listeners. Takes no lock.
    pub fn produce_durations(&self) -> Distribution {
        self.grpc.produce.durations.read().merged(self.kafka.produce.durations.read())
    }
}

//! Counts the requests of the Kafka listener by API. `Produce` is counted where its response is built.

use super::handlers::{SERVED, SERVED_EXTENDED};
use cairn_proto::kafka::Frame;
use cairn_service::Broker;
use cairn_telemetry::metrics::ApiMeter;
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// The meters of the served APIs, indexed by API key.
#[derive(Debug)]
pub(super) struct ApiMeters(Vec<Option<Arc<ApiMeter>>>);

impl ApiMeters {
    pub(super) fn new(broker: &Broker) -> Self {
        let original = SERVED.iter().map(|api| (api.number(), api.name()));
        let names: BTreeMap<i16, &str> =
            original.chain(SERVED_EXTENDED.iter().map(|api| (api.number(), api.name()))).collect();
        let meter = |number| Some(broker.reports().requests().kafka.meter(names.get(&number)?));
        Self((0..=names.keys().copied().max().unwrap_or(0)).map(meter).collect())
    }

    /// Counts a request. `response` is `None` if the broker closes the connection instead of responding.
    pub(super) fn record(&self, api: i16, duration: Duration, response: Option<&Frame>) {
        let error = match response {
            Some(frame) => frame.first_error().map(|code| code.name().unwrap_or("UNKNOWN")),
            None => Some("CONNECTION_CLOSED"),
        };
        if let Some(Some(meter)) = usize::try_from(api).ok().and_then(|index| self.0.get(index)) {
            meter.record(duration, error);
        }
    }
}

//! Counts the requests of the Kafka listener by API. `Produce` is counted where its response is built.

use cairn_proto::kafka::{ApiKey, Frame};
use cairn_service::Broker;
use cairn_telemetry::metrics::ApiMeter;
use std::{sync::Arc, time::Duration};

/// The meters of the served APIs, indexed by API key.
#[derive(Debug)]
pub(super) struct ApiMeters(Vec<Option<Arc<ApiMeter>>>);

impl ApiMeters {
    pub(super) fn new(broker: &Broker) -> Self {
        let meter =
            |number| Some(broker.reports().requests().kafka.meter(ApiKey::from_number(number)?.name()));
        Self((0..=ApiKey::ALL.last().map_or(0, |api| api.number())).map(meter).collect())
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

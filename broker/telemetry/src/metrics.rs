//! The broker's metrics. Counters are incremented where the events happen. Gauges and the series of topics, groups and
//! partitions are computed at scrape time, so an idle broker does no work and a deleted topic leaves no series.
//! `catalog` declares every metric.

mod catalog;
mod format;
mod process;
mod requests;
mod values;
mod writer;

pub use format::Format;
pub use process::ProcessUsage;
pub use requests::{ApiMeter, ApiTotals, RequestMeters};
pub use values::{
    BrokerState, ClusterValues, GroupValues, LagValues, Limited, PartitionChanges, QueueValues, Snapshot,
    TierValues, TopicValues, TransactionValues,
};
pub use values::{PartitionScrape, Scrape};

use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeLabelSet, text},
    metrics::{counter::Counter, family::Family, gauge::Gauge, histogram::Histogram},
    registry::Registry,
};
use std::fmt;
use writer::Writer;

/// The labels of the error counter.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct ErrorLabels {
    /// The operation: produce, fetch, …
    pub operation: &'static str,
    /// The error's stable name.
    pub error: &'static str,
}

/// The metrics that are updated while the broker runs. Clones share the same counters.
#[derive(Clone, Debug, Default)]
pub struct Metrics {
    /// Batches that producers sent.
    pub produce_requests: Counter,
    /// Bytes of the batches that producers sent.
    pub produce_bytes: Counter,
    /// Time from the admission of a batch to its response.
    pub produce_seconds: Option<Histogram>,
    /// Responses pushed to consumers.
    pub fetch_responses: Counter,
    /// Bytes of batches pushed to consumers.
    pub fetch_bytes: Counter,
    /// Reads that had to wait for the disk.
    pub cold_reads: Counter,
    /// Error responses.
    pub errors: Family<ErrorLabels, Counter>,
    /// Open connections, including those of other brokers.
    pub connections: Gauge,
    /// Connections closed because there were too many.
    pub connections_rejected: Counter,
    /// Open produce and fetch streams.
    pub streams: Gauge,
    /// Connections that authenticated.
    pub logins: Counter,
    /// Attempts to authenticate that failed.
    pub login_failures: Counter,
    /// Operations that ACLs denied.
    pub denials: Counter,
    /// Operations that ACLs would have denied outside the audit mode.
    pub audited_denials: Counter,
    /// Microseconds of the pauses that quotas imposed.
    pub throttled_micros: Counter,
}

impl Metrics {
    /// Creates the metrics, all at zero.
    pub fn new() -> Self {
        let bounds = cairn_base::histogram::Histogram::bounds();
        Self { produce_seconds: Some(Histogram::new(bounds)), ..Self::default() }
    }

    /// Counts an error response.
    pub fn count_error(&self, operation: &'static str, error: &'static str) {
        self.errors.get_or_create(&ErrorLabels { operation, error }).inc();
    }

    /// Renders these counters and `scrape` as OpenMetrics text. All other metrics are zero or absent.
    ///
    /// # Errors
    /// Never in practice: writing to a string does not fail.
    pub fn render(&self, scrape: Scrape) -> Result<String, fmt::Error> {
        self.render_snapshot(Snapshot { scrape, ..Snapshot::default() })
    }

    /// Renders the response to one scrape as OpenMetrics text.
    pub fn render_snapshot(&self, snapshot: Snapshot) -> Result<String, fmt::Error> {
        let mut registry = Registry::default();
        registry.register_collector(Box::new(Exposition { metrics: self.clone(), snapshot }));
        let mut out = String::new();
        text::encode(&mut out, &registry)?;
        Ok(out)
    }
}

#[derive(Debug)]
struct Exposition {
    metrics: Metrics,
    snapshot: Snapshot,
}

impl Collector for Exposition {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        catalog::write(&mut Writer::Scrape(encoder), &self.metrics, &self.snapshot)
    }
}

#[cfg(test)]
mod tests;

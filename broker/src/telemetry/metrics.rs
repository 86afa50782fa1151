//! Declares every broker metric with its name, help text and unit. Counters are incremented where the events happen.
//! Gauges and per-partition values are computed at scrape time, so an idle broker does no work and a deleted partition
//! leaves no series.

use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeLabelSet, EncodeMetric, text},
    metrics::{
        MetricType,
        counter::{ConstCounter, Counter},
        family::Family,
        gauge::{ConstGauge, Gauge},
        histogram::Histogram,
    },
    registry::{Registry, Unit},
};
use std::fmt;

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
}

impl Metrics {
    /// Creates the metrics, all at zero.
    pub fn new() -> Self {
        let bounds = [0.0001, 0.0002, 0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 5.0];
        Self { produce_seconds: Some(Histogram::new(bounds)), ..Self::default() }
    }

    /// Counts an error response.
    pub fn count_error(&self, operation: &'static str, error: &'static str) {
        self.errors.get_or_create(&ErrorLabels { operation, error }).inc();
    }

    fn register(&self, registry: &mut Registry) {
        registry.register("produce_requests", "Batches received", self.produce_requests.clone());
        registry.register_with_unit(
            "produce",
            "Bytes of batches received",
            Unit::Bytes,
            self.produce_bytes.clone(),
        );
        if let Some(histogram) = &self.produce_seconds {
            let help = "Time from the admission of a batch to its response";
            registry.register_with_unit("produce_duration", help, Unit::Seconds, histogram.clone());
        }
        registry.register("fetch_responses", "Responses pushed to consumers", self.fetch_responses.clone());
        registry.register_with_unit(
            "fetch",
            "Bytes of batches pushed",
            Unit::Bytes,
            self.fetch_bytes.clone(),
        );
        registry.register("cold_reads", "Reads that waited for the disk", self.cold_reads.clone());
        registry.register("errors", "Error responses", self.errors.clone());
        registry.register(
            "connections",
            "Connections of clients and of other brokers",
            self.connections.clone(),
        );
        let help = "Connections rejected because connections-max or the limit of open files was reached";
        registry.register("connections_refused", help, self.connections_rejected.clone());
        registry.register("streams", "Produce and fetch streams", self.streams.clone());
    }

    /// Renders the response to one scrape.
    ///
    /// # Errors
    /// Never in practice: writing to a string does not fail.
    pub fn render(&self, scrape: Scrape) -> Result<String, fmt::Error> {
        let mut registry = Registry::with_prefix("cairn");
        self.register(&mut registry);
        registry.register_collector(Box::new(scrape));
        let mut out = String::new();
        text::encode(&mut out, &registry)?;
        Ok(out)
    }
}

/// The values that are read from the components at scrape time.
#[derive(Debug, Default)]
pub struct Scrape {
    /// Whether the broker is serving requests.
    pub ready: bool,
    /// Whether the data directory accepts appends.
    pub directory_healthy: bool,
    /// Whether the broker is in contact with the metadata quorum.
    pub has_quorum_contact: bool,
    /// Milliseconds since startup.
    pub uptime_ms: u64,
    /// Index of the newest applied metadata command.
    pub metadata_index: u64,
    /// Space left on the data directory's file system.
    pub free_bytes: u64,
    /// Bytes of all logs.
    pub log_bytes: u64,
    /// Journal bytes that no checkpoint covers.
    pub journal_uncheckpointed_bytes: u64,
    /// Bytes of batches in memory.
    pub request_memory_bytes: u64,
    /// Completed compaction rounds.
    pub compaction_rounds: u64,
    /// Bytes that compaction has read.
    pub compaction_read_bytes: u64,
    /// Bytes that compaction has written.
    pub compaction_written_bytes: u64,
    /// Bytes that compaction has freed.
    pub compaction_freed_bytes: u64,
    /// Segments that compaction skipped because they are damaged.
    pub compaction_segments_skipped: u64,
    /// Partitions that may be due for compaction.
    pub compaction_waiting: u64,
    /// Completed scrub passes over all records.
    pub scrub_passes: u64,
    /// Bytes that the scrubber has read.
    pub scrub_read_bytes: u64,
    /// Damaged record ranges that this broker currently cannot serve.
    pub damaged_ranges: u64,
    /// Elections that may have lost acknowledged records, over all existing topics.
    pub loss_events: u64,
    /// One entry for each partition that exists.
    pub partitions: Vec<PartitionScrape>,
}

/// One partition at a scrape.
#[derive(Debug)]
pub struct PartitionScrape {
    /// Name of the topic.
    pub topic: String,
    /// Index of the partition.
    pub partition: u32,
    /// First offset.
    pub log_start_offset: i64,
    /// Exclusive end of what consumers may read.
    pub high_watermark: i64,
    /// Exclusive end of the log.
    pub log_end_offset: i64,
    /// Bytes of the log.
    pub size_bytes: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct PartitionLabels {
    topic: String,
    partition: u32,
}

/// A gauge of a partition: its name, its help text, and how it is read.
type PartitionGauge = (&'static str, &'static str, fn(&PartitionScrape) -> i64);

const PARTITION_GAUGES: [PartitionGauge; 4] = [
    ("partition_log_start_offset", "First offset of the partition", |partition| partition.log_start_offset),
    ("partition_high_watermark", "Exclusive end of what consumers may read", |partition| {
        partition.high_watermark
    }),
    ("partition_log_end_offset", "Exclusive end of the log", |partition| partition.log_end_offset),
    ("partition_size_bytes", "Bytes of the log", |partition| signed(partition.size_bytes)),
];

fn signed(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

impl Scrape {
    fn encode_gauges(&self, encoder: &mut DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let gauges = [
            ("ready", "1 when the broker is serving requests", i64::from(self.ready)),
            (
                "directory_healthy",
                "1 when the data directory accepts appends",
                i64::from(self.directory_healthy),
            ),
            (
                "quorum_contact",
                "1 while in contact with the metadata quorum",
                i64::from(self.has_quorum_contact),
            ),
            ("uptime_ms", "Milliseconds since startup", signed(self.uptime_ms)),
            ("metadata_index", "Newest applied metadata command", signed(self.metadata_index)),
            ("directory_free_bytes", "Space left on the file system", signed(self.free_bytes)),
            ("log_bytes", "Bytes of all logs", signed(self.log_bytes)),
            (
                "journal_uncheckpointed_bytes",
                "Journal bytes that a restart would read",
                signed(self.journal_uncheckpointed_bytes),
            ),
            (
                "request_memory_bytes",
                "Bytes of batches not yet appended to their logs",
                signed(self.request_memory_bytes),
            ),
            (
                "compaction_waiting",
                "Partitions that may be due for compaction",
                signed(self.compaction_waiting),
            ),
            ("damaged_ranges", "Damaged record ranges that cannot be served", signed(self.damaged_ranges)),
            (
                "loss_events",
                "Elections in the cluster after which acknowledged records may be missing",
                signed(self.loss_events),
            ),
            (
                "partitions",
                "Partitions on this broker",
                i64::try_from(self.partitions.len()).unwrap_or(i64::MAX),
            ),
        ];
        for (name, help, value) in gauges {
            let gauge = ConstGauge::new(value);
            gauge.encode(encoder.encode_descriptor(name, help, None, MetricType::Gauge)?)?;
        }
        Ok(())
    }
}

impl Collector for Scrape {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        self.encode_gauges(&mut encoder)?;
        let counters = [
            ("compaction_rounds", "Rounds of compaction over a partition", self.compaction_rounds),
            ("compaction_read_bytes", "Bytes read by compaction", self.compaction_read_bytes),
            ("compaction_written_bytes", "Bytes written by compaction", self.compaction_written_bytes),
            ("compaction_freed_bytes", "Bytes freed by compaction", self.compaction_freed_bytes),
            (
                "compaction_segments_left_alone",
                "Segments that compaction skipped because they are damaged",
                self.compaction_segments_skipped,
            ),
            ("scrub_passes", "Completed scrub passes over all records", self.scrub_passes),
            ("scrub_read_bytes", "Bytes read by the scrubber", self.scrub_read_bytes),
        ];
        for (name, help, value) in counters {
            let counter = ConstCounter::new(value);
            counter.encode(encoder.encode_descriptor(name, help, None, MetricType::Counter)?)?;
        }
        for (name, help, read) in PARTITION_GAUGES {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for partition in &self.partitions {
                let labels =
                    PartitionLabels { topic: partition.topic.clone(), partition: partition.partition };
                ConstGauge::new(read(partition)).encode(family.encode_family(&labels)?)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scrape_shows_counters_gauges_and_only_existing_partitions() {
        let metrics = Metrics::new();
        metrics.produce_requests.inc();
        metrics.count_error("produce", "NOT_LEADER");
        let partition = PartitionScrape {
            topic: "hello".into(),
            partition: 3,
            log_start_offset: 1,
            high_watermark: 5,
            log_end_offset: 6,
            size_bytes: 700,
        };
        let partitions = vec![partition];
        let scrape =
            Scrape { ready: true, compaction_rounds: 7, loss_events: 2, partitions, ..Scrape::default() };
        let text = metrics.render(scrape).expect("renders");
        assert!(text.contains("cairn_produce_requests_total 1\n"), "{text}");
        assert!(
            text.contains("cairn_errors_total{operation=\"produce\",error=\"NOT_LEADER\"} 1\n"),
            "{text}"
        );
        assert!(
            text.contains("cairn_partition_high_watermark{topic=\"hello\",partition=\"3\"} 5\n"),
            "{text}"
        );
        assert!(text.contains("cairn_compaction_rounds_total 7\n"), "{text}");
        assert!(text.contains("cairn_loss_events 2\n"), "{text}");
        let without = metrics.render(Scrape::default()).expect("renders");
        assert!(!without.contains("hello") && without.ends_with("# EOF\n"), "{without}");
    }
}

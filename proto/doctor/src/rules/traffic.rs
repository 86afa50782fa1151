//! Rules for client traffic: hot partitions, a drop in traffic and a rise in latency.

use crate::{
    finding::{Finding, FindingId, broker_list},
    series::{self, float, record_rate, whole},
    snapshot::Snapshot,
};
use cairn_proto::v1::{BrokerReport, PartitionTraffic, TopicReport};
use cairn_values::format;
use cairn_values::text::operand;
use std::collections::BTreeMap;

/// A partition is hot if it receives this many times the mean bytes of its topic's other partitions.
const HOT_RATIO: f64 = 5.0;
/// It must also reach one of these rates.
const HOT_RECORDS_PER_SECOND: f64 = 1000.0;
const HOT_BYTES_PER_SECOND: f64 = 1_048_576.0;
/// Over a shorter period, a producer that fills one batch at a time looks uneven.
const HOT_WINDOW_MS_MIN: u64 = 30_000;

/// What clients produced during the traffic window, by topic and partition.
pub(super) type RecentTraffic<'a> = BTreeMap<&'a str, BTreeMap<u32, PartitionTraffic>>;

/// Sums the traffic of all brokers, because a partition's leader may have changed during the window.
pub(super) fn recent_traffic(snapshot: &Snapshot) -> RecentTraffic<'_> {
    let mut all = RecentTraffic::new();
    for topic in snapshot.reports().flat_map(|report| &report.topics) {
        for found in &topic.traffic {
            let sum = all.entry(&topic.name).or_default().entry(found.partition).or_default();
            *sum = PartitionTraffic {
                records: sum.records + found.records,
                bytes: sum.bytes + found.bytes,
                ..*found
            };
        }
    }
    all
}

pub(super) fn hot_partitions(snapshot: &Snapshot) -> Vec<Finding> {
    let windows = || snapshot.reports().map(|report| report.traffic_window_ms);
    let is_complete = snapshot.has_all_reports() && windows().all(|window| window >= HOT_WINDOW_MS_MIN);
    let is_available = snapshot.view.as_ref().is_some_and(|view| view.partitions_under_min_isr == 0);
    let Some(report) = snapshot.newest_report().filter(|_| is_complete && is_available) else {
        return Vec::new();
    };
    let traffic = recent_traffic(snapshot);
    let seconds = float(windows().max().unwrap_or(1)) / 1000.0;
    let finding = |topic: &TopicReport| {
        let partitions = traffic.get(topic.name.as_str()).filter(|_| topic.partitions > 1)?;
        let hottest = partitions.values().max_by_key(|found| found.bytes)?;
        let others: u64 = partitions.values().map(|found| found.bytes).sum::<u64>() - hottest.bytes;
        let others = float(others) / f64::from(topic.partitions - 1) / seconds;
        let bytes = float(hottest.bytes) / seconds;
        let records = float(hottest.records) / seconds;
        let is_busy = records >= HOT_RECORDS_PER_SECOND || bytes >= HOT_BYTES_PER_SECOND;
        (is_busy && bytes >= others * HOT_RATIO).then(|| {
            let [own, others] = [bytes, others].map(|rate| format::bytes(whole(rate)));
            Finding::new(FindingId::HotPartition, format!("partition {}/{} is hot", topic.name, hottest.partition))
                .topic(&topic.name)
                .evidence([format!("it receives {own}/s ({records:.0} records/s), and the topic's other partitions {others}/s on average")])
                .impact("one leader and one consumer per group limit the topic's throughput")
                .remedy(
                    "Look for a dominant key or a producer with a fixed partition. More partitions do not spread a single key.",
                    format!("cairn topic describe {}", operand(&topic.name)),
                )
        })
    };
    report.topics.iter().filter_map(finding).collect()
}

/// Judges the sum over all brokers, which does not change when leadership moves.
pub(super) fn drop(snapshot: &Snapshot) -> Vec<Finding> {
    let samples = snapshot.reports().map(|report| report.recent_history.len()).min();
    let mut rates = vec![0.0; samples.filter(|_| snapshot.has_all_reports()).unwrap_or(0)];
    for report in snapshot.reports() {
        for (sum, sample) in rates.iter_mut().rev().zip(report.recent_history.iter().rev()) {
            *sum += record_rate(sample);
        }
    }
    let lowest = |report: &BrokerReport| {
        series::same_time_yesterday(&report.long_history).map(record_rate).reduce(f64::min)
    };
    let yesterday: Option<f64> = snapshot.reports().map(lowest).sum();
    let finding = |shift: series::Shift| {
        Finding::new(FindingId::TrafficDrop, "producers send much less than before")
            .evidence([format!("traffic fell from {:.0} to {:.0} records/s", shift.before, shift.after)])
            .impact("records may be missing at their source")
            .remedy(
                "If no job was due to end, check the producers and their network.",
                "cairn cluster events --since 30m",
            )
    };
    series::traffic_drop(&rates, yesterday).map(finding).into_iter().collect()
}

pub(super) fn latency_rise(snapshot: &Snapshot) -> Vec<Finding> {
    let rise = |report: &BrokerReport| {
        Some((report.broker_id, series::latency_rise(&report.recent_history, &report.long_history)?))
    };
    let rises: Vec<(u32, series::Shift)> = snapshot.reports().filter_map(rise).collect();
    let brokers: Vec<u32> = rises.iter().map(|(id, _)| *id).collect();
    if brokers.is_empty() {
        return Vec::new();
    }
    let describe = |(id, shift): &(u32, series::Shift)| {
        format!("on broker {id} the mean rose from {:.1} to {:.0} ms", shift.before, shift.after)
    };
    vec![
        Finding::new(FindingId::LatencyRise, format!("produce latency has risen on {}", broker_list(&brokers)))
            .brokers(brokers)
            .evidence(rises.iter().map(describe))
            .impact("producers wait longer for acknowledgements and may time out")
            .remedy(
                "No single disk or link stands out. Check for more traffic, a reassignment, a lack of CPU, or storage that all brokers share.",
                "cairn cluster events --since 30m",
            ),
    ]
}

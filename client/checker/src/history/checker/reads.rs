//! Checks that each consumer received every record, in order, and only committed records.

use super::{
    super::{Reader, Reading},
    Anomaly, History, HistoryIndex,
};
use std::collections::BTreeMap;

fn number(reader: Reader) -> u32 {
    match reader {
        Reader::Standalone(number) | Reader::Member(number) => number,
    }
}

pub(super) fn poll_order(reading: &Reading, indexed: &HistoryIndex) -> Vec<Anomaly> {
    let consumer = number(reading.reader);
    let partition = reading.partition;
    let mut expected = reading.from;
    let mut anomalies = Vec::new();
    for seen in &reading.seen {
        let after = (partition, expected - 1);
        let next = (partition, seen.offset);
        if seen.offset < expected {
            anomalies.push(Anomaly::NonMonotonicPoll { consumer, after, next });
        } else if seen.offset > expected && indexed.any_between(partition, expected, seen.offset) {
            anomalies.push(Anomaly::PollSkip { consumer, after, next });
        }
        expected = seen.offset.saturating_add(1);
    }
    anomalies
}

/// Finds records at or above the high watermark that the consumer knew, and high watermarks that decrease.
pub(super) fn high_watermark_violations(reading: &Reading) -> Vec<Anomaly> {
    let consumer = number(reading.reader);
    let partition = reading.partition;
    let mut anomalies = Vec::new();
    let mut known = i64::MIN;
    let mut start = 0;
    for (count, end) in &reading.ends {
        if *end < known {
            anomalies.push(Anomaly::EndRegress { partition, known, actual: *end });
        }
        known = *end;
        let received = reading.seen.get(start..*count).unwrap_or_default();
        start = *count;
        anomalies.extend(received.iter().filter(|seen| seen.offset >= *end).map(|seen| {
            Anomaly::PrecommittedRead { consumer, position: (partition, seen.offset), end: *end }
        }));
    }
    anomalies
}

/// Checks that the group's members together read each partition from its beginning without a gap.
pub(super) fn group_skips(history: &History, indexed: &HistoryIndex) -> Vec<Anomaly> {
    let mut ranges: BTreeMap<(u32, i64), Vec<&Reading>> = BTreeMap::new();
    for reading in history.readings.iter().filter(|reading| matches!(reading.reader, Reader::Member(_))) {
        ranges.entry((reading.partition, reading.from)).or_default().push(reading);
    }
    let mut read: BTreeMap<u32, i64> = BTreeMap::new();
    let mut anomalies = Vec::new();
    for reading in ranges.into_values().flatten() {
        let partition = reading.partition;
        let read_to = read.entry(partition).or_default();
        if reading.from > *read_to && indexed.any_between(partition, *read_to, reading.from) {
            anomalies.push(Anomaly::PollSkip {
                consumer: number(reading.reader),
                after: (partition, *read_to - 1),
                next: (partition, reading.from),
            });
        }
        *read_to = reading.read_to.max(*read_to);
    }
    anomalies
}

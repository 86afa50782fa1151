//! Checks that each consumer received every record, in order, and only committed records.

use super::{
    super::{Reader, Reading},
    Anomaly, History, Known,
};
use std::collections::BTreeMap;

fn number(reader: Reader) -> u32 {
    match reader {
        Reader::Alone(number) | Reader::Member(number) => number,
    }
}

pub(super) fn in_disorder(reading: &Reading, known: &Known) -> Vec<Anomaly> {
    let (consumer, partition) = (number(reading.reader), reading.partition);
    let mut wanted = reading.from;
    let mut anomalies = Vec::new();
    for seen in &reading.seen {
        let (after, next) = ((partition, wanted - 1), (partition, seen.offset));
        if seen.offset < wanted {
            anomalies.push(Anomaly::NonMonotonicPoll { consumer, after, next });
        } else if seen.offset > wanted && known.any_between(partition, wanted, seen.offset) {
            anomalies.push(Anomaly::PollSkip { consumer, after, next });
        }
        wanted = seen.offset.saturating_add(1);
    }
    anomalies
}

/// Finds records at or above the high watermark that the consumer knew, and high watermarks that decrease.
pub(super) fn beyond_the_end(reading: &Reading) -> Vec<Anomaly> {
    let (consumer, partition) = (number(reading.reader), reading.partition);
    let mut anomalies = Vec::new();
    let mut known = i64::MIN;
    let mut given = 0;
    for (count, end) in &reading.ends {
        if *end < known {
            anomalies.push(Anomaly::EndRegress { partition, known, told: *end });
        }
        known = *end;
        let together = reading.seen.get(given..*count).unwrap_or_default();
        given = *count;
        anomalies.extend(
            together.iter().filter(|seen| seen.offset >= *end).map(|seen| Anomaly::PrecommittedRead {
                consumer,
                place: (partition, seen.offset),
                end: *end,
            }),
        );
    }
    anomalies
}

/// Checks that the group's members together read each partition from its beginning without a gap.
pub(super) fn skipped_by_the_group(history: &History, known: &Known) -> Vec<Anomaly> {
    let mut stretches: BTreeMap<(u32, i64), Vec<&Reading>> = BTreeMap::new();
    for reading in history.readings.iter().filter(|reading| matches!(reading.reader, Reader::Member(_))) {
        stretches.entry((reading.partition, reading.from)).or_default().push(reading);
    }
    let mut read: BTreeMap<u32, i64> = BTreeMap::new();
    let mut anomalies = Vec::new();
    for reading in stretches.into_values().flatten() {
        let partition = reading.partition;
        let read_to = read.entry(partition).or_default();
        if reading.from > *read_to && known.any_between(partition, *read_to, reading.from) {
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

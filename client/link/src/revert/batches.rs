//! Builds the batches that return to Kafka, and tracks the offsets that Kafka gives them. Does no I/O.
//!
//! The groups have stopped, so their offsets are known in advance. A batch never spans one of these *stops*, and each stop is
//! therefore translated exactly.

use cairn_link_state::{InFlight, Returned};
use cairn_proto::record::{Batch, BatchBuilder, BatchError, BatchOptions, Compression, HEADER_BYTES, Record};
use std::collections::BTreeSet;

/// At least the size of a record's framing, and of each header's.
const FRAMING_BYTES: usize = 40;

/// Returns an upper bound of what the record adds to a batch.
pub(super) fn size(record: &Record) -> usize {
    let length = |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len);
    let headers = record
        .headers
        .iter()
        .map(|header| FRAMING_BYTES + header.key.len() + length(header.value.as_deref()));
    FRAMING_BYTES + length(record.key.as_deref()) + length(record.value.as_deref()) + headers.sum::<usize>()
}

/// Describes the request for these records. Returns `None` if there are none.
pub(super) fn request(records: &[Record]) -> Option<InFlight> {
    let first = records.first()?.offset;
    let gap = (first..).zip(records).find(|(expected, record)| record.offset != *expected);
    Some(InFlight {
        first,
        until: records.last()?.offset + 1,
        count: i32::try_from(records.len()).ok()?,
        gap: gap.map(|(_, record)| record.offset),
    })
}

/// Builds the next batch of the producer in `at`. `bytes_max` is the limit of Kafka's topic.
pub(super) fn build(at: &Returned, records: &[Record], bytes_max: usize) -> Result<Batch, BatchError> {
    // A record that exceeds the limit by itself had been compressed by its producer.
    let is_large = HEADER_BYTES + records.iter().map(size).sum::<usize>() > bytes_max;
    let mut builder = BatchBuilder::new(BatchOptions {
        compression: if is_large { Compression::Gzip } else { Compression::Lz4 },
        producer_id: at.producer_id,
        producer_epoch: at.producer_epoch,
        base_sequence: at.sequence,
        ..BatchOptions::default()
    });
    for record in records {
        let headers: Vec<_> = record.headers.iter().collect();
        let headers = headers.iter().map(|header| (&*header.key, header.value.as_deref()));
        builder.append_raw(record.timestamp_ms, record.key.as_deref(), record.value.as_deref(), headers)?;
    }
    Batch::parse(builder.finish_smallest()?)
}

/// Advances to the copy's `offset`, which corresponds to Kafka's `source_offset`, and translates the stops up to it.
pub(super) fn pass(at: &mut Returned, stops: &BTreeSet<i64>, offset: i64, source_offset: i64) {
    let translated = at.translations.last().map_or(i64::MIN, |[stop, _]| *stop);
    let passed = stops.range(at.next.min(offset)..=offset).filter(|stop| **stop > translated);
    at.translations.extend(passed.map(|stop| [*stop, source_offset]));
    if offset != source_offset {
        at.differs_from.get_or_insert(offset);
    }
    at.next = offset;
    at.source_end = source_offset;
}

/// Records that Kafka has appended the request in flight at `base_offset`.
pub(super) fn acknowledge(at: &mut Returned, stops: &BTreeSet<i64>, base_offset: i64) {
    let Some(InFlight { first, until, count, gap }) = at.in_flight.take() else { return };
    pass(at, stops, first, base_offset);
    at.differs_from = at.differs_from.or(gap);
    at.next = until;
    at.source_end = base_offset + i64::from(count);
    // Sequence numbers wrap to 0.
    at.sequence = at.sequence.wrapping_add(count) & i32::MAX;
}

/// Passes the copy's next record if Kafka's next one, `found`, equals it. Returns whether it did.
pub(super) fn recognize(at: &mut Returned, stops: &BTreeSet<i64>, record: &Record, found: &Record) -> bool {
    let moved = Record { offset: found.offset, ..record.clone() };
    if moved != *found {
        return false;
    }
    pass(at, stops, record.offset, found.offset);
    at.next += 1;
    at.source_end += 1;
    true
}

/// Whether a group whose offset on Kafka is `current` has read returned records there, at least up to `translated`. If Kafka
/// had shrunk, returned records reuse its offsets, so `current` may be from before the promotion.
pub(super) fn has_continued(at: &Returned, current: i64, translated: i64) -> bool {
    current >= translated
        && at.translations.first().is_some_and(|[promoted, first]| first >= promoted && current > *first)
}

/// Returns the offset up to which the copy may have deleted records that have not returned. No group misses a record that all
/// groups have processed, such as those that Kafka Streams deletes from its repartition topics.
pub(super) fn deletable_end(group_offsets: &[i64], accepts_data_loss: bool) -> i64 {
    if accepts_data_loss { i64::MAX } else { group_offsets.iter().copied().min().unwrap_or(0) }
}

/// Whether the records up to this offset have returned, with the offsets that they have in the copy.
pub(super) fn is_unchanged(at: &Returned, offset: i64) -> bool {
    let is_after_promotion = at.translations.first().is_some_and(|[stop, _]| *stop <= offset);
    // A gap just before `differs_from` has no offset on Kafka, and where it begins is unknown.
    is_after_promotion && offset <= at.next && at.differs_from.is_none()
}

/// Returns Kafka's offset for a committed offset of the copy. If that is neither a stop nor unchanged, the group repeats records.
pub(super) fn translate(at: &Returned, offset: i64) -> i64 {
    if is_unchanged(at, offset) {
        return offset;
    }
    match at.translations.iter().rev().find(|[stop, _]| *stop <= offset) {
        Some([_, translated]) => *translated,
        // The offset lies before the promotion, whose end is the first stop.
        None => at.translations.first().map_or(offset, |[_, first]| offset.min(*first)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_proto::record::{DecompressLimit, Header};

    fn record(offset: i64) -> Record {
        let header = Header { key: "h".into(), value: None };
        Record {
            offset,
            timestamp_ms: 7,
            key: Some("k".into()),
            value: None,
            headers: [header].into_iter().collect(),
        }
    }

    fn send(at: &mut Returned, stops: &BTreeSet<i64>, offsets: &[i64]) {
        let records: Vec<Record> = offsets.iter().copied().map(record).collect();
        at.in_flight = request(&records);
        let base_offset = at.source_end;
        acknowledge(at, stops, base_offset);
    }

    #[test]
    fn offsets_are_equal_up_to_the_first_gap_and_stops_translate_exactly() {
        let stops = BTreeSet::from([10, 12, 17, 21]);
        let mut at = Returned { next: 10, source_end: 10, ..Returned::default() };
        send(&mut at, &stops, &[10, 11]);
        assert_eq!(at.differs_from, None);
        send(&mut at, &stops, &[12, 14, 15]);
        send(&mut at, &stops, &[18, 19]);
        pass(&mut at, &stops, 21, 17);
        assert_eq!((at.differs_from, at.sequence), (Some(14), 7));
        assert_eq!(
            [4, 10, 12, 17, 19, 21, 99].map(|offset| translate(&at, offset)),
            [4, 10, 12, 15, 15, 17, 17]
        );
    }

    #[test]
    fn offset_before_the_promotion_skips_nothing_in_a_source_that_has_shrunk() {
        let mut at = Returned { next: 10, source_end: 6, ..Returned::default() };
        send(&mut at, &BTreeSet::from([10]), &[10]);
        assert_eq!([4, 8, 10].map(|offset| translate(&at, offset)), [4, 6, 6]);
    }

    #[test]
    fn records_that_kafka_has_are_passed_and_their_stops_translate_exactly() {
        let stops = BTreeSet::from([10, 13, 20]);
        let mut at = Returned { next: 10, source_end: 10, ..Returned::default() };
        assert!(recognize(&mut at, &stops, &record(10), &record(10)));
        assert!(recognize(&mut at, &stops, &record(14), &record(11)));
        assert!(!recognize(&mut at, &stops, &record(15), &Record { timestamp_ms: 8, ..record(12) }));
        assert_eq!((at.next, at.source_end, at.differs_from), (15, 12, Some(14)));
        assert_eq!(at.translations, [[10, 10], [13, 11]]);
    }

    #[test]
    fn group_keeps_its_offset_on_kafka_only_if_it_has_read_returned_records_there() {
        let at = Returned { translations: vec![[10, 10], [20, 18]], ..Returned::default() };
        assert!(has_continued(&at, 25, 18) && has_continued(&at, 18, 18));
        assert!(!has_continued(&at, 12, 18));
        assert!(!has_continued(&at, 10, 4), "the group was rewound on the copy");
        let shrunk = Returned { translations: vec![[10, 6], [12, 8]], ..Returned::default() };
        assert!(!has_continued(&shrunk, 10, 8));
    }

    #[test]
    fn only_records_that_all_groups_have_processed_may_be_deleted() {
        assert_eq!(deletable_end(&[30, 12], false), 12);
        assert_eq!(deletable_end(&[], false), 0);
        assert_eq!(deletable_end(&[12], true), i64::MAX);
    }

    #[test]
    fn batch_has_the_records_and_the_next_sequence() {
        let at = Returned { producer_id: 5, sequence: 9, ..Returned::default() };
        let batch = build(&at, &[record(30), record(34)], 1 << 20).unwrap();
        let records: Result<Vec<Record>, _> =
            batch.records(DecompressLimit { bytes_max: 1 << 20 }).unwrap().collect();
        assert_eq!(records.unwrap(), [record(0), record(1)]);
        assert_eq!((batch.header().producer_id, batch.header().base_sequence), (5, 9));
    }
}

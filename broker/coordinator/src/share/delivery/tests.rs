//! Tests of single transitions. `model` compares long random runs with a model that tracks each record.

mod dead_jobs;
mod holes;
mod model;
mod narrowing;
mod updates;

use super::*;
use bytes::Bytes;
use cairn_base::ids::{PartitionIndex, TopicId};
use cairn_record::{Batch, BatchBuilder, BatchOptions, DecompressLimit, Marker, Record};
use cairn_replication::{AbortedTransaction, Read};

const A: Owner = Owner(1);
const B: Owner = Owner(2);
const EPOCH: LeaderEpoch = LeaderEpoch(3);
const WALL_MS: i64 = 1_700_000_000_000;
const SETTINGS: Settings = Settings {
    lock_duration: Duration::from_secs(1),
    delivery_limit: 3,
    unfinished_max: 100,
    backoff: Duration::ZERO,
    isolation: Isolation::ReadUncommitted,
    may_renew: true,
    has_dead_letters: false,
    lists_dead_jobs: true,
    is_compacted: false,
    last_attempt_delay: Duration::ZERO,
};

fn at(ms: u32) -> Now {
    Now { monotonic: Monotonic(Duration::from_millis(ms.into())), wall_ms: WALL_MS + i64::from(ms) }
}

/// A batch whose values are their offsets. A producer id makes it transactional.
fn batch(offsets: Range<i64>, producer: Option<i64>) -> Batch {
    let options = producer.map_or_else(BatchOptions::default, |producer_id| BatchOptions {
        producer_id,
        producer_epoch: 0,
        base_sequence: 0,
        transactional: true,
        ..BatchOptions::default()
    });
    let mut builder = BatchBuilder::new(options);
    for offset in offsets.clone() {
        let headers = [("trace", Some(&b"t"[..])), ("__dlq.errors.group", Some(&b"earlier"[..]))];
        builder.append(0, Some(b"key"), Some(offset.to_string().as_bytes()), &headers).unwrap();
    }
    placed(&Batch::parse(builder.finish().unwrap()).unwrap(), offsets.start)
}

fn marker(offset: i64, producer: i64) -> Batch {
    placed(&Marker { commits: false, coordinator_epoch: 0, number: 1 }.to_batch(producer, 0, 0), offset)
}

fn placed(batch: &Batch, offset: i64) -> Batch {
    Batch::parse(batch.stamp(offset, 0, None).to_bytes()).unwrap()
}

/// What a leader returns for a read at `from`.
fn read(log: &[Batch], from: Offset) -> Read {
    let batches: Vec<_> = log.iter().filter(|batch| batch.header().next_offset() > from.get()).collect();
    let next_offset = batches.last().map_or(from, |last| Offset(last.header().next_offset()));
    Read {
        batches: batches.iter().flat_map(|batch| batch.bytes().to_vec()).collect(),
        next_offset,
        high_watermark: next_offset,
        last_stable_offset: next_offset,
        aborted: Vec::new(),
        log_start: Offset::ZERO,
        leader_epoch: EPOCH,
        arrival: None,
    }
}

fn open(snapshot: &Snapshot, settings: Settings, now: Now) -> Delivery {
    Delivery::open(snapshot, EPOCH, Offset::ZERO..Offset(1 << 40), settings, Planted::default(), now)
}

fn fresh(settings: Settings) -> Delivery {
    open(&Snapshot::at(Offset::ZERO), settings, at(0))
}

/// The first offset, last offset and delivery count of each range.
fn ranges(acquired: &Acquired) -> Vec<(i64, i64, u16)> {
    acquired.ranges.iter().map(|range| (range.first.get(), range.last.get(), range.delivery_count)).collect()
}

fn take(delivery: &mut Delivery, log: &[Batch], owner: Owner, max: usize, now: Now) -> Vec<(i64, i64, u16)> {
    delivery.delay_last_attempts(now);
    let Some(from) = delivery.next_read() else { return Vec::new() };
    ranges(&delivery.acquire(owner, from, &read(log, from), max, true, now))
}

fn ack(first: i64, last: i64, kind: AckKind) -> Ack {
    Ack { first: Offset(first), last: Offset(last), kind, delivery_count: None }
}

/// Completes the next write, and returns its snapshot.
fn write(delivery: &mut Delivery, now: Now) -> Snapshot {
    let snapshot = delivery.take_write().expect("a write").snapshot.expect("a snapshot");
    delivery.on_written(now);
    snapshot
}

#[test]
fn acquisition_sends_only_the_batches_that_it_locks() {
    let log = [batch(0..4, None), batch(4..8, None), batch(8..12, None)];
    let mut delivery = fresh(SETTINGS);
    let strict = delivery.acquire(A, Offset(0), &read(&log, Offset(0)), 2, true, at(0));
    assert_eq!((ranges(&strict), &strict.batches), (vec![(0, 1, 1)], log[0].bytes()));
    let whole = delivery.acquire(B, Offset(2), &read(&log, Offset(2)), 3, false, at(0));
    assert_eq!((ranges(&whole), whole.records()), (vec![(2, 7, 1)], 6));
    assert_eq!(whole.batches, read(&log[..2], Offset(0)).batches);
    let late = delivery.acquire(A, Offset(0), &read(&log, Offset(0)), 100, true, at(0));
    assert_eq!((ranges(&late), &late.batches), (vec![(8, 11, 1)], log[2].bytes()));
    assert_eq!(delivery.take_write(), None, "an acquisition is not written");
    assert!(late.needs_proof(Offset(12)) && !late.needs_proof(Offset(11)));
}

#[test]
fn invalid_acknowledgement_changes_nothing() {
    let log = [batch(0..10, None)];
    let mut delivery = fresh(Settings { may_renew: false, ..SETTINGS });
    take(&mut delivery, &log, A, 4, at(0));
    take(&mut delivery, &log, B, 4, at(0));
    let accept = |first, last| ack(first, last, AckKind::Accept);
    let mut rejects = |acks: &[Ack]| delivery.acknowledge(A, acks, at(0)).unwrap_err();
    assert_eq!(rejects(&[accept(0, 1), accept(3, 4)]), AckError::NotLocked(Offset(4)));
    assert_eq!(rejects(&[accept(9, i64::MAX)]), AckError::NotLocked(Offset(9)));
    assert_eq!(rejects(&[Ack { delivery_count: Some(2), ..accept(0, 0) }]), AckError::NotLocked(Offset(0)));
    let too_long = AckKind::Release(Some(DELAY_MAX + Duration::from_millis(1)));
    for acks in [
        &[accept(0, 1), accept(1, 2)][..],
        &[accept(1, 0)],
        &[accept(-1, 0)],
        &[ack(0, 0, too_long)],
        &[ack(0, 0, AckKind::Renew)],
    ] {
        assert!(matches!(rejects(acks), AckError::Invalid(_)), "{acks:?}");
    }
    assert_eq!(delivery.take_write(), None);
    assert_eq!(delivery.acknowledge(A, &[accept(0, 3)], at(0)), Ok(1));
}

#[test]
fn changes_during_a_write_wait_for_the_next() {
    let log = [batch(0..3, None)];
    let mut delivery = fresh(SETTINGS);
    take(&mut delivery, &log, A, 3, at(0));
    assert_eq!(delivery.acknowledge(A, &[ack(0, 0, AckKind::Accept)], at(0)), Ok(1));
    assert_eq!(delivery.take_write().unwrap().snapshot.unwrap().start(), Offset(1));
    assert_eq!(delivery.acknowledge(A, &[ack(1, 1, AckKind::Release(None))], at(0)), Ok(2));
    assert_eq!(delivery.take_write(), None);
    delivery.on_written(at(0));
    assert!(delivery.is_durable(1) && !delivery.is_durable(2));
    assert_eq!(take(&mut delivery, &log, B, 3, at(0)), [], "the release is not durable");
    let failed = delivery.take_write().unwrap();
    delivery.on_write_failed();
    assert_eq!(delivery.take_write(), Some(Write { sequence: 3, ..failed }));
    delivery.on_written(at(0));
    assert_eq!(take(&mut delivery, &log, B, 3, at(0)), [(1, 1, 2)]);
    assert_eq!(delivery.request_check(), 4);
    assert_eq!(delivery.take_write(), Some(Write { sequence: 4, snapshot: None, update: None }));
}

#[test]
fn stuck_record_does_not_block_later_ones() {
    let log = [batch(0..1000, None)];
    let mut delivery = fresh(Settings { unfinished_max: 3, ..SETTINGS });
    assert_eq!(take(&mut delivery, &log, A, 1, at(0)), [(0, 0, 1)]);
    for first in (1..999).step_by(2) {
        assert_eq!(take(&mut delivery, &log, B, 100, at(0)), [(first, first + 1, 1)]);
        assert_eq!(delivery.next_read(), None);
        delivery.acknowledge(B, &[ack(first, first + 1, AckKind::Accept)], at(0)).unwrap();
    }
    let snapshot = write(&mut delivery, at(0));
    assert_eq!(
        (snapshot.start(), snapshot.ranges.len(), snapshot.lag(Offset(0)..Offset(1000))),
        (Offset(0), 1, 2)
    );
}

#[test]
fn postponed_redeliveries_let_local_records_pass_and_keep_their_counts() {
    let log = [batch(0..4, None), batch(4..8, None)];
    let delay = Duration::from_millis(500);
    let mut delivery = fresh(SETTINGS);
    assert!(!delivery.postpone_below(Offset(4), delay, at(0)), "new records are never passed");
    take(&mut delivery, &log, A, 5, at(0));
    let soon = AckKind::Release(Some(Duration::from_millis(100)));
    delivery.acknowledge(A, &[ack(0, 0, soon), ack(1, 4, AckKind::Release(None))], at(0)).unwrap();
    write(&mut delivery, at(0));

    assert!(delivery.postpone_below(Offset(4), delay, at(0)));
    assert_eq!(take(&mut delivery, &log, B, 100, at(0)), [(4, 4, 2), (5, 7, 1)]);
    assert_eq!(delivery.snapshot().start(), Offset(0));
    assert_eq!(delivery.next_deadline(), Some(at(500).monotonic));
    delivery.expire(at(500));
    assert_eq!(take(&mut delivery, &log, B, 100, at(500)), [(0, 3, 2)]);
}

#[test]
fn backoff_doubles_and_survives_a_failover() {
    let settings = Settings { backoff: Duration::from_millis(100), ..SETTINGS };
    let log = [batch(0..1, None)];
    let mut delivery = fresh(settings);
    take(&mut delivery, &log, A, 1, at(0));
    delivery.acknowledge(A, &[ack(0, 0, AckKind::Renew)], at(500)).unwrap();
    assert_eq!(delivery.next_deadline(), Some(at(1500).monotonic));
    delivery.expire(at(1500));
    write(&mut delivery, at(1500));
    assert_eq!(delivery.next_deadline(), Some(at(1600).monotonic));
    delivery.expire(at(1600));
    assert_eq!(take(&mut delivery, &log, A, 1, at(1600)), [(0, 0, 2)]);
    assert!(delivery.holds_locks(A) && !delivery.holds_locks(B));
    delivery.release_all(A, at(1700));
    assert!(!delivery.holds_locks(A));
    let snapshot = write(&mut delivery, at(1700));
    assert_eq!((snapshot.unfinished(), snapshot.most_delivered()), (1, Some((Offset(0), 2))));
    let reopened = open(&snapshot, settings, Now { wall_ms: WALL_MS + 1750, ..at(0) });
    assert_eq!(reopened.next_deadline(), Some(at(150).monotonic));
    let mut with_slow_clock = open(&snapshot, settings, Now { wall_ms: 0, ..at(0) });
    assert_eq!(with_slow_clock.next_deadline(), Some(Monotonic(DELAY_MAX)));
    assert_eq!(write(&mut with_slow_clock, at(0)).ranges[0].state, StoredState::Delayed { due_ms: 900_000 });
}

#[test]
fn markers_aborted_records_and_compacted_batches_are_finished() {
    let log = [
        batch(0..2, Some(7)),
        batch(2..3, Some(8)),
        marker(3, 7),
        batch(4..6, Some(7)),
        batch(9..11, None).emptied(),
    ];
    let aborted =
        vec![AbortedTransaction { producer_id: 7, first_offset: Offset(0), marker_offset: Offset(3) }];
    let whole = Read { aborted, ..read(&log, Offset(0)) };
    let mut uncommitted = fresh(SETTINGS);
    assert_eq!(ranges(&uncommitted.acquire(A, Offset(0), &whole, 100, true, at(0))), [(0, 2, 1), (4, 5, 1)]);
    let mut delivery = fresh(Settings { isolation: Isolation::ReadCommitted, ..SETTINGS });
    assert_eq!(ranges(&delivery.acquire(A, Offset(0), &whole, 100, true, at(0))), [(2, 2, 1), (4, 5, 1)]);
    delivery.release_all(A, at(0));
    assert_eq!(write(&mut delivery, at(0)).end, Offset(11));
    // Compaction removes a whole batch that is available again, and then a download finds no record at all.
    assert_eq!(take(&mut delivery, &log[3..], A, 1, at(0)), [(4, 4, 2)]);
    let gap = Read { next_offset: Offset(20), ..read(&[], Offset(5)) };
    assert_eq!(delivery.acquire(A, Offset(5), &gap, 1, true, at(0)).records(), 0);
    delivery.acknowledge(A, &[ack(4, 4, AckKind::Gap)], at(0)).unwrap();
    let snapshot = write(&mut delivery, at(0));
    assert_eq!((snapshot.start(), snapshot.dead, snapshot.lost), (Offset(20), 0, 0));
}

#[test]
fn retention_counts_lost_records_but_keeps_locks() {
    let log = [batch(0..20, None)];
    let mut delivery = fresh(SETTINGS);
    take(&mut delivery, &log, A, 4, at(0));
    delivery.acknowledge(A, &[ack(0, 0, AckKind::Accept), ack(1, 2, AckKind::Release(None))], at(0)).unwrap();
    delivery.on_log_start(Offset(10));
    assert_eq!(take(&mut delivery, &log, B, 1, at(0)), [(10, 10, 1)]);
    delivery.acknowledge(A, &[ack(3, 3, AckKind::Accept)], at(0)).unwrap();
    let snapshot = write(&mut delivery, at(0));
    assert_eq!((snapshot.start(), snapshot.lost), (Offset(10), 2 + 6));
}

#[test]
fn state_beyond_the_log_is_dropped() {
    let range = |first, last| StoredRange {
        first: Offset(first),
        last: Offset(last),
        delivery_count: 1,
        state: StoredState::Available,
    };
    let stored = Snapshot { ranges: vec![range(3, 8), range(12, 13)], ..Snapshot::at(Offset(20)) };
    let mut delivery =
        Delivery::open(&stored, EPOCH, Offset(0)..Offset(6), SETTINGS, Planted::default(), at(0));
    assert_eq!(write(&mut delivery, at(0)).ranges, [range(3, 5)]);
    assert_eq!(take(&mut delivery, &[batch(0..9, None)], A, 100, at(0)), [(3, 5, 2), (6, 8, 1)]);
}

#[test]
fn new_settings_archive_what_they_no_longer_allow() {
    let settings = Settings { has_dead_letters: true, ..SETTINGS };
    let log = [batch(0..2, None)];
    let mut delivery = fresh(settings);
    take(&mut delivery, &log, A, 2, at(0));
    delivery.acknowledge(A, &[ack(0, 0, AckKind::Reject), ack(1, 1, AckKind::Release(None))], at(0)).unwrap();
    delivery.configure(Settings { delivery_limit: 1, ..settings });
    assert_eq!(delivery.dead_letters(9), []);
    assert_eq!(write(&mut delivery, at(0)).archiving(), 2);
    let causes: Vec<_> = delivery.dead_letters(9).iter().map(|letter| letter.cause).collect();
    assert_eq!((causes, delivery.is_idle()), (vec![Cause::Rejected, Cause::DeliveryLimit], false));
    delivery.configure(SETTINGS);
    assert_eq!((write(&mut delivery, at(0)).dead, delivery.is_idle()), (2, true));
}

#[test]
fn deaths_are_reported_once_by_the_write_that_stores_them() {
    let mut delivery = fresh(Settings { delivery_limit: 1, ..SETTINGS });
    take(&mut delivery, &[batch(0..20, None)], A, 20, at(0));
    delivery.acknowledge(A, &[ack(3, 4, AckKind::Reject)], at(0)).unwrap();
    delivery.take_write().unwrap();
    delivery.on_write_failed();
    delivery.take_write().unwrap();
    delivery.release_all(A, at(0));
    let offsets = vec![Offset(3), Offset(4)];
    assert_eq!(delivery.on_written(at(0)), Deaths { rejected: 2, at_limit: 0, offsets });
    delivery.take_write().unwrap();
    let later = delivery.on_written(at(0));
    assert_eq!((later.rejected, later.at_limit, later.offsets.len()), (0, 18, Deaths::OFFSETS_MAX));
}

#[test]
fn snapshot_has_a_fixed_encoding_and_rejects_malformed_ranges() {
    let range = |first, last, state| StoredRange {
        first: Offset(first),
        last: Offset(last),
        delivery_count: 2,
        state,
    };
    let encoded = |ranges| {
        let snapshot =
            Snapshot { end: Offset(9), ranges, leader_epoch: Some(EPOCH), dead_jobs: None, dead: 4, lost: 5 };
        let mut bytes = Vec::new();
        snapshot.encode(&mut bytes);
        (snapshot, bytes)
    };
    let delayed = range(1, 2, StoredState::Delayed { due_ms: 7 });
    let (snapshot, bytes) = encoded(vec![delayed, range(3, 8, StoredState::Archiving(Cause::DeliveryLimit))]);
    let long = |number: i64| number.to_be_bytes().to_vec();
    let head = [vec![0], long(9), vec![0, 0, 0, 3], long(4), long(5)].concat();
    assert_eq!(
        bytes,
        [head, long(1), long(2), vec![0, 2, 1], long(7), long(3), long(8), vec![0, 2, 3]].concat()
    );
    assert_eq!(Snapshot::decode(&bytes), Some(snapshot));
    assert_eq!(Snapshot::decode(&bytes[..bytes.len() - 1]), None);
    for (first, last) in [(2, 3), (4, 3), (8, 9), (3, i64::MAX)] {
        assert_eq!(
            Snapshot::decode(&encoded(vec![delayed, range(first, last, StoredState::Available)]).1),
            None
        );
    }
}

#[test]
fn dead_letters_copy_what_fits_and_name_the_rest() {
    let origin = Origin {
        group: "workers",
        topic: "jobs",
        topic_id: TopicId(uuid::Uuid::from_u128(1)),
        partition: PartitionIndex(2),
    };
    let letters = [1, 5, 6, 9].map(|offset| DeadLetter {
        offset: Offset(offset),
        delivery_count: 3,
        cause: Cause::Rejected,
    });
    let source = read(&[batch(0..2, None), batch(2..4, None), batch(6..8, None)], Offset(1));
    let build = |source, bytes_max| -> Vec<Record> {
        let (bytes, count) = dead_letter_batch(origin, &letters, source, bytes_max, WALL_MS).unwrap();
        let records = Batch::parse(bytes).unwrap().records(DecompressLimit { bytes_max: 0 }).unwrap();
        let records: Vec<_> = records.map(Result::unwrap).collect();
        assert_eq!(records.len(), count);
        records
    };
    let headers = |record: &Record| -> Vec<String> {
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
        record
            .headers
            .iter()
            .map(|header| format!("{}={}", text(&header.key), text(&header.value.unwrap())))
            .collect()
    };
    let copies = build(Some(&source), 1 << 20);
    let values: Vec<_> = copies.iter().map(|record| record.value.clone()).collect();
    assert_eq!(values, [Some(Bytes::from("1")), None, Some(Bytes::from("6"))], "offset 9 needs another read");
    assert_eq!(
        headers(&copies[0]).join(" ").replace("__dlq.errors.", "+"),
        "trace=t +topic=jobs +partition=2 +offset=1 +group=workers +delivery.count=3 +message=a member rejected the record +topic.id=00000000-0000-0000-0000-000000000001"
    );
    assert!(headers(&copies[1])[5].ends_with("no longer readable"));
    let [too_large] = &build(Some(&source), 100)[..] else { panic!("one record") };
    assert!(too_large.value.is_none() && headers(too_large)[5].ends_with("too large to copy"));
    assert!(
        build(None, 1 << 20)
            .iter()
            .map(|record| (record.key.is_none(), record.headers.len()))
            .eq([(true, 7); 4])
    );
}

//! Tests of the cache and the searches, against a store with a delay in virtual time.

mod fixture;

use super::{
    items::Prefix,
    lag::{Next, Positions},
};
use crate::format::Kind;
use cairn_base::ids::{LeaderEpoch, Offset};
use cairn_objects::{ErrorKind, Store as _};
use cairn_record::{BatchHeader, HEADER_BYTES};
use cairn_replication::{FetchError, ReadRequest};
use fixture::{ABORTED, DELAY, Fixture, batch, batches, id, request};
use futures_util::{FutureExt as _, future::join_all};
use std::{sync::atomic::Ordering::Relaxed, time::Duration};
use tokio::time::{sleep, timeout};

const AMPLE: usize = 128 << 20;
/// A little more than one of the fixture's chunks takes.
const CHUNK_BYTES: usize = 4800;
const SECOND: Duration = Duration::from_secs(1);

#[tokio::test(start_paused = true)]
async fn every_consumer_finishes_within_any_budget() {
    for (budget, partitions) in
        [(0, 5), (700, 5), (CHUNK_BYTES, 5), (3 * CHUNK_BYTES, 20), (128 * CHUNK_BYTES, 1000)]
    {
        let fixture = Fixture::new(budget);
        let log = batches(12);
        let consume = async |partition| {
            assert!(fixture.consume(fixture.upload(partition, &log, 4).await).await == log.concat())
        };
        join_all((0..partitions).map(consume)).await;
        let stats = fixture.fetcher.stats();
        assert!(stats.cache_bytes_peak <= budget.max(CHUNK_BYTES) as u64, "{stats:?}");
        assert!(
            stats.misses <= u64::from(partitions) * 6,
            "a chunk was evicted while it was being read: {stats:?}"
        );
        sleep(100 * SECOND).await;
        assert_eq!(fixture.fetcher.stats().cache_bytes, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn prefetch_hides_the_delay_and_consumers_share_each_download() {
    let started = tokio::time::sleep(Duration::ZERO).deadline();
    let fixture = Fixture::new(AMPLE);
    let log = batches(1024);
    let prefix = fixture.upload(0, &log, 128).await;
    join_all((0..4).map(|offset| fixture.read_at(prefix, offset).map(Result::unwrap))).await;
    assert!(started.elapsed() < 5 * DELAY, "the manifest, a page, an index and a chunk");
    assert!(
        join_all((0..3).map(|_| fixture.consume(prefix))).await.iter().all(|bytes| *bytes == log.concat())
    );
    assert_eq!(fixture.world.requests.load(Relaxed), 2 + 8 + 512);
    let chunks_per_second = 512.0 / started.elapsed().as_secs_f64();
    assert!(chunks_per_second > 200.0, "{chunks_per_second}");
}

#[tokio::test(start_paused = true)]
async fn download_outlives_its_request_and_delays_others_only_for_the_hold() {
    let fixture = Fixture::new(CHUNK_BYTES);
    let abandoned = fixture.upload(0, &batches(2), 2).await;
    let other = fixture.upload(1, &batches(2), 2).await;
    assert!(fixture.read_at(abandoned, 0).now_or_never().is_none());
    sleep(4 * DELAY).await;
    assert!(timeout(SECOND, fixture.read_at(other, 0)).await.is_err());
    assert!(fixture.fetcher.loader.cached(abandoned.source, Offset(0)).is_some());
    timeout(2 * SECOND, fixture.read_at(other, 0)).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn unsent_batches_count_until_they_are_dropped() {
    let fixture = Fixture::new(CHUNK_BYTES);
    let prefix = fixture.upload(0, &batches(4), 4).await;
    let unsent = fixture.read_at(prefix, 0).await.unwrap();
    assert!(timeout(20 * SECOND, fixture.read_at(prefix, 4)).await.is_err());
    assert_eq!(fixture.fetcher.stats().waiting, 1);
    drop(unsent);
    timeout(SECOND, fixture.read_at(prefix, 4)).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn corrupt_response_is_retried_and_never_cached() {
    let fixture = Fixture::new(AMPLE);
    let log = batches(4);
    let prefix = fixture.upload(0, &log, 4).await;
    fixture.world.corruptions.store(1, Relaxed);
    assert!(fixture.read_at(prefix, 4).await.unwrap().batches == log[2..].concat());
    fixture.world.corruptions.store(3, Relaxed);
    assert!(
        matches!(fixture.read_at(prefix, 0).await, Err(FetchError::Remote(text)) if text.contains("checksum"))
    );
    sleep(SECOND).await;
    assert!(fixture.consume(prefix).await == log.concat());
}

#[tokio::test(start_paused = true)]
async fn every_fault_is_retriable_and_limits_its_requests() {
    let fixture = Fixture::new(AMPLE);
    let prefix = fixture.upload(0, &batches(4), 2).await;
    let store = &fixture.world.objects;
    for kind in ErrorKind::ALL {
        store.fail(Some(kind));
        for _ in 0..100 {
            assert!(matches!(fixture.read_at(prefix, 0).await, Err(FetchError::Remote(_))), "{kind}");
        }
        assert!((1..=4).contains(&fixture.world.requests.swap(0, Relaxed)));
        sleep(SECOND).await;
    }
    store.fail(None);
    let name = |sequence| Kind::Index.name(prefix.source.0, id(sequence));
    store.put(&name(1), vec![store.get(&name(0)).await.unwrap()]).await.unwrap();
    fixture.read_at(prefix, 0).await.unwrap();
    assert!(
        matches!(fixture.read_at(prefix, 4).await, Err(FetchError::Remote(_))),
        "the wrong index is not a gap"
    );
    let longer = Prefix { end: Offset(20), local_start: Offset(20), ..prefix };
    assert!(
        matches!(fixture.read_at(longer, 8).await, Err(FetchError::Remote(_))),
        "nor is a short manifest"
    );
}

#[tokio::test(start_paused = true)]
async fn read_lists_only_overlapping_transactions_and_detects_truncation() {
    let fixture = Fixture::new(AMPLE);
    let prefix = fixture.upload(0, &batches(8), 4).await;
    for (offset, aborted) in [(4, vec![]), (6, vec![ABORTED]), (9, vec![ABORTED]), (10, vec![])] {
        let read = fixture.read(prefix, ReadRequest { bytes_max: 1, ..request(prefix, offset) }).await;
        assert_eq!(read.unwrap().aborted, aborted, "{offset}");
    }
    for (offset, epoch, expected) in
        [(4, 1, None), (5, 1, Some((1, 4))), (6, 2, Some((1, 4))), (8, 3, None), (12, 5, None)]
    {
        let request = ReadRequest { last_epoch: Some(LeaderEpoch(epoch)), ..request(prefix, offset) };
        let found = match fixture.read(prefix, request).await {
            Err(FetchError::Truncated { epoch, end }) => Some((epoch.get(), end.get())),
            outcome => outcome.map(|_| None).unwrap(),
        };
        assert_eq!(found, expected, "offset {offset} after epoch {epoch}");
    }
}

#[tokio::test(start_paused = true)]
async fn read_passes_over_batches_that_compaction_has_emptied() {
    let fixture = Fixture::new(0);
    let mut log = batches(8);
    for number in [1, 2, 3, 4, 7] {
        let header = BatchHeader { record_count: 0, ..BatchHeader::parse(&log[number]).unwrap() };
        log[number][..HEADER_BYTES].copy_from_slice(&header.encode());
    }
    let prefix = fixture.upload(0, &log, 4).await;
    assert!(fixture.consume(prefix).await == [0, 5, 6, 7].map(|number| &log[number][..]).concat());
    let repeated = fixture.read_at(prefix, 4).now_or_never().expect("the gap needs no second download");
    assert_eq!(repeated.unwrap().next_offset, Offset(8));
    assert!(fixture.read_at(prefix, 0).await.unwrap().batches == log[0]);
}

#[tokio::test(start_paused = true)]
async fn searches_by_time_match_a_scan_from_every_log_start() {
    let times: Vec<i64> = (0..32).map(|offset| offset * 7 % 11 + (32 - offset) / 2).collect();
    let log: Vec<_> = (0..).step_by(2).zip(times.chunks(2)).map(|(base, times)| batch(base, times)).collect();
    let fixture = Fixture::new(0);
    let whole = fixture.upload(0, &log, 4).await;
    let loader = &fixture.fetcher.loader;
    for start in 0..29 {
        let prefix = Prefix { start: Offset(start), local_start: Offset(29), ..whole };
        let records = || (0..).zip(times.iter().copied()).filter(|(offset, _)| *offset >= start);
        assert_eq!(loader.greatest_timestamp(&prefix).await.ok(), records().map(|(_, time)| time).max());
        for wanted in 0..28 {
            let found = loader.first_since(&prefix, wanted).await.unwrap();
            let found = found.and_then(|found| found.offset.map(Offset::get).zip(found.timestamp_ms));
            assert_eq!(
                found,
                records().find(|(offset, time)| *offset < 29 && *time >= wanted),
                "{wanted} from {start}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn group_lag_skips_markers() {
    let fixture = Fixture::new(0);
    let mut log = batches(4);
    let positions = Positions::default();
    for number in [1, 3] {
        // The attribute of a control batch.
        log[number][22] |= 0x20;
    }
    let prefix = fixture.upload(0, &log, 4).await;
    for (position, next) in [(2, Next::Records(4)), (5, Next::Records(5)), (6, Next::Markers(Offset(8)))] {
        positions.load(&fixture.fetcher.loader, &prefix, Offset(position)).await.unwrap();
        assert_eq!(positions.get(&prefix, Offset(position)), Some(next));
    }
    assert_eq!(
        positions.get(&Prefix { end: Offset(9), ..prefix }, Offset(6)),
        None,
        "records may follow now"
    );
}

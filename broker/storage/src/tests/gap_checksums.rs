//! A batch that has moved within the gaps beside it is never served, copied or overlooked.

use super::{damage::segments, *};
use cairn_base::levels::FeatureLevel;
use std::{collections::BTreeSet, time::Duration};

/// The offsets from one batch to the next. Flipping bit 2 or 3 of a base offset keeps the batch between its neighbours.
const STRIDE: i64 = 32;
const BATCHES: i64 = 12;

fn options(feature_level: FeatureLevel) -> StoreOptions {
    StoreOptions {
        feature_level,
        index_interval_bytes: 512,
        scrub: ScrubOptions { bytes_per_second: 1 << 30, interval: Duration::ZERO },
        compaction: CompactorOptions { interval: Duration::ZERO, ..CompactorOptions::default() },
        ..small_options()
    }
}

fn open_log(path: &Path, level: FeatureLevel) -> (Store, Log) {
    let (store, report) = open_with(path, CommitDriver::Stepped, options(level));
    assert_eq!(report.problems, Vec::<String>::new());
    let log = store.create_log(LOG, Offset::ZERO, LogOptions::default()).expect("created or there");
    (store, log)
}

/// A batch whose value is its offset.
fn batch_at(offset: i64) -> Batch {
    let stamped = batch(u64::try_from(offset).expect("positive"), 100).stamp(offset, EPOCH.get(), None);
    Batch::parse(stamped.to_bytes()).expect("parses")
}

fn offset_of(number: i64) -> i64 {
    STRIDE * number + 8
}

fn append(log: &Log, numbers: std::ops::Range<i64>) {
    for number in numbers {
        log.append_as_follower(&batch_at(offset_of(number))).expect("appended");
    }
}

/// Stores a segment with gaps, and a later one if `seals`.
fn store_gaps(path: &Path, seals: bool) {
    let (store, log) = open_log(path, FeatureLevel::LATEST);
    append(&log, 0..BATCHES);
    if seals {
        log.roll_if_active_below(log.end());
        append(&log, BATCHES..BATCHES + 1);
    }
    store.close().expect("closed");
}

/// Flips a bit of the base offset of the first segment's batch at this offset.
fn move_batch(path: &Path, offset: i64, bit: u8) {
    let file = &segments(path)[0];
    let mut bytes = std::fs::read(file).expect("read");
    let batch = batch_at(offset);
    let position = bytes.windows(batch.total_bytes()).position(|window| window == &**batch.bytes());
    bytes[position.expect("stored") + 7] ^= bit;
    std::fs::write(file, bytes).expect("written");
}

/// Reads the whole log one batch at a time, checks that each is at its true offset, and returns those offsets.
fn served(log: &Log) -> Vec<i64> {
    let mut offsets = Vec::new();
    let mut offset = log.start();
    while offset < log.end() {
        offset = match log.read(offset, log.end(), 1, Residency::MayBlock) {
            Ok(run) if run.bytes.is_empty() => run.next_offset,
            Ok(run) => {
                let base = run.next_offset.get() - 1;
                assert_eq!(run.bytes, batch_at(base).bytes(), "a batch is served at the wrong offset {base}");
                offsets.push(base);
                run.next_offset
            }
            Err(ReadError::Damaged { to, .. }) => to,
            Err(error) => panic!("{error}"),
        };
    }
    offsets
}

fn damage_found_offline(path: &Path) -> Vec<(Offset, Offset)> {
    let report = verify(&*OsDisk::shared(), path.parent().expect("the data directory"), &mut |_| {})
        .expect("verified");
    report.damage.iter().filter_map(|damage| damage.offsets).collect()
}

#[test]
fn moved_batch_is_found_wherever_it_is_and_costs_one_interval() {
    for (seals, bit) in [(false, 4), (true, 8)] {
        for moved in (0..BATCHES).map(offset_of) {
            let directory = tempfile::tempdir().expect("a directory");
            let path = directory.path().join("data");
            store_gaps(&path, seals);
            assert_eq!(damage_found_offline(&path), []);
            move_batch(&path, moved, bit);
            let found = damage_found_offline(&path);
            assert!(
                matches!(found[..], [(from, to)] if (from..to).contains(&Offset(moved))),
                "{moved}: {found:?}"
            );
            let (_store, log) = open_log(&path, FeatureLevel::LATEST);
            let timestamp = log.offset_for_timestamp(1_000 + moved, log.end());
            assert!(matches!(timestamp, Err(ReadError::Damaged { .. })), "{moved}: {timestamp:?}");
            // An interval has three batches.
            assert_eq!(served(&log).len(), 9 + usize::from(seals), "{moved}");
        }
    }
}

#[test]
fn moved_batch_is_found_beside_a_batch_with_a_wrong_checksum() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    store_gaps(&path, true);
    move_batch(&path, offset_of(1), 4);
    let file = &segments(&path)[0];
    let mut bytes = std::fs::read(file).expect("read");
    bytes[HEADER_BYTES + 20] ^= 1;
    std::fs::write(file, bytes).expect("written");
    let (_store, log) = open_log(&path, FeatureLevel::LATEST);
    assert!(!served(&log).contains(&offset_of(1)));
}

#[test]
fn scrubber_finds_a_moved_batch_and_repair_restores_it() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    store_gaps(&path, true);
    move_batch(&path, offset_of(4), 4);
    let (store, log) = open_log(&path, FeatureLevel::LATEST);
    for _ in 0..50 {
        store.maintain();
    }
    let mut repair = log.start_repair().expect("started").expect("the scrubber has found it");
    let MissingRange { from, to } = repair.next_missing().expect("missing");
    let missing = (0..BATCHES).map(offset_of).filter(|offset| (from..to).contains(&Offset(*offset)));
    let batches: Vec<u8> = missing.flat_map(|offset| batch_at(offset).bytes().to_vec()).collect();
    repair.supply(batches.into(), to).expect("accepted");
    repair.finish().expect("repaired");
    assert_eq!(served(&log), Vec::from_iter((0..=BATCHES).map(offset_of)));
}

#[test]
fn compaction_does_not_give_a_moved_batch_new_checksums() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    store_gaps(&path, true);
    // The last record of the segment's only key, which compaction would keep.
    move_batch(&path, offset_of(BATCHES - 1), 8);
    let scrub = ScrubOptions { bytes_per_second: 0, ..ScrubOptions::default() };
    let (store, _) =
        open_with(&path, CommitDriver::Stepped, StoreOptions { scrub, ..options(FeatureLevel::LATEST) });
    let log = store.log(LOG).expect("there");
    let compaction = CompactionOptions {
        dirty_ratio_min_millionths: 0,
        lag_min_ms: 0,
        lag_max_ms: None,
        delete_retention_ms: 0,
    };
    log.set_options(LogOptions { compaction: Some(compaction), ..LogOptions::default() });
    log.record_high_watermark(log.end());
    for _ in 0..50 {
        store.maintain();
    }
    assert!(store.status().compaction.segments_left_alone > 0);
    assert!(!served(&log).contains(&offset_of(BATCHES - 1)));
}

/// Appends with and without gaps, truncates, rolls and restarts at random. No intact batch may be rejected, and the checksums must
/// still be in use at the end.
#[test]
fn checksums_follow_appends_truncations_restarts_and_the_feature_level() {
    for seed in 1..=12_u64 {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("data");
        let mut random = seed;
        let mut below = |bound: u32| {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            i64::try_from((random >> 33) % u64::from(bound)).expect("small")
        };
        let first_level = if seed.is_multiple_of(3) { FeatureLevel(5) } else { FeatureLevel::LATEST };
        let (mut store, mut log) = open_log(&path, first_level);
        let mut model = BTreeSet::new();
        for step in 0..40 {
            for _ in 0..below(60) {
                let offset = log.end().get() + if step > 8 && below(3) == 0 { below(9) } else { 0 };
                log.append_as_follower(&batch_at(offset)).expect("appended");
                model.insert(offset);
            }
            match below(8) {
                0 => log.truncate(Offset((log.end().get() - below(40)).max(0))).expect("truncated"),
                1 if below(3) == 0 => log.roll_if_active_below(log.end()),
                2 | 3 => store.checkpoint().expect("a checkpoint"),
                4 | 5 => {
                    store.sync().expect("synced");
                    let level = store.level();
                    drop((log, store));
                    (store, log) = open_log(&path, level);
                }
                _ if step > 20 => store.raise_level(FeatureLevel::LATEST),
                _ => {}
            }
            model.retain(|offset| *offset < log.end().get());
            if step % 4 == 3 {
                assert_eq!(served(&log), Vec::from_iter(model.iter().copied()), "seed {seed}, step {step}");
            }
        }
        let core = Arc::clone(&store.engine().logs.read()[&LOG]);
        let has_checksums =
            core.state.lock().segments.iter().all(|segment| segment.index.gap_checksum().is_some());
        assert!(has_checksums || first_level < FeatureLevel::LATEST, "seed {seed}");
        store.close().expect("closed");
        assert_eq!(damage_found_offline(&path), [], "seed {seed}");
    }
}

#[test]
fn replayed_truncation_does_not_give_a_moved_batch_new_checksums() {
    // At the end of the first segment, and inside it.
    for end in [offset_of(BATCHES - 1) + 1, offset_of(BATCHES - 2)] {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("data");
        store_gaps(&path, true);
        move_batch(&path, offset_of(1), 4);
        let (store, log) = open_log(&path, FeatureLevel::LATEST);
        log.truncate(Offset(end)).expect("truncated");
        drop((log, store));

        let (_store, log) = open_log(&path, FeatureLevel::LATEST);
        let served = served(&log);
        assert!(!served.contains(&offset_of(1)) && served.contains(&offset_of(BATCHES - 3)), "{served:?}");
    }
}

#[test]
fn level_5_stores_no_checksums() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    let (store, log) = open_log(&path, FeatureLevel(5));
    append(&log, 0..BATCHES);
    log.roll_if_active_below(log.end());
    append(&log, BATCHES..2 * BATCHES);
    store.close().expect("closed");
    let index = std::fs::read(segments(&path)[0].with_extension("index")).expect("read");
    assert!(index.starts_with(b"CIDX\x01"));
    let (store, log) = open_log(&path, FeatureLevel::LATEST);
    let core = Arc::clone(&store.engine().logs.read()[&LOG]);
    assert!(core.state.lock().segments.iter().all(|segment| segment.end_boundary().is_none()));
    assert_eq!(served(&log), Vec::from_iter((0..2 * BATCHES).map(offset_of)));
}

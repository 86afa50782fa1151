//! Offsets between two segments that were lost to journal corruption. Compaction neither makes them readable nor treats
//! them as deleted.

use super::*;
use crate::segment::hole::Hole;

#[test]
fn offsets_lost_between_segments_stay_lost_and_later_tombstones_are_kept() {
    let directory = tempfile::tempdir().expect("a directory");
    // The scrubber rereads everything continuously.
    let scrub = ScrubOptions { bytes_per_second: 1 << 30, interval: Duration::ZERO };
    let options = StoreOptions { scrub, ..options() };
    let (store, _) = open_with(&directory.path().join("data"), CommitDriver::Stepped, options);
    let log = store.create_log(LOG, Offset::ZERO, compacted()).expect("created");
    let append_at = |records: &[(i64, &str, Option<&str>)]| {
        // Each record gets its own segment, which compaction may merge.
        log.set_options(LogOptions { segment_bytes: 1, ..compacted() });
        for (base, key, value) in records {
            let stamped = keyed(key, *value).stamp(*base, EPOCH.get(), None);
            let batch = Batch::parse(stamped.to_bytes()).expect("parses");
            log.append_as_follower(&batch).expect("appended");
        }
        log.set_options(compacted());
    };
    append_at(&[
        (0, "a", Some("0")),
        (1, "b", Some("1")),
        (8, "a", None),
        (9, "c", Some("9")),
        (10, "d", Some("10")),
    ]);
    let engine = store.engine();
    let lost = (Offset(2), Offset(8));
    let core = Arc::clone(&engine.logs.read()[&LOG]);
    let mut state = core.state.lock();
    let hole = Hole { from: lost.0, to: lost.1, segment: Offset(1), position: state.segments[1].bytes };
    assert!(state.record_damage(hole.range(&engine.files, LOG)));
    state.holes.push(hole);
    engine.publish(&core, &state);
    drop(state);
    set_floor(&log, i64::MAX);

    compact(&store, &log);
    append_at(&[(11, "e", Some("11")), (12, "f", Some("12"))]);
    compact(&store, &log);
    let status = store.status();
    assert!(status.compaction.rounds > 1 && status.scrub.passes > 1, "{status:?}");
    assert_eq!(
        core.state.lock().segments[0].end,
        lost.0,
        "only the segments before the lost offsets are merged"
    );
    assert_eq!((log.first_damaged(), log.checkpointed_compacted_to()), (Some(lost.0), lost.0));
    let read = log.read(Offset(5), log.end(), 1, Residency::MayBlock);
    assert!(matches!(read, Err(ReadError::Damaged { from, to, .. }) if (from, to) == lost), "{read:?}");
    let tombstone = log.read(lost.1, log.end(), 1, Residency::MayBlock).expect("readable");
    assert_eq!(
        tombstone.next_offset,
        lost.1.advance(1),
        "the tombstone may have to delete a repaired record"
    );
}

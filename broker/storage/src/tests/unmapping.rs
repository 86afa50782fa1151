//! Maps that reads have covered widely are dropped, because their page tables cannot be reclaimed.

use super::{damage::segments, *};

#[test]
fn wide_map_goes_with_its_last_slice_and_a_narrow_one_stays() {
    let directory = tempfile::tempdir().unwrap();
    let (store, _) = open(directory.path());
    let log = store.create_log(LOG, Offset::ZERO, LogOptions::default()).unwrap();
    for number in 0..40 {
        log.append(&batch(number, 100_000), EPOCH).unwrap();
        store.sync().unwrap();
    }
    let file = segments(directory.path())[0].canonicalize().unwrap();
    let maps = || std::fs::read_to_string("/proc/self/maps").unwrap().matches(file.to_str().unwrap()).count();
    let read = |offset| log.read(Offset(offset), log.end(), 1, Residency::MayBlock).unwrap().bytes;

    drop(read(39));
    store.trim_maps();
    assert_eq!(maps(), 1, "a tail reader keeps its map");

    let held = read(0);
    store.trim_maps();
    assert!(Batch::parse(held).unwrap().crc_ok(), "a slice outlives the trim");
    assert_eq!(maps(), 0);
    assert_eq!(check_all(&log), 40);
}

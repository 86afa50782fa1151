//! A follower builds the same log from runs of batches as from single ones, and a backlog blocks no other log.

use super::{damage::segments, *};
use cairn_disk::testing::{DiskOp, Stall};
use std::{ops::Range, thread};

/// Batches as a leader stores them, each numbered with its offset.
fn leader_batches(offsets: Range<u32>, epoch: i32, value_bytes: usize) -> Vec<Batch> {
    let stamp = |offset: u32| batch(offset.into(), value_bytes).stamp(offset.into(), epoch, None).to_bytes();
    offsets.map(|offset| Batch::parse(stamp(offset)).expect("a batch")).collect()
}

#[test]
fn runs_produce_the_same_segments_and_epochs_as_single_batches() {
    let batches = [
        leader_batches(0..50, 1, 100),
        leader_batches(50..52, 1, 5_000),
        leader_batches(60..70, 1, 100),
        leader_batches(70..99, 4, 100),
    ]
    .concat();
    let [single, together] = [1, batches.len()].map(|count| {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("data");
        let (store, _) = open(&path);
        let log = store.create_log(LOG, Offset::ZERO, small_log()).expect("created");
        for run in batches.chunks(count) {
            log.append_all_as_follower(run, Urgency::Awaited).expect("appended");
        }
        store.sync().expect("synced");
        drop((log, store));
        let log = open(&path).0.log(LOG).expect("there");
        assert_eq!(check_all(&log), 99);
        assert_eq!(log.end_offset_for(LeaderEpoch(3)), Some((LeaderEpoch(1), Offset(70))));
        segments(&path).iter().map(|file| file.file_name().expect("a name").to_owned()).collect::<Vec<_>>()
    });
    assert!(single.len() > 5, "{single:?}");
    assert_eq!(together, single);
}

#[test]
fn run_stops_before_a_noncontiguous_batch() {
    for noncontiguous in [leader_batches(2..5, 2, 100), leader_batches(3..5, 1, 100)] {
        let directory = tempfile::tempdir().expect("a directory");
        let (store, _) = open(&directory.path().join("data"));
        let log = store.create_log(LOG, Offset::ZERO, small_log()).expect("created");
        let result = log.append_all_as_follower(
            &[leader_batches(0..3, 2, 100), noncontiguous].concat(),
            Urgency::Backlog,
        );
        assert!(matches!(result, Err(AppendError::NotContiguous { .. })), "{result:?}");
        assert_eq!(check_all(&log), 3);
    }
}

#[test]
fn backlog_is_written_once_and_its_sync_blocks_no_other_log() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("data");
    let stall = Arc::new(Stall::default());
    let (store, _) =
        Store::open(setup_on(stall.disk(OsDisk::shared()), &path, small_options())).expect("it opens");
    let [lagging, other] =
        [LOG, LogId(8)].map(|id| store.create_log(id, Offset::ZERO, LogOptions::default()).expect("created"));
    stall.begin(DiskOp::Sync, &path.join("logs"));
    thread::scope(|scope| {
        scope.spawn(|| {
            lagging
                .append_all_as_follower(&leader_batches(0..30, 1, 10_000), Urgency::Backlog)
                .expect("appended")
        });
        stall.wait_until_stalled();
        fill(&other, 1);
        store.sync().expect("synced");
        assert_eq!((other.durable(), lagging.durable()), (Offset(1), Offset(0)));
        assert!(stall.end(), "the journal waited for the backlog");
    });
    store.sync().expect("synced");
    let journal_bytes = store.status().journal_bytes_uncheckpointed;
    assert!(journal_bytes < 100_000, "{journal_bytes} bytes of the journal for 300,000");
    drop((lagging, other, store));
    assert_eq!(check_all(&open(&path).0.log(LOG).expect("there")), 30);
}

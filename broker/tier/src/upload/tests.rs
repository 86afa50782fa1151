//! The uploader's decisions, without a log or a store.

use super::{
    chain::Chain,
    head::Head,
    lag::Lag,
    plan::{self, Deferred, Step, Waiting},
    retention::Retention,
};
use crate::{
    TierOptions,
    format::{Entry, Kind, ObjectId, ObjectName},
};
use cairn_base::{
    clock::Monotonic,
    ids::{ClusterId, LeaderEpoch, Offset},
};
use cairn_metadata::{
    CopyLag, TierPointer,
    testing::{partition, uuid},
};
use cairn_replication::Backlog;
use std::time::Duration;

const MIB: u64 = 1 << 20;
const EPOCH: LeaderEpoch = LeaderEpoch(1);

fn id(sequence: u64) -> ObjectId {
    ObjectId { cluster: ClusterId(uuid(1)), epoch: EPOCH, sequence }
}

fn backlog(local_start: i64, bytes: u64) -> Backlog {
    Backlog {
        leader_epoch: EPOCH,
        local_start: Offset(local_start),
        end: Offset(100),
        log_end: Offset(100),
        bytes,
        unuploaded_bytes: bytes,
        local_bytes: bytes,
        oldest_append_ms: None,
        epoch_before: None,
        expired_below: None,
        is_disk_low: false,
        is_damaged: false,
    }
}

/// Objects of 10 offsets and 100 bytes that arrived at these times, in pages of two. Their timestamps are 0.
fn head(arrivals: &[i64]) -> Head {
    let mut head = Head::empty(partition(1, 0), id(arrivals.len() as u64), false, Offset::ZERO);
    for &last_append_ms in arrivals {
        let start = head.manifest.end;
        let end = head.manifest.end.advance(10);
        let entry = Entry {
            id: id(start.get().unsigned_abs()),
            start,
            end,
            bytes: 100,
            index_bytes: 1,
            max_timestamp_ms: 0,
            last_append_ms,
        };
        head.append(entry, &[(EPOCH, start)]);
        head.split_page(2, || id(0));
    }
    head
}

fn waiting(backlog: &Backlog, seconds: u64) -> Waiting<'_> {
    Waiting {
        backlog,
        waited: Duration::from_secs(seconds),
        segment_bytes: 256 * MIB,
        holds_schemas: false,
        lag: None,
        deferred: None,
    }
}

fn objects_due(waiting: Waiting<'_>) -> usize {
    match plan::upload(&waiting, &TierOptions::default(), 5000) {
        Some(Step::Upload { objects, .. }) => objects,
        _ => 0,
    }
}

#[test]
fn upload_waits_for_a_full_object_or_the_interval() {
    let due = |mib, seconds| objects_due(waiting(&backlog(0, mib * MIB), seconds));
    assert_eq!([due(0, 3600), due(63, 3599), due(1, 3600), due(64, 0)], [0, 0, 1, 1]);
    assert_eq!([due(130, 0), due(130, 3600), due(9999, 0)], [2, 3, 4]);
    assert_eq!(objects_due(Waiting { segment_bytes: 2 * MIB, ..waiting(&backlog(0, 5 * MIB), 0) }), 2);
}

#[test]
fn schemas_do_not_wait_for_the_interval() {
    let due = |bytes| objects_due(Waiting { holds_schemas: true, ..waiting(&backlog(0, bytes), 0) });
    assert_eq!([due(0), due(100)], [0, 1]);
}

#[test]
fn copy_lag_delays_an_object_until_either_limit_or_a_low_disk() {
    let due = |backlog, newest_ms| {
        let lag = Some(CopyLag { ms: Some(1000), bytes: Some(500) });
        let deferred = Some(Deferred { start: Offset::ZERO, bytes: 100, newest_ms });
        objects_due(Waiting { lag, deferred, ..waiting(&backlog, 10) })
    };
    assert_eq!(
        [due(backlog(0, 599), 4001), due(backlog(0, 600), 4001), due(backlog(0, 599), 4000)],
        [0, 1, 1]
    );
    assert_eq!(due(Backlog { is_disk_low: true, ..backlog(0, 599) }, 4001), 1);
}

#[test]
fn later_appends_do_not_hide_records_that_compaction_removed() {
    let backup = head(&[1, 2]).pointer();
    let is_stale =
        |local_bytes| plan::has_removed_records(&backup, &Backlog { local_bytes, ..backlog(0, 500) });
    assert_eq!([is_stale(700), is_stale(699)], [false, true]);
}

/// Returns the start after retention, with the manifest and without it.
fn retained(head: &Head, backlog: Backlog, bytes: Option<u64>, expired_before_ms: i64) -> [i64; 2] {
    let retention = Retention { bytes, is_too_old: &|newest_ms| newest_ms < expired_before_ms };
    [Some(head), None].map(|loaded| retention.start(Some(&head.pointer()), loaded, &backlog).get())
}

#[test]
fn retention_by_size_counts_each_byte_once() {
    // The last two objects are also local, and 50 bytes are only local.
    let backlog = Backlog { local_bytes: 250, ..backlog(10, 50) };
    let by_size = |limit| retained(&head(&[1, 2, 3]), backlog, Some(limit), 0);
    assert_eq!([by_size(251), by_size(250), by_size(50)], [[0, 0], [10, 0], [10, 10]]);
}

#[test]
fn retention_by_size_counts_a_partly_replaced_object_once() {
    let mut head = head(&[1, 2]);
    let damaged = head.manifest.objects.pop().unwrap();
    head.manifest.objects.extend([
        Entry { end: Offset(13), ..damaged },
        Entry { id: id(99), start: Offset(13), end: Offset(14), bytes: 10, ..damaged },
        Entry { start: Offset(14), ..damaged },
    ]);
    assert_eq!(head.pointer().bytes, 210);
    let by_size = |limit| retained(&head, backlog(20, 0), Some(limit), 0)[0];
    assert_eq!([by_size(111), by_size(110)], [0, 13]);
}

#[test]
fn expired_local_segment_does_not_delete_newer_remote_records() {
    let backlog = Backlog { expired_below: Some(Offset(70)), ..backlog(50, 50) };
    let by_age = |before_ms| retained(&head(&[1, 500, 3, 1000, 5]), backlog, None, before_ms);
    assert_eq!([by_age(1), by_age(100), by_age(501), by_age(1001)], [[0, 0], [10, 0], [20, 0], [70, 70]]);
}

#[test]
fn page_and_pointer_of_an_earlier_release_expire_nothing_early() {
    let mut head = head(&[1, 2, 500, 600, 700]);
    head.manifest.pages.iter_mut().for_each(|page| page.last_append_ms = 0);
    let pointer = TierPointer { newest_timestamp_ms: Some(0), ..head.pointer() };
    let start = |head, before_ms| {
        let retention = Retention { bytes: None, is_too_old: &|newest_ms| newest_ms < before_ms };
        retention.start(Some(&pointer), head, &backlog(50, 0)).get()
    };
    assert_eq!([start(None, 100), start(Some(&head), 100), start(Some(&head), 701)], [0, 20, 50]);
}

#[test]
fn late_commit_of_an_earlier_manifest_keeps_the_later_ones() {
    let partition = partition(1, 0);
    let [first, second, third] = [1, 2, 3].map(|objects| head(&vec![0; objects]).pointer());
    let dropped = |sequence| vec![ObjectName { partition, id: id(sequence), kind: Kind::Manifest }];
    let mut chain = Chain::new(Some(first));
    chain.push(second, dropped(1));
    chain.push(third, dropped(2));
    assert_eq!(chain.observe(Some(first)), Some(vec![]));
    assert_eq!(chain.observe(Some(second)), Some(dropped(1)));
    let commit = chain.commit(partition, EPOCH).unwrap();
    assert_eq!((commit.base, commit.pointer), (Some(second.base()), third));
    assert_eq!(chain.observe(Some(second.starting_at(Offset(31)))), Some(vec![]));
    assert_eq!((chain.commit(partition, EPOCH), chain.uploaded().unwrap().end), (None, Offset(31)));
    assert_eq!(chain.observe(None), None);
}

#[test]
fn lag_is_the_age_of_the_oldest_uncommitted_range() {
    let mut lag = Lag::default();
    let steps = [(0, 10, 0), (0, 20, 5), (10, 30, 7), (25, 30, 8), (25, 25, 9)];
    let lags = steps.map(|(committed, due, seconds)| {
        let now = Monotonic(Duration::from_secs(seconds));
        lag.update(Offset(committed), Offset(due), now);
        lag.due_for(now).map(|lag| lag.as_secs())
    });
    assert_eq!(lags, [Some(0), Some(5), Some(2), Some(1), None]);
}

//! Tests a voter that crashes while its disk has no space for an incoming snapshot.

use super::*;
use crate::raft::{
    codec::types::{log_id, next_index},
    store::{flushes::Flushes, open, voter_file::VoterRecord},
};
use cairn_base::ids::LogId;
use cairn_disk::testing::{DiskOp, HookedDisk};
use cairn_disk::{DiskError, DiskErrorKind, OpenMode};
use cairn_storage::DeletionCause;
use tokio::sync::watch;

/// A disk that rejects every new snapshot and counts the rejections.
fn without_snapshots(rejections: watch::Sender<u32>) -> SharedDisk {
    HookedDisk::shared(OsDisk::shared(), move |step, path| {
        let is_snapshot = path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("snapshot"));
        if !is_snapshot || step != DiskOp::Open(OpenMode::CreateOrTruncate) {
            return Ok(());
        }
        rejections.send_modify(|rejected| *rejected += 1);
        let path = path.to_path_buf();
        let detail = "on purpose".into();
        Err(DiskError { kind: DiskErrorKind::NoSpace, operation: "create", path, detail })
    })
}

/// Three voters, one of which is stopped and lags so far that the others may send it a snapshot.
async fn with_lagging_voter(retained_entries: u64) -> (Cluster, u32) {
    let mut cluster = Cluster::of(1..=3);
    cluster.options.retained_entries = retained_entries;
    cluster.options.snapshot_after_commands = 10;
    for broker in 1..=3 {
        cluster.start(broker).await;
    }
    form(&cluster.running[&1]).await;
    cluster.wait_for_convergence().await;
    let leader = cluster.leader().await;
    let lagging = (1..=3).find(|broker| *broker != leader).expect("two others");
    cluster.kill(lagging).await;
    for _ in 0..50 {
        allocate(&cluster.running[&leader]).await.expect("two are enough");
    }
    (cluster, lagging)
}

#[tokio::test(flavor = "multi_thread")]
async fn voter_restarts_after_a_crash_during_snapshot_installation() {
    let (mut cluster, lagging) = with_lagging_voter(0).await;
    let (rejections, mut rejected) = watch::channel(0);
    cluster.disk = without_snapshots(rejections);
    let log = cluster.start(lagging).await.shared().node().log.clone();
    // After several retries the voter has done everything that it does without the snapshot.
    with_timeout(rejected.wait_for(|rejected| *rejected > 2)).await.expect("it runs");
    assert_eq!(log.record().purged, None, "the snapshot is not on disk");
    let entries = log.read(0, u64::MAX, usize::MAX).expect("readable");
    assert_eq!(entries.len() as u64, next_index(log.last().as_ref()), "nothing is appended after a gap");
    drop(log);
    with_timeout(cluster.kill(lagging)).await;
    cluster.disk = OsDisk::shared();
    cluster.start(lagging).await;
    cluster.assert_all_can_commit().await;
}

/// Recreates the state that an earlier build left: the log is purged up to a snapshot that never reached the disk.
fn purge_past_snapshot(setup: &MetadataSetup) {
    let flushes = Arc::new(Flushes::new(watch::Sender::new(None)));
    let stored = open::load(setup, &flushes).expect("it opens");
    let log = stored.log.store().log(LogId(1)).expect("there");
    log.advance_start(log.end(), DeletionCause::Snapshot).expect("cut off");
    stored.log.close().expect("closed");
    let record = VoterRecord { purged: Some(log_id(1, 40)), ..stored.log.record() };
    record.write(&*setup.disk, &setup.path).expect("written");
}

#[tokio::test(flavor = "multi_thread")]
async fn voter_restarts_after_an_earlier_build_lost_its_snapshot() {
    // The others send it a snapshot, or their log from the first entry on.
    for retained_entries in [0, 1000] {
        let (mut cluster, lagging) = with_lagging_voter(retained_entries).await;
        purge_past_snapshot(&cluster.setup(&voter(lagging), cluster.directories[&lagging].path()));
        for _ in 0..2 {
            cluster.start(lagging).await;
            cluster.assert_all_can_commit().await;
            cluster.kill(lagging).await;
        }
    }
}

//! Tests a voter that crashes while its disk has no space for an incoming snapshot.

use super::*;
use crate::raft::{
    codec::types::log_id,
    store::{flushes::Flushes, open, voter_file::VoterRecord},
};
use cairn_base::ids::LogId;
use cairn_disk::testing::{AskingDisk, Step};
use cairn_disk::{DiskError, DiskErrorKind, OpenMode};
use cairn_storage::DeletionCause;
use tokio::sync::watch;

/// A disk that rejects every new snapshot and counts the rejections.
fn without_snapshots(refusals: watch::Sender<u32>) -> SharedDisk {
    AskingDisk::shared(OsDisk::shared(), move |step, path| {
        let is_snapshot = path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("snapshot"));
        if !is_snapshot || step != Step::Open(OpenMode::CreateOrTruncate) {
            return Ok(());
        }
        refusals.send_modify(|refused| *refused += 1);
        let (path, detail) = (path.to_path_buf(), "on purpose".into());
        Err(DiskError { kind: DiskErrorKind::NoSpace, operation: "create", path, detail })
    })
}

/// Three voters, one of which is stopped and lags so far that the others may send it a snapshot.
async fn one_behind(kept_entries: u64) -> (Cluster, u32) {
    let mut cluster = Cluster::of(1..=3);
    cluster.options.kept_entries = kept_entries;
    cluster.options.snapshot_after_commands = 10;
    for broker in 1..=3 {
        cluster.start(broker).await;
    }
    form(&cluster.running[&1]).await;
    cluster.agree().await;
    let leader = cluster.leader().await;
    let away = (1..=3).find(|broker| *broker != leader).expect("two others");
    cluster.kill(away).await;
    for _ in 0..50 {
        allocate(&cluster.running[&leader]).await.expect("two are enough");
    }
    (cluster, away)
}

#[tokio::test(flavor = "multi_thread")]
async fn voter_restarts_after_a_crash_during_snapshot_installation() {
    let (mut cluster, away) = one_behind(0).await;
    let (refusals, mut refused) = watch::channel(0);
    cluster.disk = without_snapshots(refusals);
    cluster.start(away).await;
    // After several retries the voter has done everything that it does without the snapshot.
    in_time(refused.wait_for(|refused| *refused > 2)).await.expect("it runs");
    in_time(cluster.kill(away)).await;
    cluster.disk = OsDisk::shared();
    cluster.start(away).await;
    cluster.works_everywhere().await;
}

/// Recreates the state that an earlier build left: the log is purged up to a snapshot that never reached the disk.
fn cut_ahead(setup: &MetadataSetup) {
    let flushes = Arc::new(Flushes::new(watch::Sender::new(None)));
    let found = open::find(setup, &flushes).expect("it opens");
    let log = found.log.store().log(LogId(1)).expect("there");
    log.advance_start(log.end(), DeletionCause::Snapshot).expect("cut off");
    found.log.close().expect("closed");
    let record = VoterRecord { purged: Some(log_id(1, 40)), ..found.log.record() };
    record.write(&*setup.disk, &setup.path).expect("written");
}

#[tokio::test(flavor = "multi_thread")]
async fn voter_restarts_after_an_earlier_build_lost_its_snapshot() {
    // The others send it a snapshot, or their log from the first entry on.
    for kept_entries in [0, 1000] {
        let (mut cluster, away) = one_behind(kept_entries).await;
        cut_ahead(&cluster.setup(&voter(away), cluster.directories[&away].path()));
        for _ in 0..2 {
            cluster.start(away).await;
            cluster.works_everywhere().await;
            cluster.kill(away).await;
        }
    }
}

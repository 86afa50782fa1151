//! Tests a majority that consists of a lagging voter and one whose disk went back.

use super::{Cluster, allocate};
use std::process::Command;

#[tokio::test(flavor = "multi_thread")]
async fn forgotten_terms_are_not_used_again() {
    let mut cluster = Cluster::formed(1..=3).await;
    cluster.wait_for_convergence().await;
    let lagging = cluster.leader().await;
    let restored = lagging % 3 + 1;
    let intact = restored % 3 + 1;
    cluster.kill(restored).await;
    let snapshot = tempfile::tempdir().expect("a directory");
    let source = cluster.directories[&restored].path().join("metadata");
    assert!(Command::new("cp").arg("-r").arg(source).arg(snapshot.path()).status().expect("cp").success());
    let node = cluster.start(restored).await.shared().node();
    cluster.assert_all_can_commit().await;
    let last = cluster.running[&lagging].shared().node().log.last();
    super::with_timeout(node.machine.wait_until_applied(last)).await;
    drop(node);

    cluster.kill(lagging).await;
    allocate(&cluster.running[&intact]).await.expect("two are enough");
    let forgotten = cluster.running[&intact].shared().node().metrics().current_term;
    cluster.kill(intact).await;
    cluster.kill(restored).await;

    cluster.directories.insert(restored, snapshot);
    cluster.start(restored).await;
    cluster.start(lagging).await;
    cluster.assert_all_can_commit().await;
    let term = cluster.running[&lagging].shared().node().metrics().current_term;
    assert!(term > forgotten, "term {term} follows term {forgotten}");
    cluster.start(intact).await;
    cluster.assert_all_can_commit().await;
}

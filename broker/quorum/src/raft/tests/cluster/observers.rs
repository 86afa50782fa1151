//! Tests a broker without a vote whose source of metadata fails.

use super::*;
use cairn_disk::testing::{DiskOp, Stall};

#[tokio::test(flavor = "multi_thread")]
async fn observer_leaves_a_leader_whose_disk_hangs() {
    let stall = Arc::new(Stall::default());
    let mut cluster = Cluster { disk: stall.disk(OsDisk::shared()), ..Cluster::of(1..=3) };
    for broker in 1..=3 {
        cluster.start(broker).await;
    }
    form(&cluster.running[&1]).await;
    let leader = cluster.leader().await;
    // The observer knows only the leader at first, and so follows it.
    cluster.voters = vec![voter(leader)];
    let observer = cluster.start(4).await;
    allocate(&observer).await.expect("committed");

    stall.begin(DiskOp::Sync, cluster.directories[&leader].path());
    let mut views = observer.quorum();
    let elected = views.wait_for(|view| view.leader.is_some_and(|next| next.get() != leader));
    let writes = async {
        loop {
            let _ = allocate(&observer).await;
        }
    };
    tokio::select! {
        () = writes => {}
        // The stall ends by itself after ten seconds.
        elected = tokio::time::timeout(Duration::from_secs(9), elected) => assert!(elected.is_ok(), "the view is stale"),
    }
    stall.end();
    cluster.assert_all_can_commit().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn observer_leaves_a_frozen_voter_within_its_grace_period() {
    let mut cluster = Cluster::formed_with(1..=3, stable_options()).await;
    let follower = voter(cluster.leader().await % 3 + 1);
    cluster.voters = vec![follower.clone()];
    let observer = cluster.start(4).await;
    allocate(&observer).await.expect("committed");

    cluster.network.freeze(&follower.address);
    let grace = cluster.options.timeouts().observer_grace();
    tokio::time::timeout(grace, allocate(&observer)).await.expect("in time").expect("committed");
}

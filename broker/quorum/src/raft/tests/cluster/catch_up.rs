//! Tests a voter that returns after the network has dropped all its messages.

use super::{Cluster, allocate, form, quick_options, voter, with_timeout};
use crate::MetadataOptions;
use std::time::Duration;

const LAGGING: u32 = 2;
/// Several times the timeout of a small snapshot, and half that of a large one.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(30);

#[tokio::test(flavor = "multi_thread")]
async fn returning_voter_catches_up_by_log_or_snapshot() {
    for retained_entries in [1000, 0] {
        let mut cluster = Cluster::of(1..=3);
        cluster.options.retained_entries = retained_entries;
        cluster.options.snapshot_after_commands = 10;
        for broker in 1..=3 {
            cluster.start(broker).await;
        }
        form(&cluster.running[&1]).await;
        cluster.wait_for_convergence().await;
        cluster.network.isolate(&voter(LAGGING).address, true);
        for _ in 0..50 {
            allocate(&cluster.running[&1]).await.expect("two are enough");
        }
        // The worst moment to return is while the leader waits for the response to a lost snapshot.
        with_timeout(async {
            while retained_entries == 0 && !cluster.network.has_dropped_snapshot() {
                allocate(&cluster.running[&1]).await.expect("two are enough");
            }
        })
        .await;
        assert!(cluster.running[&LAGGING].image().next_producer.get() < 500);
        cluster.network.isolate(&voter(LAGGING).address, false);
        // Wait for the state machine, because the voter may get its image earlier as an observer.
        let last = cluster.running[&1].shared().node().machine.applied_copy().last;
        let node = cluster.running[&LAGGING].shared().node();
        let applied = tokio::time::timeout(CATCH_UP_TIMEOUT, node.machine.wait_until_applied(last)).await;
        assert!(applied.is_ok(), "broker {LAGGING} did not apply {last:?}:\n{}", cluster.describe());
        cluster.wait_for_convergence().await;
        allocate(&cluster.running[&LAGGING]).await.expect("accepted");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_commits_again_after_a_snapshot_replaced_its_pending_entry() {
    let options = MetadataOptions { retained_entries: 0, snapshot_after_commands: 10, ..quick_options() };
    let cluster = Cluster::formed_with(1..=3, options).await;
    cluster.wait_for_convergence().await;
    let deposed = cluster.leader().await;
    let others = [deposed % 3 + 1, (deposed + 1) % 3 + 1];
    cluster.network.isolate(&voter(deposed).address, true);
    // The entry stays in the isolated leader's log, whether or not its proposer waits.
    let _ = tokio::time::timeout(Duration::from_millis(100), allocate(&cluster.running[&deposed])).await;
    with_timeout(async {
        while !cluster.network.has_dropped_snapshot() {
            allocate(&cluster.running[&others[0]]).await.expect("two are enough");
        }
    })
    .await;
    cluster.network.isolate(&voter(deposed).address, false);
    let last = cluster.running[&others[0]].shared().node().machine.applied_copy().last;
    with_timeout(cluster.running[&deposed].shared().node().machine.wait_until_applied(last)).await;
    for other in others {
        cluster.remove(other).await;
    }
    allocate(&cluster.running[&deposed]).await.expect("the last voter commits");
}

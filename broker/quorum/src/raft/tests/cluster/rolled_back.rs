//! Tests a majority that consists of a lagging voter and one whose disk went back.

use super::{
    Cluster, allocate,
    slow_disks::{SyncDelays, allocate_with_retries},
    voter, with_timeout,
};
use std::{process::Command, time::Duration};

const OBSERVER: u32 = 4;

/// A history in which the quorum forgets entries that one voter and an observer have applied.
#[derive(Clone, Copy, Debug, Default)]
struct Scenario {
    forgotten_entries: u64,
    /// The entries that the new majority commits before the others return.
    new_entries: u64,
    /// Whether the third voter is only cut off in the meantime. Otherwise it is stopped.
    keeps_running: bool,
    /// The time of a sync on each voter, once the new majority has started.
    sync_ms: [u64; 3],
}

impl Scenario {
    fn from_seed(seed: u64) -> Self {
        let draw = |salt: u8, limit: u64| {
            let input = [seed.to_be_bytes().as_slice(), &[salt]].concat();
            u64::from(crc32fast::hash(&input)) % limit
        };
        Self {
            forgotten_entries: 1 + draw(0, 7),
            new_entries: 1 + draw(1, 7),
            keeps_running: draw(2, 5) > 0,
            sync_ms: [3, 4, 5].map(|salt| draw(salt, 3) * 150),
        }
    }

    /// Checks that the brokers with forgotten entries fail instead of continuing them, and that all agree after their restart.
    async fn run(self) {
        println!("{self:?}");
        let delays = SyncDelays::default();
        let mut cluster = delays.cluster().await;
        let lagging = cluster.leader().await;
        let restored = lagging % 3 + 1;
        let intact = restored % 3 + 1;
        let snapshot = copy_directory(&mut cluster, restored, lagging).await;

        cluster.kill(lagging).await;
        allocate(&cluster.running[&intact]).await.expect("two are enough");
        let observer = cluster.start(OBSERVER).await;
        for _ in 0..self.forgotten_entries {
            allocate(&observer).await.expect("two are enough");
        }
        cluster.wait_for_convergence().await;
        let forgotten = cluster.running[&intact].shared().node().metrics().current_term;
        let cut_off = if self.keeps_running { vec![intact, OBSERVER] } else { vec![OBSERVER] };
        for broker in &cut_off {
            cluster.network.isolate(&voter(*broker).address, true);
        }
        if !self.keeps_running {
            cluster.kill(intact).await;
        }
        cluster.kill(restored).await;

        cluster.directories.insert(restored, snapshot);
        cluster.start(restored).await;
        cluster.start(lagging).await;
        for (broker, sync_ms) in (1..=3).zip(self.sync_ms) {
            delays.set(&cluster, broker, Duration::from_millis(sync_ms));
        }
        for _ in 0..self.new_entries {
            allocate_with_retries(&cluster.running[&lagging]).await.expect("the new majority commits");
        }
        let term = cluster.running[&lagging].shared().node().metrics().current_term;
        assert!(term > forgotten, "term {term} follows term {forgotten}");

        for broker in cut_off {
            cluster.network.isolate(&voter(broker).address, false);
            expect_divergence(&mut cluster, broker).await;
        }
        for broker in 1..=3 {
            delays.set(&cluster, broker, Duration::ZERO);
        }
        cluster.start(intact).await;
        cluster.start(OBSERVER).await;
        cluster.assert_all_can_commit().await;
    }
}

/// Copies a voter's directory, and waits until the voter follows `leader` again.
async fn copy_directory(cluster: &mut Cluster, broker: u32, leader: u32) -> tempfile::TempDir {
    cluster.kill(broker).await;
    let copy = tempfile::tempdir().expect("a directory");
    let source = cluster.directories[&broker].path().join("metadata");
    assert!(Command::new("cp").arg("-r").arg(source).arg(copy.path()).status().expect("cp").success());
    let node = cluster.start(broker).await.shared().node();
    cluster.assert_all_can_commit().await;
    let last = cluster.running[&leader].shared().node().log.last();
    with_timeout(node.machine.wait_until_applied(last)).await;
    copy
}

/// Waits until the broker fails because of forgotten entries, and stops it.
async fn expect_divergence(cluster: &mut Cluster, broker: u32) {
    let handle = cluster.running.remove(&broker).expect("it runs");
    with_timeout(handle.fatal().wait_for(Option::is_some)).await.expect("it runs");
    cluster.network.close(&voter(broker).address);
    let closed = tokio::task::spawn_blocking(move || handle.close()).await.expect("no panic");
    let failure = closed.expect_err("it has failed").to_string();
    assert!(failure.contains("the quorum has forgotten metadata"), "broker {broker}: {failure}");
}

#[tokio::test(flavor = "multi_thread")]
async fn forgotten_terms_are_not_used_again() {
    Scenario { forgotten_entries: 1, new_entries: 2, ..Scenario::default() }.run().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn running_brokers_with_forgotten_entries_fail_and_agree_after_a_restart() {
    // The new leader's log ends before the forgotten entries do, or after them.
    for new_entries in [1, 12] {
        Scenario { forgotten_entries: 4, new_entries, keeps_running: true, ..Scenario::default() }
            .run()
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn seeded_slow_and_rolled_back_disks_end_with_equal_metadata() {
    for seed in 0..4 {
        Scenario::from_seed(seed).run().await;
    }
}

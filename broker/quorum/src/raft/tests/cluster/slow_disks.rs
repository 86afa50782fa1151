//! Tests elections in which a voter needs longer than the election timeout to sync its vote.

use super::*;
use cairn_disk::testing::{DiskOp, HookedDisk};
use parking_lot::Mutex;
use std::path::PathBuf;

/// The time that a sync takes in each slow directory.
#[derive(Clone, Default)]
pub(super) struct SyncDelays(Arc<Mutex<BTreeMap<PathBuf, Duration>>>);

impl SyncDelays {
    /// Forms a cluster of three voters whose syncs this delays.
    pub(super) async fn cluster(&self) -> Cluster {
        let delays = self.clone();
        let disk = HookedDisk::shared(OsDisk::shared(), move |operation, path| {
            let delay = path.ancestors().find_map(|directory| delays.0.lock().get(directory).copied());
            if let (DiskOp::Sync | DiskOp::SyncDir, Some(delay)) = (operation, delay) {
                std::thread::sleep(delay);
            }
            Ok(())
        });
        let mut cluster = Cluster { disk, ..Cluster::of(1..=3) };
        for broker in 1..=3 {
            cluster.start(broker).await;
        }
        form(&cluster.running[&1]).await;
        cluster.wait_for_convergence().await;
        cluster
    }

    pub(super) fn set(&self, cluster: &Cluster, broker: u32, delay: Duration) {
        self.0.lock().insert(cluster.directories[&broker].path().into(), delay);
    }
}

/// Repeats a proposal, because an election on slow disks can outlast its deadline.
pub(super) async fn allocate_with_retries(handle: &Handle) -> Result<i64, ProposeError> {
    for _ in 0..8 {
        if let Ok(first) = allocate(handle).await {
            return Ok(first);
        }
    }
    allocate(handle).await
}

#[tokio::test(flavor = "multi_thread")]
async fn survivors_with_slow_disks_elect_a_leader() {
    // A vote takes two syncs. The delays are in percent of the election timeout.
    for percents in [[60, 0], [60, 60], [250, 0]] {
        let delays = SyncDelays::default();
        let mut cluster = delays.cluster().await;
        let leader = cluster.leader().await;
        let survivors = [leader % 3 + 1, (leader + 1) % 3 + 1];
        for (broker, percent) in survivors.into_iter().zip(percents) {
            delays.set(&cluster, broker, cluster.options.election_timeout * percent / 100);
        }
        cluster.kill(leader).await;
        let allocated = allocate_with_retries(&cluster.running[&survivors[1]]).await;
        assert!(allocated.is_ok(), "{percents:?}: {allocated:?}\n{}", cluster.describe());
        with_timeout(async {
            while cluster.running[&cluster.leader().await].confirm_leadership().await.is_err() {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        })
        .await;
        delays.0.lock().clear();
    }
}

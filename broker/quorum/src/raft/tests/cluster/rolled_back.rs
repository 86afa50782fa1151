//! Tests a majority that consists of a lagging voter and one whose disk went back.

use super::{
    Cluster, allocate,
    slow_disks::{SyncDelays, allocate_with_retries},
    voter, with_timeout,
};
use cairn_base::levels::FeatureLevel;
use std::{process::Command, sync::atomic::Ordering, time::Duration};

const OBSERVER: u32 = 4;

/// A history in which the quorum forgets entries that one voter and an observer have applied.
#[derive(Clone, Copy, Debug, Default)]
struct Scenario {
    forgotten_entries: u64,
    /// The entries that the new majority commits before the others return.
    new_entries: u64,
    /// Whether the third voter is only cut off in the meantime. Otherwise it is stopped.
    keeps_running: bool,
    /// Whether the forgotten entries follow an election that skipped terms, so that the new majority reaches the same term.
    repeats_term: bool,
    /// Whether the third voter follows in the repeated term. Otherwise it leads.
    intact_follows: bool,
    /// The time of a sync on each voter, once the new majority has started.
    sync_ms: [u64; 3],
}

impl Scenario {
    fn from_seed(seed: u64) -> Self {
        let draw = |salt: u8, limit: u64| {
            let input = [seed.to_be_bytes().as_slice(), &[salt]].concat();
            u64::from(crc32fast::hash(&input)) % limit
        };
        let repeats_term = seed % 2 == 1;
        Self {
            forgotten_entries: 1 + draw(0, 7),
            new_entries: 1 + draw(1, 7),
            keeps_running: draw(2, 5) > 0,
            repeats_term,
            intact_follows: false,
            // A slow disk could cause a further election.
            sync_ms: if repeats_term { [0; 3] } else { [3, 4, 5].map(|salt| draw(salt, 3) * 150) },
        }
    }

    /// Checks that the brokers with forgotten entries fail instead of continuing them, and that all agree after their repair.
    async fn run(self) {
        for _ in 0..3 {
            if self.try_run().await {
                return;
            }
        }
        panic!("the term never repeated: {self:?}");
    }

    /// Returns `false` if an unplanned election kept the term from repeating.
    async fn try_run(self) -> bool {
        println!("{self:?}");
        let delays = SyncDelays::default();
        let mut cluster = delays.cluster().await;
        let raise = cairn_metadata::Command::RaiseLevel { level: FeatureLevel::LATEST, brokers: Vec::new() };
        with_timeout(cluster.running[&1].propose(raise)).await.expect("raised");
        let lagging = cluster.leader().await;
        let restored = lagging % 3 + 1;
        let intact = restored % 3 + 1;
        let snapshot = copy_directory(&mut cluster, restored, lagging).await;

        cluster.kill(lagging).await;
        if self.repeats_term {
            cluster.kill(intact).await;
            cluster.kill(restored).await;
            let (candidate, supporter) =
                if self.intact_follows { (restored, intact) } else { (intact, restored) };
            start_and_elect(&mut cluster, candidate, supporter).await;
        }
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
        if self.repeats_term {
            start_and_elect(&mut cluster, lagging, restored).await;
        } else {
            cluster.start(restored).await;
            cluster.start(lagging).await;
        }
        for (broker, sync_ms) in (1..=3).zip(self.sync_ms) {
            delays.set(&cluster, broker, Duration::from_millis(sync_ms));
        }
        for _ in 0..self.new_entries {
            allocate_with_retries(&cluster.running[&lagging]).await.expect("the new majority commits");
        }
        let term = cluster.running[&lagging].shared().node().metrics().current_term;
        if self.repeats_term && term != forgotten {
            return false;
        }
        assert!(self.repeats_term || term > forgotten, "term {term} follows term {forgotten}");

        for broker in cut_off {
            cluster.network.isolate(&voter(broker).address, false);
            expect_divergence(&mut cluster, broker).await;
        }
        for broker in 1..=3 {
            delays.set(&cluster, broker, Duration::ZERO);
        }
        if self.repeats_term {
            // The forgotten entries have the ids of the leader's, so a restart truncates nothing.
            cluster.start(intact).await;
            expect_divergence(&mut cluster, intact).await;
            cluster.wipe(intact);
        }
        cluster.start(intact).await;
        cluster.start(OBSERVER).await;
        cluster.assert_all_can_commit().await;
        assert_checksums_agree(&cluster);
        true
    }
}

/// Starts two voters and commits an entry. Only `candidate` starts an election, so that its term is predictable.
async fn start_and_elect(cluster: &mut Cluster, candidate: u32, supporter: u32) {
    let supporter = cluster.start(supporter).await;
    // A voter starts no election while it checks a peer's generation.
    supporter.shared().fencing.fetches.fetch_add(1, Ordering::Relaxed);
    // It grants no vote during the lease that follows its startup.
    tokio::time::sleep(cluster.options.election_timeout).await;
    allocate_with_retries(&cluster.start(candidate).await).await.expect("two are enough");
    supporter.shared().fencing.fetches.fetch_sub(1, Ordering::Relaxed);
}

fn assert_checksums_agree(cluster: &Cluster) {
    let fingerprints = cluster.running.values().map(|handle| handle.shared().publisher.fingerprint());
    let checksums: Vec<u32> =
        fingerprints.map(|own| own.expect("the level has checksums").checksum).collect();
    assert!(checksums.iter().all(|checksum| *checksum == checksums[0]), "{checksums:?}");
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
async fn running_brokers_fail_if_the_term_of_their_forgotten_entries_repeats() {
    // The new leader's log ends before the forgotten entries do, or after them.
    for new_entries in [1, 12] {
        let scenario = Scenario { forgotten_entries: 4, new_entries, ..Scenario::default() };
        Scenario { keeps_running: true, repeats_term: true, ..scenario }.run().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn restarted_voter_fails_if_it_followed_another_leader_in_the_repeated_term() {
    let scenario = Scenario { forgotten_entries: 4, new_entries: 12, ..Scenario::default() };
    Scenario { repeats_term: true, intact_follows: true, ..scenario }.run().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn seeded_slow_and_rolled_back_disks_end_with_equal_metadata() {
    for seed in 0..5 {
        Scenario::from_seed(seed).run().await;
    }
}

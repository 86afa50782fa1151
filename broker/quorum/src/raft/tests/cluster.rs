//! Brokers in one process on an in-memory network. Covers cluster formation, proposals through every broker, leader
//! failures, and voters that return with all, some or none of their data.

mod catch_up;
mod foreign_brokers;
mod full_disk;
mod observers;
mod recovered;
mod rolled_back;
mod slow_disks;
mod voters;

use super::{
    network::{MemoryTransport, Network},
    stable_options,
};
use crate::{Handle, MembershipError, MetadataOptions, MetadataSetup, Voter};
use cairn_base::{
    clock::SystemClock,
    ids::{BrokerId, ClusterId, TopicId},
};
use cairn_disk::{OsDisk, SharedDisk};
use cairn_metadata::ProposeError;
use cairn_metadata::{Command, Outcome, Rejection};
use cairn_storage::CommitDriver;
use std::{collections::BTreeMap, os::unix::fs::FileExt as _, path::Path, sync::Arc, time::Duration};
use tempfile::TempDir;
use tokio::task::JoinSet;
use uuid::Uuid;

const TIMEOUT: Duration = Duration::from_secs(60);

struct Cluster {
    network: Arc<Network>,
    voters: Vec<Voter>,
    options: MetadataOptions,
    /// The disk for the next broker that is started.
    disk: SharedDisk,
    directories: BTreeMap<u32, TempDir>,
    running: BTreeMap<u32, Handle>,
}

fn voter(broker: u32) -> Voter {
    Voter { broker: BrokerId(broker), address: format!("host-{broker}") }
}

/// Returns the options for tests that tolerate unplanned elections.
fn quick_options() -> MetadataOptions {
    MetadataOptions { election_timeout: Duration::from_millis(500), ..stable_options() }
}

impl Cluster {
    fn of(voters: impl IntoIterator<Item = u32>) -> Self {
        Self {
            network: Arc::default(),
            voters: voters.into_iter().map(voter).collect(),
            options: quick_options(),
            disk: OsDisk::shared(),
            directories: BTreeMap::new(),
            running: BTreeMap::new(),
        }
    }

    async fn start(&mut self, broker: u32) -> Handle {
        let directory =
            self.directories.entry(broker).or_insert_with(|| tempfile::tempdir().expect("a directory"));
        let path = directory.path().to_path_buf();
        let handle = self.open(&voter(broker), &path).await;
        self.running.insert(broker, handle.clone());
        handle
    }

    /// Opens a broker's metadata without registering it in this fixture.
    async fn open(&self, me: &Voter, directory: &Path) -> Handle {
        let setup = self.setup(me, directory);
        let handle = tokio::task::spawn_blocking(move || Handle::open(setup)).await.expect("no panic");
        let handle = handle.expect("it opens");
        self.network.listen(&me.address, handle.clone());
        handle
    }

    fn setup(&self, me: &Voter, directory: &Path) -> MetadataSetup {
        let transport = MemoryTransport { from: me.address.clone(), network: Arc::clone(&self.network) };
        MetadataSetup {
            disk: Arc::clone(&self.disk),
            path: directory.join("metadata"),
            options: self.options.clone(),
            clock: SystemClock::shared(),
            driver: CommitDriver::Thread,
            broker: me.broker,
            address: me.address.clone(),
            voters: self.voters.clone(),
            transport: Some(Arc::new(transport)),
        }
    }

    /// Removes a voter, and retries if the leader changes in the meantime.
    async fn remove(&self, broker: u32) {
        let removed = async {
            while self.running[&self.leader().await].remove_voter(BrokerId(broker)).await.is_err() {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        with_timeout(removed).await;
    }

    async fn add(&self, broker: u32) {
        let added = async {
            while let Err(error) = self.running[&self.leader().await].add_voter(voter(broker)).await {
                assert_eq!(error, MembershipError::NotLeader, "nothing else is to be tried again");
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        with_timeout(added).await;
    }

    /// Checks that every broker, voter or not, can commit proposals and that all converge on the same state.
    async fn assert_all_can_commit(&self) {
        for (broker, handle) in &self.running {
            let allocated = allocate(handle).await;
            assert!(
                allocated.is_ok(),
                "through broker {broker}: {allocated:?}, {:?}",
                *handle.quorum().borrow()
            );
        }
        self.wait_for_convergence().await;
    }

    /// Stops a broker without notifying the others.
    async fn kill(&mut self, broker: u32) {
        self.network.close(&voter(broker).address);
        let handle = self.running.remove(&broker).expect("it runs");
        tokio::task::spawn_blocking(move || handle.close()).await.expect("no panic").expect("closed");
    }

    fn wipe(&mut self, broker: u32) {
        self.directories.remove(&broker);
    }

    /// Returns a cluster formed by these voters.
    async fn formed(voters: std::ops::RangeInclusive<u32>) -> Self {
        Self::formed_with(voters, quick_options()).await
    }

    async fn formed_with(voters: std::ops::RangeInclusive<u32>, options: MetadataOptions) -> Self {
        let mut cluster = Self { options, ..Self::of(voters.clone()) };
        for broker in voters {
            cluster.start(broker).await;
        }
        let first = cluster.running.values().next().expect("one").clone();
        form(&first).await;
        cluster
    }

    async fn leader(&self) -> u32 {
        let (_, any) = self.running.iter().next().expect("one");
        let mut view = any.quorum();
        let known = |view: &crate::QuorumView| {
            view.leader.is_some_and(|leader| self.running.contains_key(&leader.get()))
        };
        let view = with_timeout(view.wait_for(known)).await.expect("it runs").clone();
        view.leader.expect("known").get()
    }

    /// Waits until all images are equal.
    async fn wait_for_convergence(&self) {
        let newest = self.running.values().map(|handle| handle.image().index).max().expect("one");
        for handle in self.running.values() {
            let mut images = handle.watch();
            let reached = tokio::time::timeout(TIMEOUT, images.wait_for(|image| image.index >= newest));
            let has_reached = reached.await.is_ok_and(|image| image.is_ok());
            assert!(has_reached, "a broker did not reach {newest:?}:\n{}", self.describe());
        }
        let images: Vec<_> = self.running.values().map(Handle::image).collect();
        assert!(images.windows(2).all(|pair| pair[0] == pair[1]), "the same state everywhere");
    }

    /// Returns each broker's image index and Raft metrics, for a failure message.
    fn describe(&self) -> String {
        let mut lines = Vec::new();
        for (broker, handle) in &self.running {
            let metrics = handle.shared().node().metrics();
            lines.push(format!("broker {broker}: image {:?}, {metrics:?}", handle.image().index));
        }
        lines.join("\n")
    }
}

async fn with_timeout<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(TIMEOUT, future).await.expect("in time")
}

async fn form(handle: &Handle) {
    let command = Command::FormCluster { cluster: ClusterId(Uuid::from_u128(1)) };
    with_timeout(handle.propose(command)).await.expect("formed");
}

async fn allocate(handle: &Handle) -> Result<i64, ProposeError> {
    let committed = with_timeout(handle.propose(Command::AllocateProducerIds { count: 10 })).await?;
    let Outcome::ProducerIds { first, .. } = committed.outcome else { panic!("{committed:?}") };
    assert!(handle.image().index >= committed.index, "the image is there before the answer");
    Ok(first.get())
}

#[tokio::test(flavor = "multi_thread")]
async fn three_voters_form_a_quorum_and_each_accepts_proposals() {
    let cluster = Cluster::formed_with(1..=3, stable_options()).await;
    let mut firsts = Vec::new();
    for handle in cluster.running.values() {
        firsts.push(allocate(handle).await.expect("accepted"));
    }
    assert_eq!(firsts, [0, 10, 20]);
    let rejected =
        with_timeout(cluster.running[&3].propose(Command::DeleteTopic { topic: TopicId(Uuid::nil()) }));
    let rejected = rejected.await.expect_err("there is none");
    assert!(matches!(rejected, ProposeError::Rejected(Rejection::UnknownTopic { .. })), "{rejected}");
    cluster.wait_for_convergence().await;
    let leader = cluster.leader().await;
    for (broker, handle) in &cluster.running {
        let view = handle.quorum().borrow().clone();
        assert_eq!(view.voters, [voter(1), voter(2), voter(3)]);
        assert_eq!(handle.confirm_leadership().await.ok(), (*broker == leader).then_some(view.term));
        let two = [Command::AllocateProducerIds { count: 10 }, Command::AllocateProducerIds { count: 10 }];
        let results = handle.propose_in_term(view.term, &two).await;
        assert!(results.iter().all(|result| result.is_ok() == (*broker == leader)), "{results:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_leader_is_replaced_and_no_command_is_applied_twice() {
    let mut cluster = Cluster::formed(1..=3).await;
    for round in 0..3 {
        let leader = cluster.leader().await;
        let survivors: Vec<Handle> = cluster
            .running
            .iter()
            .filter(|(id, _)| **id != leader)
            .map(|(_, handle)| handle.clone())
            .collect();
        let before = survivors[0].image().next_producer.get();
        let mut proposals = JoinSet::new();
        for (number, handle) in survivors.iter().cycle().take(40).cloned().enumerate() {
            proposals.spawn(async move {
                tokio::time::sleep(Duration::from_millis(number as u64 * 10)).await;
                allocate(&handle).await
            });
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
        let clock = SystemClock::shared();
        let since = clock.now();
        cluster.kill(leader).await;
        let mut firsts = Vec::new();
        while let Some(result) = proposals.join_next().await {
            firsts.push(result.expect("no panic").expect("accepted in the end"));
        }
        println!("round {round}: the last one was answered {:?} after the kill", clock.now().since(since));
        firsts.sort_unstable();
        let expected: Vec<i64> = (0..40).map(|number| before + number * 10).collect();
        assert_eq!(firsts, expected, "each once");
        cluster.start(leader).await;
        cluster.wait_for_convergence().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_isolated_broker_reports_the_lost_quorum() {
    let cluster = Cluster::formed(1..=3).await;
    let leader = cluster.leader().await;
    let until = async |broker: u32, has_contact: bool| {
        while cluster.running[&broker].has_quorum_contact() != has_contact {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    for broker in 1..=3 {
        with_timeout(until(broker, true)).await;
    }
    cluster.network.isolate(&voter(leader).address, true);
    with_timeout(until(leader, false)).await;
    let other = (1..=3).find(|broker| *broker != leader).expect("two others");
    allocate(&cluster.running[&other]).await.expect("two are enough");
    with_timeout(until(other, true)).await;
    cluster.network.isolate(&voter(leader).address, false);
    with_timeout(until(leader, true)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_commits_when_the_round_trip_exceeds_its_lease() {
    let cluster = Cluster::formed_with(1..=3, stable_options()).await;
    let leader = &cluster.running[&cluster.leader().await];
    cluster.network.set_round_trip(cluster.options.election_timeout * 11 / 20);
    // The first proposal may still find an acknowledgement from the fast link.
    for first in [0, 10] {
        assert_eq!(allocate(leader).await.expect("accepted"), first);
    }
    with_timeout(async {
        while leader.confirm_leadership().await.is_err() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn state_survives_a_restart_of_all_voters() {
    let mut cluster = Cluster::formed(1..=3).await;
    allocate(&cluster.running[&2]).await.expect("accepted");
    for broker in 1..=3 {
        cluster.kill(broker).await;
    }
    for broker in 1..=3 {
        cluster.start(broker).await;
    }
    assert_eq!(allocate(&cluster.running[&3]).await.expect("accepted"), 10);
    cluster.wait_for_convergence().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_outside_the_quorum_follows_and_proposes() {
    let mut cluster = Cluster::formed(1..=3).await;
    allocate(&cluster.running[&1]).await.expect("accepted");
    let fourth = cluster.start(4).await;
    assert_eq!(allocate(&fourth).await.expect("accepted"), 10);
    cluster.wait_for_convergence().await;
    let leader = cluster.leader().await;
    cluster.kill(leader).await;
    assert_eq!(allocate(&fourth).await.expect("accepted"), 20);
    assert!(!fourth.quorum().borrow().is_leader);
    cluster.wait_for_convergence().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn voter_with_an_empty_directory_rejoins_the_quorum() {
    let mut cluster = Cluster::formed(1..=3).await;
    allocate(&cluster.running[&1]).await.expect("accepted");
    cluster.wait_for_convergence().await;
    cluster.kill(2).await;
    cluster.wipe(2);
    let second = cluster.start(2).await;
    assert_eq!(allocate(&second).await.expect("accepted"), 10);
    cluster.wait_for_convergence().await;
    // Its vote counts again: it forms a quorum with one other voter.
    let counts_its_vote = |handle: &Handle| {
        let members = handle.shared().node().members();
        matches!(members.membership().get_joint_config().as_slice(), [voters] if voters.contains(&second.shared().node().id))
    };
    let voted = async {
        while !cluster.running.values().all(counts_its_vote) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    with_timeout(voted).await;
    cluster.kill(3).await;
    assert_eq!(allocate(&second).await.expect("accepted"), 20);
}

#[tokio::test(flavor = "multi_thread")]
async fn single_voter_quorum_grows_and_shrinks_again() {
    let mut cluster = Cluster { options: stable_options(), ..Cluster::of([1]) };
    let first = cluster.start(1).await;
    form(&first).await;
    let term = first.quorum().borrow().term;
    for broker in 2..=3 {
        cluster.start(broker).await;
        with_timeout(first.add_voter(voter(broker))).await.expect("it votes");
    }
    assert_eq!(first.quorum().borrow().voters.len(), 3);
    assert_eq!(first.quorum().borrow().term, term, "the first peer causes no election");
    assert_eq!(allocate(&cluster.running[&3]).await.expect("accepted"), 0);
    cluster.wait_for_convergence().await;
    cluster.kill(1).await;
    assert_eq!(allocate(&cluster.running[&3]).await.expect("two of three go on"), 10);
    cluster.start(1).await;
    cluster.wait_for_convergence().await;
    let leader = cluster.leader().await;
    let other = (1..=3).find(|broker| *broker != leader).expect("one");
    with_timeout(cluster.running[&leader].remove_voter(BrokerId(other))).await.expect("it follows");
    assert_eq!(allocate(&cluster.running[&other]).await.expect("accepted"), 20);
    cluster.wait_for_convergence().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshot_replaces_corrupt_entries() {
    let mut cluster = Cluster::of(1..=3);
    cluster.options.scrub.interval = Duration::from_millis(100);
    for broker in 1..=3 {
        cluster.start(broker).await;
    }
    form(&cluster.running[&1]).await;
    for _ in 0..20 {
        allocate(&cluster.running[&1]).await.expect("accepted");
    }
    cluster.wait_for_convergence().await;
    let leader = cluster.leader().await;
    let damaged = (1..=3).find(|broker| *broker != leader).expect("one");
    let segment = cluster.directories[&damaged].path().join("metadata/logs/1/00000000000000000000.log");
    let file = std::fs::File::options().read(true).write(true).open(segment).expect("a segment");
    // Corrupt the value of an early entry.
    let mut byte = [0];
    file.read_exact_at(&mut byte, 200).expect("read");
    file.write_all_at(&[byte[0] ^ 1], 200).expect("written");
    let log = cluster.running[&damaged].shared().node().log.clone();
    let purged = log.record().purged;
    with_timeout(async {
        // Wait until the corrupt entries are purged from the log.
        while log.record().purged == purged || log.last_damaged().is_some() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
    cluster.kill(damaged).await;
    cluster.start(damaged).await;
    allocate(&cluster.running[&damaged]).await.expect("accepted");
    cluster.wait_for_convergence().await;
}

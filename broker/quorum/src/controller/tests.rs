//! Tests with brokers in one process, without partition data: joining, controlled shutdown, broker and controller
//! failure, and a full restart. Timings are printed but not asserted, because the machine may be busy.

use super::*;
use crate::{
    Heartbeats, HeartbeatsSetup, MetadataOptions, MetadataSetup, Voter, controlled_shutdown, join,
    raft::tests::{
        STABLE_ELECTION_TIMEOUT,
        network::{MemoryTransport, Network},
        stable_options,
    },
    unfence_if_single_broker,
};
use cairn_base::{
    clock::SystemClock,
    ids::{BrokerEpoch, BrokerId, ClusterId, DirectoryId, IncarnationId},
    testing::ManualClock,
};
use cairn_disk::OsDisk;
use cairn_metadata::testing::{partition, topic_id};
use cairn_metadata::{DiskCondition, Endpoints, Heartbeat, Registration, Timeouts};
use cairn_storage::CommitDriver;
use std::collections::BTreeMap;
use tempfile::TempDir;
use tokio::{task::JoinSet, time::timeout};
use uuid::Uuid;

const TIMEOUT: Duration = Duration::from_secs(60);
/// Longer than the controller of [`Cluster::stable`] takes to fence a broker whose heartbeats do not arrive.
const FENCING_WINDOW: Duration = Duration::from_secs(12);

struct Process {
    metadata: Handle,
    heartbeats: Heartbeats,
    epoch: BrokerEpoch,
    tasks: JoinSet<()>,
}

struct Cluster {
    network: Arc<Network>,
    directories: BTreeMap<u32, TempDir>,
    running: BTreeMap<u32, Process>,
    /// The broker epochs on disk. An image may be stale until the broker reaches the quorum.
    epochs: BTreeMap<u32, BrokerEpoch>,
    /// The address of a broker's next incarnation, if it differs from [`address`].
    new_addresses: BTreeMap<u32, String>,
    clock: SharedClock,
    options: LivenessOptions,
    metadata_options: MetadataOptions,
}

fn address(broker: u32) -> String {
    format!("host-{broker}")
}

impl Cluster {
    fn new(options: LivenessOptions) -> Self {
        let directories = (1..=3).map(|broker| (broker, tempfile::tempdir().expect("a directory"))).collect();
        let clock = SystemClock::shared();
        Self {
            network: Arc::default(),
            directories,
            running: BTreeMap::new(),
            epochs: BTreeMap::new(),
            new_addresses: BTreeMap::new(),
            clock,
            options,
            metadata_options: MetadataOptions::default(),
        }
    }

    /// Returns a cluster with longer timeouts, in which a thread that stalls for two seconds causes no election or fencing.
    fn stable() -> Self {
        let session_timeout = 2 * STABLE_ELECTION_TIMEOUT;
        let options = LivenessOptions {
            timeouts: Timeouts { election: STABLE_ELECTION_TIMEOUT, session: session_timeout },
            reconnect_grace: STABLE_ELECTION_TIMEOUT,
            ..LivenessOptions::default()
        };
        Self {
            metadata_options: MetadataOptions { session_timeout, ..stable_options() },
            ..Self::new(options)
        }
    }

    fn address_of(&self, broker: u32) -> String {
        self.new_addresses.get(&broker).cloned().unwrap_or_else(|| address(broker))
    }

    async fn open(&self, broker: u32) -> (Handle, Arc<MemoryTransport>) {
        let own_address = self.address_of(broker);
        let transport =
            Arc::new(MemoryTransport { from: own_address.clone(), network: Arc::clone(&self.network) });
        let setup = MetadataSetup {
            disk: OsDisk::shared(),
            path: self.directories[&broker].path().join("metadata"),
            options: self.metadata_options.clone(),
            clock: Arc::clone(&self.clock),
            driver: CommitDriver::Thread,
            broker: BrokerId(broker),
            address: own_address.clone(),
            voters: (1..=3).map(|id| Voter { broker: BrokerId(id), address: address(id) }).collect(),
            transport: Some(transport.clone()),
        };
        let handle = tokio::task::spawn_blocking(move || Handle::open(setup)).await.expect("no panic");
        let handle = handle.expect("it opens");
        self.network.listen(&own_address, handle.clone());
        (handle, transport)
    }

    /// Starts the brokers concurrently, because none can join until a majority is up.
    async fn start(&mut self, brokers: &[u32]) {
        let mut joining = JoinSet::new();
        for broker in brokers.iter().copied() {
            let (metadata, transport) = self.open(broker).await;
            let clock = Arc::clone(&self.clock);
            let epoch = self.epochs.get(&broker).copied();
            let options = self.options;
            let controller = Controller::new(metadata.clone(), Some(transport.clone()), options, clock);
            joining.spawn(async move {
                (broker, join_cluster(broker, epoch, metadata, transport, controller).await)
            });
        }
        while let Some(joined) = joining.join_next().await {
            let (broker, process) = joined.expect("no panic");
            self.epochs.insert(broker, process.epoch);
            self.running.insert(broker, process);
        }
    }

    async fn kill(&mut self, broker: u32) {
        let mut process = self.running.remove(&broker).expect("it runs");
        self.network.close(&self.address_of(broker));
        process.tasks.shutdown().await;
        let metadata = process.metadata;
        tokio::task::spawn_blocking(move || metadata.close()).await.expect("no panic").expect("closed");
    }

    async fn create_topic(&self) {
        let create = Command::CreateTopic {
            topic: topic_id(1),
            name: "one".into(),
            partitions: 3,
            replication_factor: 0,
            assignment: Vec::new(),
            configs: BTreeMap::new(),
            internal: false,
        };
        self.any().metadata.propose(create).await.expect("valid");
        self.wait_until("all brokers know the topic", |state| state.topic(topic_id(1)).is_some()).await;
    }

    fn any(&self) -> &Process {
        self.running.values().next().expect("one runs")
    }

    /// Waits until the condition holds on every broker, since any one image may lag.
    async fn wait_until(&self, description: &str, condition: impl Fn(&Arc<ClusterState>) -> bool) {
        let started = self.clock.now();
        for process in self.running.values() {
            let mut images = process.metadata.watch();
            timeout(TIMEOUT, images.wait_for(&condition)).await.expect(description).expect("it runs");
        }
        println!("{description}: {:?}", self.clock.now().since(started));
    }

    async fn controller(&self) -> u32 {
        let mut view = self.any().metadata.quorum();
        let has_running_leader = |view: &crate::QuorumView| {
            view.leader.is_some_and(|leader| self.running.contains_key(&leader.get()))
        };
        let view = timeout(TIMEOUT, view.wait_for(has_running_leader))
            .await
            .expect("elected")
            .expect("it runs")
            .clone();
        view.leader.expect("known").get()
    }
}

async fn join_cluster(
    broker: u32,
    disk_epoch: Option<BrokerEpoch>,
    metadata: Handle,
    transport: Arc<MemoryTransport>,
    controller: Controller,
) -> Process {
    let options = controller.options;
    let stop = CancellationToken::new();
    let mut tasks = JoinSet::new();
    tasks.spawn(controller.run(stop.clone()));
    let known = metadata.image();
    let registration = registration(broker, disk_epoch, Some(transport.from.clone()));
    let new = ClusterId(Uuid::new_v4());
    let joined = join(&metadata, registration, known.cluster, new, TIMEOUT).await.expect("the broker joins");
    unfence_if_single_broker(&metadata, BrokerId(broker), joined.epoch, TIMEOUT)
        .await
        .expect("the broker joins");
    let setup = HeartbeatsSetup {
        metadata: metadata.clone(),
        transport: Some(transport),
        broker: BrokerId(broker),
        epoch: joined.epoch,
        applied: metadata.watch(),
        links: tokio::sync::watch::channel(Default::default()).1,
        options,
    };
    let (heartbeats, heartbeat_task) = Heartbeats::new(setup, stop);
    tasks.spawn(heartbeat_task);
    tasks.spawn(report_empty_logs(metadata.clone(), BrokerId(broker), joined.epoch));
    Process { metadata, heartbeats, epoch: joined.epoch, tasks }
}

/// These brokers have no replicas, so this task reports the log ends that an election needs.
async fn report_empty_logs(metadata: Handle, broker: BrokerId, epoch: BrokerEpoch) {
    loop {
        let image = metadata.image();
        let empty_log = |partition| cairn_metadata::LogEnd {
            partition,
            leader_epoch: image.partition(partition).expect("there").leader_epoch,
            last_epoch: cairn_base::ids::LeaderEpoch(-1),
            end: cairn_base::ids::Offset::ZERO,
            suspect: false,
            history: None,
        };
        let ends: Vec<_> = image.unreported_log_ends(broker).into_iter().map(empty_log).collect();
        if !ends.is_empty() {
            // The next round repeats a report that fails.
            let _ = metadata.propose(Command::ReportLogEnds { broker, epoch, ends }).await;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

fn registration(broker: u32, disk_epoch: Option<BrokerEpoch>, internal: Option<String>) -> Registration {
    Registration {
        broker: BrokerId(broker),
        follows: None,
        incarnation: IncarnationId(Uuid::new_v4()),
        endpoints: Endpoints { internal, ..Endpoints::default() },
        rack: None,
        directories: vec![DirectoryId(Uuid::from_u128(u128::from(broker)))],
        clean_epoch: None,
        disk_epoch,
        boot_id: None,
        suspect_logs: Vec::new(),
        level_max: None,
    }
}

/// Whether any partition is led by `broker` or has no leader.
fn leads_or_leaderless(state: &ClusterState, broker: u32) -> bool {
    let topic = state.topic(topic_id(1)).expect("there");
    topic.partitions.iter().any(|record| record.leader.is_none_or(|leader| leader.get() == broker))
}

fn live_count(state: &ClusterState) -> usize {
    state.brokers.values().filter(|record| record.is_live()).count()
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_survives_shutdowns_crashes_and_restarts() {
    let mut cluster = Cluster::new(LivenessOptions::default());
    cluster.start(&[1, 2, 3]).await;
    cluster.wait_until("all brokers are unfenced", |state| live_count(state) == 3).await;
    cluster.create_topic().await;

    let controller = cluster.controller().await;
    let other = (1..=3).find(|broker| *broker != controller).expect("two others");
    let process = &cluster.running[&other];
    controlled_shutdown(&process.metadata, &process.heartbeats, BrokerId(other), process.epoch, TIMEOUT)
        .await
        .expect("others take over");
    let images: Vec<_> = cluster.running.values().map(|process| process.metadata.image()).collect();
    assert!(
        images.iter().all(|image| !leads_or_leaderless(image, other)),
        "every broker knows the new leaders"
    );
    cluster.kill(other).await;
    cluster.start(&[other]).await;
    cluster.wait_until("restarted after a controlled shutdown", |state| live_count(state) == 3).await;

    let dead = (1..=3).find(|broker| *broker != controller && *broker != other).expect("the last");
    cluster.kill(dead).await;
    cluster.wait_until("a dead broker leads nothing", |state| !leads_or_leaderless(state, dead)).await;
    cluster.start(&[dead]).await;
    cluster.wait_until("restarted after a crash", |state| live_count(state) == 3).await;

    let controller = cluster.controller().await;
    cluster.kill(controller).await;
    cluster
        .wait_until("a dead controller leads nothing", |state| !leads_or_leaderless(state, controller))
        .await;
    cluster.start(&[controller]).await;
    cluster.wait_until("all are there again", |state| live_count(state) == 3).await;

    for broker in 1..=3 {
        cluster.kill(broker).await;
    }
    cluster.start(&[1, 2, 3]).await;
    cluster.wait_until("after all were down", |state| live_count(state) == 3).await;
    cluster
        .wait_until("a replica leads again", |state| {
            state.partition(partition(1, 0)).expect("there").leader.is_some()
        })
        .await;
    for broker in 1..=3 {
        cluster.kill(broker).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn closed_port_fences_broker_without_timeout() {
    let never = Duration::from_secs(3_600);
    let options = LivenessOptions {
        timeouts: Timeouts { election: never, session: never },
        reconnect_grace: never,
        ..LivenessOptions::default()
    };
    let mut cluster = Cluster::new(options);
    cluster.start(&[1, 2, 3]).await;
    cluster.wait_until("all brokers are unfenced", |state| live_count(state) == 3).await;
    cluster.create_topic().await;
    let controller = cluster.controller().await;
    let other = (1..=3).find(|broker| *broker != controller).expect("two others");
    for dead in [other, controller] {
        cluster.kill(dead).await;
        cluster.wait_until("a dead broker leads nothing", |state| !leads_or_leaderless(state, dead)).await;
        cluster.start(&[dead]).await;
        cluster.wait_until("restarted after a crash", |state| live_count(state) == 3).await;
    }
    for broker in 1..=3 {
        cluster.kill(broker).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn controller_removed_from_quorum_stays_unfenced() {
    let mut cluster = Cluster::stable();
    cluster.start(&[1, 2, 3]).await;
    cluster.wait_until("all brokers are unfenced", |state| live_count(state) == 3).await;
    let controller = cluster.controller().await;
    let metadata = cluster.running[&controller].metadata.clone();
    let mut images = metadata.watch();
    metadata.remove_voter(BrokerId(controller)).await.expect("two are left");
    let mut quorum = metadata.quorum();
    let elected = quorum.wait_for(|view| view.leader.is_some_and(|next| next.get() != controller));
    assert!(timeout(TIMEOUT, elected).await.is_ok(), "a new leader is elected");
    let fenced = timeout(FENCING_WINDOW, images.wait_for(|state| live_count(state) < 3)).await;
    assert!(fenced.is_err(), "the former controller is never fenced");
    for broker in 1..=3 {
        cluster.kill(broker).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn controller_at_new_address_receives_heartbeats() {
    let mut cluster = Cluster::stable();
    cluster.start(&[1, 2, 3]).await;
    cluster.wait_until("all brokers are unfenced", |state| live_count(state) == 3).await;
    cluster.kill(3).await;
    cluster.new_addresses.insert(3, "another-host".into());
    cluster.start(&[3]).await;
    cluster.wait_until("back at another address", |state| live_count(state) == 3).await;
    // Restart controllers until broker 3 leads the quorum. The others still list its original address.
    while cluster.controller().await != 3 {
        let controller = cluster.controller().await;
        cluster.kill(controller).await;
        cluster.controller().await;
        cluster.start(&[controller]).await;
        cluster.wait_until("the last controller is back", |state| live_count(state) == 3).await;
    }
    let mut images = cluster.running[&3].metadata.watch();
    let fenced = timeout(FENCING_WINDOW, images.wait_for(|state| live_count(state) < 3)).await;
    assert!(fenced.is_err(), "no broker is fenced");
    for broker in 1..=3 {
        cluster.kill(broker).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unreachable_controller_steps_down_without_fencing() {
    let mut cluster = Cluster::stable();
    // A long grace period keeps the next controller from fencing a broker on a busy machine.
    cluster.options.timeouts.election = TIMEOUT;
    cluster.start(&[1, 2, 3]).await;
    cluster.wait_until("all brokers are unfenced", |state| live_count(state) == 3).await;
    let controller = cluster.controller().await;
    let index = cluster.running[&controller].metadata.image().index;
    for process in cluster.running.values() {
        let mut applied = process.heartbeats.applied_everywhere();
        assert!(
            timeout(TIMEOUT, applied.wait_for(|applied| *applied >= index)).await.is_ok(),
            "the controller has heartbeats from all brokers"
        );
    }
    cluster.network.block_inbound(&address(controller));
    for process in cluster.running.values() {
        let mut quorum = process.metadata.quorum();
        let elected = quorum.wait_for(|view| view.leader.is_some_and(|next| next.get() != controller));
        assert!(timeout(TIMEOUT, elected).await.is_ok(), "another one leads");
    }
    cluster.create_topic().await;
    let image = cluster.any().metadata.image();
    assert_eq!(live_count(&image), 3, "no broker is fenced");
    // Besides the topic, one proposal may be repeated. Fencing and unfencing a broker would take two entries.
    assert!(image.index.get() <= index.get() + 2, "no broker was fenced in between");
    for broker in 1..=3 {
        cluster.kill(broker).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unreachable_controller_fences_no_broker_while_a_voter_is_down() {
    let mut cluster = Cluster::new(LivenessOptions::default());
    cluster.start(&[1, 2, 3]).await;
    cluster.wait_until("all brokers are unfenced", |state| live_count(state) == 3).await;
    let controller = cluster.controller().await;
    let dead = controller % 3 + 1;
    let healthy = (controller + 1) % 3 + 1;
    cluster.network.block_inbound(&address(controller));
    cluster.kill(dead).await;
    let mut images = cluster.running[&controller].metadata.watch();
    let fenced =
        timeout(Duration::from_secs(6), images.wait_for(|state| live_count(state) < 3)).await.is_ok();
    assert!(!fenced, "the controller has no proof that it is reachable");
    cluster.network.unblock_inbound();
    let only_dead_is_fenced = |state: &Arc<ClusterState>| {
        state.brokers.iter().all(|(id, record)| record.fenced == (id.get() == dead))
    };
    cluster.wait_until("the dead broker is fenced", only_dead_is_fenced).await;
    for broker in [controller, healthy] {
        cluster.kill(broker).await;
    }
}

/// Otherwise a broker failure in the meantime would be detected late.
#[tokio::test]
async fn commands_of_one_plan_are_batched() {
    let directory = tempfile::tempdir().expect("a directory");
    let setup = MetadataSetup {
        disk: OsDisk::shared(),
        path: directory.path().join("metadata"),
        options: MetadataOptions::default(),
        clock: SystemClock::shared(),
        driver: CommitDriver::Thread,
        broker: BrokerId(1),
        address: String::new(),
        voters: Vec::new(),
        transport: None,
    };
    let metadata = Handle::open(setup).expect("it opens");
    metadata.propose(Command::FormCluster { cluster: ClusterId(Uuid::nil()) }).await.expect("formed");
    let hour_ahead = ManualClock::default();
    // This makes the partition review overdue.
    hour_ahead.advance(Duration::from_secs(3_600));
    let clock: SharedClock = Arc::new(hour_ahead);
    let never = Duration::from_secs(3_600);
    let options = LivenessOptions {
        timeouts: Timeouts { election: never, session: never },
        reconnect_grace: never,
        ..LivenessOptions::default()
    };
    let mut liveness = Liveness::new(options, clock.now());
    for broker in (1..=3).map(BrokerId) {
        let registered = Command::RegisterBroker(registration(broker.get(), None, None));
        let index = metadata.propose(registered).await.expect("registered").index;
        let epoch = BrokerEpoch(index.get());
        metadata.propose(Command::UnfenceBroker { broker, epoch }).await.expect("registered");
        let heartbeat = Heartbeat {
            broker,
            epoch,
            applied: index,
            disk: DiskCondition::Healthy,
            level_max: cairn_base::levels::FeatureLevel::FIRST,
            load: Default::default(),
        };
        liveness.record_heartbeat(u64::from(broker.get()), heartbeat, clock.now());
    }
    let create = Command::CreateTopic {
        topic: topic_id(1),
        name: "one".into(),
        partitions: 30,
        replication_factor: 0,
        assignment: vec![[1, 2].into_iter().map(BrokerId).collect(); 30],
        configs: BTreeMap::new(),
        internal: false,
    };
    metadata.propose(create).await.expect("valid");
    metadata.propose(Command::RetireBroker { broker: BrokerId(1), retiring: true }).await.expect("known");
    let mut controller = Controller::new(metadata.clone(), None, options, clock);
    *controller.receiver.liveness.lock() = Some(liveness);
    let term = metadata.quorum().borrow().term;
    let last = || metadata.shared().node.log.last().map_or(0, |last| last.index);
    let before = last();
    controller.step(term).await.expect("it leads");
    let reassigning = metadata.image().topics[&topic_id(1)]
        .partitions
        .iter()
        .filter(|record| !record.target.is_empty())
        .count();
    assert_eq!(reassigning, 30);
    assert!(last() - before < 5, "{} entries", last() - before);
    tokio::task::spawn_blocking(move || metadata.close()).await.expect("no panic").expect("closed");
}

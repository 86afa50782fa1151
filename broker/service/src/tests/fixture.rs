//! Runs the real parts of a single broker in a temporary directory, with ACLs enforced.

use super::{
    requests::{OPEN, SECRET, new_topic},
    scripted_leaders::ScriptedLeaders,
};
use crate::{
    Admission, Applier, BalancerPeers, BalancerProgress, Broker, BrokerParts, Context, DefaultsReporter,
    Directories, DirectoryInfo, Exchanged, LagSource, LevelRecorder, Limits, ListenerKind, LoadReport,
    Maintenance, MaintenanceThreads, PeerRouter, Planted, Principal, Readiness, SchemaPeers, Security,
    Session, TransactionPeers, UnreadResults, fixture::registration, queues::DeadLetterPeers,
    security::SecurityOptions,
};
use bytes::Bytes;
use cairn_access::AclMode;
use cairn_base::{
    clock::{SharedClock, SystemClock},
    ids::{BrokerEpoch, BrokerId, ClusterId, DirectoryId, TopicPartition},
    levels::FeatureLevel,
};
use cairn_coordinator::{
    Coordinator, CoordinatorParts, GroupOptions,
    schemas::{Propose, SchemaRegistry},
    transaction::TransactionCoordinator,
};
use cairn_disk::{DataDirectory, OsDisk, dir::PARTITIONS_DIRECTORY};
use cairn_metadata::{Command, DEFAULT_LISTENER, LivenessOptions, SecurityChange};
use cairn_proto::internal_v1::{DeletionCounts, DeletionQueries, SchemaCall, SchemaResult};
use cairn_quorum::{
    Handle, Heartbeats, HeartbeatsSetup, METADATA_DIRECTORY, MetadataOptions, MetadataSetup, PeerAddress,
    TransportError,
};
use cairn_replication::{
    AppendWorkers, CommitDriver, PeerCall, Replicas, ReplicasOptions, ReplicasSetup, UnreadQuery,
};
use cairn_telemetry::metrics::Metrics;
use futures_util::future::BoxFuture;
use std::{collections::BTreeMap, net::SocketAddr, ops::Deref, path::Path, sync::Arc, time::Duration};
use tempfile::TempDir;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

pub(super) const BROKER: BrokerId = BrokerId(1);
/// Only a failing test waits this long.
pub(super) const TIMEOUT: Duration = Duration::from_secs(30);
/// The limit on the partitions of one session.
pub(super) const SUBSCRIPTIONS_MAX: usize = 4;
const DIRECTORY: DirectoryId = DirectoryId(Uuid::from_u128(1));
const ROOT: &str = "User:root";

/// A broker that has the empty topics [`OPEN`] and [`SECRET`].
pub(super) struct Fixture {
    broker: Broker,
    /// A superuser.
    pub(super) root: Context,
    tasks: JoinSet<()>,
    stop: CancellationToken,
    maintenance: MaintenanceThreads,
    directory: TempDir,
}

impl Deref for Fixture {
    type Target = Broker;

    fn deref(&self) -> &Broker {
        &self.broker
    }
}

impl Fixture {
    pub(super) async fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let stores = Stores::open(directory.path()).await;
        let mut tasks = JoinSet::new();
        let stop = CancellationToken::new();
        let (broker, maintenance) = stores.serve(&mut tasks, &stop).await;
        let fixture = Self { broker, root: context(ROOT), tasks, stop, maintenance, directory };
        assert_eq!(fixture.feature_level(), FeatureLevel::LATEST);
        fixture.commit(Command::AlterSecurity(SecurityChange::SetAclMode(AclMode::Enforce))).await;
        for name in [OPEN, SECRET] {
            fixture.admin().create_topic(&fixture.root, new_topic(name)).await.unwrap();
        }
        fixture
    }

    /// Returns once the broker has applied the command.
    pub(super) async fn commit(&self, command: Command) {
        self.admin().topics.commit(command).await.unwrap();
    }

    pub(super) fn path(&self) -> &Path {
        self.directory.path()
    }

    /// Stops the tasks and threads before it deletes the directory.
    pub(super) async fn stop(self) {
        let Self { broker, tasks, stop, maintenance, directory, .. } = self;
        stop.cancel();
        tasks.join_all().await;
        let close = move || {
            maintenance.stop();
            broker.admin().metadata.close().unwrap();
            broker.admin().replicas.close().unwrap();
            drop(directory);
        };
        tokio::task::spawn_blocking(close).await.unwrap();
    }
}

/// The context of a client that has logged in as `principal`.
pub(super) fn context(principal: &str) -> Context {
    let address = SocketAddr::from(([127, 0, 0, 1], 1));
    let session = Session::delegated(principal, Vec::new(), DEFAULT_LISTENER.into(), address);
    Context::new(Principal::Session(Arc::new(session)), "test", ListenerKind::Http)
}

/// The stores of a broker that is registered and unfenced.
struct Stores {
    clock: SharedClock,
    data: DataDirectory,
    metadata: Handle,
    replicas: Replicas,
    epoch: BrokerEpoch,
}

impl Stores {
    async fn open(path: &Path) -> Self {
        let clock = SystemClock::shared();
        let data = DataDirectory::open_or_create(OsDisk::shared(), path, BROKER, DIRECTORY).unwrap();
        let metadata = Handle::open(MetadataSetup {
            disk: OsDisk::shared(),
            path: path.join(METADATA_DIRECTORY),
            options: MetadataOptions::default(),
            clock: Arc::clone(&clock),
            driver: CommitDriver::Thread,
            broker: BROKER,
            address: String::new(),
            voters: Vec::new(),
            transport: None,
        })
        .unwrap();
        let (replicas, _) = Replicas::open(ReplicasSetup {
            disk: OsDisk::shared(),
            path: path.join(PARTITIONS_DIRECTORY),
            broker: BROKER,
            options: ReplicasOptions::default(),
            clock: Arc::clone(&clock),
            driver: CommitDriver::Thread,
            workers: AppendWorkers::Threads(1),
        })
        .unwrap();
        metadata.propose(Command::FormCluster { cluster: ClusterId(Uuid::from_u128(1)) }).await.unwrap();
        metadata.propose(Command::RegisterBroker(registration(BROKER.get()))).await.unwrap();
        let epoch = metadata.image().broker(BROKER).unwrap().epoch;
        replicas.set_epoch(epoch);
        metadata.propose(Command::UnfenceBroker { broker: BROKER, epoch }).await.unwrap();
        Self { clock, data, metadata, replicas, epoch }
    }

    /// Builds the broker and starts the tasks that its parts need.
    async fn serve(self, tasks: &mut JoinSet<()>, stop: &CancellationToken) -> (Broker, MaintenanceThreads) {
        let Self { clock, data, metadata, replicas, epoch } = self;
        let level = LevelRecorder::new(BROKER, epoch, data.level_file());
        let defaults = DefaultsReporter::new(BROKER, epoch, BTreeMap::new());
        let (applier, images) =
            Applier::start(metadata.clone(), replicas.clone(), level, defaults, metadata.image()).await;
        let setup = HeartbeatsSetup {
            metadata: metadata.clone(),
            transport: None,
            broker: BROKER,
            epoch,
            applied: images.clone(),
            links: replicas.inbound_links(),
            options: LivenessOptions::default(),
        };
        // A single broker sends no heartbeats.
        let (heartbeats, _) = Heartbeats::new(setup, stop.clone());

        let maintenance = Maintenance::default();
        let waker = maintenance.clone();
        replicas.set_maintenance_waker(move || waker.wake());
        let maintained = replicas.clone();
        let thread = maintenance.start(maintained.maintenance_jobs()).unwrap();

        let waker = maintenance.clone();
        let parts = CoordinatorParts {
            broker: BROKER,
            replicas: replicas.clone(),
            clock: Arc::clone(&clock),
            images: images.clone(),
            on_written: Arc::new(move || waker.wake()),
            groups: GroupOptions { initial_rebalance_delay: Duration::ZERO, ..GroupOptions::default() },
            retention: Duration::from_secs(3600),
            budgets: Default::default(),
        };
        let (transactions, transaction_worker, calls) = TransactionCoordinator::new(&parts);
        let schema_registry = SchemaRegistry::new(&parts, proposer(metadata.clone()));
        let (coordinator, group_worker) = Coordinator::new(parts);

        let metrics = Metrics::new();
        let options = SecurityOptions { super_users: [ROOT.into()].into(), ..SecurityOptions::default() };
        let security = Security::new(options, metadata.watch(), Arc::clone(&clock), metrics.clone());
        let first = DirectoryInfo { id: DIRECTORY, path: data.path().into(), disk: OsDisk::shared() };
        let router =
            PeerRouter::new(BROKER, Arc::clone(&clock), images.clone(), replicas.clone(), Planted::default());
        let broker = Broker::new(BrokerParts {
            id: BROKER,
            admission: Admission::new(limits(), Arc::clone(&clock), security),
            clock,
            metadata,
            images,
            heartbeats,
            coordinator,
            transactions,
            schema_registry: schema_registry.clone(),
            schema_peers: Box::new(NoPeers),
            leader_peers: Box::new(ScriptedLeaders::default()),
            router,
            replicas,
            maintenance,
            readiness: Readiness::default(),
            metrics,
            tracer: None,
            lag_source: Box::new(NoPeers),
            balancer_peers: Arc::new(NoPeers),
            preferred_leader_delay: Duration::ZERO,
            directories: Directories { first, extra: Vec::new() },
            settings: Vec::new(),
        });
        tasks.spawn(applier.run(stop.clone()));
        tasks.spawn(group_worker.run(stop.clone(), stop.clone()));
        tasks.spawn(transaction_worker.run(stop.clone(), stop.clone()));
        tasks.spawn(schema_registry.run(stop.clone()));
        tasks.spawn(broker.transactions().clone().send_transaction_calls(calls, NoPeers, stop.clone()));
        tasks.spawn(broker.queues().clone().run_queues(Box::new(NoPeers), stop.clone()));
        (broker, thread)
    }
}

fn proposer(metadata: Handle) -> Propose {
    Arc::new(move |command| {
        let metadata = metadata.clone();
        Box::pin(async move { Ok(metadata.propose(command).await?.outcome) })
    })
}

fn limits() -> Limits {
    Limits {
        state_memory_bytes_max: 256 << 20,
        connection_memory_bytes_max: 64 << 20,
        request_memory_bytes_max: 16 << 20,
        kafka_request_bytes_max: 1 << 20,
        produce_stream_bytes_max: 1 << 20,
        produce_stream_requests_max: 16,
        subscriptions_per_stream_max: SUBSCRIPTIONS_MAX,
        fetch_response_bytes: 1 << 20,
        fetch_response_bytes_max: 1 << 20,
        offset_queries_max: 16,
        watch_topics_max: 16,
        cold_reads_max: 2,
        default_partitions: 2,
        default_replication_factor: 1,
        replication_factor_min: 1,
        transaction_timeout_max: Duration::from_hours(1),
        offsets_topic_partitions: 1,
        partitions_per_topic_max: 16,
        partitions_max: 64,
        request_timeout: TIMEOUT,
    }
}

/// A single broker calls no other broker.
struct NoPeers;

impl SchemaPeers for NoPeers {
    fn forward(&self, _: PeerAddress, _: SchemaCall) -> BoxFuture<'_, Result<SchemaResult, TransportError>> {
        unreachable!()
    }
}

impl LagSource for NoPeers {
    fn unread(&self, _: &PeerAddress, _: &[UnreadQuery]) -> UnreadResults {
        unreachable!()
    }

    fn count_deletions(
        &self,
        _: &PeerAddress,
        _: DeletionQueries,
    ) -> BoxFuture<'static, Option<DeletionCounts>> {
        unreachable!()
    }
}

impl BalancerPeers for NoPeers {
    fn load(&self, _: &PeerAddress) -> BoxFuture<'static, Option<LoadReport>> {
        unreachable!()
    }

    fn progress(&self, _: &PeerAddress) -> BoxFuture<'static, Option<BalancerProgress>> {
        unreachable!()
    }
}

impl TransactionPeers for NoPeers {
    fn exchange(&self, _: &PeerAddress, _: Vec<PeerCall>) -> Exchanged {
        unreachable!()
    }
}

impl DeadLetterPeers for NoPeers {
    fn produce(&self, _: PeerAddress, _: TopicPartition, _: Bytes) -> BoxFuture<'_, Result<(), String>> {
        unreachable!()
    }
}

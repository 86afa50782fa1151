//! Builds each component from the configuration and assigns it to a thread. Contains only wiring.

use super::{StartError, broker_settings, descriptors::FileBudget};
use crate::config::Config;
use cairn_base::{clock::SharedClock, ids::DirectoryId};
use cairn_coordinator::{
    Coordinator, CoordinatorParts, GroupOptions, Worker,
    schemas::{Propose, SchemaRegistry},
    transaction::{Outgoing, TransactionCoordinator, TransactionWorker},
};
use cairn_disk::{DataDirectory, SharedDisk, dir::ExtraDirectory};
use cairn_grpc::{
    listener::GrpcOptions,
    peers::{DeadLetterClient, GrpcTransport, LeaderClient},
};
use cairn_kafka::KafkaOptions;
use cairn_quorum::Handle;
use cairn_replication::Replicas;
use cairn_service::{
    Admission, AppliedImages, Broker, BrokerParts, Directories, DirectoryInfo, Limits, Maintenance,
    MaintenanceThreads, PeerRouter, Planted, Readiness, Security, accept::ConnectionLimits,
    connection_memory::ConnectionMemory,
};
use cairn_telemetry::{metrics::Metrics, spans::Tracer};
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::{Semaphore, mpsc},
    task::JoinSet,
};
use tokio_util::sync::CancellationToken;

/// The dependencies of a [`Broker`].
pub(super) struct BrokerSetup<'a> {
    pub(super) config: &'a Config,
    pub(super) clock: SharedClock,
    pub(super) directory: &'a DataDirectory,
    pub(super) directories: Directories,
    pub(super) metadata: Handle,
    pub(super) replicas: Replicas,
    pub(super) images: AppliedImages,
    pub(super) heartbeats: cairn_quorum::Heartbeats,
    pub(super) security: Security,
    pub(super) readiness: Readiness,
    pub(super) metrics: Metrics,
}

/// The background work of the coordinators, and the expiry of producers.
pub(super) struct CoordinatorTasks {
    groups: Worker,
    transactions: TransactionWorker,
    schemas: SchemaRegistry,
    calls: mpsc::UnboundedReceiver<Outgoing>,
    producer_expiry_ms: i64,
}

impl CoordinatorTasks {
    /// The coordinators serve until `resign` is cancelled, and complete what is in flight until `stop` is.
    pub(super) fn spawn(
        self,
        tasks: &mut JoinSet<()>,
        broker: &Broker,
        resign: &CancellationToken,
        stop: &CancellationToken,
    ) {
        tasks.spawn(self.groups.run(resign.clone(), stop.clone()));
        tasks.spawn(broker.reports().clone().expire_offsets(resign.clone()));
        tasks.spawn(self.transactions.run(resign.clone(), stop.clone()));
        tasks.spawn(broker.partitions().clone().sweep_producers(self.producer_expiry_ms, stop.clone()));
        tasks.spawn(self.schemas.run(stop.clone()));
        // Transports of their own, so that these calls share no connection with the quorum.
        let peers =
            || GrpcTransport::routed(broker.security().certificates().clone(), broker.router().clone());
        tasks.spawn(broker.transactions().clone().send_transaction_calls(self.calls, peers(), stop.clone()));
        tasks.spawn(broker.queues().clone().send_share_calls(peers(), stop.clone()));
        let dead_letters = Box::new(DeadLetterClient::new(broker));
        tasks.spawn(broker.queues().clone().run_queues(dead_letters, stop.clone()));
    }
}

/// The broker, its background threads, and the tasks of its coordinators.
pub(super) fn broker(
    setup: BrokerSetup<'_>,
) -> Result<(Broker, MaintenanceThreads, CoordinatorTasks), StartError> {
    let meta = setup.directory.meta();
    let maintenance = Maintenance::default();
    let admission = Admission::new(limits(setup.config), Arc::clone(&setup.clock), setup.security.clone());
    let parts = coordinator_parts(&setup, &maintenance, &admission);
    let (transactions, transaction_worker, calls) = TransactionCoordinator::new(&parts);
    let schemas = SchemaRegistry::new(&parts, proposer(setup.metadata.clone()));
    let (coordinator, groups) = Coordinator::new(parts);
    let replicas = &setup.replicas;
    let waker = maintenance.clone();
    replicas.set_maintenance_waker(move || waker.wake());
    let thread = maintenance
        .start(replicas.maintenance_jobs())
        .map_err(|error| StartError::Process(format!("cannot start a maintenance thread: {error}")))?;
    // Tracing is optional, so a wrong setting does not stop the broker.
    let tracer =
        Tracer::from_environment(meta.broker.get(), Arc::clone(&setup.clock)).unwrap_or_else(|problem| {
            tracing::warn!("traces are off: {problem}");
            None
        });
    let router = PeerRouter::new(
        meta.broker,
        Arc::clone(&setup.clock),
        setup.images.clone(),
        setup.replicas.clone(),
        Planted::default(),
    );
    // A transport of its own, so that a large query shares no connection with the quorum.
    let queries = GrpcTransport::routed(setup.security.certificates().clone(), router.clone());
    let broker = Broker::new(BrokerParts {
        id: meta.broker,
        admission,
        clock: setup.clock,
        metadata: setup.metadata,
        images: setup.images,
        heartbeats: setup.heartbeats,
        coordinator,
        transactions,
        schema_registry: schemas.clone(),
        schema_peers: Box::new(queries.clone()),
        leader_peers: Box::new(LeaderClient::new(setup.security.certificates(), &router)),
        router,
        replicas: setup.replicas,
        maintenance,
        readiness: setup.readiness,
        metrics: setup.metrics,
        tracer,
        lag_source: Box::new(queries.clone()),
        balancer_peers: Arc::new(queries),
        preferred_leader_delay: Duration::from_millis(setup.config.preferred_leader_delay_ms),
        directories: setup.directories,
        settings: broker_settings::from_config(setup.config),
    });
    let producer_expiry_ms = setup.config.producer_expiry_ms;
    let tasks =
        CoordinatorTasks { groups, transactions: transaction_worker, schemas, calls, producer_expiry_ms };
    Ok((broker, thread, tasks))
}

fn proposer(metadata: Handle) -> Propose {
    Arc::new(move |command| {
        let metadata = metadata.clone();
        Box::pin(async move { Ok(metadata.propose(command).await?.outcome) })
    })
}

/// Describes all data directories. One that could not be opened has the nil id.
pub(super) fn directories(first: &DataDirectory, extra: &[ExtraDirectory], disk: &SharedDisk) -> Directories {
    let info = |path: &std::path::Path, opened: Option<&DataDirectory>| DirectoryInfo {
        id: opened.map_or(DirectoryId(uuid::Uuid::nil()), |directory| directory.meta().directory),
        path: path.to_path_buf(),
        disk: Arc::clone(disk),
    };
    let extra = extra
        .iter()
        .map(|extra| info(&extra.path, extra.opened.as_ref().ok().map(|(directory, _)| directory)));
    Directories { first: info(first.path(), Some(first)), extra: extra.collect() }
}

fn coordinator_parts(
    setup: &BrokerSetup<'_>,
    maintenance: &Maintenance,
    admission: &Admission,
) -> CoordinatorParts {
    let config = setup.config;
    let maintenance = maintenance.clone();
    let groups = GroupOptions {
        session_timeout_min: Duration::from_millis(config.group_session_timeout_min_ms),
        session_timeout_max: Duration::from_millis(config.group_session_timeout_max_ms),
        initial_rebalance_delay: Duration::from_millis(config.group_initial_rebalance_delay_ms),
        members_max: config.group_members_max,
        ..GroupOptions::default()
    };
    CoordinatorParts {
        broker: setup.directory.meta().broker,
        replicas: setup.replicas.clone(),
        clock: Arc::clone(&setup.clock),
        images: setup.images.clone(),
        on_written: Arc::new(move || maintenance.wake()),
        groups,
        retention: Duration::from_millis(config.offsets_retention_ms),
        budgets: admission.budgets().clone(),
    }
}

fn limits(config: &Config) -> Limits {
    Limits {
        state_memory_bytes_max: config.state_memory_bytes_max,
        connection_memory_bytes_max: config.connection_memory_bytes_max,
        request_memory_bytes_max: config.request_memory_bytes_max,
        kafka_request_bytes_max: config.kafka_request_bytes_max,
        produce_stream_bytes_max: config.produce_stream_bytes_max,
        produce_stream_requests_max: config.produce_stream_requests_max,
        subscriptions_per_stream_max: config.subscriptions_per_stream_max,
        fetch_response_bytes: config.fetch_response_bytes,
        fetch_response_bytes_max: config.fetch_response_bytes_max,
        offset_queries_max: config.offset_queries_max,
        watch_topics_max: config.watch_topics_max,
        cold_reads_max: config.cold_reads_max,
        default_partitions: config.default_partitions,
        default_replication_factor: config.default_replication_factor,
        replication_factor_min: config.replication_factor_min,
        offsets_topic_partitions: config.offsets_topic_partitions,
        partitions_per_topic_max: config.partitions_per_topic_max,
        partitions_max: config.partitions_max,
        request_timeout: Duration::from_millis(config.request_timeout_ms),
        transaction_timeout_max: Duration::from_millis(config.transaction_timeout_max_ms),
    }
}

/// The options of the client listeners, which share one pool of connections and one memory budget.
pub(super) fn listener_options(config: &Config, budget: FileBudget) -> (GrpcOptions, KafkaOptions) {
    let memory = Arc::new(ConnectionMemory::new(config.connection_memory_bytes_max));
    let limits = ConnectionLimits {
        memory: Some(Arc::clone(&memory)),
        connections_max: budget.connections_per_listener,
        pool: Arc::new(Semaphore::new(budget.client_connections)),
        silent: Default::default(),
        open_files_max: budget.open_files_max,
        handshake_timeout: Duration::from_millis(config.handshake_timeout_ms),
    };
    (grpc_options(config, limits.clone(), memory), kafka_options(config, limits))
}

/// The options of the Kafka listener.
fn kafka_options(config: &Config, connections: ConnectionLimits) -> KafkaOptions {
    KafkaOptions {
        connections,
        request_bytes_max: config.kafka_request_bytes_max,
        request_timeout: Duration::from_millis(config.request_timeout_ms),
        idle_timeout: Duration::from_millis(config.kafka_idle_timeout_ms),
        auto_create_topics: config.auto_create_topics,
    }
}

/// The options of the gRPC listener.
fn grpc_options(
    config: &Config,
    connections: ConnectionLimits,
    memory: Arc<ConnectionMemory>,
) -> GrpcOptions {
    GrpcOptions {
        memory,
        connections,
        streams_per_connection_max: config.streams_per_connection_max,
        request_bytes_max: config.request_bytes_max,
        stream_window_bytes: config.stream_window_bytes,
        connection_window_bytes: config.connection_window_bytes,
        keepalive_interval: Duration::from_millis(config.keepalive_interval_ms),
        keepalive_timeout: Duration::from_millis(config.keepalive_timeout_ms),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_service::{AdmissionError, MemoryPool};
    use futures_util::FutureExt as _;

    fn admission() -> Admission {
        let clock = cairn_base::clock::SystemClock::shared();
        let images = tokio::sync::watch::channel(Arc::new(cairn_metadata::ClusterState::new())).1;
        let security = Security::new(Default::default(), images, Arc::clone(&clock), Metrics::new());
        Admission::new(
            limits(&Config {
                request_memory_bytes_max: 32 << 20,
                connection_memory_bytes_max: 512 << 20,
                ..Config::default()
            }),
            clock,
            security,
        )
    }

    #[tokio::test]
    async fn small_requests_pass_the_backlog_of_larger_ones() {
        for (heavy_bytes, light_bytes) in [(16 << 10, 1 << 10), (1 << 20, 100 << 10)] {
            let admission = admission();
            let request = |bytes| Box::pin(tokio::task::unconstrained(admission.request_memory(bytes)));
            let admitted: Vec<_> = std::iter::from_fn(|| request(heavy_bytes).now_or_never()).collect();
            let mut waiting = request(heavy_bytes);
            assert!(waiting.as_mut().now_or_never().is_none());
            // Small requests stay within the limit too.
            let light: Vec<_> = std::iter::from_fn(|| request(light_bytes).now_or_never()).collect();
            assert!(light.len() >= 10 && light.iter().all(Result::is_ok));
            let bytes = admitted.len() * heavy_bytes + light.len() * light_bytes;
            assert!(bytes <= 32 << 20 && admission.request_memory_used() == bytes, "{bytes}");
            drop(admitted);
            assert!(waiting.await.is_ok());
        }
    }

    #[tokio::test]
    async fn large_requests_wait_only_for_each_other() {
        let admission = admission();
        let batches = |bytes| admission.reserve_memory(MemoryPool::Batches, bytes);
        let small = batches(16 << 20).await;
        let large = batches(100 << 20).await;
        assert!(small.is_ok() && large.is_ok(), "what Kafka's clients send at most");
        assert_eq!(admission.request_memory_used(), 116 << 20);
        assert!(batches(12 << 20).await.is_ok());
        let mut another = Box::pin(batches(17 << 20));
        assert!(another.as_mut().now_or_never().is_none(), "both do not fit");
        assert_eq!(admission.resize_socket_buffer(None), None);
        let mut crowd: Vec<_> = (0..1000).map(|_| Box::pin(batches(17 << 20))).collect();
        assert!(crowd.iter_mut().all(|waiter| tokio::task::unconstrained(waiter).now_or_never().is_none()));
        assert_eq!(admission.resize_socket_buffer(None), Some(256 << 10));
        drop((large, crowd));
        assert!(another.await.is_ok());
        assert!(matches!(batches((100 << 20) + 1).await, Err(AdmissionError::LimitExceeded { .. })));
    }
}

//! Builds the parts of the service layer from a broker's components, and returns them to the listeners.

use crate::{
    Admin, Admission, AdmissionError, Balancer, Base, BrokerParts, ClusterView, Context, Groups, Limits,
    Partitions, PeerRouter, PendingPartitions, Planted, Queues, Readiness, Schemas, Security, Status,
    TierSlot, TopicAccessError, Topics, Transactions, admin,
    host::BrokerHost,
    leaders::Leaders,
    part::part,
    queues::QueueOptions,
    status,
    tasks::{catch_up_window::CatchUpControl, load_reports::LoadReporter},
};
use cairn_access::Operation;
use cairn_base::{
    clock::SharedClock,
    ids::{BrokerId, ClusterId, TopicId},
    levels::FeatureLevel,
};
use cairn_objects::Store;
use cairn_quorum::Heartbeats;
use cairn_telemetry::{metrics::Metrics, spans::Tracer};
use cairn_tier::{Tier, TierOptions, TierSetup};
use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::{
    runtime,
    sync::{RwLock, Semaphore},
    task::JoinSet,
};
use tokio_util::sync::CancellationToken;

part! {
    /// The broker. Cheap to clone.
    pub struct Broker(Fields);
}

/// The state that the clones of [`Broker`] share.
pub struct Fields {
    base: Base,
    partitions: Partitions,
    queues: Queues,
    transactions: Transactions,
    groups: Groups,
    leaders: Leaders,
    schemas: Schemas,
    admin: Admin,
    reports: Status,
    router: PeerRouter,
}

impl Broker {
    /// Creates a broker from its components.
    pub fn new(parts: BrokerParts) -> Self {
        let started = parts.clock.now();
        let wall_time = Duration::from_millis(u64::try_from(parts.clock.wall_ms()).unwrap_or(0));
        let balancer = Arc::new(Balancer::new(&parts, started));
        let BrokerParts { id, clock, admission, images, metadata, replicas, maintenance, metrics, .. } =
            parts;
        let host = Arc::new(BrokerHost { metadata: metadata.clone(), runtime: None });
        let base = Base { id, clock, admission, images, host, planted: Planted::default() };
        let tier = TierSlot::default();
        let topics = Topics {
            base: base.clone(),
            replicas: replicas.clone(),
            maintenance,
            tier: Arc::clone(&tier),
            pending_partitions: PendingPartitions::default(),
        };
        let partitions = Partitions::new(topics.clone(), metrics.clone(), parts.tracer);
        let groups = Groups::new(topics.clone(), parts.coordinator.clone());
        let transactions =
            Transactions::new(topics.clone(), partitions.clone(), groups.clone(), parts.transactions);
        let queues = Queues::new(topics.clone(), partitions.clone(), groups.clone(), QueueOptions::default());
        let leaders = Leaders::new(topics.clone(), partitions.clone(), queues.clone(), parts.leader_peers);
        let schemas =
            Schemas::new(topics.clone(), metadata.clone(), parts.schema_registry.clone(), parts.schema_peers);
        let lag_source = Arc::from(parts.lag_source);
        let reports = Status::from(status::Fields {
            base: base.clone(),
            queues: queues.clone(),
            transactions: transactions.clone(),
            metadata: metadata.clone(),
            replicas: replicas.clone(),
            coordinator: parts.coordinator,
            schema_registry: parts.schema_registry,
            balancer: Arc::clone(&balancer),
            directories: parts.directories.clone(),
            readiness: parts.readiness.clone(),
            metrics,
            tier: Arc::clone(&tier),
            lag_source: Arc::clone(&lag_source),
            lag: Default::default(),
            started,
            start_time: wall_time.saturating_sub(started.0),
            requests: Arc::default(),
            partition_changes: Default::default(),
            partition_summary: Default::default(),
        });
        let admin = Admin::from(admin::Fields {
            base: base.clone(),
            topics,
            partitions: partitions.clone(),
            groups: groups.clone(),
            status: reports.clone(),
            metadata,
            heartbeats: parts.heartbeats,
            replicas,
            balancer,
            directories: parts.directories,
            settings: parts.settings.into(),
            readiness: parts.readiness,
            lag_source,
            tier,
            tier_runtime: OnceLock::new(),
            config_changes: RwLock::new(()),
            revocations: Semaphore::new(1),
        });
        let router = parts.router;
        Self::from(Fields {
            base,
            partitions,
            queues,
            transactions,
            groups,
            leaders,
            schemas,
            admin,
            reports,
            router,
        })
    }

    /// Starts the loops of a broker that is about to serve clients. They run until `stop` is cancelled.
    pub fn spawn_tasks(&self, tasks: &mut JoinSet<()>, heartbeats: Heartbeats, stop: &CancellationToken) {
        let reports = &self.reports;
        let replicas = reports.replicas.clone();
        let catch_up = CatchUpControl { replicas: replicas.clone(), requests: Arc::clone(&reports.requests) };
        let load = LoadReporter { replicas, directories: reports.directories.clone(), heartbeats };
        tasks.spawn(reports.clone().watch_catch_up(stop.clone()));
        tasks.spawn(catch_up.run(self.base.images.clone(), stop.clone()));
        tasks.spawn(Arc::clone(self.balancer()).run(stop.clone()));
        tasks.spawn(reports.clone().count_partition_changes(stop.clone()));
        tasks.spawn(self.schemas.clone().serve_schema_lookups(stop.clone()));
        tasks.spawn(load.run(self.base.images.clone(), stop.clone()));
    }

    /// Creates the tier. Call it once, before the listeners serve, and spawn [`Tier::tasks`] on `runtime`. `url` is
    /// shown to operators, so it must not contain credentials.
    pub fn start_tier(
        &self,
        store: Arc<dyn Store>,
        url: String,
        options: TierOptions,
        runtime: runtime::Handle,
    ) -> Tier {
        let admin = &self.admin;
        let host = Arc::new(BrokerHost { metadata: admin.metadata.clone(), runtime: Some(runtime.clone()) });
        let replicas = admin.replicas.clone();
        let clock = self.clock().clone();
        let setup = TierSetup { broker: self.id(), store, url, host, replicas, clock, options };
        // A caller that finds the tier must also find its runtime.
        admin.tier_runtime.get_or_init(|| runtime.clone());
        let tier = admin.tier.get_or_init(|| Tier::new(setup)).clone();
        tier.supply_repairs(move |download| drop(runtime.spawn(download)));
        tier
    }

    /// Appends, reads and deletes records.
    pub fn partitions(&self) -> &Partitions {
        &self.partitions
    }

    /// Serves share groups.
    pub fn queues(&self) -> &Queues {
        &self.queues
    }

    /// Serves transactions.
    pub fn transactions(&self) -> &Transactions {
        &self.transactions
    }

    /// Serves consumer groups.
    pub fn groups(&self) -> &Groups {
        &self.groups
    }

    /// Routes calls to the leaders of partitions.
    pub fn leaders(&self) -> &Leaders {
        &self.leaders
    }

    /// Serves the schema registry.
    pub fn schemas(&self) -> &Schemas {
        &self.schemas
    }

    /// Changes and describes the cluster.
    pub fn admin(&self) -> &Admin {
        &self.admin
    }

    /// Reports the state of the broker and the cluster.
    pub fn reports(&self) -> &Status {
        &self.reports
    }

    /// The broker id.
    pub fn id(&self) -> BrokerId {
        self.base.id
    }

    /// The source of monotonic and wall-clock time.
    pub fn clock(&self) -> &SharedClock {
        &self.base.clock
    }

    /// Admission control and its limits.
    pub fn admission(&self) -> &Admission {
        &self.base.admission
    }

    /// The configured limits.
    pub fn limits(&self) -> &Limits {
        self.base.limits()
    }

    /// The broker's lifecycle state.
    pub fn readiness(&self) -> &Readiness {
        &self.reports.readiness
    }

    /// The broker's metrics.
    pub fn metrics(&self) -> &Metrics {
        &self.partitions.metrics
    }

    /// The highest feature level that this broker supports and its configuration allows.
    pub fn level_limit(&self) -> FeatureLevel {
        self.admin.metadata.level_limit()
    }

    /// The broker's authentication, authorization and quotas.
    pub fn security(&self) -> &Security {
        self.base.security()
    }

    /// Chooses the routes of calls to other brokers.
    pub fn router(&self) -> &PeerRouter {
        &self.router
    }

    /// The partition balancer.
    pub fn balancer(&self) -> &Arc<Balancer> {
        &self.admin.balancer
    }

    /// The recorder of spans, if tracing is on.
    pub fn tracer(&self) -> Option<&Tracer> {
        self.partitions.tracer.as_ref()
    }

    /// The tier, if this broker has a store.
    pub fn tier(&self) -> Option<&Tier> {
        self.admin.tier.get()
    }

    /// The id of the cluster that this broker has joined.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.base.newest_image().cluster
    }

    /// The cluster's feature level.
    pub fn feature_level(&self) -> FeatureLevel {
        self.base.images.borrow().feature_level
    }

    /// Whether this broker has no contact with the quorum. Sends no request.
    pub fn is_metadata_stale(&self) -> bool {
        self.base.is_metadata_stale()
    }

    /// Returns the caller's view of the image that this broker has applied.
    pub fn view<'a>(&'a self, context: &'a Context) -> Result<ClusterView<'a>, AdmissionError> {
        self.base.view(context)
    }

    /// Checks an operation on a topic that the caller names by id.
    pub fn authorize_topic(
        &self,
        context: &Context,
        operation: Operation,
        topic: TopicId,
    ) -> Result<(), TopicAccessError> {
        self.base.authorize_topic(context, operation, topic)
    }
}

//! The phases of a broker's startup. [`run_phases`] gives their order.

use super::{
    Node, StartError,
    cluster_tasks::{ClusterTasks, Member},
    components::{self, BrokerSetup},
    descriptors::FileBudget,
    error::unless_metadata_fails,
    events, feature_level,
    http_options::{advertised_console_url, http_options},
    quorum_flag,
    registration::{self, Registered, RegistrationSetup},
    restore,
    security::{self, Announcement},
    sockets::{Bound, Sockets},
    stores::{self, Stores, StoresSetup},
    tier::{self, TierThreads},
};
use crate::{
    config::Config,
    http::{self, HttpState},
};
use cairn_access::Bootstrap;
use cairn_base::clock::{SharedClock, SystemClock};
use cairn_disk::{
    DataDirectory, LastShutdown, SharedDisk,
    dir::{ClockFile, ExtraDirectory},
};
use cairn_grpc::listener::{self as grpc, GrpcOptions};
use cairn_kafka::KafkaOptions;
use cairn_metadata::Endpoints;
use cairn_objects::Backend;
use cairn_quorum::{ClockPoller, ClusterClock, Heartbeats};
use cairn_service::{
    AppliedImages, Applier, Broker, Certificates, DefaultsReporter, Directories, LevelRecorder, Phase,
    Security, WaitingBroker, diagnostics::Monitor, security::SecurityOptions, socket::BoundListener,
};
use cairn_telemetry::metrics::Metrics;
use futures_util::future::BoxFuture;
use std::{mem::take, sync::Arc, time::Duration};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// Starts a broker. The future is boxed, so that a program that embeds a broker does not compile it again.
pub(super) fn start(disk: SharedDisk, config: Config) -> BoxFuture<'static, Result<Node, StartError>> {
    Box::pin(run_phases(disk, Arc::new(config)))
}

async fn run_phases(disk: SharedDisk, config: Arc<Config>) -> Result<Node, StartError> {
    let topic_defaults = config.parsed_topic_defaults().map_err(StartError::Process)?;
    let budget = FileBudget::for_process(&config)?;
    let clock = SystemClock::shared();
    let mut sockets = Sockets::from_config(&config).await?;
    let (mut security_options, bootstrap) = security::load(&config, sockets.policies(), &clock).await?;
    security_options.open_listeners = take(&mut sockets.open_listeners);
    let certificates = security_options.certificates.clone();
    let remote_store = tier::open_store(&config).await?;
    // After the steps that load the configuration, so that their errors leave no new data directory behind.
    let (directory, extra, last_shutdown) =
        stores::open_directory(Arc::clone(&disk), Arc::clone(&config)).await?;
    let clock = stores::open_clock(clock, &directory).await?;
    let bound = sockets.bind().await?;

    let mut startup = Startup::new(disk, config, budget, clock, bound, &directory, certificates.clone());
    startup.serve_http(certificates)?;
    let recovered = startup.recover(&directory, &extra, security_options).await?;
    let registered = startup.register(&recovered, directory, extra, last_shutdown).await?;
    let awaits_raise = feature_level::is_too_low(&recovered.stores.metadata);
    let level = startup.wait_for_level(&recovered, &registered).await?;
    startup.cluster_tasks.set_replicas(&recovered.stores.replicas);
    startup.start_clock(&recovered.stores, &registered.directory).await;
    let defaults =
        DefaultsReporter::new(registered.directory.meta().broker, registered.epoch, topic_defaults);
    let joined = startup.join(&recovered, &registered, level, defaults, bootstrap).await?;
    if awaits_raise {
        feature_level::wait_for_peers(joined.images.clone()).await;
    }
    quorum_flag::log_difference(&startup.config, &recovered.stores.metadata);
    startup.serve(recovered, registered, joined, remote_store).await
}

/// The state that the phases share. Dropping it aborts the tasks that they started.
struct Startup {
    disk: SharedDisk,
    config: Arc<Config>,
    budget: FileBudget,
    /// `cluster_clock`, as the components take it.
    clock: SharedClock,
    cluster_clock: Arc<ClusterClock>,
    metrics: Metrics,
    grpc_options: GrpcOptions,
    kafka_options: KafkaOptions,
    /// Each phase takes the sockets that it serves.
    bound: Bound,
    state: HttpState,
    console_url: Option<String>,
    /// The console's URL for browsers on other machines.
    advertised_console_url: Option<Arc<str>>,
    cluster_tasks: ClusterTasks,
    stop: CancellationToken,
    listeners: JoinSet<Result<(), String>>,
    peers: JoinSet<Result<(), String>>,
    stop_tasks: CancellationToken,
    tasks: JoinSet<()>,
}

/// The result of [`Startup::recover`].
struct Recovered {
    stores: Stores,
    security: Security,
    directories: Directories,
}

/// The result of [`Startup::join`].
struct Joined {
    images: AppliedImages,
    heartbeats: Heartbeats,
}

impl Startup {
    fn new(
        disk: SharedDisk,
        config: Arc<Config>,
        budget: FileBudget,
        cluster_clock: Arc<ClusterClock>,
        bound: Bound,
        directory: &DataDirectory,
        certificates: Certificates,
    ) -> Self {
        let (grpc_options, kafka_options) = components::listener_options(&config, budget);
        let metrics = Metrics::new();
        Self {
            cluster_tasks: ClusterTasks::new(directory.meta().broker, &config, metrics.clone(), certificates),
            disk,
            config,
            budget,
            clock: Arc::clone(&cluster_clock) as _,
            cluster_clock,
            metrics,
            grpc_options,
            kafka_options,
            bound,
            state: HttpState::default(),
            console_url: None,
            advertised_console_url: None,
            stop: CancellationToken::new(),
            listeners: JoinSet::new(),
            peers: JoinSet::new(),
            stop_tasks: CancellationToken::new(),
            tasks: JoinSet::new(),
        }
    }

    /// Sets the reason that the readiness probe reports.
    fn report(&self, activity: &'static str) {
        self.state.readiness.set(Phase::Starting(activity.into()));
    }

    /// Starts the HTTP listeners, so that probes work during recovery, and the reloading of certificates.
    fn serve_http(&mut self, certificates: Certificates) -> Result<(), StartError> {
        for BoundListener { policy, sockets } in take(&mut self.bound.http) {
            for socket in sockets {
                let address = socket.local_addr().map_err(|error| StartError::Address(error.to_string()))?;
                let options = http_options(
                    &self.config,
                    Arc::clone(&policy),
                    address,
                    certificates.clone(),
                    self.budget,
                );
                if self.console_url.is_none() {
                    self.console_url = options.site.as_ref().map(|site| site.console_url(address));
                }
                if options.site.is_some() && self.advertised_console_url.is_none() {
                    let url = advertised_console_url(options.policy.tls, address, &self.bound.endpoints);
                    self.advertised_console_url = url.map(Arc::from);
                }
                self.listeners.spawn(http::serve(socket, options, self.state.clone(), self.stop.clone()));
            }
        }
        self.tasks
            .spawn(certificates.reload_periodically(self.cluster_clock.machine(), self.stop_tasks.clone()));
        Ok(())
    }

    /// Recovers the stores. The internal listener starts as soon as the metadata is open.
    async fn recover(
        &mut self,
        directory: &DataDirectory,
        extra: &[ExtraDirectory],
        security: SecurityOptions,
    ) -> Result<Recovered, StartError> {
        self.report("recovering the data directory");
        let setup = StoresSetup {
            disk: Arc::clone(&self.disk),
            config: &self.config,
            budget: self.budget,
            clock: Arc::clone(&self.clock),
            directory,
            extra,
            internal_address: self.bound.endpoints.internal.clone().unwrap_or_default(),
            transport: self.cluster_tasks.transport(),
        };
        let stores = stores::open_stores(setup, |metadata| {
            self.cluster_clock.serve(metadata);
            if let Some(listener) = self.bound.internal.take() {
                self.peers.spawn(self.cluster_tasks.serve(listener, metadata.clone(), self.budget));
            }
        })
        .await?;
        cairn_telemetry::tracing::name_topics_from(stores.metadata.watch());
        let security = Security::new(
            security,
            stores.metadata.watch(),
            self.cluster_clock.machine(),
            self.metrics.clone(),
        );
        self.tasks.spawn(security.clone().run(stores.metadata.clone(), self.stop_tasks.clone()));
        Ok(Recovered { stores, security, directories: components::directories(directory, extra, &self.disk) })
    }

    /// Starts the controller and obtains the broker epoch.
    async fn register(
        &mut self,
        recovered: &Recovered,
        directory: DataDirectory,
        extra: Vec<ExtraDirectory>,
        last_shutdown: LastShutdown,
    ) -> Result<Registered, StartError> {
        let stores = &recovered.stores;
        self.report("registering the broker");
        self.cluster_tasks.spawn_controller(&mut self.tasks, &stores.metadata, &self.clock, &self.stop_tasks);
        let waiting = self.waiting_broker(recovered, &directory);
        let setup = RegistrationSetup {
            directory,
            extra,
            last_shutdown,
            // `join` announces the named listeners, because a registration at feature level 1 cannot have them.
            endpoints: Endpoints { named: Default::default(), ..self.bound.endpoints.clone() },
            rack: Some(self.config.rack.clone()).filter(|rack| !rack.is_empty()),
            fencing_timeout: stores::timeouts(&self.config).registration(),
            clock: Arc::clone(&self.clock),
        };
        let options = self.grpc_options.clone();
        tokio::select! {
            registered = registration::register(stores, setup, &self.state.readiness) => registered,
            never = serve_status_while_waiting(&self.bound.grpc, waiting, options, &self.metrics) => match never {},
        }
    }

    /// Waits until the cluster's feature level lets this broker serve, and then unfences it if it is alone.
    async fn wait_for_level(
        &self,
        recovered: &Recovered,
        registered: &Registered,
    ) -> Result<LevelRecorder, StartError> {
        self.report("waiting for the cluster's feature level");
        let Registered { directory, epoch, .. } = registered;
        let stores = &recovered.stores;
        let readiness = &self.state.readiness;
        let recorder = LevelRecorder::new(directory.meta().broker, *epoch, directory.level_file());
        let wait = async {
            feature_level::wait(stores, registered, &recorder, &self.cluster_tasks, readiness).await?;
            Ok::<_, StartError>(
                registration::unfence_if_alone(&stores.metadata, registered, readiness).await?,
            )
        };
        let waiting = self.waiting_broker(recovered, directory);
        let options = self.grpc_options.clone();
        tokio::select! {
            result = wait => result?,
            never = serve_status_while_waiting(&self.bound.grpc, waiting, options, &self.metrics) => match never {},
        }
        Ok(recorder)
    }

    /// Compares the brokers' clocks before this broker appends anything, and starts the task that repeats that.
    async fn start_clock(&mut self, stores: &Stores, directory: &DataDirectory) {
        let poller = ClockPoller {
            broker: directory.meta().broker,
            clock: Arc::clone(&self.cluster_clock),
            file: ClockFile::of(directory),
            metadata: stores.metadata.clone(),
            transport: self.cluster_tasks.transport(),
        };
        poller.synchronize().await;
        self.tasks.spawn(poller.run(self.stop_tasks.clone()));
    }

    /// Builds the part of the broker that is available before it serves clients.
    fn waiting_broker(&self, recovered: &Recovered, directory: &DataDirectory) -> WaitingBroker {
        WaitingBroker {
            readiness: self.state.readiness.clone(),
            id: directory.meta().broker,
            clock: Arc::clone(&self.clock),
            since: self.clock.now(),
            metadata: recovered.stores.metadata.clone(),
            replicas: recovered.stores.replicas.clone(),
            directories: recovered.directories.clone(),
            security: recovered.security.clone(),
        }
    }

    /// Applies the metadata image, starts the cluster tasks, and waits until the controller has unfenced the broker.
    async fn join(
        &mut self,
        recovered: &Recovered,
        registered: &Registered,
        level: LevelRecorder,
        defaults: DefaultsReporter,
        bootstrap: Option<Bootstrap>,
    ) -> Result<Joined, StartError> {
        let Stores { metadata, replicas, .. } = &recovered.stores;
        self.report("waiting for the controller to unfence the broker");
        let broker = registered.directory.meta().broker;
        let epoch = registered.epoch;
        let (applier, images) =
            Applier::start(metadata.clone(), replicas.clone(), level, defaults, metadata.image()).await;
        self.tasks.spawn(applier.run(self.stop_tasks.clone()));
        let listeners = take(&mut self.bound.endpoints.named);
        let announcement =
            Announcement { metadata: metadata.clone(), registration: (broker, epoch), listeners, bootstrap };
        // Clients need this broker's addresses as soon as it is unfenced.
        announcement.run().await?;
        let member = Member { metadata, replicas, epoch, images: &images, stop: &self.stop_tasks };
        let unfenced = self.cluster_tasks.start(&mut self.tasks, member);
        let heartbeats = unless_metadata_fails(metadata.fatal(), unfenced).await?;
        Ok(Joined { images, heartbeats })
    }

    /// Builds the broker, starts its background tasks, waits for any restore, and serves clients.
    async fn serve(
        mut self,
        recovered: Recovered,
        Registered { directory, extra, epoch }: Registered,
        Joined { images, heartbeats }: Joined,
        remote_store: Option<Backend>,
    ) -> Result<Node, StartError> {
        let waiting = self.waiting_broker(&recovered, &directory);
        let Recovered { stores, security, directories } = recovered;
        let Stores { metadata, replicas, .. } = stores;
        let (broker, maintenance, coordinators) = components::broker(BrokerSetup {
            config: &self.config,
            clock: Arc::clone(&self.clock),
            directory: &directory,
            directories,
            metadata: metadata.clone(),
            replicas: replicas.clone(),
            images,
            heartbeats: heartbeats.clone(),
            security,
            readiness: self.state.readiness.clone(),
            metrics: self.metrics.clone(),
        })?;
        self.tasks.spawn(events::open(&self.disk, &directory).await?.run(self.stop_tasks.clone()));
        let tier = TierThreads::start(&broker, remote_store, &self.config)?;
        coordinators.spawn(&mut self.tasks, &broker, &self.stop, &self.stop_tasks);
        // The restore needs the tier. It precedes the clients, which could otherwise read a partial restore
        // or block it by creating a topic.
        Box::pin(restore::wait(&self.config, &broker, waiting, &self.bound.grpc, self.grpc_options.clone()))
            .await?;
        broker.spawn_tasks(&mut self.tasks, heartbeats.clone(), &self.stop_tasks);
        self.serve_clients(&broker);
        Ok(Node {
            broker,
            metadata,
            replicas,
            directory,
            extra_directories: extra,
            epoch,
            addresses: self.bound.addresses,
            console_url: self.console_url,
            maintenance,
            tier,
            cluster_tasks: self.cluster_tasks,
            heartbeats,
            stop: self.stop,
            listeners: self.listeners,
            peers: self.peers,
            stop_tasks: self.stop_tasks,
            tasks: self.tasks,
            shutdown_timeout: Duration::from_millis(self.config.shutdown_timeout_ms),
        })
    }

    /// Starts the enabled client listeners and opens the HTTP API.
    fn serve_clients(&mut self, broker: &Broker) {
        let monitor = Monitor::new(broker);
        let stop = &self.stop;
        let sampling = stop.clone().run_until_cancelled_owned(monitor.clone().run(self.config.api != "off"));
        self.tasks.spawn(async { sampling.await.unwrap_or_default() });
        let console_url = self.advertised_console_url.take();
        let services = grpc::ClientServices::new(broker.clone(), &self.grpc_options, monitor, console_url);
        let delegated = grpc::DelegatedServices::from(services.clone());
        self.cluster_tasks.set_services(delegated.clone(), &self.config);
        if !self.bound.grpc.is_empty() {
            let sockets = take(&mut self.bound.grpc);
            let options = self.grpc_options.clone();
            self.listeners.spawn(grpc::serve(sockets, services, options, stop.clone()));
        }
        if !self.bound.kafka.is_empty() {
            let sockets = take(&mut self.bound.kafka);
            let options = self.kafka_options.clone();
            self.listeners.spawn(cairn_kafka::serve(sockets, broker.clone(), options, stop.clone()));
        }
        // This is the only place that sets them.
        let _ = self.state.api.set(delegated.into());
        let _ = self.state.broker.set(broker.clone());
        // Last, so that a client that waits for readiness finds the HTTP API open.
        self.state.readiness.set(Phase::Serving);
    }
}

/// Serves only cluster status requests while startup waits for a lost quorum or a missing broker.
async fn serve_status_while_waiting(
    listeners: &[BoundListener],
    broker: WaitingBroker,
    options: GrpcOptions,
    metrics: &Metrics,
) -> ! {
    if !listeners.is_empty() {
        tokio::time::sleep(registration::WAIT_LOG_INTERVAL).await;
        broker.await_stall().await;
        if let Err(problem) = grpc::serve_waiting(listeners, broker, options, metrics.clone()).await {
            tracing::warn!("{problem}");
        }
    }
    std::future::pending().await
}

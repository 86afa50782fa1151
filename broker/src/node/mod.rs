//! Assembles one broker. The node builds the components, distributes their handles, and orders startup and shutdown. It
//! contains no policy.
//!
//! Startup locks the directory, reads the clean-shutdown file, binds the sockets and recovers the stores. The metadata
//! then assigns the broker epoch. The epoch is made durable and the clean-shutdown file is removed before anything uses
//! that epoch. Finally the partitions apply the metadata image and the listeners serve clients. Shutdown runs in
//! reverse order and writes the clean-shutdown file last.

mod broker_settings;
mod cluster_tasks;
mod components;
mod data_directory;
mod descriptors;
mod error;
mod events;
mod http_options;
mod linger;
mod registration;
mod security;
mod sockets;
mod stores;

pub use error::{NodeFailure, ShutdownError, StartError};

use crate::{
    config::Config,
    http::{self, HttpState},
    listener::{grpc, kafka},
    service::{
        Applier, Broker, DefaultsReporter, LevelRecorder, ListenerKind, ListenerPolicy, MaintenanceThread,
        Phase, Security, WaitingBroker, diagnostics::Monitor,
    },
    socket::BoundListener,
    telemetry::metrics::Metrics,
};
use cairn_base::{clock::SystemClock, ids::BrokerEpoch};
use cairn_disk::{CleanShutdown, DataDirectory, OsDisk, SharedDisk, dir::ExtraDirectory};
use cairn_quorum::{Handle, Heartbeats};
use cairn_replication::Replicas;
use cluster_tasks::{ClusterTasks, Member};
use descriptors::FileBudget;
use error::{listener_failure, metadata_failure};
use registration::{Registered, RegistrationSetup};
use security::Announcement;
use sockets::{Addresses, Sockets};
use std::{convert::Infallible, net::SocketAddr, path::Path, sync::Arc, time::Duration};
use stores::{Stores, StoresSetup};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// How long sockets get to close after the shutdown timeout for requests.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

/// A running broker. Dropping it acts like a crash: nothing is closed, and acknowledged records are safe.
pub struct Node {
    broker: Broker,
    metadata: Handle,
    replicas: Replicas,
    directory: DataDirectory,
    /// Held for their locks.
    extra_directories: Vec<ExtraDirectory>,
    disk: SharedDisk,
    epoch: BrokerEpoch,
    addresses: Addresses,
    /// The URL of the console on the first listener that serves it.
    console_url: Option<String>,
    maintenance: MaintenanceThread,
    cluster_tasks: ClusterTasks,
    heartbeats: Heartbeats,
    /// Stops the client listeners.
    stop: CancellationToken,
    listeners: JoinSet<Result<(), String>>,
    /// The internal listener, which runs until the metadata is closed.
    peers: JoinSet<Result<(), String>>,
    /// Stops the tasks that follow the metadata and the groups. Cancelled only after the last change has been answered.
    stop_tasks: CancellationToken,
    tasks: JoinSet<()>,
    shutdown_timeout: Duration,
}

impl Node {
    /// Starts a broker on the machine's disk.
    ///
    /// # Errors
    /// See [`StartError`]; everything that was opened is closed again.
    pub async fn start(config: Config) -> Result<Self, StartError> {
        Self::start_on(OsDisk::shared(), config).await
    }

    /// Starts a broker on a given disk.
    ///
    /// # Errors
    /// See [`StartError`]; everything that was opened is closed again.
    #[expect(clippy::too_many_lines, reason = "the startup order is easier to check in one function")]
    pub async fn start_on(disk: SharedDisk, config: Config) -> Result<Self, StartError> {
        let config = Arc::new(config);
        let topic_defaults = config.parsed_topic_defaults().map_err(StartError::Process)?;
        let budget = FileBudget::for_process(&config)?;
        let options = components::listener_options(&config, budget);
        let (clock, metrics) = (SystemClock::shared(), Metrics::new());
        let mut sockets = Sockets::from_config(&config).await?;
        let (mut security_options, bootstrap) = security::load(&config, sockets.policies(), &clock).await?;
        security_options.open_listeners = std::mem::take(&mut sockets.open_listeners);
        let certificates = security_options.certificates.clone();
        let (directory, extra, last_shutdown) =
            stores::open_directory(Arc::clone(&disk), Arc::clone(&config)).await?;
        let mut bound = sockets.bind().await?;
        let named_listeners = std::mem::take(&mut bound.endpoints.named);
        let stop = CancellationToken::new();
        let state = HttpState::default();
        let mut listeners = JoinSet::new();
        let mut console_url = None;
        for BoundListener { policy, sockets } in bound.http.drain(..) {
            for socket in sockets {
                let address = socket.local_addr().map_err(|error| StartError::Address(error.to_string()))?;
                let listener = (Arc::clone(&policy), address);
                let options = http_options::http_options(&config, listener, certificates.clone(), budget);
                console_url = console_url.or_else(|| Some(options.site.as_ref()?.console_url(address)));
                listeners.spawn(http::serve(socket, options, state.clone(), stop.clone()));
            }
        }
        let (mut tasks, stop_tasks) = (JoinSet::new(), CancellationToken::new());
        tasks.spawn(certificates.clone().reload_periodically(Arc::clone(&clock), stop_tasks.clone()));
        state.readiness.set(Phase::Starting("recovering the data directory".into()));
        let cluster_tasks =
            ClusterTasks::new(directory.meta().broker, &config, metrics.clone(), certificates);
        let store_setup = StoresSetup {
            disk: Arc::clone(&disk),
            config: &config,
            budget,
            clock: Arc::clone(&clock),
            directory: &directory,
            extra: &extra,
            internal_address: bound.endpoints.internal.clone().unwrap_or_default(),
            transport: cluster_tasks.transport(),
        };
        let mut peers = JoinSet::new();
        let opened = stores::open_stores(store_setup, |metadata| {
            if let Some(listener) = bound.internal.take() {
                peers.spawn(cluster_tasks.serve(listener, metadata.clone(), budget));
            }
        })
        .await?;
        crate::telemetry::tracing::name_topics_from(opened.metadata.watch());
        cluster_tasks.set_replicas(&opened.replicas);
        state.readiness.set(Phase::Starting("registering the broker".into()));
        let security =
            Security::new(security_options, opened.metadata.watch(), Arc::clone(&clock), metrics.clone());
        tasks.spawn(security.clone().run(stop_tasks.clone()));
        cluster_tasks.spawn_controller(&mut tasks, &opened.metadata, &clock, &stop_tasks);
        let rack = Some(config.rack.clone()).filter(|rack| !rack.is_empty());
        let directories = components::directories(&directory, &extra, &disk);
        let waiting =
            components::waiting_broker(&opened, (&directory, directories.clone()), &clock, security.clone());
        let session_timeout = Duration::from_millis(config.session_timeout_ms);
        let setup = RegistrationSetup {
            directory,
            extra,
            last_shutdown,
            endpoints: bound.endpoints.clone(),
            rack,
            session_timeout,
        };
        let registered = tokio::select! {
            registered = registration::register(&opened, setup, &state.readiness) => registered?,
            never = serve_status_while_waiting(&bound.grpc, waiting, options.0.clone(), &metrics) => match never {},
        };
        state.readiness.set(Phase::Starting("waiting for the controller to unfence the broker".into()));
        let Stores { metadata, replicas, .. } = opened;
        let Registered { directory, extra, epoch, image } = registered;
        let level = LevelRecorder::new(directory.meta().broker, epoch, directory.level_file());
        let defaults = DefaultsReporter::new(directory.meta().broker, epoch, topic_defaults);
        let (applier, images) =
            Applier::start(metadata.clone(), replicas.clone(), level, defaults, image).await;
        tasks.spawn(applier.run(stop_tasks.clone()));
        let registration = (directory.meta().broker, epoch);
        let announcement =
            Announcement { metadata: metadata.clone(), registration, listeners: named_listeners, bootstrap };
        // Clients need this broker's addresses as soon as it is unfenced.
        if announcement.is_possible() {
            announcement.run().await?;
        }
        let member =
            Member { metadata: &metadata, replicas: &replicas, epoch, images: &images, stop: &stop_tasks };
        let heartbeats = cluster_tasks.start(&mut tasks, member).await;
        if announcement.bootstrap.is_some() {
            state.readiness.set(Phase::Starting("storing the first users".into()));
            announcement.run().await?;
        } else {
            let stop = stop_tasks.clone();
            // It fails only if this process is replaced or its metadata closes, which `Node::failed` reports.
            tasks.spawn(async move { drop(stop.run_until_cancelled(announcement.run()).await) });
        }
        let (broker, maintenance, coordinators) = components::broker(components::BrokerSetup {
            config: &config,
            clock,
            directory: &directory,
            directories,
            metadata: metadata.clone(),
            replicas: replicas.clone(),
            images,
            applied_everywhere: heartbeats.applied_everywhere(),
            security,
            readiness: state.readiness.clone(),
            metrics,
        })?;
        tasks.spawn(events::open(&disk, &directory).await?.run(stop_tasks.clone()));
        coordinators.spawn(&mut tasks, &broker, [&stop, &stop_tasks]);
        tasks.spawn(broker.clone().watch_catch_up(stop_tasks.clone()));
        tasks.spawn(broker.clone().adapt_catch_up(stop_tasks.clone()));
        tasks.spawn(broker.clone().run_balancer(stop_tasks.clone()));
        tasks.spawn(broker.clone().count_partition_changes(stop_tasks.clone()));
        tasks.spawn(broker.clone().report_disk_load(heartbeats.clone(), stop_tasks.clone()));
        let monitor = Monitor::new(broker.clone());
        let sampling = stop.clone().run_until_cancelled_owned(monitor.clone().run(config.api != "off"));
        tasks.spawn(async { sampling.await.unwrap_or_default() });
        let services = grpc::ClientServices::new(broker.clone(), &options.0, monitor);
        let delegated = grpc::DelegatedServices::from(services.clone());
        cluster_tasks.set_services(delegated.clone(), &config);
        serve_clients(&mut listeners, (bound.grpc, bound.kafka), (&broker, services), options, &stop);
        // This is the only place that sets them.
        let _ = state.api.set(delegated.into());
        let _ = state.broker.set(broker.clone());
        state.readiness.set(Phase::Serving);
        Ok(Self {
            broker,
            metadata,
            replicas,
            directory,
            extra_directories: extra,
            disk,
            epoch,
            addresses: bound.addresses,
            console_url,
            maintenance,
            cluster_tasks,
            heartbeats,
            stop,
            listeners,
            peers,
            stop_tasks,
            tasks,
            shutdown_timeout: Duration::from_millis(config.shutdown_timeout_ms),
        })
    }

    /// Where gRPC clients connect; `None` when that listener is off.
    pub fn grpc_address(&self) -> Option<SocketAddr> {
        self.addresses.of_default(ListenerKind::Grpc)
    }

    /// Where Kafka clients connect; `None` when that listener is off.
    pub fn kafka_address(&self) -> Option<SocketAddr> {
        self.addresses.of_default(ListenerKind::Kafka)
    }

    /// Where other brokers connect; `None` when that listener is off.
    pub fn internal_address(&self) -> Option<SocketAddr> {
        self.addresses.internal
    }

    /// The address of the health and metrics endpoints; `None` when that listener is off.
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.addresses.of_default(ListenerKind::Http)
    }

    /// The URL of the console; `None` if no listener serves it.
    pub fn console_url(&self) -> Option<&str> {
        self.console_url.as_deref()
    }

    /// All client listeners, including the named ones, with their bound addresses.
    pub fn listeners(&self) -> &[(ListenerPolicy, SocketAddr)] {
        &self.addresses.clients
    }

    /// The path of the data directory.
    pub fn data_dir(&self) -> &Path {
        self.directory.path()
    }

    /// The broker, for calls within the process.
    pub fn broker(&self) -> &Broker {
        &self.broker
    }

    /// Waits for a fatal failure and returns it.
    pub async fn failed(&mut self) -> NodeFailure {
        let mut fatal = self.metadata.fatal();
        tokio::select! {
            failure = fatal.wait_for(Option::is_some) => {
                metadata_failure(failure.ok().and_then(|failure| failure.clone()))
            }
            reason = registration::wait_until_replaced(&self.metadata, self.broker.id(), self.epoch) => {
                NodeFailure::Replaced(reason)
            }
            Some(ended) = self.listeners.join_next() => listener_failure(ended),
            Some(ended) = self.peers.join_next() => listener_failure(ended),
        }
    }

    /// Shuts down: rejects new work, lets requests in flight finish within the shutdown timeout, syncs everything, and
    /// writes the clean-shutdown file.
    ///
    /// # Errors
    /// Fails if the shutdown was not clean. The next startup then runs recovery.
    pub async fn shutdown(self) -> Result<(), ShutdownError> {
        let Self { broker, metadata, replicas, directory, disk, mut listeners, mut tasks, .. } = self;
        broker.readiness().set(Phase::ShuttingDown);
        let handover = cairn_quorum::controlled_shutdown(
            &metadata,
            &self.heartbeats,
            broker.id(),
            self.epoch,
            self.shutdown_timeout,
        );
        match handover.await {
            Ok(()) => linger::wait_for_consumers(&broker, &metadata, self.shutdown_timeout).await,
            Err(error) => tracing::warn!("shutting down without handing over leadership: {error}"),
        }
        replicas.begin_shutdown();
        broker.admission().close();
        self.stop.cancel();
        let served = tokio::time::timeout(self.shutdown_timeout, join_listeners(&mut listeners)).await;
        if served.is_err() {
            tracing::warn!(
                "some clients did not finish in {:?} (shutdown-timeout-ms)",
                self.shutdown_timeout
            );
            listeners.abort_all();
            let _ = tokio::time::timeout(CLOSE_TIMEOUT, join_listeners(&mut listeners)).await;
        }
        self.stop_tasks.cancel();
        while tasks.join_next().await.is_some() {}
        let clean = CleanShutdown { broker_epoch: self.epoch, boot_id: disk.boot_id() };
        let (maintenance, extra_directories) = (self.maintenance, self.extra_directories);
        let closing = tokio::task::spawn_blocking(move || {
            let _locks = extra_directories;
            // The close below reports a failure here.
            let _ = replicas.finish_appends();
            maintenance.stop();
            let metadata_closed = metadata.close();
            // Make the partitions durable even if the metadata failed.
            replicas.close().map_err(ShutdownError::Replicas)?;
            metadata_closed.map_err(ShutdownError::Metadata)?;
            replicas.with_reserve(|| directory.write_clean_shutdown(&clean)).map_err(ShutdownError::CleanFile)
        });
        let closed = closing.await.unwrap_or_else(|error| Err(ShutdownError::Cut(error.to_string())));
        if let Some(tracer) = broker.tracer().cloned() {
            let _ = tokio::task::spawn_blocking(move || tracer.shutdown()).await;
        }
        self.cluster_tasks.stop_listener();
        let mut peers = self.peers;
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, join_listeners(&mut peers)).await;
        closed
    }
}

/// Serves only cluster status requests while startup waits for a lost quorum.
async fn serve_status_while_waiting(
    listeners: &[BoundListener],
    broker: WaitingBroker,
    options: grpc::GrpcOptions,
    metrics: &Metrics,
) -> Infallible {
    if !listeners.is_empty() {
        tokio::time::sleep(registration::WAIT_LOG_INTERVAL).await;
        broker.await_quorum_loss().await;
        if let Err(problem) = grpc::serve_waiting(listeners, broker, options, metrics.clone()).await {
            tracing::warn!("{problem}");
        }
    }
    std::future::pending().await
}

/// Starts the enabled client listeners.
fn serve_clients(
    listeners: &mut JoinSet<Result<(), String>>,
    (grpc, kafka): (Vec<BoundListener>, Vec<BoundListener>),
    (broker, services): (&Broker, grpc::ClientServices),
    (grpc_options, kafka_options): (grpc::GrpcOptions, kafka::KafkaOptions),
    stop: &CancellationToken,
) {
    if !grpc.is_empty() {
        listeners.spawn(grpc::serve(grpc, services, grpc_options, stop.clone()));
    }
    if !kafka.is_empty() {
        listeners.spawn(kafka::serve(kafka, broker.clone(), kafka_options, stop.clone()));
    }
}

async fn join_listeners(listeners: &mut JoinSet<Result<(), String>>) {
    while listeners.join_next().await.is_some() {}
}

#[cfg(test)]
mod tests;

//! Assembles one broker. The node builds the components, distributes their handles, and orders startup and shutdown. It
//! contains no policy.
//!
//! Startup locks the directory, reads the clean-shutdown file, binds the sockets and recovers the stores. The metadata
//! then assigns the broker epoch. The epoch is made durable and the clean-shutdown file is removed before anything uses
//! that epoch. Once the feature level allows it, the partitions apply the metadata image and the listeners serve clients.
//! Shutdown runs in reverse order and writes the clean-shutdown file last.

mod broker_settings;
mod cluster_tasks;
mod components;
mod data_directory;
mod descriptors;
mod error;
mod events;
mod feature_level;
mod http_options;
mod linger;
mod quorum_flag;
mod registration;
mod restore;
mod security;
mod sockets;
mod startup;
mod stores;
mod tier;

pub use error::{NodeFailure, ShutdownError, StartError};

use crate::config::Config;
use cairn_base::ids::BrokerEpoch;
use cairn_disk::{CleanShutdown, DataDirectory, OsDisk, SharedDisk, dir::ExtraDirectory};
use cairn_metadata::Endpoints;
use cairn_quorum::{Handle, Heartbeats};
use cairn_replication::Replicas;
use cairn_service::{Broker, ListenerKind, ListenerPolicy, MaintenanceThreads, Phase};
use cluster_tasks::ClusterTasks;
use error::{listener_failure, metadata_failure};
use sockets::Addresses;
use std::{net::SocketAddr, path::Path, time::Duration};
use tier::TierThreads;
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
    epoch: BrokerEpoch,
    addresses: Addresses,
    /// The URL of the console on the first listener that serves it.
    console_url: Option<String>,
    maintenance: MaintenanceThreads,
    tier: TierThreads,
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
    pub async fn start_on(disk: SharedDisk, config: Config) -> Result<Self, StartError> {
        startup::start(disk, config).await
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

    /// The addresses that this broker advertises.
    pub(crate) fn advertised(&self) -> &Endpoints {
        &self.addresses.advertised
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
        let Self { broker, metadata, replicas, directory, mut listeners, mut tasks, .. } = self;
        broker.readiness().set(Phase::ShuttingDown);
        // Hand over before anything stops: the heartbeats confirm the handover, and clients learn the new
        // leaders from this broker's responses.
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
        // After the listeners, because their requests in flight wait for the coordinators' writes and for replication.
        self.stop_tasks.cancel();
        while tasks.join_next().await.is_some() {}
        let clean = CleanShutdown { broker_epoch: self.epoch };
        let maintenance = self.maintenance;
        let tier = self.tier;
        let extra_directories = self.extra_directories;
        let closing = tokio::task::spawn_blocking(move || {
            let _locks = extra_directories;
            tier.stop();
            // Before maintenance stops, because only a checkpoint frees a full journal ring for the last appends.
            // The close below reports a failure here.
            let _ = replicas.finish_appends();
            maintenance.stop();
            let metadata_closed = metadata.close();
            // Make the partitions durable even if the metadata failed.
            replicas.close().map_err(ShutdownError::Replicas)?;
            metadata_closed.map_err(ShutdownError::Metadata)?;
            // Last, because the next registration takes this file as proof that no replica lost unsynced records.
            replicas.with_reserve(|| directory.write_clean_shutdown(&clean)).map_err(ShutdownError::CleanFile)
        });
        let closed = closing.await.unwrap_or_else(|error| Err(ShutdownError::Cut(error.to_string())));
        if let Some(tracer) = broker.tracer().cloned() {
            let _ = tokio::task::spawn_blocking(move || tracer.shutdown()).await;
        }
        // Only now, because followers' reports and the quorum's messages complete the last appends and proposals.
        self.cluster_tasks.stop_listener();
        let mut peers = self.peers;
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, join_listeners(&mut peers)).await;
        closed
    }
}

async fn join_listeners(listeners: &mut JoinSet<Result<(), String>>) {
    while listeners.join_next().await.is_some() {}
}

#[cfg(test)]
mod tests;

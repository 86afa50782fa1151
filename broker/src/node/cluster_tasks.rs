//! Starts the cluster tasks of a broker: the internal listener, the replication streams to other brokers, and the ISR
//! changes that its leaders request. A single broker runs the same tasks, which stay idle.

use super::{descriptors::FileBudget, registration::WAIT_LOG_INTERVAL, stores::timeouts};
use crate::config::{Config, Listen};
use cairn_base::{
    clock::SharedClock,
    ids::{BrokerEpoch, BrokerId},
};
use cairn_grpc::{
    listener::{
        DelegatedServices,
        internal::{self, ForwardedLog, InternalServices},
    },
    peers::{GrpcRangeSource, GrpcTransport, ReplicationStreams},
};
use cairn_metadata::{ClusterState, LivenessOptions};
use cairn_quorum::{Controller, Handle, Heartbeats, HeartbeatsSetup, PeerTransport};
use cairn_replication::{Eraser, Replicas};
use cairn_service::{
    AppliedImages, Certificates, DiskReporter, IsrProposer, Repair, SelfFencing, run_erasures,
};
use cairn_telemetry::metrics::Metrics;
use std::{
    future::Future,
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::{net::TcpListener, task::JoinSet};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// The cluster tasks of one broker.
pub(super) struct ClusterTasks {
    broker: BrokerId,
    liveness: LivenessOptions,
    transport: Option<Arc<dyn PeerTransport>>,
    metrics: Metrics,
    replicas: Arc<OnceLock<Replicas>>,
    forwarded: ForwardedLog,
    certificates: Certificates,
    /// Stops the internal listener. It is cancelled last, because the quorum needs this voter until then.
    stop: CancellationToken,
}

impl ClusterTasks {
    pub(super) fn new(
        broker: BrokerId,
        config: &Config,
        metrics: Metrics,
        certificates: Certificates,
    ) -> Self {
        let unless_zero = |ms| (ms > 0).then(|| Duration::from_millis(ms));
        let liveness = LivenessOptions {
            timeouts: timeouts(config),
            reconnect_grace: Duration::from_millis(config.reconnect_grace_ms),
            preferred_leader_delay: Duration::from_millis(config.preferred_leader_delay_ms),
            slow_timeout: unless_zero(config.slow_broker_timeout_ms),
            rebuild_after: unless_zero(config.rebuild_after_ms),
        };
        // A broker without an internal listener has no peers to connect to.
        let transport = (config.listen_internal != Listen::Off)
            .then(|| Arc::new(GrpcTransport::new(certificates.clone())) as _);
        let replicas = Arc::default();
        let stop = CancellationToken::new();
        Self {
            broker,
            liveness,
            transport,
            metrics,
            replicas,
            forwarded: ForwardedLog::default(),
            certificates,
            stop,
        }
    }

    /// The transport that the metadata layer uses to reach other brokers. `None` if the internal listener is off.
    pub(super) fn transport(&self) -> Option<Arc<dyn PeerTransport>> {
        self.transport.clone()
    }

    /// Serves the internal listener.
    pub(super) fn serve(
        &self,
        listener: TcpListener,
        metadata: Handle,
        budget: FileBudget,
    ) -> impl Future<Output = Result<(), String>> + use<> {
        let services = InternalServices {
            broker: self.broker,
            metadata,
            replicas: Arc::clone(&self.replicas),
            forwarded: self.forwarded.clone(),
            certificates: self.certificates.clone(),
            streams: TaskTracker::new(),
        };
        let limits = internal::PeerLimits {
            connections_max: budget.peer_connections,
            open_files_max: budget.open_files_max,
            ping_timeout: self.liveness.timeouts.listener_ping(),
        };
        internal::serve(listener, services, limits, self.metrics.clone(), self.stop.clone())
    }

    /// Starts accepting requests from followers. Call it after registering: until then, the metadata names this broker's
    /// previous process, and a follower would take an accepted stream as a sign that the previous process is alive.
    pub(super) fn set_replicas(&self, replicas: &Replicas) {
        // This is the only place that sets it.
        let _ = self.replicas.set(replicas.clone());
    }

    /// Starts accepting the calls that other brokers forward for their clients.
    pub(super) fn set_services(&self, services: DelegatedServices, config: &Config) {
        self.forwarded.open(services, config.request_bytes_max);
    }

    /// Starts the controller, which is active while this broker leads the quorum. Call it before registering: when all
    /// brokers restart together, a controller has to fence their previous incarnations.
    pub(super) fn spawn_controller(
        &self,
        tasks: &mut JoinSet<()>,
        metadata: &Handle,
        clock: &SharedClock,
        stop: &CancellationToken,
    ) {
        let controller =
            Controller::new(metadata.clone(), self.transport(), self.liveness, Arc::clone(clock));
        tasks.spawn(controller.run(stop.clone()));
    }

    /// Returns the parameters of heartbeats that report the `applied` images.
    pub(super) fn heartbeats_setup(
        &self,
        metadata: &Handle,
        replicas: &Replicas,
        epoch: BrokerEpoch,
        applied: AppliedImages,
    ) -> HeartbeatsSetup {
        HeartbeatsSetup {
            metadata: metadata.clone(),
            transport: self
                .transport
                .is_some()
                .then(|| Arc::new(GrpcTransport::new(self.certificates.clone())) as _),
            broker: self.broker,
            epoch,
            applied,
            links: replicas.inbound_links(),
            options: self.liveness,
        }
    }

    /// Starts the tasks for heartbeats, replication from other leaders, ISR changes, repair and erasures.
    /// Returns once this broker is unfenced in the applied image, from which clients get their metadata.
    pub(super) async fn start(&self, tasks: &mut JoinSet<()>, member: Member<'_>) -> Heartbeats {
        let Member { metadata, replicas, epoch, images, stop } = member;
        let setup = self.heartbeats_setup(metadata, replicas, epoch, images.clone());
        let (heartbeats, heartbeat_task) = Heartbeats::new(setup, stop.clone());
        tasks.spawn(heartbeat_task);
        let disk = DiskReporter::new(replicas.clone(), heartbeats.clone());
        tasks.spawn(disk.run(images.clone(), stop.clone()));
        let fencing = SelfFencing {
            metadata: metadata.clone(),
            replicas: replicas.clone(),
            heartbeats: heartbeats.clone(),
        };
        tasks.spawn(fencing.run(images.clone(), stop.clone()));
        let changes = IsrProposer::new(metadata.clone(), replicas.clone());
        tasks.spawn(changes.run(images.clone(), stop.clone()));
        let cluster = images.borrow().cluster;
        if let Some(cluster) = cluster {
            let streams = ReplicationStreams::new(
                self.broker,
                epoch,
                cluster,
                replicas.clone(),
                self.certificates.clone(),
            );
            tasks.spawn(streams.run(images.clone(), stop.clone()));
        }
        let repair = Repair::new(
            replicas.clone(),
            Arc::new(GrpcRangeSource::new(images.clone(), self.certificates.clone())),
        );
        tasks.spawn(repair.run(images.clone(), stop.clone()));
        let eraser = Eraser::new(replicas.clone(), self.broker, epoch);
        tasks.spawn(run_erasures(eraser, metadata.clone(), images.clone(), stop.clone()));
        // Also true if this registration was removed or replaced, which `Node::failed` reports.
        let is_unfenced = |image: &Arc<ClusterState>| {
            image.broker(self.broker).is_none_or(|record| record.epoch != epoch || !record.fenced)
        };
        let mut images = images.clone();
        // An error means that the metadata is closed, which the next step detects.
        while tokio::time::timeout(WAIT_LOG_INTERVAL, images.wait_for(is_unfenced)).await.is_err() {
            if is_unfenced(&metadata.image()) {
                tracing::info!("waiting for this broker's replicas to apply the cluster's metadata");
                continue;
            }
            tracing::info!(
                "waiting for the controller to unfence this broker, its heartbeats do not get through: {}",
                heartbeats.last_error()
            );
        }
        heartbeats
    }

    /// Stops the internal listener.
    pub(super) fn stop_listener(&self) {
        self.stop.cancel();
    }
}

/// A broker that is registered.
pub(super) struct Member<'a> {
    pub(super) metadata: &'a Handle,
    pub(super) replicas: &'a Replicas,
    pub(super) epoch: BrokerEpoch,
    pub(super) images: &'a AppliedImages,
    pub(super) stop: &'a CancellationToken,
}

//! The broker side of heartbeats: one task that finds the controller through the quorum view and sends to it. It is
//! idle while this is the only broker.

use super::{HeartbeatRequest, HeartbeatResponse, encode, thread};
use crate::{BoxStream, Handle, PeerAddress, PeerStreamKind, PeerTransport, TransportError};
use bytes::Bytes;
use cairn_base::ids::{BrokerEpoch, BrokerId, MetadataIndex};
use cairn_metadata::{
    ClusterState, Delays, DiskCondition, DiskLoad, Heartbeat, InboundLinks, LivenessOptions,
    plan::LevelHolders,
};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::{
    sync::{
        mpsc::{self, error::TrySendError},
        watch,
    },
    time::sleep,
};
use tokio_stream::StreamExt;
use tokio_util::sync::CancellationToken;

/// The delay before the next attempt to reach a controller.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// The minimum interval between heartbeats that report metadata progress.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(20);

/// The parameters of [`Heartbeats::new`].
pub struct HeartbeatsSetup {
    /// This broker's metadata.
    pub metadata: Handle,
    /// The transport to other brokers; `None` for a single broker. Only heartbeats may use it, because a connection runs on
    /// the thread that opened it.
    pub transport: Option<Arc<dyn PeerTransport>>,
    /// This broker.
    pub broker: BrokerId,
    /// Its broker epoch, already durable on disk.
    pub epoch: BrokerEpoch,
    /// The images that this broker has applied.
    pub applied: watch::Receiver<Arc<ClusterState>>,
    /// The peers that do not reach this broker.
    pub links: watch::Receiver<InboundLinks>,
    /// The controller's timeouts.
    pub options: LivenessOptions,
}

/// A handle to the task that sends heartbeats to the controller. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Heartbeats {
    disk: watch::Sender<DiskCondition>,
    is_paused: watch::Sender<bool>,
    load: watch::Sender<(DiskLoad, Delays)>,
    applied_everywhere: watch::Receiver<MetadataIndex>,
    applied_by_broker: watch::Receiver<BTreeMap<BrokerId, MetadataIndex>>,
    level_holders: watch::Receiver<LevelHolders>,
    last_error: watch::Receiver<String>,
}

impl Heartbeats {
    /// Returns the handle and the task to spawn. The task ends when `stop` is cancelled.
    pub fn new(setup: HeartbeatsSetup, stop: CancellationToken) -> (Self, impl Future<Output = ()> + Send) {
        let (disk, disk_receiver) = watch::channel(DiskCondition::Healthy);
        let (applied_everywhere, applied_receiver) = watch::channel(MetadataIndex(0));
        let (last_error, error_receiver) = watch::channel("it has not answered yet".to_string());
        let (load, load_receiver) = watch::channel((DiskLoad::default(), Delays::default()));
        let (by_broker, applied_by_broker) = watch::channel(BTreeMap::new());
        let (holders, level_holders) = watch::channel(LevelHolders::default());
        let task = Task {
            setup,
            disk: disk_receiver,
            load: load_receiver,
            applied_everywhere,
            applied_by_broker: by_broker,
            level_holders: holders,
            last_error,
        };
        let (is_paused, pause_receiver) = watch::channel(false);
        let run = task.run(pause_receiver, stop);
        (
            Self {
                disk,
                is_paused,
                load,
                applied_everywhere: applied_receiver,
                applied_by_broker,
                level_holders,
                last_error: error_receiver,
            },
            run,
        )
    }

    /// Stops or resumes the heartbeats. The controller fences a broker that sends none.
    pub fn set_paused(&self, is_paused: bool) {
        self.is_paused.send_replace(is_paused);
    }

    /// Sets the disk condition that heartbeats report.
    pub fn set_disk(&self, condition: DiskCondition) {
        self.disk.send_if_modified(|known| std::mem::replace(known, condition) != condition);
    }

    /// Sets the disk usage and the delays that heartbeats report. A change is sent immediately.
    pub fn set_load(&self, usage: DiskLoad, delays: Delays) {
        let load = (usage, delays);
        self.load.send_if_modified(|known| std::mem::replace(known, load.clone()) != load);
    }

    /// Returns why the last stream to the controller ended.
    pub fn last_error(&self) -> String {
        self.last_error.borrow().clone()
    }

    /// Watches the metadata index that all live brokers have applied, as last reported by the controller.
    pub fn applied_everywhere(&self) -> watch::Receiver<MetadataIndex> {
        self.applied_everywhere.clone()
    }

    /// The brokers that keep the cluster from serving, as last reported by the controller.
    pub fn level_holders(&self) -> LevelHolders {
        self.level_holders.borrow().clone()
    }

    /// The registered brokers that have not reported to the controller that they have applied `index`.
    pub fn brokers_before(&self, index: MetadataIndex, image: &ClusterState) -> Vec<BrokerId> {
        let by_broker = self.applied_by_broker.borrow();
        let is_lagging = |broker: &BrokerId| by_broker.get(broker).is_none_or(|applied| *applied < index);
        image.brokers.keys().copied().filter(is_lagging).collect()
    }
}

struct Task {
    setup: HeartbeatsSetup,
    disk: watch::Receiver<DiskCondition>,
    load: watch::Receiver<(DiskLoad, Delays)>,
    applied_everywhere: watch::Sender<MetadataIndex>,
    applied_by_broker: watch::Sender<BTreeMap<BrokerId, MetadataIndex>>,
    level_holders: watch::Sender<LevelHolders>,
    last_error: watch::Sender<String>,
}

impl Task {
    async fn run(mut self, mut is_paused: watch::Receiver<bool>, stop: CancellationToken) {
        let mut images = self.setup.metadata.watch();
        let has_peers = async { images.wait_for(|image| image.brokers.len() > 1).await.is_ok() };
        if stop.run_until_cancelled(has_peers).await != Some(true) {
            return;
        }
        let interval = self.setup.options.timeouts.session;
        let send = move |watchdog: thread::Watchdog| async move {
            loop {
                // An error means that all handles were dropped, and nothing can pause the heartbeats any more.
                let _ = is_paused.wait_for(|is_paused| !is_paused).await;
                let pause = async { is_paused.wait_for(|is_paused| *is_paused).await.is_ok() };
                tokio::select! {
                    () = self.send() => return,
                    true = pause => continue,
                    () = watchdog.stalled() => {}
                }
                tracing::warn!(
                    "the threads that serve clients are blocked, so this broker stops its heartbeats: restart it if that lasts"
                );
                watchdog.resumed().await;
            }
        };
        thread::run(send, interval, stop).await;
    }

    async fn send(&mut self) {
        let mut images = self.setup.metadata.watch();
        // An error means that the metadata is closed.
        while images.wait_for(|image| image.brokers.len() > 1).await.is_ok() {
            if let Err(reason) = self.connect_and_send().await {
                tracing::debug!("heartbeats to the controller: {reason}");
                self.last_error.send_replace(reason);
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Sends heartbeats to one controller until the connection is lost or the leader changes.
    async fn connect_and_send(&mut self) -> Result<(), String> {
        let mut quorum = self.setup.metadata.quorum();
        let known = quorum.wait_for(|view| view.leader.is_some()).await.map(|view| view.clone());
        let view = known.map_err(|error| error.to_string())?;
        let (outgoing, sent) = mpsc::channel(1);
        let first_message = PeerStreamKind::Heartbeats.first_message(&encode(&self.heartbeat()));
        outgoing.try_send(first_message).map_err(|error| error.to_string())?;
        if view.is_leader {
            // The controller is in this process, so bypass the network.
            let incoming = Box::pin(tokio_stream::wrappers::ReceiverStream::new(sent));
            let responses = self.setup.metadata.serve_peer_stream(incoming);
            let responses = Box::pin(responses.map(|response| response.map_err(TransportError::Rejected)));
            return self.run_stream(view.term, outgoing, responses, &mut false).await;
        }
        let leader = view.leading_voter().ok_or("the controller's address is not known")?;
        let address = self.setup.metadata.addresses_of(leader).into_iter().next();
        let address = address.ok_or("the controller's address is not known")?;
        let transport = self.setup.transport.as_ref().ok_or("no transport to other brokers is configured")?;
        let peer =
            PeerAddress { address, broker: leader.broker, cluster: self.setup.metadata.image().cluster };
        let responses = transport.open_peer_stream(&peer, sent);
        let mut has_response = false;
        let ended = self.run_stream(view.term, outgoing, responses, &mut has_response).await;
        if !has_response {
            self.setup.metadata.mark_address_failed(leader, &peer.address);
        }
        ended
    }

    /// Runs until the connection is lost or the term ends. Sets `has_response` once the controller has responded.
    async fn run_stream(
        &mut self,
        term: u64,
        outgoing: mpsc::Sender<Bytes>,
        mut responses: BoxStream<Result<Bytes, TransportError>>,
        has_response: &mut bool,
    ) -> Result<(), String> {
        let mut quorum = self.setup.metadata.quorum();
        let timeout = self.setup.options.timeouts.session;
        let mut response_timer = Box::pin(sleep(timeout));
        loop {
            tokio::select! {
                response = responses.next() => {
                    let response = response.ok_or("the heartbeat stream ended")?.map_err(|error| error.to_string())?;
                    self.handle_response(&response)?;
                    *has_response = true;
                    response_timer = Box::pin(sleep(timeout));
                }
                () = self.wait_until_due() => match outgoing.try_send(encode(&self.heartbeat())) {
                    // If the channel is full, the queued heartbeat proves liveness just as well.
                    Ok(()) | Err(TrySendError::Full(_)) => {}
                    Err(TrySendError::Closed(_)) => return Err("the heartbeat stream ended".into()),
                },
                changed = quorum.wait_for(|view| view.term != term) => {
                    return changed.map(|_| ()).map_err(|error| error.to_string());
                }
                () = &mut response_timer => return Err("the controller does not answer".into()),
            }
        }
    }

    /// Waits until the next heartbeat is due or there is a change to report.
    async fn wait_until_due(&mut self) {
        let broker = self.setup.broker;
        let is_shutting_down =
            self.setup.applied.borrow().broker(broker).is_some_and(|record| record.shutting_down);
        // During a controlled shutdown the broker waits on the responses, so send more often.
        let interval = if is_shutting_down {
            PROGRESS_INTERVAL
        } else {
            self.setup.options.timeouts.heartbeat_interval()
        };
        let progress = async {
            sleep(PROGRESS_INTERVAL).await;
            if self.setup.applied.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        };
        tokio::select! {
            () = sleep(interval) => {}
            () = progress => {}
            Ok(()) = self.disk.changed() => {}
            Ok(()) = self.load.changed() => {}
            Ok(()) = self.setup.links.changed() => {}
        }
    }

    fn heartbeat(&mut self) -> HeartbeatRequest {
        let HeartbeatsSetup { broker, epoch, .. } = self.setup;
        let applied = self.setup.applied.borrow_and_update().index;
        let level_max = self.setup.metadata.image().level_to_report(self.setup.metadata.level_limit());
        let disk = *self.disk.borrow_and_update();
        let (load, delays) = self.load.borrow_and_update().clone();
        let links = self.setup.links.borrow_and_update().clone();
        HeartbeatRequest {
            heartbeat: Heartbeat { broker, epoch, applied, disk, level_max, load },
            links,
            delays,
        }
    }

    fn handle_response(&self, response: &[u8]) -> Result<(), String> {
        let response: HeartbeatResponse =
            serde_json::from_slice(response).map_err(|error| error.to_string())?;
        self.applied_by_broker.send_replace(response.applied_by_broker);
        self.applied_everywhere.send_replace(response.applied_everywhere);
        let outdated_controller = || {
            let controller = self.setup.metadata.quorum().borrow().leader;
            LevelHolders { outdated: controller.into_iter().collect(), ..LevelHolders::default() }
        };
        self.level_holders.send_replace(response.level_holders.unwrap_or_else(outdated_controller));
        Ok(())
    }
}

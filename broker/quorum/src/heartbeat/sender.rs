//! The broker side of heartbeats: one task that finds the controller through the quorum view and sends to it. It is
//! idle while this is the only broker.

use super::{HeartbeatAnswer, encode};
use crate::{BoxStream, ConversationKind, Handle, PeerTransport, TransportError};
use bytes::Bytes;
use cairn_base::ids::{BrokerEpoch, BrokerId, MetadataIndex};
use cairn_metadata::{ClusterState, DiskCondition, Heartbeat, LivenessOptions};
use std::{sync::Arc, time::Duration};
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
const RETRY_AFTER: Duration = Duration::from_millis(50);
/// The minimum interval between heartbeats that report metadata progress.
const PROGRESS_EVERY: Duration = Duration::from_millis(20);
/// The number of heartbeats per session timeout.
const PER_SESSION: u32 = 4;

/// The parameters of [`Heartbeats::new`].
pub struct HeartbeatsSetup {
    /// This broker's metadata.
    pub metadata: Handle,
    /// The transport to other brokers; `None` for a single broker.
    pub transport: Option<Arc<dyn PeerTransport>>,
    /// This broker.
    pub broker: BrokerId,
    /// Its broker epoch, already durable on disk.
    pub epoch: BrokerEpoch,
    /// The images that this broker has applied.
    pub applied: watch::Receiver<Arc<ClusterState>>,
    /// The controller's timeouts.
    pub options: LivenessOptions,
}

/// A handle to the task that sends heartbeats to the controller. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Heartbeats {
    disk: watch::Sender<DiskCondition>,
    applied_everywhere: watch::Receiver<MetadataIndex>,
    trouble: watch::Receiver<String>,
}

impl Heartbeats {
    /// Returns the handle and the task to spawn. The task ends when `stop` is cancelled.
    pub fn new(setup: HeartbeatsSetup, stop: CancellationToken) -> (Self, impl Future<Output = ()> + Send) {
        let (disk, disk_seen) = watch::channel(DiskCondition::Healthy);
        let (applied_everywhere, applied_seen) = watch::channel(MetadataIndex(0));
        let (trouble, trouble_seen) = watch::channel("it has not answered yet".to_string());
        let task = Task { setup, disk: disk_seen, applied_everywhere, trouble };
        let run = async move {
            let _ = stop.run_until_cancelled(task.run()).await;
        };
        (Self { disk, applied_everywhere: applied_seen, trouble: trouble_seen }, run)
    }

    /// Sets the disk condition that heartbeats report.
    pub fn set_disk(&self, condition: DiskCondition) {
        self.disk.send_if_modified(|known| std::mem::replace(known, condition) != condition);
    }

    /// Returns why the last stream to the controller ended.
    pub fn trouble(&self) -> String {
        self.trouble.borrow().clone()
    }

    /// Watches the metadata index that all live brokers have applied, as last reported by the controller.
    pub fn applied_everywhere(&self) -> watch::Receiver<MetadataIndex> {
        self.applied_everywhere.clone()
    }
}

struct Task {
    setup: HeartbeatsSetup,
    disk: watch::Receiver<DiskCondition>,
    applied_everywhere: watch::Sender<MetadataIndex>,
    trouble: watch::Sender<String>,
}

impl Task {
    async fn run(mut self) {
        let mut images = self.setup.metadata.watch();
        // An error means that the metadata is closed.
        while images.wait_for(|image| image.brokers.len() > 1).await.is_ok() {
            if let Err(reason) = self.converse().await {
                tracing::debug!("heartbeats to the controller: {reason}");
                self.trouble.send_replace(reason);
            }
            sleep(RETRY_AFTER).await;
        }
    }

    /// Sends heartbeats to one controller until the connection is lost or the leader changes.
    async fn converse(&mut self) -> Result<(), String> {
        let mut quorum = self.setup.metadata.quorum();
        let known = quorum.wait_for(|view| view.leader.is_some()).await.map(|view| view.clone());
        let view = known.map_err(|error| error.to_string())?;
        let (outgoing, sent) = mpsc::channel(1);
        let opening = ConversationKind::Heartbeats.opening(&encode(&self.heartbeat()));
        outgoing.try_send(opening).map_err(|error| error.to_string())?;
        if view.is_leader {
            // The controller is in this process, so bypass the network.
            let incoming = Box::pin(tokio_stream::wrappers::ReceiverStream::new(sent));
            let answers = self.setup.metadata.serve_conversation(incoming);
            let answers = Box::pin(answers.map(|answer| answer.map_err(TransportError::Refused)));
            return self.talk(view.term, outgoing, answers, &mut false).await;
        }
        let leader = view.leading_voter().ok_or("the controller's address is not known")?;
        let address = self.setup.metadata.addresses_of(leader).into_iter().next();
        let address = address.ok_or("the controller's address is not known")?;
        let transport = self.setup.transport.as_ref().ok_or("no transport to other brokers is configured")?;
        let (answers, mut is_heard) = (transport.converse(&address, sent), false);
        let ended = self.talk(view.term, outgoing, answers, &mut is_heard).await;
        if !is_heard {
            self.setup.metadata.pass_over(leader, &address);
        }
        ended
    }

    /// Runs until the connection is lost or the term ends. Sets `is_heard` once the controller has responded.
    async fn talk(
        &mut self,
        term: u64,
        outgoing: mpsc::Sender<Bytes>,
        mut answers: BoxStream<Result<Bytes, TransportError>>,
        is_heard: &mut bool,
    ) -> Result<(), String> {
        let mut quorum = self.setup.metadata.quorum();
        let patience = self.setup.options.session_timeout;
        let mut silence = Box::pin(sleep(patience));
        loop {
            tokio::select! {
                answer = answers.next() => {
                    let answer = answer.ok_or("the heartbeat stream ended")?.map_err(|error| error.to_string())?;
                    self.note(&answer)?;
                    *is_heard = true;
                    silence = Box::pin(sleep(patience));
                }
                () = self.wait() => match outgoing.try_send(encode(&self.heartbeat())) {
                    // If the channel is full, the queued heartbeat proves liveness just as well.
                    Ok(()) | Err(TrySendError::Full(_)) => {}
                    Err(TrySendError::Closed(_)) => return Err("the heartbeat stream ended".into()),
                },
                changed = quorum.wait_for(|view| view.term != term) => {
                    return changed.map(|_| ()).map_err(|error| error.to_string());
                }
                () = &mut silence => return Err("the controller does not answer".into()),
            }
        }
    }

    /// Waits until the next heartbeat is due or there is a change to report.
    async fn wait(&mut self) {
        let broker = self.setup.broker;
        let is_leaving =
            self.setup.applied.borrow().broker(broker).is_some_and(|record| record.shutting_down);
        // During a controlled shutdown the broker waits on the responses, so send more often.
        let interval =
            if is_leaving { PROGRESS_EVERY } else { self.setup.options.session_timeout / PER_SESSION };
        let progress = async {
            sleep(PROGRESS_EVERY).await;
            if self.setup.applied.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        };
        tokio::select! {
            () = sleep(interval) => {}
            () = progress => {}
            Ok(()) = self.disk.changed() => {}
        }
    }

    fn heartbeat(&mut self) -> Heartbeat {
        let HeartbeatsSetup { broker, epoch, .. } = self.setup;
        let applied = self.setup.applied.borrow_and_update().index;
        let level_max = self.setup.metadata.image().level_to_report(self.setup.metadata.level_limit());
        Heartbeat { broker, epoch, applied, disk: *self.disk.borrow_and_update(), level_max }
    }

    fn note(&self, answer: &[u8]) -> Result<(), String> {
        let answer: HeartbeatAnswer = serde_json::from_slice(answer).map_err(|error| error.to_string())?;
        self.applied_everywhere.send_replace(answer.applied_everywhere);
        Ok(())
    }
}

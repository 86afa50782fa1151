//! A broker's side of the heartbeats: one task that finds the controller by the quorum's view and talks to it, or waits while
//! this broker is the only one.

use super::{
    super::{
        BoxStream, ClusterState, ConversationKind, DiskCondition, Handle, Heartbeat, LivenessOptions,
        PeerTransport, TransportError,
    },
    HeartbeatAnswer, encode,
};
use crate::ids::{BrokerEpoch, BrokerId, MetadataIndex};
use bytes::Bytes;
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

/// Before the next attempt to reach a controller.
const RETRY_AFTER: Duration = Duration::from_millis(50);
/// News of the metadata that is acted on is told so often at most.
const PROGRESS_EVERY: Duration = Duration::from_millis(20);
/// A heartbeat is sent so many times within the session timeout.
const PER_SESSION: u32 = 4;

/// What heartbeats need.
pub struct HeartbeatsSetup {
    /// This broker's metadata.
    pub metadata: Handle,
    /// How other brokers are reached; `None` where there are none.
    pub transport: Option<Arc<dyn PeerTransport>>,
    /// This broker.
    pub broker: BrokerId,
    /// Its registration, durable on its disk.
    pub epoch: BrokerEpoch,
    /// The images that this broker acts on.
    pub applied: watch::Receiver<Arc<ClusterState>>,
    /// As the controller counts.
    pub options: LivenessOptions,
}

/// Tells the controller that this broker lives. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Heartbeats {
    disk: watch::Sender<DiskCondition>,
    applied_everywhere: watch::Receiver<MetadataIndex>,
    trouble: watch::Receiver<String>,
}

impl Heartbeats {
    /// The handle, and the task to be spawned; it ends with `stop`.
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

    /// What this broker can do with its data directory, from now on.
    pub fn set_disk(&self, condition: DiskCondition) {
        self.disk.send_if_modified(|known| std::mem::replace(known, condition) != condition);
    }

    /// Why the last conversation with the controller ended.
    pub fn trouble(&self) -> String {
        self.trouble.borrow().clone()
    }

    /// All brokers that are there act on the metadata up to here, as far as the controller has said.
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

    /// Talks to one controller until the connection is lost or another one leads.
    async fn converse(&mut self) -> Result<(), String> {
        let mut quorum = self.setup.metadata.quorum();
        let known = quorum.wait_for(|view| view.leader.is_some()).await.map(|view| view.clone());
        let view = known.map_err(|error| error.to_string())?;
        let (outgoing, sent) = mpsc::channel(1);
        let opening = ConversationKind::Heartbeats.opening(&encode(&self.heartbeat()));
        outgoing.try_send(opening).map_err(|error| error.to_string())?;
        if view.is_leader {
            // With the controller in this process there is no network between.
            let incoming = Box::pin(tokio_stream::wrappers::ReceiverStream::new(sent));
            let answers = self.setup.metadata.serve_conversation(incoming);
            let answers = Box::pin(answers.map(|answer| answer.map_err(TransportError::Refused)));
            return self.talk(view.term, outgoing, answers, &mut false).await;
        }
        let leader = view.leading_voter().ok_or("the controller's address is not known")?;
        let address = self.setup.metadata.addresses_of(leader).into_iter().next();
        let address = address.ok_or("the controller's address is not known")?;
        let transport = self.setup.transport.as_ref().ok_or("there is no way to other brokers")?;
        let (answers, mut is_heard) = (transport.converse(&address, sent), false);
        let ended = self.talk(view.term, outgoing, answers, &mut is_heard).await;
        if !is_heard {
            self.setup.metadata.pass_over(leader, &address);
        }
        ended
    }

    /// Until the connection is lost or the term is over. `is_heard`: the controller has answered.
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
                    let answer = answer.ok_or("the conversation ended")?.map_err(|error| error.to_string())?;
                    self.note(&answer)?;
                    *is_heard = true;
                    silence = Box::pin(sleep(patience));
                }
                () = self.wait() => match outgoing.try_send(encode(&self.heartbeat())) {
                    // The one before it is still on its way, and says the same of this broker's life.
                    Ok(()) | Err(TrySendError::Full(_)) => {}
                    Err(TrySendError::Closed(_)) => return Err("the conversation ended".into()),
                },
                changed = quorum.wait_for(|view| view.term != term) => {
                    return changed.map(|_| ()).map_err(|error| error.to_string());
                }
                () = &mut silence => return Err("the controller does not answer".into()),
            }
        }
    }

    /// Until the next heartbeat is due, or there is something to tell.
    async fn wait(&mut self) {
        let broker = self.setup.broker;
        let is_leaving =
            self.setup.applied.borrow().broker(broker).is_some_and(|record| record.shutting_down);
        // A broker that leaves waits for what the answers say.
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

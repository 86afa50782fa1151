//! The controller runs on every broker and acts on the one that leads the quorum: it compares who is alive with what the state
//! says, and proposes what [`plan`](super::plan) wants. It decides nothing itself, and it never acts on "I lead" alone: each step
//! begins with most of the voters confirming the term, and commands are refused in any other.

use super::{
    ClusterState, Command, ConversationKind, Handle, Liveness, LivenessOptions, PeerTransport, ProposeError,
    heartbeat::Receiver,
    plan::{plan_brokers, plan_level, plan_partitions},
};
use crate::{
    clock::{Monotonic, SharedClock},
    ids::{BrokerEpoch, BrokerId},
};
use futures_util::future::select_all;
use parking_lot::Mutex;
use std::{
    sync::{Arc, atomic::AtomicU64},
    time::Duration,
};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// Partitions are looked over so often while nothing else happens.
const REVIEW_EVERY: Duration = Duration::from_secs(1);
/// Behind a step that failed.
const RETRY_AFTER: Duration = Duration::from_millis(50);
/// A broker in doubt is knocked at so often: a process that is ending still listens for a moment.
const KNOCK_EVERY: Duration = Duration::from_millis(10);

/// The controller's loop. It needs a runtime with timers.
pub struct Controller {
    metadata: Handle,
    transport: Option<Arc<dyn PeerTransport>>,
    options: LivenessOptions,
    clock: SharedClock,
    receiver: Arc<Receiver>,
    reviewed: Monotonic,
}

impl Controller {
    /// Answers heartbeats from now on; [`Controller::run`] does the rest. Without a transport there are no other brokers.
    pub fn new(
        metadata: Handle,
        transport: Option<Arc<dyn PeerTransport>>,
        options: LivenessOptions,
        clock: SharedClock,
    ) -> Self {
        let receiver = Arc::new(Receiver {
            images: metadata.watch(),
            quorum: metadata.quorum(),
            clock: Arc::clone(&clock),
            liveness: Mutex::new(None),
            news: Notify::new(),
            links: AtomicU64::new(0),
        });
        metadata.answer_conversations(ConversationKind::Heartbeats, Arc::new(Arc::clone(&receiver)));
        Self { metadata, transport, options, clock, receiver, reviewed: Monotonic::default() }
    }

    /// Until it is stopped, or the metadata is closed.
    pub async fn run(mut self, stop: CancellationToken) {
        let _ = stop.run_until_cancelled(self.lead_when_elected()).await;
    }

    async fn lead_when_elected(&mut self) {
        let mut quorum = self.metadata.quorum();
        let mut images = self.metadata.watch();
        loop {
            // A broker alone has nobody to watch over: nothing runs until another one registers.
            let is_closed = images.wait_for(|image| image.brokers.len() > 1).await.is_err();
            if is_closed {
                return;
            }
            let is_closed = quorum.wait_for(|view| view.is_leader).await.is_err();
            if is_closed {
                return;
            }
            let Ok(term) = self.metadata.confirm_leadership().await else {
                tokio::time::sleep(RETRY_AFTER).await;
                continue;
            };
            *self.receiver.liveness.lock() = Some(Liveness::new(self.options, self.clock.now()));
            tracing::info!(term, "this broker is the controller");
            tokio::select! {
                () = self.lead(term) => {}
                _ = quorum.wait_for(|view| !view.is_leader || view.term != term) => {}
            }
            *self.receiver.liveness.lock() = None;
            tracing::info!(term, "this broker is not the controller any more");
        }
    }

    /// Steps until one says that the term is over.
    async fn lead(&mut self, term: u64) {
        while let Ok(pause) = self.step(term).await {
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                () = self.receiver.news.notified() => {}
                (broker, epoch) = self.closed() => {
                    if let Some(liveness) = self.receiver.liveness.lock().as_mut() {
                        liveness.closed(broker, epoch);
                    }
                }
            }
        }
    }

    /// The first broker in doubt whose host says that nobody listens there any more.
    async fn closed(&self) -> (BrokerId, BrokerEpoch) {
        let image = self.metadata.image();
        // Not itself: its own address may lead nowhere from here.
        let own = self.metadata.quorum().borrow().leader;
        let doubtful = {
            let liveness = self.receiver.liveness.lock();
            liveness.as_ref().map_or_else(Vec::new, |liveness| liveness.doubtful(&image, self.clock.now()))
        };
        let others = doubtful.into_iter().filter(|(broker, _)| Some(*broker) != own);
        let knocks = others.filter_map(|(broker, epoch)| {
            let transport = self.transport.as_ref()?;
            let address = image.broker(broker)?.endpoints.internal.as_ref()?;
            Some(Box::pin(async move {
                while !transport.is_closed(address).await {
                    tokio::time::sleep(KNOCK_EVERY).await;
                }
                (broker, epoch)
            }))
        });
        let knocks: Vec<_> = knocks.collect();
        if knocks.is_empty() {
            return std::future::pending().await;
        }
        select_all(knocks).await.0
    }

    /// Does what is to be done now, and says how long nothing will be. An error: another one may be the controller.
    async fn step(&mut self, term: u64) -> Result<Duration, ()> {
        let image = self.metadata.image();
        let (commands, pause) = self.plan(&image);
        if commands.is_empty() {
            return Ok(pause);
        }
        // The image may be behind what was committed: what is planned on it is refused by its epochs then.
        if self.metadata.confirm_leadership().await.ok() != Some(term) {
            return Err(());
        }
        // That a broker is not heard may be this one's fault.
        let fences = commands.iter().any(|command| matches!(command, Command::FenceBroker { .. }));
        if fences && self.metadata.step_aside_if_unreachable(term).await {
            return Err(());
        }
        commands.iter().for_each(tell);
        // Together, or a broker that dies meanwhile is seen late.
        let outcomes = self.metadata.propose_in_term(term, &commands).await;
        let mut pause = Duration::ZERO;
        for error in outcomes.into_iter().filter_map(Result::err) {
            match error {
                ProposeError::Deposed => return Err(()),
                // No trouble: the next plan starts from what stands by then.
                ProposeError::Rejected(rejection) => {
                    tracing::debug!("the controller's command is out of date: {rejection}");
                }
                error => tracing::warn!("the controller's command is not taken, trying again: {error}"),
            }
            pause = RETRY_AFTER;
        }
        Ok(pause)
    }

    /// What is to be done, and how long nothing will be if that is nothing.
    fn plan(&mut self, image: &ClusterState) -> (Vec<Command>, Duration) {
        let (now, voters) = (self.clock.now(), self.metadata.voter_ids());
        let mut guard = self.receiver.liveness.lock();
        let Some(liveness) = guard.as_mut() else { return (Vec::new(), RETRY_AFTER) };
        liveness.look(image, now);
        let mut commands = plan_brokers(image, liveness, now);
        if commands.is_empty() && now.since(self.reviewed) >= REVIEW_EVERY {
            self.reviewed = now;
            commands = plan_partitions(image, liveness, now);
            liveness.returns.note(image, &commands, now);
        }
        if let Some(raise) = plan_level(image, &voters, liveness, now) {
            // First, so that a new cluster is at its level by the time its last broker is unfenced.
            commands.insert(0, raise);
        }
        let look_every = liveness.look_every();
        let until = liveness.next_expiry(image).map_or(look_every, |expiry| expiry.since(now));
        (commands, until.clamp(Duration::from_millis(1), look_every))
    }
}

/// What people want to know of.
fn tell(command: &Command) {
    match command {
        Command::FenceBroker { broker, epoch } => {
            tracing::warn!(%broker, %epoch, "the broker is gone: others take over what it led");
        }
        Command::UnfenceBroker { broker, epoch } => tracing::info!(%broker, %epoch, "the broker is back"),
        Command::RaiseLevel { level, .. } => {
            tracing::info!("every broker supports feature level {level}: raising the cluster to it");
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests;

//! The controller loop. It runs on every broker but acts only on the quorum leader, where it compares broker liveness
//! with the state and proposes the commands from [`plan`](cairn_metadata::plan). It makes no decisions itself and never trusts
//! its local view of leadership: a majority confirms the term before each step, and commands are rejected in any other
//! term.
//!
//! A long gap between two checks counts as a pause, so the loop must run even when idle. It starts before its own broker
//! registers, because after a power failure of all brokers nothing else could fence the earlier incarnations.

use crate::{Handle, PeerStreamKind, PeerTransport, heartbeat::Receiver};
use cairn_base::{
    clock::{Monotonic, SharedClock},
    ids::{BrokerEpoch, BrokerId},
};
use cairn_metadata::ProposeError;
use cairn_metadata::{
    BrokerSet, ClusterState, Command, Demotion, FenceDecision, FenceGate, Liveness, LivenessOptions,
    SessionStatus,
    plan::{dead_brokers, plan_brokers, plan_level, plan_partitions},
};
use futures_util::future::select_all;
use parking_lot::Mutex;
use std::{
    sync::{Arc, atomic::AtomicU64},
    time::Duration,
};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// The interval between partition reviews while no broker changes.
const REVIEW_INTERVAL: Duration = Duration::from_secs(1);
/// The delay after a failed step.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// The interval between probes of a suspect broker's port. An exiting process still listens briefly.
const PROBE_INTERVAL: Duration = Duration::from_millis(10);

/// The controller's loop. It needs a runtime with timers.
pub struct Controller {
    metadata: Handle,
    transport: Option<Arc<dyn PeerTransport>>,
    options: LivenessOptions,
    clock: SharedClock,
    receiver: Arc<Receiver>,
    last_review: Monotonic,
    /// The brokers that were last logged as dead.
    dead: BrokerSet,
    gate: FenceGate,
}

impl Controller {
    /// Starts serving heartbeats; [`Controller::run`] does the rest. `transport` is `None` for a single broker.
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
            changed: Notify::new(),
            next_stream_id: AtomicU64::new(0),
        });
        metadata.register_stream_server(PeerStreamKind::Heartbeats, Arc::new(Arc::clone(&receiver)));
        let last_review = Monotonic::default();
        let dead = BrokerSet::default();
        Self { metadata, transport, options, clock, receiver, last_review, dead, gate: FenceGate::default() }
    }

    /// Runs until `stop` is cancelled or the metadata is closed.
    pub async fn run(mut self, stop: CancellationToken) {
        let _ = stop.run_until_cancelled(self.run_while_leader()).await;
    }

    async fn run_while_leader(&mut self) {
        let mut quorum = self.metadata.quorum();
        let mut images = self.metadata.watch();
        loop {
            // A single broker needs no controller: wait until a second one registers.
            let is_closed = images.wait_for(|image| image.brokers.len() > 1).await.is_err();
            if is_closed {
                return;
            }
            let is_closed = quorum.wait_for(|view| view.is_leader).await.is_err();
            if is_closed {
                return;
            }
            let Ok(term) = self.metadata.confirm_leadership().await else {
                tokio::time::sleep(RETRY_DELAY).await;
                continue;
            };
            let liveness =
                Liveness::new(self.options, self.clock.now()).with_voters(self.metadata.voter_ids());
            let polls = keep_polling(Arc::clone(&self.receiver), liveness.poll_interval());
            *self.receiver.liveness.lock() = Some(liveness);
            self.gate = FenceGate::default();
            tracing::info!(term, "this broker is the controller");
            tokio::select! {
                () = self.run_term(term) => {}
                () = polls => {}
                _ = quorum.wait_for(|view| !view.is_leader || view.term != term) => {}
            }
            *self.receiver.liveness.lock() = None;
            tracing::info!(term, "this broker is no longer the controller");
        }
    }

    /// Runs steps until one reports that the term has ended.
    async fn run_term(&mut self, term: u64) {
        while let Ok(delay) = self.step(term).await {
            tokio::select! {
                () = tokio::time::sleep(delay) => {}
                () = self.receiver.changed.notified() => {}
                (broker, epoch) = self.wait_for_closed_port() => {
                    if let Some(liveness) = self.receiver.liveness.lock().as_mut() {
                        liveness.record_port_closed(broker, epoch);
                    }
                }
            }
        }
    }

    /// Resolves with the first suspect broker whose port refuses connections.
    async fn wait_for_closed_port(&self) -> (BrokerId, BrokerEpoch) {
        let image = self.metadata.image();
        // Never probe this broker: its advertised address may not be reachable from here.
        let own_id = self.metadata.quorum().borrow().leader;
        let suspects = {
            let liveness = self.receiver.liveness.lock();
            liveness.as_ref().map_or_else(Vec::new, |liveness| liveness.suspects(&image, self.clock.now()))
        };
        let others = suspects.into_iter().filter(|(broker, _)| Some(*broker) != own_id);
        let probes = others.filter_map(|(broker, epoch)| {
            let transport = self.transport.as_ref()?;
            let address = image.broker(broker)?.endpoints.internal.as_ref()?;
            Some(Box::pin(async move {
                while !transport.is_port_closed(address).await {
                    tokio::time::sleep(PROBE_INTERVAL).await;
                }
                (broker, epoch)
            }))
        });
        let probes: Vec<_> = probes.collect();
        if probes.is_empty() {
            return std::future::pending().await;
        }
        select_all(probes).await.0
    }

    /// Proposes the commands that are due, and returns the delay until the next step. Fails if another broker may be
    /// the controller.
    async fn step(&mut self, term: u64) -> Result<Duration, ()> {
        let image = self.metadata.image();
        let (commands, delay) = self.plan(&image);
        if commands.is_empty() {
            return Ok(delay);
        }
        // The image may be stale. Commands planned from a stale image are rejected by their epoch checks.
        if self.metadata.confirm_leadership().await.ok() != Some(term) {
            return Err(());
        }
        match self.check_fence(&commands).await {
            None | Some(FenceDecision::Fence) => {}
            Some(FenceDecision::Wait) => return Ok(RETRY_DELAY),
            Some(FenceDecision::StepDown) => {
                self.metadata.step_down(term);
                return Err(());
            }
        }
        if let Some(liveness) = self.receiver.liveness.lock().as_ref() {
            commands.iter().for_each(|command| log_command(command, liveness));
        }
        // Propose all at once, so that a broker failure in the meantime is not detected late.
        let outcomes = self.metadata.propose_in_term(term, &commands).await;
        let mut delay = Duration::ZERO;
        for error in outcomes.into_iter().filter_map(Result::err) {
            match error {
                ProposeError::Deposed => return Err(()),
                // Harmless: the next plan uses the newer state.
                ProposeError::Rejected(rejection) => {
                    tracing::debug!("the controller's command is out of date: {rejection}");
                }
                error => tracing::warn!("a controller command failed, retrying: {error}"),
            }
            delay = RETRY_DELAY;
        }
        Ok(delay)
    }

    /// Checks that missing heartbeats do not mean that this broker is the unreachable one. Returns `None` if the commands
    /// fence no broker.
    async fn check_fence(&mut self, commands: &[Command]) -> Option<FenceDecision> {
        let (broker, epoch) = commands.iter().find_map(|command| match command {
            Command::FenceBroker { broker, epoch } => Some((*broker, *epoch)),
            _ => None,
        })?;
        let call_backs = self.metadata.request_call_backs().await;
        let now = self.clock.now();
        let voters = self.metadata.voter_ids();
        let own_id = self.metadata.quorum().borrow().leader;
        let guard = self.receiver.liveness.lock();
        // A heartbeat may have arrived during the call-backs.
        let expired =
            guard.as_ref().filter(|liveness| liveness.status(broker, epoch, now) == SessionStatus::Expired);
        let Some((liveness, own_id)) = expired.zip(own_id) else { return Some(FenceDecision::Wait) };
        Some(self.gate.decide(call_backs, liveness.hears_majority(own_id, &voters, now), now))
    }

    /// Returns the commands that are due, and how long to wait if there are none.
    fn plan(&mut self, image: &ClusterState) -> (Vec<Command>, Duration) {
        let now = self.clock.now();
        let voters = self.metadata.voter_ids();
        let mut guard = self.receiver.liveness.lock();
        let Some(liveness) = guard.as_mut() else { return (Vec::new(), RETRY_DELAY) };
        liveness.poll(image, now);
        let demotions = liveness.plan_demotions(image, now);
        let mut commands = plan_brokers(image, liveness, now);
        if commands.is_empty() {
            commands = demotions;
        }
        if commands.is_empty() && now.since(self.last_review) >= REVIEW_INTERVAL {
            self.last_review = now;
            let dead = dead_brokers(image, liveness, now);
            dead.iter().filter(|broker| !self.dead.contains(*broker)).for_each(log_dead_broker);
            self.dead = dead;
            commands = plan_partitions(image, liveness, now);
        }
        if let Some(raise) = plan_level(image, &voters, liveness, now) {
            // First, so that the last broker of an upgrade is unfenced at the new level.
            commands.insert(0, raise);
        }
        let poll_interval = liveness.poll_interval();
        let until = liveness.next_expiry(image).map_or(poll_interval, |expiry| expiry.since(now));
        (commands, until.clamp(Duration::from_millis(1), poll_interval))
    }
}

/// Polls the failure detector, also while a step waits for its commit. A slow commit would otherwise count as a pause, and
/// restart the timeouts of dead brokers.
async fn keep_polling(receiver: Arc<Receiver>, interval: Duration) {
    loop {
        tokio::time::sleep(interval).await;
        let image = receiver.images.borrow().clone();
        if let Some(liveness) = receiver.liveness.lock().as_mut() {
            liveness.poll(&image, receiver.clock.now());
        }
    }
}

fn log_demotion(broker: BrokerId, to: Option<Demotion>, liveness: &Liveness) {
    let (delay, peer_delay) = liveness.delays(broker).unzip();
    let delay_ms = delay.map(|delay| delay.as_secs_f64() * 1e3);
    let peer_delay_ms = peer_delay.map(|delay| delay.as_secs_f64() * 1e3);
    let broker = broker.get();
    if to.is_some() {
        tracing::warn!(
            event = "broker_slow",
            broker,
            delay_ms,
            peer_delay_ms,
            "a broker is much slower than its peers; it gives up its leaderships and leaves the ISRs that can spare it"
        );
    } else {
        tracing::info!(
            event = "broker_recovered",
            broker,
            delay_ms,
            "a broker is no longer slow; it returns to its ISRs and may lead again"
        );
    }
}

fn log_dead_broker(broker: BrokerId) {
    tracing::warn!(
        event = "broker_dead",
        broker = broker.get(),
        "a broker has been down for rebuild-after-ms; its replicas are rebuilt on brokers that have room"
    );
}

/// Logs the reasons that only the controller knows. Every broker logs the effect of a command when it applies it.
fn log_command(command: &Command, liveness: &Liveness) {
    match command {
        Command::FenceBroker { broker, epoch } => tracing::warn!(
            event = "broker_unresponsive",
            cause = liveness.expiry_cause(*broker, *epoch),
            broker = broker.get(),
            epoch = epoch.get(),
            "fencing an unresponsive broker; its leaderships move to other brokers"
        ),
        Command::SetDemotion { broker, to, .. } => log_demotion(*broker, *to, liveness),
        Command::RaiseLevel { level, .. } => {
            tracing::info!(
                feature_level = level.get(),
                "every broker supports a higher feature level: raising the cluster to it"
            );
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests;

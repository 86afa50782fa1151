//! A broker's cluster membership: registration, unfencing, heartbeats and controlled shutdown. Also runs the controller
//! on the quorum leader.

use super::Process;
use crate::simulator::{
    controller::Controller,
    elections::call_backs,
    env::Env,
    event::{Endpoint, Message},
    observers::known_controller,
    proposals::{ProposalResult, Purpose},
};
use anyhow::Result;
use cairn_base::{clock::Clock, ids::BrokerEpoch};
use cairn_disk::CleanShutdown;
use cairn_metadata::{
    Command, Committed, DiskCondition, FenceDecision, Heartbeat, Outcome, ProposeError, Rejection,
};
use cairn_tier::Tier;
use std::time::Duration;

/// A broker has lost contact with the quorum after this long without a message from its leader.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(2);
/// How often a broker measures its delays.
const MEASUREMENT_INTERVAL: Duration = Duration::from_secs(1);

impl Process {
    /// Safety must not depend on a broker noticing that it is cut off, so in one scenario none does.
    pub(super) fn has_quorum_contact(&self, env: &Env) -> bool {
        env.settings.stale_resolvers || env.now() < self.quorum_contact_at + CONTACT_TIMEOUT
    }

    /// Runs the time-driven work of leadership proofs.
    pub(super) fn tick_proofs(&mut self, env: &mut Env) {
        if let Some(proof) = self.replicas.tick_proofs(self.has_quorum_contact(env)) {
            self.propose(Command::AllocateProducerIds { count: 0 }, Purpose::Proof(Box::new(proof)), env);
        }
    }

    /// Shuts down cleanly: syncs everything, then writes the broker epoch to the clean-shutdown file.
    pub(in crate::simulator) fn close(&self) -> Result<()> {
        self.replicas.close()?;
        if let Some(broker_epoch) = self.epoch {
            self.directory.write_clean_shutdown(&CleanShutdown { broker_epoch })?;
        }
        Ok(())
    }

    /// Begins a controlled shutdown, so that other brokers take over leadership.
    pub(in crate::simulator) fn begin_shutdown(&mut self, env: &mut Env) {
        if let Some(epoch) = self.epoch {
            self.propose(Command::BeginShutdown { broker: self.id, epoch }, Purpose::Notify, env);
        }
    }

    /// Requests unfencing once the broker epoch is durable. The controller unfences a broker that was fenced later.
    pub(super) fn request_unfence(&mut self, epoch: BrokerEpoch, env: &mut Env) {
        let needs_unfence = self
            .image
            .broker(self.id)
            .is_some_and(|record| record.fenced && record.disk_epoch != Some(epoch));
        if needs_unfence && !self.proposals.is_pending(&Purpose::Unfence) {
            self.propose(Command::UnfenceBroker { broker: self.id, epoch }, Purpose::Unfence, env);
        }
    }

    /// Sends a heartbeat to the controller, reusing the connection while it lasts. A stalled broker closes it instead.
    pub(super) fn send_heartbeat(&mut self, epoch: BrokerEpoch, env: &mut Env) {
        if env.settings.slow_timeout.is_some() && env.now() >= self.delays_due_at {
            self.delays = self.replicas.take_delays();
            self.delays_due_at = env.now() + MEASUREMENT_INTERVAL;
        }
        let controller = known_controller(self.id, env).filter(|_| !self.stall_detector.is_stalled());
        if let Some((known, connection)) = self.heartbeats
            && controller != Some(known)
        {
            env.close(connection, self.endpoint());
            self.heartbeats = None;
        }
        let Some(leader) = controller else { return };
        if self.heartbeats.is_none() {
            let connection = env.network.connect(self.endpoint(), Endpoint::Broker(leader));
            self.heartbeats = connection.map(|connection| (leader, connection));
        }
        let disk = if self.has_failed() { DiskCondition::Failed } else { DiskCondition::Healthy };
        let level_max = self.image.level_to_report(env.settings.level_limit(env.now()));
        let heartbeat = Heartbeat {
            broker: self.id,
            epoch,
            applied: self.image.index,
            disk,
            level_max,
            load: cairn_metadata::DiskLoad { free_bytes: 1 << 40, ..Default::default() },
        };
        if let Some((_, connection)) = self.heartbeats {
            let links = self.replicas.inbound_links().borrow().clone();
            env.send(connection, self.endpoint(), Message::Heartbeat(heartbeat, links, self.delays.clone()));
        }
    }

    /// Runs the controller if this broker leads the quorum.
    pub(super) fn run_controller(&mut self, env: &mut Env) {
        if env.quorum.leader != Some(self.id) {
            self.controller = None;
            return;
        }
        let term = env.quorum.term;
        let now = self.clock.now();
        self.controller.take_if(|controller| controller.term() != term);
        let controller = self.controller.get_or_insert_with(|| Controller::new(term, &env.settings, now));
        let local = Endpoint::Broker(self.id);
        let is_closed = |broker| env.network.refuses(local, Endpoint::Broker(broker));
        let voters = env.settings.voters();
        let commands = controller.plan(&self.image, &voters, now, is_closed);
        if commands.iter().any(|command| matches!(command, Command::FenceBroker { .. })) {
            match controller.check_fence(
                env.settings.fences_without_majority,
                self.id,
                &voters,
                call_backs(self.id, env),
                now,
            ) {
                FenceDecision::Fence => {}
                FenceDecision::Wait => return,
                FenceDecision::StepDown => {
                    env.log(format_args!("b{} steps down as the controller", self.id));
                    env.quorum.leader = None;
                    return;
                }
            }
        }
        for command in commands {
            self.propose(command, Purpose::Control(term), env);
        }
    }

    /// Handles the registration response. Makes the epoch durable before the broker acts on it.
    pub(super) fn on_registered(&mut self, response: &ProposalResult, env: &mut Env) {
        if let Err(ProposeError::Rejected(Rejection::RegisteredMeanwhile { epoch, .. })) = response {
            self.registration.follows = Some(*epoch);
        }
        let Ok(Committed { outcome: Outcome::Registered { epoch }, .. }) = response else { return };
        let Some(cluster) = self.image.cluster else { return };
        match self.replicas.write_registration(&mut self.directory, &mut self.extra, cluster, *epoch) {
            Ok(()) => {
                env.log(format_args!("b{} is registered: epoch {epoch}", self.id));
                self.epoch = Some(*epoch);
                self.replicas.set_epoch(*epoch);
                self.apply_image(env);
                self.tier.iter().flat_map(Tier::tasks).for_each(|task| self.runtime.spawn(task));
            }
            Err(error) => env.log(format_args!("b{} cannot write its epoch: {error}", self.id)),
        }
    }
}

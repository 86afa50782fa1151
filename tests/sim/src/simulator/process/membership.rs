//! A broker's cluster membership: registration, unfencing, heartbeats and controlled shutdown. Also runs the controller
//! on the quorum leader.

use super::Process;
use crate::simulator::{
    controller::Controller,
    event::{Message, Place},
    proposals::{Answer, Purpose},
    stage::Stage,
};
use anyhow::Result;
use cairn_base::{
    clock::Clock,
    ids::{BrokerEpoch, BrokerId},
};
use cairn_disk::CleanShutdown;
use cairn_metadata::ProposeError;
use cairn_metadata::{Command, Committed, DiskCondition, Heartbeat, Outcome, Rejection};

impl Process {
    /// Shuts down cleanly: syncs everything, then writes the broker epoch to the clean-shutdown file.
    pub(in crate::simulator) fn close(&self) -> Result<()> {
        self.replicas.close()?;
        if let Some(broker_epoch) = self.epoch {
            let boot_id = self.registration.boot_id.clone();
            self.directory.write_clean_shutdown(&CleanShutdown { broker_epoch, boot_id })?;
        }
        Ok(())
    }

    /// Begins a controlled shutdown, so that other brokers take over leadership.
    pub(in crate::simulator) fn begin_shutdown(&mut self, stage: &mut Stage) {
        if let Some(epoch) = self.epoch {
            self.propose(Command::BeginShutdown { broker: self.id, epoch }, Purpose::Tell, stage);
        }
    }

    /// Requests unfencing once the broker epoch is durable. The controller unfences a broker that was fenced later.
    pub(super) fn enter(&mut self, epoch: BrokerEpoch, stage: &mut Stage) {
        let is_out = self
            .image
            .broker(self.id)
            .is_some_and(|record| record.fenced && record.disk_epoch != Some(epoch));
        if is_out && !self.proposals.is_open(&Purpose::Enter) {
            self.propose(Command::UnfenceBroker { broker: self.id, epoch }, Purpose::Enter, stage);
        }
    }

    /// Sends a heartbeat to the controller, reusing the connection while it lasts.
    pub(super) fn beat(&mut self, epoch: BrokerEpoch, stage: &mut Stage) {
        if let Some((known, connection)) = self.heartbeats
            && stage.quorum.leader != Some(known)
        {
            stage.close(connection, self.place());
            self.heartbeats = None;
        }
        let Some(leader) = stage.quorum.leader else { return };
        if self.heartbeats.is_none() {
            let connection = stage.network.connect(self.place(), Place::Broker(leader));
            self.heartbeats = connection.map(|connection| (leader, connection));
        }
        let disk = if self.has_failed() { DiskCondition::Failed } else { DiskCondition::Healthy };
        let level_max = self.image.level_to_report(stage.settings.level_limit(stage.now()));
        let heartbeat = Heartbeat { broker: self.id, epoch, applied: self.image.index, disk, level_max };
        if let Some((_, connection)) = self.heartbeats {
            stage.send(connection, self.place(), Message::Heartbeat(heartbeat));
        }
    }

    /// Runs the controller if this broker leads the quorum.
    pub(super) fn control(&mut self, stage: &mut Stage) {
        if stage.quorum.leader != Some(self.id) {
            self.controller = None;
            return;
        }
        let (term, now) = (stage.quorum.term, self.clock.now());
        self.controller.take_if(|controller| controller.term() != term);
        let controller = self.controller.get_or_insert_with(|| Controller::new(term, now));
        let here = Place::Broker(self.id);
        let is_closed = |broker| stage.network.refuses(here, Place::Broker(broker));
        let voters: Vec<_> = (1..=stage.settings.brokers).map(BrokerId).collect();
        for command in controller.decide(&self.image, &voters, now, is_closed) {
            self.propose(command, Purpose::Control(term), stage);
        }
    }

    /// Handles the registration response. Makes the epoch durable before the broker acts on it.
    pub(super) fn registered(&mut self, answer: &Answer, stage: &mut Stage) {
        if let Err(ProposeError::Rejected(Rejection::RegisteredMeanwhile { epoch, .. })) = answer {
            self.registration.follows = Some(*epoch);
        }
        let Ok(Committed { outcome: Outcome::Registered { epoch }, .. }) = answer else { return };
        let Some(cluster) = self.image.cluster else { return };
        match self.directory.write_registration(cluster, *epoch) {
            Ok(()) => {
                stage.note(format_args!("b{} is registered: epoch {epoch}", self.id));
                self.epoch = Some(*epoch);
                self.replicas.set_epoch(*epoch);
                self.follow_image(stage);
            }
            Err(error) => stage.note(format_args!("b{} cannot write its epoch: {error}", self.id)),
        }
    }
}

//! Decides when an empty log may take the place of one that this broker once had and cannot find, and makes sure that the
//! cluster does not mistake the replacement, or an outdated copy, for the original.

use super::Reconciler;
use cairn_base::ids::TopicPartition;
use cairn_metadata::{Command, LossCause, LossEvent, PartitionRecord};

impl Reconciler {
    /// Returns whether a missing log below `logs_created_below` may be created.
    pub(super) fn may_create_missing(&self, partition: &PartitionRecord) -> bool {
        if self.own_loss(partition).is_some_and(|loss| loss.cause == LossCause::Accepted) {
            return true;
        }
        if self.stores.awaits_directory() {
            // Any replica but a new one may be intact in the missing directory.
            let is_new = partition.adding.contains(self.broker) && !partition.last_elr.contains(self.broker);
            return is_new && self.may_start_empty(partition);
        }
        self.may_start_empty(partition) || self.is_recorded_lost(partition)
    }

    /// Marks a new log as suspect if the metadata still takes this replica for a formerly complete one. Otherwise two
    /// empty replacements could win an election by log end before an intact replica has reported.
    pub(super) fn distrust_replacement(&mut self, partition: &PartitionRecord) {
        let PartitionRecord { isr, last_elr, suspects, log, .. } = partition;
        if last_elr.contains(self.broker) && !suspects.contains(self.broker) && !isr.contains(self.broker) {
            self.suspect.insert(*log);
            self.stores.mark_suspect(*log);
        }
    }

    /// Returns whether a sole replica has returned as a suspect log without a recorded loss. A registration records none
    /// for a sole replica that is unfit already, as it is after a startup without its directory.
    pub(super) fn has_unrecorded_loss(&self, partition: &PartitionRecord) -> bool {
        self.suspect.contains(&partition.log)
            && partition.replicas.len() == 1
            && partition.unfit.contains(self.broker)
            && self.own_loss(partition).is_none()
            && self.stores.log(partition.log).is_some_and(|log| log.first_damaged().is_none())
    }

    /// Returns the command that records the loss of [`Self::has_unrecorded_loss`], once this broker is the leader.
    pub(super) fn record_loss(&self, id: TopicPartition, partition: &PartitionRecord) -> Option<Command> {
        (partition.leader == Some(self.broker)).then_some(Command::ElectUnclean {
            partition: id,
            partition_epoch: partition.partition_epoch,
            replica: self.broker,
            accept_data_loss: true,
        })
    }

    /// Returns the partition's last loss if it elected this process. An earlier one does not cover records written since.
    fn own_loss<'a>(&self, partition: &'a PartitionRecord) -> Option<&'a LossEvent> {
        // A broker epoch is the index of its registration.
        let registered = self.epoch?.get();
        partition
            .loss_events
            .last()
            .filter(|loss| loss.replica == self.broker && loss.index.get() > registered)
    }
}

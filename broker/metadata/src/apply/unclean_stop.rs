//! Determines from a new registration how the previous incarnation stopped, and so whether a replica may have lost
//! replicated records.

use crate::{BrokerRecord, Durability, LossCause, PartitionRecord, Registration};
use cairn_base::ids::BrokerId;

/// How the previous incarnation stopped. Applies to all partitions of the broker.
pub(crate) struct PreviousShutdown {
    /// It shut down cleanly, so no data was lost.
    clean: bool,
    /// The page cache is the same, so written but unsynced data survived.
    same_cache: bool,
    /// A directory is missing, or carries the epoch of an earlier state.
    lost_directory: bool,
}

impl PreviousShutdown {
    pub(crate) fn classify(previous: &BrokerRecord, registration: &Registration) -> Self {
        let missing =
            previous.directories.iter().any(|directory| !registration.directories.contains(directory));
        // The epoch is written to disk between registration and unfencing, so both the old and the new one are valid.
        let is_epoch_valid =
            registration.disk_epoch == previous.disk_epoch || registration.disk_epoch == Some(previous.epoch);
        Self {
            clean: registration.clean_epoch == Some(previous.epoch),
            same_cache: previous.boot_id.is_some() && previous.boot_id == registration.boot_id,
            lost_directory: missing || !is_epoch_valid,
        }
    }

    /// Returns why the broker's replica of this partition may have lost replicated records, if it may have.
    pub(crate) fn loss_cause(
        &self,
        partition: &PartitionRecord,
        registration: &Registration,
    ) -> Option<LossCause> {
        if self.lost_directory {
            return Some(LossCause::LostDirectory);
        }
        if registration.suspect_logs.contains(&partition.log) {
            return Some(LossCause::DamagedLog);
        }
        self.may_have_lost_tail(partition, registration.broker).then_some(LossCause::UncleanShutdown)
    }

    /// Whether the replica may have lost its newest records without any sign of that in its log.
    pub(crate) fn may_have_lost_tail(&self, partition: &PartitionRecord, broker: BrokerId) -> bool {
        let is_async = partition.durability_of(broker) == Durability::Async;
        self.lost_directory || (is_async && !self.clean && !self.same_cache)
    }
}

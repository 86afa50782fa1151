//! Determines from a new registration how the previous incarnation stopped, and so whether a replica may have lost
//! replicated records.

use crate::{BrokerRecord, Durability, LossCause, PartitionRecord, Registration};

/// How the previous incarnation stopped. Applies to all partitions of the broker.
pub(crate) struct Stop {
    /// It shut down cleanly, so no data was lost.
    clean: bool,
    /// The host did not reboot, so written but unsynced data survived.
    same_boot: bool,
    /// A directory is missing, or carries the epoch of an earlier state.
    lost_directory: bool,
}

impl Stop {
    pub(crate) fn judge(known: &BrokerRecord, registration: &Registration) -> Self {
        let missing = known.directories.iter().any(|directory| !registration.directories.contains(directory));
        // The epoch is written to disk between registration and unfencing, so both the old and the new one are valid.
        let genuine =
            registration.disk_epoch == known.disk_epoch || registration.disk_epoch == Some(known.epoch);
        Self {
            clean: registration.clean_epoch == Some(known.epoch),
            same_boot: known.boot_id.is_some() && known.boot_id == registration.boot_id,
            lost_directory: missing || !genuine,
        }
    }

    /// Returns why the broker's replica of this partition may have lost replicated records, if it may have.
    pub(crate) fn cause(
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
        let counted_unsynced = partition.durability_of(registration.broker) == Durability::Async;
        (counted_unsynced && !self.clean && !self.same_boot).then_some(LossCause::UncleanShutdown)
    }
}

//! How far an election may trust a replica, derived from the sets that its partition's record stores.

use crate::PartitionRecord;
use cairn_base::ids::BrokerId;

/// Whether a replica has every committed record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Completeness {
    /// In the ISR.
    InSync,
    /// In the ELR, and not known to have restarted.
    Eligible,
    /// In the ELR, but restarted. It is complete unless its disk went back in time.
    Restarted,
    /// Complete when the ISR last had its minimum, but it may have lost records since.
    Disqualified,
    /// It may have missed any number of records.
    Lagging,
}

/// What the metadata knows about one replica. Each flag can accompany several kinds of completeness.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Trust {
    pub(crate) completeness: Completeness,
    /// Its directory was lost or rolled back since the ISR last had its minimum, so its log end proves nothing.
    pub(crate) has_lost_directory: bool,
    /// It has reported corruption, and no repair yet.
    pub(crate) is_corrupt: bool,
    /// It has not been in sync since tiering was turned off, and may have freed records that other replicas retain.
    pub(crate) is_unaligned: bool,
}

impl Trust {
    pub(crate) fn is_in_elr(self) -> bool {
        matches!(self.completeness, Completeness::Eligible | Completeness::Restarted)
    }
}

impl PartitionRecord {
    pub(crate) fn trust(&self, broker: BrokerId) -> Trust {
        // The sets overlap, and the first match decides. Below level 6, a replica is still in `restarted` during the
        // election of the command that brings it back into a full ISR.
        let sets = [
            (&self.restarted, Completeness::Restarted),
            (&self.isr, Completeness::InSync),
            (&self.elr, Completeness::Eligible),
            (&self.last_elr, Completeness::Disqualified),
        ];
        let found = sets.into_iter().find(|(set, _)| set.contains(broker));
        Trust {
            completeness: found.map_or(Completeness::Lagging, |(_, completeness)| completeness),
            has_lost_directory: self.suspects.contains(broker),
            is_corrupt: self.unfit.contains(broker),
            is_unaligned: self.unaligned.contains(broker),
        }
    }
}

//! The rule for deleting a partition's log (I47). Pure. The metadata reconciler applies it, and no other code deletes such a log.
//!
//! A broker deletes a log only if the metadata records that its topic was deleted, or if all of these hold:
//! * Another broker leads the partition, and this one is in neither the ISR nor the ELR.
//! * That leader has reported no corruption, unless the log has diverged from it.
//! * The partition is assigned to other brokers, or the log must be replicated again, after a recorded loss or because it
//!   starts after the leader's once tiering is off.
//! * No quorum recovery elected a leader in ignorance of the log's records.
//!
//! An unassigned log that never held a record needs no leader. A log that the metadata does not mention is never deleted.

use crate::{DeletedTopic, Generation, LossEvent, PartitionRecord};
use cairn_base::ids::{BrokerId, LeaderEpoch, LogId, Offset};
use cairn_storage::DeletionCause;
use std::ops::Range;

/// A log that a broker considers deleting.
#[derive(Clone, Debug)]
pub struct LocalLog {
    /// The broker that stores it.
    pub broker: BrokerId,
    /// Its id.
    pub id: LogId,
    /// Its log start and log end.
    pub offsets: Range<Offset>,
    /// The leader epoch of its last record, if known.
    pub last_epoch: Option<LeaderEpoch>,
    /// Whether the image that this process applied before assigned it to the broker.
    pub was_assigned: bool,
}

/// The metadata record that is to justify a deletion.
#[derive(Clone, Copy, Debug)]
pub enum Evidence<'a> {
    /// The log's topic was deleted.
    TopicDeleted(&'a DeletedTopic),
    /// The partition is assigned to other brokers.
    Moved(&'a PartitionRecord),
    /// After a recorded loss, the log shares no record with the leader's.
    Diverged(&'a PartitionRecord),
    /// Tiering was turned off, and the log starts after the leader's.
    Unaligned(&'a PartitionRecord),
}

/// Why a log must be kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keep {
    /// The record does not justify deleting it.
    InUse,
    /// The partition has no leader, so the log may be its best remaining copy.
    NoLeader,
    /// The leader has corrupt records, and the log may hold their last intact copy.
    CorruptLeader,
    /// The log missed the election after a quorum recovery, and may hold records that the leader lacks.
    MissedRecovery,
}

impl LocalLog {
    /// Returns the cause with which the broker may delete this log.
    ///
    /// # Errors
    /// The broker must keep it.
    pub fn check_deletion(&self, evidence: Evidence<'_>) -> Result<DeletionCause, Keep> {
        let has_corrupt_leader =
            |record: &PartitionRecord| record.leader.is_some_and(|id| record.unfit.contains(id));
        let (record, is_justified) = match evidence {
            Evidence::TopicDeleted(topic) => {
                let is_requested = topic.remaining.contains(self.broker);
                return is_requested.then_some(DeletionCause::TopicDelete).ok_or(Keep::InUse);
            }
            Evidence::Moved(record) => (record, !record.replicas.contains(self.broker)),
            Evidence::Diverged(record) => (record, !record.loss_events.is_empty()),
            Evidence::Unaligned(record) => (record, !has_corrupt_leader(record)),
        };
        let is_relied_on = record.isr.contains(self.broker) || record.elr.contains(self.broker);
        let is_known = self.was_assigned || record.replicas.contains(self.broker);
        if record.log != self.id || !is_justified || is_relied_on {
            Err(Keep::InUse)
        } else if record.leader.is_none() && self.offsets.end > Offset::ZERO {
            Err(Keep::NoLeader)
        } else if matches!(evidence, Evidence::Moved(_))
            && has_corrupt_leader(record)
            && !self.offsets.is_empty()
        {
            Err(Keep::CorruptLeader)
        } else if !is_known && self.has_missed_recovery(record) {
            Err(Keep::MissedRecovery)
        } else {
            Ok(DeletionCause::Moved)
        }
    }

    /// Whether this log may hold records that the election after a quorum recovery did not know of.
    pub fn has_missed_recovery(&self, record: &PartitionRecord) -> bool {
        recovery_elections(record).any(|election| self.may_exceed(election))
    }

    /// Whether this log's records predate an election, and the elected log is not known to have been at least as recent.
    fn may_exceed(&self, election: &LossEvent) -> bool {
        let is_superseded = |last_epoch: LeaderEpoch| {
            last_epoch >= election.leader_epoch
                || election.log_end.is_some_and(|elected| elected >= (last_epoch, self.offsets.end))
        };
        !self.offsets.is_empty() && !self.last_epoch.is_some_and(is_superseded)
    }
}

/// Returns the first loss event of each generation after the one that created the partition.
fn recovery_elections(record: &PartitionRecord) -> impl Iterator<Item = &LossEvent> {
    let mut latest = Generation::of(record.log.get());
    record.loss_events.iter().filter(move |event| {
        let generation = Generation::of(event.index.get());
        generation > std::mem::replace(&mut latest, generation)
    })
}

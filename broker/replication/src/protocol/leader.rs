//! Leader state of a partition. Does no I/O. Only this module advances the high watermark, through the gate in
//! `advance`, and it never falls within an epoch (I13). `isr` decides ISR membership.

mod progress;

pub(crate) use progress::{FollowerReport, Progress};

use super::{isr::PendingChange, resign::Stall};
use crate::{Acks, ProduceError, setup::is_planted};
use cairn_base::{
    clock::Monotonic,
    ids::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, PartitionEpoch},
};
use cairn_metadata::{BrokerSet, Durability, PartitionRecord};
use std::time::Duration;

/// The parts of the committed partition record that the leader acts on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PartitionMetadata {
    pub(crate) leader_epoch: LeaderEpoch,
    pub(crate) partition_epoch: PartitionEpoch,
    pub(crate) replicas: BrokerSet,
    /// The committed ISR, including this leader.
    pub(crate) isr: BrokerSet,
    /// Replicas that have reported corruption. They may not join the ISR.
    pub(crate) unfit: BrokerSet,
    /// Replicas on demoted brokers that the ISR can spare. They may not join it either.
    pub(crate) standby: BrokerSet,
    pub(crate) min_isr: u32,
    /// Whether a record counts as replicated once it is synced, or once it is written.
    pub(crate) durability: Durability,
}

impl PartitionMetadata {
    pub(crate) fn of(record: &PartitionRecord) -> Self {
        let PartitionRecord { leader_epoch, partition_epoch, min_isr, durability, .. } = *record;
        let PartitionRecord { replicas, isr, unfit, standby, .. } = record.clone();
        Self { leader_epoch, partition_epoch, replicas, isr, unfit, standby, min_isr, durability }
    }

    pub(super) fn meets_min_isr(&self, members: usize) -> bool {
        u32::try_from(members).is_ok_and(|members| members >= self.min_isr)
    }
}

/// A snapshot of the leader's own log offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LeaderOffsets {
    /// The exclusive log end.
    pub(crate) log: Offset,
    /// The leader's replicated offset: synced, or written with `durability=async`.
    pub(crate) own: Offset,
}

/// The time and broker state that decisions about followers depend on.
#[derive(Clone, Copy)]
pub(crate) struct IsrContext<'a> {
    pub(crate) now: Monotonic,
    /// A follower that has not been caught up for this long is out of sync.
    pub(crate) lag_time: Duration,
    /// Returns the broker epoch of a broker that is unfenced and not shutting down.
    pub(crate) live: &'a dyn Fn(BrokerId) -> Option<BrokerEpoch>,
    /// Like `live`, but only if the broker may join an ISR, which excludes one with a failed disk.
    pub(crate) joinable: &'a dyn Fn(BrokerId) -> Option<BrokerEpoch>,
    /// Returns how long a follower's link to this broker has been known to be down.
    pub(crate) down_for: &'a dyn Fn(BrokerId) -> Option<Duration>,
}

/// A leader of one partition.
#[derive(Clone, Debug)]
pub(crate) struct LeaderState {
    pub(crate) broker: BrokerId,
    pub(crate) metadata: PartitionMetadata,
    /// The log end when this broker became the leader in this epoch.
    pub(crate) epoch_start: Offset,
    pub(crate) high_watermark: Offset,
    /// Everything below this offset is permanently deleted. A replica must have deleted it too before it joins the ISR.
    pub(crate) deleted_to: Offset,
    /// The leader's own replicated offset.
    own: Offset,
    /// All other replicas.
    pub(crate) followers: Vec<Progress>,
    /// A proposed ISR change that is not yet known to be committed or rejected.
    pub(crate) pending: Option<PendingChange>,
    pub(crate) stall: Stall,
    #[cfg(feature = "planted-bugs")]
    pub(crate) plant: Option<crate::ReplicationPlant>,
}

/// The effect of new partition metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MetadataUpdate {
    /// The metadata is not newer than what the leader has.
    Ignored,
    /// The leader epoch is unchanged. The ISR, its minimum or another part of the record changed.
    SameEpoch,
    /// A new leader epoch. Parked requests belong to the old one.
    NewEpoch,
}

impl LeaderState {
    /// Enables a planted bug.
    #[cfg(feature = "planted-bugs")]
    pub(crate) fn planted(mut self, plant: Option<crate::ReplicationPlant>) -> Self {
        self.plant = plant;
        self
    }

    /// Makes `broker` the leader of a log. `known` is the last high watermark that it received or stored.
    pub(crate) fn become_leader(
        broker: BrokerId,
        metadata: PartitionMetadata,
        ends: LeaderOffsets,
        known: Offset,
        now: Monotonic,
    ) -> Self {
        check_offsets(ends);
        let mut state = Self {
            broker,
            epoch_start: ends.log,
            high_watermark: known.min(ends.log),
            deleted_to: Offset::ZERO,
            own: ends.own,
            followers: Vec::new(),
            pending: None,
            stall: Stall::default(),
            metadata,
            #[cfg(feature = "planted-bugs")]
            plant: None,
        };
        state.reset_followers(ends.log, now);
        state.advance(ends.log);
        state
    }

    fn reset_followers(&mut self, log_end: Offset, now: Monotonic) {
        let PartitionMetadata { replicas, isr, .. } = &self.metadata;
        let others = replicas.iter().filter(|replica| *replica != self.broker);
        self.followers =
            others.map(|broker| Progress::new(broker, isr.contains(broker), log_end, now)).collect();
    }

    /// Returns the effect that `metadata` would have.
    pub(crate) fn classify_update(&self, metadata: &PartitionMetadata) -> MetadataUpdate {
        let epochs = |metadata: &PartitionMetadata| (metadata.leader_epoch, metadata.partition_epoch);
        let known = epochs(&self.metadata);
        let new = epochs(metadata);
        if new.0 <= known.0 && new.1 <= known.1 {
            return MetadataUpdate::Ignored;
        }
        assert!(
            new.0 >= known.0 && new.1 > known.1,
            "I10: an epoch fell, or the leader epoch rose without the partition epoch: {:?} to {metadata:?}",
            self.metadata
        );
        if new.0 > known.0 { MetadataUpdate::NewEpoch } else { MetadataUpdate::SameEpoch }
    }

    /// Applies the metadata from an image, unless it is stale. `ends.own` is the replicated offset under
    /// the new metadata. It may fall only if the durability changed, and that uncommits nothing. A newer record ends
    /// any pending change, because the controller can no longer accept an attempt that is still in flight.
    pub(crate) fn update_metadata(
        &mut self,
        metadata: PartitionMetadata,
        ends: LeaderOffsets,
        now: Monotonic,
    ) -> MetadataUpdate {
        let update = self.classify_update(&metadata);
        if update == MetadataUpdate::Ignored {
            return update;
        }
        check_offsets(ends);
        let same_durability = metadata.durability == self.metadata.durability;
        self.own = if same_durability { self.own.max(ends.own) } else { ends.own };
        self.pending.take_if(|_| metadata.partition_epoch > self.metadata.partition_epoch);
        self.metadata = metadata;
        if update == MetadataUpdate::NewEpoch {
            self.stall = Stall::default();
            self.epoch_start = ends.log;
            self.reset_followers(ends.log, now);
        } else {
            self.keep_followers(ends.log, now);
        }
        self.advance(ends.log);
        update
    }

    /// Rebuilds the follower list after a change within the epoch, keeping the progress of the replicas that remain.
    fn keep_followers(&mut self, log_end: Offset, now: Monotonic) {
        let known = std::mem::take(&mut self.followers);
        self.reset_followers(log_end, now);
        for progress in &mut self.followers {
            if let Some(known) = known.iter().find(|known| known.broker == progress.broker) {
                *progress = known.clone();
            }
        }
    }

    /// Updates the leader's own replicated offset. Returns the new high watermark if it advanced.
    pub(crate) fn on_own_offset(&mut self, ends: LeaderOffsets) -> Option<Offset> {
        check_offsets(ends);
        self.own = self.own.max(ends.own);
        self.advance(ends.log)
    }

    /// Records a follower's position, whose offset and epoch the caller has checked against this log. Returns the new
    /// high watermark if it advanced.
    pub(crate) fn on_follower(
        &mut self,
        report: FollowerReport,
        log_end: Offset,
        context: IsrContext<'_>,
    ) -> Option<Offset> {
        let progress = self.followers.iter_mut().find(|follower| follower.broker == report.broker)?;
        progress.record_report(report, context.now);
        progress.observe(log_end, context.now);
        if !self.metadata.isr.contains(report.broker) {
            self.consider_change(log_end, context, Some(report.broker));
        }
        self.advance(log_end)
    }

    /// The high watermark gate. While the ISR has its minimum, advances to the lowest replicated offset among the
    /// maximal ISR and the replicas about to join. Returns the new high watermark if it advanced.
    pub(crate) fn advance(&mut self, log_end: Offset) -> Option<Offset> {
        if !self.metadata.meets_min_isr(self.metadata.isr.len()) {
            return None;
        }
        let awaited = self.followers.iter().filter(|follower| self.is_awaited(follower));
        let new = awaited.map(Progress::replicated).fold(self.own, Offset::min);
        if new <= self.high_watermark {
            return None;
        }
        assert!(new <= log_end, "I13: the high watermark {new:?} would pass the log end {log_end:?}");
        self.high_watermark = new;
        Some(new)
    }

    fn is_awaited(&self, follower: &Progress) -> bool {
        if is_planted!(self, CommittedIsrCounts) {
            return follower.is_joining || self.metadata.isr.contains(follower.broker);
        }
        follower.is_joining || self.is_in_maximal_isr(follower.broker)
    }

    /// Whether the high watermark waits for this broker.
    pub(crate) fn waits_for(&self, broker: BrokerId) -> bool {
        self.followers.iter().any(|follower| follower.broker == broker && self.is_awaited(follower))
    }

    /// Whether a consumer can continue at this offset on a follower, according to that follower's last report.
    pub(crate) fn follower_has(&self, broker: BrokerId, offset: Offset) -> bool {
        let report = self
            .followers
            .iter()
            .find(|follower| follower.broker == broker)
            .and_then(|follower| follower.report);
        report.is_some_and(|report| (report.log_start..=report.replicated).contains(&offset))
    }

    /// Whether any other assigned replica may have the batch at `offset`, which is corrupt on this leader (I48). Only a report
    /// from a follower's current process shows that it does not. `live` returns the broker epoch of a running broker.
    pub(crate) fn may_follower_have(
        &self,
        offset: Offset,
        live: impl Fn(BrokerId) -> Option<BrokerEpoch>,
    ) -> bool {
        self.followers.iter().any(|follower| {
            let report = follower.report.filter(|report| live(follower.broker) == Some(report.broker_epoch));
            report.is_none_or(|report| {
                // A corrupt follower reports its first corrupt offset as its replicated offset.
                let is_corrupt_there =
                    self.metadata.unfit.contains(follower.broker) && report.replicated == offset;
                offset < report.log_end && !is_corrupt_there
            })
        })
    }

    /// Whether the ISR is below its minimum, so that nothing can be committed.
    pub(crate) fn is_below_min_isr(&self) -> bool {
        !self.metadata.meets_min_isr(self.metadata.isr.len())
    }

    /// Whether the broker is in the committed ISR or the proposed one.
    pub(crate) fn is_in_maximal_isr(&self, broker: BrokerId) -> bool {
        self.metadata.isr.contains(broker)
            || self.pending.as_ref().is_some_and(|pending| pending.contains(broker))
    }

    /// The union of the committed ISR and the proposed one.
    pub(crate) fn maximal_isr(&self) -> BrokerSet {
        self.metadata.replicas.filter(|broker| self.is_in_maximal_isr(broker))
    }

    /// Checks that a batch may be appended now, and returns the leader epoch to append it in.
    pub(crate) fn admit(&self, sent: Option<LeaderEpoch>, acks: Acks) -> Result<LeaderEpoch, ProduceError> {
        let current = self.metadata.leader_epoch;
        match sent {
            Some(sent) if sent < current => return Err(ProduceError::FencedLeaderEpoch { sent, current }),
            Some(sent) if sent > current => return Err(ProduceError::UnknownLeaderEpoch { sent, current }),
            _ => {}
        }
        let in_sync = self.metadata.isr.len();
        let min_isr = self.metadata.min_isr;
        if acks == Acks::All && !self.metadata.meets_min_isr(in_sync) {
            return Err(ProduceError::NotEnoughReplicas { in_sync, min_isr });
        }
        Ok(current)
    }

    /// Whether a batch that ends at `end` may be acknowledged at this `acks` level.
    pub(crate) fn covers(&self, end: Offset, acks: Acks) -> bool {
        match acks {
            Acks::All => self.acknowledged() >= end,
            Acks::Leader => self.own >= end,
            Acks::None => true,
        }
    }

    /// The offset up to which `acks=all` batches may be acknowledged. This is the high watermark, except after a switch
    /// to `fsync`, when committed records may still have to wait for their sync.
    pub(crate) fn acknowledged(&self) -> Offset {
        self.high_watermark.min(self.own)
    }

    /// Rechecks `min.insync.replicas` once the high watermark covers an `acks=all` batch. Fails with
    /// `NotEnoughReplicasAfterAppend` if the maximal ISR is too small.
    pub(crate) fn recheck_min_isr(&self) -> Result<(), ProduceError> {
        match self.metadata.meets_min_isr(self.maximal_isr().len()) {
            true => Ok(()),
            false => Err(ProduceError::NotEnoughReplicasAfterAppend),
        }
    }

    /// Records that a client has seen, or may have seen, that everything below `start` is deleted.
    pub(crate) fn on_deleted(&mut self, start: Offset) {
        self.deleted_to = self.deleted_to.max(start);
    }

    /// Whether every replica that the high watermark waits for has durably deleted everything below `start`.
    pub(crate) fn is_deleted_everywhere(&self, start: Offset) -> bool {
        let mut awaited = self.followers.iter().filter(|follower| self.is_awaited(follower));
        awaited.all(|follower| follower.report.is_some_and(|report| report.log_start >= start))
    }

    /// Whether written records count as replicated before they are synced.
    pub(crate) fn counts_written(&self) -> bool {
        self.metadata.durability == Durability::Async
    }

    pub(crate) fn epoch(&self) -> LeaderEpoch {
        self.metadata.leader_epoch
    }

    pub(crate) fn epochs(&self) -> (LeaderEpoch, PartitionEpoch) {
        (self.metadata.leader_epoch, self.metadata.partition_epoch)
    }

    pub(crate) fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// The high watermark that clients may see. `None` on a new leader until it reaches the leader epoch's start offset
    /// (I14).
    pub(crate) fn visible_high_watermark(&self) -> Option<Offset> {
        (self.high_watermark >= self.epoch_start).then_some(self.high_watermark)
    }

    pub(crate) fn own(&self) -> Offset {
        self.own
    }
}

fn check_offsets(ends: LeaderOffsets) {
    let LeaderOffsets { log, own } = ends;
    assert!(own <= log, "the replicated offset {own:?} is beyond the log end {log:?}");
}

#[cfg(test)]
mod tests;

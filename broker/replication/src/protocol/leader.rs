//! Leader state of a partition. Does no I/O. Only this module advances the high watermark, through the gate in
//! `advance`, and it never falls within an epoch (I13). `isr` decides ISR membership.

mod progress;

pub(crate) use progress::{FollowerFacts, Progress};

use super::{isr::PendingChange, resign::Stall};
use crate::{Acks, ProduceError};
use cairn_base::{
    clock::Monotonic,
    ids::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, PartitionEpoch},
};
use cairn_metadata::{BrokerSet, Durability, PartitionRecord};
use std::time::Duration;

/// The parts of the committed partition record that the leader acts on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Terms {
    pub(crate) leader_epoch: LeaderEpoch,
    pub(crate) partition_epoch: PartitionEpoch,
    pub(crate) replicas: BrokerSet,
    /// The committed ISR, including this leader.
    pub(crate) isr: BrokerSet,
    /// Replicas that have reported corruption. They may not join the ISR.
    pub(crate) unfit: BrokerSet,
    pub(crate) min_isr: u32,
    /// Whether a record counts as replicated once it is synced, or once it is written.
    pub(crate) durability: Durability,
}

impl Terms {
    pub(crate) fn of(record: &PartitionRecord) -> Self {
        let PartitionRecord { leader_epoch, partition_epoch, min_isr, durability, .. } = *record;
        let PartitionRecord { replicas, isr, unfit, .. } = record.clone();
        Self { leader_epoch, partition_epoch, replicas, isr, unfit, min_isr, durability }
    }

    fn has_minimum(&self, members: usize) -> bool {
        u32::try_from(members).is_ok_and(|members| members >= self.min_isr)
    }
}

/// A snapshot of the leader's own log offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Ends {
    /// The exclusive log end.
    pub(crate) log: Offset,
    /// The leader's replicated offset: synced, or written with `durability=async`.
    pub(crate) own: Offset,
}

/// The time and broker state that decisions about followers depend on.
#[derive(Clone, Copy)]
pub(crate) struct Moment<'a> {
    pub(crate) now: Monotonic,
    /// A follower that has not been caught up for this long is out of sync.
    pub(crate) lag_time: Duration,
    /// Returns the broker epoch of a broker that is unfenced and not shutting down.
    pub(crate) live: &'a dyn Fn(BrokerId) -> Option<BrokerEpoch>,
    /// Like `live`, but only if the broker may join an ISR, which excludes one with a failed disk.
    pub(crate) joinable: &'a dyn Fn(BrokerId) -> Option<BrokerEpoch>,
}

/// A leader of one partition.
#[derive(Clone, Debug)]
pub(crate) struct LeaderState {
    pub(crate) broker: BrokerId,
    pub(crate) terms: Terms,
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

/// The effect of new terms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Renewal {
    /// The terms are not newer than the current ones.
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
        terms: Terms,
        ends: Ends,
        known: Offset,
        now: Monotonic,
    ) -> Self {
        check(ends);
        let mut state = Self {
            broker,
            epoch_start: ends.log,
            high_watermark: known.min(ends.log),
            deleted_to: Offset::ZERO,
            own: ends.own,
            followers: Vec::new(),
            pending: None,
            stall: Stall::default(),
            terms,
            #[cfg(feature = "planted-bugs")]
            plant: None,
        };
        state.reset_followers(ends.log, now);
        state.advance(ends.log);
        state
    }

    fn reset_followers(&mut self, log_end: Offset, now: Monotonic) {
        let Terms { replicas, isr, .. } = &self.terms;
        let others = replicas.iter().filter(|one| *one != self.broker);
        self.followers =
            others.map(|broker| Progress::new(broker, isr.contains(broker), log_end, now)).collect();
    }

    /// Returns the effect that `terms` would have. A response may have delivered the partition epoch before its record
    /// arrives. In that case the record still applies.
    pub(crate) fn renewal(&self, terms: &Terms) -> Renewal {
        let epochs = |terms: &Terms| (terms.leader_epoch, terms.partition_epoch);
        let (known, new) = (epochs(&self.terms), epochs(terms));
        if new == known {
            return if *terms == self.terms { Renewal::Ignored } else { Renewal::SameEpoch };
        }
        if new.0 <= known.0 && new.1 <= known.1 {
            return Renewal::Ignored;
        }
        assert!(
            new.0 >= known.0 && new.1 > known.1,
            "I10: an epoch fell, or the leader epoch rose without the partition epoch: {:?} to {terms:?}",
            self.terms
        );
        if new.0 > known.0 { Renewal::NewEpoch } else { Renewal::SameEpoch }
    }

    /// Applies the terms from an image, unless `renewal` finds them stale. `ends.own` is the replicated offset under
    /// the new terms. It may fall only if the durability changed, and that uncommits nothing. A newer record ends any
    /// pending change, because the controller can no longer accept an attempt that is still in flight.
    pub(crate) fn renew(&mut self, terms: Terms, ends: Ends, now: Monotonic) -> Renewal {
        let renewal = self.renewal(&terms);
        if renewal == Renewal::Ignored {
            return renewal;
        }
        check(ends);
        let same_durability = terms.durability == self.terms.durability;
        self.own = if same_durability { self.own.max(ends.own) } else { ends.own };
        self.pending.take_if(|_| terms.partition_epoch > self.terms.partition_epoch);
        self.terms = terms;
        if renewal == Renewal::NewEpoch {
            self.stall = Stall::default();
            self.epoch_start = ends.log;
            self.reset_followers(ends.log, now);
        } else {
            self.keep_followers(ends.log, now);
        }
        self.advance(ends.log);
        renewal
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
    pub(crate) fn on_own_offset(&mut self, ends: Ends) -> Option<Offset> {
        check(ends);
        self.own = self.own.max(ends.own);
        self.advance(ends.log)
    }

    /// Records a follower's position, whose offset and epoch the caller has checked against this log. Returns the new
    /// high watermark if it advanced.
    pub(crate) fn on_follower(
        &mut self,
        facts: FollowerFacts,
        log_end: Offset,
        moment: Moment<'_>,
    ) -> Option<Offset> {
        let progress = self.followers.iter_mut().find(|one| one.broker == facts.broker)?;
        progress.hear(facts, moment.now);
        progress.observe(log_end, moment.now);
        if !self.terms.isr.contains(facts.broker) {
            self.consider_change(log_end, moment, Some(facts.broker));
        }
        self.advance(log_end)
    }

    /// The high watermark gate. While the ISR has its minimum, advances to the lowest replicated offset among the
    /// maximal ISR and the replicas about to join. Returns the new high watermark if it advanced.
    pub(crate) fn advance(&mut self, log_end: Offset) -> Option<Offset> {
        if !self.terms.has_minimum(self.terms.isr.len()) {
            return None;
        }
        let awaited = self.followers.iter().filter(|one| self.is_awaited(one));
        let new = awaited.map(Progress::counted).fold(self.own, Offset::min);
        if new <= self.high_watermark {
            return None;
        }
        assert!(new <= log_end, "I13: the high watermark {new:?} would pass the log end {log_end:?}");
        self.high_watermark = new;
        Some(new)
    }

    fn is_awaited(&self, one: &Progress) -> bool {
        #[cfg(feature = "planted-bugs")]
        if self.plant == Some(crate::ReplicationPlant::CommittedIsrCounts) {
            return one.is_joining || self.terms.isr.contains(one.broker);
        }
        one.is_joining || self.is_in_maximal_isr(one.broker)
    }

    /// Whether the high watermark waits for this broker.
    pub(crate) fn waits_for(&self, broker: BrokerId) -> bool {
        self.followers.iter().any(|one| one.broker == broker && self.is_awaited(one))
    }

    /// Whether a consumer can continue at this offset on a follower, according to that follower's last report.
    pub(crate) fn follower_has(&self, broker: BrokerId, offset: Offset) -> bool {
        let facts = self.followers.iter().find(|one| one.broker == broker).and_then(|one| one.facts);
        facts.is_some_and(|facts| (facts.log_start..=facts.counted).contains(&offset))
    }

    /// Whether another ISR member exists that has not reported corruption.
    pub(crate) fn has_whole_follower(&self) -> bool {
        let mut in_sync = self.terms.isr.iter();
        in_sync.any(|member| member != self.broker && !self.terms.unfit.contains(member))
    }

    /// Whether the ISR is below its minimum, so that nothing can be committed.
    pub(crate) fn lacks_minimum(&self) -> bool {
        !self.terms.has_minimum(self.terms.isr.len())
    }

    /// Whether the broker is in the committed ISR or the proposed one.
    pub(crate) fn is_in_maximal_isr(&self, broker: BrokerId) -> bool {
        self.terms.isr.contains(broker)
            || self.pending.as_ref().is_some_and(|pending| pending.contains(broker))
    }

    /// The union of the committed ISR and the proposed one.
    pub(crate) fn maximal_isr(&self) -> BrokerSet {
        self.terms.replicas.filter(|broker| self.is_in_maximal_isr(broker))
    }

    /// Checks that a batch may be appended now, and returns the leader epoch to append it in.
    pub(crate) fn admit(&self, sent: Option<LeaderEpoch>, acks: Acks) -> Result<LeaderEpoch, ProduceError> {
        let current = self.terms.leader_epoch;
        match sent {
            Some(sent) if sent < current => return Err(ProduceError::FencedLeaderEpoch { sent, current }),
            Some(sent) if sent > current => return Err(ProduceError::UnknownLeaderEpoch { sent, current }),
            _ => {}
        }
        let (in_sync, min_isr) = (self.terms.isr.len(), self.terms.min_isr);
        if acks == Acks::All && !self.terms.has_minimum(in_sync) {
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
    pub(crate) fn verdict(&self) -> Result<(), ProduceError> {
        match self.terms.has_minimum(self.maximal_isr().len()) {
            true => Ok(()),
            false => Err(ProduceError::NotEnoughReplicasAfterAppend),
        }
    }

    /// Records that a client is told, or may have been told, that everything below `start` is deleted.
    pub(crate) fn on_deleted(&mut self, start: Offset) {
        self.deleted_to = self.deleted_to.max(start);
    }

    /// Whether every replica that the high watermark waits for has durably deleted everything below `start`.
    pub(crate) fn is_deleted_everywhere(&self, start: Offset) -> bool {
        let mut awaited = self.followers.iter().filter(|one| self.is_awaited(one));
        awaited.all(|one| one.facts.is_some_and(|facts| facts.log_start >= start))
    }

    /// Whether written records count as replicated before they are synced.
    pub(crate) fn counts_written(&self) -> bool {
        self.terms.durability == Durability::Async
    }

    pub(crate) fn epoch(&self) -> LeaderEpoch {
        self.terms.leader_epoch
    }

    pub(crate) fn epochs(&self) -> (LeaderEpoch, PartitionEpoch) {
        (self.terms.leader_epoch, self.terms.partition_epoch)
    }

    pub(crate) fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// The high watermark that clients may see. `None` on a new leader until it reaches the leader epoch's start offset
    /// (I14).
    pub(crate) fn told_high_watermark(&self) -> Option<Offset> {
        (self.high_watermark >= self.epoch_start).then_some(self.high_watermark)
    }

    pub(crate) fn own(&self) -> Offset {
        self.own
    }
}

fn check(ends: Ends) {
    let Ends { log, own } = ends;
    assert!(own <= log, "the replicated offset {own:?} is beyond the log end {log:?}");
}

#[cfg(test)]
mod tests;

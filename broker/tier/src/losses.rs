//! The lost objects that this broker knows of: those in the metadata, and its own reports that are not there yet.
//!
//! Below [`Feature::LostObjects`], the metadata cannot hold them. A broker then keeps those of the partitions that it leads
//! in memory, by the same rules.

use cairn_base::{
    ids::{BrokerId, MetadataIndex, Offset, TopicPartition},
    levels::Feature,
};
use cairn_metadata::{ClusterState, LossReport, LostOffsets, OffsetSet, TierLoss};
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

#[derive(Default)]
pub(crate) struct Losses(Mutex<State>);

#[derive(Default)]
struct State {
    /// Reports that the metadata does not have yet, oldest first.
    queued: Vec<LossReport>,
    /// The records of a cluster whose metadata cannot hold them.
    in_memory: BTreeMap<TopicPartition, TierLoss>,
    /// Stands for the metadata index in those records.
    applied: u64,
    /// Partitions to check although no offset is known to be lost.
    requested: BTreeSet<TopicPartition>,
    store_returns: u64,
}

impl Losses {
    /// Returns the partition's record.
    pub(crate) fn recorded(&self, image: &ClusterState, partition: TopicPartition) -> Option<TierLoss> {
        let stored = image.tiering.lost.get(&partition).cloned();
        stored.or_else(|| self.0.lock().in_memory.get(&partition).cloned())
    }

    /// Returns every offset of the partition's pointer that is recorded or reported as lost.
    pub(crate) fn offsets(&self, image: &ClusterState, partition: TopicPartition) -> OffsetSet {
        let Some(pointer) = image.tiering.pointer(partition) else { return OffsetSet::default() };
        let recorded = self.recorded(image, partition).map(|loss| loss.offsets).unwrap_or_default();
        let state = self.0.lock();
        let queued = state.queued.iter().filter(|report| report.partition == partition);
        let known = queued.fold(recorded, |known, report| known.union(&report.offsets));
        known.all().within(pointer.start..pointer.end).collect()
    }

    /// Returns the partitions that have a record or a report.
    pub(crate) fn partitions(&self, image: &ClusterState) -> BTreeSet<TopicPartition> {
        let state = self.0.lock();
        let recorded = image.tiering.lost.keys().chain(state.in_memory.keys()).copied();
        recorded.chain(state.queued.iter().map(|report| report.partition)).collect()
    }

    /// Reports offsets that a broker could not read, unless they are known to be lost.
    pub(crate) fn suspect(&self, image: &ClusterState, partition: TopicPartition, offsets: Range<Offset>) {
        let start = image
            .tiering
            .pointer(partition)
            .map_or(offsets.start, |pointer| pointer.start.max(offsets.start));
        if !self.offsets(image, partition).covers(&(start..offsets.end)) {
            self.report(LossReport { partition, offsets: LostOffsets::unreadable(offsets), check: None });
        }
    }

    /// Queues a report for the metadata.
    pub(crate) fn report(&self, report: LossReport) {
        let queued = &mut self.0.lock().queued;
        if !queued.contains(&report) {
            queued.push(report);
        }
    }

    /// Returns the oldest reports that the caller must propose. They stay queued until [`Self::on_recorded`].
    pub(crate) fn to_propose(
        &self,
        image: &ClusterState,
        broker: BrokerId,
        count_max: usize,
    ) -> Vec<LossReport> {
        let state = &mut *self.0.lock();
        if image.feature_level.allows(Feature::LostObjects) {
            let kept = std::mem::take(&mut state.in_memory).into_iter();
            state.queued.extend(kept.map(|(partition, loss)| LossReport {
                partition,
                offsets: loss.offsets,
                check: None,
            }));
            return state.queued.iter().take(count_max).cloned().collect();
        }
        for report in std::mem::take(&mut state.queued) {
            let Some(record) = image.partition(report.partition) else { continue };
            state.applied += 1;
            let known = state.in_memory.remove(&report.partition);
            let loss = report.apply_to(known.as_ref(), record.leader_epoch, MetadataIndex(state.applied));
            state.in_memory.extend(loss.map(|loss| (report.partition, loss)));
        }
        // Only the leader's check could remove a record again.
        state.in_memory.retain(|partition, _| {
            image
                .tiering
                .pointer(*partition)
                .and(image.partition(*partition))
                .is_some_and(|record| record.leader == Some(broker))
        });
        Vec::new()
    }

    /// Drops the oldest `count` reports, which this broker's image now has.
    pub(crate) fn on_recorded(&self, count: usize) {
        self.0.lock().queued.drain(..count);
    }

    /// Makes this broker check a partition soon, if it is the leader.
    pub(crate) fn request_check(&self, partition: TopicPartition) {
        self.0.lock().requested.insert(partition);
    }

    pub(crate) fn take_requested(&self) -> BTreeSet<TopicPartition> {
        std::mem::take(&mut self.0.lock().requested)
    }

    /// Records that a missing store is back. It may be an older copy, so earlier checks no longer count.
    pub(crate) fn on_store_returned(&self) {
        self.0.lock().store_returns += 1;
    }

    /// How often [`Self::on_store_returned`] was called.
    pub(crate) fn store_returns(&self) -> u64 {
        self.0.lock().store_returns
    }
}

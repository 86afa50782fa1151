//! The lost objects that this broker knows of: those in the metadata, and its own reports that are not there yet.

use cairn_base::ids::{Offset, TopicPartition};
use cairn_metadata::{ClusterState, LossReport, LostOffsets, OffsetSet};
use parking_lot::Mutex;
use std::{collections::BTreeSet, ops::Range};

#[derive(Default)]
pub(crate) struct Losses(Mutex<State>);

#[derive(Default)]
struct State {
    /// Reports that the metadata does not have yet, oldest first.
    queued: Vec<LossReport>,
    /// Partitions to check although no offset is known to be lost.
    requested: BTreeSet<TopicPartition>,
    store_returns: u64,
}

impl Losses {
    /// Returns every offset of the partition's pointer that is recorded or reported as lost.
    pub(crate) fn offsets(&self, image: &ClusterState, partition: TopicPartition) -> OffsetSet {
        let Some(pointer) = image.tiering.pointer(partition) else { return OffsetSet::default() };
        let recorded =
            image.tiering.lost.get(&partition).map(|loss| loss.offsets.clone()).unwrap_or_default();
        let state = self.0.lock();
        let queued = state.queued.iter().filter(|report| report.partition == partition);
        let known = queued.fold(recorded, |known, report| known.union(&report.offsets));
        known.all().within(pointer.start..pointer.end).collect()
    }

    /// Returns the partitions that have a record or a report.
    pub(crate) fn partitions(&self, image: &ClusterState) -> BTreeSet<TopicPartition> {
        let state = self.0.lock();
        let recorded = image.tiering.lost.keys().copied();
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
    pub(crate) fn to_propose(&self, count_max: usize) -> Vec<LossReport> {
        self.0.lock().queued.iter().take(count_max).cloned().collect()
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

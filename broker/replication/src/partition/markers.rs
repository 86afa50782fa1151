//! A leader's transaction markers: appends them, reports those that are committed, and remembers those that were rejected.

use super::{Partition, Role, append::produce_error};
use crate::{Acks, CommittedMarker, MarkerWatcher, ProduceError};
use cairn_base::ids::{LeaderEpoch, Offset};
use cairn_record::Marker;
use cairn_storage::{Log, OpenTransaction};
use parking_lot::Mutex;
use std::{collections::BTreeMap, sync::Arc};

/// An abort that no coordinator has sent.
pub(super) const ABORT: Marker = Marker { commits: false, coordinator_epoch: -1, number: 0 };

/// Appends markers in one leader epoch. Its user holds `appending`, so no other epoch begins meanwhile.
#[derive(Clone, Copy)]
pub(super) struct MarkerWriter<'a> {
    pub(super) partition: &'a Arc<Partition>,
    pub(super) log: &'a Log,
    pub(super) leader_epoch: LeaderEpoch,
}

impl<'a> MarkerWriter<'a> {
    /// Returns a writer if this broker may append with `acks=all`.
    pub(super) fn admit(partition: &'a Arc<Partition>) -> Result<Self, ProduceError> {
        let (log, leader_epoch) = partition.leader_log(None)?;
        Ok(Self { partition, log, leader_epoch })
    }

    /// Appends a marker. The partition's watcher receives it once it is committed.
    pub(super) fn append(
        self,
        producer_id: i64,
        producer_epoch: i16,
        marker: Marker,
    ) -> Result<(), ProduceError> {
        let Self { partition, log, leader_epoch } = self;
        let batch = marker.to_batch(producer_id, producer_epoch, partition.shared.clock.wall_ms());
        let appended = log.append(&batch, leader_epoch).map_err(produce_error)?;
        let committed =
            CommittedMarker { producer_id, commits: marker.commits, offset: appended.base_offset };
        let weak = Arc::downgrade(partition);
        let done = move |result| {
            let is_committed = matches!(result, Ok(_) | Err(ProduceError::NotEnoughReplicasAfterAppend));
            let watcher = weak.upgrade().and_then(|partition| partition.marker_watch.0.lock().clone());
            if let Some(watcher) = watcher.filter(|_| is_committed) {
                watcher(committed);
            }
        };
        partition.ack_or_park(&appended, leader_epoch, log, None, Acks::All, Box::new(done));
        Ok(())
    }

    /// Aborts the producer's open transaction if its epoch is below `epoch`. The coordinator has moved on without a
    /// marker for it, which only a loss of data can cause.
    pub(super) fn abort_older(self, producer_id: i64, epoch: i16) -> Result<(), ProduceError> {
        let older = self.log.transactional_producer(producer_id).open.filter(|open| open.epoch < epoch);
        older.map_or(Ok(()), |open| self.abort(&open))
    }

    /// Aborts a transaction that its coordinator does not know.
    pub(super) fn abort(self, open: &OpenTransaction) -> Result<(), ProduceError> {
        let epoch = self.log.transactional_producer(open.producer_id).epoch.unwrap_or(open.epoch);
        self.append(open.producer_id, epoch, ABORT)?;
        tracing::warn!(
            event = "transaction_resolved",
            topic_id = %self.partition.id.topic,
            partition = self.partition.id.partition.get(),
            producer_id = open.producer_id,
            first_offset = open.first_offset.get(),
            "aborted an open transaction that its coordinator does not know"
        );
        Ok(())
    }
}

/// The watcher of a partition's committed markers. It outlasts changes of role, and is called with no lock held.
#[derive(Default)]
pub(crate) struct MarkerWatch(Mutex<Option<MarkerWatcher>>);

impl MarkerWatch {
    pub(crate) fn replace(&self, watcher: MarkerWatcher) {
        *self.0.lock() = Some(watcher);
    }
}

/// The decided transactions whose markers a leader could not append, by producer id. The leader role stores them.
#[derive(Default)]
pub(super) struct RejectedMarkers(BTreeMap<i64, OpenTransaction>);

impl RejectedMarkers {
    /// Records that a transaction is decided and that its marker could not be appended, if this broker is the leader.
    pub(super) fn record(partition: &Partition, decided: OpenTransaction) {
        if let Role::Leader(leading) = &mut partition.state.lock().role {
            leading.rejected_markers.0.insert(decided.producer_id, decided);
        }
    }

    /// Forgets the transactions that are no longer `open`. Returns whether any marker is still missing.
    pub(super) fn retain_open(&mut self, open: &[OpenTransaction]) -> bool {
        self.0.retain(|_, decided| open.contains(decided));
        !self.0.is_empty()
    }

    /// Returns the first offset of the `open` transactions that are not known to be decided, and at most `end`.
    pub(super) fn first_undecided(&self, open: &[OpenTransaction], end: Offset) -> Offset {
        let undecided = open.iter().filter(|open| !self.0.contains_key(&open.producer_id));
        undecided.map(|open| open.first_offset).fold(end, Offset::min)
    }
}

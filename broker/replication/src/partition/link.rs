//! The leader of a linked or promoted partition (decision 093). It takes the topic's link at the start of its epoch.
//!
//! Invariants:
//! * Only an import takes an offset of a linked partition, once its own producers' transactions have ended.
//! * After a promotion, no producer writes while a foreign transaction is open (M3).

pub(crate) mod import;

use super::{
    Partition, Role,
    markers::{ABORT, MarkerWriter, RejectedMarkers},
};
use crate::{LinkRejection, ProduceError};
use cairn_base::ids::{LeaderEpoch, Offset, ProducerId};
use cairn_metadata::TopicLink;
use cairn_record::{BatchHeader, Marker};
use cairn_storage::{Log, OpenTransaction};
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

pub(super) fn is_foreign(open: &OpenTransaction) -> bool {
    ProducerId(open.producer_id).is_foreign()
}

/// The topic's link when a leader epoch began, whether or not the topic is promoted. Every change of the link begins an epoch.
#[derive(Clone, Default)]
pub(super) struct EpochLink(Option<TopicLink>);

impl EpochLink {
    pub(super) fn new(link: Option<TopicLink>) -> Self {
        Self(link)
    }

    /// Returns a copy of the link under which this broker leads the partition. A broker that does not lead has no link.
    pub(super) fn of(partition: &Partition) -> Self {
        match &partition.state.lock().role {
            Role::Leader(leading) => leading.link.clone(),
            _ => Self::default(),
        }
    }

    /// Returns the name of the link whose imports the leader accepts.
    pub(super) fn active_name(&self) -> Option<&str> {
        self.0.as_ref().filter(|link| !link.is_promoted).map(|link| link.name.as_str())
    }

    fn is_promoted(&self) -> bool {
        self.0.as_ref().is_some_and(|link| link.is_promoted)
    }

    /// Returns where the log ended when the topic was last linked or promoted, or else offset 0. May block.
    pub(super) fn start_offset(&self, log: &Log) -> Offset {
        let earlier = self.0.as_ref().map_or(-1, |link| link.leader_epoch.get() - 1);
        let found = if earlier >= 0 { log.end_offset_for(LeaderEpoch(earlier)) } else { None };
        found.map_or(Offset::ZERO, |(_, end)| end)
    }

    /// Checks that the leader may append a producer's batch.
    pub(super) fn check_writable(&self, foreign: &ForeignTransactions) -> Result<(), ProduceError> {
        match &self.0 {
            Some(link) if !link.is_promoted => {
                Err(LinkRejection::ReadOnly { link: link.name.clone() }.into())
            }
            Some(_) if foreign.must_abort() => Err(ProduceError::StorageFull(
                "the promoted topic's imported transactions must be aborted first".into(),
            )),
            _ => Ok(()),
        }
    }

    /// Protects transaction `number`, whose first batch is `first`, from a late copy of a marker that the partition
    /// acknowledged without appending while it was linked. The log lacks that marker's number, so the copy would end this
    /// transaction. One extra marker for each producer records the number. The caller holds `appending`.
    pub(super) fn fence_skipped_markers(
        &self,
        partition: &Arc<Partition>,
        first: &BatchHeader,
        number: i64,
    ) -> Result<(), ProduceError> {
        if self.0.is_none() {
            return Ok(());
        }
        let markers = MarkerWriter::admit(partition)?;
        let BatchHeader { producer_id, producer_epoch, base_sequence, .. } = *first;
        let known = markers.log.transactional_producer(producer_id);
        let is_fenced = known.marked >= number - 1 || known.marker_end > self.start_offset(markers.log);
        // A marker would make the log expect sequence 0 from a producer whose state has expired.
        let is_resuming = known.epoch.is_none() && base_sequence > 0;
        if is_fenced || is_resuming || known.open.is_some() {
            return Ok(());
        }
        markers.append(producer_id, producer_epoch, Marker { number: number - 1, ..ABORT })
    }
}

/// Ends the imported transactions that are open at a partition's promotion, whose markers will never arrive.
#[derive(Default)]
pub(crate) struct ForeignTransactions {
    /// Whether the last attempt left one open. Written only under `appending`.
    must_abort: AtomicBool,
}

impl ForeignTransactions {
    pub(super) fn must_abort(&self) -> bool {
        self.must_abort.load(Ordering::Acquire)
    }

    /// Repeats [`Self::abort`] after a failure. Costs one atomic load otherwise. May block.
    pub(crate) fn retry_abort(&self, partition: &Arc<Partition>) {
        if self.must_abort() {
            let _appending = partition.appending.lock();
            self.abort(partition);
        }
    }

    /// Aborts them if the partition is promoted. Every leader does so at the start of its epoch, because an election may have
    /// lost its predecessor's markers. The caller holds `appending`.
    pub(super) fn abort(&self, partition: &Arc<Partition>) {
        let state = partition.state.lock();
        // A restore ends the open transactions itself, with their real outcomes.
        let epoch = match &state.role {
            Role::Leader(leading) if leading.link.is_promoted() => {
                (!state.tier.is_restoring()).then(|| leading.state.epoch())
            }
            _ => None,
        };
        drop(state);
        let mut has_failed = false;
        if let Some((log, leader_epoch)) = partition.log.as_ref().zip(epoch) {
            // Without `MarkerWriter::admit`: the markers must be in the log even while the ISR is below its minimum.
            let markers = MarkerWriter { partition, log, leader_epoch };
            for open in log.open_transactions_blocking().into_iter().filter(is_foreign) {
                if markers.append(open.producer_id, open.epoch, ABORT).is_err() {
                    RejectedMarkers::record(partition, open);
                    has_failed = true;
                    continue;
                }
                tracing::warn!(
                    event = "transaction_resolved",
                    topic_id = %partition.id.topic,
                    partition = partition.id.partition.get(),
                    producer_id = open.producer_id,
                    first_offset = open.first_offset.get(),
                    "aborted an imported transaction that was still open at the topic's promotion"
                );
            }
        }
        self.must_abort.store(has_failed, Ordering::Release);
    }
}

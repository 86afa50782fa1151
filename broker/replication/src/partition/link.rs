//! The leader of a linked or promoted partition (decision 093). It takes the topic's link at the start of its epoch.
//!
//! Invariants:
//! * Only an import takes an offset of a linked partition, once its own producers' transactions have ended.
//! * An import is compared with the log end and appended under `appending`.
//! * An import's batches follow its log start only after every in-sync replica has stored that start. The source may have
//!   deleted a marker, and a replica with the earlier records would give them the outcome of the producer's next transaction.
//! * After a promotion, no producer writes while a foreign transaction is open (M3).

use super::{Accepted, Effects, Partition, Role, append::produce_error};
use crate::{
    Acks, ImportRequest, LinkRejection, OnProduced, ProduceError, TransactionalWriter,
    protocol::imported_age::estimate_arrival, setup::is_planted,
};
use cairn_base::ids::{LeaderEpoch, Offset, ProducerId};
use cairn_metadata::TopicLink;
use cairn_record::{BatchHeader, Marker, StampedBatch, import::FOREIGN_PRODUCER_BIT};
use cairn_storage::{AppendError, Appended, Log, OpenTransaction};
use std::sync::{Arc, atomic::Ordering};

const ABORT: Marker = Marker { commits: false, coordinator_epoch: -1, number: 0 };

pub(super) fn is_foreign(open: &OpenTransaction) -> bool {
    ProducerId(open.producer_id).is_foreign()
}

impl Partition {
    /// Returns the link under which this broker leads the partition, whether or not the topic is promoted.
    pub(super) fn link(&self) -> Option<TopicLink> {
        match &self.state.lock().role {
            Role::Leader(leading) => leading.link.clone(),
            _ => None,
        }
    }

    /// Returns the name of the link whose imports this leader accepts.
    pub(super) fn active_link(&self) -> Option<String> {
        self.link().filter(|link| !link.is_promoted).map(|link| link.name)
    }

    /// Returns where the log ended when the topic was last linked or promoted, or else the log start. May block.
    pub(super) fn link_offset(&self, log: &Log) -> Offset {
        let earlier = self.link().map_or(-1, |link| link.leader_epoch.get() - 1);
        let found = if earlier >= 0 { log.end_offset_for(LeaderEpoch(earlier)) } else { None };
        found.map_or(Offset::ZERO, |(_, end)| end)
    }

    /// Checks that a leader under `link` may append a producer's batch.
    pub(super) fn check_writable(&self, link: Option<&TopicLink>) -> Result<(), ProduceError> {
        match link {
            Some(link) if !link.is_promoted => {
                Err(LinkRejection::ReadOnly { link: link.name.clone() }.into())
            }
            Some(_) if self.must_abort_foreign.load(Ordering::Acquire) => Err(ProduceError::StorageFull(
                "the promoted topic's imported transactions must be aborted first".into(),
            )),
            _ => Ok(()),
        }
    }

    /// Returns the log and the leader epoch if this broker may append the imports of `link`. May block.
    pub(crate) fn import_log(
        &self,
        link: &str,
        sent: Option<LeaderEpoch>,
    ) -> Result<(&Log, LeaderEpoch), ProduceError> {
        let (log, epoch) = self.leader_log(sent)?;
        let is_active = |own: &TopicLink| {
            own.name == link && (!own.is_promoted || is_planted!(self.shared, ImportAfterPromotion))
        };
        let Some(own) = self.link().filter(is_active) else {
            // Without `appending`, this broker may just have lost its leadership.
            self.leader_log(Some(epoch))?;
            return Err(LinkRejection::NotLinked.into());
        };
        // A topic that was created as linked never had a transaction of its own.
        if own.leader_epoch.get() > 0 && !log.open_transactions_blocking().iter().all(is_foreign) {
            return Err(LinkRejection::OpenTransaction.into());
        }
        Ok((log, epoch))
    }

    /// Whether an import that expects this log end may be appended.
    pub(crate) fn ends_at(&self, log: &Log, expected: Offset) -> bool {
        log.end() == expected || (expected >= Offset::ZERO && is_planted!(self.shared, ImportEndUnchecked))
    }

    /// Returns whether every in-sync replica has deleted the records before `start`. If so, no other replica can join without that.
    pub(crate) fn confirm_start(&self, log: &Log, start: Offset) -> bool {
        if start <= Offset::ZERO {
            return true;
        }
        let mut state = self.state.lock();
        let (visible_start, local_start) = state.tier.starts(log);
        let Role::Leader(leading) = &mut state.role else { return false };
        let is_deleted =
            visible_start.min(local_start) >= start && leading.state.is_deleted_everywhere(start);
        if is_deleted {
            leading.state.on_deleted(start);
        }
        is_deleted
    }

    /// Appends the batches that were rewritten for `request` and `epoch`, and calls `done` once the log end is committed.
    pub(crate) fn append_imported(
        self: &Arc<Self>,
        request: &ImportRequest,
        epoch: LeaderEpoch,
        mut batches: Vec<StampedBatch>,
        done: OnProduced,
    ) {
        let _appending = self.appending.lock();
        let log = match self.import_log(&request.link, Some(epoch)) {
            Ok((log, _)) => log,
            Err(error) => return done(Err(error)),
        };
        if !self.ends_at(log, request.expected_end) {
            return self.report_conflict(log, epoch, request.expected_end, done);
        }
        if is_planted!(self.shared, UnchangedProducerIds) {
            batches = batches.iter().map(with_source_id).collect();
        }
        let base_offset = log.end();
        let appended_count =
            || batches.partition_point(|batch| batch.header().next_offset() <= log.end().get());
        let arrival = request.source.arrival.or_else(|| {
            let headers = batches.iter().map(StampedBatch::header);
            let timestamps =
                headers.filter(|header| header.record_count > 0).map(|header| header.max_timestamp_ms);
            estimate_arrival(timestamps, &self.settings().log, self.shared.clock.wall_ms())
        });
        let mut result = log.append_imported(&batches, arrival);
        if matches!(result, Err(AppendError::NoSpace(_))) && self.free_space_for_append() {
            result = log.append_imported(batches.split_at(appended_count()).1, arrival);
        }
        for batch in batches.iter().take(appended_count()) {
            let records = i64::from(batch.header().record_count);
            self.traffic.count_produced(batch.total_bytes(), records);
            self.shared.traffic.count_produced(records);
        }
        let Err(error) = result else {
            let appended =
                Appended { base_offset, end_offset: log.end(), append_time_ms: None, duplicate: false };
            return self.ack_or_park(&appended, epoch, log, None, Acks::All, done);
        };
        // The batches before the rejected one stay in the log.
        let mut effects = Effects::default();
        if let Role::Leader(leading) = &mut self.state.lock().role {
            leading.push_records(self, &mut effects);
        }
        effects.run();
        done(Err(match error {
            AppendError::NotContiguous { .. } => ProduceError::OutcomeUnknown(error.to_string()),
            error => produce_error(error),
        }));
    }

    /// Retries [`Self::abort_foreign_locked`] after a failure. Costs one atomic load otherwise. May block.
    pub(crate) fn abort_foreign(self: &Arc<Self>) {
        if self.must_abort_foreign.load(Ordering::Acquire) {
            let _appending = self.appending.lock();
            self.abort_foreign_locked();
        }
    }

    /// Aborts a promoted partition's open foreign transactions, whose markers will never arrive. Every leader does so at the
    /// start of its epoch, because an election may have lost its predecessor's markers. The caller holds `appending`.
    pub(super) fn abort_foreign_locked(self: &Arc<Self>) {
        let state = self.state.lock();
        // A restore ends the open transactions itself, with their real outcomes.
        let epoch = match &state.role {
            Role::Leader(leading) if leading.link.as_ref().is_some_and(|link| link.is_promoted) => {
                (!state.tier.is_restoring()).then(|| leading.state.epoch())
            }
            _ => None,
        };
        drop(state);
        let mut has_failed = false;
        if let Some((log, epoch)) = self.log.as_ref().zip(epoch) {
            for open in log.open_transactions_blocking().into_iter().filter(is_foreign) {
                if self.append_marker(log, epoch, open.producer_id, open.epoch, ABORT).is_err() {
                    self.on_marker_rejected(open);
                    has_failed = true;
                    continue;
                }
                tracing::warn!(
                    event = "transaction_resolved",
                    topic_id = %self.id.topic,
                    partition = self.id.partition.get(),
                    producer_id = open.producer_id,
                    first_offset = open.first_offset.get(),
                    "aborted an imported transaction that was still open at the topic's promotion"
                );
            }
        }
        self.must_abort_foreign.store(has_failed, Ordering::Release);
    }

    /// Protects transaction `number`, whose first batch is `first`, from a late copy of a marker that the partition
    /// acknowledged without appending while it was linked. The log lacks that marker's number, so the copy would end this
    /// transaction. One extra marker for each producer records the number. The caller holds `appending`.
    pub(super) fn fence_skipped_markers(
        self: &Arc<Self>,
        first: &Accepted,
        writer: &TransactionalWriter,
        number: i64,
    ) -> Result<(), ProduceError> {
        // In version 2 every transaction has its own epoch, which fences earlier markers.
        if writer.registers || self.link().is_none() {
            return Ok(());
        }
        let (log, epoch) = self.leader_log(None)?;
        let BatchHeader { producer_id, producer_epoch, base_sequence, .. } = *first.batch.header();
        let known = log.transactional_producer(producer_id);
        let is_fenced = known.marked >= number - 1 || known.marker_end > self.link_offset(log);
        // A marker would make the log expect sequence 0 from a producer whose state has expired.
        let is_resuming = known.epoch.is_none() && base_sequence > 0;
        if is_fenced || is_resuming || known.open.is_some() {
            return Ok(());
        }
        self.append_marker(log, epoch, producer_id, producer_epoch, Marker { number: number - 1, ..ABORT })
    }
}

/// A planted bug: undoes the rewriting of the producer id.
fn with_source_id(batch: &StampedBatch) -> StampedBatch {
    let mut header = *batch.header();
    if header.producer_id >= 0 {
        header.producer_id &= !FOREIGN_PRODUCER_BIT;
    }
    StampedBatch::with_header(batch.header(), header, batch.body().clone())
}

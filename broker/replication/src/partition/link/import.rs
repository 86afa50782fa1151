//! Appends a link's batches at their source's offsets. They are verified and rewritten before `appending` is taken.
//!
//! Invariants:
//! * An import is compared with the log end and appended under `appending`, in the leader epoch that it was rewritten for.
//! * An import's batches follow its log start only after every in-sync replica has stored that start. The source may have
//!   deleted a marker, and a replica with the earlier records would give them the outcome of the producer's next transaction.

use super::{EpochLink, is_foreign};
use crate::{
    Acks, ImportRequest, Imported, LinkRejection, OnImported, OnProduced, ProduceError, Produced,
    partition::{Effects, Partition, Role, append::produce_error, tier::retention::free_space_for_append},
    protocol::imported_age::estimate_arrival,
    setup::is_planted,
};
use cairn_base::ids::{LeaderEpoch, Offset};
use cairn_metadata::{TopicLink, topic_config::MAX_MESSAGE_BYTES_MAX};
use cairn_record::{
    BatchError, DecompressLimit, StampedBatch,
    import::{END_OFFSET_MAX, FOREIGN_PRODUCER_BIT, fillers},
};
use cairn_storage::{AppendError, Appended, Log};
use std::sync::Arc;

/// A verified request, with the batches that it appends.
pub(crate) struct Import<'a> {
    partition: &'a Arc<Partition>,
    request: &'a ImportRequest,
    /// The leader epoch in the batches.
    epoch: LeaderEpoch,
    batches: Vec<StampedBatch>,
    /// Whether the batches only fill the gap below the source's log start. See [`Imported::is_deferred`].
    is_deferred: bool,
}

impl<'a> Import<'a> {
    /// Verifies the request and rewrites its batches. May block.
    pub(crate) fn prepare(
        partition: &'a Arc<Partition>,
        request: &'a ImportRequest,
        limit: DecompressLimit,
    ) -> Result<Self, ProduceError> {
        let (log, epoch) = admit(partition, &request.link, request.leader_epoch)?;
        let end = request.expected_end.get();
        let start = request.log_start.get();
        if start > END_OFFSET_MAX {
            return Err(ProduceError::Invalid(BatchError::OffsetRange {
                base_offset: start,
                last_offset_delta: 0,
            }));
        }
        let empty = Self { partition, request, epoch, batches: Vec::new(), is_deferred: false };
        // `append` reports the conflict, which needs no batches.
        if !empty.continues(log) {
            return Ok(empty);
        }
        if !empty.confirm_start(log) {
            return Ok(Self { batches: fillers(end..start, epoch.get()), is_deferred: true, ..empty });
        }
        let batches = request.source.rewrite(end, epoch.get(), limit).map_err(ProduceError::of_batch)?;
        // The topic's own limit does not apply, because the source's may have been higher. Followers cannot receive more.
        match batches.iter().map(StampedBatch::total_bytes).find(|bytes| *bytes > MAX_MESSAGE_BYTES_MAX) {
            Some(bytes) => Err(ProduceError::TooLarge { bytes, bytes_max: MAX_MESSAGE_BYTES_MAX }),
            None => Ok(Self { batches, ..empty }),
        }
    }

    /// Whether the log ends where the request expects.
    fn continues(&self, log: &Log) -> bool {
        let expected = self.request.expected_end;
        log.end() == expected
            || (expected >= Offset::ZERO && is_planted!(self.partition.shared, ImportEndUnchecked))
    }

    /// Returns whether every in-sync replica has deleted the records before the source's log start. If so, no other replica can
    /// join without that.
    fn confirm_start(&self, log: &Log) -> bool {
        let start = self.request.log_start;
        if start <= Offset::ZERO {
            return true;
        }
        let mut state = self.partition.state.lock();
        let (visible_start, local_start) = state.tier.starts(log);
        let Role::Leader(leading) = &mut state.role else { return false };
        let is_deleted =
            visible_start.min(local_start) >= start && leading.state.is_deleted_everywhere(start);
        if is_deleted {
            leading.state.on_deleted(start);
        }
        is_deleted
    }

    /// Appends the batches, and calls `done` once the log end is committed.
    pub(crate) fn append(mut self, done: OnImported) {
        let Self { partition, request, epoch, is_deferred, .. } = self;
        let done: OnProduced = Box::new(move |result: Result<Produced, ProduceError>| {
            done(result.map(|produced| Imported { end: produced.end_offset, is_deferred }));
        });
        let _appending = partition.appending.lock();
        let log = match admit(partition, &request.link, Some(epoch)) {
            Ok((log, _)) => log,
            Err(error) => return done(Err(error)),
        };
        if !self.continues(log) {
            return partition.report_conflict(log, epoch, request.expected_end, done);
        }
        if is_planted!(partition.shared, UnchangedProducerIds) {
            self.batches = self.batches.iter().map(with_source_id).collect();
        }
        let batches = &self.batches;
        let base_offset = log.end();
        let appended_count =
            || batches.partition_point(|batch| batch.header().next_offset() <= log.end().get());
        let arrival = request.source.arrival.or_else(|| {
            let headers = batches.iter().map(StampedBatch::header);
            let timestamps =
                headers.filter(|header| header.record_count > 0).map(|header| header.max_timestamp_ms);
            estimate_arrival(timestamps, &partition.settings().log, partition.shared.clock.wall_ms())
        });
        let mut result = log.append_imported(batches, arrival);
        if matches!(result, Err(AppendError::NoSpace(_)))
            && free_space_for_append(&partition.shared, partition.log_id)
        {
            result = log.append_imported(batches.split_at(appended_count()).1, arrival);
        }
        for batch in batches.iter().take(appended_count()) {
            let records = i64::from(batch.header().record_count);
            partition.traffic.count_produced(batch.total_bytes(), records);
            partition.shared.traffic.count_produced(records);
        }
        let Err(error) = result else {
            let appended =
                Appended { base_offset, end_offset: log.end(), append_time_ms: None, duplicate: false };
            return partition.ack_or_park(&appended, epoch, log, None, Acks::All, done);
        };
        // The batches before the rejected one stay in the log.
        let mut effects = Effects::default();
        if let Role::Leader(leading) = &mut partition.state.lock().role {
            leading.push_records(partition, &mut effects);
        }
        effects.run();
        done(Err(match error {
            AppendError::NotContiguous { .. } => ProduceError::OutcomeUnknown(error.to_string()),
            error => produce_error(error),
        }));
    }
}

/// Returns the log and the leader epoch if this broker may append the imports of `link`. May block.
fn admit<'a>(
    partition: &'a Partition,
    link: &str,
    sent: Option<LeaderEpoch>,
) -> Result<(&'a Log, LeaderEpoch), ProduceError> {
    let (log, epoch) = partition.leader_log(sent)?;
    let is_active = |own: &TopicLink| {
        own.name == link && (!own.is_promoted || is_planted!(partition.shared, ImportAfterPromotion))
    };
    let Some(own) = EpochLink::of(partition).0.filter(is_active) else {
        // Without `appending`, this broker may just have lost its leadership.
        partition.leader_log(Some(epoch))?;
        return Err(LinkRejection::NotLinked.into());
    };
    // A topic that was created as linked never had a transaction of its own.
    if own.leader_epoch.get() > 0 && !log.open_transactions_blocking().iter().all(is_foreign) {
        return Err(LinkRejection::OpenTransaction.into());
    }
    Ok((log, epoch))
}

/// A planted bug: undoes the rewriting of the producer id.
fn with_source_id(batch: &StampedBatch) -> StampedBatch {
    let mut header = *batch.header();
    if header.producer_id >= 0 {
        header.producer_id &= !FOREIGN_PRODUCER_BIT;
    }
    StampedBatch::with_header(batch.header(), header, batch.body().clone())
}

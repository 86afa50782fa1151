//! The leader's part of transactions: it appends a producer's batches only under a grant from the coordinator, and it
//! appends the coordinator's markers.
//!
//! Invariants:
//! * A grant is valid until the log has a marker with its number or a higher one. The log keeps that number, so neither a
//!   late grant nor a repeated marker can affect another transaction, whichever leader or coordinator sent it.
//! * A producer's batches wait for a grant in arrival order, and block no other producer.

use super::{
    Partition,
    append::Accepted,
    link::{EpochLink, is_foreign},
    markers::{MarkerWriter, RejectedMarkers},
};
use crate::{
    Acks, CallKind, Mark, OnProduced, OpenTransactions, PeerCall, PeerResult, ProduceError,
    TransactionRejection, TransactionalWriter, setup::is_planted,
};
use cairn_base::ids::ProducerId;
use cairn_record::Marker;
use cairn_storage::{Appended, Log, OpenTransaction, TransactionalProducer};
use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

/// The grants of one partition, by producer id. They are stored in its `appending` lock, so no other append happens and no new
/// role begins during a method.
#[derive(Default)]
pub(crate) struct Grants {
    granted: BTreeMap<i64, Grant>,
    /// The ticket of the call in flight, and the batches that wait for its result.
    requested: BTreeMap<i64, (u64, VecDeque<Waiting>)>,
}

struct Grant {
    transactional_id: Arc<str>,
    epoch: i16,
    number: i64,
}

type Waiting = (Accepted, TransactionalWriter);

/// Lets the partition fail a waiting batch without `appending`, because the append worker that handles the grant may hang.
/// A coordinator's batch is left alone: the coordinator relies on no append following the response.
fn watched(partition: &Partition, mut accepted: Accepted, writer: TransactionalWriter) -> Waiting {
    if !writer.is_internal {
        accepted.done = partition.state.lock().acks.watch(accepted.done);
    }
    (accepted, writer)
}

impl Grants {
    /// Appends a validated transactional batch, or queues it until the coordinator has granted it.
    pub(crate) fn append(
        &mut self,
        partition: &Arc<Partition>,
        accepted: Accepted,
        writer: TransactionalWriter,
    ) {
        let producer_id = accepted.batch.header().producer_id;
        let epoch = accepted.batch.header().producer_epoch;
        if let Some((_, waiting)) = self.requested.get_mut(&producer_id) {
            return waiting.push_back(watched(partition, accepted, writer));
        }
        let log = match partition.producer_log(accepted.sent) {
            Ok((log, _)) => log,
            Err(error) => return partition.reject_batch(accepted, error),
        };
        let is_valid = |grant: &Grant| {
            (grant.epoch, &grant.transactional_id) == (epoch, &writer.transactional_id)
                && is_unmarked(partition, log, producer_id, grant.number)
        };
        if self.granted.get(&producer_id).is_some_and(is_valid) {
            // In version 2 every transaction has its own epoch, so its first batch has sequence 0.
            return partition.append_accepted(accepted, !writer.registers);
        }
        let Some(request_grant) = partition.shared.request_grant.get() else {
            return partition.reject_batch(accepted, TransactionRejection::Unavailable.into());
        };
        let transactional_id = Arc::clone(&writer.transactional_id);
        let registers = writer.registers;
        let kind = CallKind::Grant { transactional_id, epoch, registers };
        let ticket = partition.shared.next_number();
        self.requested.insert(producer_id, (ticket, VecDeque::from([watched(partition, accepted, writer)])));
        request_grant(
            PeerCall { partition: partition.id, producer_id: ProducerId(producer_id), kind },
            ticket,
        );
    }

    /// Handles the result of a grant call: appends or rejects the batches that waited for it.
    pub(crate) fn on_result(
        &mut self,
        partition: &Arc<Partition>,
        producer_id: i64,
        ticket: u64,
        result: PeerResult,
    ) {
        if self.requested.get(&producer_id).is_none_or(|(expected, _)| *expected != ticket) {
            return;
        }
        let waiting = self.requested.remove(&producer_id).map(|(_, waiting)| waiting).unwrap_or_default();
        let identity = |(accepted, writer): &Waiting| {
            (Arc::clone(&writer.transactional_id), accepted.batch.header().producer_epoch)
        };
        let Some(requester) = waiting.front().map(identity) else { return };
        let mut number = self.prepare(partition, producer_id, requester.1, result);
        // In version 2 every transaction has its own epoch, which fences earlier markers.
        let unfenced = waiting.front().filter(|(_, writer)| !writer.registers);
        if let Some((granted, (first, _))) = number.as_ref().ok().copied().zip(unfenced) {
            let link = EpochLink::of(partition);
            number = link.fence_skipped_markers(partition, first.batch.header(), granted).map(|()| granted);
        }
        if let Ok(number) = number {
            let (transactional_id, epoch) = requester.clone();
            self.granted.insert(producer_id, Grant { transactional_id, epoch, number });
        }
        for next in waiting {
            match &number {
                Err(error) if identity(&next) == requester => partition.reject_batch(next.0, error.clone()),
                _ => self.append(partition, next.0, next.1),
            }
        }
    }

    /// Ends the producer's earlier transactions in the log, and returns the number of the granted one.
    fn prepare(
        &mut self,
        partition: &Arc<Partition>,
        producer_id: i64,
        epoch: i16,
        result: PeerResult,
    ) -> Result<i64, ProduceError> {
        let (number, marks) = match result {
            PeerResult::Granted { number, marks } => (number, marks),
            PeerResult::Fenced => return Err(TransactionRejection::Fenced.into()),
            PeerResult::NotRegistered => return Err(TransactionRejection::NotRegistered.into()),
            _ => return Err(TransactionRejection::Unavailable.into()),
        };
        let markers = MarkerWriter::admit(partition)?;
        // The coordinator's markers come first, or `abort_older` would abort a transaction that has committed.
        self.append_marks(markers, producer_id, &marks)?;
        markers.abort_older(producer_id, epoch)?;
        let is_open = is_unmarked(partition, markers.log, producer_id, number);
        if is_open { Ok(number) } else { Err(TransactionRejection::NotRegistered.into()) }
    }

    /// Appends the markers that the log lacks. Calls `done` once the high watermark covers all of them.
    pub(crate) fn mark(
        &mut self,
        partition: &Arc<Partition>,
        producer_id: i64,
        marks: &[Mark],
        done: OnProduced,
    ) {
        let marked = MarkerWriter::admit(partition).and_then(|markers| {
            let before = markers.log.end();
            self.append_marks(markers, producer_id, marks).map(|()| (markers, before))
        });
        match marked {
            Ok((MarkerWriter { log, leader_epoch, .. }, before)) => {
                let is_skipped =
                    log.end() == before && is_planted!(partition.shared, RepeatedMarkerNotAwaited);
                let end_offset = if is_skipped { log.start() } else { log.end() };
                let end = Appended { base_offset: before, end_offset, append_time_ms: None, duplicate: true };
                partition.ack_or_park(&end, leader_epoch, log, None, Acks::All, done);
            }
            Err(error) => {
                let known = partition.log.as_ref().map(|log| log.transactional_producer(producer_id));
                let decided =
                    known.filter(|known| marks.iter().any(|mark| lacks_marker(partition, known, mark)));
                if let Some(open) = decided.and_then(|known| known.open) {
                    RejectedMarkers::record(partition, open);
                }
                done(Err(error));
            }
        }
    }

    fn append_marks(
        &mut self,
        markers: MarkerWriter<'_>,
        producer_id: i64,
        marks: &[Mark],
    ) -> Result<(), ProduceError> {
        let is_linked = EpochLink::of(markers.partition).active_name().is_some();
        // A leader that has been withdrawn since its admission has no link, although the topic may have one.
        markers.partition.leader_log(Some(markers.leader_epoch))?;
        for mark in marks {
            let Mark { number, data_epoch, marker_epoch, commits, coordinator_epoch } = *mark;
            let known = markers.log.transactional_producer(producer_id);
            // A rejected producer still causes a marker, which would take the offset of one of the source's records.
            let is_skipped = is_linked && known.open.is_none();
            if lacks_marker(markers.partition, &known, mark) && !is_skipped {
                // Abort first: the marker ends whatever the producer has open, and could commit an older transaction.
                markers.abort_older(producer_id, data_epoch)?;
                markers.append(producer_id, marker_epoch, Marker { commits, coordinator_epoch, number })?;
            }
            let has_ended = self.granted.get(&producer_id).is_some_and(|grant| grant.number <= number);
            if has_ended {
                self.granted.remove(&producer_id);
            }
        }
        Ok(())
    }

    /// Aborts a transaction that no coordinator will end, unless the producer has had a batch or a marker since `open`.
    pub(crate) fn abort_hanging(&mut self, partition: &Arc<Partition>, open: &OpenTransaction) {
        let Some(log) = &partition.log else { return };
        if log.transactional_producer(open.producer_id).open.as_ref() == Some(open) {
            self.granted.remove(&open.producer_id);
            // After a failure the transaction is still open, so the caller checks it again.
            if MarkerWriter::admit(partition).and_then(|markers| markers.abort(open)).is_err() {
                RejectedMarkers::record(partition, *open);
            }
        }
    }

    /// Drops all grants and rejects the waiting batches, because this broker's role changes.
    pub(super) fn revoke_all(&mut self, partition: &Partition) {
        for (accepted, _) in std::mem::take(self).requested.into_values().flat_map(|(_, waiting)| waiting) {
            partition.reject_batch(accepted, ProduceError::NotLeader);
        }
    }
}

fn is_unmarked(partition: &Partition, log: &Log, producer_id: i64, number: i64) -> bool {
    number > log.transactional_producer(producer_id).marked
        || is_planted!(partition.shared, GrantNotRechecked)
}

/// Whether the log needs this marker, which then ends the producer's open transaction.
fn lacks_marker(partition: &Partition, known: &TransactionalProducer, mark: &Mark) -> bool {
    let is_repeated = known.marked >= mark.number && !is_planted!(partition.shared, MarkerRepeated);
    !is_repeated && known.epoch <= Some(mark.data_epoch)
}

/// Returns the open transactions, if there are any and this broker is the leader. Omits foreign ones, which no
/// coordinator knows. Never blocks.
pub(crate) fn open_transactions(partition: &Partition) -> Option<OpenTransactions> {
    let mut open = partition.log.as_ref()?.open_transactions();
    open.retain(|open| !is_foreign(open));
    if open.is_empty() {
        return None;
    }
    let (log, view) = partition.read_view(None, false).ok()?;
    let high_watermark = view.high_watermark;
    let stable_offset = log.stable_offset(view.high_watermark);
    Some(OpenTransactions { partition: partition.id, high_watermark, stable_offset, open })
}

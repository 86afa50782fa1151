//! The leader's append path. Each batch is admitted, appended, and then acknowledged or parked, in call order.

use super::{
    Effects, Partition, Role,
    link::EpochLink,
    tier::{RESETTING, RESTORING, retention::free_space_for_append},
    waiters::{Completion, Parked, ProofWaiter},
};
use crate::{
    Acks, OnProduced, ProduceError, ProduceObserver, ProduceRequest, Produced, TransactionRejection,
    protocol::append_queue::Room,
};
use cairn_base::ids::{LeaderEpoch, ProducerId};
use cairn_record::{Batch, BatchHeader};
use cairn_storage::{AppendError, Appended, Log};
use std::sync::Arc;

/// A validated batch on its way into the log.
pub(crate) struct Accepted {
    pub(crate) batch: Batch,
    /// The leader epoch that the client knows.
    pub(crate) sent: Option<LeaderEpoch>,
    pub(crate) acks: Acks,
    /// Whether the batch holds a coordinator's decision, which may use the reserve on a full disk.
    pub(crate) is_decision: bool,
    pub(crate) observer: Option<Arc<dyn ProduceObserver>>,
    pub(crate) done: OnProduced,
}

impl Partition {
    /// Returns whether the log's journal can take an append now.
    pub(crate) fn journal_room(&self) -> Room {
        match &self.log {
            Some(log) if log.is_queue_full() => Room::JournalFull,
            Some(log) => Room::Free { group_bytes: log.group_bytes() },
            None => Room::UNLIMITED,
        }
    }

    /// Appends a batch that belongs to no transaction, in call order, and acknowledges or parks it.
    pub(crate) fn append(self: &Arc<Self>, accepted: Accepted) {
        let _appending = self.appending.lock();
        let producer_id = accepted.batch.header().producer_id;
        let log = self.log.as_ref().filter(|_| ProducerId(producer_id).is_transactional());
        if log.is_some_and(|log| log.transactional_producer(producer_id).open.is_some()) {
            return self.reject_batch(accepted, TransactionRejection::PlainBatch.into());
        }
        self.append_accepted(accepted, true);
    }

    /// Like [`Self::append`] for a producer without a transactional id, but never waits for the disk.
    ///
    /// # Errors
    /// Nothing has changed, and the batch needs [`Self::append`].
    pub(crate) fn try_append_now(
        self: &Arc<Self>,
        batch: &Batch,
        request: &ProduceRequest,
        done: OnProduced,
    ) -> Result<(), OnProduced> {
        let appending = self.appending.try_lock().filter(|_| !self.foreign_transactions.must_abort());
        let (Some(_appending), Some(log)) = (appending, &self.log) else { return Err(done) };
        let Ok(epoch) = self.admit(request.leader_epoch, request.acks) else { return Err(done) };
        match log.try_append(batch, epoch) {
            Ok(None) => return Err(done),
            Ok(Some(appended)) => {
                self.count_appended(batch, &appended);
                self.ack_or_park(&appended, epoch, log, None, request.acks, done);
            }
            Err(error) => {
                let error = produce_error(error);
                self.record_rejection(batch.header(), &error);
                done(Err(error));
            }
        }
        Ok(())
    }

    /// Appends a batch under `appending`. Unless it `may_resume`, a producer that the log does not know must start at sequence 0.
    pub(super) fn append_accepted(self: &Arc<Self>, accepted: Accepted, may_resume: bool) {
        let mut result = self.try_append(&accepted, may_resume);
        if matches!(result, Err(ProduceError::StorageFull(_)))
            && free_space_for_append(&self.shared, self.log_id)
        {
            result = self.try_append(&accepted, may_resume);
        }
        match result {
            Ok((appended, epoch, log)) => {
                self.ack_or_park(&appended, epoch, log, accepted.observer, accepted.acks, accepted.done);
            }
            // A successor may have the missing batches, and this error makes a producer stop or restart its sequence.
            Err(error @ ProduceError::OutOfOrderSequence { .. }) if accepted.acks == Acks::All => {
                let rejection = Completion { done: accepted.done, result: Err(error) };
                self.prove(accepted.sent, ProofWaiter::Rejection(rejection));
            }
            Err(error) => self.reject_batch(accepted, error),
        }
    }

    pub(super) fn reject_batch(&self, accepted: Accepted, error: ProduceError) {
        self.record_rejection(accepted.batch.header(), &error);
        (accepted.done)(Err(error));
    }

    /// Records that a batch for this partition was not appended.
    pub(crate) fn record_rejection(&self, batch: &BatchHeader, error: &ProduceError) {
        match error {
            // A sequence error says nothing about which batch is the producer's oldest.
            ProduceError::OutOfOrderSequence { .. } => {}
            ProduceError::Invalid(_)
            | ProduceError::Schema(_)
            | ProduceError::TooLarge { .. }
            | ProduceError::BeyondJournal { .. }
            | ProduceError::InvalidTimestamp { .. }
            | ProduceError::TimestampTooOld(..)
            | ProduceError::Link(_) => {
                self.shared.rejections.lock().record_permanent(self.id, batch, self.shared.clock.now());
            }
            _ => self.shared.record_rejection(Some(self.id), batch),
        }
    }

    fn try_append(
        &self,
        Accepted { batch, sent, acks, is_decision, .. }: &Accepted,
        may_resume: bool,
    ) -> Result<(Appended, LeaderEpoch, &Log), ProduceError> {
        let epoch = self.admit(*sent, *acks)?;
        let log = self.log.as_ref().ok_or(ProduceError::NotLeader)?;
        let appended =
            if *is_decision { log.append_decision(batch, epoch) } else { log.append(batch, epoch) };
        let appended = match appended {
            Err(AppendError::OutOfOrderSequence { is_known: false, .. }) => {
                self.resume(log, batch, epoch, may_resume)?
            }
            result => result.map_err(produce_error)?,
        };
        self.count_appended(batch, &appended);
        Ok((appended, epoch, log))
    }

    fn count_appended(&self, batch: &Batch, appended: &Appended) {
        if !appended.duplicate {
            let records = i64::from(batch.header().record_count);
            self.traffic.count_produced(batch.total_bytes(), records);
            self.shared.traffic.count_produced(records);
        }
    }

    /// Checks that a producer's batch may be appended now, and returns the leader epoch to append it in.
    pub(crate) fn admit(&self, sent: Option<LeaderEpoch>, acks: Acks) -> Result<LeaderEpoch, ProduceError> {
        self.admit_if(sent, acks, |link| link.check_writable(&self.foreign_transactions))
    }

    /// Returns the log and the leader epoch if this broker may append with `acks=all`, even if the topic is linked.
    pub(super) fn leader_log(&self, sent: Option<LeaderEpoch>) -> Result<(&Log, LeaderEpoch), ProduceError> {
        let epoch = self.admit_if(sent, Acks::All, |_| Ok(()))?;
        Ok((self.log.as_ref().ok_or(ProduceError::NotLeader)?, epoch))
    }

    /// Like [`Self::leader_log`], for a producer's batch.
    pub(super) fn producer_log(
        &self,
        sent: Option<LeaderEpoch>,
    ) -> Result<(&Log, LeaderEpoch), ProduceError> {
        let epoch = self.admit(sent, Acks::All)?;
        Ok((self.log.as_ref().ok_or(ProduceError::NotLeader)?, epoch))
    }

    /// Like [`Self::admit`], with another rule for the topic's link.
    fn admit_if(
        &self,
        sent: Option<LeaderEpoch>,
        acks: Acks,
        check_link: impl FnOnce(&EpochLink) -> Result<(), ProduceError>,
    ) -> Result<LeaderEpoch, ProduceError> {
        if let Some(failure) = self.failure() {
            return Err(ProduceError::StorageFailed(failure.to_string()));
        }
        let state = self.state.lock();
        match &state.role {
            Role::Leader(leading) if self.is_leader_cut_off(leading) => Err(ProduceError::NotLeader),
            Role::Leader(_) if state.tier.is_restoring() => Err(ProduceError::Offline(RESTORING.into())),
            Role::Leader(leading) => {
                let epoch = leading.state.admit(sent, acks)?;
                check_link(&leading.link).map(|()| epoch)
            }
            Role::Resetting(_) => Err(ProduceError::Offline(RESETTING.into())),
            Role::Follower(_) | Role::Idle => Err(ProduceError::NotLeader),
            Role::Offline(reason) => Err(ProduceError::Offline(reason.clone())),
            Role::Deleted => Err(ProduceError::UnknownPartition),
        }
    }

    /// Acknowledges or parks an appended batch. A duplicate waits like its original: it gets the original offset, and
    /// not before that is committed (I25). Followers receive the batch immediately, so that all disks sync it in
    /// parallel.
    pub(super) fn ack_or_park(
        self: &Arc<Self>,
        appended: &Appended,
        epoch: LeaderEpoch,
        log: &Log,
        observer: Option<Arc<dyn ProduceObserver>>,
        acks: Acks,
        done: OnProduced,
    ) {
        let mut effects = Effects::default();
        let mut state = self.state.lock();
        let (log_start, _) = state.tier.starts(log);
        let produced = Produced {
            base_offset: appended.base_offset,
            end_offset: appended.end_offset,
            append_time_ms: appended.append_time_ms,
            log_start,
            leader_epoch: epoch,
        };
        if let Some(observer) = observer {
            observer.appended();
            match &state.role {
                Role::Leader(leading) if leading.state.own() >= produced.end_offset => observer.synced(),
                Role::Leader(_) if acks != Acks::None => state.acks.observe(produced.end_offset, observer),
                _ => {}
            }
        }
        let result = match &mut state.role {
            Role::Leader(leading) if leading.state.epoch() == epoch => {
                leading.push_records(self, &mut effects);
                let leader = &leading.state;
                match leader.covers(produced.end_offset, acks) {
                    true if acks == Acks::All => Some(leader.recheck_min_isr().map(|()| produced)),
                    true => Some(Ok(produced)),
                    // Checked under the state lock, so that a failure after this check finds the parked batch.
                    false => {
                        log.failure().map(|failure| Err(ProduceError::OutcomeUnknown(failure.to_string())))
                    }
                }
            }
            _ => Some(Err(ProduceError::OutcomeUnknown("the partition's leadership changed".into()))),
        };
        match result {
            None => state.acks.push(acks, Parked { produced, done }),
            // Queue it after the responses that other threads have decided but not yet delivered.
            Some(result) => {
                state.outbox.push(Completion { done, result });
                effects.outboxes.push(Arc::clone(&state.outbox));
            }
        }
        drop(state);
        effects.run();
    }
}

pub(super) fn produce_error(error: AppendError) -> ProduceError {
    match error {
        // The append was in flight, so its frame may have reached the disk.
        AppendError::Failed(failure) => ProduceError::OutcomeUnknown(failure.to_string()),
        AppendError::NoSpace(error) => ProduceError::StorageFull(error.to_string()),
        AppendError::TooLarge { bytes, bytes_max } => ProduceError::TooLarge { bytes, bytes_max },
        AppendError::BeyondJournal { bytes, bytes_max } => ProduceError::BeyondJournal { bytes, bytes_max },
        AppendError::OutOfOrderSequence { producer_id, producer_epoch, sequence, expected, is_known } => {
            ProduceError::OutOfOrderSequence { producer_id, producer_epoch, sequence, expected, is_known }
        }
        AppendError::ProducerFenced { producer_id, producer_epoch, current_epoch } => {
            ProduceError::ProducerFenced { producer_id, producer_epoch, current_epoch }
        }
        // The log was closed between the role check and the append: the topic is being deleted.
        AppendError::Closed(_) => ProduceError::UnknownPartition,
        AppendError::NotContiguous { .. } => panic!("a leader's append assigns its own offsets: {error}"),
    }
}
